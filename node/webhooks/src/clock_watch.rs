//! Detection of steps of the wall clock.

use std::time::Instant;

/// Step that makes the times of retries wrong. A smaller one delays them by no more than itself.
const STEP_MS: u64 = 60_000;

/// Compares the wall clock with the monotonic clock.
///
/// A clock that was years ahead would otherwise leave pauses that end in years.
pub(super) struct ClockWatch {
    begin: Instant,
    /// Time of the wall clock at `begin`, as far as it tells now.
    begin_ms: i64,
}

impl ClockWatch {
    /// Begins to compare the clocks.
    pub(super) fn new(now_ms: i64, begin: Instant) -> Self {
        Self {
            begin,
            begin_ms: now_ms,
        }
    }

    /// Returns true if the wall clock was set since the last call, or if the machine was suspended.
    pub(super) fn has_stepped(&mut self, now_ms: i64, now: Instant) -> bool {
        let elapsed_ms = i64::try_from(now.duration_since(self.begin).as_millis()).unwrap_or(i64::MAX);
        let begin_ms = now_ms.saturating_sub(elapsed_ms);
        let before_ms = std::mem::replace(&mut self.begin_ms, begin_ms);
        before_ms.abs_diff(begin_ms) >= STEP_MS
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use filegrid_base::clock;

    use super::*;

    #[test]
    fn steps_in_both_directions_are_noticed_once() {
        let begin = clock::monotonic();
        let at = |ms| begin + Duration::from_millis(ms);
        let mut watch = ClockWatch::new(1_000_000, begin);
        assert!(!watch.has_stepped(1_100_000, at(100_000)));
        // The clock is corrected by a second, which delays nothing noticeably.
        assert!(!watch.has_stepped(1_199_000, at(200_000)));
        assert!(watch.has_stepped(0, at(200_100)));
        assert!(!watch.has_stepped(100, at(200_200)));
        assert!(watch.has_stepped(90_000, at(200_300)));
    }
}
