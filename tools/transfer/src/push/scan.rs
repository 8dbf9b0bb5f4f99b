//! Compares the source with the files in filegrid, and selects the work.

use std::cmp::Ordering;

use super::source::{SourceEntry, SourceFile, SourceWalk};
use crate::error::TransferError;
use crate::excludes::Excludes;
use crate::listing::{ListedEntry, Listing};
use crate::report::Report;
use crate::rest_below;
use crate::view::{Right, View};

/// Piece of work for a connection.
pub(super) enum Job {
    /// Upload the file, unless filegrid has it already.
    File(SourceFile, Option<ListedEntry>),
    /// Create a directory that no upload creates.
    CreateDirectory(String),
}

/// Walk over the source and the list of filegrid, which have the same order.
pub(super) struct Scan<'a> {
    source: SourceWalk<'a>,
    listing: Listing<'a>,
    view: &'a View,
    report: &'a Report,
    excludes: &'a Excludes,
    /// True if it collects the entries that the source does not have.
    deletes: bool,
    /// Entries for the last phase to delete.
    pub(super) superfluous: Vec<String>,
    /// Directory whose contents are neither compared nor deleted.
    ignored: Option<String>,
}

impl<'a> Scan<'a> {
    pub(super) fn new(
        source: SourceWalk<'a>,
        listing: Listing<'a>,
        view: &'a View,
        report: &'a Report,
        excludes: &'a Excludes,
        deletes: bool,
    ) -> Self {
        Self {
            source,
            listing,
            view,
            report,
            excludes,
            deletes,
            superfluous: Vec::new(),
            ignored: None,
        }
    }

    /// Returns the next piece of work; `None` at the end.
    ///
    /// # Errors
    ///
    /// If the server does not list its files.
    pub(super) fn next_job(&mut self) -> Result<Option<Job>, TransferError> {
        loop {
            let Some(entry) = self.source.next() else {
                while let Some(entry) = self.listing.next()? {
                    self.pass(entry)?;
                }
                return Ok(None);
            };
            match entry {
                SourceEntry::Directory { path, has_files } => match self.find(&path)? {
                    Some(known) if !known.is_dir => {
                        self.source.leave_directory();
                        self.report.leave_out(&path, "filegrid has a file with this path");
                    }
                    None if !has_files => return Ok(Some(Job::CreateDirectory(path))),
                    _ => {}
                },
                SourceEntry::File(file) => match self.find(&file.path)? {
                    Some(known) if known.is_dir => {
                        self.report
                            .leave_out(&file.path, "filegrid has a directory with this path");
                        self.ignored = Some(file.path);
                    }
                    known => return Ok(Some(Job::File(file, known))),
                },
                SourceEntry::LeftOut {
                    path,
                    is_utf8,
                    is_missed,
                    reason,
                } => {
                    match is_missed {
                        true => self.report.leave_out(&path, &reason),
                        false => self.report.leave_out_for_good(&path, &reason),
                    }
                    if is_utf8 {
                        // Its contents are unknown, so nothing below it is superfluous.
                        self.find(&path)?;
                        self.ignored = Some(path);
                    }
                }
            }
        }
    }

    /// Returns the entry of filegrid at a path, which must follow those before.
    fn find(&mut self, path: &str) -> Result<Option<ListedEntry>, TransferError> {
        while let Some(entry) = self
            .listing
            .next_if(|entry| compare_paths(&entry.path, path).is_le())?
        {
            if entry.path == path {
                return Ok(Some(entry));
            }
            self.pass(entry)?;
        }
        Ok(None)
    }

    /// Passes an entry of filegrid that the source does not have, and its contents.
    fn pass(&mut self, entry: ListedEntry) -> Result<(), TransferError> {
        let is_below = |path: &str, directory: &str| rest_below(path, directory).is_some();
        let is_ignored = self
            .ignored
            .as_ref()
            .is_some_and(|ignored| is_below(&entry.path, ignored));
        // The contents of a directory that must stay are deleted one by one. It may contain excluded files.
        let must_stay = entry.is_dir && (self.excludes.has_patterns() || self.view.is_fixed(&entry.path));
        if is_ignored || must_stay || self.excludes.covers(&entry.path) {
            return Ok(());
        }
        if self.deletes && !self.view.allows(Right::Delete, &entry.path) {
            self.report.add_fault(
                &entry.path,
                "only filegrid has it, but this login may not delete it",
            );
            while self
                .listing
                .next_if(|next| is_below(&next.path, &entry.path))?
                .is_some()
            {}
            return Ok(());
        }
        self.report.add_superfluous(&entry.path);
        let (path, mut next) = (entry.path.clone(), Some(entry));
        while let Some(entry) = next {
            if !entry.is_dir {
                self.report.superfluous_files.add(entry.size);
            }
            next = self.listing.next_if(|entry| is_below(&entry.path, &path))?;
        }
        if self.deletes {
            self.superfluous.push(path);
        }
        Ok(())
    }
}

/// Compares paths by the order of `/api/list/tree`: a directory comes directly before its contents.
fn compare_paths(one: &str, other: &str) -> Ordering {
    // No name contains NUL, so a slash sorts before all characters of names.
    let key = |byte: u8| if byte == b'/' { 0 } else { byte };
    one.bytes().map(key).cmp(other.bytes().map(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_come_directly_before_their_contents() {
        let sorted = ["/a", "/a/b", "/a/b/c", "/a/b c", "/a b", "/a-b", "/ab", "/é"];
        let mut paths = sorted;
        paths.reverse();
        paths.sort_by(|one, other| compare_paths(one, other));
        assert_eq!(paths, sorted);
    }
}
