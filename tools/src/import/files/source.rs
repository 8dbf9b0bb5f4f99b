//! Directory of another server, which its users may change during the import.
//!
//! The import often runs as root. So it opens each file and directory relative to its parent and without following
//! links: none that a user creates meanwhile can lead it to other files of the machine.

use std::collections::BinaryHeap;
use std::ffi::{CStr, CString, OsStr};
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::vec;

use filegrid_tree::PathSize;
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, openat, statat};

/// Names of a directory that are in memory at a time: some 20 MB.
///
/// A larger directory is read several times.
const NAMES_MAX_COUNT: usize = 250_000;
/// Longest name that filegrid accepts. Linux accepts longer ones on some network filesystems.
const NAME_MAX_BYTES: usize = 255;

/// Directory of the source, which stays open while its entries are used.
struct SourceDir {
    fd: OwnedFd,
    /// Path in the import: `/a/b`, or empty for its root.
    path: String,
    /// Path below the root without links.
    real: PathBuf,
}

/// Regular file of the source.
pub(super) struct SourceFile {
    /// Path in the import, such as `/a/b.txt`.
    pub(super) path: String,
    parent: Arc<SourceDir>,
    name: CString,
}

/// State of a file, which any write changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FileState {
    /// Size in bytes.
    pub(super) size: u64,
    modified_s: i64,
    modified_ns: i64,
}

/// Entry of the source.
pub(super) enum SourceEntry {
    /// Directory, whose entries follow.
    Directory {
        /// Path in the import.
        path: String,
        /// True if an upload of its files will create it.
        has_files: bool,
    },
    /// File that can probably be read.
    File(SourceFile),
    /// File or directory that cannot be imported.
    LeftOut {
        /// Path in the import.
        path: String,
        /// False if other characters replace some of the path, because they are not UTF-8.
        is_utf8: bool,
        /// Cause.
        reason: String,
    },
}

/// Walk over a directory and everything below it.
///
/// The entries come in the order of `/api/list/tree`: each directory before its contents, and siblings by the bytes of
/// their names.
pub(super) struct SourceWalk {
    root: PathBuf,
    /// Greatest depth and length of a path in the import.
    limit: PathSize,
    /// Directories from the root down to the present one.
    levels: Vec<Level>,
}

/// Directory whose entries are being visited.
struct Level {
    directory: Arc<SourceDir>,
    names: vec::IntoIter<EntryName>,
    /// Last of `names`, if the directory has more.
    last: Option<CString>,
}

