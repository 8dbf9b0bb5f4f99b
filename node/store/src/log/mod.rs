//! The write-ahead log of a node, which makes changes durable.
//!
//! Records are gathered into batches. A batch is one direct write. Unless batches are long, its blocks were written
//! before, so it costs one flush of the device and no filesystem journal. Records that arrive during a write form the
//! next batch; no timer delays a lone writer.
//!
//! The first write that fails fences the log. Nothing is acknowledged after it, and the write is not retried: a
//! flush that succeeds after a failed one proves nothing.

mod batch_records;
mod change_reader;
mod group_commit;
mod notify;
mod record_kind;
mod recovery;
mod segment_scan;
mod segments;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Instant;

use self::group_commit::UnsealedBatch;
use self::segments::Segment;
use crate::disk::Disk;
use crate::limits::BACKLOG_FACTOR;
use filegrid_journal::codec::Part;

pub use self::change_reader::{ChangeCursor, LoggedChange};
pub(crate) use self::notify::Notify;
pub use self::record_kind::RecordKind;
pub use self::recovery::Recovered;
pub(crate) use self::segment_scan::Replayed;
pub use self::segments::SegmentInfo;
pub(crate) use self::segments::{segment_name, segment_number};
pub use filegrid_journal::codec::Position;
pub(crate) use filegrid_journal::codec::{
    BATCH_HEADER_BYTES, BatchHeader, RECORD_HEADER_BYTES, RecordLocation, record_bytes, verify_record,
};

/// Number of short segments that a log uses before new ones get their full length.
const FIRST_SEGMENTS_COUNT: u64 = 4;

/// Errors of the log.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LogError {
    /// No segment is ready for a write of this priority, and none can be made.
    #[error("no segment of the log is free, and none can be made; free some disk space")]
    Full,
    /// No segment is ready for a write of this priority, but one is being made.
    ///
    /// See [`Log::wait_for_segment`].
    #[error("the next segment of the log is not ready; try again")]
    NotReady,
    /// The records are longer than a segment.
    #[error("cannot append the records: they are longer than a segment of the log")]
    TooLarge,
    /// An earlier write failed.
    #[error("the log is fenced")]
    Fenced,
    /// Durable bytes are damaged. The text names the place.
    #[error("{0}")]
    Damaged(String),
    /// A disk operation failed. The text names the operation and the cause.
    #[error("{0}")]
    Disk(String),
}

/// Condition under which a change counts as durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Durability {
    /// The device has flushed it.
    #[default]
    Commit,
    /// The operating system has it. A power cut may lose acknowledged changes.
    Relaxed,
}

/// Options of a log.
#[derive(Debug, Clone, Copy)]
pub struct LogOptions {
    /// Length of new segments, a multiple of 4 KiB. Existing segments keep their length.
    pub segment_bytes: u32,
    /// Length of new segments while the log is small. The records of every append must fit.
    pub first_segment_bytes: u32,
    /// Size at which a batch is closed, unless it has to wait for the disk anyway.
    pub batch_bytes: usize,
    /// Segments reserved for deletes, compaction and recovery, at least 2.
    ///
    /// Deletes may use half of them. Without the reserve a full disk could not be emptied.
    pub reserve_segments: usize,
    /// Segments kept ready for use, the reserve included.
    pub ready_segments: usize,
    /// Number of batches written at a time; twice as many if they are full.
    pub in_flight: usize,
    /// Condition under which a batch counts as durable.
    pub durability: Durability,
}

impl LogOptions {
    /// Returns the size to which a batch grows while it waits for the disk.
    fn backlog_bytes(&self) -> usize {
        BACKLOG_FACTOR * self.batch_bytes
    }

