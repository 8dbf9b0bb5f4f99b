//! Download of a directory or a file of the server.

mod batch;
mod changes;
mod destination;
mod follow;
mod large_file;
mod scan;

use std::fs::DirEntry;
use std::io::{self, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};

use filegrid_common::safe_text::{escape, escape_json};
use serde_json::json;

use self::destination::Destination;
pub(super) use self::follow::follow;
use self::scan::Scan;
use super::checksum::{crc32_of, sha256_of};
use super::error::{ErrorKind, TransferError};
use super::excludes::Excludes;
use super::limits::{BATCH_BYTES, BATCH_COUNT, CONNECTIONS_COUNT};
use super::listing::{ListedEntry, Listing};
use super::progress::show_progress;
use super::report::{Receiver, Report};
use super::view::View;
use super::workers::{now, run_jobs};
use super::{PullOptions, Server, TransferOptions};
use crate::output::CommandOutput;

/// Pull whose work several threads share.
struct Pull<'a> {
    server: &'a Server,
    options: &'a TransferOptions,
    destination: Destination,
    excludes: Excludes,
    /// Rights of the login when the last list began.
    view: View,
    report: Report,
    /// `None` unless each change is printed.
    printer: Option<Printer>,
}

/// Prints the changes of `--follow` to standard output.
struct Printer {
    prints_json: bool,
    /// True once a line was lost, because its reader has gone.
    has_failed: AtomicBool,
}

/// File of the server that may differ from the local one.
struct Wanted {
    /// Path in the transfer.
    path: String,
    size: u64,
    origin: Origin,
}

enum Origin {
    /// The list has this time and SHA-256. The local file `looks_equal` by its size and time.
    List {
        modified_ms: i64,
        checksum: String,
        looks_equal: bool,
    },
    /// An event has this CRC32.
    Event { crc32: Option<u32> },
}

impl Wanted {
    fn of(entry: ListedEntry, looks_equal: bool) -> Self {
        let ListedEntry {
            path,
            size,
            modified_ms,
            checksum,
            ..
        } = entry;
        let origin = Origin::List {
            modified_ms,
            checksum,
            looks_equal,
        };
        Self { path, size, origin }
    }

    /// Returns the listed time, unless the received file is known to be another version.
    fn listed_time(&self, size: u64, sha256: impl FnOnce() -> Option<String>) -> Option<i64> {
        let Origin::List {
            modified_ms,
            checksum,
            ..
        } = &self.origin
        else {
            return None;
        };
        let is_same =
            size == self.size && (checksum.is_empty() || sha256().is_none_or(|sum| sum == *checksum));
        is_same.then_some(*modified_ms)
    }
}

/// Collects small files for one request.
#[derive(Default)]
struct Batcher {
    files: Vec<Wanted>,
    bytes: u64,
}

impl Batcher {
    /// Adds a file, and returns a job if one is complete.
    fn add(&mut self, file: Wanted) -> Option<Vec<Wanted>> {
        // Several files in a request also save the sync of each.
        if file.size >= BATCH_BYTES / 2 {
            return Some(vec![file]);
        }
        self.bytes += file.size;
        self.files.push(file);
        (self.files.len() >= BATCH_COUNT || self.bytes >= BATCH_BYTES).then(|| self.take())?
    }

    fn take(&mut self) -> Option<Vec<Wanted>> {
        Some(std::mem::take(self).files).filter(|files| !files.is_empty())
    }
}

/// Downloads the files that the local directory lacks.
pub(super) fn once(mut server: Server, options: &PullOptions) -> Result<CommandOutput, String> {
    let begun = now();
    let view = View::request(&server)?;
    let mut listing = list(&server, &view, options)?;
    let Some(mut file) = listing.take_file() else {
        check_may_list(&view, options)?;
        let mut pull = Pull::new(&server, options, None)?;
        pull.set_view(view);
        pull.check_source(&mut listing, options)?;
        let sizes = || {
            let mut listing = Listing::open(&server, &pull.view, "", None).ok()?;
            let entries = std::iter::from_fn(move || listing.next().ok()?);
            let files = entries.filter(|entry| !entry.is_dir && !pull.excludes.covers(&entry.path));
            Some(files.map(|file| file.size))
        };
        let result = show_progress(&pull.report, sizes, || {
            pull.copy_tree("", listing, options.transfer.verifies)
        });
        return (pull.report).finish(result, begun, (pull.options, Receiver::Local));
    };
    file.path = server.move_up();
    let (pull, size) = (Pull::new(&server, options, None)?, file.size);
    let copy = || {
        let (path, verifies) = (file.path.clone(), options.transfer.verifies);
        let local = pull.destination.find(&path).ok().flatten();
        let wanted = pull
            .report
            .settle(&path, pull.select(file, local.as_ref(), verifies))?;
        pull.fetch(Vec::from_iter(wanted.flatten()))
    };
    let result = show_progress(&pull.report, || Some([size].into_iter()), copy);
    (pull.report).finish(result, begun, (pull.options, Receiver::Local))
}

/// Begins the list of the whole transfer.
fn list<'s>(server: &'s Server, view: &View, options: &PullOptions) -> Result<Listing<'s>, String> {
    Listing::open(server, view, "", None).map_err(|cause| format!("cannot list {}: {cause}", options.path))
}

