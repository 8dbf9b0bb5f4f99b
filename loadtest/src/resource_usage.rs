//! CPU and memory usage of the load generator, and of servers on this machine.
//!
//! The CPU time of a server comes from the CPU clocks of its processes, because `/proc/PID/stat` is too coarse.

use std::time::{Duration, Instant};

use rustix::thread::Pid;
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;

use crate::clock;
use crate::process::ProcessTree;

/// Share of its time, 0 to 1, above which a busy thread may have limited the rate.
const BUSY_MAX: f64 = 0.85;
/// Share of its time, 0 to 1, above which a thread's wait for a core distorts latencies.
const WAITED_MAX: f64 = 0.25;

/// Resource usage during the measurement.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ResourceUsage {
    /// CPU seconds of the load generator.
    pub generator_cpu_s: f64,
    /// CPU microseconds of the load generator for each request, failed ones included.
    pub generator_us_per_request: f64,
    /// Share of its time, 0 to 1, that the busiest thread of the load generator worked.
    pub busiest_thread: f64,
    /// Maximum share of its time, 0 to 1, that a thread of the load generator waited for a core.
    pub waited_for_core: f64,
    /// Number of threads that sent requests.
    pub threads: usize,
    /// CPU seconds of the server processes (`--pid`) and all their descendants.
    pub server_cpu_s: Option<f64>,
    /// CPU microseconds of the server processes for each request.
    pub server_us_per_request: Option<f64>,
    /// CPU seconds of the server processes after the last response until they were idle (`--settle`).
    pub server_cpu_after_s: Option<f64>,
    /// Peak of the anonymous memory of the server processes, in bytes.
    pub server_memory_peak_bytes: Option<u64>,
    /// True if the load generator probably limited the rate.
    pub generator_was_the_limit: bool,
}

impl ResourceUsage {
    /// Returns warnings for the report.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.busiest_thread > BUSY_MAX {
            warnings.push(format!(
                "the load generator may limit the rate: one of {} threads was busy {:.0} % of the time; use more \
                 --threads or another machine",
                self.threads,
                self.busiest_thread * 100.0
            ));
        }
        if self.waited_for_core > WAITED_MAX {
            warnings.push(format!(
                "latencies include waits of the load generator, {:.0} % of the time for a core; reserve cores for it",
                self.waited_for_core * 100.0
            ));
        }
        warnings
    }
}

/// Server processes on this machine.
#[derive(Debug)]
pub struct ServerProcesses(Vec<ProcessTree>);

impl ServerProcesses {
    /// Finds processes by their IDs.
    ///
    /// # Errors
    ///
    /// If a process does not exist.
    pub fn find(pids: &[u32]) -> Result<Self, String> {
        let trees = pids.iter().map(|pid| ProcessTree::new(*pid));
        trees.collect::<Result<_, _>>().map(Self)
    }

    /// Returns true if there are no processes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the CPU seconds of all processes so far, or `None` if there are no processes.
    ///
    /// # Errors
    ///
    /// If a process has ended.
    pub fn cpu_seconds(&mut self) -> Result<Option<f64>, String> {
        let sum = self
            .0
            .iter_mut()
            .map(ProcessTree::cpu_seconds)
            .sum::<Result<f64, _>>()?;
        Ok((!self.0.is_empty()).then_some(sum))
    }

    /// Samples the memory of all processes, and returns the peak in bytes.
    ///
    /// `None` if there are no processes. The peak is that of all calls so far.
    ///
    /// # Errors
    ///
    /// If a process has ended.
    pub fn memory_peak_bytes(&mut self) -> Result<Option<u64>, String> {
        let sum = self
            .0
            .iter_mut()
            .map(ProcessTree::memory_peak_bytes)
            .sum::<Result<u64, _>>()?;
        Ok((!self.0.is_empty()).then_some(sum))
    }
}

/// Resource usage up to a point in time.
#[derive(Debug)]
pub struct Sample {
    at: Instant,
    own: Duration,
    threads: Vec<(Duration, Duration)>,
    /// CPU seconds of the server processes.
    pub servers: Option<f64>,
}

