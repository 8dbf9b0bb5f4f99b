//! Requests to the shard of a log: commands for its committer, and reads and writes for other threads.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use filegrid_tree::{AssociationId, BlobId, Command, Extent};
use futures::StreamExt;
use futures::channel::{mpsc, oneshot};
use futures::future::{Either, LocalBoxFuture, select};

use super::log::RecordLocation;
use super::{
    ChangeId, ChangeSource, Committer, Fetch, FileStream, InlineBlob, KeyUse, PinSet, Pinned, Residence,
    ResumableCommand, ResumableOp, RowWatch, StagedBlob, StagedContent, Store, StoreError, Submission,
    UploadCommand, UploadOp, UploadReply, VersionRange, WatchedRows,
};

/// A request of another thread to the shard of a log.
pub enum CommitterRequest {
    /// See [`Committer::commit`].
    Commit(Submission<Command>, Vec<StagedBlob>, Reply<ChangeId>),
    /// See [`Committer::commit_resumable`].
    Resumable(Submission<ResumableCommand>, Reply<bool>),
    /// See [`Committer::commit_upload`].
    Upload(Box<Submission<UploadCommand>>, Reply<UploadReply>),
    /// See [`Committer::write_consumer_rows`].
    ConsumerRows(Vec<(Vec<u8>, Option<Vec<u8>>)>, Reply<()>),
    /// See [`EventLog::write_activities`](super::EventLog::write_activities).
    Activities(AssociationId, Vec<u8>, Vec<(Vec<u8>, Option<Vec<u8>>)>, Reply<()>),
    /// See [`Store::count_download`].
    ShareDownload(AssociationId, String, DownloadCount, Reply<()>),
    /// See [`Store::close_key`].
    CloseKey(Box<KeyUse>, Reply<()>),
    /// See [`Committer::stage`].
    Stage(InlineBlob, Reply<StagedBlob>),
    /// See [`StoreClient::read`](super::StoreClient::read).
    Read(VersionRange, Reply<Option<FileStream>>),
    /// See [`StoreClient::store_content`](super::StoreClient::store_content).
    StoreContent(
        AssociationId,
        FileStream,
        Option<Arc<Fetch>>,
        Reply<StagedContent>,
    ),
    /// See [`Store::receive_move`].
    Move(AssociationId, Residence, Vec<u8>, Reply<Vec<u8>>),
    /// See [`StoreClient::take_changes`](super::StoreClient::take_changes).
    TakeChanges(AssociationId, Arc<RowWatch>, Reply<WatchedRows>),
    /// Payload that another replica has for the damaged record of an inline blob.
    Repair(BlobId, RecordLocation, Vec<u8>),
}

/// Sends the result of a request back.
pub(super) type Reply<T> = oneshot::Sender<Result<T, StoreError>>;

/// Change of the number of downloads by a share link.
#[derive(Debug, Clone, Copy)]
pub enum DownloadCount {
    /// Count one more, unless there were so many already.
    Begin {
        /// Maximum number; `None` for any.
        max: Option<u64>,
    },
    /// Take one back.
    Return,
}

/// Sends requests to the shard of a log. All threads share it.
pub type CommitterSender = mpsc::UnboundedSender<CommitterRequest>;

