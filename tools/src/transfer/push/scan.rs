//! Compares the source with the files in filegrid, and selects the work.

use std::cmp::Ordering;

use filegrid_common::registry::Right;

use super::source::{SourceEntry, SourceFile, SourceWalk};
use crate::transfer::error::TransferError;
use crate::transfer::excludes::Excludes;
use crate::transfer::listing::{ListedEntry, Listing};
use crate::transfer::report::Report;
use crate::transfer::rest_below;
use crate::transfer::view::View;

/// Paths that one request deletes.
const DELETE_MAX_COUNT: usize = 500;

/// Piece of work for a connection.
pub(super) enum Job {
    /// Upload the file, unless filegrid has it already.
    File(SourceFile, Option<ListedEntry>),
    /// Create a directory that no upload creates.
    CreateDirectory(String),
    /// Delete entries that the source does not have.
    Delete(Vec<String>),
}

/// Walk over the source and the list of filegrid, which have the same order.
pub(super) struct Scan<'a> {
    source: SourceWalk<'a>,
    listing: Listing<'a>,
    view: &'a View,
    report: &'a Report,
    excludes: &'a Excludes,
    /// Deletes entries that the source does not have.
    deletes: bool,
    /// Entries that will be deleted.
    superfluous: Vec<String>,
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
            if self.superfluous.len() >= DELETE_MAX_COUNT {
                let rest = self.superfluous.len() - DELETE_MAX_COUNT;
                return Ok(Some(Job::Delete(self.superfluous.split_off(rest))));
            }
            let Some(entry) = self.source.next() else {
                return self.pass_rest();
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
                    reason,
                } => {
                    self.report.leave_out(&path, &reason);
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

    /// Passes the entries of filegrid that follow the last one of the source.
    fn pass_rest(&mut self) -> Result<Option<Job>, TransferError> {
        while self.superfluous.len() < DELETE_MAX_COUNT
            && let Some(entry) = self.listing.next()?
        {
            self.pass(entry)?;
        }
        let paths = std::mem::take(&mut self.superfluous);
        Ok((!paths.is_empty()).then_some(Job::Delete(paths)))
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
            self.report.leave_out(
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
        // The contents are counted at once, because a connection may delete them before the next page is listed.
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
