//! Measurement of the rows on all servers in turn, in several rounds.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use loadtest::profile::Operation;
use serde::{Deserialize, Serialize};

use crate::metric::{self, Metric, Rounds, Sample};
use crate::rows::{Row, Transfer, Work};
use crate::servers::{Role, RunningServer, ServerEnvironment, ServerKind, Service};
use crate::transfer::{self, Round};
use crate::{disk, disk_limit, listing, memory, network, stream};

/// Divisor of the number of uploads in the warm-up round.
const WARM_UP_DIVISOR: u64 = 4;
/// Size of uploads above which plain files are truncated after each round, not only after the row.
const KEPT_MAX_BYTES: u64 = 64 << 10;

/// Results of a server in a row.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// Name of the server.
    pub(crate) server: String,
    /// Role of the server in the comparison.
    pub(crate) role: Role,
    /// True if an acknowledged upload survives a power cut.
    pub(crate) durable: bool,
    /// True if the server flushes the content of an upload before the reply, but not its name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) flushes_content_only: bool,
    /// Measured rounds, without the warm-up.
    pub(crate) rounds: Rounds,
    /// Error that ended the rounds early.
    pub(crate) failed: Option<String>,
}

/// Results of a row.
#[derive(Debug)]
pub(crate) struct RowResults {
    /// Measured row.
    pub(crate) row: Row,
    /// Results of the participating servers.
    pub(crate) entries: Vec<Entry>,
}

/// Comparison of servers on this machine.
pub(crate) struct Contest<'a> {
    kinds: Vec<&'a ServerKind>,
    place: ServerEnvironment,
    rounds: usize,
    /// Running servers by name.
    running: BTreeMap<&'static str, RunningServer>,
    /// Directory of each server that was started for the current row.
    directories: BTreeMap<&'static str, PathBuf>,
    /// Used bytes of the filesystem before the first row.
    first_used_bytes: u64,
    /// Most used bytes of the filesystem after any turn of a server.
    peak_used_bytes: u64,
    /// Limit of the disk in each round of the current row, in MiB/s.
    disk_limits: BTreeMap<usize, f64>,
    started: usize,
    /// Set by a signal that requests the end.
    interrupted: Arc<AtomicBool>,
}

/// Sample of a server in one round. `None` if the server does not support the operation.
pub(crate) type RoundResult = Result<Option<Sample>, String>;

impl<'a> Contest<'a> {
    /// Creates a comparison of `kinds` below the directory of `place`. `rounds` excludes the warm-up.
    pub(crate) fn new(
        kinds: Vec<&'a ServerKind>,
        place: ServerEnvironment,
        rounds: usize,
        interrupted: &Arc<AtomicBool>,
    ) -> Self {
        Self {
            first_used_bytes: disk::used_bytes(&place.directory),
            peak_used_bytes: 0,
            kinds,
            place,
            rounds,
            running: BTreeMap::new(),
            directories: BTreeMap::new(),
            disk_limits: BTreeMap::new(),
            started: 0,
            interrupted: Arc::clone(interrupted),
        }
    }

    /// Measures a row on new servers. Errors of a server are stored in its entry.
    pub(crate) fn measure(&mut self, row: Row) -> RowResults {
        let (all, once) = (0..=self.rounds, 1..=1);
        let entries = match row.work {
            Work::Transfer(of) | Work::Cold(of) | Work::Stream(of) => {
                self.each(Some(of.service), all, &mut |contest, kind, round| {
                    contest.transfer(&row, of, kind, round)
                })
            }
            // The delay line must never change the network of the machine.
            Work::Distant(_) if !network::is_inside() => Vec::new(),
            // The link sets the pace, so further rounds would repeat the first.
            Work::Distant(of) => self.each(Some(of.service), 0..=1, &mut |contest, kind, round| {
                contest.transfer(&row, of, kind, round)
            }),
            Work::Listing { files } => self.each(Some(Service::Http), all, &mut |contest, kind, round| {
                // No other server lists a tree in one response.
                if kind.role == Role::Peer {
                    return Ok(None);
                }
                listing::measure(contest.server(kind)?, files, round)
            }),
            Work::StartUp => self.each(None, once, &mut |contest, kind, _| contest.start_up(kind)),
            Work::Idle => self.each(None, once, &mut |contest, kind, _| {
                memory::idle(&contest.start(kind)?)
            }),
            Work::Connections(service, count) => self.each(Some(service), once, &mut |contest, kind, _| {
                memory::connections(&contest.start(kind)?, service, count)
            }),
        };
        self.running.clear();
        self.disk_limits.clear();
        for directory in std::mem::take(&mut self.directories).values() {
            disk::free(directory).unwrap_or_else(|why| print_progress(&why));
        }
        rustix::fs::sync();
        RowResults { row, entries }
    }

