//! Measurement of a server's memory.

use std::time::Duration;

use loadtest::profile::Operation;
use loadtest::run_config::RunConfig;
use loadtest::units::show_count;
use loadtest::{clock, process};

use crate::contest::RoundResult;
use crate::metric::{Metric, Sample};
use crate::process_status::mebibytes;
use crate::rows::Transfer;
use crate::servers::{RunningServer, Service};
use crate::transfer::{self, Round};

/// Time for a started server to become idle.
const REST: Duration = Duration::from_secs(1);
/// Number of lines in the table of [`growth`]. Each has its own directories.
const STEPS: u64 = 20;
/// Connections that upload in [`growth`].
const UPLOADERS: usize = 64;

/// Measures the memory of an unused server.
///
/// # Errors
///
/// If its process has exited.
#[allow(
    clippy::cast_precision_loss,
    clippy::disallowed_methods,
    reason = "a benchmark may sleep"
)]
pub(crate) fn idle(server: &RunningServer) -> RoundResult {
    std::thread::sleep(REST);
    let bytes = process::memory_bytes(server.pid)?;
    Ok(Some(Sample::from([(
        Metric::Memory,
        bytes as f64 / f64::from(1 << 20),
    )])))
}

/// Measures the peak memory of a server while `count` connections download small files.
///
/// # Errors
///
/// If a request fails.
pub(crate) fn connections(server: &RunningServer, service: Service, count: usize) -> RoundResult {
    let Some(door) = server.door(service, Operation::Download) else {
        return Ok(None);
    };
    let of = Transfer {
        service,
        operation: Operation::Download,
        bytes: 4096,
        files: 1_000,
        requests: 1_000,
        connections: 1,
        cipher: None,
    };
    let round = Round {
        root: "/connections",
        is_prepared: false,
        verify: false,
    };
    // One connection uploads the files, so that uploads on the others do not affect the result.
    transfer::measure(server, door, of, round)?;
    let crowd = Transfer {
        requests: count as u64 * 4,
        connections: count,
        ..of
    };
    let again = Round {
        is_prepared: true,
        ..round
    };
    let sample = transfer::measure(server, door, crowd, again)?;
    Ok(Some(
        sample
            .into_iter()
            .filter(|(metric, _)| *metric == Metric::Memory)
            .collect(),
    ))
}

/// Uploads `files` new files of `bytes`, and prints the memory of the server as a table, line by line.
///
/// # Errors
///
/// If a request fails.
pub(crate) fn growth(server: &RunningServer, files: u64, bytes: u64, print: fn(&str)) -> Result<(), String> {
    let door = server.door(Service::Http, Operation::Upload);
    let door = door.ok_or("no endpoint for HTTP")?;
    print("| files | seconds | uploads/s | anonymous MiB | resident MiB | peak of resident MiB |");
    print("|---:|---:|---:|---:|---:|---:|");
    let begun = clock::now();
    let print_line = |done: u64, rate: &str| {
        let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid)).unwrap_or_default();
        let sizes = ["RssAnon:", "VmRSS:", "VmHWM:"].map(|field| mebibytes(&status, field));
        let sizes = sizes
            .map(|size| size.map(show_count).unwrap_or_default())
            .join(" | ");
        let (done, seconds) = (show_count(done), begun.elapsed().as_secs());
        print(&format!("| {done} | {seconds} | {rate} | {sizes} |"));
    };
    print_line(0, "idle");
    let mut done = 0;
    while done < files {
        let requests = files.div_ceil(STEPS).min(files - done);
        let of = Transfer {
            service: Service::Http,
            operation: Operation::Upload,
            bytes,
            files: requests,
            requests,
            connections: UPLOADERS,
            cipher: None,
        };
        let round = Round {
            root: &format!("/growth-{done}"),
            is_prepared: false,
            verify: false,
        };
        let sample = transfer::run(RunConfig {
            // A pause would let background work catch up, and hide its backlog.
            settle: None,
            ..transfer::plan(server, door, of, round)
        })?;
        done += requests;
        let rate = sample
            .get(&Metric::RequestsPerSecond)
            .copied()
            .unwrap_or_default();
        print_line(done, &Metric::RequestsPerSecond.show(rate));
    }
    process::wait_until_idle(server.pid)?;
    print_line(done, "idle");
    Ok(())
}
