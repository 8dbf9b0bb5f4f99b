//! Download of a directory or a file of the server.

mod batch;
mod changes;
mod deletions;
mod follow;
mod large_file;
mod placement;
mod scan;
mod spelling;

use std::io;
use std::path::Path;

use parking_lot::Mutex;

use self::deletions::Deletions;
pub use self::follow::follow;
use self::scan::Scan;
use crate::checksum::{crc32_of, sha256_of};
use crate::error::{ErrorKind, TransferError};
use crate::excludes::Excludes;
use crate::limits::{BATCH_BYTES, BATCH_COUNT};
use crate::listing::{ListedEntry, Listing};
use crate::local::LocalRoot;
use crate::progress::show_progress;
use crate::report::Report;
use crate::server::Server;
use crate::summary::Receiver;
use crate::view::View;
use crate::workers::{now, run_jobs};
use crate::{TransferOptions, TransferSession, TransferSummary};

/// Pull whose work several threads share.
struct Pull<'a> {
    server: &'a Server,
    options: &'a TransferOptions,
    destination: LocalRoot,
    excludes: Excludes,
    /// Rights of the login when the last list began.
    view: View,
    report: Report,
    /// Markers that wait for the end of the downloads.
    markers: Mutex<Vec<Wanted>>,
    deletions: Mutex<Deletions>,
    /// Locks for the last step of a download, by a hash of its name.
    name_locks: [Mutex<()>; 32],
}

/// File of the server that may differ from the local one.
struct Wanted {
    /// Path in the transfer.
    path: String,
    size: u64,
    origin: Origin,
    /// True if no local entry was at the path.
    is_new: bool,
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
    /// `looks_equal` is `None` without a local entry.
    fn of(entry: ListedEntry, looks_equal: Option<bool>) -> Self {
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
            looks_equal: looks_equal == Some(true),
        };
        Self {
            path,
            size,
            origin,
            is_new: looks_equal.is_none(),
        }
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
///
/// # Errors
///
/// Message with the cause, if the transfer ended early.
pub fn pull(
    session: TransferSession,
    directory: &Path,
    options: &TransferOptions,
) -> Result<TransferSummary, String> {
    let mut server = Server::connect(options, session, false)?;
    let (begun, view) = (now(), View::request(&server)?);
    let mut listing = list(&server, &view)?;
    let Some(mut file) = listing.take_file() else {
        check_may_list(&server, &view)?;
        let mut pull = Pull::new(&server, directory, options)?;
        pull.set_view(view);
        let sizes = || {
            let mut listing = Listing::open(&server, &pull.view, "", None).ok()?;
            let entries = std::iter::from_fn(move || listing.next().ok()?);
            let files = entries.filter(|entry| !entry.is_dir && !pull.excludes.covers(&entry.path));
            Some(files.map(|file| file.size))
        };
        let result = show_progress(&pull.report, options, sizes, || pull.copy_all(listing, false));
        return (pull.report).finish(result, begun, (options, Receiver::Local));
    };
    file.path = server.move_up();
    let (pull, size) = (Pull::new(&server, directory, options)?, file.size);
    let copy = || {
        let path = file.path.clone();
        let selected = pull.claim_path(&path).and_then(|()| {
            let local = pull.destination.find(&path).ok().flatten();
            Ok(pull.select(file, local.as_ref(), options.verifies)?)
        });
        let wanted = pull.report.settle(&path, selected)?.flatten();
        pull.finish(pull.fetch(Vec::from_iter(wanted)), false)
    };
    let result = show_progress(&pull.report, options, || Some([size].into_iter()), copy);
    (pull.report).finish(result, begun, (options, Receiver::Local))
}

/// Begins the list of the whole transfer.
fn list<'s>(server: &'s Server, view: &View) -> Result<Listing<'s>, String> {
    Listing::open(server, view, "", None)
        .map_err(|cause| format!("cannot list {}: {cause}", server.full_path("")))
}

/// Fails if the login may list nothing of the transfer.
fn check_may_list(server: &Server, view: &View) -> Result<(), String> {
    if view.is_blind() {
        return Err(format!(
            "cannot list {}: this login lacks the right `list` there",
            server.full_path("")
        ));
    }
    Ok(())
}

