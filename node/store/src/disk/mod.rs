//! File access behind a trait, so that the store also runs on a simulated disk.

mod ballast;
mod btrfs;
mod real;
#[cfg(any(test, feature = "simulation"))]
pub mod sim;

use std::future::Future;
use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;

use bytes::Bytes;
use filegrid_base::uring::AlignedBuf;

pub use self::ballast::{Ballast, occupied_bytes};
pub use self::real::{RealDisk, allocate, stall_time};

/// A boxed future. An operation writes a batch or 1 MiB of a blob, so the box costs nothing.
pub type Fut<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Access mode of an open file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Reading.
    Read,
    /// Reading and writing.
    ReadWrite,
}

/// Options for opening a file.
#[derive(Debug, Clone, Copy)]
pub struct OpenHow {
    /// Access mode.
    pub access: Access,
    /// Creates the file; fails if it exists.
    pub create_new: bool,
    /// Uses direct I/O (`O_DIRECT`), or the page cache where the filesystem cannot.
    ///
    /// Offsets, lengths and memory must then be in blocks of [`filegrid_base::limits::BLOCK_BYTES`].
    pub direct: bool,
    /// Makes each write durable before it completes (`O_DSYNC`).
    pub dsync: bool,
}

impl OpenHow {
    /// Reads through the page cache.
    pub(crate) const READ: Self = Self {
        access: Access::Read,
        create_new: false,
        direct: false,
        dsync: false,
    };
    /// Reads and writes an existing file with direct I/O.
    pub const WRITE: Self = Self {
        access: Access::ReadWrite,
        direct: true,
        ..Self::READ
    };
    /// Creates a file for direct I/O.
    pub const CREATE: Self = Self {
        create_new: true,
        ..Self::WRITE
    };
}

pub use filegrid_journal::sim::DirEntry;

/// Space of a filesystem.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Size in bytes.
    pub total_bytes: u64,
    /// Number of bytes that the node can still write. A backup replica may have fewer than this disk.
    pub free_bytes: u64,
    /// Node of that backup replica, with the free bytes of this disk.
    pub fuller_backup: Option<(u64, u64)>,
    /// True if the filesystem has room for only a few more files.
    pub lacks_inodes: bool,
}

/// The disk as a shard uses it.
pub trait Disk {
    /// Opens a file.
    fn open<'a>(&'a self, path: &'a Path, how: OpenHow) -> Fut<'a, io::Result<Rc<dyn DiskFile>>>;
    /// Creates a directory. It may exist already.
    fn create_dir<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<()>>;
    /// Makes the entries of a directory durable.
    fn sync_dir<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<()>>;
    /// Renames a file, replacing an existing one.
    fn rename<'a>(&'a self, from: &'a Path, to: &'a Path) -> Fut<'a, io::Result<()>>;
    /// Removes a file.
    fn remove<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<()>>;
    /// Returns the entries of a directory, in no order.
    fn list<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<Vec<DirEntry>>>;
    /// Returns the space of the filesystem of a path.
    fn space<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<DiskSpace>>;

    /// Removes a directory if it is empty, and returns true then. The default keeps it.
    fn remove_empty_dir<'a>(&'a self, _path: &'a Path) -> Fut<'a, bool> {
        Box::pin(async { false })
    }

    /// Returns true if other nodes have replicas, in sync or not.
    fn has_replicas(&self) -> bool {
        false
    }

    /// Returns true if the completed operations have reached fewer replicas than the operator requires.
    fn lacks_copies(&self) -> bool {
        false
    }

    /// Reads a range of a file from the other replica with an index; `None` unless that returns all of it.
    fn read_replica<'a>(
        &'a self,
        _index: usize,
        _path: &'a Path,
        _range: Range<u64>,
    ) -> Fut<'a, Option<Bytes>> {
        Box::pin(async { None })
    }
}

/// An open file.
pub trait DiskFile {
    /// Reads up to the buffer's length. Returns fewer bytes only at the end of the file.
    fn read_at(&self, buffer: AlignedBuf, offset: u64) -> Fut<'_, (io::Result<usize>, AlignedBuf)>;
    /// Writes the whole buffer.
    fn write_at(&self, buffer: AlignedBuf, offset: u64) -> Fut<'_, (io::Result<()>, AlignedBuf)>;
    /// Makes written data durable, with the file length that it needs.
    fn sync_data(&self) -> Fut<'_, io::Result<()>>;
    /// Allocates space for the file in advance, where the filesystem can.
    fn allocate(&self, offset: u64, length: u64) -> Fut<'_, io::Result<()>>;
    /// Sets the length of the file.
    fn truncate(&self, length: u64) -> Fut<'_, io::Result<()>>;
    /// Reads only from the page cache; returns `None` if any byte would need the disk.
    fn try_read_cached(&self, buffer: &mut [u8], offset: u64) -> Option<usize>;
    /// Returns true if no directory has a name for the file.
    fn is_removed(&self) -> bool {
        false
    }
    /// Returns the descriptor for `sendfile`; `None` on a simulated disk.
    fn descriptor(&self) -> Option<BorrowedFd<'_>>;
    /// Returns the length in bytes.
    ///
    /// # Errors
    ///
    /// If the system does not return it.
    fn size(&self) -> io::Result<u64>;
}
