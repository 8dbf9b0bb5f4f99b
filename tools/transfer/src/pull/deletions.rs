//! Last phase of a pull: local entries that the server does not have.

use std::collections::BTreeSet;
use std::ffi::{CStr, CString};
use std::io;

use rustix::fs::{FileType, Stat};

use super::Pull;
use crate::error::TransferError;
use crate::excludes::is_unfinished;
use crate::limits::{CHUNK_BYTES, RESUMABLE_LIFETIME};
use crate::local::{LocalEntry, is_absent};
use crate::names::SortedNames;
use crate::view::Right;
use crate::workers::now_ms;
use crate::{rest_below, split_path};

/// Entries that wait for the end of the downloads.
#[derive(Default)]
pub(super) struct Deletions {
    /// Paths with their local names, which differ if they are not UTF-8, or if the entry was set aside.
    entries: Vec<(String, CString)>,
    /// Paths that the server has in another spelling.
    pub(super) respelled: BTreeSet<String>,
}

impl Deletions {
    /// Returns true if an entry lies at, above or below a path.
    pub(super) fn touch(&self, path: &str) -> bool {
        let touches = |other: &str| rest_below(path, other).or(rest_below(other, path)).is_some();
        self.entries.iter().any(|(other, _)| touches(other)) || self.respelled.contains(path)
    }
}

impl Pull<'_> {
    /// Notes a local entry that the server does not list.
    ///
    /// Where the login may not list, the server may have the entry, so it stays.
    pub(super) fn pass(&self, name: &CStr, path: String) {
        if is_unfinished(split_path(&path).1)
            || (!self.excludes.covers(&path) && self.view.allows(Right::List, &path))
        {
            self.deletions.lock().entries.push((path, name.to_owned()));
        }
    }

    /// Frees the name of a local entry that is of another kind than the server's.
    ///
    /// The entry is deleted last.
    pub(super) fn displace(&self, entry: &LocalEntry, path: &str) -> io::Result<()> {
        let may_go = self.options.deletes
            && self.view.allows(Right::List, path)
            && self.visit(entry, path, &mut |_, _| Ok(()))?;
        if !may_go {
            return Err(match entry.kind()? {
                FileType::Directory => io::Error::other("the local directory has a directory with this path"),
                _ => io::Error::other("the local directory has a file or a link with this path"),
            });
        }
        let aside = (!self.options.is_dry_run)
            .then(|| entry.set_aside())
            .transpose()?;
        self.pass(&aside.as_ref().unwrap_or(entry).name, path.to_owned());
        Ok(())
    }

    /// Counts the noted entries, and deletes them with `--delete` if the `downloads` have succeeded.
    pub(super) fn delete_passed(
        &self,
        downloads: Result<(), TransferError>,
        is_source_empty: bool,
    ) -> Result<(), TransferError> {
        let (
            Deletions {
                mut entries,
                respelled,
            },
            report,
        ) = (std::mem::take(&mut *self.deletions.lock()), &self.report);
        let counted_before = report.superfluous_files.files.get();
        entries.retain(|(path, name)| {
            if is_unfinished(split_path(path).1) {
                self.visit_passed(path, name, |entry, stat| self.remove_if_useless(entry, stat));
                return false;
            }
            let count = |_: &LocalEntry, stat: &Stat| {
                if !is_directory(stat) {
                    report.superfluous_files.add(stat.st_size.cast_unsigned());
                }
                Ok(())
            };
            !respelled.contains(path) && self.visit_passed(path, name, count)
        });
        entries.iter().for_each(|(path, _)| report.add_superfluous(path));
        if downloads.is_err() || !self.options.deletes {
            return downloads;
        }
        let files_count = report.superfluous_files.files.get() - counted_before;
        let (paths, allowed) = (
            entries.iter().map(|(path, _)| path),
            report.begin_deletions(self.options, files_count, is_source_empty),
        );
        if !matches!(allowed, Ok(true)) {
            let reason =
                "it is not deleted while another file is missing; mend that, and restart the command";
            match self.follows() {
                true => paths.for_each(|path| report.add_fault(path, reason)),
                false => report.note_kept(paths, &*self.server.output),
            }
            return allowed.map(drop);
        }
        // A power cut must not keep a deletion, and take the name of the file's successor.
        if !entries.is_empty() && !self.options.is_dry_run {
            self.destination.sync()?;
        }
        for (path, name) in &entries {
            let remove = |entry: &LocalEntry, stat: &Stat| match is_directory(stat) {
                true => entry.remove_if_empty(),
                false => entry.remove(),
            };
            if self.options.is_dry_run || self.visit_passed(path, name, remove) {
                self.server.output.change("deleted", None, path);
            }
        }
        Ok(())
    }

    /// Removes an unfinished download that is too small or too old to be continued.
    fn remove_if_useless(&self, unfinished: &LocalEntry, stat: &Stat) -> io::Result<()> {
        let is_old =
            (now_ms() / 1000).saturating_sub(stat.st_ctime) > RESUMABLE_LIFETIME.as_secs().cast_signed();
        if (is_old || stat.st_size.cast_unsigned() <= CHUNK_BYTES) && !self.options.is_dry_run {
            unfinished.remove()?;
        }
        Ok(())
    }

    /// Visits a noted entry. Returns false if it has gone, or is left out.
    fn visit_passed(
        &self,
        path: &str,
        name: &CStr,
        mut act: impl FnMut(&LocalEntry, &Stat) -> io::Result<()>,
    ) -> bool {
        let entry = self
            .destination
            .directory(split_path(path).0, false)
            .and_then(|parent| LocalEntry::of_name(&parent, name));
        let visited = entry.and_then(|entry| self.visit(&entry, path, &mut act));
        // A download has completed, or a user has removed the entry.
        if let Some(error) = visited.as_ref().err().filter(|error| !is_absent(error)) {
            self.report.add_fault(path, &error.to_string());
        }
        visited.is_ok()
    }

    /// Acts on the contents of an entry, and then on itself.
    ///
    /// Returns false if it has skipped excluded contents.
    fn visit(
        &self,
        entry: &LocalEntry,
        path: &str,
        act: &mut dyn FnMut(&LocalEntry, &Stat) -> io::Result<()>,
    ) -> io::Result<bool> {
        let (stat, mut is_whole) = (entry.stat()?, true);
        if is_directory(&stat) {
            let directory = match entry.open_directory(false) {
                // A directory such as `lost+found` is no fault of a transfer that only counts it.
                Err(_) if !self.options.deletes => return Ok(false),
                opened => opened?,
            };
            let mut names = SortedNames::read(&directory)?;
            while let Some(next) = names.next_if(&directory, |_| true)? {
                let name = next.name.to_string_lossy();
                let path = format!("{path}/{name}");
                is_whole &= (is_unfinished(&name) || !self.excludes.covers(&path))
                    && self.visit(&LocalEntry::of_name(&directory, &next.name)?, &path, act)?;
            }
        }
        act(entry, &stat).map(|()| is_whole)
    }
}

fn is_directory(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode) == FileType::Directory
}
