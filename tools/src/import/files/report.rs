//! Progress and result of an import.

use std::fmt::Write as _;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};

use crate::output::{CommandOutput, size};

/// Left-out entries that are named. Further ones are only counted.
const LEFT_OUT_MAX_COUNT: usize = 100_000;
/// Superfluous entries that are named.
const SUPERFLUOUS_MAX_COUNT: usize = 20;

/// Number that all threads increase.
#[derive(Default)]
pub(super) struct Counter(AtomicU64);

impl Counter {
    pub(super) fn add(&self, value: u64) {
        self.0.fetch_add(value, Ordering::Relaxed);
    }

    pub(super) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Number of files and their size.
#[derive(Default)]
pub(super) struct FileCounter {
    files: Counter,
    bytes: Counter,
}

impl FileCounter {
    pub(super) fn add(&self, bytes: u64) {
        self.files.add(1);
        self.bytes.add(bytes);
    }

    fn json(&self) -> Value {
        json!({ "files": self.files.get(), "bytes": self.bytes.get() })
    }

    fn text(&self) -> String {
        format!("{} files, {}", self.files.get(), size(self.bytes.get()))
    }
}

/// Result of an import, which all threads write to.
#[derive(Default)]
pub(super) struct ImportReport {
    /// Files that were uploaded; in a dry run those that would be.
    pub(super) transferred: FileCounter,
    /// Files that filegrid had already.
    pub(super) unchanged: FileCounter,
    /// Directories without files that were created; in a dry run those that would be.
    pub(super) directories: Counter,
    /// Entries of filegrid that the source does not have. A directory stands for its contents.
    superfluous: Counter,
    /// Paths of the first of these entries.
    superfluous_paths: Mutex<Vec<String>>,
    /// Files among these entries and in them.
    pub(super) superfluous_files: FileCounter,
    /// Files with the same size and time as in filegrid, but different content.
    pub(super) different: Counter,
    /// Files whose checksum the server has not computed yet.
    pub(super) unverified: Counter,
    /// Bytes that were read so far, also of files that are not complete.
    pub(super) read_bytes: Counter,
    /// Files of the source that were counted so far.
    pub(super) found: FileCounter,
    /// True after all files of the source were counted.
    pub(super) is_counted: AtomicBool,
    left_out: Mutex<Vec<LeftOutEntry>>,
    left_out_count: Counter,
}

/// File or directory that was not imported.
#[derive(Serialize)]
struct LeftOutEntry {
    path: String,
    reason: String,
}

impl ImportReport {
    /// Notes a file or directory that is not imported.
    pub(super) fn leave_out(&self, path: String, reason: String) {
        self.left_out_count.add(1);
        let mut left_out = self.left_out.lock();
        if left_out.len() < LEFT_OUT_MAX_COUNT {
            left_out.push(LeftOutEntry { path, reason });
        }
    }

    /// Notes a file or directory that only filegrid has.
    pub(super) fn add_superfluous(&self, path: &str) {
        self.superfluous.add(1);
        let mut paths = self.superfluous_paths.lock();
        if paths.len() < SUPERFLUOUS_MAX_COUNT {
            paths.push(path.to_owned());
        }
    }

    /// Returns the output of the command.
    pub(super) fn output(&self, elapsed: Duration, is_dry_run: bool, deletes: bool) -> CommandOutput {
        let mut left_out = self.left_out.lock();
        left_out.sort_by(|one, other| one.path.cmp(&other.path));
        let left_out_count = self.left_out_count.get();
        let (transferred, deleted) = if is_dry_run {
            ("would transfer", "would be deleted")
        } else {
            ("transferred", "were deleted")
        };
        // Writing to a String cannot fail.
        let mut text = format!(
            "{transferred} {} in {} s\n",
            self.transferred.text(),
            elapsed.as_secs()
        );
        let _ = writeln!(text, "unchanged: {}", self.unchanged.text());
        for (count, meaning) in [
            (&self.directories, "directories without files"),
            (
                &self.different,
                "of the transferred files had the same size and time, but different content",
            ),
            (
                &self.unverified,
                "files have no checksum in filegrid yet; verify them later",
            ),
        ] {
            if count.get() > 0 {
                let _ = writeln!(text, "{} {meaning}", count.get());
            }
        }
        let superfluous = self.superfluous.get();
        let paths = self.superfluous_paths.lock();
        if superfluous > 0 {
            let state = if deletes {
                deleted
            } else {
                "can be deleted with --delete"
            };
            let _ = writeln!(
                text,
                "{} are only in filegrid, and {state}; the first {} of {superfluous} paths:",
                self.superfluous_files.text(),
                paths.len()
            );
            for path in &*paths {
                let _ = writeln!(text, "  {}", path.escape_debug());
            }
        }
        if left_out_count > 0 {
            let _ = writeln!(text, "left out: {left_out_count}");
        }
        for entry in &*left_out {
            let _ = writeln!(text, "  {}: {}", entry.path.escape_debug(), entry.reason);
        }
        CommandOutput {
            text,
            json: json!({
                "dryRun": is_dry_run, "seconds": elapsed.as_secs(), "transferred": self.transferred.json(),
                "unchanged": self.unchanged.json(), "emptyDirectories": self.directories.get(),
                "onlyInFilegrid": superfluous, "onlyInFilegridContent": self.superfluous_files.json(),
                "onlyInFilegridPaths": &*paths, "different": self.different.get(),
                "unverified": self.unverified.get(), "leftOutCount": left_out_count, "leftOut": &*left_out,
            }),
            status: u8::from(left_out_count > 0),
        }
    }

