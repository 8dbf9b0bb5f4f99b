//! Limits, each with its unit in the name and its reason in the comment.

use std::time::Duration;

/// Timeout of a request to a webhook. Standard Webhooks recommends 15 to 30 seconds.
pub(crate) const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(15);
/// Bytes of a receiver's response that a delivery keeps, part of the API contract.
pub(crate) const WEBHOOK_REPLY_MAX_BYTES: usize = 1024;
/// Longest event that is sent to a webhook: every intermediary passes as much (CloudEvents 1.0).
///
/// Moves of directories can make paths of megabytes, and a stored delivery must fit into a segment of the log.
pub(crate) const WEBHOOK_EVENT_MAX_BYTES: usize = 64 << 10;
/// Deliveries that are kept for a webhook, part of the API contract.
pub(crate) const WEBHOOK_DELIVERIES_MAX_COUNT: u64 = 10_000;
/// Age at which deliveries are removed, part of the API contract.
pub(crate) const WEBHOOK_DELIVERIES_MAX_AGE_MS: i64 = 30 * 24 * 3_600_000;
/// Requests to all webhooks in flight.
pub(crate) const WEBHOOK_REQUESTS_MAX_COUNT: usize = 1024;
/// Part of `WEBHOOK_REQUESTS_MAX_COUNT` that one association may use.
///
/// So its slow receivers leave room for others. It is more than an association has webhooks, and a dead receiver gets
/// one request at a time.
pub(crate) const WEBHOOK_ASSOCIATION_REQUESTS_MAX_COUNT: usize = 128;
/// Requests of one association in flight to one host, which may serve many webhooks.
pub(crate) const WEBHOOK_HOST_REQUESTS_MAX_COUNT: usize = 32;
/// Time that an event waits for the SHA-256 of its file: some hundred GiB are hashed in it.
pub(crate) const WEBHOOK_CHECKSUM_TIMEOUT_MS: i64 = 15 * 60_000;
/// Time for which the URL in an event downloads the file, part of the API contract.
pub(crate) const WEBHOOK_LINK_LIFETIME_MS: i64 = 3_600_000;
/// Interval between two tests of an association's webhooks, part of the API contract.
pub(crate) const WEBHOOK_TEST_INTERVAL_MS: i64 = 1000;
/// Events that a mail lists, part of the API contract. It counts the others.
pub(crate) const MAIL_EVENTS_MAX_COUNT: u64 = 100;
/// Longest path or name that a mail shows. A hundred events must fit into one row.
pub(crate) const MAIL_TEXT_MAX_BYTES: usize = 200;
/// Length of the sentence of an alert in a mail. It has room for two fingerprints of host keys.
pub(crate) const MAIL_SENTENCE_MAX_BYTES: usize = 500;
/// Mails of an association in an hour, part of the API contract.
pub(crate) const MAILS_AN_HOUR_MAX_COUNT: usize = 100;
/// Unfinished mails of a webhook. Beyond, events are collected until the mail server accepts one.
pub(crate) const MAILS_UNFINISHED_MAX_COUNT: usize = 10;
/// Longest pause before a mail is tried again: an alert that is hours late helps nobody.
pub(crate) const MAIL_RETRY_MAX_MS: i64 = 5 * 60_000;
/// Connections to the mail server. Microsoft 365 allows three for a mailbox.
pub(crate) const MAIL_CONNECTIONS_MAX_COUNT: usize = 3;
/// Timeout for connecting and logging in to the mail server. Some delay their greeting.
pub(crate) const MAIL_CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout of a mail after that. A server may scan it, and delivers it even if the client has left.
pub(crate) const MAIL_TIMEOUT: Duration = Duration::from_secs(300);
/// Time for which a mail waits until its delivery is stored. A full disk must not prevent alerts.
pub(crate) const MAIL_STORE_WAIT_MS: i64 = 5000;

/// Time after the mail of a password reset in which the node sends no other one to that account.
pub(crate) const RESET_INTERVAL_MS: i64 = 300_000;
/// Accounts that get such a mail from one node in that time.
pub(crate) const RESETS_WAITING_MAX_COUNT: usize = 1000;
/// First pause before such a mail is repeated. A person waits for it.
pub(crate) const RESET_RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Longest of these pauses, which double. Greylisting ends after a few minutes.
pub(crate) const RESET_RETRY_PAUSE_MAX: Duration = Duration::from_secs(60);