    /// Returns the length of the next segment of a log that uses segments of `used_bytes`.
    ///
    /// An empty log thus takes little disk, and a large one has few files.
    fn next_segment_bytes(&self, used_bytes: u64) -> u32 {
        if used_bytes < FIRST_SEGMENTS_COUNT * u64::from(self.first_segment_bytes) {
            self.first_segment_bytes
        } else {
            self.segment_bytes
        }
    }
}

/// Priority of a write, which decides how much of the reserve it may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WritePriority {
    /// Uploads. Refused below the low-water mark of the disk, and may not use the reserve.
    Upload,
    /// Other changes, which take space only in the log. May not use the reserve.
    Change,
    /// Deletes. May use half of the reserve, so that the purge after them still has room.
    Delete,
    /// Writes that free space or that a start needs. May use the whole reserve.
    Reclaim,
}

/// A record to append. Its payload is the concatenation of the parts.
#[derive(Debug, Clone, Copy)]
pub struct NewRecord<'a> {
    /// Kind of the payload.
    pub kind: RecordKind,
    /// Sequence of a change, one higher than the last; 0 for other records.
    pub sequence: u64,
    /// Parts of the payload.
    pub parts: [Part<'a>; 2],
}

impl<'a> NewRecord<'a> {
    /// Creates a record without a sequence.
    #[must_use]
    pub fn new(kind: RecordKind, payload: &'a [u8]) -> Self {
        Self {
            kind,
            sequence: 0,
            parts: [payload, &[]].map(Part::from),
        }
    }
}

/// Batch and locations of appended records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Appended {
    /// Number of the batch. Counts from 1 in each start.
    pub batch: u64,
    /// Final location of each record.
    pub places: Vec<RecordLocation>,
}

/// A log that is open for writing. Belongs to one shard.
pub struct Log {
    disk: Rc<dyn Disk>,
    directory: PathBuf,
    options: LogOptions,
    state: RefCell<State>,
    /// Held during a sync, since a second one would find no unsynced segments.
    syncing: futures::lock::Mutex<()>,
    /// Failed write or sync that has fenced the log.
    failure: OnceCell<LogError>,
    /// Notified when there are records to write.
    work: Notify,
    lacking: Notify,
    /// False after a failed attempt to make a segment.
    making: Cell<bool>,
    /// Held while a segment is made or removed.
    maintaining: futures::lock::Mutex<()>,
    /// True once [`Log::close`] has begun. No further segment is made or removed.
    is_closing: Cell<bool>,
    /// True while the disk is so full that the log keeps no spare segments.
    is_space_short: Cell<bool>,
    /// Time since which the oldest unfinished write has waited.
    writing_since: Cell<Option<Instant>>,
    /// Notified when a segment is ready or cannot be made.
    made: Notify,
    /// Notified when `front` rises or the log is fenced.
    moved: Notify,
}

struct State {
    active: Segment,
    generation: u64,
    /// Offset after the last batch in the active segment.
    end: u32,
    building: Option<UnsealedBatch>,
    /// Closed batches that wait to be written, oldest first.
    closed: VecDeque<UnsealedBatch>,
    /// Highest sequence appended.
    sequence: u64,
    /// CRC32 of the last sealed batch.
    crc: u32,
    next_batch: u64,
    /// Last batch up to which all are durable.
    front: u64,
    /// Last batch that [`Log::durable`] has returned.
    reported: u64,
    /// Positions after the batches from `reported` on.
    positions: BTreeMap<u64, Position>,
    /// Durable batches that come after one that is not durable yet.
    early: Vec<u64>,
    ready: Vec<Segment>,
    sealed: BTreeMap<u64, Segment>,
    /// Highest sequence in each sealed segment.
    lasts: BTreeMap<u64, u64>,
    /// Segments with batches that are written but not synced, by number. Only used with relaxed durability.
    unsynced: BTreeMap<u32, Segment>,
    highest_segment: u32,
    /// Moving average of the lengths of batches.
    mean_batch_bytes: usize,
}

