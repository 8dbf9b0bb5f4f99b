//! Names of a local directory, in the order in which the server lists them.

use std::collections::BinaryHeap;
use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::OwnedFd;
use std::vec;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, openat, statat};

use crate::limits::NAMES_MAX_COUNT;

/// Names of a directory that have not been visited.
pub(crate) struct SortedNames {
    names: vec::IntoIter<EntryName>,
    /// Last of `names`, if the directory has more.
    last: Option<CString>,
}

/// Name in a directory. Names are sorted by their bytes.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EntryName {
    pub(crate) name: CString,
    pub(crate) kind: EntryKind,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EntryKind {
    File,
    Directory,
    Link,
    /// Device, pipe or socket.
    Special,
    /// The filesystem does not store kinds with names.
    Unknown,
}

impl From<FileType> for EntryKind {
    fn from(kind: FileType) -> Self {
        match kind {
            FileType::RegularFile => Self::File,
            FileType::Directory => Self::Directory,
            FileType::Symlink => Self::Link,
            FileType::Unknown => Self::Unknown,
            _ => Self::Special,
        }
    }
}

impl SortedNames {
    pub(crate) fn read(directory: &OwnedFd) -> io::Result<Self> {
        let (names, last) = read_names(directory, None, NAMES_MAX_COUNT)?;
        let names = names.into_iter();
        Ok(Self { names, last })
    }

    /// Returns the next names, as far as they are in memory.
    pub(crate) fn at_hand(&self) -> &[EntryName] {
        self.names.as_slice()
    }

    /// Returns the next name if it meets a condition, and keeps it otherwise. No name follows an error.
    pub(crate) fn next_if(
        &mut self,
        directory: &OwnedFd,
        is_wanted: impl FnOnce(&EntryName) -> bool,
    ) -> io::Result<Option<EntryName>> {
        if let Some(last) = self.last.take_if(|_| self.names.len() == 0) {
            let (names, last) = read_names(directory, Some(&last), NAMES_MAX_COUNT)?;
            (self.names, self.last) = (names.into_iter(), last);
        }
        let is_wanted = self.at_hand().first().is_some_and(is_wanted);
        Ok(if is_wanted { self.names.next() } else { None })
    }
}

/// Opens a directory, but no link to one.
pub(crate) fn open_directory(parent: &OwnedFd, name: &CStr) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(openat(parent, name, flags, Mode::empty())?)
}

pub(crate) fn kind_of(parent: &OwnedFd, name: &CStr) -> io::Result<EntryKind> {
    let found = statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(FileType::from_raw_mode(found.st_mode).into())
}

/// Returns the first names of a directory that follow `after`, and the last of them if there are more.
fn read_names(
    directory: &OwnedFd,
    after: Option<&CStr>,
    max_count: usize,
) -> io::Result<(Vec<EntryName>, Option<CString>)> {
    let mut first: BinaryHeap<EntryName> = BinaryHeap::new();
    let mut has_more = false;
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b"..") || after.is_some_and(|after| name <= after) {
            continue;
        }
        if first.len() == max_count {
            has_more = true;
            if first.peek().is_some_and(|last| last.name.as_c_str() < name) {
                continue;
            }
            first.pop();
        }
        first.push(EntryName {
            name: name.to_owned(),
            kind: entry.file_type().into(),
        });
    }
    let names = first.into_sorted_vec();
    let last = names.last().filter(|_| has_more).map(|last| last.name.clone());
    Ok((names, last))
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;

    #[test]
    fn large_directories_are_read_in_parts() {
        let directory = tempfile::tempdir().unwrap();
        let names: Vec<String> = (0..10).map(|number| number.to_string()).collect();
        for name in &names {
            std::fs::write(directory.path().join(name), "").unwrap();
        }
        let fd: OwnedFd = File::open(directory.path()).unwrap().into();
        for max_count in [1, 3, 5, 10, 11] {
            let (mut all, mut last) = (Vec::new(), None);
            loop {
                let (part, next) = read_names(&fd, last.as_deref(), max_count).unwrap();
                assert!(part.len() <= max_count);
                all.extend(part.into_iter().map(|entry| entry.name.into_string().unwrap()));
                last = next;
                if last.is_none() {
                    break;
                }
            }
            assert_eq!(all, names, "{max_count}");
        }
    }
}
