//! What a transfer has done so far, and whether its next phase may begin.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use aws_lc_rs::digest::Digest;
use parking_lot::Mutex;
use serde::Serialize;

use crate::error::{ErrorKind, TransferError};
use crate::excludes::Excludes;
use crate::limits::LEFT_OUT_MAX_COUNT;
use crate::view::View;
use crate::{TransferOptions, TransferOutput, rest_below};

/// Superfluous entries that are named.
const SUPERFLUOUS_MAX_COUNT: usize = 20;

/// Number that all threads increase.
#[derive(Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add(&self, value: u64) {
        self.0.fetch_add(value, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Number of files and their size.
#[derive(Default)]
pub(crate) struct FileCounter {
    pub(crate) files: Counter,
    pub(crate) bytes: Counter,
}

impl FileCounter {
    pub(crate) fn add(&self, bytes: u64) {
        self.files.add(1);
        self.bytes.add(bytes);
    }
}

/// Result of a transfer, which all threads write to.
#[derive(Default)]
pub(crate) struct Report {
    /// True for `pull --follow`.
    pub(crate) is_of_follower: bool,
    /// Files that were transferred; in a dry run those that would be.
    pub(crate) transferred: FileCounter,
    /// Files that the receiver had already.
    pub(crate) unchanged: FileCounter,
    /// Files that are left for a later run, which is no fault.
    pub(crate) postponed: FileCounter,
    /// Sources that `--move` has removed; in a dry run those that it would.
    pub(crate) removed: FileCounter,
    /// Directories that no file has created; in a dry run those that would be created.
    pub(crate) directories: Counter,
    /// Entries that only the receiver has. A directory stands for its contents.
    pub(crate) superfluous: Counter,
    /// Paths of the first of these entries.
    pub(crate) superfluous_paths: Mutex<Vec<String>>,
    /// Files among these entries and in them.
    pub(crate) superfluous_files: FileCounter,
    /// Files with the same size and time on both sides, but different content.
    pub(crate) different: Counter,
    /// Files whose checksum the server has not computed yet.
    pub(crate) unverified: Counter,
    /// Bytes of large files that an interrupted command had transferred.
    pub(crate) resumed_bytes: Counter,
    /// Bytes that were transferred so far, also of files that are not complete.
    pub(crate) moved_bytes: Counter,
    /// Files of the sender that were counted so far.
    pub(crate) found: FileCounter,
    /// True after all files of the sender were counted.
    pub(crate) is_counted: AtomicBool,
    /// True if the login may not list the server's files, so that all local ones are sent.
    pub(crate) is_uncompared: AtomicBool,
    /// Folders whose contents were not compared, because the login may not list them.
    pub(crate) unlisted: Mutex<Vec<String>>,
    /// True once the deletions have begun; in a dry run if they would.
    pub(crate) has_deleted: AtomicBool,
    /// Paths of the sender that the receiver lacks.
    ///
    /// Markers wait for all, and deletions for those with true.
    missing: Mutex<BTreeMap<String, bool>>,
    /// True if `missing` had no room for a path, so that any path may be missing.
    has_more_missing: AtomicBool,
    left_out: Mutex<Vec<LeftOutEntry>>,
    pub(crate) left_out_count: Counter,
}

/// File or directory that was not transferred.
#[derive(Serialize)]
pub(crate) struct LeftOutEntry {
    pub(crate) path: String,
    pub(crate) reason: String,
}

impl Report {
    /// Notes a file or directory that is not transferred.
    pub(crate) fn leave_out(&self, path: &str, reason: &str) {
        self.add_missing(path, true);
        self.add_fault(path, reason);
    }

    /// Notes an entry that no run can transfer, so that deletions do not wait for it.
    pub(crate) fn leave_out_for_good(&self, path: &str, reason: &str) {
        self.add_missing(path, false);
        self.add_fault(path, reason);
    }

    /// Notes a file that a later run will transfer.
    pub(crate) fn postpone(&self, path: &str, size: u64) {
        self.add_missing(path, true);
        self.postponed.add(size);
    }

    fn add_missing(&self, path: &str, holds_deletions: bool) {
        let mut missing = self.missing.lock();
        if missing.len() < LEFT_OUT_MAX_COUNT {
            missing.insert(path.to_owned(), holds_deletions);
        } else {
            self.has_more_missing.store(true, Ordering::Relaxed);
        }
    }

    /// Forgets the missing entries at and below a path, which has gone or is tried again.
    pub(crate) fn forget_missing(&self, path: &str) {
        self.missing
            .lock()
            .retain(|missing, _| rest_below(missing, path).is_none());
    }

    /// Returns true if a file is missing that the marker at a path announces.
    pub(crate) fn holds_marker(&self, path: &str, options: &TransferOptions) -> bool {
        let missing = self.missing.lock();
        let mut bases = options
            .markers
            .iter()
            .filter_map(|marker| Some((marker, marker.base_of(path)?)));
        bases.any(|(marker, base)| {
            let following = missing.range::<str, _>((Bound::Included(base), Bound::Unbounded));
            let mut near = following
                .map(|(file, _)| file)
                .take_while(|file| file.starts_with(base));
            self.has_more_missing.load(Ordering::Relaxed)
                || near.any(|file| file != path && marker.announces(base, file))
        })
    }

    /// Returns true if `--delete` may remove some entries, with a number of files among and in them.
    ///
    /// It may not while a file is missing, since that file may be the successor of a deleted one.
    ///
    /// # Errors
    ///
    /// If the deletion looks like an accident, which a person must check.
    pub(crate) fn begin_deletions(
        &self,
        options: &TransferOptions,
        files_count: u64,
        is_source_empty: bool,
    ) -> Result<bool, TransferError> {
        let refused = |cause| Err(TransferError::new(ErrorKind::Unsafe, cause));
        if is_source_empty && files_count > 0 && !options.allows_empty_source {
            return refused(format!(
                "the source is empty or has only directories, so --delete would delete all {files_count} files; \
                 check its path and that its disk is mounted, or add --allow-empty-source"
            ));
        }
        if let Some(max) = options.max_delete.filter(|max| files_count > *max) {
            return refused(format!(
                "--delete would delete {files_count} files, but --max-delete allows {max}"
            ));
        }
        let is_complete = !self.missing.lock().values().any(|holds| *holds)
            && !self.has_more_missing.load(Ordering::Relaxed);
        self.has_deleted.store(is_complete, Ordering::Relaxed);
        Ok(is_complete)
    }

    /// Names the entries that `--delete` has not deleted.
    pub(crate) fn note_kept<'p>(&self, paths: impl Iterator<Item = &'p String>, output: &dyn TransferOutput) {
        let count = paths.inspect(|path| output.change("kept", None, path)).count();
        // Such a run succeeds, and a file that is always young would stop the deletions unnoticed.
        if count > 0
            && self.postponed.files.get() > 0
            && let Some(first) = self.missing.lock().keys().next()
        {
            output.warn(&format!(
                "--delete waits for a run that transfers {}",
                first.escape_debug()
            ));
        }
    }

    /// Notes an entry that is left out, but that makes the receiver lack no file.
    pub(crate) fn add_fault(&self, path: &str, reason: &str) {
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
    pub(crate) fn settle<T>(
        &self,
        path: &str,
        result: Result<T, impl Into<TransferError>>,
    ) -> Result<Option<T>, TransferError> {
        match result.map_err(Into::into) {
            Ok(value) => Ok(Some(value)),
            Err(error) if error.ends_transfer() => Err(error),
            // A follower meets this with an outdated event, and the deletion of a later one mends it.
            Err(error) if error.kind == ErrorKind::Occupied && self.is_of_follower => {
                self.leave_out_for_good(path, &error.to_string());
                Ok(None)
            }
            Err(error) => {
                self.leave_out(path, &error.to_string());
                Ok(None)
            }
        }
    }

    /// Returns true if a local file has a listed checksum, or if the server has not computed that yet.
    pub(crate) fn verify(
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
    pub(crate) fn take_left_out(&self) -> Vec<LeftOutEntry> {
        std::mem::take(&mut self.left_out.lock())
    }

    /// Notes a file or directory that only the receiver has.
    pub(crate) fn add_superfluous(&self, path: &str) {
        self.superfluous.add(1);
        let mut paths = self.superfluous_paths.lock();
        if paths.len() < SUPERFLUOUS_MAX_COUNT {
            paths.push(path.to_owned());
        }
    }

    /// Notes the folders that the login may not list.
    pub(crate) fn note_unlisted(&self, view: &View, excludes: &Excludes) {
        let paths = view.unlisted().filter(|path| !excludes.covers(path));
        *self.unlisted.lock() = paths.map(|path| format!("{path}/")).collect();
    }

    /// Returns the number of finished files, and of the bytes that were transferred or need not be.
    pub(crate) fn done(&self) -> (u64, u64) {
        let files = self.transferred.files.get()
            + self.unchanged.files.get()
            + self.postponed.files.get()
            + self.left_out_count.get();
        let skipped_bytes =
            self.resumed_bytes.get() + self.unchanged.bytes.get() + self.postponed.bytes.get();
        (files, self.moved_bytes.get() + skipped_bytes)
    }
}
