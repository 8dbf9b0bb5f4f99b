//! Upload of a local directory or file.

mod form;
mod resumable;
mod scan;
mod source;

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use filegrid_tree::{PATH_MAX_BYTES, PATH_MAX_DEPTH, PathSize, TreePath};

use self::form::{FormFile, Forms, SmallForm};
use self::resumable::{ResumableUpload, UploadRecords};
use self::scan::{Job, Scan};
use self::source::{FileState, SourceEntry, SourceFile, SourceWalk, has_changed};
use super::checksum::sha256_of;
use super::error::{ErrorKind, TransferError};
use super::excludes::Excludes;
use super::limits::{CONNECTIONS_COUNT, LARGE_MIN_BYTES, PART_MIN_BYTES};
use super::listing::{ListedEntry, Listing};
use super::progress::show_progress;
use super::report::{Receiver, Report};
use super::view::View;
use super::workers::{now, run_jobs};
use super::{Server, TransferOptions};
use crate::output::CommandOutput;

/// Local directory or file that can be pushed.
pub(crate) struct Source<'a> {
    path: PathBuf,
    /// Greatest depth and length of a path in the transfer.
    limit: PathSize,
    excludes: Excludes,
    options: &'a TransferOptions,
}

/// Push whose work several threads share.
struct Push<'a> {
    server: &'a Server,
    view: &'a View,
    report: &'a Report,
    options: &'a TransferOptions,
    forms: Forms<'a>,
    records: UploadRecords,
}

impl<'a> Source<'a> {
    /// Checks a source and the options, before anything changes below the directory `to`.
    ///
    /// # Errors
    ///
    /// Message with the cause.
    pub(crate) fn open(path: &Path, to: &TreePath, options: &'a TransferOptions) -> Result<Self, String> {
        let source = Self {
            path: path.to_owned(),
            limit: PathSize {
                depth: PATH_MAX_DEPTH.saturating_sub(to.depth()),
                bytes: PATH_MAX_BYTES.saturating_sub(to.text_bytes()),
            },
            excludes: Excludes::new(&options.excludes)?,
            options,
        };
        if source.walk()?.next().is_none() && options.deletes {
            return Err(format!(
                "{} is empty, so --delete would delete all files in {to}; check that its disk is mounted",
                path.display(),
            ));
        }
        Ok(source)
    }

    fn walk(&self) -> Result<SourceWalk<'_>, String> {
        SourceWalk::new(&self.path, self.limit, &self.excludes)
    }

    /// Uploads the files that the server lacks.
    ///
    /// # Errors
    ///
    /// Message with the cause, if the transfer ended early.
    pub(crate) fn push(&self, server: &Server) -> Result<CommandOutput, String> {
        let (begun, report, walk) = (now(), &Report::default(), self.walk()?);
        let view = View::request(server)?;
        let listing = self.list(server, &view, walk.top(), report);
        let listing =
            listing.map_err(|cause| format!("cannot upload to the directory on the server: {cause}"))?;
        if view.is_blind() {
            report.is_uncompared.store(true, Ordering::Relaxed);
        } else {
            report.note_unlisted(&view, &self.excludes);
        }
        let mut scan = Scan::new(walk, listing, &view, report, &self.excludes, self.options.deletes);
        let push = Push {
            server,
            view: &view,
            report,
            options: self.options,
            forms: Forms::new(server),
            records: UploadRecords::open(server),
        };
        let size_of = |entry| match entry {
            SourceEntry::File(file) => Some(file.size()),
            SourceEntry::Directory { .. } | SourceEntry::LeftOut { .. } => None,
        };
        let result = show_progress(
            report,
            || Some(self.walk().ok()?.filter_map(size_of)),
            || run_jobs(CONNECTIONS_COUNT, || scan.next_job(), |jobs| push.work(jobs)),
        );
        report.finish(result, begun, (self.options, Receiver::Filegrid))
    }

    /// Creates the directory on the server, and begins its list.
    fn list<'s>(
        &self,
        server: &'s Server,
        view: &View,
        top: &str,
        report: &Report,
    ) -> Result<Listing<'s>, TransferError> {
        let options = self.options;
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
}

