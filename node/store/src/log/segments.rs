//! Segment files: made in advance, and recycled.
//!
//! New segments are filled with zeros only while batches are short. Zeros spare a short batch the journal of the
//! filesystem, but make a growing log write each block twice.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use filegrid_base::limits::BLOCK_BYTES;
use filegrid_base::uring::AlignedBuf;

use super::batch_records::{BatchRecord, batch_records, is_readable};
use super::{BatchHeader, Durability, Log, LogError, LogOptions, RecordKind, RecordLocation};
use crate::disk::{Disk, DiskFile, OpenHow};
use crate::limits::READY_SPARE_SEGMENTS;

/// Zeros written at a time while a segment is made.
const ZEROS_BYTES: usize = 1 << 20;

/// An open segment file.
#[derive(Clone)]
pub(super) struct Segment {
    pub(super) number: u32,
    pub(super) bytes: u32,
    pub(super) file: Rc<dyn DiskFile>,
}

/// A full segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentInfo {
    /// Number of the segment.
    pub segment: u32,
    /// Generation of this use.
    pub generation: u64,
    /// Length in bytes.
    pub bytes: u32,
}

/// Returns the file name of a segment.
#[must_use]
pub(crate) fn segment_name(segment: u32) -> String {
    format!("{segment:016}.seg")
}

pub(crate) fn segment_number(name: &str) -> Option<u32> {
    let digits = name.strip_suffix(".seg")?;
    (digits.len() == 16).then(|| digits.parse().ok()).flatten()
}

pub(super) fn failed(what: &str, path: &Path) -> impl FnOnce(std::io::Error) -> LogError {
    let text = format!("cannot {what} {}", path.display());
    move |error| match error.kind() {
        std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => LogError::Full,
        _ => LogError::Disk(format!("{text}: {error}")),
    }
}

/// Opens a segment for writing batches.
pub(super) async fn open(
    disk: &Rc<dyn Disk>,
    directory: &Path,
    number: u32,
    options: &LogOptions,
) -> Result<Segment, LogError> {
    let path = directory.join(segment_name(number));
    let dsync = options.durability == Durability::Commit;
    let how = OpenHow {
        dsync,
        ..OpenHow::WRITE
    };
    let file = disk.open(&path, how).await.map_err(failed("open", &path))?;
    let bytes = file.size().map_err(failed("get the length of", &path))?;
    // An interrupted copy may end inside a block, which direct I/O can neither read nor write.
    let bytes = bytes - bytes % BLOCK_BYTES as u64;
    Ok(Segment {
        number,
        bytes: u32::try_from(bytes).unwrap_or(u32::MAX),
        file,
    })
}

/// Preparation of the blocks of a new segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Blocks {
    /// Filled with zeros, so that no batch needs the journal of the filesystem.
    Written,
    /// Only allocated. For long batches, that journal costs less than writing each block twice.
    Allocated,
}

/// Makes a segment of `bytes`. All its blocks are durable before the file gets its final name.
///
/// Fails, and leaves no file, if `is_cancelled` returns true between two writes.
pub(super) async fn make(
    disk: &Rc<dyn Disk>,
    directory: &Path,
    number: u32,
    (bytes, blocks): (u32, Blocks),
    options: &LogOptions,
    is_cancelled: impl Fn() -> bool,
) -> Result<Segment, LogError> {
    let path = directory.join(segment_name(number));
    let fresh = fresh_name(directory, number);
    // A crash may have left this file behind, and `create_new` would fail.
    let _ = disk.remove(&fresh).await;
    let file = disk.open(&fresh, OpenHow::CREATE).await;
    let file = file.map_err(failed("create", &fresh))?;
    if let Err(error) = fill(&file, bytes, blocks, is_cancelled).await {
        // An unfinished segment would take the space that others need.
        let _ = disk.remove(&fresh).await;
        return Err(failed("fill", &fresh)(error));
    }
    disk.rename(&fresh, &path)
        .await
        .map_err(failed("rename", &fresh))?;
    disk.sync_dir(directory)
        .await
        .map_err(failed("sync", directory))?;
    open(disk, directory, number, options).await
}

fn fresh_name(directory: &Path, number: u32) -> PathBuf {
    directory.join(format!("{number:016}.new"))
}

async fn fill(
    file: &Rc<dyn DiskFile>,
    bytes: u32,
    blocks: Blocks,
    is_cancelled: impl Fn() -> bool,
) -> std::io::Result<()> {
    file.allocate(0, u64::from(bytes)).await?;
    // Some filesystems allocate only by writes.
    if blocks == Blocks::Allocated && file.size()? == u64::from(bytes) {
        return file.sync_data().await;
    }
    let (mut at, bytes) = (0, bytes as usize);
    let mut zeros = AlignedBuf::with_capacity(ZEROS_BYTES);
    zeros.resize_zeroed(ZEROS_BYTES);
    while at < bytes {
        if is_cancelled() {
            return Err(std::io::ErrorKind::Interrupted.into());
        }
        zeros.truncate(bytes - at);
        let length = zeros.len();
        let (written, back) = file.write_at(zeros, at as u64).await;
        written?;
        zeros = back;
        at += length;
    }
    file.sync_data().await
}

