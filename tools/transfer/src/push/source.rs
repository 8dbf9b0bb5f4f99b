//! Local directory of a push, which its users may change meanwhile.
//!
//! An import often runs as root. So it opens each file and directory relative to its parent and without following
//! links: none that a user creates meanwhile can lead it to other files of the machine.

use std::ffi::{CString, OsStr};
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{AtFlags, statat};
use serde::{Deserialize, Serialize};

use crate::error::{ErrorKind, TransferError};
use crate::excludes::Excludes;
use crate::limits::NAME_MAX_BYTES;
use crate::local::open_file;
use crate::names::{EntryKind, EntryName, SortedNames, kind_of, open_directory};

/// What a walk may return.
pub(super) struct WalkRules {
    /// Greatest depth and length of a path in the transfer.
    pub(super) max_depth: usize,
    pub(super) max_bytes: usize,
    pub(super) excludes: Excludes,
    /// False for `--move`, which would remove the target of a link, or send it twice.
    pub(super) follows_links: bool,
}

/// Directory of the source, which stays open while its entries are used.
struct SourceDir {
    fd: OwnedFd,
    /// Path in the transfer: `/a/b`, or empty for its root.
    path: String,
    /// Path below the root without links.
    real: PathBuf,
}

/// Regular file of the source.
pub(super) struct SourceFile {
    /// Path in the transfer, such as `/a/b.txt`.
    pub(super) path: String,
    parent: Arc<SourceDir>,
    name: CString,
}

/// State of a file, which any write changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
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
        /// Path in the transfer.
        path: String,
        /// True if an upload of its files will create it.
        has_files: bool,
    },
    /// File that can probably be read.
    File(SourceFile),
    /// File or directory that cannot be sent.
    LeftOut {
        /// Path in the transfer.
        path: String,
        /// False if other characters replace some of the path, because they are not UTF-8.
        is_utf8: bool,
        /// False for what no push can send, such as a socket. Deletions do not wait for that.
        is_missed: bool,
        /// Cause.
        reason: String,
    },
}

/// Walk over a directory and everything below it.
///
/// The entries come in the order of `/api/list/tree`: each directory before its contents, and siblings by the bytes of
/// their names.
pub(super) struct SourceWalk<'a> {
    root: PathBuf,
    rules: &'a WalkRules,
    /// The only entry, if the source is one file.
    single: Option<SourceEntry>,
    /// Directories from the root down to the present one.
    levels: Vec<Level>,
}

/// Directory whose entries are being visited.
struct Level {
    directory: Arc<SourceDir>,
    names: SortedNames,
}

impl SourceEntry {
    pub(super) fn into_file(self) -> Option<SourceFile> {
        match self {
            Self::File(file) => Some(file),
            Self::Directory { .. } | Self::LeftOut { .. } => None,
        }
    }
}

impl SourceFile {
    pub(super) fn open(&self) -> io::Result<(File, Metadata)> {
        open_file(&self.parent.fd, &self.name)
    }

    /// Returns the state of the file, if it can be read.
    pub(super) fn state(&self) -> Option<FileState> {
        self.open().ok().map(|(_, metadata)| FileState::from(&metadata))
    }

    /// Returns the size in bytes, without opening the file; 0 if it has disappeared.
    pub(super) fn size(&self) -> u64 {
        let found = statat(&self.parent.fd, &self.name, AtFlags::SYMLINK_NOFOLLOW);
        found.map_or(0, |found| u64::try_from(found.st_size).unwrap_or(0))
    }
}

impl From<&Metadata> for FileState {
    fn from(metadata: &Metadata) -> Self {
        Self {
            size: metadata.len(),
            modified_s: metadata.mtime(),
            modified_ns: metadata.mtime_nsec(),
        }
    }
}

impl FileState {
    pub(super) fn of(file: &File) -> io::Result<Self> {
        Ok(Self::from(&file.metadata()?))
    }

    /// Fails if a file has changed since it had this state.
    pub(super) fn check(&self, file: &File) -> Result<(), TransferError> {
        if Self::of(file)? == *self {
            Ok(())
        } else {
            Err(has_changed())
        }
    }

    /// Returns the modification time in Unix milliseconds, as filegrid stores it.
    pub(super) fn modified_ms(&self) -> i64 {
        self.modified_s
            .saturating_mul(1000)
            .saturating_add(self.modified_ns / 1_000_000)
    }
}

/// Returns the error for a file that changes while it is read.
pub(super) fn has_changed() -> TransferError {
    TransferError::new(
        ErrorKind::Refused,
        "it changed while it was read; repeat the command",
    )
}

impl<'a> SourceWalk<'a> {
    /// Starts a walk over a directory or one file.
    ///
    /// # Errors
    ///
    /// Message with the cause, if the source cannot be read.
    pub(super) fn new(source: &Path, rules: &'a WalkRules) -> Result<Self, String> {
        let failed = |error: io::Error| format!("cannot read {}: {error}", source.display());
        let real = source.canonicalize().map_err(failed)?;
        let file_name = real.file_name().filter(|_| !real.is_dir());
        let root = real.parent().filter(|_| file_name.is_some()).unwrap_or(&real);
        let directory = SourceDir {
            fd: File::open(root).map_err(failed)?.into(),
            path: String::new(),
            real: PathBuf::new(),
        };
        let mut walk = Self {
            root: root.to_owned(),
            rules,
            single: None,
            levels: Vec::new(),
        };
        let Some(name) = file_name else {
            walk.enter(directory).map_err(failed)?;
            return Ok(walk);
        };
        if !rules.follows_links && source.is_symlink() {
            return Err(failed(unfollowed_link()));
        }
        // A link gives its own name to the file.
        let shown = source.file_name().unwrap_or(name).to_str();
        let shown = shown.ok_or_else(|| failed(io::Error::other("its name is not UTF-8")))?;
        walk.single = Some(SourceEntry::File(SourceFile {
            path: format!("/{shown}"),
            parent: Arc::new(directory),
            name: CString::new(name.as_bytes()).map_err(|error| failed(error.into()))?,
        }));
        Ok(walk)
    }

