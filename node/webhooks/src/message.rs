//! Messages that the server itself sends to webhooks. They have the form of events.

use filegrid_base::error::Error;
use filegrid_common::registry::WebhookFormat;
use filegrid_files::events::ServerEvent;
use filegrid_tree::AssociationId;
use serde::Serialize;

/// Type of a test message.
pub(super) const TEST: &str = "webhook.test";
/// Type of the message for events that have expired before the webhook has reached them.
pub(super) const MISSED: &str = "events.missed";

/// First and last sequence of the events that a webhook has missed.
#[derive(Serialize)]
pub(super) struct MissedEvents {
    pub first: u64,
    pub last: u64,
}

/// Returns a message as JSON.
pub(super) fn encode(
    association: AssociationId,
    id: &str,
    kind: &str,
    now_ms: i64,
    data: impl Serialize,
) -> Result<String, Error> {
    let message = ServerEvent::new(association, id, kind, now_ms, data);
    serde_json::to_string(&message).map_err(|error| Error::Internal(error.to_string()))
}

/// Returns the content type of a webhook's messages.
pub(super) fn content_type(format: WebhookFormat) -> &'static str {
    match format {
        WebhookFormat::Standard => "application/json",
        WebhookFormat::CloudEvents => "application/cloudevents+json",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_have_the_form_of_events() {
        let data = MissedEvents { first: 3, last: 9 };
        let text = encode(AssociationId::NIL, "missed-3-9", MISSED, 0, data).unwrap();
        let message: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(message["specversion"], "1.0");
        assert_eq!(
            message["source"],
            "/associations/00000000-0000-0000-0000-000000000000"
        );
        assert_eq!(message["type"], "events.missed");
        assert_eq!(message["timestamp"], message["time"]);
        assert_eq!(message["data"], serde_json::json!({"first": 3, "last": 9}));
    }
}
