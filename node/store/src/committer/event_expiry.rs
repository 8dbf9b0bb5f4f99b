//! Removes stored events that are too old or too many.

use std::ops::ControlFlow;

use filegrid_base::uring;
use filegrid_tree::{AssociationId, View};

use super::Committer;
use super::events::StoredEvents;
use crate::StoreError;
use crate::event_log::{EventHeader, checksum_key, event_key, oldest_event_key};
use crate::kv::KvBatch;
use crate::limits::EVENTS_REMOVED_MAX_COUNT;

/// Stored events of an association that are too old, or beyond the limit of their size.
#[derive(Debug, Clone, Copy)]
pub struct ExpiredEvents {
    /// UUID of the association.
    pub association: AssociationId,
    /// Time in Unix milliseconds up to which events are too old.
    until_ms: i64,
    /// Value of [`StoredEvent::end_bytes`] below which events are beyond the limit.
    until_bytes: u64,
}

impl ExpiredEvents {
    fn contain(&self, event: &EventHeader) -> bool {
        event.time_ms <= self.until_ms || event.end_bytes < self.until_bytes
    }
}

impl StoredEvents {
    /// Removes late checksums whose events are before a sequence. Returns false if more of them remain.
    fn remove_checksums(
        &mut self,
        view: &dyn View,
        association: AssociationId,
        before: u64,
        rows: &mut KvBatch,
    ) -> Result<bool, StoreError> {
        let from = checksum_key(association, self.first_checksum);
        let mut is_complete = true;
        view.scan(&from, &checksum_key(association, u64::MAX), &mut |key, value| {
            self.first_checksum = key.last_chunk().map_or(0, |version| u64::from_be_bytes(*version));
            if value
                .first_chunk()
                .is_some_and(|last| u64::from_le_bytes(*last) >= before)
            {
                return ControlFlow::Break(());
            }
            is_complete = rows.entries.len() < EVENTS_REMOVED_MAX_COUNT;
            if !is_complete {
                return ControlFlow::Break(());
            }
            rows.delete(key.to_vec());
            ControlFlow::Continue(())
        })?;
        Ok(is_complete)
    }
}

impl Committer {
    /// Returns the events up to a time, and those beyond `max_bytes` of each association.
    ///
    /// Reads no rows, so that it is fast with many associations.
    #[must_use]
    pub fn find_expired_events(&self, until_ms: i64, max_bytes: u64) -> Vec<ExpiredEvents> {
        let stored = self.stored_events.borrow();
        let expired = stored.0.iter().filter_map(|(association, events)| {
            let expired = ExpiredEvents {
                association: *association,
                until_ms,
                until_bytes: events.end_bytes.saturating_sub(max_bytes),
            };
            let oldest = events.oldest.as_ref();
            oldest
                .is_some_and(|oldest| expired.contain(oldest))
                .then_some(expired)
        });
        expired.collect()
    }

    /// Removes some expired events, the oldest first. Returns true if more of them remain.
    ///
    /// # Errors
    ///
    /// The tree cannot be read, or not written, which fences the log.
    pub fn remove_events(&self, expired: &ExpiredEvents) -> Result<bool, StoreError> {
        let association = expired.association;
        let mut stored = self.stored_events.borrow_mut();
        let events = stored.0.get_mut(&association).filter(|_| self.owns(association));
        let Some((events, first)) = events.and_then(|events| {
            let first = events.oldest?.sequence;
            Some((events, first))
        }) else {
            return Ok(false);
        };
        let (mut rows, mut next, mut oldest) = (KvBatch::default(), first, None);
        let (from, to) = (event_key(association, first), event_key(association, u64::MAX));
        let view = self.rows.snapshot();
        view.scan(&from, &to, &mut |key, value| {
            let event = EventHeader::read(key, value);
            if rows.entries.len() >= EVENTS_REMOVED_MAX_COUNT || !expired.contain(&event) {
                oldest = Some(event);
                return ControlFlow::Break(());
            }
            next = event.sequence + 1;
            rows.delete(key.to_vec());
            ControlFlow::Continue(())
        })?;
        if next > first {
            let mut checksums = KvBatch::default();
            if !events.remove_checksums(view.as_ref(), association, next, &mut checksums)? {
                // The events stay, so that another call follows.
                self.write_batch(checksums)
                    .map_err(|error| self.fenced_by(error))?;
                return Ok(true);
            }
            rows.entries.append(&mut checksums.entries);
            rows.put(oldest_event_key(association), next.to_le_bytes().to_vec());
            self.write_batch(rows).map_err(|error| self.fenced_by(error))?;
        }
        events.oldest = oldest;
        Ok(oldest.is_some_and(|oldest| expired.contain(&oldest)))
    }

    /// Removes all events of an association that is being deleted.
    ///
    /// Otherwise an association that is created with the same key would see them.
    ///
    /// # Errors
    ///
    /// As for [`Committer::remove_events`].
    pub async fn remove_all_events(&self, association: AssociationId) -> Result<(), StoreError> {
        let all = ExpiredEvents {
            association,
            until_ms: i64::MAX,
            until_bytes: u64::MAX,
        };
        while self.remove_events(&all)? {
            uring::yield_now().await;
        }
        // Nobody would remove the events again that a crash brings back.
        self.rows.persist().await.map_err(|error| self.fenced_by(error))
    }
}
