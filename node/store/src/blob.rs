//! Files of large blobs, written with direct I/O.
//!
//! An upload receives while the disk writes and another thread hashes its earlier buffers. A fast one may queue up to
//! 16 MiB, and is flushed while it arrives, because a disk with a cache would otherwise leave all its work to the end.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use filegrid_base::limits::{BLOCK_BYTES, TRANSFER_BUFFER_MAX_BYTES};
use filegrid_base::uring::AlignedBuf;
use filegrid_tree::{BlobId, Extent, FileContent};
use futures::FutureExt as _;
use futures::future::{LocalBoxFuture, MaybeDone, maybe_done, poll_immediate};
use parking_lot::Mutex;

use super::early_checksums::{BlobHasher, EarlyChecksums, PartialSum};
use super::pins::{AllPins, PinSet};
use super::{ReturnableSpace, Shared, StoreError, content_of};
use crate::blob_directories::DirectoryKey;
use crate::disk::{Disk, DiskFile, OpenHow};
use crate::limits::{
    BLOB_ALLOCATE_MAX_BYTES, BLOB_ALLOCATE_MIN_BYTES, BLOB_FLUSH_BYTES, BLOB_QUEUE_MAX_COUNT,
    BLOB_QUEUE_MIN_COUNT,
};

/// A write or a flush that has begun.
///
/// One that has failed is kept, so that the blob can never be synced.
type Started = MaybeDone<LocalBoxFuture<'static, io::Result<()>>>;

/// Memory for the buffers of an upload that queue beyond the few that it may always have.
///
/// It is dropped after the last of those buffers, on any thread.
pub trait QueueMemory: Send {
    /// Charges so many bytes in all.
    ///
    /// Returns false, and keeps the charge, if the budget has no room for more.
    fn resize(&mut self, bytes: usize) -> bool;
}

/// Returns the path of a blob, `blobs/ab/cd/<id>`.
///
/// The two directories are the low bytes of the ID. These count up, so the directories fill evenly.
#[must_use]
pub(super) fn blob_path(blobs: &Path, blob: BlobId) -> PathBuf {
    let [.., outer, inner] = blob.0;
    blobs
        .join(format!("{outer:02x}"))
        .join(format!("{inner:02x}"))
        .join(blob.to_string())
}

/// Returns the key of the directories above a blob of a log.
pub(super) fn directory_of(log: u8, blob: BlobId) -> DirectoryKey {
    let [.., outer, inner] = blob.0;
    (log, outer, inner)
}

/// State that all blob writers of a shard share.
pub(super) struct BlobFiles {
    disk: Rc<dyn Disk>,
    pins: AllPins,
    /// Free bytes that uploads must leave on the disk.
    low_water_bytes: u64,
    returnable: Arc<ReturnableSpace>,
    early_checksums: Arc<EarlyChecksums>,
}

impl BlobFiles {
    pub(super) fn new(disk: Rc<dyn Disk>, shared: &Shared) -> Self {
        Self {
            disk,
            pins: shared.pins.clone(),
            low_water_bytes: shared.low_water_bytes,
            returnable: Arc::clone(&shared.returnable),
            early_checksums: Arc::clone(&shared.early_checksums),
        }
    }

    /// Returns the bytes that uploads may still write. Waits for `needed` ones that can be returned.
    async fn room(&self, path: &Path, needed: u64) -> io::Result<u64> {
        let wanted = self.low_water_bytes.saturating_add(needed);
        let free_bytes = self
            .returnable
            .free_bytes(self.disk.as_ref(), path, wanted)
            .await?;
        Ok(free_bytes.saturating_sub(self.low_water_bytes))
    }
}

