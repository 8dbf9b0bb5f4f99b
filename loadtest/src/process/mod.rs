//! CPU and memory usage of processes on this machine.

mod stat;
mod tree;

use std::time::Duration;

pub use self::tree::ProcessTree;
use crate::limits::SETTLE_MAX_SECONDS;

/// CPU seconds per [`LOOK`] up to which a process is idle. Background jobs of the server use less.
const IDLE_CPU_SECONDS: f64 = 0.02;
/// Interval of samples that detect idle processes, longer than the pauses of background jobs.
pub const IDLE_SAMPLE_INTERVAL: Duration = Duration::from_millis(600);

/// Returns the CPU seconds of a process and its descendants, ended children included.
///
/// [`Tree`] is exact over several samples, also if child processes come and go.
///
/// # Errors
///
/// If the process does not exist.
pub fn cpu_seconds(pid: u32) -> Result<f64, String> {
    ProcessTree::new(pid)?.cpu_seconds()
}

/// Returns the anonymous memory of a process and its descendants, in bytes.
///
/// # Errors
///
/// If the process does not exist.
pub fn memory_bytes(pid: u32) -> Result<u64, String> {
    ProcessTree::new(pid)?.memory_bytes()
}

/// Waits until a process and its descendants are idle, and returns their CPU seconds so far.
///
/// The wait ends after [`SETTLE_MAX_SECONDS`] in any case.
///
/// # Errors
///
/// If the process does not exist, or ends.
#[allow(clippy::disallowed_methods, reason = "measurements may sleep")]
pub fn wait_until_idle(pid: u32) -> Result<f64, String> {
    let mut tree = ProcessTree::new(pid)?;
    let mut idle = IdleDetector::new(tree.cpu_seconds()?, 0.0);
    loop {
        std::thread::sleep(IDLE_SAMPLE_INTERVAL);
        let now = tree.cpu_seconds()?;
        if idle.is_over(now) {
            return Ok(now);
        }
    }
}

/// Detection of idle processes by successive samples of their CPU usage.
#[derive(Debug)]
pub struct IdleDetector {
    before: f64,
    looks: u32,
    idle_cores: f64,
}

impl IdleDetector {
    /// Starts with the CPU seconds so far. The processes may use `idle_cores` while they are idle.
    #[must_use]
    pub fn new(cpu_seconds: f64, idle_cores: f64) -> Self {
        Self {
            before: cpu_seconds,
            looks: 0,
            idle_cores,
        }
    }

    /// Returns true if the processes are idle or the maximum wait is over.
    ///
    /// It must be called every [`LOOK`] with the CPU seconds so far.
    pub fn is_over(&mut self, cpu_seconds: f64) -> bool {
        let used = cpu_seconds - std::mem::replace(&mut self.before, cpu_seconds);
        self.looks += 1;
        used <= IDLE_CPU_SECONDS + self.idle_cores * IDLE_SAMPLE_INTERVAL.as_secs_f64()
            || IDLE_SAMPLE_INTERVAL * self.looks >= Duration::from_secs(SETTLE_MAX_SECONDS)
    }
}
