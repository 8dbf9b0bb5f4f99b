//! Compares the source with the files in filegrid, and selects the work.

use std::cmp::Ordering;
use std::collections::VecDeque;

use super::report::ImportReport;
use super::server::{ListedEntry, Server};
use super::source::{SourceEntry, SourceFile, SourceWalk};

/// Entries of filegrid that are requested at a time: some megabytes.
const LIST_PAGE_COUNT: usize = 10_000;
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
    server: &'a Server<'a>,
    report: &'a ImportReport,
    source: SourceWalk,
    listed: ListedEntries,
    /// Deletes entries that the source does not have.
    deletes: bool,
    /// Entries that will be deleted.
    superfluous: Vec<String>,
}

impl<'a> Scan<'a> {
    /// Starts a scan. The list of filegrid contains the change `after`.
    pub(super) fn new(
        server: &'a Server<'a>,
        report: &'a ImportReport,
        source: SourceWalk,
        after: Option<String>,
        deletes: bool,
    ) -> Self {
        Self {
            server,
            report,
            source,
            listed: ListedEntries {
                after,
                ..ListedEntries::default()
            },
            deletes,
            superfluous: Vec::new(),
        }
    }

    /// Returns the next piece of work; `None` at the end.
    ///
    /// # Errors
    ///
    /// Message with the cause, if the server does not list its files.
    pub(super) fn next_job(&mut self) -> Result<Option<Job>, String> {
        loop {
            if self.superfluous.len() >= DELETE_MAX_COUNT {
                return Ok(Some(Job::Delete(std::mem::take(&mut self.superfluous))));
            }
            let Some(entry) = self.source.next() else {
                return self.pass_rest();
            };
            match entry {
                SourceEntry::Directory { path, has_files } => match self.find(&path)? {
                    Some(known) if !known.is_dir => {
                        self.source.leave_directory();
                        self.report
                            .leave_out(path, "filegrid has a file with this path".to_owned());
                    }
                    None if !has_files => return Ok(Some(Job::CreateDirectory(path))),
                    _ => {}
                },
                SourceEntry::File(file) => match self.find(&file.path)? {
                    Some(known) if known.is_dir => {
                        self.listed.ignore_below(&file.path);
                        let reason = "filegrid has a directory with this path";
                        self.report.leave_out(file.path, reason.to_owned());
                    }
                    known => return Ok(Some(Job::File(file, known))),
                },
                SourceEntry::LeftOut {
                    path,
                    is_utf8,
                    reason,
                } => {
                    if is_utf8 {
                        // Its contents are unknown, so nothing below it is superfluous.
                        self.find(&path)?;
                        self.listed.ignore_below(&path);
                    }
                    self.report.leave_out(path, reason);
                }
            }
        }
    }

    /// Returns the entry of filegrid at a path, which must follow those before.
    fn find(&mut self, path: &str) -> Result<Option<ListedEntry>, String> {
        while let Some(entry) = self.listed.next(self.server)? {
            match compare_paths(&entry.path, path) {
                Ordering::Less => self.pass(entry)?,
                Ordering::Equal => return Ok(Some(entry)),
                Ordering::Greater => {
                    self.listed.page.push_front(entry);
                    return Ok(None);
                }
            }
        }
        Ok(None)
    }

    /// Passes the entries of filegrid that follow the last one of the source.
    fn pass_rest(&mut self) -> Result<Option<Job>, String> {
        while self.superfluous.len() < DELETE_MAX_COUNT
            && let Some(entry) = self.listed.next(self.server)?
        {
            self.pass(entry)?;
        }
        let paths = std::mem::take(&mut self.superfluous);
        Ok((!paths.is_empty()).then_some(Job::Delete(paths)))
    }

    /// Passes an entry of filegrid that the source does not have, and its contents.
    fn pass(&mut self, entry: ListedEntry) -> Result<(), String> {
        if self.listed.is_ignored(&entry.path) {
            return Ok(());
        }
        self.report.add_superfluous(&entry.path);
        let (path, below) = (entry.path.clone(), format!("{}/", entry.path));
        // The contents are counted at once, because a connection may delete them before the next page is listed.
        let mut next = Some(entry);
        while let Some(entry) = next.take_if(|entry| entry.path == path || entry.path.starts_with(&below)) {
            if !entry.is_dir {
                self.report.superfluous_files.add(entry.size);
            }
            next = self.listed.next(self.server)?;
        }
        if let Some(entry) = next {
            self.listed.page.push_front(entry);
        }
        if self.deletes {
            self.superfluous.push(path);
        }
        Ok(())
    }
}

/// Entries below the target directory, which are requested in pages.
#[derive(Default)]
struct ListedEntries {
    /// Change that the list must contain.
    after: Option<String>,
    page: VecDeque<ListedEntry>,
    /// Last path of the pages so far.
    cursor: Option<String>,
    is_complete: bool,
    /// Directory whose contents are neither compared nor deleted.
    ignored: Option<String>,
}

impl ListedEntries {
    fn next(&mut self, server: &Server<'_>) -> Result<Option<ListedEntry>, String> {
        if self.page.is_empty() && !self.is_complete {
            let page = server.list(self.cursor.as_deref(), self.after.as_deref(), LIST_PAGE_COUNT)?;
            self.is_complete = page.len() < LIST_PAGE_COUNT;
            self.cursor = page.last().map(|entry| entry.path.clone());
            self.page = page.into();
            // The first entry is the target directory itself.
            if self.page.front().is_some_and(|entry| entry.path == "/") {
                self.page.pop_front();
            }
        }
        Ok(self.page.pop_front())
    }

    fn ignore_below(&mut self, path: &str) {
        self.ignored = Some(format!("{path}/"));
    }

    fn is_ignored(&self, path: &str) -> bool {
        let ignored = self.ignored.as_deref();
        ignored.is_some_and(|ignored| path.starts_with(ignored))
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
