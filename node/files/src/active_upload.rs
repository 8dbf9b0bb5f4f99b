//! Upload resources while a request works on them: creation, bytes, parts and publication.

use std::rc::Rc;
use std::sync::Arc;

use filegrid_auth::Scope;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_common::registry::Right;
use filegrid_store::limits::{FILE_EXTENTS_MAX_COUNT, UPLOAD_PARTS_MAX_COUNT};
use filegrid_store::{
    ChangeId, InlineBlob, OpenUpload, PinSet, QuotaLimit, StoreError, UploadCommand, UploadInfo, UploadOp,
    UploadResource, UploadState,
};
use filegrid_tree::{FileContent, Id, Row, TreeError, TreePath, lookup};

use crate::quota::{LimitedSource, UploadRoom, check_file_length};
use crate::receive_file::{Source, StoredFile, content_of_extents};
use crate::upload_appender::{Received, UploadAppender};
use crate::{FactDigest, KeyedRequest, UploadStatus, UserFiles};

/// Facts that a client states about a new upload.
#[derive(Debug, Default)]
pub struct NewUpload {
    /// Path of the file; `None` for a part, which is never published by itself.
    pub path: Option<TreePath>,
    /// Length in bytes, if the client knows it.
    pub length: Option<u64>,
    /// True if the client forbids that a file is replaced.
    pub is_new: bool,
    /// Metadata, which the client gets back as they are.
    pub metadata: String,
    /// Modification time of the file in Unix milliseconds; `None` for the time at which it is complete.
    pub mtime: Option<i64>,
}

/// Bytes of one request for an upload.
pub trait UploadChunk: Source {
    /// Returns true if the client has sent a checksum, without which no byte may be stored.
    fn has_checksum(&self) -> bool;

    /// Compares the checksum after the last byte.
    ///
    /// # Errors
    ///
    /// [`Error::ChecksumMismatch`].
    fn verify(self) -> Result<(), Error>;
}

/// Upload resource that a request works on. Its errors have paths of the association's tree.
///
/// The request holds the [`UploadLock`](filegrid_store::UploadLock) of the upload, unless it creates one.
pub struct ActiveUpload {
    files: UserFiles,
    info: UploadInfo,
    /// ID and stored length in bytes; `None` before the upload is stored.
    stored: Option<(Id, u64)>,
    /// State at the begin of the request.
    before: Option<OpenUpload>,
    /// True if `info` has a length that is not stored yet.
    has_new_length: bool,
    /// Holds the received bytes in the limits until they are stored.
    room: UploadRoom,
    /// Bytes by which the stored ones may exceed the quotas, because the file will replace another one.
    lent_bytes: u64,
    /// Time at which bytes were last stored, in Unix milliseconds.
    last_byte_ms: i64,
    /// Change that has published the file.
    change: Option<ChangeId>,
    /// Request whose key the first commit uses up, with the facts of its head.
    keyed: Option<(Rc<KeyedRequest>, FactDigest)>,
}

impl UserFiles {
    /// Creates an upload that is not stored yet.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] if the path is a directory or below a file, and an error if the upload must not replace a
    /// file and there is one. All that can change until the file is published. [`Error::TooLarge`] for a link's limit.
    pub fn create_upload(&self, new: NewUpload) -> Result<ActiveUpload, Error> {
        self.require(Scope::FileCreate)?;
        if let Some(path) = &new.path {
            self.check_new_file(path)?;
        }
        let may_overwrite = new
            .path
            .as_ref()
            .is_none_or(|path| self.has_right(Right::Overwrite, path));
        let link = self.grant().link().cloned();
        let info = UploadInfo {
            path: new.path.unwrap_or_default().to_string(),
            creator: self.creator_name().to_owned(),
            account: self.account(),
            root: self.root().to_string(),
            length: None,
            is_new: new.is_new || link.is_some() || !may_overwrite,
            metadata: new.metadata,
            // As for other uploads by links: strangers do not choose the age by which retention rules delete.
            mtime: new.mtime.filter(|_| link.is_none()),
            link,
            has_key: false,
        };
        let mut upload = ActiveUpload::new(self.clone(), info, None);
        if let Some(length) = new.length {
            upload.set_length(length)?;
        }
        upload.check_path()?;
        Ok(upload)
    }

    /// Continues a stored upload.
    pub(crate) fn resume_upload(&self, upload: OpenUpload) -> Result<ActiveUpload, Error> {
        self.require(Scope::FileCreate)?;
        let mut info = upload.resource.info.clone();
        if !info.is_part() {
            let path = TreePath::from_walk(&info.path);
            self.check_inside(&path)?;
            // The account may have lost the right since the upload began.
            info.is_new |= !self.has_right(Right::Overwrite, &path);
        }
        Ok(ActiveUpload::new(self.clone(), info, Some(upload)))
    }
}

