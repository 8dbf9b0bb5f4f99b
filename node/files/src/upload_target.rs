//! Target of an upload by an account.
//!
//! It publishes the content, or keeps the received part of an interrupted upload so that the account can resume.
//!
//! Over SFTP, only a write at the end of an interrupted upload resumes it, unless `fsync` has confirmed that upload.
//! SFTP does not say why a client opens a file, and any other rule could publish half a file.

use std::fmt::Display;
use std::sync::Weak;

use filegrid_base::error::Error;
use filegrid_base::metrics;
use filegrid_common::registry::Right;
use filegrid_store::{InlineBlob, OpenFile, ResumableCommand, ResumableOp, ResumableUpload, StoreError};
use filegrid_tree::{
    Command, FileContent, FileRow, Id, NewFile, Precondition, Row, TreeError, TreePath, lookup,
};

use crate::gate::OwnChange;
use crate::{CommitError, UploadRoom, UserFiles};

/// Path that an account uploads to, with the account's resumable upload there.
#[derive(Clone)]
pub struct UploadTarget {
    /// Files of the account.
    pub files: UserFiles,
    /// ID of the account.
    pub account: u64,
    /// Path of the file.
    pub path: TreePath,
    /// Set if an interrupted upload is kept.
    pub keeps_interrupted: bool,
}

/// Resumable upload that another upload continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ContinuedUpload {
    /// Its ID.
    pub id: Id,
    /// Version of the file at the path when it began; `None` if there was none.
    pub base: Option<u64>,
}

/// Content that is ready to be published.
#[derive(Debug, Clone)]
pub struct NewContent {
    /// Extents and checksums.
    pub content: FileContent,
    /// Small blobs of the content, which go into the log with the change.
    pub inline_blobs: Vec<InlineBlob>,
}

impl UploadTarget {
    /// Returns the account's interrupted upload.
    ///
    /// # Errors
    ///
    /// The tree cannot be read.
    pub fn interrupted(&self) -> Result<Option<ResumableUpload>, StoreError> {
        let files = &self.files;
        files
            .store()
            .resumable_upload(files.association(), self.account, &self.path)
    }

    /// Returns the interrupted upload if clients may resume it.
    ///
    /// They may not if a file exists at the path: they would see its size and continue in the wrong place.
    ///
    /// # Errors
    ///
    /// The tree cannot be read.
    pub fn resumable(&self) -> Result<Option<ResumableUpload>, StoreError> {
        Ok(self.interrupted()?.filter(|upload| upload.base.is_none()))
    }

    /// Opens the upload that [`UploadTarget::resumable`] returns.
    ///
    /// # Errors
    ///
    /// The tree cannot be read.
    pub fn open_resumable(&self) -> Result<Option<(ContinuedUpload, OpenFile)>, StoreError> {
        let files = &self.files;
        let opened = files
            .store()
            .open_resumable(files.association(), self.account, &self.path)?;
        let opened = opened.filter(|(upload, _)| upload.base.is_none());
        Ok(opened.map(|(upload, content)| {
            let continued = ContinuedUpload {
                id: upload.id,
                base: upload.base,
            };
            let row = upload.row;
            (continued, OpenFile { row, content })
        }))
    }

