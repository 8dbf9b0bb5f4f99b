//! Bytes in a file that exists only in memory, from which the kernel sends without copying them.
//!
//! Each content has a file of its own, which never changes. Sockets may still refer to its pages after it is closed,
//! so reusing a part of one large file would alter bytes that are on their way.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::FileExt as _;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use filegrid_base::uring::AlignedBuf;
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Resource, getrlimit};

use crate::limits::FILES_DESCRIPTORS_PART;

/// Number of open memory files in the process.
static OPEN_COUNT: AtomicU64 = AtomicU64::new(0);
/// Half of the descriptors that connections leave for files.
static OPEN_MAX_COUNT: LazyLock<u64> = LazyLock::new(|| {
    let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    descriptors / FILES_DESCRIPTORS_PART / 2
});

/// An open file in memory.
pub(super) struct MemoryFile {
    file: File,
    length: usize,
}

impl MemoryFile {
    /// Creates a file with these bytes. Returns `None` if descriptors or memory are scarce.
    pub(super) fn create(bytes: &[u8]) -> Option<Self> {
        if OPEN_COUNT.load(Ordering::Relaxed) >= *OPEN_MAX_COUNT {
            return None;
        }
        let mut file = File::from(memfd_create("hot file", MemfdFlags::CLOEXEC).ok()?);
        file.write_all(bytes).ok()?;
        OPEN_COUNT.fetch_add(1, Ordering::Relaxed);
        let length = bytes.len();
        Some(Self { file, length })
    }

    /// Returns a copy of the bytes.
    pub(super) fn read(&self) -> io::Result<Bytes> {
        let mut buffer = AlignedBuf::with_capacity(self.length);
        buffer.resize_to_fill(self.length);
        self.file.read_exact_at(&mut buffer, 0)?;
        Ok(Bytes::from_owner(buffer))
    }
}

impl AsFd for MemoryFile {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

impl Drop for MemoryFile {
    fn drop(&mut self) {
        OPEN_COUNT.fetch_sub(1, Ordering::Relaxed);
    }
}
