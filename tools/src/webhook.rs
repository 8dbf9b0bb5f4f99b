//! Commands for webhooks.

use std::fmt::Write as _;

use filegrid_tree::AssociationId;
use serde::Deserialize;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::admin_client::{AdminClient, Page, list_output, read, read_exactly};
use crate::output::{CommandOutput, home_node, joined};

/// Webhook in a reply, with the fields that people see.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct WebhookInfo {
    id: Uuid,
    association_key: AssociationId,
    url: String,
    enabled: bool,
    node: Option<String>,
    status: Option<WebhookProgress>,
}

/// State of its deliveries, which only its home node has.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct WebhookProgress {
    stopped_reason: Option<String>,
    lag: u64,
    pending: u64,
    delayed_by: Option<String>,
    failing_since: Option<i64>,
    last_error: Option<String>,
}

#[derive(Deserialize)]
struct DeliveryInfo {
    id: String,
    #[serde(rename = "type")]
    event_type: String,
    path: Option<String>,
    state: String,
    attempts: Vec<AttemptInfo>,
}

#[derive(Deserialize)]
struct AttemptInfo {
    error: Option<String>,
}

impl AdminClient {
    /// Lists the webhooks of all associations.
    ///
    /// # Errors
    ///
    /// Message with the cause, if the node does not reply or refuses the token.
    pub fn list_webhooks(&self) -> Result<CommandOutput, String> {
        list_output(self.list("/admin/webhooks")?, line)
    }

    /// Returns a webhook with its latest deliveries, or with those in one state.
    ///
    /// # Errors
    ///
    /// The same as of [`Self::list_webhooks`], and if the webhook does not exist.
    pub fn show_webhook(&self, id: Uuid, state: Option<&str>) -> Result<CommandOutput, String> {
        let json = self.get(&format!("/admin/webhooks/{id}"))?;
        let webhook: WebhookInfo = read(&json)?;
        let mut text = line(&webhook);
        let mut deliveries = Value::Null;
        if let Some(status) = &webhook.status {
            text += &details(status);
            let query = state.map_or_else(String::new, |state| format!("?state={state}"));
            let page: Page = read_exactly(self.get(&format!("/admin/webhooks/{id}/deliveries{query}"))?)?;
            for item in &page.items {
                text += &delivery_line(&read(item)?);
            }
            deliveries = page.items.into();
        } else {
            text += &match &webhook.node {
                Some(node) => {
                    format!("node {node} has its deliveries; set admin to the operator's API there\n")
                }
                None => "it sends nothing, because the association has no home node\n".to_owned(),
            };
        }
        let json = joined(json, &json!({ "deliveries": deliveries }));
        Ok(CommandOutput::new(text, json))
    }

    /// Sends a delivery again.
    ///
    /// # Errors
    ///
    /// Message with the cause; if another node has the delivery, it names the node.
    pub fn retry_delivery(&self, id: Uuid, delivery: &str) -> Result<CommandOutput, String> {
        self.post(&format!("/admin/webhooks/{id}/deliveries/{delivery}/retry"))?;
        Ok(CommandOutput::new(
            format!("delivery {delivery} is being sent again\n"),
            json!({ "webhook": id, "delivery": delivery, "retried": true }),
        ))
    }
}

fn line(webhook: &WebhookInfo) -> String {
    let status = webhook.status.as_ref();
    let state = match status {
        _ if !webhook.enabled => "disabled",
        Some(status) if status.stopped_reason.is_some() => "stopped",
        Some(status) if status.failing_since.is_some() => "failing",
        _ => "enabled",
    };
    let home = home_node(webhook.node.as_deref());
    let mut text = format!(
        "{} {state}, association {}, {home}",
        webhook.id, webhook.association_key
    );
    // Writing to a String cannot fail.
    if let Some(status) = status {
        let _ = write!(text, ", {} pending, {} events behind", status.pending, status.lag);
    }
    text + &format!(": {}\n", webhook.url)
}

fn details(status: &WebhookProgress) -> String {
    let named = [
        ("sends nothing", status.stopped_reason.as_deref()),
        ("last error", status.last_error.as_deref()),
        ("later events wait for delivery", status.delayed_by.as_deref()),
    ];
    let lines = named.into_iter();
    lines
        .filter_map(|(name, value)| Some(format!("{name}: {}\n", value?)))
        .collect()
}

fn delivery_line(delivery: &DeliveryInfo) -> String {
    let path = delivery.path.as_deref();
    let path = path.map_or_else(String::new, |path| format!(" {path}"));
    let error = delivery
        .attempts
        .last()
        .and_then(|attempt| attempt.error.as_deref());
    let error = error.map_or_else(String::new, |error| format!(": {error}"));
    format!(
        "delivery {} {}, {}{path}, {} attempts{error}\n",
        delivery.id,
        delivery.state,
        delivery.event_type,
        delivery.attempts.len()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn webhook(enabled: bool, status: Value) -> String {
        let webhook = json!({
            "id": Uuid::from_u128(1), "associationKey": Uuid::from_u128(2), "url": "https://example.com/a",
            "enabled": enabled, "node": "00c0ffee00c0ffee", "status": status, "paths": [],
        });
        line(&read(&webhook).unwrap())
    }

    #[test]
    fn lines_show_the_state_of_a_webhook() {
        let status = |reason: Value, failing_since: Value| {
            json!({
                "stoppedReason": reason, "cursor": "e1", "lag": 7, "pending": 2, "delayedBy": null,
                "failingSince": failing_since, "lastError": null, "isReplaying": false,
            })
        };
        let works = webhook(true, status(Value::Null, Value::Null));
        let start = "00000000-0000-0000-0000-000000000001 enabled, association ";
        assert!(works.starts_with(start), "{works}");
        let end = "home node 00c0ffee00c0ffee, 2 pending, 7 events behind: https://example.com/a\n";
        assert!(works.ends_with(end), "{works}");
        assert!(webhook(true, status("its user is disabled".into(), 1.into())).contains(" stopped, "));
        assert!(webhook(true, status(Value::Null, 1.into())).contains(" failing, "));
        assert!(webhook(false, Value::Null).contains(" disabled, "));
    }

    #[test]
    fn lines_of_deliveries_end_with_the_last_error() {
        let delivery = json!({
            "id": "7", "eventId": "1-0-1-0", "type": "file.created", "path": "/in/a", "state": "failed",
            "createdAt": 1, "nextAttemptAt": null, "attempts": [{"error": "status 500"}, {"error": "timeout"}],
        });
        let text = delivery_line(&read(&delivery).unwrap());
        assert_eq!(
            text,
            "delivery 7 failed, file.created /in/a, 2 attempts: timeout\n"
        );
    }
}
