//! Reads files whose content is at a storage target.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use filegrid_tree::{AssociationId, FileRow, RemoteContent, TreePath};
use futures::StreamExt as _;

use super::verifier::{StoredBytes, Verifier};
use super::{FileStream, Shared, StoreError};

/// Storage targets, as the store uses them.
pub trait RemoteStore: Send + Sync {
    /// Streams an object from `range.start` on. The work is done on the thread of the targets.
    ///
    /// `range.end` is the size that the object must have. If it has another, the error is [`StoreError::Damaged`],
    /// whose text is only the cause.
    fn read(&self, association: AssociationId, remote: RemoteContent, range: Range<u64>) -> FileStream;

    /// Notes that a client reads an archived file, which brings its content back to the local disk.
    fn note_access(&self, association: AssociationId, path: TreePath, version: u64);

    /// Checks that an object is readable, as far as that is known. Must not wait.
    ///
    /// # Errors
    ///
    /// [`StoreError::Restoring`] for an object in a cold storage class.
    fn check(&self, _association: AssociationId, _remote: &RemoteContent) -> Result<(), StoreError> {
        Ok(())
    }
}

/// Storage targets of the node, once they are open. All shards share them.
pub(super) type RemoteStoreCell = Arc<OnceLock<Arc<dyn RemoteStore>>>;

/// Returns the storage targets.
pub(super) fn remote_store(cell: &RemoteStoreCell) -> Result<&Arc<dyn RemoteStore>, StoreError> {
    cell.get().ok_or_else(|| {
        StoreError::Unavailable("archived files cannot be read while the server starts: try again".to_owned())
    })
}

/// Reader of a file whose content is at a storage target.
pub(super) struct RemoteReader {
    targets: RemoteStoreCell,
    association: AssociationId,
    remote: RemoteContent,
    size: u64,
    verifier: Verifier,
    was_read: Cell<bool>,
    /// Path and version of a file that a client has opened, until it reads the first byte.
    unread: Cell<Option<(TreePath, u64)>>,
    /// Stream at the position of the last read. Most clients read in order.
    open: RefCell<Option<ObjectStream>>,
}

/// Stream of a file from some offset to its end.
struct ObjectStream {
    stream: FileStream,
    /// The last chunk, of which a client may have read only a part.
    chunk: Bytes,
    /// Offset of that chunk in the file.
    start: u64,
}

impl ObjectStream {
    fn end(&self) -> u64 {
        self.start + self.chunk.len() as u64
    }

    /// Receives the chunk with the byte at `offset`, which must be in the last chunk or follow it.
    async fn receive(&mut self, offset: u64, verifier: &Verifier) -> Result<(), StoreError> {
        while self.end() <= offset {
            let chunk = match self.stream.next().await {
                Some(Err(StoreError::Damaged(cause))) => return Err(verifier.report(&cause)),
                Some(chunk) => chunk?,
                None => return Err(verifier.report("it is too short")),
            };
            verifier.add(self.end(), &chunk)?;
            self.start = self.end();
            self.chunk = chunk;
        }
        Ok(())
    }

    /// Returns at most `max` bytes from `offset` on.
    fn bytes(&self, offset: u64, max: u64) -> Bytes {
        let from = usize::try_from(offset - self.start).unwrap_or(usize::MAX);
        let max = usize::try_from(max).unwrap_or(usize::MAX);
        let from = from.min(self.chunk.len());
        self.chunk
            .slice(from..from.saturating_add(max).min(self.chunk.len()))
    }
}

impl RemoteReader {
    /// Creates a reader for a file; `None` if its content is not at a storage target.
    ///
    /// `path` is that of a file that a client opens.
    pub(super) fn new(
        shared: &Shared,
        association: AssociationId,
        row: &FileRow,
        path: Option<&TreePath>,
    ) -> Option<Self> {
        let bytes = StoredBytes::of_object(association, row)?;
        let verifier = Verifier::new(bytes.clone(), Some(Arc::clone(&shared.damaged)));
        let reader = Self::with_verifier(shared, &bytes, row.remote()?, verifier);
        reader.unread.set(path.map(|path| (path.clone(), row.version)));
        Some(reader)
    }

    /// Creates a reader of an object that is known to be damaged, to learn if it still is.
    pub(super) fn for_verification(shared: &Shared, bytes: &StoredBytes, remote: &RemoteContent) -> Self {
        Self::with_verifier(shared, bytes, remote.clone(), Verifier::new(bytes.clone(), None))
    }

    fn with_verifier(
        shared: &Shared,
        bytes: &StoredBytes,
        remote: RemoteContent,
        verifier: Verifier,
    ) -> Self {
        Self {
            targets: Arc::clone(&shared.remote),
            association: bytes.association,
            remote,
            size: bytes.length,
            verifier,
            was_read: Cell::new(false),
            unread: Cell::default(),
            open: RefCell::default(),
        }
    }

    /// Returns at most `max` bytes from `offset` on; `None` at the end of the file.
    pub(super) async fn read(&self, offset: u64, max: u64) -> Result<Option<Bytes>, StoreError> {
        if offset >= self.size {
            return Ok(None);
        }
        self.verifier.refuse_if_damaged()?;
        self.was_read.set(true);
        let known = self.open.take();
        let known = known.filter(|open| (open.start..=open.end()).contains(&offset));
        let is_continued = known.is_some();
        let mut open = match known {
            Some(open) => open,
            None => self.open_at(offset)?,
        };
        if let Err(error) = open.receive(offset, &self.verifier).await {
            // The target may have ended a connection on which the client has paused.
            if !is_continued || matches!(error, StoreError::Damaged(_)) {
                return Err(error);
            }
            open = self.open_at(offset)?;
            open.receive(offset, &self.verifier).await?;
        }
        let bytes = open.bytes(offset, max);
        self.open.replace(Some(open));
        Ok(Some(bytes))
    }

    /// Returns true if a read has begun.
    pub(super) fn was_read(&self) -> bool {
        self.was_read.get()
    }

    /// Reads all bytes that the verification of the object still needs.
    pub(super) async fn verify_rest(&self) -> Result<(), StoreError> {
        // The stream may have a chunk that the verifier has skipped.
        self.open.take();
        if !self.was_read() {
            // Compares the size even if no checksum is known.
            self.read(0, 0).await?;
        }
        while let Some(offset) = self.verifier.next_unread()
            && self.read(offset, 0).await?.is_some()
        {}
        Ok(())
    }

    fn open_at(&self, offset: u64) -> Result<ObjectStream, StoreError> {
        let targets = remote_store(&self.targets)?;
        if let Some((path, version)) = self.unread.take() {
            targets.note_access(self.association, path, version);
        }
        targets.check(self.association, &self.remote)?;
        Ok(ObjectStream {
            stream: targets.read(self.association, self.remote.clone(), offset..self.size),
            chunk: Bytes::new(),
            start: offset,
        })
    }
}
