//! Recent failures, which the operator's API lists.
//!
//! Each thread keeps its own, and locks them only to add one. Failed logins are kept apart, so that a client with many
//! failed operations does not push them out.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;

use filegrid_tree::AssociationId;
use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;

use super::{Entry, RequestId};
use crate::clock;
use crate::metrics::ClientProtocol;

/// Failed logins that a thread keeps, and failed operations: some 300 KiB with the longest texts.
const KEPT_MAX_COUNT: usize = 100;
/// Longest text in a failure.
const TEXT_MAX_BYTES: usize = 512;

/// Failed login or operation, with the fields of its line in the access log.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RecentFailure {
    /// Time of the failure in Unix milliseconds.
    pub failed_at: i64,
    /// See [`Entry::request_id`].
    pub request_id: RequestId,
    /// See [`Entry::protocol`].
    pub protocol: &'static str,
    /// See [`Entry::operation`].
    pub operation: String,
    /// See [`Entry::association`].
    pub association_key: Option<AssociationId>,
    /// See [`Entry::user`].
    pub user: String,
    /// See [`Entry::client`].
    pub client_address: IpAddr,
    /// See [`Entry::path`].
    pub path: String,
    /// See [`Entry::status`].
    pub status: Option<u16>,
    /// See [`Entry::failure`].
    pub reason: String,
}

/// Failures of one thread, oldest first.
#[derive(Debug, Default)]
struct KeptFailures {
    logins: VecDeque<RecentFailure>,
    operations: VecDeque<RecentFailure>,
}

/// Failures of all threads.
static ALL: Mutex<Vec<Arc<Mutex<KeptFailures>>>> = Mutex::new(Vec::new());

/// Keeps a failure, unless it says little.
pub(super) fn keep(entry: &Entry<'_>, reason: &str) {
    thread_local!(static MINE: Arc<Mutex<KeptFailures>> = register());
    if !is_noise(entry) {
        MINE.with(|mine| lock(mine).keep(entry, reason));
    }
}

/// Returns the failures that the node keeps, in no particular order.
#[must_use]
pub fn recent_failures() -> Vec<RecentFailure> {
    let all = lock(&ALL).clone();
    let mut failures = Vec::new();
    for kept in all {
        let kept = lock(&kept);
        failures.extend(kept.logins.iter().chain(&kept.operations).cloned());
    }
    failures
}

impl KeptFailures {
    fn keep(&mut self, entry: &Entry<'_>, reason: &str) {
        // WebDAV clients log in with each request.
        let is_login = entry.operation == "login" || entry.status == Some(401);
        let kept = if is_login {
            &mut self.logins
        } else {
            &mut self.operations
        };
        if kept.len() >= KEPT_MAX_COUNT {
            kept.pop_front();
        }
        kept.push_back(RecentFailure {
            failed_at: clock::now_ms(),
            request_id: entry.request_id,
            protocol: entry.protocol.name(),
            operation: entry.operation.to_owned(),
            association_key: entry.association,
            user: cut(entry.user),
            client_address: entry.client,
            path: cut(entry.path),
            status: entry.status,
            reason: cut(reason),
        });
    }
}

/// Returns true for failures that clients cause in normal use.
///
/// WebDAV clients send their first request without a password, and look for files that do not exist. An open
/// console repeats its queries while an object or the cluster is missing.
fn is_noise(entry: &Entry<'_>) -> bool {
    let is_anonymous = entry.user.is_empty() && entry.association.is_none();
    let is_polled = entry.operation == "admin" && matches!(entry.status, Some(404 | 503));
    is_anonymous || is_polled || (entry.protocol == ClientProtocol::WebDav && entry.status == Some(404))
}

fn register() -> Arc<Mutex<KeptFailures>> {
    let mine = Arc::default();
    lock(&ALL).push(Arc::clone(&mine));
    mine
}

fn cut(text: &str) -> String {
    let end = text.floor_char_boundary(TEXT_MAX_BYTES);
    text.get(..end).unwrap_or_default().to_owned()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(operation: &'static str, user: &'static str) -> Entry<'static> {
        Entry {
            request_id: RequestId::new(),
            protocol: ClientProtocol::WebDav,
            operation,
            association: None,
            user,
            client: IpAddr::from([192, 0, 2, 7]),
            path: "",
            to: "",
            more: 0,
            bytes: 0,
            started: clock::monotonic(),
            status: None,
            failure: Some("it failed"),
        }
    }

    #[test]
    fn failed_operations_do_not_push_out_failed_logins() {
        let mut kept = KeptFailures::default();
        kept.keep(&entry("login", "anna"), "the password is wrong");
        for number in 0..=KEPT_MAX_COUNT {
            kept.keep(&entry("upload", "anna"), &number.to_string());
        }
        assert_eq!(kept.logins.len(), 1);
        assert_eq!(kept.operations.len(), KEPT_MAX_COUNT);
        assert_eq!(kept.operations[0].reason, "1");
    }

    #[test]
    fn failures_without_a_user_and_missing_files_of_webdav_are_dropped() {
        let missing = Entry {
            status: Some(404),
            ..entry("list", "anna")
        };
        assert!(is_noise(&missing) && is_noise(&entry("list", "")));
        assert!(!is_noise(&entry("list", "anna")));
    }

    #[test]
    fn long_texts_are_cut() {
        let mut kept = KeptFailures::default();
        kept.keep(&entry("upload", "anna"), &"ü".repeat(TEXT_MAX_BYTES));
        assert_eq!(kept.operations[0].reason.len(), TEXT_MAX_BYTES);
    }
}