/// Name in a directory. Names are sorted by their bytes.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct EntryName {
    name: CString,
    kind: EntryKind,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum EntryKind {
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

impl SourceFile {
    /// Opens the file, and returns its state.
    pub(super) fn open(&self) -> io::Result<(File, FileState)> {
        // Without NONBLOCK, a pipe that has replaced the file would block the import.
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let file = File::from(openat(&self.parent.fd, &self.name, flags, Mode::empty())?);
        if !file.metadata()?.is_file() {
            return Err(io::Error::other("it is no longer a regular file"));
        }
        let state = FileState::of(&file)?;
        Ok((file, state))
    }

    /// Returns the size in bytes, without opening the file; 0 if it has disappeared.
    pub(super) fn size(&self) -> u64 {
        let found = statat(&self.parent.fd, &self.name, AtFlags::SYMLINK_NOFOLLOW);
        found.map_or(0, |found| u64::try_from(found.st_size).unwrap_or(0))
    }
}

impl FileState {
    pub(super) fn of(file: &File) -> io::Result<Self> {
        let metadata = file.metadata()?;
        Ok(Self {
            size: metadata.len(),
            modified_s: metadata.mtime(),
            modified_ns: metadata.mtime_nsec(),
        })
    }

    /// Returns the modification time in Unix milliseconds, as filegrid stores it.
    pub(super) fn modified_ms(&self) -> i64 {
        self.modified_s
            .saturating_mul(1000)
            .saturating_add(self.modified_ns / 1_000_000)
    }
}

impl SourceWalk {
    /// Starts a walk, in which paths can be as deep and long as `limit`.
    ///
    /// # Errors
    ///
    /// Message with the cause, if the directory cannot be read.
    pub(super) fn new(directory: &Path, limit: PathSize) -> Result<Self, String> {
        let failed = |error: io::Error| format!("cannot read the directory {}: {error}", directory.display());
        let root = directory.canonicalize().map_err(failed)?;
        let fd = File::open(&root).map_err(failed)?.into();
        let mut walk = Self {
            root,
            limit,
            levels: Vec::new(),
        };
        walk.enter(SourceDir {
            fd,
            path: String::new(),
            real: PathBuf::new(),
        })
        .map_err(failed)?;
        Ok(walk)
    }

    /// Returns true if the walk will return nothing more.
    pub(super) fn is_at_end(&self) -> bool {
        self.levels.iter().all(|level| level.names.as_slice().is_empty())
    }

    /// Skips the remaining entries of the present directory.
    pub(super) fn leave_directory(&mut self) {
        self.levels.pop();
    }

    /// Reads a directory, whose entries then follow. Returns true if it has files.
    fn enter(&mut self, directory: SourceDir) -> io::Result<bool> {
        let (names, last) = read_names(&directory.fd, None, NAMES_MAX_COUNT)?;
        let is_file = |entry: &EntryName| entry.kind == EntryKind::File && entry.name.to_str().is_ok();
        let has_files = names.iter().any(is_file);
        self.levels.push(Level {
            directory: Arc::new(directory),
            names: names.into_iter(),
            last,
        });
        Ok(has_files)
    }

    fn visit(&mut self, parent: &Arc<SourceDir>, entry: EntryName) -> SourceEntry {
        let path = format!("{}/{}", parent.path, entry.name.to_string_lossy());
        let name_bytes = entry.name.to_bytes().len();
        if entry.name.to_str().is_err() {
            return SourceEntry::LeftOut {
                path,
                is_utf8: false,
                reason: "its name is not UTF-8".to_owned(),
            };
        }
        if name_bytes > NAME_MAX_BYTES || path.len() > self.limit.bytes {
            return left_out(path, "its name or path is too long");
        }
        if path.matches('/').count() > self.limit.depth {
            return left_out(path, "its path is too deep");
        }
        let visited = match entry.kind {
            EntryKind::Unknown => kind_of(&parent.fd, &entry.name),
            kind => Ok(kind),
        };
        let visited = visited.and_then(|kind| match kind {
            EntryKind::File => Ok(SourceEntry::File(SourceFile {
                path: path.clone(),
                parent: Arc::clone(parent),
                name: entry.name,
            })),
            EntryKind::Directory => {
                let real = parent.real.join(OsStr::from_bytes(entry.name.to_bytes()));
                self.visit_directory(open_directory(&parent.fd, &entry.name)?, &path, real)
            }
            EntryKind::Link => {
                let link = self.root.join(&parent.real);
                self.follow(&link.join(OsStr::from_bytes(entry.name.to_bytes())), &path)
            }
            EntryKind::Special | EntryKind::Unknown => {
                Err(io::Error::other("it is a device, a pipe or a socket"))
            }
        });
        visited.unwrap_or_else(|error| left_out(path, &error.to_string()))
    }

    fn visit_directory(&mut self, fd: OwnedFd, path: &str, real: PathBuf) -> io::Result<SourceEntry> {
        let path = path.to_owned();
        let directory = SourceDir {
            fd,
            path: path.clone(),
            real,
        };
        let has_files = self.enter(directory)?;
        Ok(SourceEntry::Directory { path, has_files })
    }

    /// Visits the file or directory that a symbolic link leads to, as users of the other server see it.
    fn follow(&mut self, link: &Path, path: &str) -> io::Result<SourceEntry> {
        let target = link.canonicalize().map_err(|error| {
            io::Error::other(format!("it is a symbolic link that leads nowhere: {error}"))
        })?;
        let real = target
            .strip_prefix(&self.root)
            .map_err(|_| io::Error::other("it is a symbolic link that leads outside the directory"))?;
        if self.levels.iter().any(|level| level.directory.real == real) {
            return Err(io::Error::other(
                "it is a symbolic link to a directory that contains it",
            ));
        }
        // A link may replace a part of the path now. It is not followed.
        let mut fd: OwnedFd = File::open(&self.root)?.into();
        let mut names = real.components().filter_map(|part| match part {
            Component::Normal(name) => Some(name),
            _ => None,
        });
        let name = CString::new(names.next_back().unwrap_or_default().as_bytes())?;
        for parent in names {
            fd = open_directory(&fd, &CString::new(parent.as_bytes())?)?;
        }
        let real = real.to_owned();
        match kind_of(&fd, &name)? {
            EntryKind::Directory => self.visit_directory(open_directory(&fd, &name)?, path, real),
            EntryKind::File => Ok(SourceEntry::File(SourceFile {
                path: path.to_owned(),
                parent: Arc::new(SourceDir {
                    fd,
                    path: String::new(),
                    real,
                }),
                name,
            })),
            _ => Err(io::Error::other(
                "it is a symbolic link to a device, a pipe or a socket",
            )),
        }
    }
}

impl Iterator for SourceWalk {
    type Item = SourceEntry;

    fn next(&mut self) -> Option<SourceEntry> {
        loop {
            let level = self.levels.last_mut()?;
            let directory = Arc::clone(&level.directory);
            if let Some(entry) = level.names.next() {
                return Some(self.visit(&directory, entry));
            }
            let Some(last) = level.last.take() else {
                self.levels.pop();
                continue;
            };
            match read_names(&directory.fd, Some(&last), NAMES_MAX_COUNT) {
                Ok((names, last)) => (level.names, level.last) = (names.into_iter(), last),
                Err(error) => return Some(left_out(directory.path.clone(), &error.to_string())),
            }
        }
    }
}

fn left_out(path: String, reason: &str) -> SourceEntry {
    SourceEntry::LeftOut {
        path,
        is_utf8: true,
        reason: reason.to_owned(),
    }
}

fn open_directory(parent: &OwnedFd, name: &CStr) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(openat(parent, name, flags, Mode::empty())?)
}

