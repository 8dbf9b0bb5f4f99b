//! Local directory that a transfer changes.
//!
//! All access goes through a [`LocalEntry`]: one checked name in an open directory. No link is followed on the way, so
//! neither a name from the server nor a link of a local user leads outside.

use std::ffi::{CStr, CString};
use std::fs::{File, FileTimes, Metadata};
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::{self, AtFlags, FileType, FlockOperation, Mode, OFlags, RawMode, Stat};
use rustix::io::Errno;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::checksum::short_name;
use crate::excludes::{CURSOR_FILE, UNFINISHED_SUFFIX};
use crate::names::open_directory;
use crate::platform::sync_filesystem;
use crate::split_path;
use crate::workers::now_ms;

/// Without `NONBLOCK`, a pipe that has replaced a file would block the transfer.
const FILE_FLAGS: OFlags = OFlags::NOFOLLOW
    .union(OFlags::NONBLOCK)
    .union(OFlags::NOCTTY)
    .union(OFlags::CLOEXEC);

pub(crate) struct LocalRoot {
    /// `None` in a dry run if the directory is missing.
    root: Option<Arc<OwnedFd>>,
}

/// Name in a local directory, which may not exist.
pub(crate) struct LocalEntry {
    pub(crate) directory: Arc<OwnedFd>,
    pub(crate) name: CString,
}

