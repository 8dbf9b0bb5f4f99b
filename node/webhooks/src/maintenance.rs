//! Periodic work on the state of all webhooks: measures their lag, and removes old rows.

use filegrid_base::error::Error;
use filegrid_base::metrics::WebhookHealth;

use super::engine::Engine;
use super::queue::WebhookQueue;
use super::rows::{self, StoredDelivery};
use crate::limits::WEBHOOK_DELIVERIES_MAX_AGE_MS;

/// Rows that are removed at a tick: some milliseconds. More would delay deliveries.
const REMOVED_ROWS_MAX_COUNT: usize = 1000;

impl Engine {
    /// Reports the greatest lag of a webhook, in events and in time.
    pub(super) fn measure(&self, now_ms: i64) -> Result<(), Error> {
        let mut health = WebhookHealth::default();
        let is_measured = |queue: &WebhookQueue| !queue.is_stopped() && !queue.schedule.is_idle();
        for (key, queue) in self.queues.iter().filter(|(_, queue)| is_measured(queue)) {
            let association = key.association;
            let position = queue.cursor.sequence;
            let lag = self.events.last(association)?.saturating_sub(position);
            health.lag_events = health.lag_events.max(lag);
            let oldest = match queue.schedule.oldest() {
                Some(number) => {
                    let row = self.rows.get(*key, &key.delivery(number))?;
                    let stored = row.and_then(|row| StoredDelivery::decode(&row).ok());
                    stored.map(|stored| stored.delivery.created_at)
                }
                None if lag > 0 => {
                    let unread = self.events.after(association, position, 1)?.events;
                    unread.first().map(|event| event.time_ms)
                }
                None => None,
            };
            let age_ms = oldest.map_or(0, |oldest_ms| now_ms.saturating_sub(oldest_ms));
            health.lag_ms = health.lag_ms.max(u64::try_from(age_ms).unwrap_or(0));
        }
        self.health.note_webhooks(health);
        Ok(())
    }

    /// Begins to look at the rows of all webhooks, and tries again to use those that have failed.
    pub(super) fn begin_cleaning(&mut self) -> Result<(), Error> {
        self.unusable.clear();
        self.registry_version = None;
        let mut stored = rows::stored_webhooks(self.events.view().as_ref())?;
        self.uncleaned.append(&mut stored);
        Ok(())
    }

    /// Removes expired deliveries of a webhook, or the rows of a deleted one.
    pub(super) fn clean(&mut self, now_ms: i64) -> Result<(), Error> {
        let Some(key) = self.uncleaned.first().copied() else {
            return Ok(());
        };
        if self.rows.is_full(key) {
            return Ok(());
        }
        let (view, registry) = (self.events.view(), self.registrar.current());
        let max = REMOVED_ROWS_MAX_COUNT;
        let removed = if registry.webhook(key.association, key.id).is_some() {
            rows::expired(view.as_ref(), key, now_ms - WEBHOOK_DELIVERIES_MAX_AGE_MS, max)?
        } else {
            rows::rows_of(view.as_ref(), key, max)?
        };
        if removed.len() < max {
            self.uncleaned.remove(&key);
        }
        for row in removed {
            self.rows.remove(key, row)?;
        }
        Ok(())
    }
}