fn kind_of(parent: &OwnedFd, name: &CStr) -> io::Result<EntryKind> {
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
    use std::os::unix::fs::symlink;
    use std::os::unix::net::UnixListener;

    use super::*;

    fn shown(entry: SourceEntry) -> String {
        match entry {
            SourceEntry::Directory { path, has_files } => format!("{path}/ {has_files}"),
            SourceEntry::File(file) => format!("{} {}", file.path, file.open().unwrap().1.size),
            SourceEntry::LeftOut { path, reason, .. } => format!("{path}: {reason}"),
        }
    }

    #[test]
    fn links_lead_only_to_files_of_the_directory() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        std::fs::create_dir_all(root.join("a")).unwrap();
        std::fs::create_dir_all(root.join("empty")).unwrap();
        std::fs::write(root.join("a/x"), "22").unwrap();
        std::fs::write(root.join("a-b"), "1").unwrap();
        std::fs::write(root.join(OsStr::from_bytes(b"\xff")), "1").unwrap();
        for (target, link) in [
            ("..", "a/loop"),
            ("a/x", "b"),
            ("a", "c"),
            ("nothing", "gone"),
            ("/etc/passwd", "out"),
        ] {
            symlink(target, root.join(link)).unwrap();
        }
        let _socket = UnixListener::bind(root.join("socket")).unwrap();
        let walk = SourceWalk::new(
            root,
            PathSize {
                depth: 256,
                bytes: 4096,
            },
        )
        .unwrap();
        let expected = [
            "/a/ true",
            "/a/loop: it is a symbolic link to a directory that contains it",
            "/a/x 2",
            "/a-b 1",
            "/b 2",
            "/c/ true",
            "/c/loop: it is a symbolic link to a directory that contains it",
            "/c/x 2",
            "/empty/ false",
            "/gone: it is a symbolic link that leads nowhere: No such file or directory (os error 2)",
            "/out: it is a symbolic link that leads outside the directory",
            "/socket: it is a device, a pipe or a socket",
            "/\u{fffd}: its name is not UTF-8",
        ];
        assert_eq!(walk.map(shown).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn paths_have_a_maximum_length() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("12345"), "").unwrap();
        for (depth, bytes, expected) in [
            (1, 6, "/12345 0"),
            (1, 5, "/12345: its name or path is too long"),
            (0, 6, "/12345: its path is too deep"),
        ] {
            let walk = SourceWalk::new(directory.path(), PathSize { depth, bytes }).unwrap();
            assert_eq!(walk.map(shown).collect::<Vec<_>>(), [expected]);
        }
    }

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