impl LocalRoot {
    /// Opens an existing directory.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let root = fs::open(
            path,
            OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC,
            Mode::empty(),
        )?;
        Ok(Self {
            root: Some(Arc::new(root)),
        })
    }

    /// Opens a directory. Except in a dry run, creates it, and keeps other pulls out of it.
    pub(crate) fn open_destination(path: &Path, is_dry_run: bool) -> Result<Self, String> {
        let failed = |error: io::Error| format!("cannot use the directory {}: {error}", path.display());
        if !is_dry_run {
            std::fs::create_dir_all(path).map_err(failed)?;
        }
        let opened = match Self::open(path) {
            Err(error) if is_dry_run && error.kind() == io::ErrorKind::NotFound => {
                return Ok(Self { root: None });
            }
            opened => opened.map_err(failed)?,
        };
        // Some network filesystems cannot lock a directory.
        let is_taken =
            |root| fs::flock(root, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK);
        if !is_dry_run && opened.root.as_ref().is_some_and(is_taken) {
            return Err(failed(io::Error::other("another pull is writing to it")));
        }
        Ok(opened)
    }

    /// Opens the directory at a path in the transfer. It `creates` the missing ones on the way.
    pub(crate) fn directory(&self, path: &str, creates: bool) -> io::Result<Arc<OwnedFd>> {
        let mut directory = self.root.clone().ok_or(io::ErrorKind::NotFound)?;
        for name in path.split('/').skip(1) {
            directory = LocalEntry::new(&directory, name)?.open_directory(creates)?;
        }
        Ok(directory)
    }

    /// Returns the place for a path, and creates its missing parents.
    pub(crate) fn place(&self, path: &str) -> io::Result<LocalEntry> {
        let (parent, name) = split_path(path);
        LocalEntry::new(&self.directory(parent, true)?, name)
    }

    /// Returns the entry at a path, if it exists.
    pub(crate) fn find(&self, path: &str) -> io::Result<Option<LocalEntry>> {
        let found = self
            .existing_place(path)
            .and_then(|entry| entry.stat().map(|_| entry));
        match found {
            Err(error) if is_absent(&error) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Returns the place for a path whose parent exists.
    pub(crate) fn existing_place(&self, path: &str) -> io::Result<LocalEntry> {
        let (parent, name) = split_path(path);
        LocalEntry::new(&self.directory(parent, false)?, name)
    }

    /// Removes what a download of a path has left. The scan removes it later if this fails.
    pub(crate) fn discard_unfinished(&self, path: &str) {
        let _ = self
            .existing_place(path)
            .and_then(|entry| entry.unfinished()?.remove());
    }

    /// Returns true if a path still leads to this directory.
    pub(crate) fn is_at(&self, path: &Path) -> bool {
        let own = self.root.as_ref().and_then(|root| fs::fstat(root).ok());
        own.zip(fs::stat(path).ok())
            .is_some_and(|(own, named)| own.st_ino == named.st_ino)
    }

    /// Makes all changes durable.
    pub(crate) fn sync(&self) -> io::Result<()> {
        sync_filesystem(self.directory("", false)?)
    }
}

impl LocalEntry {
    /// # Errors
    ///
    /// If the name is not that of one entry.
    pub(crate) fn new(directory: &Arc<OwnedFd>, name: &str) -> io::Result<Self> {
        Self::of_name(directory, &CString::new(name)?)
    }

    pub(crate) fn of_name(directory: &Arc<OwnedFd>, name: &CStr) -> io::Result<Self> {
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
    pub(crate) fn unfinished(&self) -> io::Result<Self> {
        let name = short_name(self.name.to_bytes());
        Self::new(
            &self.directory,
            &format!("{CURSOR_FILE}-{name}{UNFINISHED_SUFFIX}"),
        )
    }

    pub(crate) fn stat(&self) -> io::Result<Stat> {
        Ok(fs::statat(
            &self.directory,
            &self.name,
            AtFlags::SYMLINK_NOFOLLOW,
        )?)
    }

    pub(crate) fn exists(&self) -> io::Result<bool> {
        match self.stat() {
            Err(error) if is_absent(&error) => Ok(false),
            stat => stat.map(|_| true),
        }
    }

    pub(crate) fn kind(&self) -> io::Result<FileType> {
        Ok(FileType::from_raw_mode(self.stat()?.st_mode))
    }

    /// Opens a directory. It `creates` a missing one.
    pub(crate) fn open_directory(&self, creates: bool) -> io::Result<Arc<OwnedFd>> {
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

    /// Opens a regular file to read it.
    pub(crate) fn open(&self) -> io::Result<(File, Metadata)> {
        open_file(&self.directory, &self.name)
    }

    /// Opens a file to write it, or creates it with a mode. It `keeps_content` of an existing one.
    pub(crate) fn create(&self, mode: RawMode, keeps_content: bool) -> io::Result<File> {
        let mut flags = OFlags::RDWR | OFlags::CREATE | FILE_FLAGS;
        flags.set(OFlags::TRUNC, !keeps_content);
        Ok(fs::openat(&self.directory, &self.name, flags, Mode::from_raw_mode(mode))?.into())
    }

    pub(crate) fn read_json<T: DeserializeOwned>(&self) -> io::Result<T> {
        Ok(serde_json::from_reader(io::BufReader::new(self.open()?.0))?)
    }

    /// Replaces the file. Until its directory is synced, a power cut can bring back the former content.
    pub(crate) fn write_json(&self, mode: RawMode, value: &impl Serialize) -> io::Result<()> {
        let unfinished = self.unfinished()?;
        let write = || {
            let mut file = unfinished.create(mode, false)?;
            file.write_all(&serde_json::to_vec(value)?)?;
            file.sync_all()?;
            unfinished.rename_to(self)
        };
        write().inspect_err(|_| drop(unfinished.remove()))
    }

    pub(crate) fn rename_to(&self, target: &Self) -> io::Result<()> {
        Ok(fs::renameat(
            &self.directory,
            &self.name,
            &target.directory,
            &target.name,
        )?)
    }

    /// Gives the entry a new hidden name, which ends with the beginning of its former one.
    pub(crate) fn set_aside(&self) -> io::Result<Self> {
        let (random, ..) = uuid::Uuid::new_v4().as_fields();
        let name = String::from_iter(self.name.to_string_lossy().chars().take(50));
        let aside = Self::new(
            &self.directory,
            &format!(".filegrid-replaced-{random:08x}-{name}"),
        )?;
        self.rename_to(&aside).map(|()| aside)
    }

    /// Removes anything but a directory.
    pub(crate) fn remove(&self) -> io::Result<()> {
        Ok(fs::unlinkat(&self.directory, &self.name, AtFlags::empty())?)
    }

    /// Removes a directory if it is empty.
    pub(crate) fn remove_if_empty(&self) -> io::Result<()> {
        match fs::unlinkat(&self.directory, &self.name, AtFlags::REMOVEDIR) {
            Err(Errno::NOTEMPTY) => Ok(()),
            removed => Ok(removed?),
        }
    }
}

/// Opens a regular file to read it, but no link to one.
pub(crate) fn open_file(directory: &OwnedFd, name: &CStr) -> io::Result<(File, Metadata)> {
    let file = File::from(fs::openat(
        directory,
        name,
        OFlags::RDONLY | FILE_FLAGS,
        Mode::empty(),
    )?);
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    Ok((file, metadata))
}

/// Returns true for the error of a path that leads to no entry.
pub(crate) fn is_absent(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
    )
}

/// Makes the names in a directory durable.
pub(crate) fn sync_directory(directory: &OwnedFd) -> io::Result<()> {
    match fs::fsync(directory) {
        // Some network filesystems cannot sync a directory. Their servers store each change at once.
        Err(Errno::INVAL | Errno::NOTSUP) => Ok(()),
        synced => Ok(synced?),
    }
}

pub(crate) fn set_time(file: &File, modified_ms: i64) -> io::Result<()> {
    let span = Duration::from_millis(modified_ms.unsigned_abs());
    let time = if modified_ms < 0 {
        UNIX_EPOCH.checked_sub(span)
    } else {
        UNIX_EPOCH.checked_add(span)
    };
    let time = time.ok_or_else(|| io::Error::other("its time is out of range"))?;
    // Some FUSE filesystems ignore a request that sets only one of the two times.
    file.set_times(
        FileTimes::new()
            .set_modified(time)
            .set_accessed(UNIX_EPOCH + Duration::from_millis(now_ms().unsigned_abs())),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_path_leads_outside() {
        let outside = tempfile::tempdir().unwrap();
        let root = outside.path().join("root");
        let destination = LocalRoot::open_destination(&root, false).unwrap();
        std::os::unix::fs::symlink("..", root.join("up")).unwrap();
        std::os::unix::fs::symlink("../x", root.join("link")).unwrap();
        let create = |path| destination.place(path)?.create(0o666, false);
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
        assert!(LocalRoot::open_destination(&root, false).is_err_and(|error| error.contains("another pull")));
    }
}
