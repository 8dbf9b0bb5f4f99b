//! Compares the list of the server with the local directory, and selects the downloads.
//!
//! It creates the directories itself, and removes what `--delete` asks for.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use filegrid_common::clock::now_ms;
use filegrid_common::registry::Right;
use rustix::fs::FileType;

use super::destination::LocalEntry;
use super::{Batcher, Pull, Wanted};
use crate::transfer::error::TransferError;
use crate::transfer::excludes::is_unfinished;
use crate::transfer::limits::RESUMABLE_LIFETIME;
use crate::transfer::listing::{ListedEntry, Listing};
use crate::transfer::names::SortedNames;
use crate::transfer::{rest_below, split_path};

pub(super) struct Scan<'a> {
    pull: &'a Pull<'a>,
    listing: Listing<'a>,
    verifies: bool,
    /// Directories from the top down to the present one.
    levels: Vec<Level>,
    batcher: Batcher,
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
            batcher: Batcher::default(),
        })
    }

    /// Returns the files of the next request; `None` at the end.
    pub(super) fn next_job(&mut self) -> Result<Option<Vec<Wanted>>, TransferError> {
        while let Some(entry) = self.listing.next()? {
            if let Some(job) = self.compare(entry)?.and_then(|file| self.batcher.add(file)) {
                return Ok(Some(job));
            }
        }
        while !self.levels.is_empty() {
            self.leave()?;
        }
        Ok(self.batcher.take())
    }

    fn compare(&mut self, entry: ListedEntry) -> Result<Option<Wanted>, TransferError> {
        if self.pull.excludes.covers(&entry.path) {
            return Ok(None);
        }
        let (path, (parent, name)) = (entry.path.clone(), split_path(&entry.path));
        self.change_to(if entry.is_dir { &path } else { parent })?;
        if entry.is_dir || self.is_left_out() {
            return Ok(None);
        }
        let local = self.pass_until(Some(name))?;
        let selected = self.pull.select(entry, local.as_ref(), self.verifies);
        Ok(self.pull.report.settle(&path, selected)?.flatten())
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
            let found = self.pass_until(Some(split_path(&path).1))?;
            is_new_and_empty = found.is_none();
            local = (self.pull.report.settle(&path, self.open(&path, found))?).unwrap_or(local);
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
            Some(found) if pull.options.deletes => pull.pass(&found, path)?,
            Some(_) => {
                return Err(io::Error::other(
                    "the local directory has a file or a link with this path",
                ));
            }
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
            let entry = LocalEntry::of_name(directory, &next.name)?;
            if name == Some(next.name.to_bytes()) {
                return Ok(Some(entry));
            }
            let path = format!("{}/{}", level.path, next.name.to_string_lossy());
            pull.report.settle(&path, pull.pass(&entry, &path))?;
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
        let Some((local, stat)) = local.and_then(|local| Some((local, local.stat().ok()?))) else {
            return Ok(Some(Wanted::of(file, false)));
        };
        let kind = FileType::from_raw_mode(stat.st_mode);
        if kind == FileType::Directory {
            if !self.options.deletes {
                return Err(io::Error::other(
                    "the local directory has a directory with this path",
                ));
            }
            self.pass(local, &file.path)?;
        }
        let fraction_ms = i64::try_from(stat.st_mtime_nsec / 1_000_000).unwrap_or(0);
        let modified_ms = stat.st_mtime.saturating_mul(1000).saturating_add(fraction_ms);
        let looks_equal =
            kind == FileType::RegularFile && file.looks_like(stat.st_size.cast_unsigned(), modified_ms);
        if looks_equal && !verifies {
            self.report.unchanged.add(file.size);
            return Ok(None);
        }
        Ok(Some(Wanted::of(file, looks_equal)))
    }

    /// Counts a local entry that the server does not list, and removes it if `--delete` asks for that.
    ///
    /// Where the login may not list, the server may have the entry, so it stays.
    pub(super) fn pass(&self, entry: &LocalEntry, path: &str) -> io::Result<()> {
        let passed = if is_unfinished(split_path(path).1) {
            self.remove_if_abandoned(entry)
        } else if self.excludes.covers(path) || !self.view.allows(Right::List, path) {
            Ok(())
        } else {
            self.report.add_superfluous(path);
            self.pass_tree(entry, path).inspect(|()| {
                if self.options.deletes {
                    self.print("deleted", None, path);
                }
            })
        };
        match passed {
            // A download has completed, or a user has removed it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            passed => passed,
        }
    }

    fn remove_if_abandoned(&self, unfinished: &LocalEntry) -> io::Result<()> {
        let age_s = (now_ms() / 1000).saturating_sub(unfinished.stat()?.st_ctime);
        if age_s > RESUMABLE_LIFETIME.as_secs().cast_signed() && !self.options.is_dry_run {
            unfinished.remove()?;
        }
        Ok(())
    }

    fn pass_tree(&self, entry: &LocalEntry, path: &str) -> io::Result<()> {
        let (stat, removes) = (entry.stat()?, self.options.deletes && !self.options.is_dry_run);
        if FileType::from_raw_mode(stat.st_mode) != FileType::Directory {
            self.report.superfluous_files.add(stat.st_size.cast_unsigned());
            return if removes { entry.remove() } else { Ok(()) };
        }
        let directory = match entry.open_directory(false) {
            // A directory such as `lost+found` is no fault of a transfer that only counts it.
            Err(_) if !self.options.deletes => return Ok(()),
            opened => opened?,
        };
        let mut names = SortedNames::read(&directory)?;
        while let Some(next) = names.next_if(&directory, |_| true)? {
            let name = next.name.to_string_lossy();
            let path = format!("{path}/{name}");
            if is_unfinished(&name) || !self.excludes.covers(&path) {
                self.pass_tree(&LocalEntry::of_name(&directory, &next.name)?, &path)?;
            }
        }
        if removes { entry.remove_if_empty() } else { Ok(()) }
    }
}
