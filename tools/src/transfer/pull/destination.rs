//! Local directory of a pull.
//!
//! All access goes through a [`LocalEntry`]: one checked name in an open directory. No link is followed on the way, so
//! neither a name from the server nor a link of a local user leads outside.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::{self, AtFlags, FileType, FlockOperation, Mode, OFlags, Stat};
use rustix::io::Errno;

use crate::transfer::checksum::short_name;
use crate::transfer::excludes::{CURSOR_FILE, UNFINISHED_SUFFIX};
use crate::transfer::names::open_directory;
use crate::transfer::split_path;

/// Without `NONBLOCK`, a pipe that has replaced a file would block the transfer.
const FILE_FLAGS: OFlags = OFlags::NOFOLLOW
    .union(OFlags::NONBLOCK)
    .union(OFlags::NOCTTY)
    .union(OFlags::CLOEXEC);

pub(super) struct Destination {
    /// `None` in a dry run if the directory is missing.
    root: Option<Arc<OwnedFd>>,
}

/// Name in a local directory, which may not exist.
pub(super) struct LocalEntry {
    directory: Arc<OwnedFd>,
    name: CString,
}

impl Destination {
    /// Opens a directory. Except in a dry run, creates it, and keeps other pulls out of it.
    pub(super) fn open(path: &Path, is_dry_run: bool) -> Result<Self, String> {
        let failed = |error: io::Error| format!("cannot use the directory {}: {error}", path.display());
        if !is_dry_run {
            std::fs::create_dir_all(path).map_err(failed)?;
        }
        let root = match fs::open(
            path,
            OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC,
            Mode::empty(),
        ) {
            Err(Errno::NOENT) if is_dry_run => return Ok(Self { root: None }),
            opened => opened.map_err(|error| failed(error.into()))?,
        };
        // Some network filesystems cannot lock a directory.
        if !is_dry_run && fs::flock(&root, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK)
        {
            return Err(failed(io::Error::other("another pull is writing to it")));
        }
        Ok(Self {
            root: Some(Arc::new(root)),
        })
    }

    /// Opens the directory at a path in the transfer. It `creates` the missing ones on the way.
    pub(super) fn directory(&self, path: &str, creates: bool) -> io::Result<Arc<OwnedFd>> {
        let mut directory = self.root.clone().ok_or(io::ErrorKind::NotFound)?;
        for name in path.split('/').skip(1) {
            directory = LocalEntry::new(&directory, name)?.open_directory(creates)?;
        }
        Ok(directory)
    }

    /// Returns the place for a path, and creates its missing parents.
    pub(super) fn place(&self, path: &str) -> io::Result<LocalEntry> {
        let (parent, name) = split_path(path);
        LocalEntry::new(&self.directory(parent, true)?, name)
    }

    /// Returns the entry at a path, if it exists.
    pub(super) fn find(&self, path: &str) -> io::Result<Option<LocalEntry>> {
        let found = self
            .existing_place(path)
            .and_then(|entry| entry.stat().map(|_| entry));
        match found {
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
                ) =>
            {
                Ok(None)
            }
            found => found.map(Some),
        }
    }

    fn existing_place(&self, path: &str) -> io::Result<LocalEntry> {
        let (parent, name) = split_path(path);
        LocalEntry::new(&self.directory(parent, false)?, name)
    }

    /// Removes what a download of a path has left. The scan removes it later if this fails.
    pub(super) fn discard_unfinished(&self, path: &str) {
        let _ = self
            .existing_place(path)
            .and_then(|entry| entry.unfinished()?.remove());
    }

    /// Makes all changes durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        Ok(fs::syncfs(self.directory("", false)?)?)
    }
}

impl LocalEntry {
    /// # Errors
    ///
    /// If the name is not that of one entry.
    pub(super) fn new(directory: &Arc<OwnedFd>, name: &str) -> io::Result<Self> {
        Self::of_name(directory, &CString::new(name)?)
    }

    pub(super) fn of_name(directory: &Arc<OwnedFd>, name: &CStr) -> io::Result<Self> {
        if matches!(name.to_bytes(), b"" | b"." | b"..") || name.to_bytes().contains(&b'/') {
            return Err(io::Error::other("its path has a name that no file can have"));
        }
        Ok(Self {
            directory: Arc::clone(directory),
            name: name.to_owned(),
        })
    }

