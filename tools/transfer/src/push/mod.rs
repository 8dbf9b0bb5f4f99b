//! Upload of a local directory or file.
//!
//! | module | contents |
//! |---|---|
//! | `source`, `scan` | walk over the local directory, and its comparison with the server |
//! | `files` | what happens to each file |
//! | `form`, `resumable`, `records` | uploads in one request and in several |
//! | `publish`, `journal` | idempotency keys, and the removal of sources |
//! | `lock` | exclusion of a second push |
//!
//! A push sends hundreds of small files in one form, which is one change and one flush. It compares the directory with
//! `list/tree` in one pass, so its memory does not grow with the number of files.

mod files;
mod form;
mod journal;
mod lock;
mod publish;
mod records;
mod resumable;
mod scan;
mod source;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use self::journal::Journal;
use self::publish::journal_error;
use self::records::UploadRecords;
use self::scan::{Job, Scan};
use self::source::{FileState, SourceEntry, SourceWalk, WalkRules};
use crate::error::{ErrorKind, TransferError};
use crate::excludes::Excludes;
use crate::limits::{BATCH_COUNT, PATH_MAX_BYTES, PATH_MAX_DEPTH};
use crate::listing::{ListedEntry, Listing};
use crate::progress::show_progress;
use crate::report::Report;
use crate::server::Server;
use crate::summary::Receiver;
use crate::view::View;
use crate::workers::{now, run_jobs};
use crate::{TransferOptions, TransferSession, TransferSummary};

/// Local directory or file that can be pushed.
pub struct PushSource<'a> {
    path: PathBuf,
    rules: WalkRules,
    options: &'a TransferOptions,
    /// True if each file is removed once the server has it.
    moves: bool,
}

/// Push whose work several threads share.
struct Push<'a> {
    server: &'a Server,
    source: &'a PushSource<'a>,
    options: &'a TransferOptions,
    report: Report,
    /// Local directory at which the paths of the transfer begin.
    root: PathBuf,
    records: UploadRecords<'a>,
    /// `None` unless sources are removed.
    journal: Option<Journal>,
    /// False once a node of version 0.3 has refused a form. It does not know the field `crc32`.
    has_checksums: AtomicBool,
    /// True if the server is known to honour idempotency keys. It cannot tell during a failover.
    honours_keys: bool,
    /// False once the server accepts no more keys.
    uses_keys: AtomicBool,
}

/// Markers by their paths, with their state before the scan, and their entry on the server.
type Markers = HashMap<String, (FileState, Option<ListedEntry>)>;

impl<'a> PushSource<'a> {
    /// Checks a source and the options, before anything changes below the directory `to`.
    ///
    /// # Errors
    ///
    /// Message with the cause.
    pub fn open(path: &Path, to: &str, options: &'a TransferOptions, moves: bool) -> Result<Self, String> {
        let rules = WalkRules {
            max_depth: PATH_MAX_DEPTH.saturating_sub(to.trim_end_matches('/').matches('/').count()),
            max_bytes: PATH_MAX_BYTES.saturating_sub(to.len()),
            excludes: Excludes::new(&options.excludes)?,
            follows_links: !moves,
        };
        let source = Self {
            path: path.to_owned(),
            rules,
            options,
            moves,
        };
        if source.walk()?.next().is_none() && options.deletes && !options.allows_empty_source {
            return Err(format!(
                "{} is empty, so --delete would delete all files in {to}; check that its disk is mounted, or add \
                 --allow-empty-source",
                path.display(),
            ));
        }
        Ok(source)
    }

    fn walk(&self) -> Result<SourceWalk<'_>, TransferError> {
        SourceWalk::new(&self.path, &self.rules).map_err(|cause| TransferError::new(ErrorKind::Fatal, cause))
    }

    /// Uploads the files that the server lacks.
    ///
    /// # Errors
    ///
    /// Message with the cause, if the transfer ended early.
    pub fn push(&self, session: TransferSession) -> Result<TransferSummary, String> {
        let (options, server) = (self.options, &Server::connect(self.options, session, false)?);
        let (begun, view) = (now(), View::request(server)?);
        if self.moves && !view.idempotency_keys {
            return Err(
                "cannot use --move: the server does not recognize repeated uploads, so a file could arrive \
                        twice; it needs filegrid 0.5"
                    .to_owned(),
            );
        }
        let (root, top) = self.walk()?.into_origin();
        let refused = |cause: &dyn std::fmt::Display| format!("cannot push {}: {cause}", self.path.display());
        let records = UploadRecords::open(server, options.is_dry_run);
        let lock = records.lock(&format!("{}{top}\0{}", root.display(), server.full_path("")));
        let _lock = lock.map_err(|cause| refused(&cause))?;
        // Pushes of single files share the journal of their directory, so they take turns.
        let journal = (self.moves && !options.is_dry_run).then(|| Journal::open(&root, !top.is_empty()));
        let push = Push {
            server,
            source: self,
            options,
            report: Report::default(),
            journal: journal
                .transpose()
                .map_err(|cause| refused(&journal_error(cause)))?,
            root,
            records,
            has_checksums: AtomicBool::new(true),
            honours_keys: view.idempotency_keys,
            uses_keys: AtomicBool::new(true),
        };
        let listing = push.list(&view, &top);
        let listing =
            listing.map_err(|cause| format!("cannot upload to the directory on the server: {cause}"))?;
        let sizes = || {
            Some(
                self.walk()
                    .ok()?
                    .filter_map(SourceEntry::into_file)
                    .map(|file| file.size()),
            )
        };
        let result = show_progress(&push.report, options, sizes, || push.run(&view, listing));
        push.report
            .finish(result, begun, (options, Receiver::Filegrid { moves: self.moves }))
    }
}

