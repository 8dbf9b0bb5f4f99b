//! Rights that a stored delivery needs. It outlives the user for whom its events were read.

use filegrid_auth::{Scope, account_of_creator};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::metrics::{self, DeliveryOutcome};
use filegrid_common::calendar;
use filegrid_files::events::{EventFilter, needs_history};
use serde::{Deserialize, Serialize};

use super::access::has_history;
use super::delivery::DeliveryAttempt;
use super::job::WebhookJob;
use super::rows::StoredDelivery;

/// Reason why a stored delivery is not sent.
pub(super) const HIDDEN: &str = "the present creator of the webhook may not see its event";

/// Facts about the events of a delivery that decide who may see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// Time of the earliest event, in Unix milliseconds.
    pub time_ms: i64,
    /// True if an event needs the scope `history.read`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_history: bool,
}

/// Rights of a user to see events.
#[derive(Debug, Clone, Copy)]
pub struct EventRights {
    /// Time of the earliest visible event, in Unix milliseconds.
    pub since_ms: i64,
    /// True if the user has the scope `history.read`.
    pub has_history: bool,
}

#[derive(Deserialize)]
struct EventHead<'a> {
    r#type: String,
    time: &'a str,
}

impl Origin {
    /// Reads the origin from the JSON of an event; `None` for other text.
    pub(crate) fn of(event: &str) -> Option<Self> {
        let head: EventHead<'_> = serde_json::from_str(event).ok()?;
        Some(Self {
            time_ms: calendar::parse(&head.time.replace(['-', 'T', ':', 'Z'], ""))?,
            needs_history: needs_history(&[head.r#type]),
        })
    }

    /// Returns the origin of the events of both.
    pub(crate) fn join(self, other: Self) -> Self {
        Self {
            time_ms: self.time_ms.min(other.time_ms),
            needs_history: self.needs_history || other.needs_history,
        }
    }
}

impl EventRights {
    /// Rights of the operator.
    pub const ALL: Self = Self {
        since_ms: i64::MIN,
        has_history: true,
    };

    /// Returns true if the user may see events of an origin.
    pub(crate) fn allow(self, origin: Origin) -> bool {
        origin.time_ms >= self.since_ms && (self.has_history || !origin.needs_history)
    }
}

impl WebhookJob<'_> {
    /// Returns the filter of the webhook, limited to what its present creator may know.
    ///
    /// The receiver is owed all events since the webhook was created, also after a takeover by a newer account.
    pub(super) fn creator_filter(&self) -> EventFilter {
        let (settings, registry) = (&self.queue.settings, self.shared.registrar.current());
        let account = account_of_creator(&settings.webhook.created_by)
            .and_then(|id| registry.account(self.key.association, id))
            .filter(|account| !account.logins.scopes.has(Scope::HistoryRead));
        let filter = settings.filter.clone();
        filter.read_by(account.cloned(), settings.webhook.created_at)
    }

    /// Ends a digest that a new creator may not see. Its mail fails, so later events need another one.
    pub(super) fn end_hidden_digest(&mut self) -> Result<(), Error> {
        match self.queue.progress.digest.origin {
            Some(origin) if !self.queue.is_stopped() && !self.may_send(origin)? => {
                self.add_mail(clock::now_ms())
            }
            _ => Ok(()),
        }
    }

    /// Returns true if the present creator of the webhook may see events of an origin.
    pub(super) fn may_send(&self, origin: Origin) -> Result<bool, Error> {
        let (settings, view) = (&self.queue.settings, self.shared.events.view());
        let rights = EventRights {
            since_ms: settings
                .filter
                .visible_since(view.as_ref(), self.key.association, origin.time_ms)?,
            has_history: origin.needs_history
                && has_history(&self.shared.registrar.current(), &settings.webhook),
        };
        Ok(rights.allow(origin))
    }

    /// Ends a delivery as failed without sending it. That does not count against the receiver.
    pub(super) fn withhold(
        &mut self,
        number: u64,
        mut stored: StoredDelivery,
        now_ms: i64,
    ) -> Result<(), Error> {
        stored.delivery.next_attempt_at = None;
        stored.delivery.add_attempt(DeliveryAttempt {
            sent_at: now_ms,
            duration_ms: 0,
            status: None,
            reply: String::new(),
            error: Some(HIDDEN.to_owned()),
        });
        self.queue.unhashed.remove(&number);
        self.queue.schedule.remove(number);
        metrics::note_delivery(DeliveryOutcome::Failed);
        self.store_result(number, stored, DeliveryOutcome::Failed)
    }
}
