//! Reads files whose content is at a storage target.
//!
//! A client's reader requests a fetch to the disk, and follows it. It reads from the target itself only for ranges of
//! large files, and if no fetch runs.
//!
//! A large file is cached only when it is read from its beginning, so that a look at a video or at the index of a ZIP
//! file does not cost the whole download.
//!
//! The row of an archived or evicted file has a target and a key instead of extents. `FileReader` reads it through
//! `RemoteStore`, so downloads by all protocols work.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use filegrid_base::limits::BLOCK_BYTES;
use filegrid_base::uring::AlignedBuf;
use filegrid_tree::{AssociationId, BlobId, FileRow, RemoteContent};
use futures::StreamExt as _;
use futures::channel::oneshot;

use super::verifier::{StoredBytes, Verifier};
use super::{FileReader, FileStream, OpenObject, Store, StoreError};
use crate::limits::{FETCHED_WHOLE_MAX_BYTES, REMOTE_RANGE_MIN_BYTES, SEND_SLICE_BYTES};
use crate::open_objects::FetchStage;
use crate::staged_content::read_slice;

/// Length of a client's next range, as a multiple of the bytes that it has read in order.
const RANGE_GROWTH: u64 = 8;

/// Storage targets, as the store uses them.
pub trait RemoteStore: Send + Sync {
    /// Streams a range of an object. The work is done on the thread of the targets.
    ///
    /// If the object does not have this `size`, the error is [`StoreError::Damaged`], whose text is only the cause.
    fn read(
        &self,
        association: AssociationId,
        remote: RemoteContent,
        range: Range<u64>,
        size: u64,
    ) -> FileStream;

    /// Requests that the content of a version comes back to the local disk.
    ///
    /// A reader waits until `decided` is dropped: when the fetch has begun, or cannot begin at once.
    fn note_access(
        &self,
        association: AssociationId,
        remote: RemoteContent,
        version: u64,
        decided: Option<oneshot::Sender<()>>,
    );

    /// Returns false on a passive node, which brings no content back.
    fn can_fetch(&self) -> bool {
        true
    }

    /// Checks that an object is readable, as far as that is known. Must not wait.
    ///
    /// # Errors
    ///
    /// [`StoreError::Restoring`] for an object in a cold storage class.
    fn check(&self, _association: AssociationId, _remote: &RemoteContent) -> Result<(), StoreError> {
        Ok(())
    }
}

/// Reader of a file whose content is at a storage target.
pub(super) struct RemoteReader {
    store: Store,
    association: AssociationId,
    /// Object at the time when the file was opened.
    remote: RemoteContent,
    /// `None` for the verification of an object.
    object: Option<OpenObject>,
    size: u64,
    /// False for a job, which reads to the end and leaves the cache alone.
    is_client: bool,
    verifier: Verifier,
    was_read: Cell<bool>,
    has_requested: Cell<bool>,
    /// Offset from which the chunks have followed each other.
    run_start: Cell<u64>,
    /// The last chunk with its offset. A client may have read only a part of it.
    chunk: RefCell<(u64, Bytes)>,
    /// Open response of the target, with the offset of its next byte.
    stream: RefCell<Option<(u64, FileStream)>>,
    /// Reader of the content that has come back.
    recalled: RefCell<Option<Rc<FileReader>>>,
}

impl RemoteReader {
    /// Creates a reader for a file; `None` if its content is not at a storage target.
    pub(super) fn new(
        store: &Store,
        association: AssociationId,
        row: &FileRow,
        is_client: bool,
    ) -> Option<Self> {
        let (bytes, shared) = (StoredBytes::of_object(association, row)?, &store.0.shared);
        Some(Self {
            object: shared.remote.open(association, row),
            is_client,
            verifier: Verifier::new(bytes.clone(), Some(Arc::clone(&shared.damaged))),
            ..Self::for_verification(store, &bytes, &row.remote()?)
        })
    }