    /// Returns the number of finished files, and of the bytes that were read or need not be transferred.
    fn done(&self) -> (u64, u64) {
        let files = self.transferred.files.get() + self.unchanged.files.get() + self.left_out_count.get();
        (files, self.read_bytes.get() + self.unchanged.bytes.get())
    }
}

/// Line on the terminal that shows the progress.
pub(super) struct ProgressLine<'a> {
    report: &'a ImportReport,
    started: Instant,
    shown: Instant,
    /// Finished files and bytes at `shown`.
    done: (u64, u64),
}

impl<'a> ProgressLine<'a> {
    pub(super) fn new(report: &'a ImportReport, now: Instant) -> Self {
        Self {
            report,
            started: now,
            shown: now,
            done: (0, 0),
        }
    }

    /// Returns the present progress, which replaces the line before.
    pub(super) fn update(&mut self, now: Instant) -> String {
        let (files, bytes) = self.report.done();
        let seconds = (now - self.shown).as_secs_f64().max(0.001);
        let per_second = |now: u64, before: u64| rate(now.saturating_sub(before), seconds);
        let mut line = format!(
            "\r\x1b[K{files} files, {}, {} files/s, {}/s",
            size(bytes),
            per_second(files, self.done.0),
            size(per_second(bytes, self.done.1))
        );
        if let Some(left_s) = self.left_s(now, (files, bytes)) {
            let _ = write!(
                line,
                ", {}:{:02}:{:02} left",
                left_s / 3600,
                left_s / 60 % 60,
                left_s % 60
            );
        }
        (self.shown, self.done) = (now, (files, bytes));
        line
    }

    /// Returns the remaining time in seconds, once all files are counted.
    #[allow(clippy::cast_precision_loss, reason = "an estimate needs no more digits")]
    fn left_s(&self, now: Instant, (files, bytes): (u64, u64)) -> Option<u64> {
        if !self.report.is_counted.load(Ordering::Relaxed) {
            return None;
        }
        let part = |done: u64, all: u64| (done as f64 / all.max(1) as f64).min(1.0);
        let found = &self.report.found;
        // Small files take time by their number, large ones by their size.
        let done = (part(files, found.files.get()) + part(bytes, found.bytes.get())) / 2.0;
        let elapsed = (now - self.started).as_secs_f64();
        (done > 0.0).then(|| whole(elapsed * (1.0 - done) / done))
    }
}

#[allow(clippy::cast_precision_loss, reason = "a rate needs no more digits")]
fn rate(count: u64, seconds: f64) -> u64 {
    whole(count as f64 / seconds)
}

#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "conversions from floating point saturate"
)]
fn whole(value: f64) -> u64 {
    value as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[allow(clippy::disallowed_methods, reason = "any time will do")]
    fn the_progress_shows_the_time_left_once_all_files_are_counted() {
        let report = ImportReport::default();
        let start = Instant::now();
        let mut line = ProgressLine::new(&report, start);
        report.transferred.add(1 << 20);
        report.read_bytes.add(1 << 20);
        report.found.add(1 << 20);
        let shown = line.update(start + Duration::from_secs(1));
        assert_eq!(shown, "\r\x1b[K1 files, 1.0 MiB, 1 files/s, 1.0 MiB/s");
        report.found.add(1 << 20);
        report.is_counted.store(true, Ordering::Relaxed);
        let shown = line.update(start + Duration::from_secs(60));
        assert!(shown.ends_with(", 0:01:00 left"), "{shown}");
    }
}
