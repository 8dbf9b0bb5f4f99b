//! Packs the tails of event streams into blocks, and removes blocks that are too old or too many.
//!
//! Neither step is in the log: each is one batch of rows, and a replica repeats it for itself.

use std::ops::ControlFlow;

use filegrid_base::trusted_clock::TrustedTime;
use filegrid_base::{metrics, uring};
use filegrid_common::calendar::DAY_MS;
use filegrid_tree::{AssociationId, View, keys};

use super::Committer;
use crate::event_log::checksum_key;
use crate::history::chunk::{Chunk, Span, invalid_row, number_in};
use crate::history::stream::{Extent, StreamId};
use crate::history::summary::Summary;
use crate::kv::KvBatch;
use crate::limits::{CHUNK_MAX_COUNT, EVENTS_REMOVED_MAX_COUNT};
use crate::{EventStream, StoreError};

/// Limits of the events that an association keeps.
#[derive(Debug, Clone, Copy)]
pub struct EventLimit {
    /// Time up to which events are too old.
    pub until: TrustedTime,
    /// Bytes of blocks beyond which the oldest ones are removed.
    pub max_bytes: u64,
}

/// Rules for the events of an association.
#[derive(Debug, Clone, Copy)]
pub struct EventRetention {
    /// Present time in Unix milliseconds.
    pub now_ms: i64,
    /// Limit of the history, for both streams together.
    pub history: EventLimit,
    /// Limit for each stream, within which events stay in any case once the association has consumers.
    pub consumers: EventLimit,
}

impl EventLimit {
    const NOTHING: Self = Self {
        until: TrustedTime::END,
        max_bytes: 0,
    };

    fn keeps(self, time_ms: i64, bytes: u64) -> bool {
        time_ms > self.until.earliest_ms() && bytes <= self.max_bytes
    }
}

impl Committer {
    /// Returns the associations that have had changes, or with `only_new` events since the last such call.
    #[must_use]
    pub fn associations_with_events(&self, only_new: bool) -> Vec<AssociationId> {
        if only_new {
            return self.event_state.borrow_mut().grown.drain().collect();
        }
        self.last_events.borrow().keys().copied().collect()
    }

    /// Packs or removes one block of an association, if that is due. Returns false if nothing was.
    ///
    /// # Errors
    ///
    /// The tree cannot be read, or not written, which fences the log.
    pub async fn tidy_events(
        &self,
        association: AssociationId,
        retention: &EventRetention,
    ) -> Result<bool, StoreError> {
        if !self.owns(association) {
            return Ok(false);
        }
        let (snapshot, mut rows) = (self.rows.snapshot(), KvBatch::default());
        let view = snapshot.as_ref();
        let has_consumers = view.get(&keys::stores_events(association), &mut |_| {})?;
        let consumers = if has_consumers {
            retention.consumers
        } else {
            EventLimit::NOTHING
        };
        let mut streams = Vec::new();
        for stream in EventStream::ALL.map(|stream| StreamId(association, stream)) {
            streams.push((stream, stream.extent(view)?));
        }
        let bytes = streams.iter().map(|(_, extent)| extent.bytes).sum();
        let expired = streams.iter().filter(|(_, extent)| {
            extent.has_blocks()
                && !retention.history.keeps(extent.oldest_ms, bytes)
                && !consumers.keeps(extent.oldest_ms, extent.bytes)
        });
        if let Some(&(stream, extent)) = expired.min_by_key(|(_, extent)| extent.oldest_ms) {
            let count = self.remove_block(view, stream, extent, &mut rows)?;
            if extent.oldest_ms > retention.history.until.earliest_ms() {
                metrics::mine().history_dropped.add(count);
                // A history that stays full drops a block for each new one.
                if self.event_state.borrow_mut().full.insert(association) {
                    tracing::info!(%association, "the history has reached historyMaxBytes; dropping its oldest events");
                }
            }
        } else {
            // Only blocks expire, so no event may stay in the tail for long.
            let due_ms = retention
                .history
                .until
                .earliest_ms()
                .min(consumers.until.earliest_ms())
                .max(retention.now_ms - DAY_MS);
            let mut due = Vec::new();
            for (stream, extent) in streams {
                if is_due(view, (stream, &extent), due_ms)? {
                    due.push((stream, extent));
                }
            }
            if due.is_empty() {
                return Ok(false);
            }
            let streams = due.clone();
            rows = uring::compute(move || {
                for (stream, extent) in streams {
                    pack(snapshot.as_ref(), stream, extent, &mut rows)?;
                }
                Ok::<_, StoreError>(rows)
            })
            .await?;
            // Meanwhile the association may have begun to move, or another task may have removed its events.
            for (stream, before) in due {
                let now = stream.extent(self.rows.snapshot().as_ref())?;
                if !self.owns(association) || now.encode() != before.encode() || now.last < before.last {
                    return Ok(true);
                }
            }
        }
        if rows.entries.is_empty() {
            return Ok(false);
        }
        self.write_batch(rows).map_err(|error| self.fenced_by(error))?;
        Ok(true)
    }

