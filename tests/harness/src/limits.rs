//! Limits of associations and accounts.

use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::Value;

use crate::{Server, poll};

/// Sets limits of an account, or of the association, by the operator's API.
#[track_caller]
pub fn set_limits(server: &Server, account: Option<u64>, limits: &Value) {
    let association = format!("/admin/associations/{}", server.association());
    let path = match account {
        Some(id) => format!("{association}/accounts/{id}"),
        None => association,
    };
    let changed = server.ask_admin(server.operator_token(), "PATCH", &path, limits);
    assert_eq!(changed.status, 200, "{}", changed.text());
}

/// Asserts that two downloads get fair parts of the next `bytes` that both receive together.
///
/// The downloads count their bytes. What one has received before the other has begun does not count here.
#[track_caller]
pub fn assert_fair(received: &[AtomicU64; 2], bytes: u64) {
    let read = || received.each_ref().map(|count| count.load(Ordering::Relaxed));
    poll(|| read().iter().all(|count| *count > 0));
    let [first, second] = read();
    let parts = || {
        let [first_now, second_now] = read();
        [first_now - first, second_now - second]
    };
    poll(|| parts().iter().sum::<u64>() >= bytes);
    let parts = parts();
    assert!(parts.iter().all(|part| *part >= bytes / 4), "{parts:?}");
}
