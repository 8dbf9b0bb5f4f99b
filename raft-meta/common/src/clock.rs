//! Reads the time of day.
//!
//! Members use it for output only, never for decisions: they must agree on those.
//!
//! The node reads it through `filegrid_base::clock`, which simulations can set.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Returns the time since 1970; zero if the clock is set to an earlier time.
#[allow(clippy::disallowed_methods, reason = "the only caller")]
#[inline]
pub fn since_epoch() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Returns the current time in Unix milliseconds.
pub fn now_ms() -> i64 {
    i64::try_from(since_epoch().as_millis()).unwrap_or(i64::MAX)
}
