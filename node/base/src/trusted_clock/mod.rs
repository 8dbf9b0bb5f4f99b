//! The time for everything that removes by age. `docs/reasons/removals.md` gives the reasons.
//!
//! The wall clock is one witness. It counts while it agrees with the last trusted time plus the running time since.
//! Otherwise data ages by that running time, until the kernel, the members or the operator confirm the wall clock.
//!
//! `TrustedTime` cannot be made from a number, so the expiry of bins, events and quarantine, and the walk of a
//! retention rule, do not compile with another clock.
//!
//! # Layout
//!
//! `DATA/clock` has the last trusted time, in decimal Unix milliseconds. The word `leaped` follows it in the day after
//! a leap that nobody has confirmed.

mod judge;
mod kernel;
#[cfg(feature = "simulation")]
mod simulated;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use filegrid_common::{atomic_file, text_file, threads};
use parking_lot::Mutex;

pub use self::judge::ClockDoubt;
use self::judge::{Judge, Reading};
#[cfg(feature = "simulation")]
pub use self::simulated::SimulatedClock;
use crate::clock;

/// Interval at which the wall clock is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the trusted time is stored.
const SAVE_INTERVAL: Duration = Duration::from_secs(600);

/// End of `DATA/clock` after a leap. A restart must not shorten the wait.
const LEAPED: &str = " leaped";

/// `None` in a process without `DATA`, which trusts the wall clock.
static JUDGE: Mutex<Option<Judge>> = Mutex::new(None);
/// Lower bound of [`stamp_ms`], which must take no lock.
static STAMP_MIN_MS: AtomicI64 = AtomicI64::new(0);

/// A moment, as the range in which its true time lies. Only [`now`] tells the present one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TrustedTime {
    earliest_ms: i64,
    latest_ms: i64,
}

impl TrustedTime {
    /// The end of time, for a removal that does not depend on any age.
    pub const END: Self = Self::exactly(i64::MAX);

    const fn exactly(time_ms: i64) -> Self {
        Self {
            earliest_ms: time_ms,
            latest_ms: time_ms,
        }
    }

    /// Returns a time that a test has chosen, in Unix milliseconds.
    #[cfg(feature = "simulation")]
    #[must_use]
    pub const fn simulated(time_ms: i64) -> Self {
        Self::exactly(time_ms)
    }

    /// Returns the Unix time in milliseconds that has surely passed. Ages are measured up to it.
    #[must_use]
    pub fn earliest_ms(self) -> i64 {
        self.earliest_ms
    }

    /// Returns the Unix time in milliseconds that this moment has at most. Ages are measured from it.
    #[must_use]
    pub fn latest_ms(self) -> i64 {
        self.latest_ms
    }

    /// Returns the moment that is `age_ms` earlier.
    #[must_use]
    pub fn minus_ms(self, age_ms: i64) -> Self {
        Self {
            earliest_ms: self.earliest_ms.saturating_sub(age_ms),
            latest_ms: self.latest_ms.saturating_sub(age_ms),
        }
    }

    /// Returns this moment, or a Unix time in milliseconds if that is earlier.
    #[must_use]
    pub fn at_most(self, time_ms: i64) -> Self {
        Self {
            earliest_ms: self.earliest_ms.min(time_ms),
            latest_ms: self.latest_ms.min(time_ms),
        }
    }
}

fn read() -> Reading {
    Reading {
        wall_ms: clock::now_ms(),
        at: clock::monotonic(),
    }
}

/// Calls `with` under the lock, so that the readings which it passes on are in order.
fn with_judge<T>(with: impl FnOnce(&mut Judge) -> T) -> Option<T> {
    #[cfg(feature = "simulation")]
    if let Some(simulated) = SimulatedClock::current() {
        return simulated.judge.borrow_mut().as_mut().map(with);
    }
    JUDGE.lock().as_mut().map(with)
}

/// Returns the present moment.
#[must_use]
pub fn now() -> TrustedTime {
    with_judge(|judge| judge.observe(read())).unwrap_or_else(|| TrustedTime::exactly(clock::now_ms()))
}