    /// Creates a reader of an object that is known to be damaged, to learn if it still is.
    pub(super) fn for_verification(store: &Store, bytes: &StoredBytes, remote: &RemoteContent) -> Self {
        Self {
            store: store.clone(),
            association: bytes.association,
            remote: remote.clone(),
            object: None,
            size: bytes.length,
            is_client: false,
            verifier: Verifier::new(bytes.clone(), None),
            was_read: Cell::new(false),
            has_requested: Cell::new(false),
            run_start: Cell::new(0),
            chunk: RefCell::default(),
            stream: RefCell::default(),
            recalled: RefCell::default(),
        }
    }

    /// Returns at most `max` bytes from `offset` on; `None` at the end of the file.
    pub(super) async fn read(&self, offset: u64, max: u64) -> Result<Option<Bytes>, StoreError> {
        if offset >= self.size {
            return Ok(None);
        }
        self.verifier.refuse_if_damaged()?;
        self.was_read.set(true);
        let (mut start, mut chunk) = self.chunk.borrow().clone();
        let end = start + chunk.len() as u64;
        if !(start..end).contains(&offset) {
            if offset != end {
                self.run_start.set(offset);
            }
            (start, chunk) = (offset, Box::pin(self.receive(offset)).await?);
            self.verifier.add(offset, &chunk)?;
            self.chunk.replace((start, chunk.clone()));
        }
        let mut bytes = chunk.split_off(usize::try_from(offset - start).unwrap_or(0));
        bytes.truncate(usize::try_from(max).unwrap_or(usize::MAX));
        Ok(Some(bytes))
    }

    /// Returns the length of the last chunk, if it can be read from the disk again.
    pub(super) fn held_bytes(&self) -> usize {
        if self.stream.borrow().is_some() {
            0
        } else {
            self.chunk.borrow().1.len()
        }
    }

    /// Frees such a chunk.
    pub(super) fn release_held_bytes(&self) {
        if self.held_bytes() > 0 {
            self.chunk.take();
        }
        self.recalled
            .borrow()
            .iter()
            .for_each(|content| content.release_held_bytes());
    }

    /// Returns true if a read has begun.
    pub(super) fn was_read(&self) -> bool {
        self.was_read.get()
    }

    /// Reads all bytes that the verification of the object still needs.
    pub(super) async fn verify_rest(&self) -> Result<(), StoreError> {
        // The verifier may have skipped the last chunk.
        self.chunk.take();
        self.run_start.set(0);
        if !self.was_read() {
            // Compares the size even if no checksum is known.
            self.read(0, 0).await?;
        }
        while let Some(offset) = self.verifier.next_unread()
            && self.read(offset, 0).await?.is_some()
        {}
        Ok(())
    }

    /// Returns the next chunk, which begins at `offset`.
    async fn receive(&self, offset: u64) -> Result<Bytes, StoreError> {
        let Some(object) = self.object.as_ref().filter(|_| self.is_client) else {
            return self.read_target(offset).await;
        };
        let mut local = self.read_local(object.stage_at(offset).await, offset).await;
        let wants_all = self.size <= FETCHED_WHOLE_MAX_BYTES
            || (self.run_start.get() == 0 && offset >= REMOTE_RANGE_MIN_BYTES);
        if local.is_none() && wants_all && !self.has_requested.replace(true) {
            let (decided, decision) = oneshot::channel();
            object.request(Some(decided));
            decision.await.unwrap_or(());
            local = match object.stage_at(offset).await {
                FetchStage::Failed(cause) if self.chunk.borrow().1.is_empty() => {
                    return Err(StoreError::Unavailable(cause));
                }
                stage => self.read_local(stage, offset).await,
            };
        }
        if let Some(chunk) = local {
            self.stream.take();
            return Ok(chunk);
        }
        // The fetch may have found damage.
        self.verifier.refuse_if_damaged()?;
        let read = self.read_target(offset).await;
        if matches!(read, Err(StoreError::Restoring { .. })) {
            object.prefetch();
        }
        read
    }

