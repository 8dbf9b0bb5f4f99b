//! Compares the list of the server with the local directory, and selects the downloads.
//!
//! It creates the directories itself, and notes the entries that only the local directory has.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::fs::FileType;

use super::{Pull, Wanted};
use crate::error::TransferError;
use crate::listing::{ListedEntry, Listing};
use crate::local::LocalEntry;
use crate::names::SortedNames;
use crate::{rest_below, split_path};

pub(super) struct Scan<'a> {
    pull: &'a Pull<'a>,
    listing: Listing<'a>,
    verifies: bool,
    /// Directories from the top down to the present one.
    levels: Vec<Level>,
    /// True once the list has had a file.
    pub(super) has_files: bool,
}

struct Level {
    path: String,
    local: LocalDirectory,
    /// True if it was missing, and the list has no entry in it so far.
    is_new_and_empty: bool,
}

enum LocalDirectory {
    /// Open, with the names that the list has not reached.
    Open(Arc<OwnedFd>, SortedNames),
    /// Only a dry run leaves it missing.
    Missing,
    /// It cannot be used, and its contents are skipped.
    LeftOut,
}

impl LocalDirectory {
    fn read(directory: Arc<OwnedFd>) -> io::Result<Self> {
        SortedNames::read(&directory).map(|names| Self::Open(directory, names))
    }
}

impl<'a> Scan<'a> {
    pub(super) fn new(
        pull: &'a Pull<'a>,
        top: &str,
        listing: Listing<'a>,
        verifies: bool,
    ) -> Result<Self, TransferError> {
        let is_dry_run = pull.options.is_dry_run;
        let local = match pull.destination.directory(top, !is_dry_run) {
            Err(error) if is_dry_run && error.kind() == io::ErrorKind::NotFound => LocalDirectory::Missing,
            opened => LocalDirectory::read(opened?)?,
        };
        let levels = vec![Level {
            path: top.to_owned(),
            local,
            is_new_and_empty: false,
        }];
        Ok(Self {
            pull,
            listing,
            verifies,
            levels,
            has_files: false,
        })
    }

    /// Returns the next file to download; `None` at the end.
    pub(super) fn next_file(&mut self) -> Result<Option<Wanted>, TransferError> {
        while let Some(entry) = self.listing.next()? {
            if let Some(file) = self.compare(entry)? {
                return Ok(Some(file));
            }
        }
        while !self.levels.is_empty() {
            self.leave()?;
        }
        Ok(None)
    }

    fn compare(&mut self, entry: ListedEntry) -> Result<Option<Wanted>, TransferError> {
        if self.pull.excludes.covers(&entry.path) {
            return Ok(None);
        }
        self.has_files |= !entry.is_dir;
        let path = entry.path.clone();
        self.change_to(if entry.is_dir { &path } else { split_path(&path).0 })?;
        if entry.is_dir || self.is_left_out() {
            return Ok(None);
        }
        let selected = self
            .find(&path)
            .and_then(|local| Ok(self.pull.select(entry, local.as_ref(), self.verifies)?));
        Ok(self.pull.report.settle(&path, selected)?.flatten())
    }

    /// Returns the local entry to which a path in the present directory leads.
    fn find(&mut self, path: &str) -> Result<Option<LocalEntry>, TransferError> {
        let name = split_path(path).1;
        let listed = self.pass_until(Some(name))?;
        if listed.is_none()
            && let Some(LocalDirectory::Open(directory, _)) = self.levels.last().map(|level| &level.local)
            && let entry = LocalEntry::new(directory, name)?
            && entry.exists()?
        {
            return self.pull.claim(&entry, path).map(|()| Some(entry));
        }
        Ok(listed)
    }

    fn is_left_out(&self) -> bool {
        (self.levels.last()).is_none_or(|level| matches!(level.local, LocalDirectory::LeftOut))
    }

