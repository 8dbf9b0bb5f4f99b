//! Measurement of the rows on all servers in turn, in several rounds.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use loadtest::profile::Operation;
use serde::{Deserialize, Serialize};

use crate::metric::{Rounds, Sample};
use crate::rows::{Row, Transfer, Work};
use crate::servers::{Endpoint, Role, RunningServer, ServerEnvironment, ServerKind, Service};
use crate::transfer::{self, Round};
use crate::{listing, memory, network, proposals, resume};

/// Minimum size of uploads that are deleted after each round, to free disk space.
///
/// Smaller ones stay to the end, because ext4 is slower after many deletes.
const LARGE_BYTES: u64 = 1 << 20;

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
    /// Directory of the last start of each server.
    directories: BTreeMap<&'static str, PathBuf>,
    service: Option<Service>,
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
            kinds,
            place,
            rounds,
            running: BTreeMap::new(),
            directories: BTreeMap::new(),
            service: None,
            started: 0,
            interrupted: Arc::clone(interrupted),
        }
    }

    /// Measures a row. Errors of a server are stored in its entry.
    pub(crate) fn measure(&mut self, row: Row) -> RowResults {
        let entries = match row.work {
            Work::Transfer(of) | Work::Cold(of) => self.transfers(&row, of),
            // The delay line must never change the network of the machine.
            Work::Distant(_) if !network::is_inside() => Vec::new(),
            Work::Distant(of) => {
                // The link sets the pace, so further rounds would repeat the first.
                let rounds = std::mem::replace(&mut self.rounds, 1);
                let entries = self.transfers(&row, of);
                self.rounds = rounds;
                entries
            }
            Work::Resume => {
                let mut seen = resume::FirstArchive::default();
                self.each(Some(Service::Http), &mut |contest, kind, round| {
                    let server = contest.server(kind)?;
                    resume::measure(server, kind.role, round, &mut seen)
                })
            }
            Work::Listing { files } => self.each(Some(Service::Http), &mut |contest, kind, round| {
                let server = contest.server(kind)?;
                listing::measure(server, kind, files, round)
            }),
            Work::StartUp => self.each(None, &mut |contest, kind, _| contest.start_up(kind)),
            // All servers have started before the first is measured.
            Work::Idle => self.each(None, &mut |contest, kind, _| memory::idle(contest.server(kind)?)),
            Work::Connections(service, count) => self.each(Some(service), &mut |contest, kind, _| {
                contest.running.clear();
                memory::connections(contest.server(kind)?, service, count)
            }),
            Work::Proposals { clients } => {
                self.running.clear();
                proposals::measure(clients, self.rounds, &self.place.directory)
            }
        };
        RowResults { row, entries }
    }

    /// Stops all running servers.
    pub(crate) fn end(&mut self) {
        self.running.clear();
    }

    fn transfers(&mut self, &Row { id, work, .. }: &Row, of: Transfer) -> Vec<Entry> {
        let (is_distant, is_cold) = (matches!(work, Work::Distant(_)), matches!(work, Work::Cold(_)));
        let is_upload = of.operation == Operation::Upload;
        let entries = self.each(Some(of.service), &mut |contest, kind, round| {
            if let Some(directory) = contest.directories.get(kind.name).filter(|_| is_cold) {
                evict(directory).map_err(|error| format!("cannot empty the page cache: {error}"))?;
            }
            let server = contest.server(kind)?;
            let Some(door) = server.door(of.service, of.operation) else {
                return Ok(None);
            };
            let of = of.divided_by(kind.divisor);
            let root = root(id, of, round);
            let how = Round {
                root: &root,
                is_prepared: round > 0 && !is_upload,
                verify: round == 0,
            };
            if how.is_prepared && !is_cold {
                // Some machines drop cached pages that were not used for a minute.
                transfer::measure(server, door, of, how)?;
            }
            let sample = if is_distant && round > 0 {
                transfer::measure_distant(server, door, of, how)
            } else {
                transfer::measure(server, door, of, how)
            };
            if is_upload && of.bytes >= LARGE_BYTES && kind.deletes_directories {
                clean(server, door, of, &root);
            }
            sample.map(Some)
        });
        for kind in self.kinds.clone() {
            let Some(server) = self.running.get(kind.name) else {
                continue;
            };
            let Some(door) = server.door(of.service, of.operation) else {
                continue;
            };
            if kind.deletes_directories && !is_upload {
                clean(server, door, of, &root(id, of, 0));
            } else if !kind.deletes_directories && of.bytes >= LARGE_BYTES {
                self.discard(kind);
            }
        }
        entries
    }

    /// Stops a server and deletes all its data, to free disk space.
    fn discard(&mut self, kind: &ServerKind) {
        self.running.remove(kind.name);
        if let Some(directory) = self.directories.remove(kind.name)
            && let Err(error) = std::fs::remove_dir_all(&directory)
        {
            print_progress(&format!("  cannot delete {}: {error}", directory.display()));
        }
        rustix::fs::sync();
    }

    /// Runs `one` for all servers of a service in turn, or for all servers, in each round.
    ///
    /// There is one round more than `rounds`. The first is the warm-up and does not count.
    fn each(
        &mut self,
        service: Option<Service>,
        one: &mut dyn FnMut(&mut Self, &ServerKind, usize) -> RoundResult,
    ) -> Vec<Entry> {
        // Servers that were used for another service hold memory from it and may have background work.
        if self.service != service {
            self.running.clear();
            self.service = service;
        }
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
        for round in 0..=self.rounds {
            entries.retain_mut(|(kind, entry)| {
                if entry.failed.is_some() || self.interrupted.load(Ordering::Relaxed) {
                    return true;
                }
                let done = one(self, kind, round);
                // Writes back the server's dirty pages now, so that they do not burden the next server.
                rustix::fs::sync();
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
        self.running.clear();
        let server = self.start(kind)?;
        let cpu = loadtest::process::cpu_seconds(server.pid)?;
        Ok(Some(Sample::from([
            (crate::metric::Metric::Seconds, server.started_after.as_secs_f64()),
            (crate::metric::Metric::CpuSeconds, cpu),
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

/// Removes the content of all files below a directory from the page cache. It must be on the disk.
fn evict(directory: &Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        // The server may delete a file meanwhile.
        if path.is_dir() {
            evict(&path)?;
        } else if path.is_file()
            && let Ok(file) = std::fs::File::open(&path)
        {
            rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?;
        }
    }
    Ok(())
}

/// Deletes the files of a round.
fn clean(server: &RunningServer, door: &Endpoint, of: Transfer, root: &str) {
    let deleted = match &server.files {
        Some(files) => std::fs::remove_dir_all(files.join(root.trim_start_matches('/')))
            .map_err(|error| error.to_string()),
        None => transfer::delete(server, door, of, root),
    };
    if let Err(why) = deleted {
        print_progress(&format!("  cannot delete {root}: {why}"));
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
