//! The only writer of the log. Collects queued records into batches; each batch is one durable write.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;

use filegrid_journal::BLOCK_BYTES;
use filegrid_journal::codec::{BATCH_HEADER_BYTES, BatchHeader, RecordLocation, record_bytes, record_header};
use tokio::sync::mpsc::UnboundedReceiver;

use super::disk::{AlignedBuf, Disk};
use super::record::{Entry, EntryId, RecordKind, State};
use super::segments::{self, Segment};
use super::{LogError, LogOptions, Shared};

/// Callback with the outcome of a write: durable, or failed for good.
pub type WriteCallback = Box<dyn FnOnce(Result<(), LogError>) + Send>;

/// Recycled segments kept for the next use.
const READY_MAX_COUNT: usize = 2;

pub(super) enum Job {
    /// Appends contiguous entries.
    Append(Vec<Entry>, WriteCallback),
    /// Removes the entries from an index on. Written together with the next record.
    Cut(u64),
    /// Writes a state durably.
    Save(State, WriteCallback),
}

/// A full segment.
pub(super) struct Sealed {
    pub(super) segment: Segment,
    /// Highest index of its entries.
    pub(super) last: Option<u64>,
}

/// Writer of a log. Each log has one; run it on its own thread.
pub struct LogWriter {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) directory: PathBuf,
    pub(super) options: LogOptions,
    pub(super) shared: Arc<Shared>,
    pub(super) jobs: UnboundedReceiver<Job>,
    pub(super) tail: Tail,
}

/// Position of the writer, its segments, and the batch that it collects.
pub(super) struct Tail {
    pub(super) active: Segment,
    pub(super) generation: u64,
    /// End of the last batch.
    pub(super) offset: u32,
    /// Highest sequence that is durable.
    pub(super) sequence: u64,
    /// CRC32 of the last batch.
    pub(super) crc: u32,
    /// Highest index of the entries in the active segment.
    pub(super) last: Option<u64>,
    /// State in the last state record.
    pub(super) state: State,
    pub(super) sealed: VecDeque<Sealed>,
    pub(super) ready: Vec<Segment>,
    pub(super) highest_segment: u32,
    /// The batch that is being collected, with space for its header.
    pub(super) batch: AlignedBuf,
    pub(super) records: u32,
    pub(super) places: Vec<(EntryId, RecordLocation)>,
    pub(super) fenced: Option<LogError>,
}

impl LogWriter {
    /// Writes until all handles of the log are dropped, then writes the remaining records.
    pub fn run(mut self) {
        let mut group = Vec::new();
        while let Some(first) = self.jobs.blocking_recv() {
            group.push(first);
            self.take(&mut group);
        }
        self.close();
    }

    /// Like [`Self::run`], but as a task that awaits `pause` before each batch.
    ///
    /// Simulations need it: their disk never blocks.
    pub async fn run_in_task<P: Future<Output = ()>>(mut self, mut pause: impl FnMut() -> P) {
        let mut group = Vec::new();
        while let Some(first) = self.jobs.recv().await {
            group.push(first);
            pause().await;
            self.take(&mut group);
        }
        self.close();
    }

    /// Writes the jobs in `group` and all queued ones, then reports the outcome.
    fn take(&mut self, group: &mut Vec<Job>) {
        while let Ok(next) = self.jobs.try_recv() {
            group.push(next);
        }
        let mut waiting = Vec::new();
        let mut result = self.tail.fenced.clone().map_or(Ok(()), Err);
        for job in group.drain(..) {
            let gathered = match job {
                Job::Append(entries, done) => {
                    waiting.push(done);
                    result.and_then(|()| self.add_entries(&entries))
                }
                Job::Cut(from) => {
                    result.and_then(|()| self.add(RecordKind::Truncate, &[&from.to_le_bytes()]).map(drop))
                }
                Job::Save(state, done) => {
                    waiting.push(done);
                    result.and_then(|()| self.add_state(state))
                }
            };
            result = gathered;
        }
        if !waiting.is_empty() {
            result = result.and_then(|()| self.add_committed());
            result = result.and_then(|()| self.write_batch());
        }
        if let Err(error) = &result {
            // After a failed write, the disk's later replies cannot be trusted, so the writer never retries.
            self.tail.fenced.get_or_insert_with(|| error.clone());
        }
        for done in waiting {
            done(result.clone());
        }
        if result.is_ok() {
            self.free_segments();
        }
    }

    /// Writes the records that need not be durable, to spare the next start some work.
    fn close(&mut self) {
        if self.tail.fenced.is_none() {
            // A failure is harmless: the next start applies more entries again.
            let _ = self.add_committed().and_then(|()| self.write_batch());
        }
    }

    /// Adds the last committed entry. It does not wake the writer by itself.
    fn add_committed(&mut self) -> Result<(), LogError> {
        let committed = self.shared.index.lock().state.committed;
        self.add_state(State {
            committed,
            ..self.tail.state
        })
    }

