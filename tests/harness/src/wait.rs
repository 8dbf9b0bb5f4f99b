//! Waiting for the background work of a server.

use std::fmt::{Debug, Display};
use std::time::Duration;

use crate::{Response, watchdog};

/// Time for which a test polls.
///
/// Only the pauses count, not the attempts, so a slow machine gets as many attempts as a fast one.
#[derive(Debug, Clone, Copy)]
pub struct Patience {
    /// Pause after each failed attempt.
    pub pause: Duration,
    /// Sum of the pauses after which the test fails.
    pub timeout: Duration,
}

impl Patience {
    /// Patience for the background work of one server.
    pub const USUAL: Self = Self::new(50, 30);
    /// Patience for the work of a cluster, such as a failover.
    pub const CLUSTER: Self = Self::new(50, 120);
    /// Patience for the start or the end of a process, for which nearly every test waits.
    pub const PROCESS: Self = Self::new(10, 120);

    /// Creates a patience from a pause in milliseconds and a timeout in seconds.
    pub const fn new(pause_ms: u64, timeout_s: u64) -> Self {
        Self {
            pause: Duration::from_millis(pause_ms),
            timeout: Duration::from_secs(timeout_s),
        }
    }

    /// Repeats an attempt until it succeeds. Panics with the last error after the timeout.
    #[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
    #[track_caller]
    pub fn poll<T, E: Display>(self, mut attempt: impl FnMut() -> Result<T, E>) -> T {
        watchdog::watch();
        let mut paused = Duration::ZERO;
        loop {
            match attempt() {
                Ok(value) => return value,
                Err(last) => assert!(paused < self.timeout, "gave up after {paused:?}: {last}"),
            }
            std::thread::sleep(self.pause);
            paused += self.pause;
        }
    }
}

/// Polls until a condition is true.
///
/// [`poll_for`] and [`poll_eq!`](crate::poll_eq) explain a failure better.
#[track_caller]
pub fn poll(mut is_so: impl FnMut() -> bool) {
    Patience::USUAL.poll(|| is_so().then_some(()).ok_or("the condition is false"));
}

/// Reads a value until it is ready, and returns it. A failure shows the last value.
#[track_caller]
pub fn poll_for<T: Debug>(mut read: impl FnMut() -> T, mut is_ready: impl FnMut(&T) -> bool) -> T {
    Patience::USUAL.poll(|| match read() {
        value if is_ready(&value) => Ok(value),
        value => Err(format!("the last value is {value:?}")),
    })
}

/// Evaluates two expressions until they are equal. A failure shows their last values.
#[macro_export]
macro_rules! poll_eq {
    ($found:expr, $expected:expr $(,)?) => {
        $crate::Patience::USUAL.poll(|| match (&$found, &$expected) {
            (found, expected) if *found == *expected => Ok(()),
            (found, expected) => Err(format!("found {found:?}, expected {expected:?}")),
        })
    };
}

/// Repeats a request until the response has this status. A failure shows the last response.
#[track_caller]
pub fn until(status: u16, mut ask: impl FnMut() -> Response) -> Response {
    Patience::USUAL.poll(|| match ask() {
        reply if reply.status == status => Ok(reply),
        reply => Err(format!(
            "got {} instead of {status}: {:.2000}",
            reply.status,
            reply.text()
        )),
    })
}