    /// Removes the oldest block, or some of its late checksums first. Returns the number of removed events.
    fn remove_block(
        &self,
        view: &dyn View,
        stream: StreamId,
        mut extent: Extent,
        rows: &mut KvBatch,
    ) -> Result<u64, StoreError> {
        let (span, bytes, _) = summary_at(view, (stream, &extent), extent.oldest)?;
        if stream.1 == EventStream::Changes && !self.remove_checksums(view, stream.0, span.last, rows)? {
            return Ok(0);
        }
        rows.delete(stream.summary_key(span.first));
        rows.delete(stream.block_key(span.last));
        let mut next = None;
        view.scan(
            &stream.block_key(span.last + 1),
            &stream.block_key(u64::MAX),
            &mut |key, _| {
                next = Some(number_in(key));
                ControlFlow::Break(())
            },
        )?;
        (extent.oldest, extent.bytes) = match next {
            Some(last) => {
                let (next, _, latest_ms) = summary_at(view, (stream, &extent), last)?;
                extent.oldest_ms = latest_ms;
                (next.first, extent.bytes.saturating_sub(bytes))
            }
            None => (extent.unpacked, 0),
        };
        rows.put(stream.extent_key(), extent.encode());
        Ok(span.last + 1 - span.first)
    }

    /// Removes late checksums that expire with the events up to a sequence. False if more remain.
    fn remove_checksums(
        &self,
        view: &dyn View,
        association: AssociationId,
        until: u64,
        rows: &mut KvBatch,
    ) -> Result<bool, StoreError> {
        let mut state = self.event_state.borrow_mut();
        let first = state.first_checksums.entry(association).or_default();
        let mut is_complete = true;
        view.scan(
            &checksum_key(association, *first),
            &checksum_key(association, u64::MAX),
            &mut |key, value| {
                *first = number_in(key);
                if value
                    .first_chunk()
                    .is_some_and(|last| u64::from_le_bytes(*last) > until)
                {
                    return ControlFlow::Break(());
                }
                is_complete = rows.entries.len() < EVENTS_REMOVED_MAX_COUNT;
                if !is_complete {
                    return ControlFlow::Break(());
                }
                rows.delete(key.to_vec());
                ControlFlow::Continue(())
            },
        )?;
        Ok(is_complete)
    }

    /// Removes all events of an association that is being deleted.
    ///
    /// Otherwise an association that is created with the same key would see them.
    ///
    /// # Errors
    ///
    /// As for [`Committer::tidy_events`].
    pub async fn remove_all_events(&self, association: AssociationId) -> Result<(), StoreError> {
        let nothing = EventRetention {
            now_ms: 0,
            history: EventLimit::NOTHING,
            consumers: EventLimit::NOTHING,
        };
        while self.tidy_events(association, &nothing).await? {
            uring::yield_now().await;
        }
        // Nobody would remove the events again that a crash brings back.
        self.rows.persist().await.map_err(|error| self.fenced_by(error))
    }
}

/// Returns span, bytes and latest time of the block with a number.
fn summary_at(
    view: &dyn View,
    stream: (StreamId, &Extent),
    number: u64,
) -> Result<(Span, u64, i64), StoreError> {
    let mut found = None;
    Summary::read_back(view, stream, number, |summary| {
        found = Some((summary.span, summary.bytes, summary.latest_ms));
        ControlFlow::Break(())
    })?;
    found.ok_or_else(invalid_row)
}

/// Returns true if the tail of a stream fills a block, or begins at `due_ms` or earlier.
fn is_due(view: &dyn View, (stream, extent): (StreamId, &Extent), due_ms: i64) -> Result<bool, StoreError> {
    if extent.tail_count() == 0 {
        return Ok(false);
    }
    let Some(first) = Span::in_tail(view, stream, extent.unpacked)? else {
        return Ok(false);
    };
    if extent.last + 1 >= first.first + CHUNK_MAX_COUNT || first.floor_ms <= due_ms {
        return Ok(true);
    }
    // After a clock that was far ahead, the order time says nothing about the age.
    let mut is_old = false;
    if first.floor_ms == extent.peak_ms {
        Chunk::read_from(view, (stream, extent), extent.unpacked, |chunk| {
            is_old = chunk
                .events()
                .next()
                .transpose()?
                .is_some_and(|event| event.record.time_ms <= due_ms);
            Ok(false)
        })?;
    }
    Ok(is_old)
}

/// Replaces the first rows of a tail by a block of at most a day.
fn pack(view: &dyn View, stream: StreamId, mut extent: Extent, rows: &mut KvBatch) -> Result<(), StoreError> {
    let mut packed: Option<Chunk> = None;
    Chunk::read_from(view, (stream, &extent), extent.unpacked, |next| {
        let block = packed.get_or_insert_with(|| Chunk::new(next.span.first, extent.peak_ms));
        // Lost events leave a gap.
        let is_near =
            next.span.first == block.span.last + 1 && next.span.floor_ms - block.span.floor_ms < DAY_MS;
        if block.count() > 0 && !is_near {
            return Ok(false);
        }
        block.append(&next);
        rows.delete(stream.tail_key(next.span.last));
        Ok(!block.is_full())
    })?;
    let Some(block) = packed else { return Ok(()) };
    let (key, value) = block.block_row(stream);
    let summary_key = stream.summary_key(block.span.first);
    let summary = Summary::encode(&block, key.len() + value.len())?;
    let decoded = Summary::decode(&summary_key, &summary).ok_or_else(invalid_row)?;
    if !extent.has_blocks() {
        (extent.oldest, extent.oldest_ms) = (block.span.first, decoded.latest_ms);
    }
    (extent.unpacked, extent.peak_ms) = (block.span.last + 1, block.span.peak_ms);
    extent.bytes += decoded.bytes;
    rows.put(key, value);
    rows.put(summary_key, summary);
    rows.put(stream.extent_key(), extent.encode());
    Ok(())
}
