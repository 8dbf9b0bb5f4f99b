//! Clocks. No other module reads them directly.
//!
//! The shared tick of periodic tasks costs two wake-ups, because the timer wheels of monoio and tokio wake up once for
//! each level. The check of timeouts leaves the tick while it has connections, because they count its rounds.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// Interval of the tick that periodic tasks share, so that their thread wakes up for all at once.
pub const TICK: Duration = Duration::from_millis(250);

/// Returns the wall-clock time in Unix milliseconds; 0 if the clock is set to a time before 1970.
#[must_use]
pub fn now_ms() -> i64 {
    i64::try_from(since_epoch().as_millis()).unwrap_or(i64::MAX)
}

/// Returns the wall-clock time in Unix microseconds; 0 if the clock is set to a time before 1970.
#[must_use]
pub fn now_us() -> u64 {
    u64::try_from(since_epoch().as_micros()).unwrap_or(u64::MAX)
}

/// Returns the wall-clock time in Unix seconds; 0 if the clock is set to a time before 1970.
#[must_use]
pub fn now_s() -> u64 {
    since_epoch().as_secs()
}

/// Returns the time of the monotonic clock, for timeouts and durations.
#[must_use]
#[allow(clippy::disallowed_methods, reason = "only this module reads the clocks")]
pub fn monotonic() -> Instant {
    #[cfg(feature = "simulation")]
    if is_simulated() {
        return tokio::time::Instant::now().into_std();
    }
    Instant::now()
}

/// Returns the pause of a periodic task, shortened so that it ends at a [`TICK`].
///
/// A pause that is no multiple of the tick stays as it is.
#[must_use]
pub fn align(pause: Duration) -> Duration {
    static FIRST_TICK: LazyLock<Instant> = LazyLock::new(monotonic);
    // The first tick is a real time, on which a seeded run must not depend.
    #[cfg(feature = "simulation")]
    if is_simulated() {
        return pause;
    }
    if !pause.as_nanos().is_multiple_of(TICK.as_nanos()) {
        return pause;
    }
    let late_ns = (monotonic() - *FIRST_TICK).as_nanos() % TICK.as_nanos();
    pause.saturating_sub(Duration::from_nanos(u64::try_from(late_ns).unwrap_or(0)))
}

fn since_epoch() -> Duration {
    #[cfg(feature = "simulation")]
    if let Some((begin, since_epoch)) = SIMULATED.get() {
        let (now, offset_ms) = (since_epoch + (monotonic() - begin), OFFSET_MS.get());
        let offset = Duration::from_millis(offset_ms.unsigned_abs());
        return if offset_ms < 0 {
            now.saturating_sub(offset)
        } else {
            now + offset
        };
    }
    filegrid_common::clock::since_epoch()
}

#[cfg(feature = "simulation")]
thread_local! {
    /// Time of tokio's paused clock with the wall-clock time that it stands for, in a simulation.
    static SIMULATED: std::cell::Cell<Option<(Instant, Duration)>> = const { std::cell::Cell::new(None) };
    static OFFSET_MS: std::cell::Cell<i64> = const { std::cell::Cell::new(0) };
}

/// Lets the simulated wall clock of this thread differ from the true time.
#[cfg(feature = "simulation")]
pub(crate) fn set_offset(offset_ms: i64) {
    OFFSET_MS.set(offset_ms);
}

/// Lets the clocks of this thread follow tokio's paused clock, from a Unix time in milliseconds on.
///
/// `None` returns to the real clocks.
#[cfg(feature = "simulation")]
pub(crate) fn simulate(now_ms: Option<i64>) {
    let begin = |now_ms: i64| {
        let since_epoch = Duration::from_millis(now_ms.unsigned_abs());
        (tokio::time::Instant::now().into_std(), since_epoch)
    };
    SIMULATED.set(now_ms.map(begin));
}

/// Returns true if this thread runs in virtual time.
#[cfg(feature = "simulation")]
pub(crate) fn is_simulated() -> bool {
    SIMULATED.get().is_some()
}