    fn add_entries(&mut self, entries: &[Entry]) -> Result<(), LogError> {
        for entry in entries {
            let place = self.add(RecordKind::Entry, &[&entry.head(), &entry.payload])?;
            self.tail.places.push((entry.id, place));
            self.tail.last = self.tail.last.max(Some(entry.id.index));
        }
        Ok(())
    }

    fn add_state(&mut self, state: State) -> Result<(), LogError> {
        if state == self.tail.state {
            return Ok(());
        }
        self.tail.state = state;
        self.add(RecordKind::State, &[&state.write()]).map(drop)
    }

    /// Adds a record to the batch.
    ///
    /// If it does not fit, writes the batch first and begins another segment if needed.
    fn add(&mut self, kind: RecordKind, parts: &[&[u8]]) -> Result<RecordLocation, LogError> {
        let bytes = record_bytes(parts.iter().map(|part| part.len()).sum());
        if self.tail.room() < bytes || self.tail.batch.len() + bytes > self.options.batch_max_bytes {
            self.write_batch()?;
        }
        if self.tail.room() < bytes {
            self.next_segment()?;
        }
        if self.tail.offset == 0 && self.tail.records == 0 {
            let state = self.tail.state.write();
            self.tail.put(RecordKind::State, &[&state]);
        }
        if self.tail.room() < bytes {
            return Err(LogError::TooLong(bytes));
        }
        Ok(self.tail.put(kind, parts))
    }

    fn write_batch(&mut self) -> Result<(), LogError> {
        let tail = &mut self.tail;
        if tail.records == 0 {
            return Ok(());
        }
        let header = BatchHeader {
            generation: tail.generation,
            offset: tail.offset,
            length: u32::try_from(tail.batch.len()).unwrap_or(u32::MAX),
            records: tail.records,
            previous: tail.crc,
            mark: tail.sequence,
            base: tail.sequence,
            crc: 0,
        };
        tail.crc = header.seal(&mut tail.batch);
        tail.batch.pad(BLOCK_BYTES);
        tail.active
            .file
            .write_durably(&tail.batch, u64::from(tail.offset))
            .map_err(|error| {
                LogError::Disk(format!(
                    "cannot write segment {} at byte {}: {error}",
                    tail.active.number, tail.offset
                ))
            })?;
        tail.offset += header.padded();
        tail.sequence += u64::from(tail.records);
        tail.begin_batch();
        let mut index = self.shared.index.lock();
        for (id, place) in tail.places.drain(..) {
            index.written(id, place);
        }
        Ok(())
    }

    fn next_segment(&mut self) -> Result<(), LogError> {
        let next = match self.tail.ready.pop() {
            Some(segment) => segment,
            None => {
                self.tail.highest_segment += 1;
                let number = self.tail.highest_segment;
                segments::make(&*self.disk, &self.directory, number, self.options.segment_bytes)?
            }
        };
        self.shared.add_segment(&next);
        let tail = &mut self.tail;
        let full = std::mem::replace(&mut tail.active, next);
        tail.sealed.push_back(Sealed {
            segment: full,
            last: tail.last.take(),
        });
        tail.generation += 1;
        tail.offset = 0;
        Ok(())
    }

    /// Frees the oldest segments if all their entries are purged. The purge must be durable by now.
    fn free_segments(&mut self) {
        let Some(purged) = self.tail.state.purged.filter(|_| self.tail.records == 0) else {
            return;
        };
        while let Some(oldest) = self
            .tail
            .sealed
            .pop_front_if(|oldest| oldest.last.is_none_or(|last| last <= purged.index))
        {
            self.shared.drop_segment(oldest.segment.number);
            if self.tail.ready.len() < READY_MAX_COUNT && oldest.segment.bytes == self.options.segment_bytes {
                self.tail.ready.push(oldest.segment);
            } else if let Err(error) = segments::remove(&*self.disk, &self.directory, oldest.segment.number) {
                tracing::warn!(%error, "cannot remove a free segment of the metadata log");
            }
        }
    }
}

impl Tail {
    pub(super) fn begin_batch(&mut self) {
        self.batch.clear();
        self.batch.extend(&[0; BATCH_HEADER_BYTES]);
        self.records = 0;
    }

    /// Returns the bytes that still fit into this batch and segment.
    fn room(&self) -> usize {
        (self.active.bytes.saturating_sub(self.offset) as usize).saturating_sub(self.batch.len())
    }

    fn put(&mut self, kind: RecordKind, parts: &[&[u8]]) -> RecordLocation {
        self.records += 1;
        let sequence = self.sequence + u64::from(self.records);
        let place = RecordLocation {
            segment: self.active.number,
            generation: self.generation,
            offset: self.offset + u32::try_from(self.batch.len()).unwrap_or(u32::MAX),
            length: parts
                .iter()
                .map(|part| u32::try_from(part.len()).unwrap_or(u32::MAX))
                .sum(),
        };
        self.batch
            .extend(&record_header(kind, self.generation, sequence, parts));
        parts.iter().for_each(|part| self.batch.extend(part));
        self.batch.pad(8);
        place
    }
}