impl ActiveUpload {
    fn new(files: UserFiles, info: UploadInfo, before: Option<OpenUpload>) -> Self {
        let resource = before.as_ref().map(|before| &before.resource);
        Self {
            files,
            info,
            stored: resource.map(|resource| (resource.id, resource.row.size)),
            last_byte_ms: resource.map_or(0, |resource| resource.row.mtime),
            before,
            has_new_length: false,
            room: UploadRoom::default(),
            lent_bytes: 0,
            change: None,
            keyed: None,
        }
    }

    /// Commits the key of a request together with this new upload. The received content completes `facts`.
    pub fn use_key(&mut self, request: Rc<KeyedRequest>, facts: FactDigest) {
        self.info.has_key = true;
        self.keyed = Some((request, facts));
    }

    /// Refuses a path at which the file could not be published at this moment.
    fn check_path(&self) -> Result<(), Error> {
        let info = &self.info;
        let limits = TreePath::from_walk(&info.path).check_limits();
        let limits = limits.map_err(|error| Error::BadRequest(error.to_string()));
        // A share link numbers the names that are taken.
        if info.is_part() || info.takes_free_name() {
            return limits;
        }
        let view = self.files.store().view();
        let row = |path: &str| {
            lookup(
                view.as_ref(),
                self.files.association(),
                &TreePath::from_walk(path),
            )
        };
        match row(&info.path)? {
            Some(Row::Dir(_)) => return Err(TreeError::IsDirectory(info.path.clone()).into()),
            Some(Row::File(_)) if info.is_new => return Err(self.name_is_taken()),
            Some(Row::File(_)) => return Ok(()),
            None => limits?,
        }
        let ends = info.path.match_indices('/');
        let above: Vec<_> = ends.filter_map(|(end, _)| info.path.get(..end)).collect();
        let directories = above.partition_point(|path| matches!(row(path), Ok(Some(Row::Dir(_)))));
        match above.get(directories) {
            Some(path) if row(path)?.is_some() => Err(TreeError::NotDirectory((*path).to_owned()).into()),
            _ => Ok(()),
        }
    }

    /// Returns the state for the client.
    ///
    /// # Errors
    ///
    /// [`Error::Internal`] before the upload is stored.
    pub fn status(&self) -> Result<UploadStatus, Error> {
        let missing = || Error::Internal("cannot describe an upload: it is not stored".to_owned());
        let (id, offset) = self.stored.ok_or_else(missing)?;
        Ok(UploadStatus {
            last_byte_ms: self.change.is_none().then_some(self.last_byte_ms),
            change: self.change,
            ..UploadStatus::of(id, offset, &self.info)
        })
    }

    /// Returns the number of stored bytes.
    pub(crate) fn offset(&self) -> u64 {
        self.stored.map_or(0, |(_, length)| length)
    }

    /// Returns the number of bytes that the upload still accepts.
    #[must_use]
    pub fn bytes_left(&self) -> u64 {
        self.info.max_length().saturating_sub(self.offset())
    }

    /// Sets the length of the whole file.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`] if it has another length or more bytes, [`Error::TooLarge`] for the limit of a link.
    pub fn set_length(&mut self, length: u64) -> Result<(), Error> {
        let refused = |why: &str| Err(Error::BadRequest(format!("the length is refused: {why}")));
        match self.info.length {
            Some(known) if known == length => Ok(()),
            Some(known) => refused(&format!("the upload has {known} bytes")),
            None if length < self.offset() => refused("more bytes are stored already"),
            None => {
                check_file_length(length, self.info.max_length())?;
                (self.info.length, self.has_new_length) = (Some(length), true);
                Ok(())
            }
        }
    }

    /// Appends the bytes of a request, `announced` of them if that is known.
    ///
    /// The last ones publish the file.
    ///
    /// # Errors
    ///
    /// Those of the chunk, after storing what has arrived if the client can continue there. [`Error::QuotaExceeded`] if
    /// the whole file does not fit, before the first byte. Otherwise those of the committer.
    pub async fn append(&mut self, mut chunk: impl UploadChunk, announced: Option<u64>) -> Result<(), Error> {
        // The client of a new upload does not know the URL, and a checksum needs the whole chunk.
        let saves_progress = self.stored.is_some() && !chunk.has_checksum();
        let (new, broken) = self.receive(&mut chunk, announced, saves_progress).await?;
        let has_changed = self.stored.is_none() || self.has_new_length || new.length() > self.offset();
        if let Some(error) = broken {
            let is_interruption = matches!(
                error,
                Error::Disconnected | Error::Timeout(_) | Error::Conflict(_)
            );
            if saves_progress && is_interruption && has_changed {
                self.store(new).await?;
            }
            return Err(error);
        }
        chunk.verify()?;
        if self.info.length == Some(new.length()) && !self.info.is_part() {
            self.publish(new, Vec::new(), String::new()).await
        } else if has_changed {
            self.store(new).await
        } else {
            Ok(())
        }
    }

