//! `POST /api/uploads`, and the same request to a link.

use std::rc::Rc;

use filegrid_base::error::Error;
use filegrid_files::{DiscardedContent, FactDigest, KeyedRequest, NewUpload, UserFiles};
use filegrid_http::exchange::{Exchange, RequestHead};
use filegrid_http::upload_body::check_space;
use filegrid_http::urlencoded::pairs;
use filegrid_tree::{Id, TreePath};

use super::body::TusBody;
use super::headers::{Concat, Metadata, check_version, new_length};
use super::{CONTEXT, log_creator, with_expiry, with_progress};
use crate::request::query;
use crate::response::empty;
use crate::upload::idempotency::{keyed_request, run_once, with_replay};
use crate::{Api, parse_path};

/// Beginning of the path in the URL of an upload.
const URL_PATH: &str = "/api/uploads/";

impl Api {
    /// Creates an upload. The request may have its first bytes, or all of them.
    pub(crate) async fn create_upload(&self, exchange: &mut Exchange, files: UserFiles) -> Result<(), Error> {
        let is_new = match exchange.head().header("if-none-match") {
            None => false,
            Some(b"*") => true,
            Some(_) => {
                let detail = "If-None-Match must be *, which prevents that a file is replaced";
                return Err(Error::BadRequest(detail.to_owned()));
            }
        };
        match keyed_request(exchange.head(), &files) {
            Some(request) => Box::pin(self.create_upload_once(exchange, &files, is_new, &request)).await,
            None => self.begin_upload(exchange, is_new, named_path, None).await,
        }
    }

    /// Creates an upload with an idempotency key, or replays the first result of that key.
    async fn create_upload_once(
        &self,
        exchange: &mut Exchange,
        files: &UserFiles,
        is_new: bool,
        request: &Rc<KeyedRequest>,
    ) -> Result<(), Error> {
        let execute = async |exchange: &mut Exchange| {
            let (facts, body_max_bytes) = self.creation_facts(exchange.head(), files, is_new)?;
            if body_max_bytes == 0 || exchange.body_remaining() == Some(0) {
                // The parts of a final upload are gone when it is repeated, so their content does not count.
                request.describe(facts.clone().and_content(&DiscardedContent::default().finish()));
            }
            self.begin_upload(exchange, is_new, named_path, Some((Rc::clone(request), facts)))
                .await
        };
        let discard = async |exchange: &mut Exchange| {
            let (facts, body_max_bytes) = self.creation_facts(exchange.head(), files, is_new)?;
            let content = TusBody::new(exchange, None, body_max_bytes)?.discard().await?;
            request.describe(facts.and_content(&content));
            Ok(())
        };
        let Some(first) = run_once(exchange, request, execute, discard).await? else {
            return Ok(());
        };
        let (id, offset) = first.upload.ok_or(Error::IdempotencyKeyReused)?;
        let url = self.upload_url(&self.upload_base(exchange)?, files, id)?;
        let head = with_replay(self.head(exchange, 201), &first)
            .field("Location", &url)
            .field("Upload-Offset", &offset.to_string());
        let head = with_expiry(head, first.change.is_none().then_some(first.time_ms));
        exchange.reply(empty(head)).await
    }

    /// Returns the facts that identify a repeated head, and the maximum length of its body in bytes.
    fn creation_facts(
        &self,
        head: &RequestHead,
        files: &UserFiles,
        is_new: bool,
    ) -> Result<(FactDigest, u64), Error> {
        check_version(head)?;
        let concat = Concat::parse(head)?;
        let (length, metadata) = (new_length(head, &concat)?, Metadata::parse(head)?);
        let path = match concat {
            Concat::Partial => TreePath::root(),
            Concat::None | Concat::Final(_) => named_path(head, &metadata)?,
        };
        // Each replay returns another URL for the same part.
        let (parts, body_max_bytes) = match &concat {
            Concat::Final(urls) => (self.parts_of(files, urls)?, 0),
            Concat::None | Concat::Partial => (Vec::new(), length.unwrap_or(u64::MAX)),
        };
        let parts: Vec<u8> = parts.iter().flat_map(|id| id.0).collect();
        let facts = FactDigest::of("tus")
            .and(path.as_str())
            .and(parts)
            .and_number(length)
            .and([u8::from(is_new)]);
        Ok((metadata.add_to(facts), body_max_bytes))
    }