    /// Returns the most disk space that the rows have used at a time.
    pub(crate) fn peak_bytes(&self) -> u64 {
        self.peak_used_bytes.saturating_sub(self.first_used_bytes)
    }

    fn note_disk_use(&mut self) {
        self.peak_used_bytes = self.peak_used_bytes.max(disk::used_bytes(&self.place.directory));
    }

    /// Returns the limit of the disk in a round of the current row.
    ///
    /// The first call in the round measures it.
    fn disk_limit(&mut self, round: usize) -> Result<f64, String> {
        if let Some(limit) = self.disk_limits.get(&round) {
            return Ok(*limit);
        }
        let limit = disk_limit::measure(&self.place.directory)?;
        self.disk_limits.insert(round, limit);
        Ok(limit)
    }

    /// Runs one round of transfers with one server.
    fn transfer(&mut self, row: &Row, of: Transfer, kind: &ServerKind, round: usize) -> RoundResult {
        if let (Work::Cold(_), Some(directory)) = (row.work, self.directories.get(kind.name)) {
            disk::evict(directory)?;
        }
        let is_filegrid = matches!(kind.role, Role::Ours | Role::Variant);
        let needs_limit = is_filegrid && round > 0 && row.shows_disk_limit();
        let limit = needs_limit.then(|| self.disk_limit(round)).transpose()?;
        let directory = self.place.directory.clone();
        let server = self.server(kind)?;
        let Some(door) = server.door(of.service, of.operation) else {
            return Ok(None);
        };
        let is_upload = of.operation == Operation::Upload;
        let mut of = of.divided_by(kind.divisor);
        if is_upload && round == 0 {
            of.requests = of.requests.div_ceil(WARM_UP_DIVISOR);
        }
        let how = Round {
            root: &root(row.id, of, round),
            is_prepared: round > 0 && !is_upload,
            verify: round == 0,
        };
        let written_before = disk::written_bytes(&directory).filter(|_| is_upload);
        let mut sample = match row.work {
            Work::Distant(_) if round > 0 => transfer::measure_distant(server, door, of, how),
            Work::Stream(_) => stream::measure(server, door, of, how),
            _ => transfer::measure(server, door, of, how),
        }?;
        // This comes first: any other flush, or truncating the files, would spare the server its writes.
        if is_upload {
            let flush = if kind.durable {
                Duration::ZERO
            } else {
                disk::flush(&directory)?
            };
            metric::add_sustained_rates(&mut sample, flush);
        }
        if let Some(limit) = limit {
            metric::add_disk_share(&mut sample, limit);
        }
        if let Some((before, after)) = written_before.zip(disk::written_bytes(&directory)) {
            let written = after.saturating_sub(before) as f64;
            sample.insert(Metric::WrittenPerByte, written / (of.bytes * of.requests) as f64);
        }
        if is_upload
            && of.bytes > KEPT_MAX_BYTES
            && let Some(files) = server.files.clone()
        {
            self.note_disk_use();
            disk::free(&files)?;
        }
        Ok(Some(sample))
    }

