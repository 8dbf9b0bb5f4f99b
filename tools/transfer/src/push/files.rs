//! Work of one connection: skips, postpones or uploads each file.

use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;

use super::Push;
use super::form::SmallForm;
use super::journal::SentFile;
use super::resumable::ResumableUpload;
use super::scan::Job;
use super::source::{FileState, SourceFile, has_changed};
use crate::checksum::{crc32_of, sha256_of};
use crate::error::{ErrorKind, TransferError};
use crate::limits::{LARGE_MIN_BYTES, PART_MIN_BYTES};
use crate::listing::ListedEntry;

impl Push<'_> {
    pub(super) fn work(&self, jobs: &mut dyn Iterator<Item = Job>) -> Result<(), TransferError> {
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
            }
            if form.is_full() {
                self.send(&mut form)?;
            }
        }
        self.send(&mut form)
    }

    /// Adds a small file to the form, or uploads a large one, unless the server has it already.
    fn add(
        &self,
        source: &SourceFile,
        known: Option<&ListedEntry>,
        form: &mut SmallForm,
        content: &mut Vec<u8>,
    ) -> Result<(), TransferError> {
        let ((opened, metadata), path, moves) = (source.open()?, &source.path, self.source.moves);
        let state = FileState::from(&metadata);
        let describe = |needs_crc32: bool| {
            let crc32 = needs_crc32.then(|| crc32_of(&opened, state.size));
            state.check(&opened)?;
            Ok::<_, TransferError>(SentFile {
                path: path.clone(),
                state,
                crc32: crc32.transpose()?,
            })
        };
        let known = known.filter(|known| known.looks_like(state.size, state.modified_ms()));
        // Copiers such as `rsync --partial` backdate the modification time of a part.
        let changed_ms = metadata.ctime().saturating_mul(1000);
        let is_young = self
            .options
            .is_young(changed_ms.saturating_add(metadata.ctime_nsec() / 1_000_000));
        // Without the checksum, a file that looks equal can be neither removed nor sent again.
        if known.map_or(is_young, |known| moves && (is_young || known.checksum.is_empty())) {
            self.postpone(path, state.size);
            return Ok(());
        }
        let is_equal = match known {
            Some(known) if self.options.verifies || moves => self
                .report
                .verify(&known.checksum, || sha256_of(&opened, 0..state.size))?,
            known => known.is_some(),
        };
        if is_equal {
            self.report.unchanged.add(state.size);
            if self.journal.is_some() {
                self.remove_listed(describe(true)?)?;
            }
        } else if self.options.is_dry_run {
            self.note_sent(path, state.size);
        } else if state.size < LARGE_MIN_BYTES {
            read_small(&opened, &state, content)?;
            form.add(path.clone(), state, content);
        } else {
            // Earlier files must not be overtaken, nor wait for an upload of hours.
            self.send(form)?;
            // A resumable upload cannot have a time before 1970.
            if state.size < PART_MIN_BYTES || state.modified_ms() < 0 {
                self.send_large(&describe(true)?, &opened)?;
            } else {
                ResumableUpload::open(self, &describe(moves)?, &opened, &metadata)?.send()?;
            }
        }
        if moves && self.options.is_dry_run {
            self.note_removed(path, state.size);
        }
        Ok(())
    }

    /// Uploads a form, and empties it. If it is refused, uploads smaller ones to find the cause.
    fn send(&self, form: &mut SmallForm) -> Result<(), TransferError> {
        if form.files.is_empty() {
            return Ok(());
        }
        match (self.send_small(form), form.files.as_slice()) {
            (Ok(()), files) => self
                .report
                .moved_bytes
                .add(files.iter().map(|file| file.state.size).sum()),
            (Err(error), _) if error.ends_transfer() => return Err(error),
            (Err(error), [file]) => self.report.leave_out(&file.path, &error.to_string()),
            (Err(error), files) => {
                // A proxy mostly objects to the size of a form, and the server to a file.
                let count = if error.kind == ErrorKind::Blocked {
                    files.len().div_ceil(8)
                } else {
                    1
                };
                form.split(count)
                    .try_for_each(|mut smaller| self.send(&mut smaller))?;
            }
        }
        form.clear();
        Ok(())
    }

    /// Leaves a marker for a later run, and reports it if it cannot be read.
    pub(super) fn postpone_marker(&self, marker: &SourceFile) -> Result<(), TransferError> {
        if let Some((_, metadata)) = self.report.settle(&marker.path, marker.open())? {
            self.postpone(&marker.path, metadata.len());
        }
        Ok(())
    }

    fn postpone(&self, path: &str, size: u64) {
        self.report.postpone(path, size);
        self.server.output.change("postponed", None, path);
    }

    pub(super) fn note_sent(&self, path: &str, size: u64) {
        self.report.transferred.add(size);
        self.server.output.change("sent", None, path);
    }

    pub(super) fn note_removed(&self, path: &str, size: u64) {
        self.report.removed.add(size);
        self.server.output.change("removed", None, path);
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
