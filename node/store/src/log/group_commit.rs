//! Group commit: gathers records into batches and writes these.
//!
//! Few large batches would make all clients get their replies and send again at the same time, while the disk is idle.
//! Joining short batches into one write would copy their bytes again.
//!
//! The last free segments are left to deletes. If no new segment can be created, moves and renames are refused too.

use std::rc::Rc;
use std::time::Duration;

use filegrid_base::limits::BLOCK_BYTES;
use filegrid_base::uring::AlignedBuf;
use filegrid_base::{clock, metrics};
use filegrid_journal::codec::{Part, record_header};
use futures::StreamExt;
use futures::stream::FuturesUnordered;

use super::segments::{Segment, segment_name};
use super::{
    Appended, BATCH_HEADER_BYTES, BatchHeader, Durability, Log, LogError, NewRecord, Position,
    RecordLocation, State, WritePriority, record_bytes,
};
use crate::disk::OpenHow;

/// Number of batches over which their length is averaged, roughly.
const MEAN_BATCHES_COUNT: usize = 32;

/// A batch that gathers records or waits to be written.
pub(super) struct UnsealedBatch {
    number: u64,
    segment: Segment,
    generation: u64,
    offset: u32,
    buffer: AlignedBuf,
    /// Length up to which further records join the batch.
    target_bytes: usize,
    records: u32,
    /// Highest sequence before the batch.
    base: u64,
    /// Highest sequence up to and including the batch.
    last: u64,
    /// CRC32 of the records, so that sealing need not read them.
    sum: crc32fast::Hasher,
}

/// A complete batch with its header, ready to be written.
struct Sealed {
    number: u64,
    segment: Segment,
    offset: u32,
    buffer: AlignedBuf,
}

