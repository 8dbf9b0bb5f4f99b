//! File that is open for writing: published when it is closed, kept if the session breaks off.
//!
//! `fsync` publishes a change in place too. A database must find its file as it was at the last `fsync`, or it would
//! apply its journal to an older state.

mod moves;

use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Instant;

use filegrid_auth::session_log::Operation;
use filegrid_base::clock;
use filegrid_base::error::{Error, QuotaRefusal};
use filegrid_files::{ContinuedUpload, UploadRoom, UploadStart, UploadTarget, UploadTurn, log_unless_kept};
use filegrid_tree::{Command, FileContent, Precondition, Protocol, Row, TreeError, TreePath};

use super::attributes::AttrChanges;
use super::queued_request::QueuedRequest;
use crate::limits::SHARED_APPEND_MAX_BYTES;

type FileWriter = filegrid_files::FileWriter<QueuedRequest>;

/// Mode in which a file is open for writing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WriteMode {
    /// Version of the existing file.
    pub(super) version: Option<u64>,
    /// True if the file is truncated to length 0.
    pub(super) truncates: bool,
    /// True if a missing file is created.
    pub(super) creates: bool,
    /// True if an existing file is an error.
    pub(super) is_exclusive: bool,
    /// True if each write appends to the file, whatever its offset.
    pub(super) appends: bool,
    /// True if the client can read the file too.
    pub(super) reads: bool,
}

impl WriteMode {
    /// Returns what the upload does with the bytes at its path; `None` if only its first change will tell.
    ///
    /// To replace a file, `scp` writes over it from the start and then sets its size. To resume, other clients open it
    /// in the same way. A client that reads is refused at once, because sshfs takes a failed read for the end.
    fn start(self) -> Option<UploadStart> {
        if self.truncates {
            return Some(UploadStart::Replace);
        }
        (self.reads || self.appends || self.version.is_none()).then_some(UploadStart::Continue)
    }
}

/// A file that is open for writing.
pub(super) struct Upload {
    /// Number by which further handles name the file; 0 if there are none.
    pub(super) number: u64,
    target: UploadTarget,
    /// `None` until it is known if the upload replaces its file or continues it.
    turn: Option<UploadTurn>,
    mode: WriteMode,
    /// Content of the file; `None` before the first operation on it.
    writer: Option<FileWriter>,
    /// Interrupted upload that this one continues.
    continued: Option<ContinuedUpload>,
    /// True if that upload has ended meanwhile. This one then replaces only the file that it began with.
    is_detached: bool,
    /// Tells the store that the file is still open, so that its synced bytes stay out of the bin.
    token: Arc<()>,
    /// Room for the file when the upload began; `None` before that.
    room: Option<UploadRoom>,
    /// Reason why the quota has refused a write. The file can then no longer be published.
    refusal: Option<QuotaRefusal>,
    /// True once any write has failed, with the same effect.
    has_lost_write: bool,
    /// True if the session has removed the file, which is then never published.
    is_removed: bool,
    /// Modification time that the client has set, in Unix milliseconds.
    mtime: Option<i64>,
    /// Number of bytes that the client has written.
    written: u64,
    started: Instant,
}

impl Upload {
    /// Opens the file. Without `room`, the first change takes the room that the quota has then.
    pub(super) async fn begin(
        target: UploadTarget,
        mode: WriteMode,
        room: Option<UploadRoom>,
    ) -> Result<Self, Error> {
        let turn = match mode.start() {
            Some(start) => Some(target.begin(start).await?),
            None => None,
        };
        Ok(Self {
            number: 0,
            turn,
            target,
            mode,
            writer: None,
            continued: None,
            is_detached: false,
            token: Arc::default(),
            room,
            refusal: None,
            has_lost_write: false,
            is_removed: false,
            mtime: None,
            written: 0,
            started: clock::monotonic(),
        })
    }