    /// Makes a directory the present one. A list of several pages can lack the entry of a new directory.
    fn change_to(&mut self, path: &str) -> Result<(), TransferError> {
        while let Some(level) = self.levels.last() {
            match rest_below(path, &level.path).map(|rest| rest.split('/').nth(1)) {
                None => self.leave()?,
                Some(Some(name)) => self.enter(format!("{}/{name}", level.path))?,
                Some(None) => break,
            }
        }
        Ok(())
    }

    fn enter(&mut self, path: String) -> Result<(), TransferError> {
        let (mut local, mut is_new_and_empty) = (LocalDirectory::LeftOut, false);
        if !self.is_left_out() {
            let found = self.find(&path);
            is_new_and_empty = matches!(found, Ok(None));
            let opened = found.and_then(|found| Ok(self.open(&path, found)?));
            local = self.pull.report.settle(&path, opened)?.unwrap_or(local);
        }
        self.levels.push(Level {
            path,
            local,
            is_new_and_empty,
        });
        Ok(())
    }

    /// Opens the directory at a path, where the local directory has `found` something.
    fn open(&self, path: &str, found: Option<LocalEntry>) -> io::Result<LocalDirectory> {
        let pull = self.pull;
        match found {
            Some(found) if found.kind()? == FileType::Directory => {
                return LocalDirectory::read(found.open_directory(false)?);
            }
            Some(found) => pull.displace(&found, path)?,
            None => {}
        }
        if pull.options.is_dry_run {
            return Ok(LocalDirectory::Missing);
        }
        LocalDirectory::read(pull.destination.directory(path, true)?)
    }

    fn leave(&mut self) -> Result<(), TransferError> {
        let is_empty = !self.is_left_out() && self.levels.last().is_some_and(|level| level.is_new_and_empty);
        self.pull.report.directories.add(is_empty.into());
        self.pass_until(None)?;
        self.levels.pop();
        Ok(())
    }

    /// Passes the local entries before a name, or all. Returns the entry with that name.
    fn pass_until(&mut self, name: Option<&str>) -> Result<Option<LocalEntry>, TransferError> {
        let (pull, name) = (self.pull, name.map(str::as_bytes));
        let Some(level) = self.levels.last_mut() else {
            return Ok(None);
        };
        level.is_new_and_empty = false;
        let LocalDirectory::Open(directory, names) = &mut level.local else {
            return Ok(None);
        };
        loop {
            let next = names.next_if(directory, |next| {
                name.is_none_or(|name| next.name.to_bytes() <= name)
            });
            let Some(next) = pull.report.settle(&level.path, next)?.flatten() else {
                return Ok(None);
            };
            if name == Some(next.name.to_bytes()) {
                return Ok(Some(LocalEntry::of_name(directory, &next.name)?));
            }
            let path = format!("{}/{}", level.path, next.name.to_string_lossy());
            pull.pass(&next.name, path);
        }
    }
}

impl Pull<'_> {
    /// Returns the download for a listed file, unless the local entry at its path looks equal.
    pub(super) fn select(
        &self,
        file: ListedEntry,
        local: Option<&LocalEntry>,
        verifies: bool,
    ) -> io::Result<Option<Wanted>> {
        let stat = local.and_then(|local| local.stat().ok());
        let kind = stat.map(|stat| FileType::from_raw_mode(stat.st_mode));
        let looks_equal = stat.map(|stat| {
            let fraction_ms = i64::try_from(stat.st_mtime_nsec / 1_000_000).unwrap_or(0);
            let modified_ms = stat.st_mtime.saturating_mul(1000).saturating_add(fraction_ms);
            kind == Some(FileType::RegularFile) && file.looks_like(stat.st_size.cast_unsigned(), modified_ms)
        });
        if looks_equal == Some(true) && !verifies {
            self.report.unchanged.add(file.size);
            return Ok(None);
        }
        if self.options.is_young(file.modified_ms) {
            self.postpone(&file.path, file.size);
            return Ok(None);
        }
        if let (Some(local), Some(FileType::Directory)) = (local, kind) {
            self.displace(local, &file.path)?;
        }
        Ok(Some(Wanted::of(file, looks_equal)))
    }
}
