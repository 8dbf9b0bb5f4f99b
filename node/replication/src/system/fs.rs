//! Files and trees of the replicas. Everything here blocks.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::Duration;

use filegrid_base::limits::BLOCK_BYTES;
use filegrid_common::atomic_file;
use filegrid_store::disk::DirEntry;
pub(crate) use filegrid_store::kv::FjallStore as Tree;
pub(crate) use fs::{create_dir, read, remove_dir_all, remove_file, rename};

use crate::limits::{TICK, TREE_LOCK_WAIT};

pub(crate) use filegrid_store::disk::occupied_bytes;

/// An open file.
pub(crate) struct File(fs::File);

fn to_write() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).mode(0o600);
    options
}

impl File {
    /// Opens a file for reading. A directory gives [`io::ErrorKind::IsADirectory`].
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let file = fs::File::open(path)?;
        if file.metadata()?.is_dir() {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        Ok(Self(file))
    }

    /// Opens an existing file for writing.
    pub(crate) fn open_to_write(path: &Path) -> io::Result<Self> {
        to_write().open(path).map(Self)
    }

    /// Opens a file for writing, and creates it if it is missing.
    pub(crate) fn create(path: &Path) -> io::Result<Self> {
        to_write().create(true).open(path).map(Self)
    }

    pub(crate) fn size(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    /// Fills a buffer. Returns fewer bytes only at the end of the file.
    pub(crate) fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut done = 0;
        while let Some(rest) = buffer.get_mut(done..).filter(|rest| !rest.is_empty()) {
            match self.0.read_at(rest, offset + done as u64)? {
                0 => break,
                read => done += read,
            }
        }
        Ok(done)
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    pub(crate) fn set_size(&self, bytes: u64) -> io::Result<()> {
        self.0.set_len(bytes)
    }

    pub(crate) fn allocate(&self, offset: u64, length: u64) -> io::Result<()> {
        filegrid_store::disk::allocate(self.0.as_fd(), offset, length)
    }
}

/// Writes past the page cache where that is possible: no client reads a backup.
pub(crate) fn write(path: &Path, offset: u64, bytes: &[u8], is_durable: bool) -> io::Result<()> {
    let flags = if is_durable { libc::O_DSYNC } else { 0 };
    let is_aligned = offset.is_multiple_of(BLOCK_BYTES as u64)
        && bytes.len().is_multiple_of(BLOCK_BYTES)
        && bytes.as_ptr().addr().is_multiple_of(BLOCK_BYTES);
    let direct = if is_aligned { libc::O_DIRECT } else { 0 };
    let file = match to_write().custom_flags(flags | direct).open(path) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            to_write().custom_flags(flags).open(path)
        }
        opened => opened,
    };
    file?.write_all_at(bytes, offset)
}

/// Creates or replaces a small file in one durable step.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    atomic_file::replace(path, bytes)
}

pub(crate) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::copy(from, to).map(drop)
}

pub(crate) fn exists(path: &Path) -> io::Result<bool> {
    path.try_exists()
}

/// Returns the time since a file was last written.
pub(crate) fn age(path: &Path) -> io::Result<Duration> {
    Ok(path.metadata()?.modified()?.elapsed().unwrap_or_default())
}

pub(crate) fn sync_dir(path: &Path) -> io::Result<()> {
    let is_here = path.as_os_str().is_empty();
    fs::File::open(if is_here { Path::new(".") } else { path })?.sync_all()
}

/// Returns the names in a directory, each with true for a directory.
pub(crate) fn list(directory: &Path) -> io::Result<Vec<DirEntry>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());
        entries.extend(entry.file_name().into_string().map(|name| (name, is_directory)));
    }
    Ok(entries)
}

pub(crate) fn free_bytes(path: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(path)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Keeps versions without groups from opening a directory.
pub(crate) fn require_version(directory: &Path) -> io::Result<()> {
    filegrid_common::data_version::check_version(directory).map_err(io::Error::other)
}

pub(crate) fn open_tree(path: &Path) -> io::Result<Tree> {
    let deadline = super::now() + TREE_LOCK_WAIT;
    loop {
        match Tree::open(path) {
            // A thread of the last primary may still be closing the tree. fjall's error arrives as text.
            Err(error) if error.0.ends_with("FjallError: Locked") && super::now() < deadline => {
                std::thread::park_timeout(TICK);
            }
            opened => return opened.map_err(io::Error::other),
        }
    }
}

/// Creates an empty tree without a copy, which the segments of the primary would not match.
pub(crate) fn create_tree(path: &Path) -> io::Result<Tree> {
    // A tree whose directory exists gets no copy.
    create_dir(path)?;
    atomic_file::sync_parent(path)?;
    open_tree(path)
}
