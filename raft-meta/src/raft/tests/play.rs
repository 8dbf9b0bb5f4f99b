//! Runs a simulation on one thread, in simulated time.
//!
//! A seed must repeat its run. So members use `biased` in `select!`, and [`crate::blocking`] instead of threads.
//!
//! Only a build with `tokio_unstable` could seed tokio's own random numbers. They choose the order in which a
//! `watch` wakes its receivers. Suspect that order if a run does not repeat.

use std::cell::RefCell;
use std::time::Duration;

use filegrid_journal::sim::Random;
use tokio::task::LocalSet;

use crate::raft::runtime::seed_dice;

thread_local! {
    /// Chooses the durations of blocking work while this thread runs a simulation.
    static DELAYS: RefCell<Option<Random>> = const { RefCell::new(None) };
}

/// Runs the future of a seed.
pub(crate) fn play<T>(seed: u64, what: impl Future<Output = T>) -> T {
    seed_dice(seed);
    DELAYS.set(Some(Random::new(seed ^ 0xb10c)));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    let result = LocalSet::new().block_on(&runtime, what);
    DELAYS.set(None);
    result
}

/// Returns the simulated duration of blocking work, or `None` outside a simulation.
///
/// Simulated time stands still while a real thread works, so no fault could interrupt that work.
pub(crate) fn blocking_delay() -> Option<Duration> {
    DELAYS.with_borrow_mut(|random| {
        let random = random.as_mut()?;
        let max_us = if random.one_in(20) { 200_000 } else { 1000 };
        Some(Duration::from_micros(random.below(max_us)))
    })
}