    /// Returns the room for the file, see [`UserFiles::check_room`].
    ///
    /// The interrupted upload to the path gives its room, because it ends with the new one, or is part of it.
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::check_room`].
    pub fn check_room(&self, announced: Option<u64>) -> Result<UploadRoom, Error> {
        let mut room = self.files.check_room(&self.path, None)?;
        if !room.is_unlimited() {
            room = room.plus(self.interrupted()?.map_or(0, |upload| upload.row.size));
            room.check(announced.unwrap_or(0))?;
        }
        Ok(room)
    }

    /// Works like [`UploadTarget::check_room`] after making room, see [`UserFiles::make_room`].
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::check_room`].
    pub async fn make_room(&self, announced: Option<u64>) -> Result<UploadRoom, Error> {
        self.files
            .make_room_by(&self.path, announced, || self.check_room(None))
            .await
    }

    /// Ends the interrupted upload. Returns false if there is none.
    ///
    /// Bytes that `fsync` has confirmed go to the bin, unless they are those of `own`.
    ///
    /// # Errors
    ///
    /// Those of [`Store::commit_resumable`](filegrid_store::Store::commit_resumable).
    pub async fn end_interrupted(&self, own: Option<ContinuedUpload>) -> Result<bool, StoreError> {
        let is_kept = self.interrupted()?.is_some();
        if is_kept {
            let own = own.map(|upload| upload.id);
            self.commit_resumable(ResumableOp::End { own }, Vec::new())
                .await?;
        }
        Ok(is_kept)
    }

    /// Returns the version of the file at the path.
    ///
    /// # Errors
    ///
    /// The tree cannot be read.
    pub fn version(&self) -> Result<Option<u64>, Error> {
        Ok(self.file()?.map(|row| row.version))
    }

    /// Returns the file at the path, whatever the rights of the account.
    pub(crate) fn file(&self) -> Result<Option<FileRow>, Error> {
        let files = &self.files;
        match lookup(files.store().view().as_ref(), files.association(), &self.path)? {
            Some(Row::File(row)) => Ok(Some(row)),
            _ => Ok(None),
        }
    }

    /// Publishes a file that satisfies `base`.
    ///
    /// # Errors
    ///
    /// Those of [`Store::commit`](filegrid_store::Store::commit).
    pub async fn publish(
        &self,
        new: NewContent,
        base: Precondition,
        mtime: Option<i64>,
    ) -> Result<(), CommitError> {
        let command = Command::Publish {
            files: vec![NewFile {
                path: self.path.clone(),
                content: new.content,
                base,
                mtime,
            }],
            make_parents: self.files.is_in_root(&self.path),
        };
        self.files
            .commit(command, new.inline_blobs, Vec::new())
            .await
            .map(drop)
    }

    /// Publishes a file that continues an interrupted upload, which ends with that.
    ///
    /// # Errors
    ///
    /// Those of [`Store::commit_resumable`](filegrid_store::Store::commit_resumable).
    pub async fn publish_continued(
        &self,
        new: NewContent,
        upload: ContinuedUpload,
        mtime: Option<i64>,
    ) -> Result<(), CommitError> {
        let right = upload
            .base
            .filter(|_| self.files.has_right(Right::Overwrite, &self.path));
        self.files
            .require_right(right.map_or(Right::Upload, |_| Right::Overwrite), &self.path)?;
        self.files.check_name(&self.path)?;
        let is_of_others = |version: u64| !self.files.is_recent_upload(&self.path, version);
        let is_own = !upload.base.is_some_and(is_of_others);
        if !is_own && right.is_none() {
            return Err(CommitError::Tree(TreeError::Exists(self.path.to_string())));
        }
        let created = OwnChange::File(self.path.clone(), new.content.extents.clone());
        let _hold = self.files.hold(&self.path);
        let publish = ResumableOp::Publish {
            content: new.content,
            base: upload.base,
            from: upload.id,
            mtime,
        };
        self.commit_resumable(publish, new.inline_blobs).await?;
        self.files.note_uploads(is_own.then_some(created).as_slice());
        metrics::mine()
            .via(self.files.client().protocol.into())
            .changes
            .add(1);
        Ok(())
    }

    /// Keeps received content, so that the account can resume. Returns false if there is no room for it.
    ///
    /// `synced_by` is the token of the open file if an `fsync` confirms the content.
    ///
    /// # Errors
    ///
    /// Those of [`Store::commit_resumable`](filegrid_store::Store::commit_resumable).
    pub async fn keep(
        &self,
        received: NewContent,
        base: Option<u64>,
        continued: Option<ContinuedUpload>,
        synced_by: Option<Weak<()>>,
    ) -> Result<bool, CommitError> {
        self.create_directory().await?;
        let keep = ResumableOp::Keep {
            content: received.content,
            base,
            from: continued.map(|upload| upload.id),
            synced_by,
        };
        Ok(self.commit_resumable(keep, received.inline_blobs).await?)
    }

    /// Returns true if an interrupted upload may be resumed.
    ///
    /// `base` is the version of the file that it replaces. If there is one, clients would see its size and continue in
    /// the wrong place.
    #[must_use]
    pub fn can_resume(&self, base: Option<u64>) -> bool {
        self.keeps_interrupted && base.is_none()
    }

    /// Creates the directory that publishing the file would create: resumable uploads need one.
    async fn create_directory(&self) -> Result<(), CommitError> {
        let (files, parent) = (&self.files, self.path.parent().unwrap_or_default());
        if !(files.is_in_root(&self.path) || files.creates_parents())
            || lookup(files.store().view().as_ref(), files.association(), &parent)
                .map_err(Error::from)?
                .is_some()
        {
            return Ok(());
        }
        let command = Command::MakeDir {
            path: parent,
            parents: true,
            existing_ok: true,
        };
        files.commit(command, Vec::new(), Vec::new()).await.map(drop)
    }

    async fn commit_resumable(
        &self,
        op: ResumableOp,
        inline_blobs: Vec<InlineBlob>,
    ) -> Result<bool, StoreError> {
        let command = ResumableCommand {
            account: self.account,
            path: self.path.clone(),
            op,
        };
        let (files, mut source) = (&self.files, self.files.source());
        files.drop_quota_outside_root(&mut source, [&self.path]);
        let committed = files
            .store()
            .commit_resumable(files.association(), source, command, inline_blobs);
        committed.await
    }
}

/// Logs that an interrupted upload was not kept.
pub fn log_unless_kept(path: &TreePath, kept: Result<bool, impl Display>) {
    let path = path.to_string();
    match kept {
        Ok(true) => {}
        Ok(false) => tracing::info!(path, "no room to keep an interrupted upload"),
        Err(error) => {
            tracing::debug!(
                path,
                error = error.to_string(),
                "cannot keep an interrupted upload"
            );
        }
    }
}
