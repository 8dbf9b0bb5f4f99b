//! File transfers by the load generator.

use std::time::Duration;

use loadtest::cli::Cipher;
use loadtest::files::Files;
use loadtest::prng;
use loadtest::profile::{Mix, Operation, Profile};
use loadtest::resource_usage::ResourceUsage;
use loadtest::results::RunResults;
use loadtest::run_config::{Access, RunConfig};
use loadtest::schedule::{Pace, Until};
use loadtest::sizes::Sizes;
use loadtest::thresholds::Thresholds;

use crate::delay_line;
use crate::metric::{Metric, Sample};
use crate::rows::Transfer;
use crate::servers::{Endpoint, RunningServer};

/// Timeout of a request, plus one second for each MiB.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Depth of a distant SFTP client: 16 MiB in flight, over twice the bandwidth-delay product.
const DISTANT_DEPTH: u8 = 4;

/// Options of a round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Round<'a> {
    /// Directory of the files on the server.
    pub(crate) root: &'a str,
    /// True if the required files exist already.
    pub(crate) is_prepared: bool,
    /// True if downloaded bytes are compared with the uploaded ones.
    pub(crate) verify: bool,
}

/// Runs a round and returns its measurements.
///
/// # Errors
///
/// Message with the first error, including failed requests and different content.
pub(crate) fn measure(
    server: &RunningServer,
    door: &Endpoint,
    of: Transfer,
    round: Round<'_>,
) -> Result<Sample, String> {
    run(plan(server, door, of, round))
}

/// Works like [`measure`], with a client that is behind the delay line.
///
/// # Errors
///
/// The same as [`measure`], and if the delay line cannot be set up.
pub(crate) fn measure_distant(
    server: &RunningServer,
    door: &Endpoint,
    of: Transfer,
    round: Round<'_>,
) -> Result<Sample, String> {
    let mut plan = plan(server, door, of, round);
    if let Access::Sftp(access) = &mut plan.access {
        access.depth = DISTANT_DEPTH;
    }
    delay_line::with(|| run(plan))
}

/// Runs the load generator and returns its measurements.
///
/// # Errors
///
/// The same as [`measure`].
pub(crate) fn run(plan: RunConfig) -> Result<Sample, String> {
    let settles = plan.settle.is_some();
    let outcome = loadtest::run::run(plan)?;
    let mut figures = outcome.results;
    if !settles {
        figures.usage.server_cpu_after_s = Some(0.0);
    }
    if let Some(error) = figures.errors.first() {
        return Err(format!(
            "{} of {} requests failed: {}: {}",
            figures.errors_count(),
            figures.all.requests + figures.errors_count(),
            error.kind,
            error.example
        ));
    }
    if !outcome.is_complete {
        return Err(format!("the round is incomplete: {}", outcome.notes.join("; ")));
    }
    Ok(sample(&figures))
}

/// Returns the load generator's configuration for a round.
pub(crate) fn plan(server: &RunningServer, door: &Endpoint, of: Transfer, round: Round<'_>) -> RunConfig {
    let mut access = door.access.clone();
    if let (Access::Sftp(access), Some(cipher)) = (&mut access, of.cipher) {
        access.cipher = <Cipher as clap::ValueEnum>::from_str(cipher, false).ok();
    }
    // Each directory has its own content, the same for all servers. A store might keep repeated content only once.
    let seed = round
        .root
        .bytes()
        .fold(0, |seed, byte| prng::hash(seed, byte.into()));
    let profile = match of.operation {
        Operation::Upload => Profile::Upload,
        Operation::Download => Profile::Download,
        Operation::List => Profile::List,
        Operation::Archive => Profile::Archive,
    };
    RunConfig {
        access,
        targets: vec![door.target.clone()],
        profile,
        mix: Mix::default(),
        files: Files {
            root: format!("{}{}", door.base, round.root),
            sizes: Sizes::Fixed(of.bytes),
            seed,
            prepared: if profile.is_prepared() { of.files } else { 0 },
            // As many names as requests, so that each upload creates a new file.
            slots: of.requests,
            connections: of.connections as u64,
        },
        connections: of.connections,
        threads: 1,
        pace: Pace::Closed,
        until: Until::Requests(of.requests),
        warm_up: Duration::ZERO,
        verify: round.verify,
        timeout: TIMEOUT,
        grace: TIMEOUT,
        seed,
        pids: vec![server.pid],
        // The servers of plain files do no work after their replies.
        settle: server.files.is_none().then_some(server.idle_cores),
        keep: true,
        is_prepared: round.is_prepared,
        json: None,
        html: None,
        quiet: true,
        thresholds: Thresholds::default(),
    }
}

#[allow(clippy::cast_precision_loss, reason = "results are rounded for display")]
fn sample(figures: &RunResults) -> Sample {
    let (all, usage) = (&figures.all, &figures.usage);
    let (requests, gib) = (all.requests as f64, all.bytes as f64 / f64::from(1 << 30));
    let mut sample = Sample::from([
        (Metric::RequestsPerSecond, all.per_second),
        (Metric::MibPerSecond, all.mib_per_second),
        (Metric::Seconds, figures.elapsed_s),
        (Metric::P50, all.latency.p50_us),
        (Metric::P99, all.latency.p99_us),
    ]);
    sample.extend(cpu_sample(usage, requests, gib));
    if let Some(bytes) = usage.server_memory_peak_bytes {
        sample.insert(Metric::Memory, bytes as f64 / f64::from(1 << 20));
    }
    sample
}

/// Returns the CPU time until the server is idle, or nothing if the part after the reply is unknown.
fn cpu_sample(usage: &ResourceUsage, requests: f64, gib: f64) -> Sample {
    let Some((until_reply, after)) = usage.server_cpu_s.zip(usage.server_cpu_after_s) else {
        return Sample::new();
    };
    let cpu = until_reply + after;
    Sample::from([
        (Metric::CpuSeconds, cpu),
        (Metric::CpuPerGib, cpu / gib),
        (Metric::CpuPerRequest, cpu * 1e6 / requests),
        (Metric::CpuAfterPerGib, after / gib),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_includes_the_work_after_the_last_reply() {
        let mut usage = ResourceUsage {
            server_cpu_s: Some(1.0),
            ..ResourceUsage::default()
        };
        assert!(cpu_sample(&usage, 4.0, 2.0).is_empty());
        usage.server_cpu_after_s = Some(2.0);
        let expected = Sample::from([
            (Metric::CpuSeconds, 3.0),
            (Metric::CpuPerGib, 1.5),
            (Metric::CpuPerRequest, 750_000.0),
            (Metric::CpuAfterPerGib, 1.0),
        ]);
        assert_eq!(cpu_sample(&usage, 4.0, 2.0), expected);
    }
}