/// Starts a task on the shard.
pub type Spawn = Rc<dyn Fn(LocalBoxFuture<'static, ()>)>;

impl CommitterRequest {
    /// Runs the request, and sends the result.
    ///
    /// The client may have disconnected. Its change is committed all the same, but the steps of a copy end.
    async fn run(self, committer: Rc<Committer>, store: Store) {
        match self {
            Self::Commit(submission, staged, mut reply)
                if matches!(submission.command, Command::Copy { .. }) =>
            {
                let commit = pin!(committer.commit(submission, staged));
                if let Either::Left((done, _)) = select(commit, reply.cancellation()).await {
                    drop(reply.send(done));
                }
            }
            Self::Commit(submission, staged, reply) => {
                drop(reply.send(committer.commit(submission, staged).await))
            }
            Self::Resumable(submission, reply) => {
                drop(reply.send(committer.commit_resumable(submission).await))
            }
            Self::Upload(submission, reply) => drop(reply.send(committer.commit_upload(*submission).await)),
            Self::ConsumerRows(rows, reply) => drop(reply.send(committer.write_consumer_rows(rows).await)),
            Self::Activities(association, records, rows, reply) => {
                drop(reply.send(committer.write_activities(association, &records, &rows).await))
            }
            Self::ShareDownload(association, id, count, reply) => {
                drop(reply.send(committer.count_download(association, id, count).await))
            }
            Self::CloseKey(used, reply) => drop(reply.send(committer.close_key(&used).await)),
            Self::Stage(blob, reply) => drop(reply.send(committer.stage(&blob).await)),
            Self::Move(association, arriving, request, reply) => {
                drop(reply.send(Box::pin(store.execute_move(association, arriving, &request)).await))
            }
            Self::TakeChanges(association, watch, reply) => {
                drop(reply.send(committer.take_changes(association, &watch)))
            }
            Self::Repair(blob, place, payload) => committer.request_repair(blob, place, payload),
            Self::Read(wanted, reply) => store.stream_file(wanted, reply).await,
            Self::StoreContent(association, bytes, fetch, reply) => {
                let stored = store.store_stream(association, bytes, fetch, committer.is_relaxed());
                drop(reply.send(stored.await));
            }
        }
    }
}

/// Sends a request to the shard of a log, and waits for the reply.
pub(super) async fn request_shard<T>(
    committers: &[CommitterSender],
    log: u8,
    request: impl FnOnce(Reply<T>) -> CommitterRequest,
) -> Result<T, StoreError> {
    let (reply, receiver) = oneshot::channel();
    committers
        .get(usize::from(log))
        .ok_or(StoreError::Fenced)?
        .unbounded_send(request(reply))
        .map_err(|_| StoreError::Fenced)?;
    receiver.await.map_err(|_| StoreError::Fenced)?
}

impl Store {
    /// Starts a task that serves requests of other threads to a committer of this shard.
    ///
    /// It ends when all senders are dropped.
    pub fn serve(
        self,
        committer: Rc<Committer>,
        mut requests: mpsc::UnboundedReceiver<CommitterRequest>,
        spawn: &Spawn,
    ) {
        let spawn_request = Rc::clone(spawn);
        spawn(Box::pin(async move {
            while let Some(request) = requests.next().await {
                spawn_request(Box::pin(request.run(Rc::clone(&committer), self.clone())));
            }
        }));
    }

    /// Commits a command. Returns when its change is durable and applied.
    ///
    /// # Errors
    ///
    /// See [`Committer::commit`].
    pub async fn commit(
        &self,
        association: AssociationId,
        source: impl Into<ChangeSource>,
        command: Command,
        inline_blobs: Vec<InlineBlob>,
        staged: Vec<StagedBlob>,
    ) -> Result<ChangeId, StoreError> {
        let files = match &command {
            Command::Publish { files, .. } => files.as_slice(),
            _ => &[],
        };
        let extents = files.iter().flat_map(|file| &file.content.extents);
        let small = staged.iter().map(|blob| blob.id);
        let pins = self.pin_large(extents, small.chain(inline_blobs.iter().map(|blob| blob.id)));
        let submission = Submission {
            association,
            source: source.into(),
            command,
            inline_blobs,
            pins,
        };
        let log = self.log_of(association);
        if let Some(committer) = self.committer(log) {
            return committer.commit(submission, staged).await;
        }
        self.request_committer(log, |reply| CommitterRequest::Commit(submission, staged, reply))
            .await
    }

    /// Commits a command for a resumable upload. Returns false if there is no room to keep the upload.
    ///
    /// # Errors
    ///
    /// See [`Committer::commit_resumable`].
    pub async fn commit_resumable(
        &self,
        association: AssociationId,
        source: impl Into<ChangeSource>,
        command: ResumableCommand,
        inline_blobs: Vec<InlineBlob>,
    ) -> Result<bool, StoreError> {
        let extents = match &command.op {
            ResumableOp::Keep { content, .. }
            | ResumableOp::KeepInBin { content, .. }
            | ResumableOp::Publish { content, .. } => content.extents.as_slice(),
            ResumableOp::End { .. } => &[],
        };
        let pins = self.pin_large(extents.iter(), inline_blobs.iter().map(|blob| blob.id));
        let submission = Submission {
            association,
            source: source.into(),
            command,
            inline_blobs,
            pins,
        };
        let log = self.log_of(association);
        if let Some(committer) = self.committer(log) {
            return committer.commit_resumable(submission).await;
        }
        self.request_committer(log, |reply| CommitterRequest::Resumable(submission, reply))
            .await
    }

    /// Commits a command for an upload resource, whose lock the caller holds.
    ///
    /// # Errors
    ///
    /// See [`Committer::commit_upload`].
    pub async fn commit_upload(
        &self,
        association: AssociationId,
        source: ChangeSource,
        command: UploadCommand,
        inline_blobs: Vec<InlineBlob>,
    ) -> Result<UploadReply, StoreError> {
        let extents = match &command.op {
            UploadOp::Store { content, .. } | UploadOp::Publish { content, .. } | UploadOp::Hold(content) => {
                content.extents.as_slice()
            }
            UploadOp::End => &[],
        };
        let pins = self.pin_large(extents.iter(), inline_blobs.iter().map(|blob| blob.id));
        let submission = Submission {
            association,
            source,
            command,
            inline_blobs,
            pins,
        };
        let log = self.log_of(association);
        if let Some(committer) = self.committer(log) {
            return committer.commit_upload(submission).await;
        }
        self.request_committer(log, |reply| CommitterRequest::Upload(Box::new(submission), reply))
            .await
    }

    /// Counts a download by a share link, or takes one back. Returns when that is durable.
    ///
    /// # Errors
    ///
    /// [`StoreError::ShareUsedUp`] if the link has had its maximum number of downloads. Otherwise if the log is full or
    /// fenced.
    pub async fn count_download(
        &self,
        association: AssociationId,
        id: String,
        count: DownloadCount,
    ) -> Result<(), StoreError> {
        let log = self.log_of(association);
        if let Some(committer) = self.committer(log) {
            return committer.count_download(association, id, count).await;
        }
        self.request_committer(log, |reply| {
            CommitterRequest::ShareDownload(association, id, count, reply)
        })
        .await
    }

    /// Uses up an idempotency key without an upload. Returns when that is durable.
    ///
    /// # Errors
    ///
    /// [`StoreError::KeyInUse`], [`StoreError::TooManyKeys`], or the log is full or fenced.
    pub async fn close_key(&self, used: Box<KeyUse>) -> Result<(), StoreError> {
        let log = self.log_of(used.key.association);
        self.request_committer(log, |reply| CommitterRequest::CloseKey(used, reply))
            .await
    }

    /// Writes a small blob to the log before the change that will refer to it.
    ///
    /// # Errors
    ///
    /// See [`Committer::stage`].
    pub async fn stage(
        &self,
        association: AssociationId,
        blob: InlineBlob,
    ) -> Result<StagedBlob, StoreError> {
        let log = self.log_of(association);
        if let Some(committer) = self.committer(log) {
            return committer.stage(&blob).await;
        }
        self.request_committer(log, |reply| CommitterRequest::Stage(blob, reply))
            .await
    }

    /// Executes a request of the source of a move, and returns the reply. `arriving` names its attempt.
    ///
    /// # Errors
    ///
    /// [`StoreError::Moving`] if the log has a newer copy, or is erasing one. Otherwise if the disk is full or fails.
    pub async fn receive_move(
        &self,
        association: AssociationId,
        arriving: Residence,
        request: Vec<u8>,
    ) -> Result<Vec<u8>, StoreError> {
        // A task of its own finishes the request even if the connection ends.
        let request = |reply| CommitterRequest::Move(association, arriving, request, reply);
        self.request_committer(self.log_of(association), request).await
    }

    /// Returns the committer of an association, which must run on this shard.
    pub(crate) fn committer_of(&self, association: AssociationId) -> Result<Rc<Committer>, StoreError> {
        let committer = self.committer(self.log_of(association));
        committer.ok_or_else(|| StoreError::Bug("another shard has the log of the association".to_owned()))
    }

    /// Pins the large blobs of a change until the tree refers to them.
    ///
    /// The client may disconnect earlier, which drops the pins of its blobs. The `small` ones, in the order of
    /// the extents, need no pin: they are written with the change or staged.
    fn pin_large<'a>(
        &self,
        extents: impl Iterator<Item = &'a Extent>,
        small: impl Iterator<Item = BlobId>,
    ) -> PinSet {
        let mut small = small.peekable();
        let mut others = extents.filter(|extent| small.next_if_eq(&extent.blob).is_none());
        let Some(first) = others.next() else {
            return PinSet::default();
        };
        let all = std::iter::once(first).chain(others);
        let pin_all = |pin: &mut dyn FnMut(Pinned)| all.for_each(|extent| pin(Pinned::Large(extent.blob)));
        self.0.pins.pin_found(pin_all).1
    }

    /// Returns the committer of a log if it runs on this shard.
    pub(crate) fn committer(&self, log: u8) -> Option<Rc<Committer>> {
        self.0.committers.borrow().get(&log).cloned()
    }

    async fn request_committer<T>(
        &self,
        log: u8,
        request: impl FnOnce(Reply<T>) -> CommitterRequest,
    ) -> Result<T, StoreError> {
        request_shard(&self.0.shared.committers, log, request).await
    }
}
