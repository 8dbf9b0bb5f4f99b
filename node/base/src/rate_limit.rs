//! Limit of a bandwidth that several transfers share. Pure: the callers wait.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Unused time that later transfers may use up: it makes up for timers that fire late.
const SAVED_MAX: Duration = Duration::from_millis(50);

/// Rate that several transfers share. Each reserves the time for its next bytes.
#[derive(Debug)]
pub struct RateLimit {
    bytes_per_second: u64,
    /// Time at which the next bytes may be transferred.
    next: Mutex<Instant>,
}

impl RateLimit {
    /// Creates a limit whose first bytes may be transferred at once.
    #[must_use]
    pub fn new(bytes_per_second: u64, now: Instant) -> Self {
        Self {
            bytes_per_second: bytes_per_second.max(1),
            next: Mutex::new(now),
        }
    }

    /// Returns the rate.
    #[must_use]
    pub fn bytes_per_second(&self) -> u64 {
        self.bytes_per_second
    }

    /// Reserves the time for some bytes, and returns when they may be transferred. That may be in the past.
    #[must_use]
    pub fn reserve(&self, bytes: u64, now: Instant) -> Instant {
        let mut next = self.next.lock();
        let at = (*next).max(now.checked_sub(SAVED_MAX).unwrap_or(now));
        *next = at + self.duration(bytes);
        at
    }

    /// Gives back the time for reserved bytes that are not transferred.
    pub fn give_back(&self, bytes: u64) {
        let mut next = self.next.lock();
        *next = next.checked_sub(self.duration(bytes)).unwrap_or(*next);
    }

    /// Returns true if no time is reserved from now on.
    #[must_use]
    pub fn is_idle(&self, now: Instant) -> bool {
        *self.next.lock() <= now
    }

    fn duration(&self, bytes: u64) -> Duration {
        Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / self.bytes_per_second)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    #[test]
    fn time_is_reserved_and_given_back() {
        let start = clock::monotonic();
        let after = |ms| start + Duration::from_millis(ms);
        let limit = RateLimit::new(1_000_000, start);
        assert_eq!(limit.reserve(100_000, start), start);
        assert_eq!(limit.reserve(100_000, start), after(100));
        assert!(!limit.is_idle(after(199)) && limit.is_idle(after(200)));
        limit.give_back(60_000);
        assert_eq!(limit.reserve(1, after(10)), after(140));
    }

    #[test]
    fn little_unused_time_is_saved() {
        let start = clock::monotonic();
        let limit = RateLimit::new(1_000_000, start);
        let later = start + Duration::from_secs(60);
        assert_eq!(limit.reserve(1_000_000, later), later - SAVED_MAX);
        assert_eq!(
            limit.reserve(1, later),
            later - SAVED_MAX + Duration::from_secs(1)
        );
    }
}
