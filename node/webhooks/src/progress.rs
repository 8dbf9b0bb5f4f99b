//! Progress of a webhook, which is stored with its deliveries.

use filegrid_common::calendar::DAY_MS;
use filegrid_common::registry::Webhook;
use filegrid_files::events::EventCursor;
use serde::{Deserialize, Serialize};

use super::mail::Digest;

/// Time of failures after which a webhook is disabled, part of the API contract.
const FAILING_MAX_MS: i64 = 5 * DAY_MS;
/// Time without requests after which earlier failures no longer count.
///
/// It is longer than the three days that a receiver can request.
const FAILURE_GAP_MS: i64 = 4 * DAY_MS;
/// Time without a failure after which a start counts as a new beginning.
///
/// Regular pauses between attempts are shorter.
const DOWNTIME_MS: i64 = DAY_MS;

/// Position and failures of a webhook.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    /// Position up to which all events are delivered, have a stored delivery, or are in the digest.
    pub cursor: String,
    /// The same for activities; `None` while its types name none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub activity: Option<u64>,
    /// Number of the next delivery.
    pub next: u64,
    /// Number of unfinished deliveries.
    pub unfinished: usize,
    /// Delivery that delays all later ones.
    pub delayed_by: Option<u64>,
    /// Time of the first failure since the last success, in Unix milliseconds.
    pub failing_since: Option<i64>,
    /// Time of the last failure.
    pub failed_at: i64,
    /// Error of the last attempt; empty after a success.
    pub last_error: String,
    /// Sequence of the event with which a replay ends; 0 if there was none.
    pub replay_end: u64,
    /// Time of the last new beginning, for example because a user has enabled the webhook.
    ///
    /// The three days of the deliveries from before begin again then.
    #[serde(default)]
    pub resumed_at: i64,
    /// Events before `cursor` that wait for their mail.
    #[serde(default, skip_serializing_if = "Digest::is_empty")]
    pub digest: Digest,
    /// Time at which the last digest became a delivery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mailed_at: Option<i64>,
    /// Recipients that the mail server has refused while it accepted the last mail for the others.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub refusal: String,
}

impl Progress {
    /// Returns the progress of a webhook that has not sent anything.
    pub(super) fn new(webhook: &Webhook) -> Self {
        Self {
            cursor: EventCursor::after(webhook.begin).to_string(),
            activity: None,
            next: 0,
            unfinished: 0,
            delayed_by: None,
            failing_since: None,
            failed_at: 0,
            last_error: String::new(),
            replay_end: 0,
            resumed_at: 0,
            digest: Digest::default(),
            mailed_at: None,
            refusal: String::new(),
        }
    }

    /// Forgets earlier failures.
    pub(super) fn resume(&mut self, now_ms: i64) {
        self.failing_since = None;
        self.resumed_at = now_ms;
    }

    /// Works like [`Progress::resume`] if the node was down for long, or if its clock was wrong.
    pub(super) fn resume_after_downtime(&mut self, now_ms: i64) {
        let was_up = (0..DOWNTIME_MS).contains(&now_ms.saturating_sub(self.failed_at));
        if !was_up || self.resumed_at > now_ms {
            self.resume(now_ms);
        }
    }

    /// Notes a success.
    pub(super) fn succeeded(&mut self) {
        self.failing_since = None;
        self.last_error.clear();
    }

    /// Notes a failure. Returns true if the webhook has failed for so long that it must be disabled.
    pub(super) fn failed(&mut self, now_ms: i64, error: String) -> bool {
        let is_silent = now_ms.saturating_sub(self.failed_at) > FAILURE_GAP_MS;
        let since_ms = self.failing_since.filter(|_| !is_silent).unwrap_or(now_ms);
        self.failing_since = Some(since_ms);
        self.failed_at = now_ms;
        self.last_error = error;
        now_ms.saturating_sub(since_ms) >= FAILING_MAX_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress() -> Progress {
        Progress {
            cursor: String::new(),
            activity: None,
            next: 0,
            unfinished: 0,
            delayed_by: None,
            failing_since: None,
            failed_at: 0,
            last_error: String::new(),
            replay_end: 0,
            resumed_at: 0,
            digest: Digest::default(),
            mailed_at: None,
            refusal: String::new(),
        }
    }

    #[test]
    fn a_start_after_a_long_downtime_is_a_new_beginning() {
        let mut progress = progress();
        let failed_at = 100 * DAY_MS;
        progress.failed(failed_at, "timeout".to_owned());
        progress.resume_after_downtime(failed_at + 22 * 3_600_000);
        assert_eq!(
            (progress.failing_since, progress.resumed_at),
            (Some(failed_at), 0)
        );
        for now_ms in [failed_at + 2 * DAY_MS, failed_at - 1] {
            progress.failed(failed_at, "timeout".to_owned());
            progress.resume_after_downtime(now_ms);
            assert_eq!((progress.failing_since, progress.resumed_at), (None, now_ms));
        }
    }

    #[test]
    fn five_days_of_failures_are_too_long() {
        let mut progress = progress();
        let start_ms = 100 * DAY_MS;
        for hour in 0..5 * 24 {
            assert!(!progress.failed(start_ms + hour * 3_600_000, "status 500".to_owned()));
        }
        assert!(progress.failed(start_ms + 5 * DAY_MS, "status 500".to_owned()));
        assert_eq!(progress.failing_since, Some(start_ms));
        progress.succeeded();
        assert!(!progress.failed(start_ms + 6 * DAY_MS, "status 500".to_owned()));
    }

    #[test]
    fn days_without_requests_do_not_count_as_failures() {
        let mut progress = progress();
        assert!(!progress.failed(100 * DAY_MS, "timeout".to_owned()));
        assert!(!progress.failed(106 * DAY_MS, "timeout".to_owned()));
        assert_eq!(progress.failing_since, Some(106 * DAY_MS));
    }
}
