//! Uploads by a signed link: a `PUT`, a form, or an upload by tus.
//!
//! Each stores one new file, which ends the link.

use std::sync::Arc;

use filegrid_auth::{Principal, Scope, SignedLink};
use filegrid_base::error::Error;
use filegrid_files::{UploadRoom, with_limits};
use filegrid_http::exchange::{Exchange, Framing};
use filegrid_http::upload_body::{BodyLimit, check_space, receive_body};
use filegrid_store::{ChangeSource, InlineBlob, StagedBlob, UploadLink};
use filegrid_tree::{
    Actor, Command, FileContent, NewFile, Origin, Precondition, Protocol, TreeError, TreePath,
};

use super::uploads_end_ms;
use crate::upload::multipart::{MultipartUpload, UploadedFile};
use crate::upload::tus::is_tus;
use crate::{Api, check_length, origin_of};

/// Files of a link that are stored but not published.
pub(crate) struct LinkedFiles {
    pub(crate) files: Vec<NewFile>,
    pub(crate) inline_blobs: Vec<InlineBlob>,
    pub(crate) staged: Vec<StagedBlob>,
}

impl Api {
    /// Stores the file of a request in the directory of a link, which is the root of `principal`.
    pub(super) async fn upload_by_link(
        &self,
        exchange: &mut Exchange,
        principal: &Principal,
        link: &SignedLink,
    ) -> Result<(), Error> {
        let name = link.file_name.as_deref();
        if is_tus(exchange.head()) {
            let link = upload_link(link);
            return self.create_linked_upload(exchange, principal, link, name).await;
        }
        let path = name.map(|name| check_length(principal.root.join(&TreePath::from_walk(name))));
        let path = path.transpose()?;
        if let Some(path) = &path {
            self.check_free(principal, path)?;
        }
        let association = principal.association;
        let files = self.files(principal);
        if exchange.head().method() == "POST" {
            let limit = link_limit(link, files.room_for_any()?);
            let mut form = self.receive_form(exchange, &association, limit).await?;
            let file = single_file(&mut form)?;
            let path = match path {
                Some(path) => path,
                None => check_length(principal.root.join(&file.path))?,
            };
            let linked = LinkedFiles {
                files: vec![new_file(path, file.content)],
                inline_blobs: std::mem::take(&mut form.inline_blobs),
                staged: std::mem::take(&mut form.staged),
            };
            let link = upload_link(link);
            return self.publish_by_link(exchange, principal, &link, linked).await;
        }
        let path = path.ok_or_else(|| {
            Error::BadRequest("the link has no fileName: send the file as a form, which names it".to_owned())
        })?;
        if exchange.head().framing() == Framing::None {
            return Err(Error::LengthRequired);
        }
        check_space(exchange, &self.store).await?;
        // The rest of `stored` pins the received blob until the file is published.
        let limit = link_limit(link, files.check_room(&path, exchange.body_remaining())?);
        let stored = receive_body(exchange, &self.store, &association, limit).await?;
        let linked = LinkedFiles {
            files: vec![new_file(path, stored.content)],
            inline_blobs: stored.inline_blobs,
            staged: Vec::new(),
        };
        self.publish_by_link(exchange, principal, &upload_link(link), linked)
            .await
    }

    /// Refuses a path that exists before the file arrives.
    fn check_free(&self, principal: &Principal, path: &TreePath) -> Result<(), Error> {
        if self.files(principal).is_free(path)? {
            return Ok(());
        }
        Err(TreeError::Exists(path.to_string()).into())
    }

    /// Publishes the files of a link. `principal` has the rights of its creator.
    pub(crate) async fn publish_by_link(
        &self,
        exchange: &mut Exchange,
        principal: &Principal,
        link: &UploadLink,
        linked: LinkedFiles,
    ) -> Result<(), Error> {
        let association = principal.association;
        let creator = (principal.access_key.as_str(), principal.account);
        let paths: Vec<_> = linked.files.iter().map(|file| file.path.clone()).collect();
        // The upload may have taken hours.
        self.authenticator
            .rights_of_creator(&association, creator, Scope::FileCreate, &paths)?;
        self.check_upload_link(&association, link)?;
        exchange.log().set_paths(&paths);
        exchange.log().bytes = linked.files.iter().map(|file| file.content.size).sum();
        let publish = Command::Publish {
            files: linked.files,
            make_parents: true,
        };
        let source = source_of_link(exchange, Protocol::Api, link);
        let source = with_limits(source, self.registrar.registry(), &association, principal.account);
        let committed = self
            .store
            .commit(association, source, publish, linked.inline_blobs, linked.staged);
        let change = committed.await?;
        if let Some(shard) = self.store.shard_of(&association) {
            exchange.prefer_shard(shard);
        }
        self.done(exchange, &change).await
    }
}

/// Returns a file that replaces none.
fn new_file(path: TreePath, content: FileContent) -> NewFile {
    NewFile {
        path,
        content,
        base: Precondition::Absent,
        mtime: None,
    }
}

/// Returns a link as the source of a change by this request, which ends the link.
pub(crate) fn source_of_link(exchange: &mut Exchange, protocol: Protocol, link: &UploadLink) -> ChangeSource {
    let origin = Origin {
        reference: link.reference.clone(),
        ..origin_of(exchange, Actor::Link(link.id.clone()))
    };
    ChangeSource {
        origin: Some(Arc::new(origin)),
        link: Some(link.clone()),
        ..ChangeSource::from(protocol)
    }
}

/// Returns the limits of an upload by a link: its own, and the quotas of its creator.
fn link_limit(link: &SignedLink, room: UploadRoom) -> BodyLimit {
    BodyLimit {
        max_bytes: link.max_bytes.unwrap_or(u64::MAX),
        room,
    }
}

/// Returns what an upload needs to know of its link.
fn upload_link(link: &SignedLink) -> UploadLink {
    UploadLink {
        id: link.id.clone(),
        until_ms: uploads_end_ms(link.expires_at),
        max_bytes: link.max_bytes,
        reference: link.reference.clone(),
        share: None,
    }
}

/// Returns the only file of a form.
fn single_file(form: &mut MultipartUpload) -> Result<UploadedFile, Error> {
    let refused = |detail: &str| Error::BadRequest(detail.to_owned());
    if form.meta.is_some() {
        return Err(refused("leave out the field meta: the link names the directory"));
    }
    let file = form.files.pop().ok_or_else(|| refused("the form has no file"))?;
    if !form.files.is_empty() {
        return Err(refused("the form has several files, and a link stores one"));
    }
    Ok(file)
}
