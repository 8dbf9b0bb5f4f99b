//! CPU time of filegrid's threads, by their names, and the share of the busiest thread.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use loadtest::process;
use loadtest::profile::Operation;

use crate::rows::{self, Transfer, Work};
use crate::servers::{RunningServer, ServerEnvironment, ServerKind};
use crate::transfer::{self, Round};

/// Row that shows whether the sessions of one association spread over many shards.
const SPREAD_ROW: &str = "pictures-sftp";
/// Number of shards that the node of [`SPREAD_ROW`] is asked to start.
const SPREAD_SHARDS: u8 = 8;
/// Factor for the uploads of [`SPREAD_ROW`], so that the logins do not hide a busy shard.
const SPREAD_FACTOR: u64 = 10;
/// Rows that are measured without `--rows`.
const ROWS: [&str; 4] = ["stream", "pictures-https", "http-download-4k", SPREAD_ROW];
/// Share of the CPU time below which a thread is left out.
const SHOWN_SHARE: f64 = 0.002;

/// CPU time of a thread.
struct Thread {
    name: String,
    seconds: f64,
}

/// CPU time of a node during a round.
struct Usage {
    /// Threads that exist at the end of the round.
    threads: Vec<Thread>,
    /// CPU time of the whole node, including the threads that have ended.
    total_seconds: f64,
}

/// Runs one round of some transfers, each on a new node, and returns a table.
///
/// `asked` has beginnings of row IDs.
///
/// # Errors
///
/// If a node does not start, or a request fails.
pub(crate) fn measure(
    kind: &ServerKind,
    place: &ServerEnvironment,
    asked: &[String],
) -> Result<String, String> {
    let is_selected = |id| match asked {
        [] => ROWS.contains(&id),
        _ => crate::named(id, asked),
    };
    let mut table = "| row | shards | threads | CPU s | share, % |\n|---|---:|---|---:|---:|\n".to_owned();
    for row in rows::all().into_iter().filter(|row| is_selected(row.id)) {
        let (Work::Transfer(mut of) | Work::Stream(mut of)) = row.work else {
            continue;
        };
        let mut place = place.below(row.id)?;
        if row.id == SPREAD_ROW {
            place.shards = Some(SPREAD_SHARDS);
            of.requests *= SPREAD_FACTOR;
        }
        let server = (kind.start)(&place)?;
        table.push_str(&run(&server, row.id, of)?.lines(row.id));
    }
    Ok(table)
}

/// Runs one round, and counts until the node is idle.
fn run(server: &RunningServer, id: &str, of: Transfer) -> Result<Usage, String> {
    let door = server.door(of.service, of.operation);
    let door = door.ok_or(format!("no endpoint for {id}"))?;
    let mut round = Round {
        root: &format!("/{id}"),
        is_prepared: false,
        verify: false,
    };
    if of.operation != Operation::Upload {
        transfer::measure(server, door, of, round)?;
        round.is_prepared = true;
    }
    let total_before = process::wait_until_idle(server.pid)?;
    let before = sample(server.pid);
    transfer::measure(server, door, of, round)?;
    let threads = sample(server.pid).into_iter().map(|(id, thread)| Thread {
        seconds: thread.seconds - before.get(&id).map_or(0.0, |earlier| earlier.seconds),
        ..thread
    });
    Ok(Usage {
        threads: threads.collect(),
        total_seconds: process::cpu_seconds(server.pid)? - total_before,
    })
}

impl Usage {
    /// Formats a line for all threads of each name, and one for the busiest single thread.
    fn lines(&self, id: &str) -> String {
        let mut by_name = BTreeMap::<&str, f64>::new();
        for thread in &self.threads {
            *by_name.entry(&thread.name).or_default() += thread.seconds;
        }
        let ended = self.total_seconds - by_name.values().sum::<f64>();
        by_name.insert("threads that have ended", ended);
        by_name.retain(|_, seconds| *seconds >= self.total_seconds * SHOWN_SHARE);
        let shards = self.shards();
        let mut text = String::new();
        let mut add_line = |name: &str, seconds: f64| {
            let share = 100.0 * seconds / self.total_seconds;
            let _ = writeln!(text, "| {id} | {shards} | {name} | {seconds:.3} | {share:.1} |");
        };
        for (name, seconds) in by_name {
            add_line(name, seconds);
        }
        let threads = self.threads.iter();
        if let Some(busiest) = threads.max_by(|one, other| one.seconds.total_cmp(&other.seconds)) {
            add_line(&format!("busiest thread: {}", busiest.name), busiest.seconds);
        }
        text
    }

    /// Counts the shards that really run. A node may start fewer than it is asked to.
    fn shards(&self) -> usize {
        let names = self.threads.iter().map(|thread| &thread.name);
        let shards: BTreeSet<_> = names.filter(|name| name.starts_with("shard-")).collect();
        shards.len()
    }
}

/// Returns the threads of a process with their CPU time so far, by thread ID.
fn sample(pid: u32) -> BTreeMap<u32, Thread> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten();
    let samples = threads.flatten().filter_map(|thread| {
        let read = |name| std::fs::read_to_string(thread.path().join(name)).ok();
        let id = thread.file_name().to_str()?.parse().ok()?;
        let nanoseconds: f64 = read("schedstat")?.split(' ').next()?.parse().ok()?;
        let name = read("comm")?.trim().to_owned();
        let seconds = nanoseconds / 1e9;
        Some((id, Thread { name, seconds }))
    });
    samples.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_busiest_thread_is_a_single_one_and_idle_shards_count() {
        let threads = [("shard-0", 4.0), ("shard-1", 0.0), ("ssh", 3.0), ("ssh", 3.0)];
        let threads = threads.map(|(name, seconds)| Thread {
            name: name.to_owned(),
            seconds,
        });
        let usage = Usage {
            threads: threads.into(),
            total_seconds: 10.0,
        };
        let expected = "| row | 2 | shard-0 | 4.000 | 40.0 |\n| row | 2 | ssh | 6.000 | 60.0 |\n\
                        | row | 2 | busiest thread: shard-0 | 4.000 | 40.0 |\n";
        assert_eq!(usage.lines("row"), expected);
    }
}