    /// Runs `one` for all servers of a service in turn, or for all servers, in each round.
    ///
    /// Round 0 is the warm-up and does not count.
    fn each(
        &mut self,
        service: Option<Service>,
        rounds: RangeInclusive<usize>,
        one: &mut dyn FnMut(&mut Self, &ServerKind, usize) -> RoundResult,
    ) -> Vec<Entry> {
        let kinds = self.kinds.clone();
        let takes_part = |kind: &&&ServerKind| match service {
            Some(service) => kind.speaks.contains(&service),
            None => kind.role != Role::Floor,
        };
        let mut entries: Vec<(&ServerKind, Entry)> = kinds
            .iter()
            .filter(takes_part)
            .map(|kind| (*kind, entry(kind)))
            .collect();
        for round in rounds {
            entries.retain_mut(|(kind, entry)| {
                if entry.failed.is_some() || self.interrupted.load(Ordering::Relaxed) {
                    return true;
                }
                let done = one(self, kind, round);
                // Writes back the server's dirty pages now, so that they do not burden the next server.
                rustix::fs::sync();
                self.note_disk_use();
                match done {
                    Ok(None) => return false,
                    Ok(Some(sample)) if round > 0 => entry.rounds.add(sample),
                    Ok(Some(_)) => {}
                    Err(why) => {
                        print_progress(&format!("  {}: {why}", kind.name));
                        entry.failed = Some(without_local_paths(&why, &self.place.directory));
                    }
                }
                true
            });
        }
        entries.into_iter().map(|(_, entry)| entry).collect()
    }

    /// Returns the running server of a kind, and starts it if needed.
    fn server(&mut self, kind: &ServerKind) -> Result<&RunningServer, String> {
        if !self.running.contains_key(kind.name) {
            let started = self.start(kind)?;
            self.running.insert(kind.name, started);
        }
        self.running
            .get(kind.name)
            .ok_or_else(|| "the server is not running".to_owned())
    }

    fn start(&mut self, kind: &ServerKind) -> Result<RunningServer, String> {
        self.started += 1;
        let place = self
            .place
            .below(&format!("{}-{}", self.started, kind.file_name()))?;
        self.directories.insert(kind.name, place.directory.clone());
        (kind.start)(&place)
    }

    fn start_up(&mut self, kind: &ServerKind) -> RoundResult {
        let server = self.start(kind)?;
        let cpu = loadtest::process::cpu_seconds(server.pid)?;
        Ok(Some(Sample::from([
            (Metric::Seconds, server.started_after.as_secs_f64()),
            (Metric::CpuSeconds, cpu),
        ])))
    }
}

impl Entry {
    /// Creates an entry without results.
    pub(crate) fn new(server: &str, role: Role, durable: bool) -> Self {
        Self {
            server: server.to_owned(),
            role,
            durable,
            flushes_content_only: false,
            rounds: Rounds::default(),
            failed: None,
        }
    }

    /// Returns true if the server flushes at least the content of an upload before the reply.
    pub(crate) fn flushes(&self) -> bool {
        self.durable || self.flushes_content_only
    }
}

fn entry(kind: &ServerKind) -> Entry {
    Entry {
        flushes_content_only: kind.flushes_content_only,
        ..Entry::new(kind.name, kind.role, kind.durable)
    }
}

/// Returns the directory of a round on the server. Uploads use a new one in each round.
fn root(id: &str, of: Transfer, round: usize) -> String {
    match of.operation {
        Operation::Upload => format!("/{id}-{round}"),
        _ => format!("/{id}"),
    }
}

/// Makes the paths in an error relative to the run's directory or the checkout.
///
/// The results are published, and must not show the directories of this machine.
pub(crate) fn without_local_paths(error: &str, directory: &Path) -> String {
    let mut error = error.replace(&directory.display().to_string(), "RUN");
    // `target` may be a link to a directory outside the checkout.
    for relative in ["target", "."] {
        if let Ok(absolute) = Path::new(relative).canonicalize() {
            error = error.replace(&format!("{}/", absolute.display()), &format!("{relative}/"));
        }
    }
    error
}

/// Prints progress to standard error.
#[allow(clippy::print_stderr, reason = "progress of a long-running program")]
pub(crate) fn print_progress(text: &str) {
    eprintln!("{text}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_contain_no_local_paths() {
        let checkout = std::env::current_dir().unwrap();
        let error = format!("{}/vsftpd: cannot open /mnt/run-1/files", checkout.display());
        assert_eq!(
            without_local_paths(&error, Path::new("/mnt/run-1")),
            "./vsftpd: cannot open RUN/files"
        );
    }
}
