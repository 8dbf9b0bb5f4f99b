//! Stored state of the webhooks, in rows of the local tree.
//!
//! # Layout
//!
//! Keys begin with `w`, a letter, the association (16 bytes) and the ID of the webhook (16). The position is written
//! last, so it never passes an event without a delivery.
//!
//! | letter | then | value |
//! |---|---|---|
//! | `d` | number of the delivery (8 bytes, big endian) | state (`p`, `d` or `f`), and the [`StoredDelivery`] as JSON |
//! | `o` | number of a delivery that is not finished | empty |
//! | `p` | | the [`Progress`] as JSON |

use std::ops::ControlFlow;

use filegrid_base::error::Error;
use filegrid_jobs::JobKey;
use filegrid_jobs::rows::{decode, keys_between, read};
use filegrid_store::Consumer;
use filegrid_tree::View;
use serde::{Deserialize, Serialize};

use super::delivery::{Delivery, DeliveryState};
use super::origin::{EventRights, Origin};
use super::progress::Progress;
use crate::limits::WEBHOOK_DELIVERIES_MAX_COUNT;

/// Deliveries that a list reads in one step: less than a millisecond.
const LIST_STEP_COUNT: u64 = 50;

/// Returns the key of a delivery.
pub(super) fn delivery_key(key: JobKey, number: u64) -> Vec<u8> {
    key.row(Consumer::Delivery, &number.to_be_bytes())
}

/// Returns the key of the mark of an unfinished delivery.
pub(super) fn open_key(key: JobKey, number: u64) -> Vec<u8> {
    key.row(Consumer::OpenDelivery, &number.to_be_bytes())
}

/// Returns the key of the progress.
pub(super) fn progress_key(key: JobKey) -> Vec<u8> {
    key.row(Consumer::WebhookProgress, &[])
}

/// A delivery with everything that further attempts need.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredDelivery {
    pub delivery: Delivery,
    /// Position before the event; `None` for a message of the server itself, and if it is too long.
    pub position: Option<String>,
    /// The event as JSON; `None` once it is delivered, if it can be read again.
    pub body: Option<String>,
    /// Time of the first attempt, in Unix milliseconds.
    pub first_attempt_at: Option<i64>,
    /// Number of failed attempts.
    pub failures: usize,
    /// Time since which it waits for the SHA-256 of the file.
    pub unhashed_since: Option<i64>,
    /// Origin of its events; `None` in the rows of 0.2.0.
    #[serde(default)]
    pub origin: Option<Origin>,
}

impl StoredDelivery {
    /// Returns the origin of its events.
    pub(super) fn origin(&self) -> Origin {
        self.origin.unwrap_or(Origin {
            time_ms: self.delivery.created_at,
            needs_history: false,
        })
    }

    /// Encodes the row. Its first byte is enough to find deliveries by their state.
    pub(super) fn encode(&self) -> Result<Vec<u8>, Error> {
        let mut bytes = vec![state_byte(self.delivery.state)];
        serde_json::to_writer(&mut bytes, self).map_err(|error| Error::Internal(error.to_string()))?;
        Ok(bytes)
    }

    /// Returns the length of the event.
    pub(super) fn body_bytes(&self) -> usize {
        self.body.as_ref().map_or(0, String::len)
    }

    /// Notes that an attempt begins.
    ///
    /// `resumed_at` is the time of the webhook's last new beginning. The time before does not count, because nothing
    /// was sent while the webhook was disabled, or while the node was down.
    pub(super) fn begin_attempt(&mut self, now_ms: i64, resumed_at: i64) {
        // The clock may have been set back since the first attempt.
        let is_valid = |first_ms: &i64| (resumed_at..=now_ms).contains(first_ms);
        if self.first_attempt_at.filter(is_valid).is_none() {
            self.first_attempt_at = Some(now_ms);
            self.failures = 0;
        }
    }

    /// Decodes such a row.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Error> {
        decode(bytes.get(1..).unwrap_or_default())
    }
}

fn state_byte(state: DeliveryState) -> u8 {
    match state {
        DeliveryState::Pending => b'p',
        DeliveryState::Delivered => b'd',
        DeliveryState::Failed => b'f',
    }
}

/// Reads the progress of a webhook; `None` if it has none yet.
pub(super) fn read_progress(view: &dyn View, key: JobKey) -> Result<Option<Progress>, Error> {
    read(view, &progress_key(key))
}

/// Reads the numbers of the unfinished deliveries of a webhook.
pub(super) fn read_open(view: &dyn View, key: JobKey) -> Result<Vec<u64>, Error> {
    let rows = keys_between(view, &open_key(key, 0), &open_key(key, u64::MAX), usize::MAX)?;
    Ok(rows.iter().filter_map(|row| number_of(row)).collect())
}

