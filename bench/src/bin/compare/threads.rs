//! CPU time of filegrid's threads, by their names.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use loadtest::process;
use loadtest::profile::Operation;

use crate::rows::{self, Work};
use crate::servers::RunningServer;
use crate::transfer::{self, Round};

/// Rows that are measured without `--rows`.
const ROWS: [&str; 3] = ["stream", "pictures-https", "http-download-4k"];
/// Share of the CPU time below which a thread is left out.
const SHOWN_SHARE: f64 = 0.002;

/// Runs one round of some transfers and returns a table. `asked` has beginnings of row IDs.
///
/// # Errors
///
/// If a request fails.
pub(crate) fn measure(server: &RunningServer, asked: &[String]) -> Result<String, String> {
    let is_selected = |id| match asked {
        [] => ROWS.contains(&id),
        _ => crate::named(id, asked),
    };
    let mut table = "| row | threads | CPU s | share, % |\n|---|---|---:|---:|\n".to_owned();
    for row in rows::all().into_iter().filter(|row| is_selected(row.id)) {
        let (Work::Transfer(of) | Work::Stream(of)) = row.work else {
            continue;
        };
        let door = server.door(of.service, of.operation);
        let door = door.ok_or(format!("no endpoint for {}", row.id))?;
        let mut round = Round {
            root: &format!("/{}", row.id),
            is_prepared: false,
            verify: false,
        };
        if of.operation != Operation::Upload {
            transfer::measure(server, door, of, round)?;
            round.is_prepared = true;
        }
        let (total_before, before) = (process::wait_until_idle(server.pid)?, sample(server.pid));
        transfer::measure(server, door, of, round)?;
        let mut used = BTreeMap::<String, f64>::new();
        for (id, (name, seconds)) in sample(server.pid) {
            *used.entry(name).or_default() += seconds - before.get(&id).map_or(0.0, |(_, earlier)| *earlier);
        }
        let total = process::cpu_seconds(server.pid)? - total_before;
        used.insert(
            "threads that have ended".to_owned(),
            total - used.values().sum::<f64>(),
        );
        used.retain(|_, seconds| *seconds >= total * SHOWN_SHARE);
        for (name, seconds) in used {
            let share = 100.0 * seconds / total;
            let _ = writeln!(table, "| {} | {name} | {seconds:.3} | {share:.1} |", row.id);
        }
    }
    Ok(table)
}

/// Returns the name and the CPU seconds of each thread of a process, by thread ID.
fn sample(pid: u32) -> BTreeMap<u32, (String, f64)> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten();
    let samples = threads.flatten().filter_map(|thread| {
        let read = |name| std::fs::read_to_string(thread.path().join(name)).ok();
        let id = thread.file_name().to_str()?.parse().ok()?;
        let nanoseconds: f64 = read("schedstat")?.split(' ').next()?.parse().ok()?;
        Some((id, (read("comm")?.trim().to_owned(), nanoseconds / 1e9)))
    });
    samples.collect()
}
