//! Requests by path: names, directories, attributes and checksums.

use std::sync::Arc;

use filegrid_auth::session_log::Operation;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::limits::SFTP_PACKET_MAX_BYTES;
use filegrid_files::CurrentDir;
use filegrid_files::list_format::Attrs;
use filegrid_tree::{Command, RemoveKind, Row, TreeError, TreePath};

use super::attributes::AttrChanges;
use super::dir_handle::DirHandle;
use super::field_reader::{put_string, put_u64};
use super::handles::OpenHandle;
use super::packet::{ChecksumTarget, HandleId, Request};
use super::reply::{SftpReply, StatusCode, StatusError, space};
use super::session::{RequestError, RequestResult, Session, no_handle};
use super::write_handle::{Upload, WriteMode};
use crate::limits::{SFTP_DATA_MAX_BYTES, SFTP_HANDLES_MAX_COUNT};

impl Session {
    pub(super) async fn request_by_path(&mut self, id: u32, request: Request) -> RequestResult {
        match request {
            Request::Stat(path) => {
                let attrs = self.stat(&path).await?;
                Ok(Some(SftpReply::attributes(id, &attrs, self.files.may_write())))
            }
            Request::Fstat(handle) => {
                let attrs = self.fstat(handle)?;
                Ok(Some(SftpReply::attributes(id, &attrs, self.files.may_write())))
            }
            Request::Setstat(path, changes) => self.set(id, &path, changes).await,
            Request::Fsetstat(handle, changes) => self.set_open(id, handle, changes).await,
            Request::OpenDir(path) => self.open_dir(id, &path).await,
            Request::Remove(path) => self.remove(id, &path).await,
            Request::RemoveDir(path) => {
                let path = self.path(&path)?;
                self.files.check_not_root(&path)?;
                if self.handles.uploads().any(|upload| upload.is_below(&path)) {
                    return Err(TreeError::NotEmpty(path.to_string()).into());
                }
                let what = RemoveKind::EmptyDirectory;
                let change = Command::Remove {
                    path: path.clone(),
                    what,
                };
                self.change(id, vec![path], change).await
            }
            Request::MakeDir(path) => {
                let path = self.path(&path)?;
                let change = self.files.mkdir_command(&path, false);
                self.change(id, vec![path], change).await
            }
            Request::Rename { from, to, replace } => {
                let (from, to) = (self.path(&from)?, self.path(&to)?);
                self.files.check_not_root(&from)?;
                self.files.check_not_root(&to)?;
                if self.handles.uploads().any(|upload| upload.is_below(&from)) {
                    return self.rename_open(id, from, to, replace).await;
                }
                let moves = vec![(from.clone(), to.clone())];
                let change = Command::Move { moves, replace };
                self.change(id, vec![from, to], change).await
            }
            Request::RealPath(path) => {
                let path = self.path(&path)?;
                Ok(Some(SftpReply::name(id, &self.shown(&path))))
            }
            Request::Home => Ok(Some(SftpReply::name(id, "/"))),
            Request::Limits => Ok(Some(SftpReply::extended(id, |out| {
                put_u64(out, SFTP_PACKET_MAX_BYTES as u64);
                put_u64(out, SFTP_DATA_MAX_BYTES as u64);
                put_u64(out, SFTP_DATA_MAX_BYTES as u64);
                put_u64(out, SFTP_HANDLES_MAX_COUNT as u64);
            }))),
            Request::Space(path) => {
                // An invalid path gets the space of the root.
                let path = path.and_then(|path| self.path(&path).ok());
                let path = path.as_ref().unwrap_or(self.files.root());
                let (free, writable) = (self.files.space_at(path).await?, self.files.may_write());
                Ok(Some(SftpReply::extended(id, |out| space(out, &free, writable))))
            }
            Request::Names { users, groups } => {
                let name = self.account.username.as_bytes();
                Ok(Some(SftpReply::extended(id, |out| {
                    for all in [users, groups] {
                        let mut names = Vec::new();
                        for ours in all {
                            put_string(&mut names, if ours { name } else { b"" });
                        }
                        put_string(out, &names);
                    }
                })))
            }
            Request::Check {
                what,
                algorithms,
                offset,
                length,
                block,
            } => self.check(id, what, &algorithms, (offset, length, block)).await,
            Request::Link => Err(StatusError::new(StatusCode::Unsupported, "there are no links here").into()),
            _ => Err(StatusError::new(StatusCode::Unsupported, "this is not offered here").into()),
        }
    }

    /// Returns the path in the association's tree that the client means by `text`.
    pub(super) fn path(&self, text: &str) -> Result<TreePath, Error> {
        self.tree_path(&CurrentDir::default().resolve(text)?)
    }

    /// Returns the path that the client means by `text`, for requests that need a file.
    pub(super) fn file_path(&self, text: &str) -> Result<TreePath, Error> {
        self.tree_path(&CurrentDir::default().resolve_file(text)?)
    }

