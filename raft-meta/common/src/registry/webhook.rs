//! Webhooks: URLs that receive the events of an association.

use filegrid_tree::AssociationId;
use serde::{Deserialize, Deserializer, Serialize};
use uuid::Uuid;

use super::Edit;
use super::limits::is_default;
use crate::limits::MAIL_DIGEST_DEFAULT_S;

/// Form of the messages that a webhook receives.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WebhookFormat {
    /// Content type `application/json`.
    #[default]
    Standard,
    /// Content type `application/cloudevents+json`.
    CloudEvents,
}

/// A signing secret of a webhook.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookSecret {
    /// The secret, encrypted with the secrets key of the nodes.
    pub sealed: String,
    /// Time in Unix milliseconds until which it signs; `None` for the current one.
    pub expires_at: Option<i64>,
}

/// A webhook. Paths and patterns are relative to its root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Webhook {
    /// AssociationKey.
    pub association: AssociationId,
    /// ID, newly generated.
    pub id: Uuid,
    /// URL that receives the events, or `mailto:` and addresses.
    pub url: String,
    /// Types of events, such as `file.created`; empty for all.
    pub types: Vec<String>,
    /// Patterns of the paths that it sees; empty for all.
    pub paths: Vec<String>,
    /// Patterns of the paths that it does not see; `None` for temporary names.
    pub exclude: Option<Vec<String>>,
    /// Free text.
    pub description: String,
    /// True sends an event only after the previous one was delivered.
    pub ordered: bool,
    /// True waits for the SHA-256 of a file.
    pub checksum: bool,
    /// URL at which receivers reach the cluster, to download files without a token.
    ///
    /// Empty if the events have no URLs of files.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub link_url: String,
    /// Form of the messages.
    pub format: WebhookFormat,
    /// Time for which events are collected after a mail; `None` for the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest_seconds: Option<u32>,
    /// False keeps the position and sends nothing.
    pub enabled: bool,
    /// Reason why the server has disabled it; empty if it has not.
    pub disabled_reason: String,
    /// Root directory of its creator.
    pub root: String,
    /// AccessKey of its creator.
    pub created_by: String,
    /// Time of the creation in Unix milliseconds.
    pub created_at: i64,
    /// Sequence of the event after which deliveries begin.
    pub begin: u64,
    /// Signing secrets, the current one first.
    pub secrets: Vec<WebhookSecret>,
}

impl Webhook {
    /// Returns the time for which events are collected after a mail; `None` if it sends requests.
    #[must_use]
    pub fn mail_interval_s(&self) -> Option<u32> {
        mail_recipients(&self.url).map(|_| self.digest_seconds.unwrap_or(MAIL_DIGEST_DEFAULT_S))
    }
}

/// Returns the addresses in the URL of a webhook; `None` if it sends requests.
#[must_use]
pub fn mail_recipients(url: &str) -> Option<impl Iterator<Item = &str> + Clone> {
    Some(url.strip_prefix("mailto:")?.split(','))
}

/// New values of a webhook; `None` keeps the old one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookChange {
    /// See [`Webhook::url`].
    pub url: Option<String>,
    /// See [`Webhook::types`].
    pub types: Option<Vec<String>>,
    /// See [`Webhook::paths`].
    pub paths: Option<Vec<String>>,
    /// See [`Webhook::exclude`]. `Some(None)` sets the default again.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "read_some"
    )]
    pub exclude: Option<Option<Vec<String>>>,
    /// See [`Webhook::description`].
    pub description: Option<String>,
    /// See [`Webhook::ordered`].
    pub ordered: Option<bool>,
    /// See [`Webhook::checksum`].
    pub checksum: Option<bool>,
    /// See [`Webhook::link_url`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link_url: Option<String>,
    /// See [`Webhook::format`].
    pub format: Option<WebhookFormat>,
    /// See [`Webhook::digest_seconds`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub digest_seconds: Edit<u32>,
    /// See [`Webhook::enabled`]. Enabling also clears the reason.
    pub enabled: Option<bool>,
    /// See [`Webhook::disabled_reason`].
    pub disabled_reason: Option<String>,
    /// See [`Webhook::secrets`].
    pub secrets: Option<Vec<WebhookSecret>>,
    /// Current secret, encrypted, on which the new ones are based. Another one is a conflict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected_secret: Option<String>,
    /// New root, when another user takes the webhook over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root: Option<String>,
    /// New creator, when another user takes the webhook over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_by: Option<String>,
}

/// Reads a field that is present, so that `null` differs from a missing field.
fn read_some<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Option<Vec<String>>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}
