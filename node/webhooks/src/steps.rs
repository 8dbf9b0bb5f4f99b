//! Steps of a webhook: reads events, sends deliveries, and notes their results.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::rand;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::metrics::{self, DeliveryOutcome};
use filegrid_common::registry::{Registry, RegistryCommand, WebhookChange};
use filegrid_files::events::{ChecksumState, ClientEvent, EventCursor, checksum_of, next_events};

use super::delivery::{Delivery, DeliveryState};
use super::engine::{Engine, Input};
use super::file_url::add_file_url;
use super::message::{self, MISSED, MissedEvents, content_type};
use super::queue::{POSITION_MAX_BYTES, WebhookQueue};
use super::rows::{StoredDelivery, WebhookKey};
use super::schedule::{NextStep, retry_at};
use super::sender::{Message, SendResult};
use crate::limits::{WEBHOOK_CHECKSUM_TIMEOUT_MS, WEBHOOK_DELIVERIES_MAX_COUNT, WEBHOOK_EVENT_MAX_BYTES};

/// Steps of one webhook before others take their turns.
const STEPS_MAX_COUNT: usize = 16;
/// Time after which a turn ends early. Some steps are slow, for example those with many patterns.
const TURN_TIMEOUT: Duration = Duration::from_millis(1);
/// Pause after an error of this node.
const ERROR_PAUSE_MS: i64 = 1000;
/// Shortest and longest pause between two checks for a missing SHA-256.
const CHECKSUM_PAUSES_MS: (i64, i64) = (200, 30_000);
/// Pause before the registry is asked again to disable a webhook.
const DISABLE_RETRY: Duration = Duration::from_secs(5);
/// Status of a receiver that wants no more messages.
const GONE: u16 = 410;

impl Engine {
    /// Lets a webhook do its next steps.
    pub(super) fn advance(&mut self, key: WebhookKey) {
        let end = clock::monotonic() + TURN_TIMEOUT;
        for _ in 0..STEPS_MAX_COUNT {
            let now_ms = clock::now_ms();
            let is_blocked = self.is_cut_off || self.rows.is_full(key);
            let Some(queue) = self.queues.get_mut(&key).filter(|queue| !queue.is_stopped()) else {
                return;
            };
            if is_blocked {
                self.timers.insert((now_ms + ERROR_PAUSE_MS, key));
                return;
            }
            let done = match queue.schedule.next(now_ms) {
                NextStep::Wait => return,
                NextStep::WaitUntil(time_ms) => {
                    self.timers.insert((time_ms, key));
                    return;
                }
                NextStep::Read(max) => self.read(key, max, now_ms),
                NextStep::Send(number) => self.send(key, number, now_ms),
            };
            if done.is_err() {
                self.log(done);
                if let Some(queue) = self.queues.get_mut(&key) {
                    queue.schedule.pause_until(now_ms + ERROR_PAUSE_MS);
                }
            }
            if clock::monotonic() >= end {
                break;
            }
        }
        self.make_ready(key);
    }

    /// Reads further events, and creates their deliveries.
    fn read(&mut self, key: WebhookKey, max: usize, now_ms: i64) -> Result<(), Error> {
        let Some(queue) = self.queues.get(&key) else {
            return Ok(());
        };
        let (association, filter) = (key.association, &queue.settings.filter);
        let batch = next_events(&self.events, association, filter, &queue.cursor, max)?;
        let has_deliveries = !batch.events.is_empty() || batch.expired.is_some();
        if let Some((first, last)) = batch.expired {
            self.add_missed(key, first, last, now_ms)?;
        }
        for event in batch.events {
            self.add_event(key, event, now_ms)?;
        }
        if let Some(queue) = self.queues.get_mut(&key) {
            queue.cursor = batch.cursor;
            queue.schedule.set_unread(!batch.is_at_end);
        }
        if has_deliveries {
            self.changed.insert(key);
        } else {
            self.moved.insert(key);
        }
        Ok(())
    }