    /// Returns the entry beside this one that receives its bytes.
    ///
    /// Its name is always the same, so the next attempt takes over what a killed one has left.
    pub(super) fn unfinished(&self) -> io::Result<Self> {
        let name = short_name(self.name.to_bytes());
        Self::new(
            &self.directory,
            &format!("{CURSOR_FILE}-{name}{UNFINISHED_SUFFIX}"),
        )
    }

    pub(super) fn stat(&self) -> io::Result<Stat> {
        Ok(fs::statat(
            &self.directory,
            &self.name,
            AtFlags::SYMLINK_NOFOLLOW,
        )?)
    }

    pub(super) fn kind(&self) -> io::Result<FileType> {
        Ok(FileType::from_raw_mode(self.stat()?.st_mode))
    }

    /// Opens a directory. It `creates` a missing one.
    pub(super) fn open_directory(&self, creates: bool) -> io::Result<Arc<OwnedFd>> {
        let opened = match open_directory(&self.directory, &self.name) {
            Err(error) if creates && error.kind() == io::ErrorKind::NotFound => {
                match fs::mkdirat(&self.directory, &self.name, Mode::from_raw_mode(0o777)) {
                    Ok(()) | Err(Errno::EXIST) => open_directory(&self.directory, &self.name),
                    Err(error) => Err(error.into()),
                }
            }
            opened => opened,
        };
        opened.map(Arc::new)
    }

    /// Opens a regular file to read it, unless it has another size.
    pub(super) fn open_with_size(&self, size: u64) -> io::Result<File> {
        let file = File::from(fs::openat(
            &self.directory,
            &self.name,
            OFlags::RDONLY | FILE_FLAGS,
            Mode::empty(),
        )?);
        let metadata = file.metadata()?;
        if !metadata.is_file() || metadata.len() != size {
            return Err(io::Error::other("it is another file"));
        }
        Ok(file)
    }

    /// Opens or creates a file to write it. It `keeps_content` of an existing one.
    pub(super) fn create(&self, keeps_content: bool) -> io::Result<File> {
        let mut flags = OFlags::RDWR | OFlags::CREATE | FILE_FLAGS;
        flags.set(OFlags::TRUNC, !keeps_content);
        Ok(fs::openat(&self.directory, &self.name, flags, Mode::from_raw_mode(0o666))?.into())
    }

    pub(super) fn rename_to(&self, target: &Self) -> io::Result<()> {
        Ok(fs::renameat(
            &self.directory,
            &self.name,
            &target.directory,
            &target.name,
        )?)
    }

    /// Removes anything but a directory.
    pub(super) fn remove(&self) -> io::Result<()> {
        Ok(fs::unlinkat(&self.directory, &self.name, AtFlags::empty())?)
    }

    /// Removes a directory if it is empty.
    pub(super) fn remove_if_empty(&self) -> io::Result<()> {
        match fs::unlinkat(&self.directory, &self.name, AtFlags::REMOVEDIR) {
            Err(Errno::NOTEMPTY) => Ok(()),
            removed => Ok(removed?),
        }
    }
}

pub(super) fn set_time(file: &File, modified_ms: i64) -> io::Result<()> {
    let span = Duration::from_millis(modified_ms.unsigned_abs());
    let time = if modified_ms < 0 {
        UNIX_EPOCH.checked_sub(span)
    } else {
        UNIX_EPOCH.checked_add(span)
    };
    file.set_modified(time.ok_or_else(|| io::Error::other("its time is out of range"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_path_leads_outside() {
        let outside = tempfile::tempdir().unwrap();
        let root = outside.path().join("root");
        let destination = Destination::open(&root, false).unwrap();
        std::os::unix::fs::symlink("..", root.join("up")).unwrap();
        std::os::unix::fs::symlink("../x", root.join("link")).unwrap();
        let create = |path| destination.place(path)?.create(false);
        for path in [
            "/../x",
            "/a/../../x",
            "/..",
            "/.",
            "//x",
            "/a\0/x",
            "",
            "x",
            "/up/x",
            "/up/a/x",
            "/link",
        ] {
            assert!(create(path).is_err(), "{path}");
        }
        create("/a/b\\..\\c").unwrap();
        assert_eq!(outside.path().read_dir().unwrap().count(), 1);
        assert!(Destination::open(&root, false).is_err_and(|error| error.contains("another pull")));
    }
}
