//! Exponential backoff: the delays between the attempts of something that keeps failing.

use std::time::Duration;

/// Delays that grow by a factor from a first one to a maximum. The caller does the waiting.
///
/// Declare it as a constant, and copy that for each series of attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    factor: u32,
    failures: u32,
}

impl Backoff {
    /// Creates a backoff whose delays double.
    #[must_use]
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self {
            first,
            max,
            factor: 2,
            failures: 0,
        }
    }

    /// Sets the factor between two delays.
    #[must_use]
    pub const fn with_factor(self, factor: u32) -> Self {
        Self { factor, ..self }
    }

    /// Counts a failure, and returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        self.delay_after(self.failures)
    }

    /// Begins again with the first delay, after a success.
    pub fn reset(&mut self) {
        self.failures = 0;
    }

    /// Returns the delay after a number of failures that the caller has counted; zero for none.
    #[must_use]
    pub fn delay_after(&self, failures: u32) -> Duration {
        let Some(steps) = failures.checked_sub(1) else {
            return Duration::ZERO;
        };
        let delay = self.first.saturating_mul(self.factor.saturating_pow(steps));
        delay.min(self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Backoff = Backoff::new(Duration::from_secs(3), Duration::from_secs(20));

    #[test]
    fn delays_double_up_to_the_maximum_until_a_reset() {
        let mut backoff = BACKOFF;
        assert_eq!(
            [(); 5].map(|()| backoff.next_delay().as_secs()),
            [3, 6, 12, 20, 20]
        );
        backoff.reset();
        assert_eq!(backoff.next_delay().as_secs(), 3);
    }

    #[test]
    fn any_number_of_failures_has_a_delay() {
        let backoff = BACKOFF.with_factor(5);
        let delays = [0, 1, 2, 3, 64, u32::MAX].map(|failures| backoff.delay_after(failures).as_secs());
        assert_eq!(delays, [0, 3, 15, 20, 20, 20]);
    }
}