/// Writer of a large blob, or of further bytes of one.
///
/// The file is removed soon after its pin is dropped, unless a row refers to it.
pub struct BlobWriter {
    files: Rc<BlobFiles>,
    path: PathBuf,
    file: Rc<dyn DiskFile>,
    blob: BlobId,
    /// Offset of the first byte of this writer; 0 for a new blob.
    start: u64,
    /// Offset after the last written byte, without padding.
    end: u64,
    /// Bytes allocated to the file.
    allocated: u64,
    /// Offset up to which the client has announced bytes; 0 if it is unknown.
    announced: u64,
    /// Number of its log, until the name of the file is durable.
    unsynced_name: Option<u8>,
    sum: crc32fast::Hasher,
    /// Reads the buffers while the disk does; `None` if the SHA-256 would be of no use.
    hasher: Option<BlobHasher>,
    /// Writes that are not known to have succeeded, oldest first.
    writes: VecDeque<Started>,
    /// `None` unless the writer serves an upload.
    ///
    /// Each buffer shares it, since the queue outlives an aborted upload.
    queue_memory: Option<Arc<Mutex<Box<dyn QueueMemory>>>>,
    /// Flush beside the writes that is not known to have succeeded.
    early_flush: Option<Started>,
    /// Bytes that were written since the last flush began.
    unflushed_bytes: u64,
    /// Number of such bytes from which the next early flush begins.
    flush_bytes: u64,
    pin: PinSet,
}

impl BlobWriter {
    /// Creates the file of a blob. Its name is durable once [`BlobWriter::finish`] returns.
    ///
    /// # Errors
    ///
    /// If the disk fails. Only this upload fails then.
    pub(super) async fn create(
        files: Rc<BlobFiles>,
        (log, blobs): (u8, &Path),
        blob: BlobId,
        pin: PinSet,
    ) -> Result<Self, StoreError> {
        let (directories, path) = (files.pins.directories(log), blob_path(blobs, blob));
        let _held = directories
            .make(files.disk.as_ref(), blobs, directory_of(log, blob))
            .await?;
        let opened = files.disk.open(&path, OpenHow::CREATE).await;
        let file = opened.map_err(|error| StoreError::disk("create", &path, &error))?;
        Ok(Self {
            unsynced_name: Some(log),
            hasher: Some(BlobHasher::new(&files.early_checksums, PartialSum::default())),
            ..Self::new(files, path, file, blob, pin)
        })
    }

    /// Continues a blob at the end of the bytes that rows refer to, a multiple of [`BLOCK_BYTES`].
    ///
    /// These bytes never change, whatever happens to the new ones.
    ///
    /// # Errors
    ///
    /// If the disk fails, or the file is too short.
    pub(super) async fn resume(
        files: Rc<BlobFiles>,
        blobs: &Path,
        last: &Extent,
        pin: PinSet,
    ) -> Result<Self, StoreError> {
        let (blob, end) = (last.blob, last.offset + last.length);
        // In any case: a state that reaches further describes bytes that are about to be replaced.
        let sum = files.early_checksums.take(last);
        let path = blob_path(blobs, blob);
        let failed = |error: io::Error| StoreError::disk("continue", &path, &error);
        let file = files.disk.open(&path, OpenHow::WRITE).await.map_err(failed)?;
        if file.size().map_err(failed)? < end {
            return Err(StoreError::Damaged(format!(
                "cannot continue {}: the file is too short",
                path.display()
            )));
        }
        // A killed process may have left bytes behind, and direct writes that are still in progress. `ftruncate` waits
        // for these and removes both.
        pin.begin_write(blob);
        file.truncate(end).await.map_err(failed)?;
        pin.end_write(blob);
        Ok(Self {
            start: end,
            end,
            allocated: end,
            hasher: sum.map(|sum| BlobHasher::new(&files.early_checksums, sum)),
            ..Self::new(files, path, file, blob, pin)
        })
    }

    fn new(files: Rc<BlobFiles>, path: PathBuf, file: Rc<dyn DiskFile>, blob: BlobId, pin: PinSet) -> Self {
        Self {
            files,
            path,
            file,
            blob,
            start: 0,
            end: 0,
            allocated: 0,
            announced: 0,
            unsynced_name: None,
            sum: crc32fast::Hasher::new(),
            hasher: None,
            writes: VecDeque::new(),
            queue_memory: None,
            early_flush: None,
            unflushed_bytes: 0,
            flush_bytes: u64::MAX,
            pin,
        }
    }

    /// Lets the writer queue more buffers, and flush while bytes arrive.
    ///
    /// The caller must call [`BlobWriter::settle`] when its source pauses. Otherwise the memory would stay charged,
    /// and a flush that nobody polls would look like a stalled disk.
    #[must_use]
    pub fn for_upload(mut self, memory: impl QueueMemory + 'static) -> Self {
        self.queue_memory = Some(Arc::new(Mutex::new(Box::new(memory))));
        self.flush_bytes = BLOB_FLUSH_BYTES;
        self
    }

