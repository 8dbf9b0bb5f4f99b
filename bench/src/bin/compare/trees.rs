//! `--clients`: whole programs copy a tree to their server and back.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};

use loadtest::clock;
use loadtest::profile::Operation;

use crate::contest::print_progress;
use crate::metric::{Metric, Rounds, Sample};
use crate::servers::client_programs::{ClientKind, TreeCopy};
use crate::servers::{RunningServer, ServerEnvironment};
use crate::{delay_line, network};

const KIB: usize = 1 << 10;
/// Files in a directory of a tree.
const DIRECTORY_COUNT: u64 = 100;

/// Tree to copy.
struct Tree {
    id: &'static str,
    title: &'static str,
    count: u64,
    /// Returns the size of the file with a number.
    size_of: fn(u64) -> usize,
    /// Slow programs get a share of the files only if their rate is shown.
    metric: Metric,
}

const TREES: [Tree; 2] = [
    Tree {
        id: "small",
        title: "100,000 files of 4 KiB",
        count: 100_000,
        size_of: |_| 4 * KIB,
        metric: Metric::RequestsPerSecond,
    },
    Tree {
        id: "mixed",
        title: "1,000 files: 2 of 64 MiB, 48 of 1 MiB, the others of 1 to 64 KiB",
        count: 1_000,
        size_of: |number| match number {
            _ if number.is_multiple_of(500) => 64 * KIB * KIB,
            _ if number.is_multiple_of(20) => KIB * KIB,
            _ => KIB << (number % 7),
        },
        metric: Metric::Seconds,
    },
];

/// Program with its server and its results.
struct Contestant<'a> {
    kind: &'a ClientKind,
    server: RunningServer,
    source: PathBuf,
    count: u64,
    /// Uploads and downloads.
    rounds: [Rounds; 2],
}

impl Tree {
    fn path(number: u64) -> String {
        format!("{}/{number}.bin", number / DIRECTORY_COUNT)
    }

    /// Returns the content of a file: a stream of xorshift, which no program can compress.
    fn content(&self, number: u64) -> Vec<u8> {
        let step = |state: &u64| {
            let state = state ^ state << 13;
            let state = state ^ state >> 7;
            Some(state ^ state << 17)
        };
        let words = std::iter::successors(Some((number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15)), step);
        words
            .take((self.size_of)(number) / 8)
            .flat_map(u64::to_le_bytes)
            .collect()
    }

    /// Writes the first files of the tree, unless another program has needed them.
    fn write(&self, place: &ServerEnvironment, count: u64) -> Result<PathBuf, String> {
        let root = place.directory.join(format!("{}-{count}", self.id));
        for number in 0..if root.exists() { 0 } else { count } {
            let path = root.join(Self::path(number));
            let written = std::fs::create_dir_all(path.parent().unwrap_or(&root))
                .and_then(|()| std::fs::write(&path, self.content(number)));
            written.map_err(|error| format!("{}: {error}", path.display()))?;
        }
        Ok(root)
    }

    fn verify(&self, root: &Path, count: u64) -> Result<(), String> {
        let is_wrong = |number: &u64| {
            !std::fs::read(root.join(Self::path(*number))).is_ok_and(|found| found == self.content(*number))
        };
        (0..count)
            .find(is_wrong)
            .map_or(Ok(()), |number| Err(format!("file {number} differs")))
    }

    /// Measures one row, and returns its table.
    fn measure(
        &self,
        kinds: &[ClientKind],
        place: &ServerEnvironment,
        (id, is_distant): (&str, bool),
        rounds: usize,
        interrupted: &AtomicBool,
    ) -> Result<String, String> {
        let mut contestants = Vec::new();
        for (number, kind) in kinds.iter().enumerate() {
            let count = if self.metric == Metric::Seconds {
                self.count
            } else {
                self.count / kind.divisor
            };
            let server = ((kind.server)().start)(&place.below(&format!("{id}-{number}"))?)?;
            let (source, rounds) = (self.write(place, count)?, Default::default());
            contestants.push(Contestant {
                kind,
                server,
                source,
                count,
                rounds,
            });
        }
        for round in 0..rounds {
            for (number, contestant) in contestants.iter_mut().enumerate() {
                if interrupted.load(Ordering::Relaxed) {
                    return Err("interrupted".to_owned());
                }
                // The copies stay to the end, because ext4 is slower after many deletes.
                let copy = place.directory.join(format!("{id}-{number}-copy-{round}"));
                let mut run = || contestant.run(place, &copy, &format!("/round-{round}"));
                let done = if is_distant { delay_line::with(run) } else { run() };
                let verified = done.and_then(|()| self.verify(&copy, contestant.count));
                verified.map_err(|why| format!("{}: {why}", contestant.kind.name))?;
            }
        }
        let link = if is_distant {
            "over 1 Gbit/s with a round trip of 50 ms"
        } else {
            "on loopback"
        };
        let unit = if self.metric == Metric::Seconds {
            "seconds"
        } else {
            "files/s"
        };
        let mut table = format!(
            "### {}, {link}\n\n| program and server | upload, {unit} | download, {unit} |\n|---|---:|---:|\n",
            self.title
        );
        for Contestant { kind, rounds, .. } in &contestants {
            let [up, down] = rounds.each_ref().map(|rounds| rounds.show(self.metric));
            let _ = writeln!(table, "| {} | {up} | {down} |", kind.name);
        }
        Ok(table)
    }
}

impl Contestant<'_> {
    /// Uploads the tree to a new directory, and downloads it to `copy`.
    #[allow(clippy::cast_precision_loss, reason = "results are rounded for display")]
    fn run(&mut self, place: &ServerEnvironment, copy: &Path, remote: &str) -> Result<(), String> {
        let door = self
            .server
            .door(self.kind.service, Operation::Upload)
            .ok_or("no endpoint")?;
        for ((local, is_upload), rounds) in [(self.source.as_path(), true), (copy, false)]
            .into_iter()
            .zip(&mut self.rounds)
        {
            let mut command = (self.kind.command)(&TreeCopy {
                place,
                door,
                local,
                remote,
                is_upload,
            })?;
            rustix::fs::sync();
            let begun = clock::now();
            let output = command
                .stdin(Stdio::null())
                .output()
                .map_err(|error| error.to_string())?;
            let seconds = begun.elapsed().as_secs_f64();
            if !output.status.success() {
                return Err(String::from_utf8_lossy(&output.stderr).into_owned());
            }
            let rate = self.count as f64 / seconds;
            rounds.add(Sample::from([
                (Metric::Seconds, seconds),
                (Metric::RequestsPerSecond, rate),
            ]));
        }
        Ok(())
    }
}

/// Measures those of the rows `small`, `distant-small`, `mixed` and `distant-mixed` that are wanted.
///
/// # Errors
///
/// If a server or a program fails, or a file returns changed.
#[allow(clippy::print_stdout, reason = "prints the results")]
pub(crate) fn measure(
    kinds: &[ClientKind],
    place: &ServerEnvironment,
    rounds: usize,
    is_wanted: impl Fn(&str) -> bool,
    interrupted: &AtomicBool,
) -> Result<(), String> {
    for tree in &TREES {
        for (id, is_distant) in [
            (tree.id.to_owned(), false),
            (format!("distant-{}", tree.id), true),
        ] {
            // The delay line must never change the network of the machine.
            if is_wanted(&id) && (!is_distant || network::is_inside()) {
                print_progress(&id);
                println!(
                    "{}",
                    tree.measure(kinds, place, (&id, is_distant), rounds, interrupted)?
                );
            }
        }
    }
    Ok(())
}