/// Reads the time at which a delivery was created; `None` if it is not written yet, or damaged.
pub(super) fn read_created_at(view: &dyn View, key: JobKey, number: u64) -> Result<Option<i64>, Error> {
    let mut stored = None;
    view.get(&delivery_key(key, number), &mut |row| {
        stored = StoredDelivery::decode(row).ok()
    })?;
    Ok(stored.map(|stored| stored.delivery.created_at))
}

/// Page of deliveries, newest first, which is read in steps.
pub(super) struct DeliveryReader {
    state: Option<u8>,
    rights: EventRights,
    /// Number of the oldest delivery that is kept.
    first: u64,
    /// Deliveries from this number on were read.
    end: u64,
    max_count: usize,
    /// Deliveries that were found.
    pub items: Vec<Delivery>,
    /// Number before which the next page begins; `None` if there is none.
    pub next: Option<u64>,
}

impl DeliveryReader {
    /// Creates a page of at most `max_count` deliveries before number `end`.
    pub(super) fn new(
        view: &dyn View,
        key: JobKey,
        (state, rights): (Option<DeliveryState>, EventRights),
        end: u64,
        max_count: usize,
    ) -> Result<Self, Error> {
        let next = read_progress(view, key)?.map_or(0, |progress| progress.next);
        Ok(Self {
            state: state.map(state_byte),
            rights,
            first: next.saturating_sub(WEBHOOK_DELIVERIES_MAX_COUNT),
            end: end.min(next),
            max_count,
            items: Vec::new(),
            next: None,
        })
    }

    /// Reads some further rows. Returns false once the page is complete.
    pub(super) fn read(&mut self, view: &dyn View, key: JobKey) -> Result<bool, Error> {
        let begin = self.end.saturating_sub(LIST_STEP_COUNT).max(self.first);
        if begin >= self.end {
            return Ok(false);
        }
        let mut rows = Vec::new();
        view.scan(
            &delivery_key(key, begin),
            &delivery_key(key, self.end),
            &mut |key, value| {
                if self.state.is_none() || self.state == value.first().copied() {
                    rows.push((number_of(key), value.to_vec()));
                }
                ControlFlow::Continue(())
            },
        )?;
        for (number, row) in rows.into_iter().rev() {
            let stored = StoredDelivery::decode(&row)?;
            if !self.rights.allow(stored.origin()) {
                continue;
            }
            if self.items.len() >= self.max_count {
                self.next = number.map(|number| number + 1);
                return Ok(false);
            }
            self.items.push(stored.delivery);
        }
        self.end = begin;
        Ok(true)
    }
}

/// Returns at most `max` keys of the finished deliveries that were created before a time, oldest first.
pub(super) fn expired(
    view: &dyn View,
    key: JobKey,
    before_ms: i64,
    max: usize,
) -> Result<Vec<Vec<u8>>, Error> {
    let mut expired = Vec::new();
    view.scan(
        &delivery_key(key, 0),
        &delivery_key(key, u64::MAX),
        &mut |key, value| {
            let stored = StoredDelivery::decode(value);
            let is_kept = stored.is_ok_and(|stored| stored.delivery.created_at >= before_ms);
            if is_kept || expired.len() >= max {
                return ControlFlow::Break(());
            }
            if value.first() != Some(&state_byte(DeliveryState::Pending)) {
                expired.push(key.to_vec());
            }
            ControlFlow::Continue(())
        },
    )?;
    Ok(expired)
}