    /// Reads what a fetch has written. After any failure, the target still has the bytes.
    async fn read_local(&self, stage: FetchStage, offset: u64) -> Option<Bytes> {
        let (store, association) = (&self.store, self.association);
        let known = self.recalled.borrow().clone();
        let content = match (known, stage) {
            (Some(content), _) => content,
            (None, FetchStage::Running(Some((blob, written)))) if offset < written => {
                return self.read_growing(blob, offset..written).await;
            }
            (None, FetchStage::Recalled(row)) => {
                let file = store.pin_row(association, FileRow::clone(&row)).ok()??;
                let content = Rc::new(store.read_extents(association, &file).with_direct_io());
                Rc::clone(self.recalled.borrow_mut().insert(content))
            }
            (None, _) => return None,
        };
        Box::pin(read_slice(&content, &(offset..self.size))).await.ok()
    }

    /// Reads the first bytes of a range that ends at a block, past the page cache as the blob is written.
    async fn read_growing(&self, blob: BlobId, range: Range<u64>) -> Option<Bytes> {
        let file = self
            .store
            .0
            .reader
            .blob(self.store.log_of(self.association), blob, true)
            .await
            .ok()?;
        let skipped = range.start % BLOCK_BYTES as u64;
        let length = usize::try_from((range.end - range.start + skipped).min(SEND_SLICE_BYTES)).ok()?;
        let mut buffer = AlignedBuf::with_capacity(length);
        buffer.resize_to_fill(length);
        let (read, buffer) = file.read_at(buffer, range.start - skipped).await;
        let skipped = usize::try_from(skipped).ok()?;
        (read.ok()? == length).then(|| Bytes::from_owner(buffer).slice(skipped..length))
    }

    async fn read_target(&self, offset: u64) -> Result<Bytes, StoreError> {
        let location = || {
            self.object
                .as_ref()
                // Only bucket mirrors move objects. A repair reads the same version from another one.
                .filter(|_| self.remote.etag.is_some())
                .and_then(OpenObject::remote)
                .unwrap_or_else(|| self.remote.clone())
        };
        loop {
            let open = self
                .stream
                .take()
                .filter(|(next, stream)| *next == offset && stream.remaining() > 0);
            let (mut stream, requested) = match open {
                Some((_, stream)) => (stream, None),
                None => {
                    let remote = location();
                    (self.request_range(&remote, offset)?, Some(remote))
                }
            };
            let mut chunks = stream
                .by_ref()
                .filter(|chunk| std::future::ready(!chunk.as_ref().is_ok_and(Bytes::is_empty)));
            match chunks.next().await {
                Some(Ok(chunk)) => {
                    self.stream.replace(Some((offset + chunk.len() as u64, stream)));
                    return Ok(chunk);
                }
                Some(Err(StoreError::Damaged(cause))) => return Err(self.verifier.report(&cause)),
                None => return Err(self.verifier.report("it is too short")),
                Some(Err(error)) if requested == Some(location()) => return Err(error),
                // The object has moved, or the target has ended a connection on which the client has paused.
                Some(Err(_)) => {}
            }
        }
    }

    fn request_range(&self, remote: &RemoteContent, offset: u64) -> Result<FileStream, StoreError> {
        let targets = self.store.0.shared.remote.targets()?;
        targets.check(self.association, remote)?;
        let length = if self.is_client && !(self.has_requested.get() && self.run_start.get() == 0) {
            offset
                .saturating_sub(self.run_start.get())
                .saturating_mul(RANGE_GROWTH)
                .max(REMOTE_RANGE_MIN_BYTES)
        } else {
            self.size
        };
        let range = offset..offset.saturating_add(length).min(self.size);
        Ok(targets.read(self.association, remote.clone(), range, self.size))
    }
}