    /// Works like [`BlobWriter::for_upload`] for a simulation, which has small blobs and no budget.
    #[cfg(any(test, feature = "simulation"))]
    #[must_use]
    pub fn for_simulated_upload(self) -> Self {
        struct Unlimited;
        impl QueueMemory for Unlimited {
            fn resize(&mut self, _: usize) -> bool {
                true
            }
        }
        Self {
            flush_bytes: 2 * BLOCK_BYTES as u64,
            ..self.for_upload(Unlimited)
        }
    }

    /// Saves the work for the SHA-256, which the bytes have already or get later.
    pub fn forgo_checksum(&mut self) {
        self.hasher = None;
    }

    /// Announces the number of bytes that will follow, so that their space can be allocated at once.
    pub fn announce(&mut self, bytes: u64) {
        let end = self.end.saturating_add(bytes);
        self.announced = end.checked_next_multiple_of(BLOCK_BYTES as u64).unwrap_or(0);
    }

    /// Begins to append a buffer, and returns when the caller may fill another one.
    ///
    /// It should create that only then, to get the memory of a finished write.
    ///
    /// All buffers but the last must hold a multiple of [`BLOCK_BYTES`].
    ///
    /// # Errors
    ///
    /// If this write, an earlier one or a flush has failed, or too little space would be left on the disk.
    pub async fn write(&mut self, mut buffer: AlignedBuf) -> Result<(), StoreError> {
        let bytes = buffer.len();
        self.sum.update(&buffer);
        let padded = bytes.next_multiple_of(BLOCK_BYTES);
        buffer.resize_zeroed(padded);
        let end = self.end + padded as u64;
        if end > self.allocated {
            let ahead = match self.announced.saturating_sub(self.allocated) {
                0 => (self.allocated - self.start).max(BLOB_ALLOCATE_MIN_BYTES),
                announced => announced,
            };
            self.allocate(end - self.allocated, ahead.min(BLOB_ALLOCATE_MAX_BYTES))
                .await?;
        }
        if let Some(memory) = &self.queue_memory {
            buffer.attach(Arc::clone(memory) as _);
        }
        if let Some(hasher) = &mut self.hasher {
            let mut unpadded = buffer.share();
            unpadded.truncate(bytes);
            hasher.add(unpadded);
        }
        let (file, offset) = (Rc::clone(&self.file), self.end);
        let write = self
            .start(Box::pin(async move { file.write_at(buffer, offset).await.0 }))
            .await;
        self.writes.push_back(write);
        self.end += bytes as u64;
        self.unflushed_bytes += bytes as u64;
        if self.unflushed_bytes >= self.flush_bytes && self.early_flush.is_none() {
            let file = Rc::clone(&self.file);
            self.early_flush = Some(self.start(Box::pin(async move { file.sync_data().await })).await);
            self.unflushed_bytes = 0;
        }
        self.wait_for_room().await
    }

    /// Passes a write or a flush to the disk.
    async fn start(&self, operation: LocalBoxFuture<'static, io::Result<()>>) -> Started {
        self.pin.begin_write(self.blob);
        let mut started = maybe_done(operation);
        poll_immediate(&mut started).await;
        started
    }

    /// Waits until the queue has room for another buffer, and charges its length.
    async fn wait_for_room(&mut self) -> Result<(), StoreError> {
        poll_fn(|context| {
            let _ = self.poll_disk(context)?;
            // The disk and the hasher share each buffer, and both work in order.
            let unhashed = self
                .hasher
                .as_mut()
                .map_or(0, |hasher| hasher.poll_count(context));
            let count = self.writes.len().max(unhashed);
            let bytes = count.saturating_sub(BLOB_QUEUE_MIN_COUNT) * TRANSFER_BUFFER_MAX_BYTES;
            let has_room = match &self.queue_memory {
                Some(memory) => count <= BLOB_QUEUE_MAX_COUNT && memory.lock().resize(bytes),
                None => bytes == 0,
            };
            if has_room {
                Poll::Ready(Ok(()))
            } else {
                Poll::Pending
            }
        })
        .await
    }

    /// Waits until all buffers are written and hashed, which frees them.
    ///
    /// # Errors
    ///
    /// If a write has failed.
    pub async fn settle(&mut self) -> Result<(), StoreError> {
        self.wait_for_disk().await?;
        if let Some(hasher) = &mut self.hasher {
            hasher.wait_until_idle().await;
        }
        self.wait_for_room().await
    }

