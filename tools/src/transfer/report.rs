//! Result of a transfer.

use std::fmt::Write as _;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use aws_lc_rs::digest::Digest;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};

use super::TransferOptions;
use super::error::TransferError;
use super::excludes::Excludes;
use super::view::View;
use super::workers::now;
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
    pub(super) files: Counter,
    pub(super) bytes: Counter,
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

/// Side that receives the files.
#[derive(Clone, Copy)]
pub(super) enum Receiver {
    Filegrid,
    Local,
}

/// Result of a transfer, which all threads write to.
#[derive(Default)]
pub(super) struct Report {
    /// Files that were transferred; in a dry run those that would be.
    pub(super) transferred: FileCounter,
    /// Files that the receiver had already.
    pub(super) unchanged: FileCounter,
    /// Directories that no file has created; in a dry run those that would be created.
    pub(super) directories: Counter,
    /// Entries that only the receiver has. A directory stands for its contents.
    superfluous: Counter,
    /// Paths of the first of these entries.
    superfluous_paths: Mutex<Vec<String>>,
    /// Files among these entries and in them.
    pub(super) superfluous_files: FileCounter,
    /// Files with the same size and time on both sides, but different content.
    pub(super) different: Counter,
    /// Files whose checksum the server has not computed yet.
    pub(super) unverified: Counter,
    /// Bytes of large files that an interrupted command had transferred.
    pub(super) resumed_bytes: Counter,
    /// Bytes that were transferred so far, also of files that are not complete.
    pub(super) moved_bytes: Counter,
    /// Files of the sender that were counted so far.
    pub(super) found: FileCounter,
    /// True after all files of the sender were counted.
    pub(super) is_counted: AtomicBool,
    /// True if the login may not list the server's files, so that all local ones are sent.
    pub(super) is_uncompared: AtomicBool,
    /// Folders whose contents were not compared, because the login may not list them.
    unlisted: Mutex<Vec<String>>,
    left_out: Mutex<Vec<LeftOutEntry>>,
    left_out_count: Counter,
}

/// File or directory that was not transferred.
#[derive(Serialize)]
pub(super) struct LeftOutEntry {
    pub(super) path: String,
    pub(super) reason: String,
}

impl Report {
    /// Notes a file or directory that is not transferred.
    pub(super) fn leave_out(&self, path: &str, reason: &str) {
        self.left_out_count.add(1);
        let mut left_out = self.left_out.lock();
        if left_out.len() < LEFT_OUT_MAX_COUNT {
            let (path, reason) = (path.to_owned(), reason.to_owned());
            left_out.push(LeftOutEntry { path, reason });
        }
    }

    /// Returns the value of a result for a path, or leaves out that path.
    ///
    /// # Errors
    ///
    /// Those after which other paths would fail too.
    pub(super) fn settle<T>(
        &self,
        path: &str,
        result: Result<T, impl Into<TransferError>>,
    ) -> Result<Option<T>, TransferError> {
        match result.map_err(Into::into) {
            Ok(value) => Ok(Some(value)),
            Err(error) if error.ends_transfer() => Err(error),
            Err(error) => {
                self.leave_out(path, &error.to_string());
                Ok(None)
            }
        }
    }

    /// Returns true if a local file has a listed checksum, or if the server has not computed that yet.
    pub(super) fn verify(
        &self,
        listed: &str,
        sha256: impl FnOnce() -> io::Result<Digest>,
    ) -> io::Result<bool> {
        if listed.is_empty() {
            self.unverified.add(1);
            return Ok(true);
        }
        let is_equal = hex::encode(sha256()?) == listed;
        self.different.add(u64::from(!is_equal));
        Ok(is_equal)
    }

    /// Returns the entries that were left out since the last call.
    pub(super) fn take_left_out(&self) -> Vec<LeftOutEntry> {
        std::mem::take(&mut self.left_out.lock())
    }

    /// Notes a file or directory that only the receiver has.
    pub(super) fn add_superfluous(&self, path: &str) {
        self.superfluous.add(1);
        let mut paths = self.superfluous_paths.lock();
        if paths.len() < SUPERFLUOUS_MAX_COUNT {
            paths.push(path.to_owned());
        }
    }

    /// Notes the folders that the login may not list.
    pub(super) fn note_unlisted(&self, view: &View, excludes: &Excludes) {
        let paths = view.unlisted().filter(|path| !excludes.covers(path));
        *self.unlisted.lock() = paths.map(|path| format!("{path}/")).collect();
    }