impl Push<'_> {
    fn work(&self, jobs: &mut dyn Iterator<Item = Job>) -> Result<(), TransferError> {
        let (mut form, mut content) = (SmallForm::default(), Vec::new());
        for job in jobs {
            match job {
                Job::File(file, known) => {
                    let added = self.add(&file, known.as_ref(), &mut form, &mut content);
                    self.report.settle(&file.path, added)?;
                }
                Job::CreateDirectory(_) if self.options.is_dry_run => self.report.directories.add(1),
                Job::CreateDirectory(path) => {
                    let created = self.report.settle(&path, self.server.create_directory(&path))?;
                    self.report.directories.add(created.is_some().into());
                }
                Job::Delete(_) if self.options.is_dry_run => {}
                Job::Delete(paths) => self.delete(&paths)?,
            }
            if form.is_full() {
                self.send(&mut form)?;
            }
        }
        self.send(&mut form)
    }

    /// Deletes entries. If the server refuses that, deletes each one alone to find the cause.
    fn delete(&self, paths: &[String]) -> Result<(), TransferError> {
        match (self.server.delete(paths), paths) {
            (result, [path]) => self.report.settle(path, result).map(drop),
            (Err(error), _) if !error.ends_transfer() => paths.chunks(1).try_for_each(|one| self.delete(one)),
            (result, _) => result,
        }
    }

    /// Adds a small file to the form, or uploads a large one, unless the server has it already.
    fn add(
        &self,
        source: &SourceFile,
        known: Option<&ListedEntry>,
        form: &mut SmallForm,
        content: &mut Vec<u8>,
    ) -> Result<(), TransferError> {
        let (opened, state) = source.open()?;
        if let Some(known) = known.filter(|known| known.looks_like(state.size, state.modified_ms()))
            && (!self.options.verifies
                || self
                    .report
                    .verify(&known.checksum, || sha256_of(&opened, 0..state.size))?)
        {
            self.report.unchanged.add(state.size);
            return Ok(());
        }
        let file = FormFile {
            path: self.server.full_path(&source.path),
            state,
        };
        if state.size < LARGE_MIN_BYTES && !self.options.is_dry_run {
            read_small(&opened, &state, content)?;
            form.add(file, content);
            return Ok(());
        }
        if !self.options.is_dry_run {
            // The upload may take hours, so the small files must not wait for it.
            if state.size >= PART_MIN_BYTES {
                self.send(form)?;
            }
            // A resumable upload cannot have a time before 1970.
            if state.size < PART_MIN_BYTES || state.modified_ms() < 0 {
                self.forms.send_large(&file, &opened, &self.report.moved_bytes)?;
            } else {
                ResumableUpload::new(self, &file, &opened).send()?;
            }
        }
        self.report.transferred.add(state.size);
        Ok(())
    }

    /// Uploads a form, and empties it. If the server refuses it, uploads each file alone to find the cause.
    fn send(&self, form: &mut SmallForm) -> Result<(), TransferError> {
        if form.files().len() == 0 {
            return Ok(());
        }
        match self.forms.send_small(form) {
            Ok(()) => form.files().for_each(|file| {
                self.report.transferred.add(file.state.size);
                self.report.moved_bytes.add(file.state.size);
            }),
            Err(error) if error.ends_transfer() => return Err(error),
            Err(error) if form.files().len() == 1 => {
                let paths = form.files().filter_map(|file| self.server.own_path(&file.path));
                paths.for_each(|path| self.report.leave_out(path, &error.to_string()));
            }
            Err(_) => form.split().try_for_each(|mut single| self.send(&mut single))?,
        }
        form.clear();
        Ok(())
    }
}

/// Reads a small file that must not change meanwhile.
fn read_small(file: &File, state: &FileState, content: &mut Vec<u8>) -> Result<(), TransferError> {
    content.clear();
    // One byte more shows that the file has grown.
    file.take(state.size + 1).read_to_end(content)?;
    if content.len() as u64 != state.size {
        return Err(has_changed());
    }
    state.check(file)
}