    /// Returns the blob, and the number of its bytes that can be read, if each buffer had `buffer_bytes`.
    pub(super) fn written(&self, buffer_bytes: usize) -> (BlobId, u64) {
        (
            self.blob,
            self.end.saturating_sub((self.writes.len() * buffer_bytes) as u64),
        )
    }

    pub(super) async fn wait_for_disk(&mut self) -> Result<(), StoreError> {
        poll_fn(|context| self.poll_disk(context)).await
    }

    /// Removes the writes and the flush that have succeeded. Is ready when none is left.
    fn poll_disk(&mut self, context: &mut Context<'_>) -> Poll<Result<(), StoreError>> {
        let was_busy = self.is_busy();
        let mut has_succeeded = |what, started: &mut Started| {
            let is_done = started.poll_unpin(context).is_ready();
            match started {
                MaybeDone::Done(Err(error)) => Err(StoreError::disk(what, &self.path, error)),
                _ => Ok(is_done),
            }
        };
        // Linux reports the failure of a flush only once, so the last flush would not reveal it.
        if let Some(flush) = &mut self.early_flush
            && has_succeeded("sync", flush)?
        {
            self.early_flush = None;
        }
        while let Some(oldest) = self.writes.front_mut()
            && has_succeeded("write", oldest)?
        {
            self.writes.pop_front();
        }
        if self.is_busy() {
            return Poll::Pending;
        }
        if was_busy {
            self.pin.end_write(self.blob);
        }
        Poll::Ready(Ok(()))
    }

    fn is_busy(&self) -> bool {
        !self.writes.is_empty() || self.early_flush.is_some()
    }

    /// Allocates the `needed` bytes, or those that are `wanted` if they are more and the disk has room.
    async fn allocate(&mut self, needed: u64, wanted: u64) -> Result<(), StoreError> {
        // `fallocate` would wait for them, and delay the calls of other uploads meanwhile.
        self.wait_for_disk().await?;
        // The log and the tree need the rest, however long this upload is.
        let room = self.files.room(&self.path, needed).await;
        let room = room.map_err(|error| self.failed("get the free space for", &error))?;
        if room < needed {
            return Err(StoreError::Full);
        }
        let more = if wanted <= room {
            wanted.max(needed)
        } else {
            needed
        };
        self.file
            .allocate(self.allocated, more)
            .await
            .map_err(|error| self.failed("allocate", &error))?;
        self.allocated += more;
        Ok(())
    }

    /// Makes the blob durable, and returns the extent of the written bytes with the pin that keeps it.
    ///
    /// # Errors
    ///
    /// If the disk fails.
    pub async fn finish(mut self) -> Result<(Extent, PinSet), StoreError> {
        Ok((self.complete().await?.0, self.pin))
    }

    /// Works like [`BlobWriter::finish`], and returns the written bytes as the content of a file.
    ///
    /// # Errors
    ///
    /// If the disk fails.
    pub async fn finish_content(mut self) -> Result<(FileContent, PinSet), StoreError> {
        let (extent, sha256) = self.complete().await?;
        Ok((content_of(extent, sha256), self.pin))
    }

    async fn complete(&mut self) -> Result<(Extent, Option<[u8; 32]>), StoreError> {
        self.wait_for_disk().await?;
        let padded = self.end.next_multiple_of(BLOCK_BYTES as u64);
        if padded < self.allocated {
            self.pin.begin_write(self.blob);
            self.file
                .truncate(padded)
                .await
                .map_err(|error| self.failed("truncate", &error))?;
            self.pin.end_write(self.blob);
        }
        // The last buffers are hashed during the flush.
        let extent = self.sync().await?;
        let sha256 = match self.hasher.take() {
            Some(hasher) => hasher.finish(&extent).await,
            None => None,
        };
        Ok((extent, sha256))
    }