/// Fails if the login may list nothing of the transfer.
fn check_may_list(view: &View, options: &PullOptions) -> Result<(), String> {
    if view.is_blind() {
        return Err(format!(
            "cannot list {}: this login lacks the right `list` there",
            options.path
        ));
    }
    Ok(())
}

impl<'a> Pull<'a> {
    fn new(server: &'a Server, options: &'a PullOptions, printer: Option<Printer>) -> Result<Self, String> {
        Ok(Self {
            server,
            options: &options.transfer,
            excludes: Excludes::new(&options.transfer.excludes)?,
            destination: Destination::open(&options.directory, options.transfer.is_dry_run)?,
            view: View::default(),
            report: Report::default(),
            printer,
        })
    }

    fn set_view(&mut self, view: View) {
        self.report.note_unlisted(&view, &self.excludes);
        self.view = view;
    }

    /// Refuses to delete all local files because the server has none.
    fn check_source(&self, listing: &mut Listing<'_>, options: &PullOptions) -> Result<(), String> {
        while listing
            .next_if(|entry| self.excludes.covers(&entry.path))?
            .is_some()
        {}
        let mut local = options.directory.read_dir().into_iter().flatten().flatten();
        let is_at_risk =
            |entry: DirEntry| !self.excludes.covers(&format!("/{}", entry.file_name().display()));
        if self.options.deletes && listing.is_at_end() && local.any(is_at_risk) {
            return Err(format!(
                "{} is empty, so --delete would delete all files in {}; check the path and the login",
                options.path,
                options.directory.display()
            ));
        }
        Ok(())
    }

    /// Makes the local directory `top` equal to its list.
    fn copy_tree(&self, top: &str, listing: Listing<'_>, verifies: bool) -> Result<(), TransferError> {
        let mut scan = Scan::new(self, top, listing, verifies)?;
        self.fetch_all(|| scan.next_job())
    }

    fn fetch_all(
        &self,
        next_job: impl FnMut() -> Result<Option<Vec<Wanted>>, TransferError> + Send,
    ) -> Result<(), TransferError> {
        run_jobs(CONNECTIONS_COUNT, next_job, |mut jobs| {
            (&mut jobs).try_for_each(|files| self.fetch(files))
        })
    }

    /// Downloads those of some files whose content is not here.
    fn fetch(&self, mut files: Vec<Wanted>) -> Result<(), TransferError> {
        files.retain(|file| {
            // A local file that cannot be read is replaced.
            let is_here = self.has_content(&file.path, file).unwrap_or(false);
            if is_here {
                self.report.unchanged.add(file.size);
            }
            !is_here
        });
        if self.options.is_dry_run {
            files
                .iter()
                .for_each(|file| self.report.transferred.add(file.size));
            return Ok(());
        }
        self.fetch_batch(&files)
    }

    /// Returns true if the local file at a path has the content of a file of the server.
    fn has_content(&self, path: &str, file: &Wanted) -> io::Result<bool> {
        let open = || match self.destination.find(path)? {
            Some(local) => local.open_with_size(file.size),
            None => Err(io::ErrorKind::NotFound.into()),
        };
        match &file.origin {
            Origin::List {
                looks_equal: false, ..
            }
            | Origin::Event { crc32: None } => Ok(false),
            Origin::List { checksum, .. } => {
                self.report.verify(checksum, || sha256_of(&open()?, 0..file.size))
            }
            Origin::Event { crc32: Some(crc32) } => Ok(crc32_of(&open()?, file.size)? == *crc32),
        }
    }

    /// Downloads one file, unless the server has lost it since its list or event.
    fn fetch_alone(&self, file: &Wanted) -> Result<(), TransferError> {
        match self.download(file) {
            Err(error) if matches!(error.kind, ErrorKind::Missing | ErrorKind::Conflict) => {
                self.destination.discard_unfinished(&file.path);
                // A follower learns from a later event where the file is.
                if self.printer.is_none() {
                    self.report.leave_out(
                        &file.path,
                        "it was moved or deleted meanwhile; repeat the command",
                    );
                }
            }
            result => {
                if let Some(size) = self.report.settle(&file.path, result)? {
                    self.note_fetched(&file.path, size);
                }
            }
        }
        Ok(())
    }

    fn note_fetched(&self, path: &str, size: u64) {
        self.report.transferred.add(size);
        self.print("fetched", None, path);
    }

    /// Prints a change of the local directory, if the command follows the server.
    fn print(&self, change: &str, from: Option<&str>, path: &str) {
        let Some(printer) = &self.printer else { return };
        let line = match (printer.prints_json, from) {
            (true, _) => {
                escape_json(&json!({ "change": change, "from": from, "path": path }).to_string()).into_owned()
            }
            (false, Some(from)) => format!("{change} {} to {}", escape(from), escape(path)),
            (false, None) => format!("{change} {}", escape(path)),
        };
        let has_failed = writeln!(io::stdout(), "{line}").is_err();
        printer.has_failed.fetch_or(has_failed, Ordering::Relaxed);
    }
}
