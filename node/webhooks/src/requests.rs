//! Requests of users: test a webhook, send a delivery again, and replay events.

use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_files::events::EventCursor;
use filegrid_store::EventLog;
use filegrid_tree::AssociationId;
use futures::channel::oneshot;
use uuid::Uuid;

use super::ReplayFrom;
use super::delivery::{DeliveryState, TestResult};
use super::engine::{Engine, Input};
use super::message::{self, TEST, content_type};
use super::queue::WebhookQueue;
use super::receivers::ReceiverLink;
use super::rows::{StoredDelivery, WebhookKey};
use super::sender::Message;
use super::steps::encode;
use crate::limits::WEBHOOK_TEST_INTERVAL_MS;

/// Request of a user for a webhook.
pub(super) enum UserRequest {
    /// See [`WebhookService::test`](super::WebhookService::test).
    Test {
        reply: oneshot::Sender<Result<TestResult, Error>>,
    },
    /// See [`WebhookService::retry`](super::WebhookService::retry).
    Retry {
        number: u64,
        reply: oneshot::Sender<Result<(), Error>>,
    },
    /// See [`WebhookService::replay`](super::WebhookService::replay).
    Replay {
        from: ReplayFrom,
        reply: oneshot::Sender<Result<(), Error>>,
    },
}

impl Engine {
    /// Serves a request of a user.
    pub(super) fn serve(&mut self, key: WebhookKey, request: UserRequest) {
        self.sync();
        // The client may have disconnected.
        match request {
            UserRequest::Test { reply } => self.test(key, reply),
            UserRequest::Retry { number, reply } => drop(reply.send(self.retry(key, number))),
            UserRequest::Replay { from, reply } => drop(reply.send(self.replay(key, &from))),
        }
    }

    /// Sends a test message, also for a disabled webhook.
    fn test(&mut self, key: WebhookKey, reply: oneshot::Sender<Result<TestResult, Error>>) {
        let (message, receiver) = match self.test_message(key) {
            Ok(prepared) => prepared,
            Err(error) => return drop(reply.send(Err(error))),
        };
        let inputs = self.inputs.clone();
        tokio::spawn(async move {
            let result = receiver.send_test(&message).await.attempt;
            if result.error.is_none() {
                let _ = inputs.send(Input::Reached(key));
            }
            let _ = reply.send(Ok(result));
        });
    }

    fn test_message(&mut self, key: WebhookKey) -> Result<(Message, ReceiverLink), Error> {
        let now_ms = clock::now_ms();
        self.tests
            .retain(|_, tested_ms| (0..WEBHOOK_TEST_INTERVAL_MS).contains(&(now_ms - *tested_ms)));
        let queue = self.queues.get(&key).ok_or_else(|| unusable(key))?;
        if self.tests.contains_key(&key.association) {
            return Err(Error::TooManyRequests {
                detail: "an association can test one webhook a second".to_owned(),
                retry_after: Duration::from_secs(1),
            });
        }
        self.tests.insert(key.association, now_ms);
        let id = format!("test-{}", Uuid::new_v4());
        let webhook = &queue.settings.webhook;
        let message = Message {
            url: webhook.url.clone(),
            content_type: content_type(webhook.format),
            body: message::encode(key.association, &id, TEST, now_ms, serde_json::json!({}))?,
            id,
            secrets: queue.settings.valid_secrets(now_ms),
        };
        Ok((message, queue.receiver.clone()))
    }

    /// Makes a delivery due at once, also a finished one.
    fn retry(&mut self, key: WebhookKey, number: u64) -> Result<(), Error> {
        check_running(self.queues.get(&key).ok_or_else(|| unusable(key))?)?;
        let row = self.rows.get(key, &key.delivery(number))?;
        let row = row.ok_or_else(|| Error::NotFound(format!("the delivery {number} does not exist")))?;
        let mut stored = StoredDelivery::decode(&row)?;
        if stored.delivery.state != DeliveryState::Pending {
            if stored.body.is_none() {
                let event = self.find_event(key, &stored)?.ok_or_else(|| {
                    Error::Conflict(format!(
                        "cannot send the delivery {number} again: its event is no longer stored"
                    ))
                })?;
                stored.body = Some(encode(&event)?);
            }
            stored.delivery.state = DeliveryState::Pending;
            stored.first_attempt_at = None;
            stored.failures = 0;
        }
        stored.delivery.next_attempt_at = Some(clock::now_ms());
        let encoded = stored.encode()?;
        if let Some(queue) = self
            .queues
            .get_mut(&key)
            .filter(|queue| !queue.schedule.is_active(number))
        {
            queue.schedule.retry_now(number);
            self.rows.put(key, key.delivery(number), encoded);
            self.rows.put(key, key.open(number), Vec::new());
            self.changed.insert(key);
            self.make_ready(key);
        }
        Ok(())
    }

    /// Moves a webhook back to an earlier position.
    fn replay(&mut self, key: WebhookKey, from: &ReplayFrom) -> Result<(), Error> {
        let queue = self.queues.get(&key).ok_or_else(|| unusable(key))?;
        check_running(queue)?;
        let mut others = self
            .queues
            .iter()
            .filter(|(other, _)| other.association == key.association);
        if others.any(|(_, queue)| queue.is_replaying() && !queue.is_stopped()) {
            return Err(Error::Conflict(
                "the association has another replay; wait until that has ended".to_owned(),
            ));
        }
        let cursor = match from {
            ReplayFrom::Cursor(cursor) => cursor.clone(),
            ReplayFrom::Since(time_ms) => position_at(&self.events, key.association, *time_ms)?,
        };
        if cursor.sequence > queue.cursor.sequence {
            return Err(Error::Conflict(
                "the webhook has not reached this position yet; it continues without a replay".to_owned(),
            ));
        }
        if let Some(queue) = self.queues.get_mut(&key) {
            queue.progress.replay_end = queue.cursor.sequence;
            queue.cursor = cursor;
            queue.schedule.set_unread(true);
        }
        self.changed.insert(key);
        self.make_ready(key);
        Ok(())
    }
}

fn unusable(key: WebhookKey) -> Error {
    Error::Conflict(format!(
        "this node cannot use the webhook {}; its log has the reason",
        key.id
    ))
}

fn check_running(queue: &WebhookQueue) -> Result<(), Error> {
    match &queue.stopped_reason {
        Some(reason) => Err(Error::Conflict(format!("the webhook is stopped: {reason}"))),
        None => Ok(()),
    }
}

/// Returns the position before the first stored event that is not older than a time.
fn position_at(events: &EventLog, association: AssociationId, time_ms: i64) -> Result<EventCursor, Error> {
    // All events up to `low` are older, and those after `high` are not.
    let (mut low, mut high) = (0, events.last(association)?);
    while low < high {
        let middle = low + (high - low) / 2;
        let next = events.after(association, middle, 1)?.events.pop();
        match next.filter(|event| event.time_ms < time_ms) {
            Some(older) => low = older.sequence,
            None => high = middle,
        }
    }
    let expired = events.after(association, low, 1)?.expired;
    Ok(EventCursor::after(low + expired))
}
