//! Write-ahead log of Raft: stores entries and the vote durably.
//!
//! A batch of records is one `O_DIRECT` write into a segment that was written before, so it costs one flush of
//! the device. Records that are queued during a write go out in the next batch: no timer delays a lone writer.
//! Entries can be read as soon as they are appended, before they are durable.
//!
//! The first failed write fences the log. It is never retried.
//!
//! The vote is a record of the log, so there is no second file to keep consistent.

pub mod disk;
mod index;
pub mod record;
mod recover;
mod segments;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use filegrid_journal::BLOCK_BYTES;
use filegrid_journal::codec::{RECORD_HEADER_BYTES, RecordLocation, verify_record};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;

use self::index::{Found, Index};
use self::record::{Entry, EntryId, RecordKind, State, Vote};
use self::segments::Segment;
use self::writer::Job;

pub use self::writer::{LogWriter, WriteCallback};

/// Errors of the log. A retry in the same process is never useful.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LogError {
    /// An entry is longer than a segment. Contains its length in bytes.
    #[error("cannot append an entry of {0} bytes to the metadata log: it is longer than a segment")]
    TooLong(usize),
    /// The entries do not continue the log.
    #[error("cannot append entry {found} to the metadata log: the next one is {expected}")]
    Gap {
        /// Index that the next entry must have.
        expected: u64,
        /// Index of the appended entry.
        found: u64,
    },
    /// Durable records are damaged or missing. Contains the position and the cause.
    #[error("{0}")]
    Damaged(String),
    /// The log belongs to another member. Contains the message.
    #[error("{0}")]
    Refused(String),
    /// An I/O error. Contains the operation and the cause.
    #[error("{0}")]
    Disk(String),
    /// The writer has stopped.
    #[error("the metadata log is closed")]
    Closed,
}

/// Options of a log.
#[derive(Debug, Clone, Copy)]
pub struct LogOptions {
    /// ID of the member that owns the log.
    pub member: u64,
    /// Length of new segments, a multiple of [`BLOCK_BYTES`].
    pub segment_bytes: u32,
    /// Length of a batch from which on it takes no further record.
    pub batch_max_bytes: usize,
    /// Maximum bytes of payloads kept in memory.
    pub cache_max_bytes: usize,
}

/// State that readers and the writer share.
struct Shared {
    index: Mutex<Index>,
    segments: Mutex<BTreeMap<u32, Segment>>,
    segment_bytes: u32,
    /// Number of appends that wait for the disk, and the time of the last progress.
    waiting: Mutex<Option<(usize, Instant)>>,
}

impl Shared {
    fn new(index: Index, segment_bytes: u32) -> Self {
        Self {
            index: Mutex::new(index),
            segments: Mutex::new(BTreeMap::new()),
            segment_bytes,
            waiting: Mutex::default(),
        }
    }

    fn add_segment(&self, segment: &Segment) {
        self.segments.lock().insert(segment.number, segment.clone());
    }

    fn drop_segment(&self, number: u32) {
        self.segments.lock().remove(&number);
    }
}

/// A handle of the log. Clones share it, and the writer stops when all are dropped.
#[derive(Clone)]
pub struct Log {
    shared: Arc<Shared>,
    jobs: UnboundedSender<Job>,
}

impl Log {
    /// Appends entries. They can be read on return, and are durable once `done` is called.
    ///
    /// Entries up to the last purged one are ignored.
    ///
    /// # Errors
    ///
    /// [`LogError::Gap`] if they do not follow the last one; [`LogError::Closed`]. `done` is not called then.
    pub fn append(&self, mut entries: Vec<Entry>, done: WriteCallback) -> Result<(), LogError> {
        let mut index = self.shared.index.lock();
        if let Some(purged) = index.state.purged {
            entries.retain(|entry| entry.id.index > purged.index);
        }
        for entry in &entries {
            let expected = index.next();
            if !index.push(entry) {
                let found = entry.id.index;
                return Err(LogError::Gap { expected, found });
            }
        }
        let shared = Arc::clone(&self.shared);
        shared.waiting.lock().get_or_insert_with(|| (0, Instant::now())).0 += 1;
        let done = move |result| {
            let mut waiting = shared.waiting.lock();
            *waiting = waiting
                .filter(|(count, _)| *count > 1)
                .map(|(count, _)| (count - 1, Instant::now()));
            drop(waiting);
            done(result);
        };
        self.send(&index, Job::Append(entries, Box::new(done)))
    }

    /// Returns the time for which appends have waited for the disk without any progress.
    #[must_use]
    pub fn wait_time(&self) -> Duration {
        let waiting = *self.shared.waiting.lock();
        waiting.map_or(Duration::ZERO, |(_, since)| since.elapsed())
    }

    /// Removes the entries from an index on. The removal is durable as soon as any later write is.
    ///
    /// # Errors
    ///
    /// [`LogError::Closed`].
    pub fn truncate(&self, from: u64) -> Result<(), LogError> {
        let mut index = self.shared.index.lock();
        index.truncate(from);
        self.send(&index, Job::Cut(from))
    }

