//! Bytes in a file that exists only in memory, from which the kernel sends without copying them.
//!
//! No byte of such a file is written twice. Sockets may still refer to its pages after it is closed, so reusing a part
//! would alter bytes that are on their way.
//!
//! Contents share files of one huge page where possible: a socket takes such a content as one piece, not as one for
//! each 4 KiB. The page stays until its last content is dropped, so the number of these files has a limit.
//!
//! Sending 64 KiB as one piece saves about 3 µs. nginx gains the same from files that ext4 caches in large folios. The
//! huge pages take at most half as much memory again as the cache of hot files. Beyond that, and before Linux 6.1, each
//! content has a file of its own.
//!
//! The pages of the log cannot serve for `sendfile`, because a segment may be recycled while a socket still refers to
//! them.

use std::cell::{Cell, RefCell};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::FileExt as _;
use std::rc::{Rc, Weak};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use filegrid_base::clock;
use filegrid_base::uring::{AlignedBuf, HUGE_PAGE_BYTES, fill_with_huge_page};
use rustix::fs::{MemfdFlags, OFlags, fcntl_setfl, memfd_create};
use rustix::process::{Resource, getrlimit};

use crate::limits::FILES_DESCRIPTORS_PART;

/// Pause after the kernel has refused a huge page. An attempt can take milliseconds.
const REFUSED_PAUSE: Duration = Duration::from_secs(60);

/// Number of open memory files in the process.
static OPEN_COUNT: AtomicU64 = AtomicU64::new(0);
/// Half of the descriptors that connections leave for files.
static OPEN_MAX_COUNT: LazyLock<u64> = LazyLock::new(|| {
    let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    descriptors / FILES_DESCRIPTORS_PART / 2
});

/// An open file in memory.
struct MemoryFile {
    file: File,
    /// Number of bytes that contents have taken.
    used: Cell<usize>,
}

impl MemoryFile {
    /// Creates an empty file. Returns `None` if descriptors are scarce.
    fn create() -> Option<Rc<Self>> {
        if OPEN_COUNT.load(Ordering::Relaxed) >= *OPEN_MAX_COUNT {
            return None;
        }
        let file = File::from(memfd_create("hot file", MemfdFlags::CLOEXEC).ok()?);
        // It only saves time.
        let _ = fcntl_setfl(&file, OFlags::NOATIME);
        OPEN_COUNT.fetch_add(1, Ordering::Relaxed);
        let used = Cell::new(0);
        Some(Rc::new(Self { file, used }))
    }
}

impl Drop for MemoryFile {
    fn drop(&mut self) {
        OPEN_COUNT.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Memory files of a shard.
pub(super) struct MemoryFiles {
    /// Files of a huge page, the newest last.
    shared: RefCell<Vec<Weak<MemoryFile>>>,
    shared_max_count: usize,
    refused_at: Cell<Option<Instant>>,
}

impl MemoryFiles {
    /// Creates the files of a shard, whose huge pages take at most `shared_bytes`.
    pub(super) fn new(shared_bytes: u64) -> Self {
        Self {
            shared: RefCell::default(),
            shared_max_count: usize::try_from(shared_bytes).unwrap_or(0) / HUGE_PAGE_BYTES,
            refused_at: Cell::new(None),
        }
    }

    /// Copies bytes to a file. Returns `None` if descriptors or memory are scarce.
    pub(super) fn store(&self, bytes: &[u8]) -> Option<MemoryRange> {
        let length = bytes.len();
        let file = self.shared_with_room(length).or_else(MemoryFile::create)?;
        let offset = file.used.replace(file.used.get() + length) as u64;
        file.file.write_all_at(bytes, offset).ok()?;
        Some(MemoryRange { file, offset, length })
    }

    fn shared_with_room(&self, length: usize) -> Option<Rc<MemoryFile>> {
        let mut shared = self.shared.borrow_mut();
        let newest = shared.last().and_then(Weak::upgrade);
        if let Some(file) = newest.filter(|file| file.used.get() + length <= HUGE_PAGE_BYTES) {
            return Some(file);
        }
        shared.retain(|file| file.strong_count() > 0);
        let now = clock::monotonic();
        let is_paused = self.refused_at.get().is_some_and(|at| now < at + REFUSED_PAUSE);
        if is_paused || shared.len() >= self.shared_max_count {
            return None;
        }
        let file = MemoryFile::create()?;
        if !fill_with_huge_page(&file.file) {
            self.refused_at.set(Some(now));
            return None;
        }
        shared.push(Rc::downgrade(&file));
        Some(file)
    }
}

/// Bytes in a memory file.
pub(super) struct MemoryRange {
    file: Rc<MemoryFile>,
    offset: u64,
    length: usize,
}

impl MemoryRange {
    /// Returns the file, the offset of the bytes in it, and their length.
    pub(super) fn descriptor(&self) -> (BorrowedFd<'_>, u64, u64) {
        (self.file.file.as_fd(), self.offset, self.length as u64)
    }

    /// Returns a copy of the bytes.
    pub(super) fn read(&self) -> io::Result<Bytes> {
        let mut buffer = AlignedBuf::with_capacity(self.length);
        buffer.resize_to_fill(self.length);
        self.file.file.read_exact_at(&mut buffer, self.offset)?;
        Ok(Bytes::from_owner(buffer))
    }
}