impl Log {
    /// Appends records to the current batch, all to the same one.
    ///
    /// # Errors
    ///
    /// If the log is fenced, or there is no room. Nothing is appended then.
    pub fn append(&self, records: &[NewRecord<'_>], priority: WritePriority) -> Result<Appended, LogError> {
        if self.is_fenced() {
            return Err(LogError::Fenced);
        }
        let need: usize = records.iter().map(|record| record_bytes(length(record))).sum();
        let mut state = self.state.borrow_mut();
        self.make_room(&mut state, need, priority)?;
        let State {
            building, sequence, ..
        } = &mut *state;
        let batch = building.as_mut().ok_or(LogError::Full)?;
        let places = records.iter().map(|record| batch.add(record)).collect();
        *sequence = batch.last;
        let number = batch.number;
        drop(state);
        self.work.notify();
        Ok(Appended {
            batch: number,
            places,
        })
    }

    /// Makes sure that the current batch has room for `need` bytes.
    fn make_room(&self, state: &mut State, need: usize, priority: WritePriority) -> Result<(), LogError> {
        if let Some(batch) = &state.building {
            let after = batch.buffer.len() + need;
            let room = batch.segment.bytes as usize - batch.offset as usize;
            if after <= batch.target_bytes && after.next_multiple_of(BLOCK_BYTES) <= room {
                return Ok(());
            }
        }
        let whole = (BATCH_HEADER_BYTES + need).next_multiple_of(BLOCK_BYTES);
        let start = state
            .building
            .as_ref()
            .map_or(state.end, UnsealedBatch::padded_end);
        if start as usize + whole > state.active.bytes as usize {
            if whole > self.options.segment_bytes as usize {
                return Err(LogError::TooLarge);
            }
            self.rotate(state, whole, priority)?;
        } else {
            state.close_building();
        }
        // Each batch costs a flush, so records that cannot be written yet gather in a long one.
        let unfinished_count = state.next_batch - 1 - state.front;
        let target_bytes = if unfinished_count < 2 * self.options.in_flight as u64 {
            self.options.batch_bytes
        } else {
            self.options.backlog_bytes()
        };
        state.begin(whole, target_bytes);
        Ok(())
    }

    /// Switches to the next ready segment, with a new generation.
    fn rotate(&self, state: &mut State, whole: usize, priority: WritePriority) -> Result<(), LogError> {
        let kept = match priority {
            WritePriority::Upload | WritePriority::Change => self.options.reserve_segments,
            WritePriority::Delete => self.options.reserve_segments / 2,
            WritePriority::Reclaim => 0,
        };
        if !state.can_spare_ready(kept, self.options.segment_bytes) {
            self.lacking.notify();
            return Err(if self.making.get() {
                LogError::NotReady
            } else {
                LogError::Full
            });
        }
        let next = state.take_ready(whole).ok_or(LogError::Full)?;
        state.close_building();
        let full = std::mem::replace(&mut state.active, next);
        state.sealed.insert(state.generation, full);
        state.lasts.insert(state.generation, state.sequence);
        state.generation += 1;
        state.end = 0;
        self.lacking.notify();
        Ok(())
    }

    /// Writes batches until a write fails.
    pub async fn run(&self) {
        let mut writes = FuturesUnordered::new();
        loop {
            while self.may_write(writes.len())
                && let Some(batch) = self.seal_next()
            {
                writes.push(write(batch));
                self.writing_since
                    .update(|since| since.or_else(|| Some(clock::monotonic())));
            }
            let done = if writes.len() < 2 * self.options.in_flight {
                let in_flight = writes.len();
                let more = self.work.until(|| self.may_write(in_flight).then_some(()));
                futures::pin_mut!(more);
                match futures::future::select(more, writes.next()).await {
                    futures::future::Either::Left(_) => continue,
                    futures::future::Either::Right((Some(done), _)) => done,
                    futures::future::Either::Right((None, more)) => {
                        more.await;
                        continue;
                    }
                }
            } else if let Some(done) = writes.next().await {
                done
            } else {
                continue;
            };
            match done {
                Ok(batch) if self.is_lost(&batch.segment).await => {
                    return self.fence(&std::io::Error::other("the directory was removed"));
                }
                Ok(batch) => self.written(batch),
                Err(error) => return self.fence(&error),
            }
        }
    }

    /// Returns true if the only copy of a segment was removed. Writes to the open file still succeed.
    async fn is_lost(&self, segment: &Segment) -> bool {
        if !segment.file.is_removed() || self.disk.has_replicas() {
            return false;
        }
        // Some filesystems count no links at all.
        let path = self.directory.join(segment_name(segment.number));
        let opened = self.disk.open(&path, OpenHow::READ).await;
        opened.is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
    }

    /// Returns the time for which the log has waited for its oldest unfinished write.
    pub(crate) fn write_age(&self) -> Duration {
        let since = self.writing_since.get();
        since.map_or(Duration::ZERO, |since| clock::monotonic() - since)
    }

    /// Returns true if another batch may be written while `in_flight` others are.
    ///
    /// A short batch may still gain records, so it waits longer. A full one does not, because
    /// a steady flow of replies keeps network and disk busy at the same time.
    fn may_write(&self, in_flight: usize) -> bool {
        let state = self.state.borrow();
        let is_short = |batch: &UnsealedBatch| batch.buffer.len() <= self.options.batch_bytes;
        if state.closed.is_empty() && state.building.as_ref().is_none_or(is_short) {
            state.building.is_some() && in_flight < self.options.in_flight
        } else {
            in_flight < 2 * self.options.in_flight
        }
    }

    /// Takes the oldest batch and writes its header.
    fn seal_next(&self) -> Option<Sealed> {
        let mut state = self.state.borrow_mut();
        if state.closed.is_empty() {
            state.close_building();
        }
        let batch = state.closed.pop_front()?;
        // With relaxed durability nothing is known to be durable: a later batch may survive without this one.
        let known = state.positions.get(&state.front);
        let mark = known
            .filter(|_| self.options.durability == Durability::Commit)
            .map_or(0, |position| position.sequence);
        let (number, generation, offset) = (batch.number, batch.generation, batch.offset);
        let mut buffer = batch.buffer;
        let header = BatchHeader {
            generation,
            offset,
            length: u32::try_from(buffer.len()).unwrap_or(u32::MAX),
            records: batch.records,
            previous: state.crc,
            mark,
            base: batch.base,
            crc: 0,
        };
        state.crc = header.seal_summed(&mut buffer, Some(batch.sum.finalize()));
        buffer.resize_zeroed(buffer.len().next_multiple_of(BLOCK_BYTES));
        state.mean_batch_bytes =
            (state.mean_batch_bytes * (MEAN_BATCHES_COUNT - 1) + buffer.len()) / MEAN_BATCHES_COUNT;
        let end = offset + u32::try_from(buffer.len()).unwrap_or(u32::MAX);
        let position = Position {
            generation,
            segment: batch.segment.number,
            offset: end,
            sequence: batch.last,
            crc: state.crc,
        };
        state.positions.insert(number, position);
        Some(Sealed {
            number,
            segment: batch.segment,
            offset,
            buffer,
        })
    }

    fn written(&self, batch: Sealed) {
        let mut state = self.state.borrow_mut();
        if self.options.durability == Durability::Relaxed {
            state.unsynced.insert(batch.segment.number, batch.segment);
        }
        state.early.push(batch.number);
        while let Some(next) = state.early.iter().position(|number| *number == state.front + 1) {
            state.early.swap_remove(next);
            state.front += 1;
            let has_more = state.positions.contains_key(&(state.front + 1));
            self.writing_since.set(has_more.then(clock::monotonic));
        }
        drop(state);
        self.moved.notify();
    }
}

impl State {
    /// Returns the highest sequence in a full segment.
    pub(super) fn last_of(&self, generation: u64) -> u64 {
        self.lasts.get(&generation).copied().unwrap_or(self.sequence)
    }

