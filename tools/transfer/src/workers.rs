//! Threads that take their jobs from one scan.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::error::TransferError;

/// Runs `work` on some threads, each with the jobs that it takes. The first error ends the jobs of all.
pub(crate) fn run_jobs<J>(
    thread_count: usize,
    next_job: impl FnMut() -> Result<Option<J>, TransferError> + Send,
    work: impl Fn(&mut dyn Iterator<Item = J>) -> Result<(), TransferError> + Sync,
) -> Result<(), TransferError> {
    let (next_job, failure) = (Mutex::new(next_job), Mutex::new(None));
    let fail = |error| {
        failure.lock().get_or_insert(error);
    };
    let run = || {
        let take = || {
            let mut next_job = next_job.lock();
            if failure.lock().is_some() {
                return None;
            }
            next_job().map_err(fail).ok()?
        };
        work(&mut std::iter::from_fn(take)).unwrap_or_else(fail);
    };
    std::thread::scope(|scope| {
        for _ in 1..thread_count {
            scope.spawn(run);
        }
        run();
    });
    failure.into_inner().map_or(Ok(()), Err)
}

/// Number of further threads that the large files of a transfer may start.
pub(crate) struct SpareThreads(AtomicUsize);

impl SpareThreads {
    pub(crate) fn new(count: usize) -> Self {
        Self(AtomicUsize::new(count))
    }

    /// Transfers the parts of a file on this thread, and on as many spare ones as are free.
    pub(crate) fn run_parts<P: Send>(
        &self,
        parts: Vec<P>,
        transfer: impl Fn(P) -> Result<(), TransferError> + Sync,
    ) -> Result<(), TransferError> {
        let wanted = parts.len().saturating_sub(1);
        let take = |free: usize| Some(free.saturating_sub(wanted));
        let taken = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, take);
        let (taken, mut parts) = (taken.unwrap_or(0).min(wanted), parts.into_iter());
        let result = run_jobs(
            1 + taken,
            || Ok(parts.next()),
            |mut parts| (&mut parts).try_for_each(&transfer),
        );
        self.0.fetch_add(taken, Ordering::Relaxed);
        result
    }
}

#[allow(clippy::disallowed_methods, reason = "the program has no shards")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

#[allow(clippy::disallowed_methods, reason = "the program has no shards")]
pub(crate) fn pause(time: Duration) {
    std::thread::sleep(time);
}

/// Returns the Unix time in milliseconds.
pub(crate) fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}
