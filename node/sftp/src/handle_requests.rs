//! Requests OPEN, CLOSE and READ, and the extension copy-data.

use std::sync::Arc;

use filegrid_auth::Scope;
use filegrid_auth::client_limits::Direction;
use filegrid_base::error::Error;
use filegrid_base::limits::COLD_READ_BYTES;
use filegrid_files::{UploadTarget, UserFiles};
use filegrid_tree::{TreeError, TreePath};

use super::handles::{JoinedHandle, OpenHandle};
use super::packet::{Flags, HandleId};
use super::queued_request::QueuedRequest;
use super::read_handle::ReadHandle;
use super::reply::{DATA_AT, SftpReply, StatusCode, StatusError};
use super::session::{Place, RequestError, RequestResult, Session, no_handle};
use super::write_handle::{Upload, WriteMode};
use crate::limits::SFTP_DATA_MAX_BYTES;

impl Session {
    pub(super) async fn open(&mut self, id: u32, text: &str, flags: Flags) -> RequestResult {
        let path = self.file_path(text)?;
        let opened = self.open_path(id, path.clone(), flags).await;
        if let Err(RequestError::Error(error)) = &opened {
            self.note_refusal(if flags.changes() { "upload" } else { "download" }, &path, error);
        }
        opened
    }

    async fn open_path(&mut self, id: u32, path: TreePath, flags: Flags) -> RequestResult {
        self.later.wait_for(&path).await;
        let joined = self.handles.join(&path)?;
        let open = if joined.is_some() && flags.is_exclusive() {
            return Err(TreeError::Exists(path.to_string()).into());
        } else if let Some(number) = joined.filter(|_| !flags.truncates()) {
            self.files.require(if flags.changes() {
                Scope::FileCreate
            } else {
                Scope::FileRead
            })?;
            OpenHandle::Joined(JoinedHandle {
                number,
                writes: flags.changes(),
                appends: flags.appends(),
            })
        } else if flags.changes() {
            OpenHandle::Writing(Box::new(self.open_to_write(path, flags).await?))
        } else {
            open_to_read(&self.files, path)?
        };
        self.opened(id, open)
    }

    /// Stores an open file or directory and returns the reply with its handle.
    pub(super) fn opened(&mut self, id: u32, open: OpenHandle) -> RequestResult {
        let handle = self.handles.insert(open);
        let handle = handle
            .ok_or_else(|| StatusError::new(StatusCode::Failure, "too many files are open: close some"));
        self.note_open_files();
        Ok(Some(SftpReply::handle(id, handle?)))
    }

    async fn open_to_write(&self, path: TreePath, flags: Flags) -> Result<Upload, RequestError> {
        if flags.creates() && (flags.truncates() || flags.is_exclusive()) {
            self.files.discard_leftover(&path).await?;
        }
        let version = self.files.check_target(&path)?;
        if version.is_some() && flags.is_exclusive() {
            return Err(StatusError::new(
                StatusCode::Failure,
                format!("{} exists already", self.shown(&path)),
            )
            .into());
        }
        let target = self.upload_target(path);
        // To its account an interrupted upload counts as an existing file.
        if !flags.creates() && version.is_none() && target.interrupted()?.is_none() {
            return Err(TreeError::NotFound(target.path.to_string()).into());
        }
        let mode = WriteMode {
            version,
            truncates: flags.truncates(),
            creates: flags.creates(),
            is_exclusive: flags.is_exclusive(),
            appends: flags.appends(),
            reads: flags.reads(),
        };
        let room = target.make_room(None).await?;
        Ok(Upload::begin(target, mode, Some(room)).await?)
    }

    /// Returns the target of an upload to a path.
    pub(super) fn upload_target(&self, path: TreePath) -> UploadTarget {
        UploadTarget {
            files: self.files.clone(),
            account: self.account.id,
            path,
            keeps_interrupted: self.sftp.keeps_partials,
        }
    }

