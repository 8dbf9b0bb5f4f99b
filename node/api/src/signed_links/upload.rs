//! Uploads by a signed link: a `PUT`, a form, or an upload by tus.
//!
//! Each stores one new file, which ends the link.

use std::sync::Arc;

use filegrid_auth::{Principal, Scope, SignedLink};
use filegrid_base::error::Error;
use filegrid_files::{UploadRoom, UserFiles};
use filegrid_http::exchange::{Exchange, Framing};
use filegrid_http::upload_body::{BodyLimit, check_space, receive_body};
use filegrid_store::UploadLink;
use filegrid_tree::{Actor, FileContent, NewFile, Origin, Precondition, TreeError, TreePath};

use super::uploads_end_ms;
use crate::upload::publish::ReceivedFiles;
use crate::upload::tus::is_tus;
use crate::{Api, check_length, origin_of};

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
        let (association, files) = (principal.association, self.files(principal));
        // Refuses a path that exists before the file arrives.
        if let Some(path) = &path
            && !files.is_free(path)?
        {
            return Err(TreeError::Exists(path.to_string()).into());
        }
        if exchange.head().method() == "POST" {
            let limit = link_limit(link, files.room_for_any()?);
            let mut form = self.receive_form(exchange, association, limit).await?;
            let Ok([file]) = <[_; 1]>::try_from(form.take_linked_files()?) else {
                let detail = "the form has several files, and a link stores one";
                return Err(Error::BadRequest(detail.to_owned()));
            };
            let path = match path {
                Some(path) => path,
                None => check_length(principal.root.join(&file.path))?,
            };
            let linked = form.take_blobs_for(vec![new_file(path, file.content)]);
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
        let stored = receive_body(exchange, &self.store, association, limit).await?;
        let linked = ReceivedFiles {
            files: vec![new_file(path, stored.content)],
            inline_blobs: stored.inline_blobs,
            staged: Vec::new(),
        };
        self.publish_by_link(exchange, principal, &upload_link(link), linked)
            .await
    }

    /// Publishes the files of a link. `principal` has the rights of its creator.
    pub(crate) async fn publish_by_link(
        &self,
        exchange: &mut Exchange,
        principal: &Principal,
        link: &UploadLink,
        linked: ReceivedFiles,
    ) -> Result<(), Error> {
        let association = principal.association;
        let creator = (principal.access_key.as_str(), principal.account);
        let paths: Vec<_> = linked.files.iter().map(|file| file.path.clone()).collect();
        // The upload may have taken hours.
        self.authenticator
            .rights_of_creator(association, creator, Scope::FileCreate, &paths)?;
        self.check_upload_link(association, link)?;
        let user = UserFiles {
            // The link decides what happens to an existing name, also if a write-only account has created it.
            own_uploads: None,
            origin: Some(origin_of_link(exchange, link)),
            link: Some(Box::new(link.clone())),
            ..self.files(principal)
        };
        self.publish(exchange, &user, linked).await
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

/// Returns a link as the origin of a change by this request.
pub(crate) fn origin_of_link(exchange: &mut Exchange, link: &UploadLink) -> Arc<Origin> {
    Arc::new(Origin {
        reference: link.reference.clone(),
        ..origin_of(exchange, Actor::Link(link.id.clone()))
    })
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