    /// Returns the number of finished files, and of the bytes that were transferred or need not be.
    pub(super) fn done(&self) -> (u64, u64) {
        let files = self.transferred.files.get() + self.unchanged.files.get() + self.left_out_count.get();
        let skipped_bytes = self.resumed_bytes.get() + self.unchanged.bytes.get();
        (files, self.moved_bytes.get() + skipped_bytes)
    }

    /// Returns the output of a command that has begun at a time.
    ///
    /// # Errors
    ///
    /// Message with the cause and the result so far, if the transfer has ended early.
    pub(super) fn finish(
        &self,
        result: Result<(), TransferError>,
        begun: Instant,
        (options, receiver): (&TransferOptions, Receiver),
    ) -> Result<CommandOutput, String> {
        let (seconds, mut left_out) = ((now() - begun).as_secs(), self.take_left_out());
        left_out.sort_by(|one, other| one.path.cmp(&other.path));
        let mut text = self.describe(
            seconds,
            result.is_ok() && left_out.is_empty(),
            (options, receiver),
        );
        // Writing to a String cannot fail.
        for entry in &left_out {
            let _ = writeln!(text, "  {}: {}", entry.path.escape_debug(), entry.reason);
        }
        if let Err(cause) = result {
            let text = text.trim_end();
            return Err(format!(
                "the transfer ended early: {cause}; repeat the command to continue\n{text}"
            ));
        }
        let only = match receiver {
            Receiver::Filegrid => "onlyInFilegrid",
            Receiver::Local => "onlyLocal",
        };
        let json = json!({
            "dryRun": options.is_dry_run, "seconds": seconds, "transferred": self.transferred.json(),
            "unchanged": self.unchanged.json(), "emptyDirectories": self.directories.get(),
            only: self.superfluous.get(), format!("{only}Content"): self.superfluous_files.json(),
            format!("{only}Paths"): &*self.superfluous_paths.lock(), "different": self.different.get(),
            "unverified": self.unverified.get(), "resumedBytes": self.resumed_bytes.get(),
            "compared": !self.is_uncompared.load(Ordering::Relaxed), "unlisted": &*self.unlisted.lock(),
            "leftOutCount": self.left_out_count.get(), "leftOut": left_out,
        });
        let status = u8::from(self.left_out_count.get() > 0);
        Ok(CommandOutput { text, json, status })
    }

    fn describe(
        &self,
        seconds: u64,
        is_complete: bool,
        (options, receiver): (&TransferOptions, Receiver),
    ) -> String {
        let (transferred, deleted) = match (options.is_dry_run, options.deletes) {
            (true, true) => ("would transfer", "would be deleted"),
            (true, false) => ("would transfer", "can be deleted with --delete"),
            (false, true) if is_complete => ("transferred", "were deleted"),
            (false, true) => ("transferred", "were to be deleted"),
            (false, false) => ("transferred", "can be deleted with --delete"),
        };
        // Writing to a String cannot fail.
        let mut text = format!("{transferred} {} in {seconds} s\n", self.transferred.text());
        if self.is_uncompared.load(Ordering::Relaxed) {
            text += "no file was skipped, because this login may not list the files on the server\n";
        } else {
            let _ = writeln!(text, "unchanged: {}", self.unchanged.text());
        }
        for path in &*self.unlisted.lock() {
            let _ = writeln!(
                text,
                "not compared, because this login may not list it: {}",
                path.escape_debug()
            );
        }
        for (count, meaning) in [
            (&self.directories, "new directories have no files of their own"),
            (
                &self.resumed_bytes,
                "bytes were left from an interrupted transfer",
            ),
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
        let (superfluous, paths) = (self.superfluous.get(), self.superfluous_paths.lock());
        if superfluous > 0 {
            let place = match receiver {
                Receiver::Filegrid => "in filegrid",
                Receiver::Local => "in the local directory",
            };
            let _ = writeln!(
                text,
                "{} are only {place}, and {deleted}; the first {} of {superfluous} paths:",
                self.superfluous_files.text(),
                paths.len()
            );
            for path in &*paths {
                let _ = writeln!(text, "  {}", path.escape_debug());
            }
        }
        if self.left_out_count.get() > 0 {
            let _ = writeln!(text, "left out: {}", self.left_out_count.get());
        }
        text
    }
}