    fn tree_path(&self, below_root: &TreePath) -> Result<TreePath, Error> {
        self.sftp.gate.registry().check_home(self.account.association)?;
        self.files.path(below_root)
    }

    /// Returns a path of the tree as the client sees it, relative to its root.
    pub(super) fn shown(&self, path: &TreePath) -> String {
        self.files.shown(path).to_string()
    }

    /// Renames a file that this session is writing, or a directory with such files.
    async fn rename_open(&mut self, id: u32, from: TreePath, to: TreePath, replace: bool) -> RequestResult {
        self.later.wait_for(&from).await;
        self.later.wait_for(&to).await;
        let target = self.upload_target(to.clone());
        let renamed = match self.handles.upload_at(&from) {
            Some(upload) => {
                self.files.check_target(&to)?;
                upload.rename(target, replace).await
            }
            None => {
                let moves = vec![(from.clone(), to.clone())];
                self.files
                    .change(Command::Move { moves, replace })
                    .await
                    .map(drop)
            }
        };
        let failure = renamed.as_ref().err().map(ToString::to_string);
        self.note(
            &Operation::new("move", &[from.clone(), to.clone()]),
            failure.as_deref(),
        );
        renamed?;
        self.handles.follow_move(&from, &to);
        Ok(Some(SftpReply::ok(id)))
    }

    async fn stat(&mut self, text: &str) -> Result<Attrs, Error> {
        let path = self.path(text)?;
        self.later.wait_for(&path).await;
        // A file in writing exists for its own session only.
        if let Some(upload) = self.handles.upload_at(&path).filter(|upload| upload.is_changed()) {
            return attrs_of(upload);
        }
        let target = self.upload_target(path);
        match target.resumable()? {
            Some(upload) => Ok(Attrs::of_file(&upload.row)),
            None => Ok(Attrs::of(self.files.row(&target.path)?.as_ref())),
        }
    }

    fn fstat(&mut self, handle: HandleId) -> Result<Attrs, RequestError> {
        match self.handles.get(handle).ok_or_else(no_handle)? {
            OpenHandle::Reading(reading) => Ok(reading.attrs()),
            OpenHandle::Directory(directory) => Ok(directory.attrs()),
            OpenHandle::Writing(upload) => Ok(attrs_of(upload)?),
            OpenHandle::Joined(_) => Err(no_handle().into()),
        }
    }

    async fn open_dir(&mut self, id: u32, text: &str) -> RequestResult {
        let path = self.path(text)?;
        self.later.wait_for(&path).await;
        let row = self.files.row(&path)?;
        let directory = match &row {
            // Libraries tell a file from a failure by this status, which is that of OpenSSH.
            Some(Row::File(_)) => {
                let text = TreeError::NotDirectory(self.shown(&path)).to_string();
                return Err(StatusError::new(StatusCode::NoSuchFile, text).into());
            }
            Some(Row::Dir(row)) => Some(row.id),
            None => None,
        };
        let attrs = Attrs::of(row.as_ref());
        let directory = DirHandle::new(self.files.walk(&path, directory, None)?, attrs);
        self.opened(id, OpenHandle::Directory(Box::new(directory)))
    }

    /// Removes a file, its resumable upload, and the file in writing. One is enough for a success.
    async fn remove(&mut self, id: u32, text: &str) -> RequestResult {
        let path = self.path(text)?;
        self.files.check_not_root(&path)?;
        let target = self.upload_target(path.clone());
        let operation = Operation::new("delete", std::slice::from_ref(&path));
        let is_open = self.handles.upload_at(&path).is_some();
        let removed = async move {
            let was_interrupted = target.end_interrupted(None).await?;
            if is_open && target.files.is_free(&target.path)? {
                return Ok(());
            }
            let change = Command::Remove {
                path: target.path,
                what: RemoveKind::File,
            };
            match target.files.change(change).await {
                Err(Error::NotFound(_)) if was_interrupted => Ok(()),
                removed => removed.map(drop),
            }
        };
        if !is_open {
            return self.change_later(id, operation, vec![path], removed).await;
        }
        self.later.wait_for(&path).await;
        for upload in self.handles.uploads().filter(|upload| upload.is_at(&path)) {
            upload.detach().await?;
        }
        let removed = removed.await;
        self.note(
            &operation,
            removed.as_ref().err().map(ToString::to_string).as_deref(),
        );
        removed?;
        self.handles
            .uploads()
            .filter(|upload| upload.is_at(&path))
            .for_each(Upload::set_removed);
        Ok(Some(SftpReply::ok(id)))
    }

    /// Commits a change of the tree as a task, see [`Session::change_later`].
    async fn change(&mut self, id: u32, paths: Vec<TreePath>, change: Command) -> RequestResult {
        let name = match &change {
            Command::MakeDir { .. } => "mkdir",
            Command::Move { .. } => "move",
            Command::SetTime { .. } => "attributes",
            _ => "delete",
        };
        let files = self.files.clone();
        let changed = async move { files.change(change).await.map(drop) };
        let operation = Operation::new(name, &paths);
        self.change_later(id, operation, paths, changed).await
    }

