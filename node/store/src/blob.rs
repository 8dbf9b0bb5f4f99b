//! Files of large blobs, written with direct I/O.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use filegrid_base::limits::BLOCK_BYTES;
use filegrid_base::uring::AlignedBuf;
use filegrid_tree::{BlobId, Extent};
use futures::future::{LocalBoxFuture, MaybeDone, maybe_done, poll_immediate};

use super::early_checksums::{EarlyChecksums, PartialSum};
use super::pins::{AllPins, PinSet};
use super::{ReturnableSpace, Shared, StoreError};
use crate::blob_directories::DirectoryKey;
use crate::disk::{Disk, DiskFile, OpenHow};
use crate::limits::{BLOB_ALLOCATE_MAX_BYTES, BLOB_ALLOCATE_MIN_BYTES};

/// Writes of a blob that may run while its next buffer is filled.
///
/// With that one, an upload has four buffers.
const WRITES_BEHIND_MAX_COUNT: usize = 3;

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
    /// Checksums of the first bytes, as far as the shard had time for them.
    early: Box<PartialSum>,
    /// Number of bytes whose writes are known to have succeeded.
    confirmed: u64,
    /// True if a row may refer to a part of the bytes. Another writer could then replace the rest.
    was_synced: bool,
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
        (blob, end): (BlobId, u64),
        pin: PinSet,
    ) -> Result<Self, StoreError> {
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
            early: Box::default(),
            confirmed: 0,
            was_synced: false,
            writes: VecDeque::new(),
            pin,
        }
    }

    /// Saves the work for the SHA-256, which the bytes have already or get later.
    pub(crate) fn forgo_checksum(&mut self) {
        self.was_synced = true;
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
        self.wait_for_writes(WRITES_BEHIND_MAX_COUNT).await
    }

    /// Waits until all writes have ended, which frees their buffers.
    ///
    /// # Errors
    ///
    /// If one has failed.
    pub async fn settle(&mut self) -> Result<(), StoreError> {
        self.wait_for_writes(0).await
    }

    /// Waits until at most `max_count` writes are left, and hashes the others if there is time.
    async fn wait_for_writes(&mut self, max_count: usize) -> Result<(), StoreError> {
        while self.writes.len() > max_count {
            let has_all = self.has_hashed_all();
            if let Some(buffer) = self.next_written().await?.filter(|_| has_all) {
                self.early
                    .update_while_free(&buffer, &self.files.early_checksums)
                    .await;
            }
        }
        Ok(())
    }

    /// Returns true if the early checksums lack no written byte, and may be of use.
    fn has_hashed_all(&self) -> bool {
        self.early.length == self.confirmed && self.start == 0 && !self.was_synced
    }

    /// Waits for the oldest write, and returns its bytes; `None` if there is none.
    ///
    /// One that has failed stays, so the blob can never be synced.
    async fn next_written(&mut self) -> Result<Option<AlignedBuf>, StoreError> {
        if let Some(oldest) = self.writes.front_mut() {
            (&mut *oldest).await;
            if let MaybeDone::Done((Err(error), _)) = oldest {
                return Err(StoreError::disk("write", &self.path, error));
            }
        }
        let Some(MaybeDone::Done((_, buffer))) = self.writes.pop_front() else {
            return Ok(None);
        };
        if self.writes.is_empty() {
            self.pin.end_write(self.blob);
        }
        self.confirmed += buffer.len() as u64;
        Ok(Some(buffer))
    }

    /// Allocates the `needed` bytes, or those that are `wanted` if they are more and the disk has room.
    async fn allocate(&mut self, needed: u64, wanted: u64) -> Result<(), StoreError> {
        // `fallocate` would wait for them, and delay the calls of other uploads meanwhile.
        self.settle().await?;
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
        if self.files.early_checksums.is_demanded() {
            self.settle().await?;
        }
        // Otherwise the reply must not wait until the last buffers are hashed.
        let (has_all, mut rest) = (self.has_hashed_all(), Vec::new());
        while let Some(buffer) = self.next_written().await? {
            rest.extend(has_all.then_some(buffer));
        }
        let padded = self.end.next_multiple_of(BLOCK_BYTES as u64);
        if padded < self.allocated {
            self.pin.begin_write(self.blob);
            self.file
                .truncate(padded)
                .await
                .map_err(|error| self.failed("truncate", &error))?;
            self.pin.end_write(self.blob);
        }
        let (is_new, extent) = (!self.was_synced, self.sync().await?);
        if is_new {
            let early = &self.files.early_checksums;
            early.finish_later(&extent, *self.early, rest);
        }
        Ok((extent, self.pin))
    }

    /// Makes the bytes durable that were written so far, and returns their extent. More may follow.
    ///
    /// # Errors
    ///
    /// If the disk fails.
    pub async fn sync(&mut self) -> Result<Extent, StoreError> {
        self.was_synced = true;
        self.settle().await?;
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