impl Log {
    /// Makes segments when few are ready, and removes some when many are. Never returns.
    ///
    /// After a failure, for example on a full disk, it waits for [`Log::retry`].
    pub async fn maintain(&self) {
        let mut failing = false;
        self.making.set(true);
        loop {
            let has_work =
                || !self.is_closing.get() && (self.has_too_few_ready() || self.has_too_many_ready());
            self.lacking.until(|| has_work().then_some(())).await;
            let maintaining = self.maintaining.lock().await;
            let done = if self.has_too_many_ready() {
                self.remove_one().await
            } else {
                self.make_one().await
            };
            drop(maintaining);
            match done {
                Ok(()) if std::mem::take(&mut failing) => {
                    self.making.set(true);
                    tracing::info!(directory = %self.directory.display(), "making segments works again");
                }
                Ok(()) => {}
                Err(_) if self.is_closing.get() => {}
                Err(error) => {
                    self.making.set(false);
                    self.made.notify();
                    if !std::mem::replace(&mut failing, true) {
                        tracing::warn!(
                            directory = %self.directory.display(),
                            %error,
                            "cannot make a segment of the log; retrying"
                        );
                    }
                    self.lacking.next().await;
                }
            }
        }
    }

    /// Makes [`Log::maintain`] retry after a failure.
    pub fn retry(&self) {
        self.lacking.notify();
    }

    /// Waits until a segment is ready or cannot be made, or the log is fenced.
    ///
    /// Callers wait here after [`LogError::NotReady`], and then retry.
    pub(crate) async fn wait_for_segment(&self) {
        self.made.next().await;
    }

    /// Wakes all tasks that wait in [`Log::wait_for_segment`].
    pub fn wake(&self) {
        self.made.notify();
    }

    async fn make_one(&self) -> Result<(), LogError> {
        // `make` could use the space that is kept for the tree, so check first.
        let space = self.disk.space(&self.directory).await;
        let space = space.map_err(failed("get the free space for", &self.directory))?;
        let bytes = self.next_segment_bytes();
        if space.free_bytes < u64::from(bytes) {
            return Err(LogError::Full);
        }
        let number = self.state.borrow().highest_segment + 1;
        let has_long_batches = self.state.borrow().mean_batch_bytes >= self.options.batch_bytes / 2;
        let blocks = if has_long_batches {
            Blocks::Allocated
        } else {
            Blocks::Written
        };
        let segment = make(
            &self.disk,
            &self.directory,
            number,
            (bytes, blocks),
            &self.options,
            || self.is_closing.get(),
        )
        .await?;
        let mut state = self.state.borrow_mut();
        state.highest_segment = number;
        state.ready.push(segment);
        drop(state);
        self.made.notify();
        Ok(())
    }

    /// Removes a ready segment. Truncates it first, since readers may keep the file open.
    async fn remove_one(&self) -> Result<(), LogError> {
        let Some(segment) = self.state.borrow_mut().take_ready(0) else {
            return Ok(());
        };
        let path = self.directory.join(segment_name(segment.number));
        segment
            .file
            .truncate(0)
            .await
            .map_err(failed("truncate", &path))?;
        self.disk.remove(&path).await.map_err(failed("remove", &path))
    }

    fn next_segment_bytes(&self) -> u32 {
        let used_bytes = self.state.borrow().used_segments().map(u64::from).sum();
        self.options.next_segment_bytes(used_bytes)
    }

    /// Returns true if a segment must be made.
    ///
    /// Short ones from the beginning of the log do not count once it has grown.
    fn has_too_few_ready(&self) -> bool {
        let bytes = self.next_segment_bytes();
        let state = self.state.borrow();
        let ready = state.ready.iter().filter(|segment| segment.bytes >= bytes);
        ready.count() < self.options.ready_segments && !self.is_fenced()
    }

    fn has_too_many_ready(&self) -> bool {
        let spare_count = if self.is_space_short() {
            0
        } else {
            READY_SPARE_SEGMENTS
        };
        let max_count = self.options.ready_segments + spare_count;
        self.state.borrow().ready.len() > max_count && !self.is_fenced()
    }

    /// Returns true while the disk is short of space.
    pub(crate) fn is_space_short(&self) -> bool {
        self.is_space_short.get()
    }

    /// Makes the log return its spare segments, or keep some again.
    pub(crate) fn set_space_short(&self, is_short: bool) {
        self.is_space_short.set(is_short);
        self.lacking.notify();
    }

    /// Returns the length of all ready segments.
    pub(crate) fn ready_bytes(&self) -> u64 {
        let state = self.state.borrow();
        state.ready.iter().map(|segment| u64::from(segment.bytes)).sum()
    }

    /// Returns the length of the ready segments that the log removes when space is short.
    pub(crate) fn surplus_bytes(&self) -> u64 {
        let state = self.state.borrow();
        let mut lengths: Vec<_> = state
            .ready
            .iter()
            .map(|segment| u64::from(segment.bytes))
            .collect();
        lengths.sort_unstable();
        lengths.iter().rev().skip(self.options.ready_segments).sum()
    }