impl<'a> Push<'a> {
    /// Creates the directory on the server, and begins its list.
    fn list(&self, view: &View, top: &str) -> Result<Listing<'a>, TransferError> {
        let (server, options, report) = (self.server, self.options, &self.report);
        if view.is_blind() {
            report.is_uncompared.store(true, Ordering::Relaxed);
        } else {
            report.note_unlisted(view, &self.source.rules.excludes);
        }
        let after = if options.is_dry_run {
            None
        } else {
            server.create_directory("")?
        };
        match Listing::open(server, view, top, after) {
            Err(error) if error.kind == ErrorKind::Missing => Ok(Listing::empty(server)),
            Err(error) if error.kind == ErrorKind::NoScope && !options.deletes && !options.verifies => {
                report.is_uncompared.store(true, Ordering::Relaxed);
                Ok(Listing::empty(server))
            }
            Ok(listing) if !top.is_empty() && !listing.is_of_file() => {
                let cause = format!("{} is a directory", server.full_path(top));
                Err(TransferError::new(ErrorKind::Conflict, cause))
            }
            opened => opened,
        }
    }

    /// Runs the phases.
    fn run(&self, view: &View, listing: Listing<'_>) -> Result<(), TransferError> {
        let held = self.finish_earlier_pushes()?;
        self.records.cancel_abandoned();
        // A single file may have been sent by the killed push.
        if self.report.removed.files.get() > 0 && !self.source.path.exists() {
            return Ok(());
        }
        let (mut markers, mut has_files) = (self.find_markers()?, false);
        let (walk, excludes) = (self.source.walk()?, &self.source.rules.excludes);
        let mut scan = Scan::new(walk, listing, view, &self.report, excludes, self.options.deletes);
        self.send_all(|| {
            loop {
                let job = scan.next_job()?;
                has_files |= matches!(job, Some(Job::File(..)));
                match job {
                    Some(Job::File(file, _)) if held.contains(&file.path) => drop(markers.remove(&file.path)),
                    Some(Job::File(file, known)) if self.options.is_marker(&file.path) => {
                        match markers.get_mut(&file.path) {
                            Some((_, listed)) => *listed = known,
                            None => self.postpone_marker(&file)?,
                        }
                    }
                    job => return Ok(job),
                }
            }
        })?;
        self.send_markers(markers)?;
        if !self.options.deletes {
            return Ok(());
        }
        let files_count = self.report.superfluous_files.files.get();
        match self.report.begin_deletions(self.options, files_count, !has_files) {
            Ok(true) => scan
                .superfluous
                .chunks(BATCH_COUNT)
                .try_for_each(|paths| self.delete(paths)),
            refused => {
                self.report
                    .note_kept(scan.superfluous.iter(), &*self.server.output);
                refused.map(drop)
            }
        }
    }

    fn send_all(
        &self,
        next_job: impl FnMut() -> Result<Option<Job>, TransferError> + Send,
    ) -> Result<(), TransferError> {
        run_jobs(self.options.thread_count(), next_job, |jobs| self.work(jobs))
    }

    /// Returns the markers that exist before the scan.
    ///
    /// A later one may announce a version that the scan has missed.
    fn find_markers(&self) -> Result<Markers, TransferError> {
        if self.options.markers.is_empty() {
            return Ok(Markers::new());
        }
        let files = self.source.walk()?.filter_map(SourceEntry::into_file);
        let markers = files.filter(|file| self.options.is_marker(&file.path));
        Ok(markers
            .filter_map(|file| file.state().map(|state| (file.path, (state, None))))
            .collect())
    }

    /// Sends the unchanged markers whose files have arrived.
    fn send_markers(&self, mut markers: Markers) -> Result<(), TransferError> {
        if markers.is_empty() {
            return Ok(());
        }
        let mut files = self.source.walk()?.filter_map(SourceEntry::into_file);
        self.send_all(|| {
            for file in files.by_ref() {
                let Some((state, known)) = markers.remove(&file.path) else {
                    continue;
                };
                if file.state() == Some(state) && !self.report.holds_marker(&file.path, self.options) {
                    return Ok(Some(Job::File(file, known)));
                }
                self.postpone_marker(&file)?;
            }
            Ok(None)
        })
    }

    /// Deletes entries. If the server refuses that, deletes each one alone to find the cause.
    fn delete(&self, paths: &[String]) -> Result<(), TransferError> {
        let deleted = if self.options.is_dry_run {
            Ok(())
        } else {
            self.server.delete(paths)
        };
        match (deleted, paths) {
            (Ok(()), _) => paths
                .iter()
                .for_each(|path| self.server.output.change("deleted", None, path)),
            (Err(error), _) if error.ends_transfer() => return Err(error),
            (Err(error), [path]) => self.report.add_fault(path, &error.to_string()),
            (Err(_), _) => paths.chunks(1).try_for_each(|one| self.delete(one))?,
        }
        Ok(())
    }
}