impl Sample {
    /// Samples threads of this process, and the server processes.
    ///
    /// # Errors
    ///
    /// If a server process has ended.
    pub fn take(threads: &[Pid], servers: &mut ServerProcesses) -> Result<Self, String> {
        let servers = servers.cpu_seconds()?;
        let own = clock_gettime(ClockId::ProcessCPUTime);
        Ok(Self {
            at: clock::now(),
            own: Duration::try_from(own).unwrap_or_default(),
            threads: threads.iter().map(|thread| scheduled(*thread)).collect(),
            servers,
        })
    }

    /// Calculates the usage since an earlier sample, in which `requests` were measured.
    #[must_use]
    #[allow(clippy::cast_precision_loss, reason = "figures are shown with a few digits")]
    pub fn since(&self, before: &Self, requests: u64) -> ResourceUsage {
        let wall = self.at.duration_since(before.at).as_secs_f64().max(1e-9);
        let pairs = self.threads.iter().zip(&before.threads);
        let (busy, waited): (Vec<f64>, Vec<f64>) = pairs
            .map(|(now, then)| {
                let part = |now: Duration, then: Duration| now.saturating_sub(then).as_secs_f64() / wall;
                (part(now.0, then.0), part(now.1, then.1))
            })
            .unzip();
        let most = |all: &[f64]| all.iter().copied().fold(0.0, f64::max);
        let own = self.own.saturating_sub(before.own).as_secs_f64();
        let server = self.servers.zip(before.servers).map(|(now, then)| now - then);
        let requests = requests.max(1) as f64;
        let (busiest_thread, waited_for_core) = (most(&busy), most(&waited));
        ResourceUsage {
            generator_cpu_s: own,
            generator_us_per_request: own * 1e6 / requests,
            busiest_thread,
            waited_for_core,
            threads: self.threads.len(),
            server_cpu_s: server,
            server_us_per_request: server.map(|seconds| seconds * 1e6 / requests),
            server_cpu_after_s: None,
            server_memory_peak_bytes: None,
            generator_was_the_limit: busiest_thread > BUSY_MAX,
        }
    }
}

/// Returns CPU time and waiting time of a thread, or zero if the kernel does not report them.
fn scheduled(thread: Pid) -> (Duration, Duration) {
    let path = format!("/proc/self/task/{}/schedstat", thread.as_raw_nonzero());
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let mut fields = text.split_whitespace().map(|field| field.parse().unwrap_or(0));
    let mut next = || Duration::from_nanos(fields.next().unwrap_or(0));
    (next(), next())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_is_seen() {
        let threads = [rustix::thread::gettid()];
        let mut servers = ServerProcesses::find(&[std::process::id()]).unwrap();
        let before = Sample::take(&threads, &mut servers).unwrap();
        let begin = clock::now();
        while begin.elapsed() < Duration::from_millis(200) {
            std::hint::spin_loop();
        }
        let usage = Sample::take(&threads, &mut servers).unwrap().since(&before, 100);
        assert!(
            usage.generator_cpu_s > 0.0 && usage.generator_us_per_request > 0.0,
            "{usage:?}"
        );
        assert!(usage.busiest_thread > 0.0, "{usage:?}");
        assert!(
            usage.server_cpu_s.is_some_and(|seconds| seconds > 0.0),
            "{usage:?}"
        );
        assert!(servers.memory_peak_bytes().unwrap() > Some(0));
        assert!(ServerProcesses::find(&[u32::MAX]).is_err());
    }

    #[test]
    fn a_busy_generator_says_so() {
        let quiet = ResourceUsage::default();
        assert!(quiet.warnings().is_empty());
        let busy = ResourceUsage {
            busiest_thread: 0.97,
            waited_for_core: 0.5,
            ..quiet
        };
        assert_eq!(busy.warnings().len(), 2);
        assert!(busy.warnings()[0].contains("97 %"));
    }
}
