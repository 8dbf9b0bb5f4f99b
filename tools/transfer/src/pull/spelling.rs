//! Disks on which different names lead to one entry.
//!
//! They ignore case, Unicode forms, or dots at the end.
//!
//! Inode numbers do not show that, since FUSE and network filesystems may invent one for each name.

use std::ffi::CString;
use std::io;

use unicode_normalization::UnicodeNormalization as _;

use super::Pull;
use crate::error::{ErrorKind, TransferError};
use crate::local::LocalEntry;
use crate::names::SortedNames;
use crate::split_path;

/// Returns a text that is equal for all names which such a disk may confuse.
pub(super) fn fold(name: &str) -> String {
    name.trim_end_matches(['.', ' ']).to_uppercase().nfd().collect()
}

/// Returns the name under which the directory lists an existing entry, if that is not the entry's name.
fn listed_name(entry: &LocalEntry) -> io::Result<Option<CString>> {
    let (mut names, folded) = (
        SortedNames::read(&entry.directory)?,
        fold(&entry.name.to_string_lossy()),
    );
    let mut other = None;
    while let Some(next) = names.next_if(&entry.directory, |_| true)? {
        if next.name == entry.name {
            return Ok(None);
        }
        other = other.or_else(|| Some(next.name).filter(|name| fold(&name.to_string_lossy()) == folded));
    }
    match entry.exists()? {
        true => other
            .map(Some)
            .ok_or_else(|| io::Error::other("on the local disk its name leads to another entry")),
        false => Ok(None),
    }
}

/// Returns true if other spellings of a name lead to an entry too.
///
/// That is faster than reading the directory.
fn has_other_spellings(entry: &LocalEntry) -> bool {
    let name = entry.name.to_string_lossy();
    let others = [
        name.to_ascii_uppercase(),
        name.to_lowercase(),
        name.nfc().collect(),
        name.nfd().collect(),
        fold(&name),
    ];
    let exists =
        |other: &String| LocalEntry::new(&entry.directory, other).is_ok_and(|other| other.stat().is_ok());
    others.iter().filter(|other| **other != name).any(exists)
}

impl Pull<'_> {
    /// Makes sure that the existing entry to which a path of the server leads belongs to that path.
    ///
    /// If the server does not have the local spelling, the entry was renamed there, and gets the new spelling.
    ///
    /// # Errors
    ///
    /// If the entry belongs to another path of the server.
    pub(super) fn claim(&self, entry: &LocalEntry, path: &str) -> Result<(), TransferError> {
        let Some(name) = listed_name(entry)? else {
            return Ok(());
        };
        let other = format!("{}/{}", split_path(path).0, name.to_string_lossy());
        let is_free = match self.server.check_exists(&other) {
            Err(error) if error.ends_transfer() => return Err(error),
            checked => checked.is_err_and(|error| error.kind == ErrorKind::Missing),
        };
        if !is_free || self.excludes.covers(&other) {
            let cause =
                format!("the local disk cannot tell its name from {other}; rename one of them on the server");
            return Err(TransferError::new(ErrorKind::Refused, cause));
        }
        // Such a disk ignores a direct rename.
        if !self.options.is_dry_run {
            LocalEntry::of_name(&entry.directory, &name)?
                .set_aside()?
                .rename_to(entry)?;
        }
        self.server.output.change("moved", Some(&other), path);
        self.deletions.lock().respelled.insert(other);
        Ok(())
    }

    /// Claims each existing entry on the way to a path that no scan has compared.
    pub(super) fn claim_path(&self, path: &str) -> Result<(), TransferError> {
        self.ambiguous_entries(path)
            .try_for_each(|(entry, path)| self.claim(&entry, path))
    }

    /// Returns the entry at a path, unless it or a directory above it has another spelling.
    pub(super) fn find_exactly(&self, path: &str) -> io::Result<Option<LocalEntry>> {
        for (entry, _) in self.ambiguous_entries(path) {
            if listed_name(&entry)?.is_some() {
                return Ok(None);
            }
        }
        self.destination.find(path)
    }

    /// Returns those entries on the way to a path that may be listed under another name.
    fn ambiguous_entries<'p>(&self, path: &'p str) -> impl Iterator<Item = (LocalEntry, &'p str)> {
        let parents = path
            .match_indices('/')
            .skip(1)
            .map(|(end, _)| path.split_at(end).0);
        let entries = parents
            .chain([path])
            .map_while(|path| Some((self.destination.find(path).ok()??, path)));
        entries.filter(|(entry, _)| has_other_spellings(entry))
    }
}