    /// Begins an upload whose mode has left open what it does.
    ///
    /// The upload replaces its file if its first change is at byte 0, and continues the file otherwise.
    async fn begin_at(&mut self, offset: Option<u64>) -> Result<(), Error> {
        if self.turn.is_none() && !self.is_removed {
            let start = match offset {
                Some(0) => UploadStart::Replace,
                _ => UploadStart::Continue,
            };
            // The rare case must not enlarge the future of each write.
            self.turn = Some(Box::pin(self.target.begin(start)).await?);
        }
        Ok(())
    }

    fn room(&mut self) -> Result<&mut UploadRoom, Error> {
        let room = match self.room.take() {
            Some(room) => room,
            None => self.target.check_room(None)?,
        };
        Ok(self.room.insert(room))
    }

    /// Returns the upload for the access log.
    pub(super) fn operation(&self) -> Operation {
        Operation {
            bytes: self.written,
            started: self.started,
            ..Operation::new("upload", std::slice::from_ref(&self.target.path))
        }
    }

    /// Returns the path of the file.
    pub(super) fn path(&self) -> &TreePath {
        &self.target.path
    }

    /// Returns true if the file is at a path for its session.
    pub(super) fn is_at(&self, path: &TreePath) -> bool {
        !self.is_removed && self.target.path == *path
    }

    /// Returns true if the file is at or below a path for its session.
    pub(super) fn is_below(&self, path: &TreePath) -> bool {
        !self.is_removed && self.target.path.starts_with(path)
    }

    /// Returns true if closing the file would publish a new version.
    pub(super) fn is_changed(&self) -> bool {
        let is_existing = self.mode.version.is_some() && !self.mode.truncates;
        !is_existing || self.continued.is_some() || self.writer.as_ref().is_some_and(FileWriter::is_changed)
    }

    /// Returns true if the file has the content that the session would find at its path.
    ///
    /// An unchanged file does not once another one has replaced it.
    pub(super) fn is_current(&self) -> Result<bool, Error> {
        Ok(self.is_changed() || self.target.version()? == self.mode.version)
    }

    /// Refuses all work after a refused write: later bytes would leave a gap, which is stored as zeros.
    fn check_not_refused(&self) -> Result<(), Error> {
        match &self.refusal {
            Some(reason) => Err(Error::QuotaExceeded(reason.clone())),
            None if self.has_lost_write => Err(Error::Conflict(
                "an earlier write to this file has failed: begin anew".to_owned(),
            )),
            None => Ok(()),
        }
    }

    /// Notes that a request has not stored its bytes. Its cause may pass, as a lease that has lapsed does.
    pub(super) fn note_lost_write(&mut self) {
        self.has_lost_write = true;
    }

    /// Returns true if writes by the handle that has opened the file go to its end.
    pub(super) fn appends(&self) -> bool {
        self.mode.appends
    }

    /// Passes the file on to another handle, which appends or not.
    pub(super) fn set_appends(&mut self, appends: bool) {
        self.mode.appends = appends;
    }

    /// Returns the modification time that the client has set.
    pub(super) fn time(&self) -> Option<i64> {
        self.mtime
    }

    /// Returns the current length of the file.
    ///
    /// Before the first operation that is the length of the resumable upload, if there is one.
    pub(super) fn size(&self) -> Result<u64, Error> {
        if let Some(writer) = &self.writer {
            return Ok(writer.size());
        }
        if self.mode.truncates {
            return Ok(0);
        }
        if let Some(upload) = self.target.resumable()? {
            return Ok(upload.row.size);
        }
        match self.target.files.row(&self.target.path) {
            Ok(Some(Row::File(row))) => Ok(row.size),
            Ok(_) | Err(Error::NotFound(_)) => Ok(0),
            Err(error) => Err(error),
        }
    }

    /// Writes the bytes in a range of a packet at offset `at`, or at the end.
    pub(super) async fn write(
        &mut self,
        at: Option<u64>,
        packet: QueuedRequest,
        data: Range<usize>,
    ) -> Result<(), Error> {
        self.check_not_refused()?;
        let at = at.map_or_else(|| self.size(), Ok)?;
        let end = at.saturating_add(data.len() as u64);
        let checked = self.room().and_then(|room| room.reserve(end));
        if let Err(Error::QuotaExceeded(reason)) = &checked {
            self.refusal = Some(reason.clone());
        }
        checked?;
        self.begin_at(Some(at)).await?;
        self.written += data.len() as u64;
        self.writer(Some(at))?.write(at, packet, data).await
    }

