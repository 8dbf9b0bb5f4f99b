//! Reads the time of day. Use it for output only, never for decisions: members must agree on those.

use std::time::SystemTime;

/// Returns the current time in Unix milliseconds.
#[allow(clippy::disallowed_methods, reason = "the only caller")]
pub fn now_ms() -> i64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    i64::try_from(now.unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
}
