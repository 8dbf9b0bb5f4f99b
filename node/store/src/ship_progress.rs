//! Shipping progress of a log, readable by all threads.

use std::future::poll_fn;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::task::{Poll, Waker};

use parking_lot::Mutex;

/// Last applied and last shipped change of a log.
#[derive(Debug, Default)]
pub struct ShipProgress {
    applied: AtomicU64,
    shipped: AtomicU64,
    /// Earliest time at which the oldest unshipped change can have been applied, in Unix milliseconds.
    since_ms: AtomicI64,
    waiting: Mutex<Vec<Waker>>,
}

impl ShipProgress {
    /// Returns the sequence of the last change that clients of this node see.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }

    /// Returns the sequence of the last change that the metadata cluster has acknowledged.
    #[must_use]
    pub fn shipped(&self) -> u64 {
        self.shipped.load(Ordering::Acquire)
    }

    /// Returns the age of the oldest unshipped change in milliseconds; 0 if there is none.
    #[must_use]
    pub fn lag_ms(&self, now_ms: i64) -> u64 {
        if self.shipped() >= self.applied() {
            return 0;
        }
        let since = self.since_ms.load(Ordering::Acquire);
        u64::try_from(now_ms.saturating_sub(since)).unwrap_or(0)
    }

    /// Waits until the metadata cluster has acknowledged a change. Has no timeout of its own.
    pub async fn wait_shipped(&self, sequence: u64) {
        poll_fn(|context| {
            let mut waiting = self.waiting.lock();
            if self.shipped() >= sequence {
                return Poll::Ready(());
            }
            if !waiting.iter().any(|waker| waker.will_wake(context.waker())) {
                waiting.push(context.waker().clone());
            }
            Poll::Pending
        })
        .await;
    }

    /// Returns true if somebody has waited for a change since the last acknowledgement.
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        !self.waiting.lock().is_empty()
    }

    /// Records the last applied change. `now_ms` starts the lag if all earlier changes were shipped.
    pub(super) fn set_applied(&self, sequence: u64, now_ms: i64) {
        if self.shipped() >= self.applied() {
            self.since_ms.store(now_ms, Ordering::Release);
        }
        self.applied.store(sequence, Ordering::Release);
    }

    /// Records the last shipped change. All changes applied until `as_of_ms`, if given, are shipped too.
    pub(super) fn set_shipped(&self, sequence: u64, as_of_ms: Option<i64>) {
        if let Some(as_of_ms) = as_of_ms {
            self.since_ms.store(as_of_ms, Ordering::Release);
        }
        let woken = {
            let mut waiting = self.waiting.lock();
            self.shipped.store(sequence, Ordering::Release);
            std::mem::take(&mut *waiting)
        };
        woken.into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn lag_counts_from_the_oldest_change_that_is_not_shipped() {
        let progress = ShipProgress::default();
        assert_eq!(progress.lag_ms(100), 0);
        progress.set_applied(1, 100);
        progress.set_applied(2, 150);
        assert_eq!(progress.lag_ms(160), 60);
        progress.set_shipped(1, None);
        assert_eq!(progress.lag_ms(170), 70, "the time of change 1 is unknown");
        progress.set_applied(3, 180);
        progress.set_shipped(2, Some(165));
        assert_eq!(progress.lag_ms(180), 15);
        progress.set_shipped(3, Some(181));
        assert_eq!(progress.lag_ms(9000), 0);
        progress.set_applied(4, 9000);
        assert_eq!(progress.lag_ms(9001), 1, "idle time must not count");
    }

    #[test]
    fn waiters_wake_when_their_change_is_shipped() {
        let progress = ShipProgress::default();
        progress.set_applied(2, 0);
        let mut waiting = std::pin::pin!(progress.wait_shipped(2));
        assert!(waiting.as_mut().now_or_never().is_none());
        progress.set_shipped(1, None);
        assert!(waiting.as_mut().now_or_never().is_none());
        progress.set_shipped(2, None);
        assert!(waiting.as_mut().now_or_never().is_some());
    }
}
