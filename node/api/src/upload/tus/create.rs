//! `POST /api/uploads`.

use std::rc::Rc;

use filegrid_auth::Principal;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_files::{ActiveUpload, check_file_length};
use filegrid_http::exchange::{Exchange, RequestHead};
use filegrid_http::upload_body::check_space;
use filegrid_http::urlencoded::pairs;
use filegrid_store::{ChangeSource, UploadInfo, UploadLink};
use filegrid_tree::{AssociationId, TreePath};

use super::body::TusBody;
use super::headers::{Metadata, check_version, new_length};
use super::{CONTEXT, with_progress};
use crate::{Api, check_length, path_of};

impl Api {
    /// Creates an upload. The request may have its first bytes, or all of them.
    pub(crate) async fn create_upload(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        check_version(exchange.head())?;
        let info = upload_info(exchange.head(), &principal)?;
        let source = exchange.files()?.source();
        self.begin_upload(exchange, principal.association, source, info)
            .await
    }

    /// Creates an upload in the directory of the request's link.
    ///
    /// `name` is that of the file if the link has one.
    pub(crate) async fn create_linked_upload(
        &self,
        exchange: &mut Exchange,
        name: Option<&str>,
    ) -> Result<(), Error> {
        check_version(exchange.head())?;
        let files = exchange.files()?;
        let link = files.grant().creator().zip(files.grant().link());
        let (principal, link) = link.ok_or_else(|| Error::Internal("the upload has no link".to_owned()))?;
        let info = linked_info(exchange.head(), principal, link.clone(), name)?;
        let source = exchange.files()?.source();
        self.begin_upload(exchange, principal.association, source, info)
            .await
    }

    async fn begin_upload(
        &self,
        exchange: &mut Exchange,
        association: AssociationId,
        source: ChangeSource,
        info: UploadInfo,
    ) -> Result<(), Error> {
        exchange.log().path.clone_from(&info.path);
        match info.length {
            Some(length) => exchange.files()?.check_disk(length).await?,
            None => check_space(exchange).await?,
        }
        let (announced, left) = (exchange.body_remaining(), info.max_length());
        let mut upload = ActiveUpload::create(&self.store, association, source, info)?;
        let mut body = TusBody::new(exchange, None, left)?;
        let (content, broken) = upload.receive(&mut body, announced, false).await?;
        if let Some(error) = broken {
            // The client does not know the URL, so it cannot continue.
            return Err(error);
        }
        body.verify()?;
        let mut change = None;
        if upload.is_complete(&content) {
            let published = self.publish_upload(exchange, &mut upload, content);
            change = Some(published.await?);
        } else {
            upload.store(content).await?;
        }
        let id = upload
            .id()
            .ok_or_else(|| Error::Internal("cannot create an upload: it has no ID".to_owned()))?;
        let sealed = self
            .secrets
            .seal(CONTEXT, &[*association.as_bytes(), id.0].concat())?;
        // Behind a TLS proxy, an absolute URL could have the wrong scheme.
        let url = format!("/api/uploads/{sealed}");
        let head = self.head(exchange, 201).field("Location", &url);
        let head = with_progress(head, &upload, change.as_ref(), clock::now_ms());
        self.reply_to_upload(exchange, association, head).await
    }
}

/// Returns the facts about a new upload.
fn upload_info(head: &RequestHead, principal: &Principal) -> Result<UploadInfo, Error> {
    let length = new_length(head)?;
    let metadata = Metadata::parse(head)?;
    let mut parameters = pairs(head.query().unwrap_or_default().as_bytes())?;
    let directory = match parameters.find(|(name, _)| name == "path") {
        Some((_, path)) => path.into_owned(),
        None => metadata.get("path")?.unwrap_or("/").to_owned(),
    };
    let directory = path_of(principal, &directory)?;
    let path = check_length(directory.join(&metadata.file_path()?))?;
    let is_new = match head.header("if-none-match") {
        // A write-only account replaces no files.
        None => principal.is_write_only,
        Some(b"*") => true,
        Some(_) => {
            let detail = "If-None-Match must be *, which prevents that a file is replaced";
            return Err(Error::BadRequest(detail.to_owned()));
        }
    };
    Ok(UploadInfo {
        path: path.to_string(),
        creator: principal.access_key.clone(),
        account: principal.account,
        root: principal.root.to_string(),
        length,
        is_new,
        metadata: metadata.text,
        link: None,
    })
}

/// Returns the facts about a new upload by a signed link.
fn linked_info(
    head: &RequestHead,
    principal: &Principal,
    link: UploadLink,
    name: Option<&str>,
) -> Result<UploadInfo, Error> {
    let (length, metadata) = (new_length(head)?, Metadata::parse(head)?);
    check_file_length(length.unwrap_or(0), link.max_bytes.unwrap_or(u64::MAX))?;
    let name = match name {
        Some(name) => TreePath::from_walk(name),
        None => metadata.file_path()?,
    };
    Ok(UploadInfo {
        path: check_length(principal.root.join(&name))?.to_string(),
        creator: principal.access_key.clone(),
        account: principal.account,
        root: principal.root.to_string(),
        length,
        is_new: true,
        metadata: metadata.text,
        link: Some(link),
    })
}