/// Returns the Unix time in milliseconds for new data.
///
/// A clock that was set back does not make it look old.
#[must_use]
pub fn stamp_ms() -> i64 {
    #[cfg(feature = "simulation")]
    if SimulatedClock::current().is_some() {
        let min_ms = with_judge(|judge| {
            judge.observe(read());
            judge.stamp_min_ms()
        });
        return clock::now_ms().max(min_ms.unwrap_or(0));
    }
    clock::now_ms().max(STAMP_MIN_MS.load(Ordering::Relaxed))
}

/// Returns the trusted Unix time in milliseconds while the wall clock is known to be far ahead.
///
/// Values that never decrease must use it, or they would stay in the future after the clock is corrected.
#[must_use]
pub fn corrected_ms() -> Option<i64> {
    with_judge(|judge| {
        judge.observe(read());
        judge.is_refuted_ahead().then(|| judge.trusted_ms())
    })?
}

/// Returns the reason why the wall clock is not trusted; `None` if it is.
#[must_use]
pub fn doubt() -> Option<ClockDoubt> {
    with_judge(|judge| {
        judge.observe(read());
        judge.doubt()
    })?
}

/// Trusts the wall clock, on the word of the operator.
///
/// # Errors
///
/// If most members have another time.
pub fn confirm() -> Result<(), ClockDoubt> {
    with_judge(|judge| judge.confirm(read())).unwrap_or(Ok(()))
}

/// Notes by how many milliseconds the clock of each member differs; `None` if that is unknown.
pub fn note_members(offsets_ms: &[Option<i64>]) {
    with_judge(|judge| judge.hear_members(read(), offsets_ms));
}

/// Checks the wall clock, and stores the trusted time, until it is dropped.
pub struct ClockWatch {
    path: PathBuf,
}

impl ClockWatch {
    /// Begins with the time that is stored in `DATA`. Without one, the wall clock is trusted.
    ///
    /// # Errors
    ///
    /// If no thread can be started.
    pub fn start(data: &Path) -> io::Result<Arc<Self>> {
        let path = data.join("clock");
        let stored = text_file::read(&path).unwrap_or_default();
        let stored_ms = stored
            .split_whitespace()
            .next()
            .and_then(|word| word.parse().ok());
        *JUDGE.lock() = Some(Judge::new(stored_ms, stored.contains(LEAPED), read()));
        let (watch, mut last) = (Arc::new(Self { path }), LastCheck::default());
        watch.check(&mut last);
        threads::spawn_periodic("clock", &watch, CHECK_INTERVAL, move |watch| {
            watch.check(&mut last)
        })?;
        Ok(watch)
    }

    fn check(&self, last: &mut LastCheck) {
        let mut locked = JUDGE.lock();
        let Some(judge) = locked.as_mut() else { return };
        let reading = read();
        judge.observe(reading);
        if judge.doubt().is_some() && kernel::vouches_for(reading.wall_ms) {
            judge.hear_kernel(reading);
        }
        STAMP_MIN_MS.store(judge.stamp_min_ms(), Ordering::Relaxed);
        let (doubt, trusted_ms) = (judge.doubt(), judge.trusted_ms());
        let leaped = if doubt.is_some() && judge.has_just_leaped() {
            LEAPED
        } else {
            ""
        };
        drop(locked);
        let has_changed = std::mem::replace(&mut last.doubt, doubt) != doubt;
        match doubt {
            Some(doubt) if has_changed => tracing::warn!(wall_ms = reading.wall_ms, trusted_ms, "{doubt}"),
            None if has_changed => tracing::info!("the clock is trusted again"),
            Some(_) | None => {}
        }
        if has_changed || last.saved.is_none_or(|saved| reading.at >= saved + SAVE_INTERVAL) {
            last.saved = Some(reading.at);
            // An older time only makes the next start more careful, so a full disk needs no report here.
            let _ = atomic_file::replace(&self.path, format!("{trusted_ms}{leaped}\n").as_bytes());
        }
    }
}

#[derive(Default)]
struct LastCheck {
    doubt: Option<ClockDoubt>,
    saved: Option<Instant>,
}