impl Log {
    /// Returns the position after the last durable batch.
    #[must_use]
    pub fn end(&self) -> Position {
        let state = self.state.borrow();
        state.positions.get(&state.front).copied().unwrap_or_default()
    }

    /// Returns the position after a batch that [`Log::durable`] has returned.
    #[must_use]
    pub(crate) fn position_after(&self, batch: u64) -> Position {
        let state = self.state.borrow();
        state
            .positions
            .range(..=batch)
            .next_back()
            .map(|(_, position)| *position)
            .unwrap_or_default()
    }

    /// Waits until more batches are durable, and returns the last one up to which all are.
    ///
    /// Has room for one consumer only.
    ///
    /// # Errors
    ///
    /// The failure that has fenced the log. The consumer reports it.
    pub async fn durable(&self) -> Result<u64, LogError> {
        self.moved
            .until(|| {
                if let Some(failure) = self.failure.get() {
                    return Some(Err(failure.clone()));
                }
                let mut state = self.state.borrow_mut();
                if state.front == state.reported {
                    return None;
                }
                // Positions before the last returned batch are no longer needed.
                let reported = state.reported;
                state.positions = state.positions.split_off(&reported);
                state.reported = state.front;
                Some(Ok(state.front))
            })
            .await
    }

    /// Returns true if commits are not synced, so that a power cut may lose the last ones.
    #[must_use]
    pub(crate) fn is_relaxed(&self) -> bool {
        self.options.durability == Durability::Relaxed
    }

    /// Syncs everything that was written. Does nothing if commits are synced anyway.
    ///
    /// # Errors
    ///
    /// [`LogError::Fenced`] if this sync, an earlier one or a write has failed.
    pub async fn sync(&self) -> Result<(), LogError> {
        if self.options.durability == Durability::Commit {
            return Ok(());
        }
        let _syncing = self.syncing.lock().await;
        let segments = std::mem::take(&mut self.state.borrow_mut().unsynced);
        for segment in segments.into_values() {
            if let Err(error) = segment.file.sync_data().await {
                self.fence(&error);
                break;
            }
        }
        if self.is_fenced() {
            Err(LogError::Fenced)
        } else {
            Ok(())
        }
    }

    /// Waits until all appended records are durable, syncs them, and returns the end of the log.
    ///
    /// Also ends the work of [`Log::maintain`].
    ///
    /// # Errors
    ///
    /// The failure that has fenced the log.
    pub async fn close(&self) -> Result<Position, LogError> {
        // A file operation that the stop cancels may reach only some replicas, which then need a catch-up.
        self.is_closing.set(true);
        drop(self.maintaining.lock().await);
        self.moved
            .until(|| {
                let state = self.state.borrow();
                (self.is_fenced() || state.front + 1 == state.next_batch).then_some(())
            })
            .await;
        // A sync that fails fences the log, too.
        let _ = self.sync().await;
        match self.failure.get() {
            Some(failure) => Err(failure.clone()),
            None => Ok(self.end()),
        }
    }

    /// Waits until the closed batches are shorter than [`LogOptions::backlog_bytes`] together.
    ///
    /// # Errors
    ///
    /// [`LogError::Fenced`] after a failed write.
    pub(crate) async fn wait_for_room(&self) -> Result<(), LogError> {
        self.moved
            .until(|| {
                if self.is_fenced() {
                    return Some(Err(LogError::Fenced));
                }
                (self.state.borrow().closed_bytes() < self.options.backlog_bytes()).then_some(Ok(()))
            })
            .await
    }

    fn is_fenced(&self) -> bool {
        self.failure.get().is_some()
    }

    /// Fences the log after a failed write or sync.
    fn fence(&self, error: &std::io::Error) {
        let failure = format!("cannot write to {}: {error}", self.directory.display());
        // The first failure is the cause of later ones.
        let _ = self.failure.set(LogError::Disk(failure));
        self.moved.notify();
        self.made.notify();
    }
}