    /// Waits until all written bytes have left the queue.
    pub(super) async fn settle(&self) {
        if let Some(writer) = &self.writer {
            writer.settle().await;
        }
    }

    /// Truncates or extends the file and sets its modification time, as far as `changes` has them.
    pub(super) async fn set_attrs(&mut self, changes: AttrChanges) -> Result<(), Error> {
        if let Some(size) = changes.size {
            self.room()?.reserve(size)?;
            self.begin_at(Some(size)).await?;
            self.writer(None)?.resize(size)?;
        }
        self.mtime = changes.mtime_ms().or(self.mtime);
        Ok(())
    }

    /// Reads bytes from offset `at` and returns their number; 0 at the end.
    pub(super) async fn read(&mut self, at: u64, out: &mut [u8]) -> Result<usize, Error> {
        self.writer(None)?.read(at, out).await
    }

    /// Returns the content, and opens it for the first operation, which is at offset `at`.
    fn writer(&mut self, at: Option<u64>) -> Result<&mut FileWriter, Error> {
        let writer = match self.writer.take() {
            Some(writer) => writer,
            None => self.open_writer(at)?,
        };
        Ok(self.writer.insert(writer))
    }

    /// Opens the existing content.
    ///
    /// Only a write at the end of a resumable upload continues it. To all other operations it is no file, unless
    /// `fsync` has confirmed it.
    fn open_writer(&mut self, at: Option<u64>) -> Result<FileWriter, Error> {
        let files = &self.target.files;
        if self.mode.truncates {
            return Ok(FileWriter::new(files.clone(), None));
        }
        let is_synced = self.target.resumable()?.is_some_and(|upload| upload.is_synced());
        if let Some((upload, received)) = self.target.open_resumable()?
            && (at == Some(received.row.size) || (is_synced && !self.mode.is_exclusive))
        {
            self.continued = Some(upload);
            return Ok(FileWriter::new(
                files.clone(),
                Some((received, &self.target.path)),
            ));
        }
        let old = match files.open(&self.target.path) {
            Ok(old) => Some(old),
            Err(Error::NotFound(_)) => None,
            Err(error) => return Err(error),
        };
        self.mode.version = old.as_ref().map(|old| old.row.version);
        Ok(FileWriter::new(
            files.clone(),
            old.map(|old| (old, &self.target.path)),
        ))
    }

    /// Returns the version of the file that existed when the upload began.
    fn base(&self) -> Option<u64> {
        self.continued.map_or(self.mode.version, |upload| upload.base)
    }

    /// Publishes the file if it has changed.
    ///
    /// Calls `is_revoked` before each attempt, when all content is on the disk. If that returns true, the file is not
    /// published.
    pub(super) async fn close(mut self, is_revoked: impl Fn() -> bool) -> Result<(), Error> {
        if self.is_removed {
            return Ok(());
        }
        // Clients close the file after a refused write, and others would take it for complete.
        self.check_not_refused()?;
        // If lftp takes the file for complete, it only sets the size, and ignores that this fails.
        self.begin_at(None).await?;
        if !self.is_changed() {
            if let Some(mtime) = self.mtime {
                let path = self.target.path;
                self.target.files.change(Command::SetTime { path, mtime }).await?;
            }
            return Ok(());
        }
        self.publish_changes(is_revoked).await.map(drop)
    }