    /// Returns the local directory of the transfer, and the path of the source in it.
    ///
    /// That path is empty unless the source is a file.
    pub(super) fn into_origin(self) -> (PathBuf, String) {
        let file = self.single.and_then(SourceEntry::into_file);
        (self.root, file.map(|file| file.path).unwrap_or_default())
    }

    /// Skips the remaining entries of the present directory.
    pub(super) fn leave_directory(&mut self) {
        self.levels.pop();
    }

    /// Reads a directory, whose entries then follow. Returns true if it has files.
    fn enter(&mut self, directory: SourceDir) -> io::Result<bool> {
        let names = SortedNames::read(&directory.fd)?;
        let is_sent = |name: &str| !self.rules.excludes.covers(&format!("{}/{name}", directory.path));
        let is_file =
            |entry: &EntryName| entry.kind == EntryKind::File && entry.name.to_str().is_ok_and(is_sent);
        let has_files = names.at_hand().iter().any(is_file);
        let directory = Arc::new(directory);
        self.levels.push(Level { directory, names });
        Ok(has_files)
    }

    fn visit(&mut self, parent: &Arc<SourceDir>, entry: EntryName, path: String) -> SourceEntry {
        let name_bytes = entry.name.to_bytes().len();
        if entry.name.to_str().is_err() {
            return SourceEntry::LeftOut {
                path,
                is_utf8: false,
                is_missed: true,
                reason: "its name is not UTF-8".to_owned(),
            };
        }
        if name_bytes > NAME_MAX_BYTES || path.len() > self.rules.max_bytes {
            return left_out(path, &io::Error::other("its name or path is too long"));
        }
        if path.matches('/').count() > self.rules.max_depth {
            return left_out(path, &io::Error::other("its path is too deep"));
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
            EntryKind::Link if !self.rules.follows_links => Err(unfollowed_link()),
            EntryKind::Link => {
                let link = self.root.join(&parent.real);
                self.follow(&link.join(OsStr::from_bytes(entry.name.to_bytes())), &path)
            }
            EntryKind::Special | EntryKind::Unknown => Err(no_file("it is a device, a pipe or a socket")),
        });
        visited.unwrap_or_else(|error| left_out(path, &error))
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
        let target = link
            .canonicalize()
            .map_err(|error| no_file(format!("it is a symbolic link that leads nowhere: {error}")))?;
        let real = target
            .strip_prefix(&self.root)
            .map_err(|_| no_file("it is a symbolic link that leads outside the directory"))?;
        if self.levels.iter().any(|level| level.directory.real == real) {
            return Err(no_file("it is a symbolic link to a directory that contains it"));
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
            _ => Err(no_file("it is a symbolic link to a device, a pipe or a socket")),
        }
    }
}

impl Iterator for SourceWalk<'_> {
    type Item = SourceEntry;

    fn next(&mut self) -> Option<SourceEntry> {
        while let Some(level) = self.levels.last_mut() {
            let directory = Arc::clone(&level.directory);
            match level.names.next_if(&directory.fd, |_| true) {
                Ok(Some(entry)) => {
                    let path = format!("{}/{}", directory.path, entry.name.to_string_lossy());
                    if !self.rules.excludes.covers(&path) {
                        return Some(self.visit(&directory, entry, path));
                    }
                }
                Ok(None) => self.leave_directory(),
                Err(error) => return Some(left_out(directory.path.clone(), &error)),
            }
        }
        self.single.take()
    }
}

fn left_out(path: String, error: &io::Error) -> SourceEntry {
    SourceEntry::LeftOut {
        path,
        is_utf8: true,
        is_missed: error.kind() != io::ErrorKind::Unsupported || error.raw_os_error().is_some(),
        reason: error.to_string(),
    }
}

/// Returns the error for an entry that has no content in the source directory.
fn no_file(cause: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, cause.into())
}

fn unfollowed_link() -> io::Error {
    io::Error::other("it is a symbolic link, which --move does not follow")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::os::unix::net::UnixListener;

    use super::*;

    fn rules(max_depth: usize, max_bytes: usize) -> WalkRules {
        WalkRules {
            max_depth,
            max_bytes,
            excludes: Excludes::new(&[]).unwrap(),
            follows_links: true,
        }
    }

    fn shown(entry: SourceEntry) -> String {
        match entry {
            SourceEntry::Directory { path, has_files } => format!("{path}/ {has_files}"),
            SourceEntry::File(file) => format!("{} {}", file.path, file.state().unwrap().size),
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
        let rules = rules(256, 4096);
        let walk = SourceWalk::new(root, &rules).unwrap();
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
            let rules = rules(depth, bytes);
            let walk = SourceWalk::new(directory.path(), &rules).unwrap();
            assert_eq!(walk.map(shown).collect::<Vec<_>>(), [expected]);
        }
    }
}
