//! Measurement of large uploads until filegrid has their checksums.

use std::time::Duration;

use loadtest::profile::Operation;
use loadtest::run_config::RunConfig;
use loadtest::{clock, process};
use serde_json::json;

use crate::http::{authorization, request_json};
use crate::metric::{Metric, Sample};
use crate::rows::Transfer;
use crate::servers::{Endpoint, RunningServer, Service};
use crate::transfer::{self, Round};

/// Pause between two listings that look for missing checksums.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// Maximum time from the last reply to the last checksum.
const CHECKSUMS_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs a round. The time of a server that lists no checksums ends with its last reply.
///
/// # Errors
///
/// If a request fails, or a checksum stays missing.
pub(crate) fn measure(
    server: &RunningServer,
    door: &Endpoint,
    of: Transfer,
    round: Round<'_>,
) -> Result<Sample, String> {
    let Some(api) = server.door(Service::Http, Operation::List) else {
        return transfer::measure(server, door, of, round);
    };
    let fields = authorization(api)?;
    let (cpu_before, read_before) = (process::cpu_seconds(server.pid)?, read_bytes(server.pid));
    let uploads = transfer::run(RunConfig {
        settle: None,
        ..transfer::plan(server, door, of, round)
    })?;
    let waited = wait_for_checksums(api, &fields, round.root, of.requests)?;
    let seconds = uploads.get(&Metric::Seconds).ok_or("the round has no duration")? + waited.as_secs_f64();
    let cpu = process::wait_until_idle(server.pid)? - cpu_before;
    let bytes = (of.bytes * of.requests) as f64;
    let mut sample = Sample::from([
        (Metric::Seconds, seconds),
        (Metric::MibPerSecond, bytes / f64::from(1 << 20) / seconds),
        (Metric::CpuPerGib, cpu * f64::from(1 << 30) / bytes),
    ]);
    if let Some((before, after)) = read_before.zip(read_bytes(server.pid)) {
        sample.insert(Metric::ReadPerByte, after.saturating_sub(before) as f64 / bytes);
    }
    Ok(sample)
}

/// Returns the time until `files` files below `root` have a checksum.
#[allow(clippy::disallowed_methods, reason = "a benchmark may sleep")]
fn wait_for_checksums(api: &Endpoint, fields: &str, root: &str, files: u64) -> Result<Duration, String> {
    let begun = clock::now();
    loop {
        let list = request_json(api, "/api/list/tree", fields, &json!({"Params": root}))?;
        let entries = list.as_array().ok_or("the response of list/tree is no list")?;
        let checksums = entries.iter().filter_map(|entry| entry.get("checksum")?.as_str());
        let hashed = checksums.filter(|checksum| !checksum.is_empty()).count() as u64;
        if hashed >= files {
            return Ok(begun.elapsed());
        }
        if begun.elapsed() > CHECKSUMS_TIMEOUT {
            return Err(format!(
                "only {hashed} of {files} files have a checksum after {CHECKSUMS_TIMEOUT:?}"
            ));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Returns the bytes that a process has read from disks, if the kernel counts them.
fn read_bytes(pid: u32) -> Option<u64> {
    let counters = std::fs::read_to_string(format!("/proc/{pid}/io")).ok()?;
    counters
        .lines()
        .find_map(|line| line.strip_prefix("read_bytes: "))?
        .parse()
        .ok()
}