    /// Returns the length of the closed batches that wait to be written.
    pub(super) fn closed_bytes(&self) -> usize {
        self.closed.iter().map(|batch| batch.buffer.len()).sum()
    }

    /// Returns the lengths of the segments in use.
    pub(super) fn used_segments(&self) -> impl Iterator<Item = u32> {
        let used = self.sealed.values().chain([&self.active]);
        used.map(|segment| segment.bytes)
    }

    /// Removes the shortest ready segment with room for `whole` bytes from the list, and returns it.
    ///
    /// So the reserve consists of the longest ones.
    pub(super) fn take_ready(&mut self, whole: usize) -> Option<Segment> {
        let ready = self.ready.iter().enumerate();
        let fitting = ready.filter(|(_, segment)| segment.bytes as usize >= whole);
        let (index, _) = fitting.min_by_key(|(_, segment)| segment.bytes)?;
        Some(self.ready.swap_remove(index))
    }

    /// Returns true if `kept` ready segments remain after the shortest one is taken.
    ///
    /// They must have room for as many compactions, each of which copies up to half of a segment.
    fn can_spare_ready(&self, kept: usize, segment_bytes: u32) -> bool {
        let longest = self.used_segments().max().unwrap_or(0).min(segment_bytes);
        let ready = || self.ready.iter().map(|segment| segment.bytes as usize);
        let left_bytes = ready().sum::<usize>() - ready().min().unwrap_or(0);
        self.ready.len() > kept && left_bytes >= kept * longest as usize / 2
    }

    fn close_building(&mut self) {
        if let Some(mut batch) = self.building.take() {
            batch.buffer.shrink_to_fit();
            self.end = batch.padded_end();
            self.closed.push_back(batch);
        }
    }

    fn begin(&mut self, whole: usize, target_bytes: usize) {
        let mut buffer = AlignedBuf::with_capacity(whole.max(target_bytes));
        buffer.resize_zeroed(BATCH_HEADER_BYTES);
        self.building = Some(UnsealedBatch {
            number: self.next_batch,
            segment: self.active.clone(),
            generation: self.generation,
            offset: self.end,
            buffer,
            target_bytes,
            records: 0,
            base: self.sequence,
            last: self.sequence,
            sum: crc32fast::Hasher::new(),
        });
        self.next_batch += 1;
    }
}

impl UnsealedBatch {
    fn padded_end(&self) -> u32 {
        self.offset + u32::try_from(self.buffer.len().next_multiple_of(BLOCK_BYTES)).unwrap_or(u32::MAX)
    }

    /// Adds a record. [`Log::make_room`] has made sure that it fits.
    fn add(&mut self, record: &NewRecord<'_>) -> RecordLocation {
        let start = self.buffer.len();
        let header = record_header(record.kind, self.generation, record.sequence, &record.parts);
        let padding = &[0; 8][..record_bytes(length(record)) - header.len() - length(record)];
        let [first, second] = record.parts;
        for part in [Part::from(&header[..]), first, second, Part::from(padding)] {
            self.buffer.append(part.bytes);
            part.add_to(&mut self.sum);
        }
        self.records += 1;
        self.last = self.last.max(record.sequence);
        RecordLocation {
            segment: self.segment.number,
            generation: self.generation,
            offset: self.offset + u32::try_from(start).unwrap_or(u32::MAX),
            length: u32::try_from(length(record)).unwrap_or(u32::MAX),
        }
    }
}

fn length(record: &NewRecord<'_>) -> usize {
    record.parts.iter().map(|part| part.bytes.len()).sum()
}

async fn write(batch: Sealed) -> std::io::Result<Sealed> {
    let file = Rc::clone(&batch.segment.file);
    let begun = clock::monotonic();
    let (written, buffer) = file.write_at(batch.buffer, u64::from(batch.offset)).await;
    let micros = u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX);
    metrics::mine().log_writes.add(micros);
    metrics::mine().log_bytes.add(buffer.len() as u64);
    written?;
    Ok(Sealed { buffer, ..batch })
}