    /// Publishes the content, and drops the writer. Returns the content, unless it was appended.
    async fn publish_changes(&mut self, is_revoked: impl Fn() -> bool) -> Result<Option<FileContent>, Error> {
        self.writer(self.resume_offset()?)?;
        let Some(mut writer) = self.writer.take() else {
            return Ok(None);
        };
        let appended = if self.may_append() {
            writer.appended().await?
        } else {
            None
        };
        // A long tail is the rest of a resumed upload, which must not follow another copy of itself.
        let is_unchanged =
            self.base().is_some() && self.target.version().is_ok_and(|version| version == self.base());
        let appended =
            appended.filter(|(added, _)| is_unchanged || added.content.size <= SHARED_APPEND_MAX_BYTES);
        let is_appended = appended.is_some();
        let published = match &appended {
            Some((added, old)) => self
                .target
                .append(added, *old, self.mtime, &is_revoked)
                .await
                .map(|()| None),
            None => self.publish(&mut writer, &is_revoked).await.map(Some),
        };
        let has_lost_base = match &published {
            Err(Error::PreconditionFailed) => true,
            // The writer may still have the bytes that the storage target does not return.
            Err(Error::Unavailable { .. } | Error::Restoring { .. }) => is_appended && self.is_archived(),
            _ => false,
        };
        if has_lost_base
            && (self.detach_if_ended(&mut writer).await? || self.copy_if_archived(&mut writer).await?)
        {
            return self.publish(&mut writer, &is_revoked).await.map(Some);
        }
        published
    }

    /// Returns true if the written bytes belong behind those that others have appended meanwhile.
    fn may_append(&self) -> bool {
        let WriteMode {
            appends,
            truncates,
            is_exclusive,
            ..
        } = self.mode;
        appends && !truncates && !is_exclusive && self.continued.is_none()
    }

    fn is_archived(&self) -> bool {
        matches!(self.target.files.row(&self.target.path), Ok(Some(Row::File(row))) if row.is_remote())
    }

    /// Copies the old content if the file still has its version, and returns true if so.
    ///
    /// Then its content has moved to a storage target, and new versions cannot refer to it any more.
    async fn copy_if_archived(&self, writer: &mut FileWriter) -> Result<bool, Error> {
        let version = self.base();
        let is_archived = version.is_some() && self.target.version()? == version;
        if is_archived {
            writer.consolidate().await?;
        }
        Ok(is_archived)
    }

    /// Returns the offset at which a client continues that has no more bytes to write.
    ///
    /// Such a client has found all its bytes in a resumable upload, and only opens and closes the file. With
    /// `creates` it wants an empty file instead.
    fn resume_offset(&self) -> Result<Option<u64>, Error> {
        if self.mode.creates {
            return Ok(None);
        }
        self.size().map(Some)
    }

    /// Detaches this upload from the continued one if that has ended meanwhile, and returns true if so.
    ///
    /// Resumable uploads end when they are too old, when newer ones need their place, or when another session replaces
    /// them. A dropped session may still be storing its bytes when its client has already opened the file again.
    async fn detach_if_ended(&mut self, writer: &mut FileWriter) -> Result<bool, Error> {
        let kept = self.target.interrupted()?.map(|upload| upload.id);
        if self.continued.is_none_or(|own| Some(own.id) == kept) {
            return Ok(false);
        }
        let version = self.base();
        self.continued = None;
        self.is_detached = true;
        self.mode = WriteMode {
            version,
            is_exclusive: version.is_none(),
            ..self.mode
        };
        writer.consolidate().await?;
        Ok(true)
    }

    async fn publish(
        &self,
        writer: &mut FileWriter,
        is_revoked: impl Fn() -> bool,
    ) -> Result<FileContent, Error> {
        let new = writer.build_content().await?;
        let content = new.content.clone();
        if is_revoked() {
            return Err(Error::Disconnected);
        }
        if let Some(upload) = self.continued {
            self.target.publish_continued(new, upload, self.mtime).await?;
            return Ok(content);
        }
        let base = match self.mode.version {
            _ if self.mode.is_exclusive => Precondition::Absent,
            Some(version) if !self.mode.truncates || self.is_detached => Precondition::Version(version),
            _ => Precondition::Any,
        };
        self.target.publish(new, base, self.mtime).await?;
        Ok(content)
    }