    /// Publishes the stored bytes if they are the whole file, because an earlier request could not.
    ///
    /// # Errors
    ///
    /// Those of the committer.
    pub async fn publish_stored(&mut self) -> Result<(), Error> {
        let complete = self
            .before
            .as_ref()
            .filter(|before| awaits_publication(&before.resource));
        let Some(content) = complete.map(|before| before.resource.content()) else {
            return Ok(());
        };
        let new = StoredFile::pinned(content, PinSet::default());
        self.publish(new, Vec::new(), String::new()).await
    }

    /// Publishes a file that consists of complete parts, and ends them. It shares their extents.
    ///
    /// `joined` names them as the client has.
    ///
    /// # Errors
    ///
    /// [`Error::Gone`] if a part has ended, [`Error::BadRequest`] if one is incomplete, repeated, or of another creator
    /// or link, [`Error::TooLarge`] beyond a limit. Otherwise those of the committer. The parts stay then.
    pub async fn join(&mut self, ids: &[Id], joined: String) -> Result<(), Error> {
        if ids.len() > UPLOAD_PARTS_MAX_COUNT {
            let detail = format!("a file has at most {UPLOAD_PARTS_MAX_COUNT} parts");
            return Err(Error::TooLarge(detail).with(ErrorCode::TooLarge.beyond(UPLOAD_PARTS_MAX_COUNT)));
        }
        let (mut parts, mut extents) = (Vec::new(), Vec::new());
        for (number, id) in (1..=ids.len()).zip(ids) {
            let refused = |why: &str| Error::BadRequest(format!("part {number} is refused: {why}"));
            let part = match self.files.store().upload_state(self.files.association(), *id)? {
                Some(UploadState::Unfinished(open)) if open.resource.info.is_part() => open.resource,
                Some(_) => return Err(refused("it is no partial upload")),
                None => return Err(Error::Gone(format!("part {number} has ended: send it again"))),
            };
            if !self.files.has_begun(&part.info) {
                return Err(refused("another user or link has created it"));
            }
            if part.info.length != Some(part.row.size) {
                return Err(refused("it is not complete"));
            }
            if parts.contains(&(*id, part.row.size)) {
                return Err(refused("it is named twice"));
            }
            parts.push((*id, part.row.size));
            extents.extend(part.row.extents);
        }
        if extents.len() > FILE_EXTENTS_MAX_COUNT {
            return Err(Error::TooLarge(format!(
                "the parts are stored in more than {FILE_EXTENTS_MAX_COUNT} extents: send the file in fewer parts"
            )));
        }
        // The parts keep the blobs, and the committer checks that they still exist.
        let new = if extents.is_empty() {
            StoredFile::small(self.files.store(), bytes::Bytes::new()).await?
        } else {
            StoredFile::pinned(content_of_extents(extents), PinSet::default())
        };
        self.set_length(new.length())?;
        self.publish(new, parts, joined).await
    }

    /// Receives bytes that can be stored or published. Returns the error of the source with them.
    ///
    /// With `saves_progress`, a long request stores its bytes in between.
    pub(crate) async fn receive(
        &mut self,
        source: &mut impl Source,
        announced: Option<u64>,
        saves_progress: bool,
    ) -> Result<(StoredFile, Option<Error>), Error> {
        let known = self.offset().saturating_add(announced.unwrap_or(0));
        self.take_room(self.info.length.unwrap_or(known)).await?;
        let (files, before) = (self.files.clone(), self.before.take());
        let mut appender = UploadAppender::new(&files, before.as_ref(), announced);
        let broken = loop {
            let mut limited = LimitedSource::new(&mut *source, &mut self.room, appender.length());
            match appender.receive(&mut limited).await? {
                Received::All => break None,
                Received::Broken(error) => break Some(error),
                Received::Part => {
                    if saves_progress && let Some(content) = appender.checkpoint().await? {
                        self.store_content(content, Vec::new()).await?;
                        self.take_room(appender.length()).await?;
                    }
                }
            }
        };
        let is_complete = self.info.length == Some(appender.length());
        Ok((appender.finish(is_complete).await?, broken))
    }

    /// Replaces the room by that for a file of `length` bytes, which the stored ones are part of.
    async fn take_room(&mut self, length: u64) -> Result<(), Error> {
        let (files, path, offset) = (&self.files, TreePath::from_walk(&self.info.path), self.offset());
        let replaced = if self.info.is_new {
            TreePath::root()
        } else {
            path.clone()
        };
        let lent_bytes = &mut self.lent_bytes;
        let read_room = || -> Result<UploadRoom, Error> {
            let room = files.check_room(&replaced, None)?;
            *lent_bytes = room.lent_bytes();
            Ok(room.plus(offset).without_borrowed())
        };
        self.room = files.make_room_by(&path, Some(length), read_room).await?;
        Ok(())
    }