fn number_of(row: &[u8]) -> Option<u64> {
    row.last_chunk().map(|bytes| u64::from_be_bytes(*bytes))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use filegrid_jobs::rows::stored_keys;
    use filegrid_store::kv::{KvBatch, KvStore as _, MemoryStore};
    use filegrid_tree::AssociationId;
    use uuid::Uuid;

    use super::*;

    fn key(id: u128) -> JobKey {
        JobKey {
            association: AssociationId::from_u128(1),
            id: Uuid::from_u128(id),
        }
    }

    fn delivery(number: u64, state: DeliveryState) -> StoredDelivery {
        StoredDelivery {
            delivery: Delivery {
                id: number.to_string(),
                event_id: format!("1-0-{number}-0"),
                event_type: "file.created".to_owned(),
                path: Some("/a".to_owned()),
                state,
                created_at: i64::try_from(number).unwrap(),
                next_attempt_at: None,
                attempts: Vec::new(),
            },
            position: None,
            body: None,
            first_attempt_at: None,
            failures: 0,
            unhashed_since: None,
            origin: None,
        }
    }

    /// Stores 1000 deliveries, of which every hundredth has failed and every second other is pending.
    fn store() -> MemoryStore {
        let (store, mut batch) = (MemoryStore::default(), KvBatch::default());
        for number in 0..1000 {
            let state = match number {
                _ if number % 100 == 0 => DeliveryState::Failed,
                _ if number % 2 == 0 => DeliveryState::Pending,
                _ => DeliveryState::Delivered,
            };
            batch.put(
                delivery_key(key(1), number),
                delivery(number, state).encode().unwrap(),
            );
            if state == DeliveryState::Pending {
                batch.put(open_key(key(1), number), Vec::new());
            }
        }
        let progress = Progress {
            cursor: "5".to_owned(),
            activity: None,
            next: 1000,
            unfinished: 490,
            delayed_by: None,
            failing_since: None,
            failed_at: 0,
            last_error: String::new(),
            replay_end: 0,
            resumed_at: 0,
            digest: crate::mail::Digest::default(),
            mailed_at: None,
            refusal: String::new(),
        };
        batch.put(progress_key(key(1)), serde_json::to_vec(&progress).unwrap());
        batch.put(
            delivery_key(key(2), 3),
            delivery(3, DeliveryState::Failed).encode().unwrap(),
        );
        store.write(batch).unwrap();
        store
    }

    #[test]
    fn time_without_attempts_does_not_use_up_the_retries() {
        let mut stored = delivery(1, DeliveryState::Pending);
        stored.begin_attempt(1000, 0);
        stored.failures = 9;
        stored.begin_attempt(2000, 500);
        assert_eq!((stored.first_attempt_at, stored.failures), (Some(1000), 9));
        stored.begin_attempt(3000, 2500);
        assert_eq!((stored.first_attempt_at, stored.failures), (Some(3000), 0));
        stored.begin_attempt(10, 0);
        assert_eq!(stored.first_attempt_at, Some(10));
    }

    #[test]
    fn deliveries_are_listed_in_pages() {
        let view = store().snapshot();
        let list = |id: u128, state, end, max_count| {
            let wanted = (state, EventRights::ALL);
            let mut reader = DeliveryReader::new(view.as_ref(), key(id), wanted, end, max_count).unwrap();
            while reader.read(view.as_ref(), key(id)).unwrap() {}
            (reader.items, reader.next)
        };
        let (mut end, mut ids) = (Some(u64::MAX), Vec::new());
        while let Some(before) = end {
            let (page, next) = list(1, Some(DeliveryState::Failed), before, 3);
            assert!(page.len() <= 3);
            ids.extend(
                page.into_iter()
                    .map(|delivery| delivery.id.parse::<u64>().unwrap()),
            );
            end = next;
        }
        assert_eq!(ids, (0..10).rev().map(|number| number * 100).collect::<Vec<_>>());
        let (page, next) = list(1, None, u64::MAX, 1000);
        assert_eq!((page.len(), next), (1000, None));
        assert_eq!(list(3, None, u64::MAX, 10), (Vec::new(), None));
    }

    #[test]
    fn only_finished_deliveries_expire() {
        let view = store().snapshot();
        let numbers = |max| {
            let expired = expired(view.as_ref(), key(1), 10, max).unwrap();
            let numbers = expired.iter().map(|row| number_of(row).unwrap());
            numbers.collect::<Vec<_>>()
        };
        assert_eq!(numbers(100), [0, 1, 3, 5, 7, 9]);
        assert_eq!(numbers(2), [0, 1]);
    }

    #[test]
    fn all_rows_of_a_webhook_are_found() {
        let view = store().snapshot();
        assert_eq!(read_open(view.as_ref(), key(1)).unwrap().len(), 490);
        assert_eq!(read_progress(view.as_ref(), key(1)).unwrap().unwrap().next, 1000);
        assert_eq!(read_progress(view.as_ref(), key(2)).unwrap(), None);
        let stored = |consumer| stored_keys(view.as_ref(), consumer).unwrap();
        assert_eq!(stored(Consumer::Delivery), BTreeSet::from([key(1), key(2)]));
        assert_eq!(stored(Consumer::WebhookProgress), BTreeSet::from([key(1)]));
        assert_eq!(read_created_at(view.as_ref(), key(2), 3).unwrap(), Some(3));
    }

    #[test]
    fn the_progress_is_written_last() {
        // A row buffer writes in the order of the keys.
        assert!(delivery_key(key(1), u64::MAX).max(open_key(key(1), u64::MAX)) < progress_key(key(1)));
    }
}