    /// Returns the length of all ready segments, and of the rest of the active one.
    pub(crate) fn unwritten_bytes(&self) -> u64 {
        let state = self.state.borrow();
        self.ready_bytes() + u64::from(state.active.bytes.saturating_sub(state.end))
    }

    /// Calls `with` for each full segment, oldest first.
    pub fn each_sealed(&self, with: &mut dyn FnMut(SegmentInfo)) {
        for (generation, segment) in &self.state.borrow().sealed {
            with(SegmentInfo {
                segment: segment.number,
                generation: *generation,
                bytes: segment.bytes,
            });
        }
    }

    /// Recycles a full segment. The caller, `Committer::reclaim`, guarantees that nothing in it is needed.
    pub fn release(&self, segment: &SegmentInfo) {
        let mut state = self.state.borrow_mut();
        if let Some(free) = state.sealed.remove(&segment.generation) {
            state.lasts.remove(&segment.generation);
            state.ready.push(free);
        }
        drop(state);
        self.lacking.notify();
        self.made.notify();
    }

    /// Returns a reader at the start of a full segment.
    #[must_use]
    pub(crate) fn read_segment(&self, segment: &SegmentInfo) -> Option<SegmentReader> {
        let file = self
            .state
            .borrow()
            .sealed
            .get(&segment.generation)
            .map(|found| Rc::clone(&found.file))?;
        Some(SegmentReader {
            file,
            info: *segment,
            at: 0,
        })
    }
}

/// Reads the batches of a segment in order.
pub(crate) struct SegmentReader {
    file: Rc<dyn DiskFile>,
    info: SegmentInfo,
    at: u32,
}

/// Records of one batch.
pub(crate) struct Records {
    batch: AlignedBuf,
    info: SegmentInfo,
    offset: u32,
}

impl SegmentReader {
    /// Returns the next batch; `None` after the last one of this generation.
    ///
    /// # Errors
    ///
    /// If the disk fails, or a batch is damaged outside its pictures.
    pub(crate) async fn next(&mut self) -> Result<Option<Records>, LogError> {
        let offset = self.at;
        if offset >= self.info.bytes {
            return Ok(None);
        }
        let Some((header, batch)) = read_batch(&self.file, offset, self.info.bytes).await? else {
            return Ok(None);
        };
        if header.generation != self.info.generation || header.offset != offset {
            return Ok(None);
        }
        if !is_readable(&header, &batch) {
            return Err(LogError::Damaged(format!(
                "cannot read segment {} at byte {offset}: the batch does not match its checksum",
                self.info.segment
            )));
        }
        self.at = offset + header.padded();
        Ok(Some(Records {
            batch,
            info: self.info,
            offset,
        }))
    }
}

impl Records {
    /// Returns the payloads of the intact blob records, with their locations.
    pub(crate) fn blobs(&self) -> impl Iterator<Item = (RecordLocation, &[u8])> {
        let (generation, segment) = (self.info.generation, self.info.segment);
        batch_records(&self.batch)
            .into_iter()
            .flatten()
            .filter(|one| {
                !one.is_damaged && matches!(one.record.kind, RecordKind::Blob | RecordKind::MovedBlob)
            })
            .map(move |BatchRecord { at, record, .. }| {
                let length = u32::try_from(record.payload.len()).unwrap_or(u32::MAX);
                (
                    RecordLocation {
                        segment,
                        generation,
                        offset: self.offset + at,
                        length,
                    },
                    record.payload,
                )
            })
    }
}

/// Reads the batch at an offset, without its padding; returns `None` if no header is there.
///
/// Does not verify the checksum.
pub(super) async fn read_batch(
    file: &Rc<dyn DiskFile>,
    offset: u32,
    segment_bytes: u32,
) -> Result<Option<(BatchHeader, AlignedBuf)>, LogError> {
    let head = read(file, offset, BLOCK_BYTES).await?;
    let Some(header) = BatchHeader::decode(&head) else {
        return Ok(None);
    };
    if u64::from(offset) + u64::from(header.padded()) > u64::from(segment_bytes) {
        return Ok(None);
    }
    let mut batch = if header.length as usize <= BLOCK_BYTES {
        head
    } else {
        read(file, offset, header.padded() as usize).await?
    };
    batch.truncate(header.length as usize);
    Ok(Some((header, batch)))
}

pub(super) async fn read(file: &Rc<dyn DiskFile>, offset: u32, bytes: usize) -> Result<AlignedBuf, LogError> {
    let mut buffer = AlignedBuf::with_capacity(bytes);
    buffer.resize_zeroed(bytes);
    let (read, mut buffer) = file.read_at(buffer, u64::from(offset)).await;
    let read = read.map_err(|error| LogError::Disk(format!("cannot read a segment: {error}")))?;
    buffer.truncate(read);
    buffer.resize_zeroed(bytes);
    Ok(buffer)
}