    pub(crate) async fn store(&mut self, new: StoredFile) -> Result<(), Error> {
        // The rest of `new` pins the blob file until a row refers to it.
        self.store_content(new.content, new.inline_blobs).await
    }

    /// Publishes the complete file, which ends the upload.
    ///
    /// If that fails, the bytes stay stored, and the next request can publish them. Only those of small files are lost.
    pub(crate) async fn publish(
        &mut self,
        new: StoredFile,
        parts: Vec<(Id, u64)>,
        joined: String,
    ) -> Result<(), Error> {
        // The rest of `new` pins the blob file until a row refers to it.
        let length = new.content.size;
        let has_more = self.stored.is_some_and(|(_, stored)| stored < length);
        let spare = (has_more && new.inline_blobs.is_empty()).then(|| new.content.clone());
        let op = UploadOp::Publish {
            info: self.info.clone(),
            content: new.content,
            parts,
            joined,
        };
        let published = self.commit(op, length, new.inline_blobs).await;
        if let Some(content) = spare
            && !matches!(published, Ok(()) | Err(Error::Fenced))
            && let Err(second) = self.store_content(content, Vec::new()).await
        {
            tracing::debug!(error = second.to_string(), "cannot keep a complete upload");
        }
        published
    }

    async fn store_content(
        &mut self,
        content: FileContent,
        inline_blobs: Vec<InlineBlob>,
    ) -> Result<(), Error> {
        let (info, length) = (self.info.clone(), content.size);
        self.commit(UploadOp::Store { info, content }, length, inline_blobs)
            .await
    }

    /// Commits an operation after which the upload has `length` bytes.
    async fn commit(
        &mut self,
        op: UploadOp,
        length: u64,
        inline_blobs: Vec<InlineBlob>,
    ) -> Result<(), Error> {
        if let Some(delegation) = self.files.grant().delegation() {
            delegation.set_due();
        }
        self.files.require(Scope::FileCreate)?;
        let mut source = self.files.source();
        if let Some((request, facts)) = self.keyed.take()
            && let UploadOp::Store { content, .. } | UploadOp::Publish { content, .. } = &op
        {
            source.key = Some(request.describe(facts.and_content(content)));
        }
        if !self.info.is_part() {
            let path = TreePath::from_walk(&self.info.path);
            if matches!(op, UploadOp::Publish { .. }) {
                // The URL of an upload outlasts a change of its account.
                self.files.check_new_file(&path)?;
            }
            self.files.drop_quota_outside_root(&mut source, [&path]);
        }
        let lent_bytes = if matches!(op, UploadOp::Store { .. }) {
            self.lent_bytes
        } else {
            0
        };
        if let Some(quotas) = source.quota.as_mut().map(Arc::make_mut) {
            let of_account = quotas.account.as_mut().map(|account| &mut account.quota);
            for quota in of_account.into_iter().chain([&mut quotas.association]) {
                quota.max_bytes = quota.max_bytes.map(|max| max.saturating_add(lent_bytes));
            }
        }
        let command = UploadCommand {
            continued: self.stored,
            op,
        };
        let committed =
            self.files
                .store()
                .commit_upload(self.files.association(), source, command, inline_blobs);
        let reply = committed.await.map_err(|error| match error {
            StoreError::Tree(TreeError::Stale(_)) => {
                Error::Conflict("the upload has changed meanwhile: request its offset".to_owned())
            }
            StoreError::Tree(TreeError::Exists(_)) if self.info.is_new => self.name_is_taken(),
            StoreError::Quota(mut exceeded) => {
                if let QuotaLimit::Bytes(max) = &mut exceeded.limit {
                    *max = max.saturating_sub(lent_bytes);
                }
                StoreError::Quota(exceeded).into()
            }
            other => other.into(),
        })?;
        (self.stored, self.change) = (Some((reply.id, length)), reply.change);
        self.last_byte_ms = clock::now_ms();
        // The quotas count the stored bytes, so the reservation must release them.
        self.room = UploadRoom::default();
        Ok(())
    }

    /// Returns the error for an upload that finds a file at its path and must not replace it.
    fn name_is_taken(&self) -> Error {
        if self.info.link.is_some() {
            return TreeError::Exists(self.info.path.clone()).into();
        }
        let shown = self.files.shown_text(&self.info.path);
        Error::ConditionFailed(TreeError::Exists(shown.into_owned()).to_string())
    }
}

/// Returns true if an upload has all bytes of a file.
pub(crate) fn awaits_publication(upload: &UploadResource) -> bool {
    upload.info.length == Some(upload.row.size) && !upload.info.is_part()
}
