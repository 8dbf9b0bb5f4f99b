//! Instructions of a node for each request, counted by callgrind.
//!
//! The count covers all threads in user space, and hardly depends on other load of the machine.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;

use loadtest::process::{self, IDLE_SAMPLE_INTERVAL, IdleDetector};
use loadtest::profile::Operation;
use loadtest::run_config::RunConfig;
use loadtest::units::show_count;

use crate::rows::{self, Transfer, Work};
use crate::servers::{RunningServer, ServerEnvironment, ServerKind};
use crate::transfer::{self, Round};

/// Rows that are counted without `--rows`.
const ROWS: [&str; 3] = ["http-upload-4k", "http-download-4k", "http-download-64k"];
/// Divisor of the number of small files of a row, because callgrind is slow.
const DIVISOR: u64 = 10;
/// Factor by which an idle node may exceed the usual idle CPU time under callgrind.
const IDLE_SLOWDOWN: f64 = 5.0;
/// Command that runs the node on epoll: valgrind 3.19 stops all threads while one waits in io_uring.
const LAUNCHER: [&str; 4] = [
    ".ci/without-io-uring",
    "valgrind",
    "--tool=callgrind",
    "--fair-sched=yes",
];

/// Counts the instructions of transfers and returns a table. `asked` has beginnings of row IDs.
///
/// The profile of each row is copied to the directory `profiles`, if given.
///
/// # Errors
///
/// If valgrind is missing, or a request fails.
pub(crate) fn measure(
    kind: &ServerKind,
    mut place: ServerEnvironment,
    asked: &[String],
    profiles: Option<&Path>,
) -> Result<String, String> {
    let output = place.directory.join("callgrind");
    place.launcher = LAUNCHER.map(OsString::from).into();
    place
        .launcher
        .push(format!("--callgrind-out-file={}", output.display()).into());
    let server = (kind.start)(&place)?;
    let is_selected = |id| match asked {
        [] => ROWS.contains(&id),
        _ => crate::named(id, asked),
    };
    let transfers = rows::all().into_iter().filter_map(|row| match row.work {
        Work::Transfer(of) if is_selected(row.id) => Some((row, of.divided_by(DIVISOR))),
        _ => None,
    });
    let mut table = "| work | requests | instructions/request |\n|---|---:|---:|\n".to_owned();
    for (number, (row, of)) in (1..).zip(transfers) {
        profile(&server, row.id, of)?;
        // callgrind numbers its dumps.
        let dump = output.with_extension(format!("{number}"));
        let text = std::fs::read(&dump).map_err(|error| format!("{}: {error}", dump.display()))?;
        let total = total(&String::from_utf8_lossy(&text));
        let total = total.ok_or(format!("{} has no total", dump.display()))?;
        let (requests, each) = (show_count(of.requests), show_count(total / of.requests));
        let _ = writeln!(table, "| {} | {requests} | {each} |", row.title());
        if let Some(directory) = profiles {
            let path = directory.join(format!("{}.{}", kind.file_name(), row.id));
            std::fs::create_dir_all(directory)
                .and_then(|()| std::fs::write(&path, text))
                .map_err(|error| format!("{}: {error}", path.display()))?;
        }
    }
    Ok(table)
}

/// Runs a warm-up round and a counted one, and makes callgrind dump the profile of the second.
fn profile(server: &RunningServer, id: &str, of: Transfer) -> Result<(), String> {
    let door = server.door(of.service, of.operation);
    let door = door.ok_or(format!("no endpoint for {id}"))?;
    let is_upload = of.operation == Operation::Upload;
    let run = |root: &str, is_prepared| {
        let round = Round {
            root,
            is_prepared,
            verify: false,
        };
        transfer::run(RunConfig {
            settle: None,
            ..transfer::plan(server, door, of, round)
        })?;
        wait_until_idle(server.pid)
    };
    let root = format!("/{id}");
    run(&root, false)?;
    control(server.pid, "zero")?;
    if is_upload {
        run(&format!("{root}-counted"), false)?;
    } else {
        run(&root, true)?;
    }
    control(server.pid, "dump")
}

/// Waits for the work that follows the last reply.
#[allow(clippy::disallowed_methods, reason = "a benchmark may sleep")]
fn wait_until_idle(pid: u32) -> Result<(), String> {
    let used = || process::cpu_seconds(pid).map(|seconds| seconds / IDLE_SLOWDOWN);
    let mut idle = IdleDetector::new(used()?, 0.0);
    loop {
        std::thread::sleep(IDLE_SAMPLE_INTERVAL);
        if idle.is_over(used()?) {
            return Ok(());
        }
    }
}

/// Sends a command to callgrind and waits for its end.
fn control(pid: u32, command: &str) -> Result<(), String> {
    let output = Command::new("vgdb")
        .arg(format!("--pid={pid}"))
        .arg(command)
        .output();
    let output = output.map_err(|error| format!("cannot run vgdb: {error}; install valgrind"))?;
    if output.status.success() {
        return Ok(());
    }
    let why = String::from_utf8_lossy(&output.stderr);
    Err(format!("cannot send {command} to callgrind: {}", why.trim()))
}

/// Returns the number of instructions in a profile.
fn total(profile: &str) -> Option<u64> {
    let total = profile
        .lines()
        .rev()
        .find_map(|line| line.strip_prefix("totals:"))?;
    total.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_profile_has_a_total() {
        assert_eq!(total("summary: 7\nfn=(1) main\n0 7\n\ntotals: 7\n"), Some(7));
        assert_eq!(total("summary: 7\nfn=(1) main\n"), None);
    }
}