    /// Removes the entries up to `upto`, and frees the segments that contain no others.
    ///
    /// # Errors
    ///
    /// [`LogError::Closed`]. `done` is not called then.
    pub fn purge(&self, upto: EntryId, done: WriteCallback) -> Result<(), LogError> {
        let mut index = self.shared.index.lock();
        index.purge(upto);
        self.send(&index, Job::Save(index.state, done))
    }

    /// Stores a vote.
    ///
    /// # Errors
    ///
    /// [`LogError::Closed`]. `done` is not called then.
    pub fn vote(&self, vote: Vote, done: WriteCallback) -> Result<(), LogError> {
        let mut index = self.shared.index.lock();
        index.state.vote = Some(vote);
        self.send(&index, Job::Save(index.state, done))
    }

    /// Records the last committed entry. It is written together with the next record.
    pub fn set_committed(&self, id: Option<EntryId>) {
        self.shared.index.lock().state.committed = id;
    }

    /// Returns the vote, the last committed entry and the last purged one.
    #[must_use]
    pub fn state(&self) -> State {
        self.shared.index.lock().state
    }

    /// Returns the ID of the last entry, even if it was purged.
    #[must_use]
    pub fn last(&self) -> Option<EntryId> {
        self.shared.index.lock().last()
    }

    /// Returns the ID of an entry, unless it was purged or does not exist yet.
    #[must_use]
    pub fn id(&self, index: u64) -> Option<EntryId> {
        self.shared.index.lock().id(index)
    }

    /// Returns the total payload in bytes of the entries from an index on.
    #[must_use]
    pub fn bytes_from(&self, index: u64) -> u64 {
        self.shared.index.lock().bytes_from(index)
    }

    /// Returns the index of the first entry to keep, or `None` if not even the last entry fits.
    ///
    /// Keeps the newest ones: at most `entries`, with at most `bytes` of payload.
    #[must_use]
    pub fn keep_from(&self, entries: u64, bytes: u64) -> Option<u64> {
        self.shared.index.lock().keep_from(entries, bytes)
    }

    /// Returns the bytes of the segments that contain entries.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        self.shared.segments.lock().len() as u64 * u64::from(self.shared.segment_bytes)
    }

    /// Returns entries from `start` up to `end`, exclusive, if all of them are in memory. Never blocks.
    ///
    /// Returns at least one entry, and at most `max_bytes` of payload.
    #[must_use]
    pub fn read_cached(&self, start: u64, end: u64, max_bytes: usize) -> Option<Vec<Entry>> {
        let found = self.shared.index.lock().get(start, end, max_bytes);
        found
            .into_iter()
            .map(|entry| match entry {
                Found::Cached(entry) => Some(entry),
                Found::OnDisk(_) => None,
            })
            .collect()
    }

    /// Like [`Self::read_cached`], but reads from the disk what is not in memory.
    ///
    /// Skips entries that were purged or do not exist yet.
    ///
    /// # Errors
    ///
    /// [`LogError::Disk`], [`LogError::Damaged`].
    pub fn read(&self, start: u64, end: u64, max_bytes: usize) -> Result<Vec<Entry>, LogError> {
        let found = self.shared.index.lock().get(start, end, max_bytes);
        let mut entries = Vec::with_capacity(found.len());
        for entry in found {
            match entry {
                Found::Cached(entry) => entries.push(entry),
                Found::OnDisk(place) => entries.push(self.read_at(&place)?),
            }
        }
        Ok(entries)
    }

    fn read_at(&self, place: &RecordLocation) -> Result<Entry, LogError> {
        let damaged = |why: String| {
            LogError::Damaged(format!(
                "metadata log, segment {} at byte {}: {why}",
                place.segment, place.offset
            ))
        };
        let segment = self.shared.segments.lock().get(&place.segment).cloned();
        let segment = segment.ok_or_else(|| damaged("the segment was removed".to_owned()))?;
        let before = place.offset as usize % BLOCK_BYTES;
        let bytes = (before + RECORD_HEADER_BYTES + place.length as usize).next_multiple_of(BLOCK_BYTES);
        let offset = place.offset - u32::try_from(before).unwrap_or(0);
        let blocks = segments::read(&segment, offset, bytes)?;
        let payload = verify_record(blocks.get(before..).unwrap_or_default(), place, RecordKind::Entry)
            .map_err(|damage| damaged(damage.to_string()))?;
        Entry::read(Bytes::copy_from_slice(payload))
            .ok_or_else(|| damaged("cannot decode the record".to_owned()))
    }

    /// Sends a job to the writer.
    ///
    /// The caller holds the lock of the index, so that jobs are queued in the order of its changes.
    fn send(&self, _held: &MutexGuard<'_, Index>, job: Job) -> Result<(), LogError> {
        self.jobs.send(job).map_err(|_| LogError::Closed)
    }
}