    /// Creates the delivery of an event.
    fn add_event(&mut self, key: WebhookKey, event: ClientEvent, now_ms: i64) -> Result<(), Error> {
        let body = encode(&event)?;
        let known = self.queues.get(&key).map(|queue| &queue.settings.webhook);
        let is_unhashed = event.data.checksum.is_none()
            && known.is_some_and(|webhook| webhook.checksum)
            && checksum_of(&self.events, key.association, &event)? == ChecksumState::Pending;
        let Some(queue) = self.queues.get_mut(&key) else {
            return Ok(());
        };
        // After this nothing may fail before the delivery is added, or the event would be lost.
        let position = std::mem::replace(&mut queue.cursor, event.cursor.clone());
        if body.len() > WEBHOOK_EVENT_MAX_BYTES {
            // All files in a moved directory have its sequence, which is reported once.
            let is_new = std::mem::replace(&mut queue.missed, event.sequence) != event.sequence;
            return if is_new {
                self.add_missed(key, event.sequence, event.sequence, now_ms)
            } else {
                Ok(())
            };
        }
        let path = Some(event.data.path.clone());
        let mut stored = new_delivery(event.id.clone(), event.r#type, path, now_ms, body);
        stored.unhashed_since = is_unhashed.then_some(now_ms);
        stored.position = Some(position.to_string()).filter(|position| position.len() <= POSITION_MAX_BYTES);
        if is_unhashed {
            queue.keep_unhashed(queue.progress.next, event);
        }
        self.add(key, stored)
    }

    /// Creates a message that tells which events the webhook does not get.
    fn add_missed(&mut self, key: WebhookKey, first: u64, last: u64, now_ms: i64) -> Result<(), Error> {
        let id = format!("missed-{first}-{last}");
        let data = MissedEvents { first, last };
        let body = message::encode(key.association, &id, MISSED, now_ms, data)?;
        self.add(key, new_delivery(id, MISSED, None, now_ms, body))
    }

    /// Creates the deliveries of new events without a sequence, for the webhooks that name their types.
    pub(super) fn add_notices(&mut self) {
        let (notices, position) = self.events.notices_after(self.notice_position);
        self.notice_position = position;
        if !notices.is_empty() {
            // A user may just have created a webhook.
            self.sync();
        }
        for notice in notices {
            let association = notice.association;
            let is_receiver = |(key, queue): &(&WebhookKey, &WebhookQueue)| {
                key.association == association
                    && !queue.is_stopped()
                    && queue.settings.filter.shows_notice(&notice)
            };
            let receivers: Vec<_> = self
                .queues
                .iter()
                .filter(is_receiver)
                .map(|(key, _)| *key)
                .collect();
            for key in receivers {
                let (id, kind, time_ms) = (notice.id.clone(), notice.kind, notice.time_ms);
                let body = message::encode(association, &id, kind, time_ms, &notice.data);
                let added = body.and_then(|body| self.add(key, new_delivery(id, kind, None, time_ms, body)));
                self.log(added);
                self.changed.insert(key);
                self.make_ready(key);
            }
        }
    }

    /// Stores a new delivery, and removes the oldest one if there are too many.
    fn add(&mut self, key: WebhookKey, mut stored: StoredDelivery) -> Result<(), Error> {
        let Some(queue) = self.queues.get_mut(&key) else {
            return Ok(());
        };
        let number = queue.progress.next;
        let body_bytes = stored.body_bytes();
        stored.delivery.id = number.to_string();
        self.rows.put(key, key.delivery(number), stored.encode()?);
        self.rows.put(key, key.open(number), Vec::new());
        queue.progress.next += 1;
        queue.schedule.add(number);
        queue.grow(body_bytes);
        if let Some(oldest) = number.checked_sub(WEBHOOK_DELIVERIES_MAX_COUNT)
            && !queue.schedule.has(oldest)
        {
            self.rows.remove(key, key.delivery(oldest))?;
        }
        Ok(())
    }

    /// Sends a delivery, which the schedule has in flight already.
    fn send(&mut self, key: WebhookKey, number: u64, now_ms: i64) -> Result<(), Error> {
        let prepared = self.prepare(key, number, now_ms);
        let Some(queue) = self.queues.get_mut(&key) else {
            return Ok(());
        };
        let (stored, message) = match prepared {
            Ok(Some(prepared)) => prepared,
            Ok(None) => return Ok(()),
            Err(error) => {
                queue.schedule.postpone(number, now_ms + ERROR_PAUSE_MS);
                return Err(error);
            }
        };
        let (receiver, inputs) = (queue.receiver.clone(), self.inputs.clone());
        self.active_count += 1;
        tokio::spawn(async move {
            let result = receiver.send(&message).await;
            let stored = Box::new(stored);
            let _ = inputs.send(Input::Sent {
                key,
                number,
                stored,
                result,
            });
        });
        Ok(())
    }

    /// Returns a delivery with its message; `None` if it is not to be sent now.
    fn prepare(
        &mut self,
        key: WebhookKey,
        number: u64,
        now_ms: i64,
    ) -> Result<Option<(StoredDelivery, Message)>, Error> {
        let row = self.rows.get(key, &key.delivery(number))?;
        let stored = row.map(|row| StoredDelivery::decode(&row)).transpose();
        let Some(queue) = self.queues.get_mut(&key) else {
            return Ok(None);
        };
        let mut stored = match stored {
            Ok(Some(stored)) if stored.delivery.state == DeliveryState::Pending => stored,
            // After a crash the mark of a finished delivery may remain. A damaged row cannot be sent.
            other => {
                queue.schedule.remove(number);
                queue.shrink(0);
                self.rows.remove(key, key.open(number))?;
                self.log(other.map(drop));
                return Ok(None);
            }
        };
        if let Some(since_ms) = stored.unhashed_since {
            // The clock may have been set back since then.
            let waited_ms = now_ms.saturating_sub(since_ms).saturating_abs();
            if waited_ms < WEBHOOK_CHECKSUM_TIMEOUT_MS && !self.add_checksum(key, number, &mut stored)? {
                if let Some(queue) = self.queues.get_mut(&key) {
                    // Thousands of events may wait, so the checks of each become rarer.
                    let (min_ms, max_ms) = CHECKSUM_PAUSES_MS;
                    let pause_ms = (waited_ms / 4).clamp(min_ms, max_ms);
                    queue.schedule.postpone(number, now_ms + pause_ms);
                }
                return Ok(None);
            }
            stored.unhashed_since = None;
        }
        let Some(queue) = self.queues.get_mut(&key) else {
            return Ok(None);
        };
        queue.unhashed.remove(&number);
        stored.begin_attempt(now_ms, queue.progress.resumed_at);
        let (settings, delivery) = (&queue.settings, &stored.delivery);
        let event = stored.body.clone().unwrap_or_default();
        let (webhook, external_url) = (&settings.webhook, self.external_url.as_deref());
        let body = add_file_url(event, webhook, delivery, &self.secrets, external_url, now_ms);
        let message = Message {
            url: settings.webhook.url.clone(),
            id: delivery.event_id.clone(),
            content_type: content_type(settings.webhook.format),
            body,
            secrets: settings.valid_secrets(now_ms),
        };
        Ok(Some((stored, message)))
    }

    /// Adds the SHA-256 to the event of a delivery. Returns false if it is not computed yet.
    fn add_checksum(
        &mut self,
        key: WebhookKey,
        number: u64,
        stored: &mut StoredDelivery,
    ) -> Result<bool, Error> {
        let Some(queue) = self.queues.get_mut(&key) else {
            return Ok(false);
        };
        // After a restart the event is read once more.
        let event = match queue.unhashed.remove(&number) {
            Some(event) => Some(event),
            None => self.find_event(key, stored)?,
        };
        let Some(mut event) = event else {
            return Ok(true);
        };
        match checksum_of(&self.events, key.association, &event)? {
            ChecksumState::Known(checksum) => {
                event.set_checksum(checksum);
                stored.body = Some(encode(&event)?);
                Ok(true)
            }
            // The file has changed again, so its event stays without a checksum.
            ChecksumState::Gone => Ok(true),
            ChecksumState::Pending => {
                if let Some(queue) = self.queues.get_mut(&key) {
                    queue.keep_unhashed(number, event);
                }
                Ok(false)
            }
        }
    }

    /// Reads the event of a delivery again; `None` if it is no longer stored or no longer visible.
    pub(super) fn find_event(
        &self,
        key: WebhookKey,
        stored: &StoredDelivery,
    ) -> Result<Option<ClientEvent>, Error> {
        let (Some(queue), Some(position)) = (self.queues.get(&key), &stored.position) else {
            return Ok(None);
        };
        let mut cursor: EventCursor = position.parse()?;
        // The event is the next one that the webhook sees. Several reads may be needed to pass hidden ones.
        for _ in 0..STEPS_MAX_COUNT {
            let filter = &queue.settings.filter;
            let batch = next_events(&self.events, key.association, filter, &cursor, 1)?;
            if let Some(event) = batch.events.into_iter().next() {
                return Ok(Some(event).filter(|event| event.id == stored.delivery.event_id));
            }
            if batch.is_at_end || batch.expired.is_some() {
                break;
            }
            cursor = batch.cursor;
        }
        Ok(None)
    }

    /// Notes the result of a request.
    pub(super) fn finish(
        &mut self,
        key: WebhookKey,
        number: u64,
        mut stored: StoredDelivery,
        SendResult {
            url,
            attempt,
            wait_ms,
        }: SendResult,
    ) -> Result<(), Error> {
        // The webhook may have been deleted, or may have moved to another node and back.
        let Some(queue) = self
            .queues
            .get_mut(&key)
            .filter(|queue| queue.schedule.is_active(number))
        else {
            return Ok(());
        };
        let now_ms = clock::now_ms();
        let (status, error) = (attempt.status, attempt.error.clone());
        stored.delivery.add_attempt(attempt);
        let outcome = if error.is_some() && url != queue.settings.webhook.url {
            // The failure of a former receiver says nothing about the present one.
            stored.delivery.next_attempt_at = Some(now_ms);
            queue.schedule.postpone(number, now_ms);
            DeliveryOutcome::Retried
        } else if let Some(error) = error {
            let jitter = random();
            stored.failures += 1;
            let first_ms = stored.first_attempt_at.unwrap_or(now_ms);
            let retry_ms = retry_at(first_ms, now_ms, stored.failures, wait_ms, jitter);
            let is_gone = status == Some(GONE);
            // A webhook that is enabled again continues with this delivery.
            let retry_ms = if is_gone { Some(now_ms) } else { retry_ms };
            stored.delivery.next_attempt_at = retry_ms;
            queue.schedule.failed(number, now_ms, retry_ms, wait_ms, jitter);
            let is_hopeless = queue.progress.failed(now_ms, error);
            if is_gone {
                self.disable(key, "the receiver has answered 410 (Gone)");
            } else if is_hopeless {
                self.disable(key, "all requests have failed for five days");
            }
            match retry_ms {
                Some(_) => DeliveryOutcome::Retried,
                None => DeliveryOutcome::Failed,
            }
        } else {
            queue.schedule.succeeded(number, now_ms);
            queue.progress.succeeded();
            DeliveryOutcome::Delivered
        };
        metrics::note_delivery(outcome);
        self.changed.insert(key);
        self.store_result(key, number, stored, outcome)
    }

    fn store_result(
        &mut self,
        key: WebhookKey,
        number: u64,
        mut stored: StoredDelivery,
        outcome: DeliveryOutcome,
    ) -> Result<(), Error> {
        let body_bytes = stored.body_bytes();
        match outcome {
            DeliveryOutcome::Retried => {
                self.rows.put(key, key.delivery(number), stored.encode()?);
                return Ok(());
            }
            DeliveryOutcome::Delivered => {
                stored.delivery.state = DeliveryState::Delivered;
                stored.delivery.next_attempt_at = None;
                stored.body = stored.body.filter(|_| stored.position.is_none());
            }
            DeliveryOutcome::Failed => stored.delivery.state = DeliveryState::Failed,
        }
        self.rows.remove(key, key.open(number))?;
        let next = self.queues.get_mut(&key).map_or(0, |queue| {
            queue.shrink(body_bytes);
            queue.progress.next
        });
        if number + WEBHOOK_DELIVERIES_MAX_COUNT < next {
            return self.rows.remove(key, key.delivery(number));
        }
        self.rows.put(key, key.delivery(number), stored.encode()?);
        Ok(())
    }

    /// Disables a webhook in the registry, as soon as the metadata cluster is available.
    fn disable(&mut self, key: WebhookKey, reason: &'static str) {
        let Some(queue) = self.queues.get_mut(&key).filter(|queue| !queue.is_disabling) else {
            return;
        };
        queue.is_disabling = true;
        tracing::info!(association = %key.association, webhook = %key.id, reason, "disabling a webhook");
        let (registrar, inputs) = (Arc::clone(&self.registrar), self.inputs.clone());
        let (node, webhook) = (self.node, Arc::clone(&queue.settings.webhook));
        // Meanwhile a user may have given it another URL, or it may have moved to another node.
        let is_unchanged = move |registry: &Registry| {
            registry.is_home_node(key.association, node)
                && registry.webhook(key.association, key.id) == Some(&webhook)
        };
        tokio::spawn(async move {
            while is_unchanged(&registrar.current()) {
                let command = RegistryCommand::UpdateWebhook {
                    association: key.association,
                    id: key.id,
                    change: WebhookChange {
                        enabled: Some(false),
                        disabled_reason: Some(reason.to_owned()),
                        ..WebhookChange::default()
                    },
                };
                match registrar.submit(command).await {
                    Ok(_) | Err(Error::NotFound(_)) => break,
                    Err(error) => tracing::debug!(%error, webhook = %key.id, "cannot disable a webhook yet"),
                }
                tokio::time::sleep(DISABLE_RETRY).await;
            }
            let _ = inputs.send(Input::Disabled(key));
        });
    }
}

fn new_delivery(
    event_id: String,
    event_type: &str,
    path: Option<String>,
    now_ms: i64,
    body: String,
) -> StoredDelivery {
    StoredDelivery {
        delivery: Delivery {
            id: String::new(),
            event_id,
            event_type: event_type.to_owned(),
            path,
            state: DeliveryState::Pending,
            created_at: now_ms,
            next_attempt_at: Some(now_ms),
            attempts: Vec::new(),
        },
        position: None,
        body: Some(body),
        first_attempt_at: None,
        failures: 0,
        unhashed_since: None,
    }
}

/// Returns an event as JSON, in the form that the receiver gets.
pub(super) fn encode(event: &ClientEvent) -> Result<String, Error> {
    serde_json::to_string(event).map_err(|error| Error::Internal(error.to_string()))
}

/// Returns a random number, or 0 if the system has none.
fn random() -> u16 {
    let mut bytes = [0; 2];
    let _ = rand::fill(&mut bytes);
    u16::from_le_bytes(bytes)
}
