//! Deliveries of events, as clients see them.

use std::str::FromStr;

use filegrid_base::error::Error;
use serde::{Deserialize, Serialize};

/// Attempts that a delivery remembers: all regular ones.
const ATTEMPTS_MAX_COUNT: usize = 10;

/// State of a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DeliveryState {
    /// The receiver has not accepted it yet.
    Pending,
    /// The receiver has accepted it.
    Delivered,
    /// The receiver has not accepted it in time.
    Failed,
}

impl FromStr for DeliveryState {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        match text {
            "pending" => Ok(Self::Pending),
            "delivered" => Ok(Self::Delivered),
            "failed" => Ok(Self::Failed),
            _ => Err(Error::BadRequest(format!(
                "state: {text:?} is none; expected pending, delivered or failed"
            ))),
        }
    }
}

/// An attempt to send an event. Times are Unix milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeliveryAttempt {
    /// Time of the request.
    pub sent_at: i64,
    /// Time until the response or the error.
    pub duration_ms: u64,
    /// HTTP status; `None` without a response.
    pub status: Option<u16>,
    /// First kilobyte of the response's body.
    pub reply: String,
    /// Reason of a failure; `None` after a success.
    pub error: Option<String>,
}

/// Result of a test, which is a single attempt.
pub type TestResult = DeliveryAttempt;

/// An event for a webhook, with the attempts to deliver it. Times are Unix milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Delivery {
    /// ID in the webhook.
    pub id: String,
    /// ID of the event.
    pub event_id: String,
    /// Type of the event.
    #[serde(rename = "type")]
    pub event_type: String,
    /// Path of the file or directory, below the root of the webhook.
    pub path: Option<String>,
    /// Result so far.
    pub state: DeliveryState,
    /// Time at which the webhook has reached the event.
    pub created_at: i64,
    /// Time of the next attempt. It may be earlier, for example after another delivery has succeeded.
    pub next_attempt_at: Option<i64>,
    /// Latest attempts, oldest first.
    pub attempts: Vec<DeliveryAttempt>,
}

impl Delivery {
    /// Adds an attempt. Forgets the oldest if there are too many.
    pub(super) fn add_attempt(&mut self, attempt: DeliveryAttempt) {
        let surplus = (self.attempts.len() + 1).saturating_sub(ATTEMPTS_MAX_COUNT);
        self.attempts.drain(..surplus);
        self.attempts.push(attempt);
    }
}

/// Progress of a webhook.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct WebhookStatus {
    /// Reason why it sends nothing; `None` if it works.
    pub stopped_reason: Option<String>,
    /// Position in the change feed up to which it has reached the events.
    pub cursor: String,
    /// Number of events of the association after this position.
    pub lag: u64,
    /// Number of deliveries that the receiver has not accepted yet.
    pub pending: usize,
    /// ID of the delivery that delays all later ones, because the webhook is ordered.
    pub delayed_by: Option<String>,
    /// Time since which all attempts have failed, in Unix milliseconds.
    pub failing_since: Option<i64>,
    /// Error of the last attempt, if that has failed.
    pub last_error: Option<String>,
    /// True while it delivers events again.
    pub is_replaying: bool,
    /// Whether it works.
    pub health: filegrid_jobs::JobHealth,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delivery_keeps_its_latest_attempts() {
        let mut delivery = Delivery {
            id: "0".to_owned(),
            event_id: "1-0".to_owned(),
            event_type: "file.created".to_owned(),
            path: None,
            state: DeliveryState::Pending,
            created_at: 0,
            next_attempt_at: None,
            attempts: Vec::new(),
        };
        for sent_at in 0..15 {
            delivery.add_attempt(DeliveryAttempt {
                sent_at,
                duration_ms: 0,
                status: Some(500),
                reply: String::new(),
                error: None,
            });
        }
        let times: Vec<_> = delivery.attempts.iter().map(|attempt| attempt.sent_at).collect();
        assert_eq!(times, (5..15).collect::<Vec<_>>());
    }
}