    /// Makes the written bytes durable. Publishes them only if they change an existing file in place.
    pub(super) async fn sync(&mut self, is_revoked: impl Fn() -> bool) -> Result<(), Error> {
        self.check_not_refused()?;
        let is_in_place = self.base().is_some() && !self.mode.truncates && !self.is_removed;
        if !is_in_place {
            let has_news = !self.is_removed && self.writer.as_ref().is_some_and(FileWriter::is_changed);
            return if has_news {
                self.keep_synced().await
            } else {
                Ok(())
            };
        }
        if !self.is_changed() {
            return Ok(());
        }
        let published = self.publish_changes(is_revoked).await;
        let reopened = published.and_then(|content| self.reopen(content.as_ref()));
        // The bytes of a failed attempt are gone with the writer.
        self.has_lost_write = reopened.is_err();
        reopened
    }

    /// Goes on with the published content, and not with a file that takes its path later.
    ///
    /// Appends go to whichever file is there.
    fn reopen(&mut self, published: Option<&FileContent>) -> Result<(), Error> {
        let Some(published) = published else {
            self.mode.version = self.target.version()?.or(self.mode.version);
            return Ok(());
        };
        let UploadTarget { files, path, .. } = &self.target;
        let file = files.open(path)?;
        if (file.row.size, file.row.crc32) != (published.size, published.crc32) {
            return Err(TreeError::Stale(path.to_string()).into());
        }
        self.mode.version = Some(file.row.version);
        self.writer = Some(FileWriter::new(files.clone(), Some((file, path))));
        Ok(())
    }

    /// Keeps the written bytes like those of an interrupted upload.
    async fn keep_synced(&mut self) -> Result<(), Error> {
        let Some(mut writer) = self.writer.take() else {
            return Ok(());
        };
        let synced = self.sync_writer(&mut writer).await;
        self.writer = Some(writer);
        synced
    }

    async fn sync_writer(&mut self, writer: &mut FileWriter) -> Result<(), Error> {
        let token = Some(Arc::downgrade(&self.token));
        let mut synced = self.keep(writer, token.clone()).await;
        if matches!(synced, Err(Error::PreconditionFailed)) && self.copy_if_archived(writer).await? {
            synced = self.keep(writer, token).await;
        }
        let Some(content) = synced? else {
            let text = "there is no room to keep what was written before the file is closed";
            return Err(Error::Conflict(text.to_owned()));
        };
        let kept = self.target.interrupted()?;
        let kept = kept.ok_or_else(|| Error::Conflict("the file has changed meanwhile".to_owned()))?;
        self.continued = Some(ContinuedUpload {
            id: kept.id,
            base: kept.base,
        });
        writer.note_kept(&content);
        Ok(())
    }

    /// Keeps the written content and returns it; `None` if there is no room for it.
    async fn keep(
        &mut self,
        writer: &mut FileWriter,
        synced_by: Option<Weak<()>>,
    ) -> Result<Option<FileContent>, Error> {
        self.detach_if_ended(writer).await?;
        let new = writer.build_content().await?;
        let content = new.content.clone();
        let is_kept = self
            .target
            .keep(new, self.base(), self.continued, synced_by)
            .await?;
        Ok(is_kept.then_some(content))
    }

    /// Ends the upload without publishing it. Keeps the received bytes if the account can resume it.
    pub(super) async fn abort(mut self) {
        let Some(mut writer) = self.writer.take() else {
            return;
        };
        let aborted = writer.abort().await;
        let is_useful = !self.is_removed && writer.is_changed() && writer.size() > 0 && writer.is_beginning();
        // SCP cannot resume uploads.
        let can_resume =
            self.target.can_resume(self.base()) && self.target.files.client().protocol == Protocol::Sftp;
        let is_newest = self.turn.as_ref().is_some_and(UploadTurn::is_newest);
        if aborted.is_ok() && is_useful && can_resume && is_newest {
            let kept = self.keep(&mut writer, None).await;
            log_unless_kept(&self.target.path, kept.map(|content| content.is_some()));
        }
    }
}