    /// Creates an upload in the directory of a link. `name` is that of the file if the link has one.
    pub(crate) async fn create_linked_upload(
        &self,
        exchange: &mut Exchange,
        name: Option<&str>,
    ) -> Result<(), Error> {
        let path = |_: &RequestHead, metadata: &Metadata| match name {
            Some(name) => Ok(TreePath::from_walk(name)),
            None => metadata.file_path(),
        };
        self.begin_upload(exchange, true, path, None).await
    }

    /// Creates an upload to the path that `path` returns, from the root of the request on.
    async fn begin_upload(
        &self,
        exchange: &mut Exchange,
        is_new: bool,
        path: impl FnOnce(&RequestHead, &Metadata) -> Result<TreePath, Error>,
        keyed: Option<(Rc<KeyedRequest>, FactDigest)>,
    ) -> Result<(), Error> {
        let files = exchange.files()?;
        log_creator(exchange, &files);
        let head = exchange.head();
        check_version(head)?;
        let base = self.upload_base(exchange)?;
        let concat = Concat::parse(head)?;
        let (length, metadata) = (new_length(head, &concat)?, Metadata::parse(head)?);
        let path = match concat {
            Concat::Partial => None,
            Concat::None | Concat::Final(_) => Some(files.path(&path(head, &metadata)?)?),
        };
        exchange.log().path = path.as_ref().unwrap_or(files.root()).to_string();
        let mut upload = files.create_upload(NewUpload {
            path,
            length,
            is_new,
            mtime: metadata.modified_at(),
            metadata: metadata.text,
        })?;
        if let Some((request, facts)) = keyed {
            upload.use_key(request, facts);
        }
        if let Concat::Final(urls) = concat {
            TusBody::new(exchange, None, 0)?.expect_end().await?;
            upload.join(&self.parts_of(&files, &urls)?, urls).await?;
        } else {
            match length {
                Some(length) => files.check_disk(length).await?,
                None => check_space(exchange).await?,
            }
            let announced = exchange.body_remaining();
            let body = TusBody::new(exchange, None, upload.bytes_left())?;
            upload.append(body, announced).await?;
        }
        let status = upload.status()?;
        let url = self.upload_url(&base, &files, status.id)?;
        let head = self.head(exchange, 201).field("Location", &url);
        exchange.note_committer(files.committer_shard());
        let head = with_progress(exchange, head, &status);
        exchange.reply(empty(head)).await
    }

    /// Returns a new URL of an upload.
    fn upload_url(&self, base: &str, files: &UserFiles, id: Id) -> Result<String, Error> {
        let facts = [*files.association().as_bytes(), id.0].concat();
        Ok(format!("{base}{URL_PATH}{}", self.secrets.seal(CONTEXT, &facts)?))
    }

    /// Returns the scheme and the host of an upload's URL; nothing unless the client asks for them.
    ///
    /// Scripts put their own host in front of the URL, while some libraries cannot resolve a relative one.
    fn upload_base(&self, exchange: &Exchange) -> Result<String, Error> {
        match query::last(exchange.head(), "location")?.as_deref() {
            Some("absolute") => self.base_url(exchange),
            None | Some("relative") => Ok(String::new()),
            Some(_) => Err(Error::BadRequest(
                "location: expected absolute or relative".to_owned(),
            )),
        }
    }

    /// Returns the IDs in the URLs of parts, which may be absolute or relative.
    fn parts_of(&self, files: &UserFiles, urls: &str) -> Result<Vec<Id>, Error> {
        let id_of = |url: &str| {
            let (_, sealed) = url.rsplit_once(URL_PATH)?;
            let (association, id) = self.unseal_url(sealed).ok()?;
            (association == files.association()).then_some(id)
        };
        let ids: Option<Vec<_>> = urls.split_ascii_whitespace().map(id_of).collect();
        ids.ok_or_else(|| {
            Error::BadRequest("Upload-Concat has a URL that is not that of an upload".to_owned())
        })
    }
}

/// Returns the path that the query and the metadata of a request name.
fn named_path(head: &RequestHead, metadata: &Metadata) -> Result<TreePath, Error> {
    let mut parameters = pairs(head.query().unwrap_or_default().as_bytes())?;
    let directory = match parameters.find(|(name, _)| name == "path") {
        Some((_, path)) => parse_path(&path)?,
        None => parse_path(metadata.path("path")?.unwrap_or("/"))?,
    };
    Ok(directory.join(&metadata.file_path()?))
}