    async fn set(&mut self, id: u32, text: &str, changes: AttrChanges) -> RequestResult {
        let path = self.path(text)?;
        // Modes and owners are refused as well, although they change nothing.
        if !self.files.may_write() {
            self.note_refusal("attributes", &path, &StatusError::read_only().text);
            return Err(StatusError::read_only().into());
        }
        if let Some(upload) = self.handles.upload_at(&path) {
            return set_upload(id, upload, changes).await;
        }
        self.later.wait_for(&path).await;
        let row = self.files.row(&path)?;
        if changes.size.is_some() {
            return self.resize(id, path, changes).await;
        }
        self.set_time(id, path, row.and(changes.mtime_ms())).await
    }

    /// Sets the modification time, if there is one. Modes and owners are ignored.
    async fn set_time(&mut self, id: u32, path: TreePath, mtime: Option<i64>) -> RequestResult {
        let Some(mtime) = mtime else {
            return Ok(Some(SftpReply::ok(id)));
        };
        let change = Command::SetTime {
            path: path.clone(),
            mtime,
        };
        self.change(id, vec![path], change).await
    }

    /// Truncates or extends a file, which creates a new version of it.
    async fn resize(&mut self, id: u32, path: TreePath, changes: AttrChanges) -> RequestResult {
        let mode = WriteMode {
            version: self.files.check_target(&path)?,
            truncates: false,
            creates: true,
            is_exclusive: false,
            appends: false,
            reads: false,
        };
        let mut upload = Upload::begin(self.upload_target(path.clone()), mode, None).await?;
        upload.set_attrs(changes).await?;
        let flow = Arc::clone(&self.flow);
        let published = async move { upload.close(|| flow.is_cut()).await };
        let operation = Operation::new("attributes", std::slice::from_ref(&path));
        self.change_later(id, operation, vec![path], published).await
    }

    async fn set_open(&mut self, id: u32, handle: HandleId, changes: AttrChanges) -> RequestResult {
        let may_resize = self.handles.writer(handle).is_some();
        let path = match self.handles.get(handle).ok_or_else(no_handle)? {
            OpenHandle::Directory(_) => return Ok(Some(SftpReply::ok(id))),
            _ if changes.size.is_some() && !may_resize => return Err(no_handle().into()),
            OpenHandle::Writing(upload) => return set_upload(id, upload, changes).await,
            OpenHandle::Reading(reading) => reading.path.clone(),
            OpenHandle::Joined(_) => return Err(no_handle().into()),
        };
        self.set_time(id, path, changes.mtime_ms()).await
    }

    /// Returns the SHA-256 of a whole file. Waits some seconds for that of a new file.
    async fn check(
        &mut self,
        id: u32,
        what: ChecksumTarget,
        algorithms: &str,
        part: (u64, u64, u32),
    ) -> RequestResult {
        let path = match what {
            ChecksumTarget::Path(path) => self.path(&path)?,
            ChecksumTarget::Handle(handle) => match self.handles.get(handle).ok_or_else(no_handle)? {
                OpenHandle::Reading(reading) => reading.path.clone(),
                _ => return Err(no_handle().into()),
            },
        };
        self.later.wait_for(&path).await;
        if !algorithms.split(',').any(|name| name == "sha256") {
            return Err(StatusError::new(StatusCode::Unsupported, "sums are SHA-256 here").into());
        }
        let (offset, length, block) = part;
        let is_whole = |size: u64| {
            offset == 0 && (length == 0 || length >= size) && (block == 0 || u64::from(block) >= size)
        };
        if !is_whole(self.files.file(&path)?.size) {
            return Err(StatusError::new(StatusCode::Unsupported, "sums are of whole files here").into());
        }
        match self.files.checksum(&path, |row| row.sha256).await? {
            // A new version may be longer than the requested range.
            Some((size, sha256)) if is_whole(size) => Ok(Some(SftpReply::extended(id, |out| {
                put_string(out, b"check-file");
                put_string(out, b"sha256");
                out.extend_from_slice(&sha256);
            }))),
            _ => Err(StatusError::new(StatusCode::Failure, "the file is not summed yet: ask again").into()),
        }
    }
}

/// Sets attributes of a file in writing. They take effect when it is published.
async fn set_upload(id: u32, upload: &mut Upload, changes: AttrChanges) -> RequestResult {
    upload.set_attrs(changes).await?;
    Ok(Some(SftpReply::ok(id)))
}

fn attrs_of(upload: &Upload) -> Result<Attrs, Error> {
    let modified = upload.time().unwrap_or_else(clock::now_ms);
    Ok(Attrs {
        directory: false,
        size: upload.size()?,
        modified,
        created: modified,
    })
}
