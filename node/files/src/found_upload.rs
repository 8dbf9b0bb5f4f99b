//! Upload resources as the holder of their URL finds them.
//!
//! The URL is enough to query and cancel an upload. To add bytes, a request enters the gate for the creator.

use std::net::IpAddr;

use filegrid_auth::client_limits::forbidden_network;
use filegrid_base::error::Error;
use filegrid_store::{
    ChangeId, OpenUpload, Store, UploadCommand, UploadInfo, UploadLock, UploadOp, UploadState,
};
use filegrid_tree::{AssociationId, Id, Protocol, Row, TreePath, lookup};

use crate::active_upload::awaits_publication;
use crate::{ActiveUpload, Gate, Grant, UserFiles};

/// State of an upload for its client.
#[derive(Debug)]
pub struct UploadStatus {
    /// ID of the upload.
    pub id: Id,
    /// Number of stored bytes.
    pub offset: u64,
    /// Length of the whole upload in bytes, if it is known.
    pub length: Option<u64>,
    /// Metadata as the client has sent them.
    pub metadata: String,
    /// True for a part of a file.
    pub is_part: bool,
    /// Parts that it has joined, as the client has named them; empty for another upload.
    pub joined: String,
    /// Time of the last byte in Unix milliseconds; `None` if the file is published.
    pub last_byte_ms: Option<i64>,
    /// Change by which this request has published the file.
    pub change: Option<ChangeId>,
}

impl UploadStatus {
    pub(crate) fn of(id: Id, offset: u64, info: &UploadInfo) -> Self {
        Self {
            id,
            offset,
            length: info.length,
            metadata: info.metadata.clone(),
            is_part: info.is_part(),
            joined: String::new(),
            last_byte_ms: None,
            change: None,
        }
    }
}

/// Upload resource that is unfinished, or was published a short time ago.
pub struct FoundUpload {
    gate: Gate,
    association: AssociationId,
    id: Id,
    state: UploadState,
}

impl Gate {
    /// Locks an upload, after ending the request that works on it.
    ///
    /// Returns `None` if a newer request wants it too.
    pub async fn lock_upload(&self, id: Id) -> Option<UploadLock> {
        self.store().upload_locks().lock(id).await
    }

    /// Returns an upload whose lock the caller holds.
    ///
    /// # Errors
    ///
    /// [`Error::Gone`], this node is no longer the primary, or the tree cannot be read.
    pub async fn find_upload(&self, association: AssociationId, id: Id) -> Result<FoundUpload, Error> {
        // A replaced primary would report an old offset, or a new upload as ended.
        self.registry().confirm_primary().await?;
        let gone =
            || Error::Gone("the upload was cancelled, has expired, or was completed long ago".to_owned());
        Ok(FoundUpload {
            state: self.store().upload_state(association, id)?.ok_or_else(gone)?,
            gate: self.clone(),
            association,
            id,
        })
    }
}

impl FoundUpload {
    fn unfinished(&self) -> Option<&OpenUpload> {
        match &self.state {
            UploadState::Unfinished(upload) => Some(upload),
            UploadState::Published(_) => None,
        }
    }

    /// Returns the name of the creator and the path of an unfinished upload, for the log.
    #[must_use]
    pub fn creator_and_path(&self) -> Option<(&str, &str)> {
        let info = &self.unfinished()?.resource.info;
        Some((&info.creator, &info.path))
    }

    /// Returns the shard that commits the changes.
    #[must_use]
    pub fn committer_shard(&self) -> usize {
        self.gate.store().shard_of(self.association)
    }

    /// Checks that the creator may connect from an address.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`].
    pub fn check_network(&self, client: IpAddr) -> Result<(), Error> {
        let account = self.unfinished().and_then(|upload| upload.resource.info.account);
        if self
            .gate
            .registry()
            .user_limits(self.association, account)
            .allows(client)
        {
            return Ok(());
        }
        Err(forbidden_network())
    }

    /// Returns true if the upload has all bytes of a file that could not be published.
    #[must_use]
    pub fn awaits_publication(&self) -> bool {
        self.unfinished()
            .is_some_and(|upload| awaits_publication(&upload.resource))
    }

    /// Returns the state for the client.
    ///
    /// # Errors
    ///
    /// [`Error::Gone`] if the published file is not at its path. A client that remembers the URL would otherwise report
    /// success for a file that it has not sent again. With an idempotency key, that is what the client wants.
    pub fn status(&self) -> Result<UploadStatus, Error> {
        let note = match &self.state {
            UploadState::Published(note) => note,
            UploadState::Unfinished(upload) => {
                let (info, row) = (&upload.resource.info, &upload.resource.row);
                return Ok(UploadStatus {
                    last_byte_ms: Some(row.mtime),
                    ..UploadStatus::of(self.id, row.size, info)
                });
            }
        };
        if let Some((path, version)) = &note.file
            && !note.has_key
        {
            let row = lookup(
                self.gate.store().view().as_ref(),
                self.association,
                &TreePath::from_walk(path),
            )?;
            if !matches!(row, Some(Row::File(row)) if row.version == *version) {
                let detail = "the upload was completed, and its file was deleted, moved or replaced since";
                return Err(Error::Gone(detail.to_owned()));
            }
        }
        Ok(UploadStatus {
            id: self.id,
            offset: note.length,
            length: Some(note.length),
            metadata: note.metadata.clone(),
            is_part: false,
            joined: note.joined.clone(),
            last_byte_ms: None,
            change: None,
        })
    }

    /// Returns the grant and the protocol with which a request continues the upload.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`] if the creator has lost the right, [`Error::Gone`] if the link has ended.
    pub fn grant(&mut self) -> Result<(Grant, Protocol), Error> {
        let UploadState::Unfinished(upload) = &mut self.state else {
            return Err(complete());
        };
        let info = &mut upload.resource.info;
        // A part needs the right to the directory, since its file has no name yet.
        let part_path = info
            .is_part()
            .then(|| std::mem::replace(&mut info.path, info.root.clone()));
        let grant = self.gate.upload_grant(self.association, info);
        if let Some(path) = part_path {
            info.path = path;
        }
        Ok((grant?, upload.resource.row.protocol))
    }

    /// Continues the upload, for a request that has entered with [`FoundUpload::grant`].
    ///
    /// # Errors
    ///
    /// Those of [`UserFiles::require`].
    pub fn resume(self, files: &UserFiles) -> Result<ActiveUpload, Error> {
        match self.state {
            UploadState::Unfinished(upload) => files.resume_upload(*upload),
            UploadState::Published(_) => Err(complete()),
        }
    }

    /// Ends the upload, whatever has become of its creator, and forgets a published one. Its file stays.
    ///
    /// # Errors
    ///
    /// Those of [`Store::commit_upload`].
    pub async fn cancel(self) -> Result<(), Error> {
        end_upload(self.gate.store(), self.association, self.id).await
    }
}

fn complete() -> Error {
    Error::Conflict("the upload is complete".to_owned())
}

/// Ends an upload resource whose lock the caller holds.
pub(crate) async fn end_upload(store: &Store, association: AssociationId, id: Id) -> Result<(), Error> {
    let command = UploadCommand {
        continued: Some((id, 0)),
        op: UploadOp::End,
    };
    let committed = store.commit_upload(association, Protocol::Api.into(), command, Vec::new());
    committed.await?;
    Ok(())
}