impl<'a> Pull<'a> {
    fn new(server: &'a Server, directory: &Path, options: &'a TransferOptions) -> Result<Self, String> {
        Ok(Self {
            server,
            options,
            excludes: Excludes::new(&options.excludes)?,
            destination: LocalRoot::open_destination(directory, options.is_dry_run)?,
            view: View::default(),
            report: Report::default(),
            markers: Mutex::default(),
            deletions: Mutex::default(),
            name_locks: Default::default(),
        })
    }

    fn follows(&self) -> bool {
        self.report.is_of_follower
    }

    fn set_view(&mut self, view: View) {
        self.report.note_unlisted(&view, &self.excludes);
        self.view = view;
    }

    /// Runs all phases for the whole transfer.
    fn copy_all(&self, listing: Listing<'_>, may_be_empty: bool) -> Result<(), TransferError> {
        let has_files = self.copy_tree("", listing, self.options.verifies);
        let is_empty = matches!(has_files, Ok(false)) && !may_be_empty;
        self.finish(has_files.map(drop), is_empty)
    }

    /// Runs the first phase for the directory `top`. Returns true if its list has files.
    fn copy_tree(&self, top: &str, listing: Listing<'_>, verifies: bool) -> Result<bool, TransferError> {
        self.report.forget_missing(top);
        let mut scan = Scan::new(self, top, listing, verifies)?;
        self.fetch_files(|| scan.next_file())?;
        Ok(scan.has_files)
    }

    /// Downloads files, and keeps the markers among them for [`Self::finish`].
    fn fetch_files(
        &self,
        mut next_file: impl FnMut() -> Result<Option<Wanted>, TransferError> + Send,
    ) -> Result<(), TransferError> {
        self.fetch_all(&mut || loop {
            match next_file()? {
                Some(file) if self.options.is_marker(&file.path) => self.markers.lock().push(file),
                other => return Ok(other),
            }
        })
    }

    /// Runs the phases that follow the `downloads` of the files: markers, and then deletions.
    fn finish(
        &self,
        downloads: Result<(), TransferError>,
        is_source_empty: bool,
    ) -> Result<(), TransferError> {
        let mut markers = std::mem::take(&mut *self.markers.lock());
        // An event and a comparison may both have asked for a marker.
        markers.sort_by(|one, other| one.path.cmp(&other.path));
        markers.dedup_by(|one, other| one.path == other.path);
        for held in markers.extract_if(.., |marker| self.report.holds_marker(&marker.path, self.options)) {
            self.postpone(&held.path, held.size);
        }
        let mut markers = markers.into_iter();
        let downloads = downloads.and_then(|()| match markers.len() {
            0 => Ok(()),
            _ => self.fetch_all(&mut || Ok(markers.next())),
        });
        self.delete_passed(downloads, is_source_empty)
    }

    fn fetch_all(
        &self,
        next_file: &mut (dyn FnMut() -> Result<Option<Wanted>, TransferError> + Send),
    ) -> Result<(), TransferError> {
        let mut batcher = Batcher::default();
        let next_job = || {
            while let Some(file) = next_file()? {
                if let Some(job) = batcher.add(file) {
                    return Ok(Some(job));
                }
            }
            Ok(batcher.take())
        };
        run_jobs(self.options.thread_count(), next_job, |mut jobs| {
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
                .for_each(|file| self.note_fetched(&file.path, file.size));
            return Ok(());
        }
        self.fetch_batch(&files)
    }

    /// Returns true if the local file at a path has the content of a file of the server.
    fn has_content(&self, path: &str, file: &Wanted) -> io::Result<bool> {
        let open = || match self.destination.existing_place(path)?.open()? {
            (opened, metadata) if metadata.len() == file.size => Ok(opened),
            _ => Err(io::Error::other("it is another file")),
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
                if !self.follows() {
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
        self.server.output.change("fetched", None, path);
    }

    fn postpone(&self, path: &str, size: u64) {
        self.report.postpone(path, size);
        self.server.output.change("postponed", None, path);
    }
}