    /// Makes the bytes durable that were written so far, and returns their extent. More may follow.
    ///
    /// # Errors
    ///
    /// If the disk fails.
    pub async fn sync(&mut self) -> Result<Extent, StoreError> {
        self.wait_for_disk().await?;
        self.pin.begin_write(self.blob);
        // Together the syncs share a commit of the filesystem's journal, and a round trip to the backups.
        let (bytes, name) = futures::join!(self.file.sync_data(), self.sync_name());
        bytes.map_err(|error| self.failed("sync", &error))?;
        self.pin.end_write(self.blob);
        name.map_err(|error| self.failed("sync the directory of", &error))?;
        self.unsynced_name = None;
        self.unflushed_bytes = 0;
        Ok(Extent {
            blob: self.blob,
            offset: self.start,
            length: self.length(),
            crc32: self.sum.clone().finalize(),
        })
    }

    /// Makes the name of a new file durable, with the directories above it.
    async fn sync_name(&self) -> io::Result<()> {
        let (parent, blobs) = (self.path.parent(), self.path.ancestors().nth(3));
        let (Some(log), Some(parent), Some(blobs)) = (self.unsynced_name, parent, blobs) else {
            return Ok(());
        };
        let (disk, directories) = (self.files.disk.as_ref(), self.files.pins.directories(log));
        let above = directories.sync(disk, blobs, directory_of(log, self.blob));
        let (name, above) = futures::join!(disk.sync_dir(parent), above);
        name.and(above)
    }

    /// Returns the number of bytes that this writer has written.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.end - self.start
    }

    fn failed(&self, what: &str, error: &io::Error) -> StoreError {
        StoreError::disk(what, &self.path, error)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::{pending, ready};
    use std::os::fd::BorrowedFd;

    use super::*;
    use crate::disk::Fut;
    use crate::disk::sim::{Faults, SimDisk};
    use crate::kv::MemoryStore;
    use crate::simulation::life::{Life, association};

    /// File that keeps the buffers of its writes even if they are cancelled, as the kernel does.
    #[derive(Default)]
    struct StalledFile(RefCell<Vec<AlignedBuf>>);

    impl DiskFile for StalledFile {
        fn read_at(&self, _: AlignedBuf, _: u64) -> Fut<'_, (io::Result<usize>, AlignedBuf)> {
            Box::pin(pending())
        }

        fn write_at(&self, buffer: AlignedBuf, _: u64) -> Fut<'_, (io::Result<()>, AlignedBuf)> {
            self.0.borrow_mut().push(buffer);
            Box::pin(pending())
        }

        fn sync_data(&self) -> Fut<'_, io::Result<()>> {
            Box::pin(pending())
        }

        fn allocate(&self, _: u64, _: u64) -> Fut<'_, io::Result<()>> {
            Box::pin(ready(Ok(())))
        }

        fn truncate(&self, _: u64) -> Fut<'_, io::Result<()>> {
            Box::pin(pending())
        }

        fn try_read_cached(&self, _: &mut [u8], _: u64) -> Option<usize> {
            None
        }

        fn descriptor(&self) -> Option<BorrowedFd<'_>> {
            None
        }

        fn size(&self) -> io::Result<u64> {
            Ok(0)
        }
    }

    struct Charge(Arc<Mutex<usize>>);

    impl QueueMemory for Charge {
        fn resize(&mut self, bytes: usize) -> bool {
            *self.0.lock() = bytes;
            true
        }
    }

    impl Drop for Charge {
        fn drop(&mut self) {
            self.resize(0);
        }
    }

    #[test]
    fn the_queue_of_an_aborted_upload_stays_charged_until_its_buffers_are_free() {
        let mut life = Life::open(&SimDisk::new(1, Faults::default()), &MemoryStore::default()).unwrap();
        let store = life.store_of(association(0)).clone();
        let file = Rc::new(StalledFile::default());
        let charged_bytes = Arc::default();
        life.pool.run_until(async {
            let writer = store.blob_writer(association(0)).await.unwrap();
            let mut writer = writer.for_upload(Charge(Arc::clone(&charged_bytes)));
            writer.file = Rc::clone(&file) as _;
            writer.forgo_checksum();
            for _ in 0..BLOB_QUEUE_MIN_COUNT + 2 {
                let mut buffer = AlignedBuf::with_capacity(BLOCK_BYTES);
                buffer.resize_zeroed(BLOCK_BYTES);
                writer.write(buffer).await.unwrap();
            }
        });
        assert_eq!(*charged_bytes.lock(), 2 * TRANSFER_BUFFER_MAX_BYTES);
        file.0.take();
        assert_eq!(*charged_bytes.lock(), 0);
    }
}
