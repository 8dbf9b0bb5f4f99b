//! Files of large blobs, written with direct I/O.
//!
//! A large upload has four buffers of 512 KiB in one huge page, so that it receives while the disk writes. The disk
//! gets each write as one piece of memory, which a virtual disk writes up to twice as fast. A deeper queue is slower,
//! and huge pages do nothing for the batches of the log.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use filegrid_base::limits::BLOCK_BYTES;
use filegrid_base::uring::AlignedBuf;
use filegrid_tree::{BlobId, Extent, FileContent};
use futures::FutureExt as _;
use futures::future::{LocalBoxFuture, MaybeDone, maybe_done, poll_immediate};

use super::early_checksums::{BlobHasher, EarlyChecksums, PartialSum};
use super::pins::{AllPins, PinSet};
use super::{ReturnableSpace, Shared, StoreError, content_of};
use crate::blob_directories::DirectoryKey;
use crate::disk::{Disk, DiskFile, OpenHow};
use crate::limits::{BLOB_ALLOCATE_MAX_BYTES, BLOB_ALLOCATE_MIN_BYTES};

/// Buffers of a blob that may be written or hashed while the next one is filled.
///
/// With that one, an upload has four buffers.
const BUFFERS_BEHIND_MAX_COUNT: usize = 3;

/// A write that has begun, with its buffer.
type StartedWrite = MaybeDone<LocalBoxFuture<'static, (io::Result<()>, AlignedBuf)>>;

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
    /// Takes the buffers after their writes; `None` if the SHA-256 would be of no use.
    hasher: Option<BlobHasher>,
    /// Writes that are not known to have succeeded, oldest first.
    writes: VecDeque<StartedWrite>,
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
            pin,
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
    /// If this write or an earlier one has failed, or too little space would be left on the disk.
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
        self.pin.begin_write(self.blob);
        let (file, offset) = (Rc::clone(&self.file), self.end);
        let mut write: StartedWrite = maybe_done(Box::pin(async move {
            let (written, mut buffer) = file.write_at(buffer, offset).await;
            buffer.truncate(bytes);
            (written, buffer)
        }));
        // The first poll passes it to the disk.
        poll_immediate(&mut write).await;
        self.writes.push_back(write);
        self.end += bytes as u64;
        self.wait_for_buffers(BUFFERS_BEHIND_MAX_COUNT).await
    }

    /// Waits until all buffers are written and hashed, which frees them.
    ///
    /// # Errors
    ///
    /// If a write has failed.
    pub async fn settle(&mut self) -> Result<(), StoreError> {
        self.wait_for_buffers(0).await
    }

    /// Waits until at most `max_count` buffers are in use.
    async fn wait_for_buffers(&mut self, max_count: usize) -> Result<(), StoreError> {
        poll_fn(|context| {
            let _ = self.poll_writes(context)?;
            let unhashed = self.hasher.as_mut().map_or(0, |hasher| {
                let _ = hasher.poll_idle(context);
                hasher.buffers_count()
            });
            if self.writes.len() + unhashed <= max_count {
                Poll::Ready(Ok(()))
            } else {
                Poll::Pending
            }
        })
        .await
    }

    /// Returns the blob, and the number of its bytes that can be read, if each buffer had `buffer_bytes`.
    pub(super) fn written(&self, buffer_bytes: usize) -> (BlobId, u64) {
        (
            self.blob,
            self.end.saturating_sub((self.writes.len() * buffer_bytes) as u64),
        )
    }

    pub(super) async fn wait_for_writes(&mut self) -> Result<(), StoreError> {
        poll_fn(|context| self.poll_writes(context)).await
    }

    /// Passes the buffers of finished writes to the hasher, in their order. Is ready when no write is left.
    ///
    /// A write that has failed stays, so the blob can never be synced.
    fn poll_writes(&mut self, context: &mut Context<'_>) -> Poll<Result<(), StoreError>> {
        while let Some(oldest) = self.writes.front_mut() {
            std::task::ready!(oldest.poll_unpin(context));
            if let MaybeDone::Done((Err(error), _)) = oldest {
                return Poll::Ready(Err(StoreError::disk("write", &self.path, error)));
            }
            if let Some(MaybeDone::Done((_, buffer))) = self.writes.pop_front()
                && let Some(hasher) = &mut self.hasher
            {
                hasher.add(buffer);
            }
            if self.writes.is_empty() {
                self.pin.end_write(self.blob);
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Allocates the `needed` bytes, or those that are `wanted` if they are more and the disk has room.
    async fn allocate(&mut self, needed: u64, wanted: u64) -> Result<(), StoreError> {
        // `fallocate` would wait for them, and delay the calls of other uploads meanwhile.
        self.wait_for_writes().await?;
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
        self.wait_for_writes().await?;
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
        self.wait_for_writes().await?;
        self.pin.begin_write(self.blob);
        // Together the syncs share a commit of the filesystem's journal, and a round trip to the backups.
        let (bytes, name) = futures::join!(self.file.sync_data(), self.sync_name());
        bytes.map_err(|error| self.failed("sync", &error))?;
        self.pin.end_write(self.blob);
        name.map_err(|error| self.failed("sync the directory of", &error))?;
        self.unsynced_name = None;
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