    pub(super) async fn close(&mut self, id: u32, handle: HandleId) -> RequestResult {
        let closed = self.handles.remove(handle).ok_or_else(no_handle)?;
        self.note_open_files();
        let upload = match closed {
            OpenHandle::Writing(upload) => upload,
            OpenHandle::Reading(reading) => {
                self.note(&reading.operation(), None);
                return Ok(Some(SftpReply::ok(id)));
            }
            OpenHandle::Joined(_) | OpenHandle::Directory(_) => return Ok(Some(SftpReply::ok(id))),
        };
        let (path, flow) = (upload.path().clone(), Arc::clone(&self.flow));
        let (operation, number) = (upload.operation(), upload.number);
        let is_published = upload.is_at(&path);
        let published = async move { upload.close(|| flow.is_cut()).await };
        let reply = self
            .change_later(id, operation, vec![path.clone()], published)
            .await?;
        // Handles that have read the file go on with the published one. If there is none, they can only be closed.
        if is_published && self.handles.joined(number).next().is_some() {
            self.later.wait_for(&path).await;
            for open in self.handles.joined(number) {
                if let Ok(reading) = open_to_read(&self.files, path.clone()) {
                    *open = reading;
                }
            }
        }
        Ok(reply)
    }

    pub(super) async fn read(&mut self, id: u32, handle: HandleId, at: u64, length: u32) -> RequestResult {
        let limit = usize::try_from(length).unwrap_or(usize::MAX);
        let limit = limit.min(SFTP_DATA_MAX_BYTES);
        match self.handles.get(handle) {
            Some(OpenHandle::Reading(reading)) => {
                let limit = reading.rest(at, limit);
                if limit == 0 {
                    return Ok(Some(SftpReply::eof(id)));
                }
                let is_over = || self.flow.is_cut() || self.outlet.is_gone();
                self.files.spend(Direction::Download, limit, is_over).await?;
                let mut reply = SftpReply::data(id, limit);
                let out = reply.get_mut(DATA_AT..).unwrap_or_default();
                if reading.fill(at, out).await? < limit {
                    return Err(Error::Damaged("a file is shorter than its row says".to_owned()).into());
                }
                self.flow.count(limit);
                Ok(Some(reply))
            }
            Some(OpenHandle::Writing(upload)) => {
                let mut out = vec![0; limit];
                let read = upload.read(at, &mut out).await?;
                // A file that is open for writing is no way around the limit of downloads.
                let is_over = || self.flow.is_cut() || self.outlet.is_gone();
                self.files.spend(Direction::Download, read, is_over).await?;
                if read == 0 {
                    return Ok(Some(SftpReply::eof(id)));
                }
                let mut reply = SftpReply::data(id, read);
                let data = reply.get_mut(DATA_AT..).unwrap_or_default();
                data.copy_from_slice(out.get(..read).unwrap_or_default());
                Ok(Some(reply))
            }
            _ => Err(no_handle().into()),
        }
    }

    /// Copies a range between two open files (copy-data). A length of 0 means up to the end.
    pub(super) async fn copy(&mut self, id: u32, from: Place, length: u64, to: Place) -> RequestResult {
        let ((from, mut offset), (to, mut at)) = (from, to);
        // Two handles may have the same file, whose end a copy would never reach.
        let mut file_of = |handle| self.handles.get(handle).map(|open| std::ptr::from_ref(&*open));
        if file_of(from).is_some_and(|source| Some(source) == file_of(to)) {
            return Err(StatusError::new(StatusCode::Failure, "a file is not copied into itself").into());
        }
        let mut rest = if length == 0 { u64::MAX } else { length };
        while rest > 0 && !self.flow.is_cut() {
            let limit = usize::try_from(rest).unwrap_or(usize::MAX).min(COLD_READ_BYTES);
            let mut piece = vec![0; limit];
            let read = match self.handles.get(from) {
                Some(OpenHandle::Reading(reading)) => {
                    let limit = reading.rest(offset, limit);
                    reading
                        .fill(offset, piece.get_mut(..limit).unwrap_or_default())
                        .await?
                }
                Some(OpenHandle::Writing(upload)) => upload.read(offset, &mut piece).await?,
                _ => return Err(no_handle().into()),
            };
            if read == 0 {
                break;
            }
            self.files.pace().await?;
            let (upload, appends) = self.handles.writer(to).ok_or_else(no_handle)?;
            let piece = QueuedRequest::new(piece, self.outlet.backlog());
            upload.write((!appends).then_some(at), piece, 0..read).await?;
            upload.settle().await;
            offset += read as u64;
            at += read as u64;
            rest -= read as u64;
        }
        Ok(Some(SftpReply::ok(id)))
    }
}

fn open_to_read(files: &UserFiles, path: TreePath) -> Result<OpenHandle, Error> {
    let opened = files.open_to_read(&path)?;
    Ok(OpenHandle::Reading(Box::new(ReadHandle::new(
        path, opened, files,
    ))))
}
