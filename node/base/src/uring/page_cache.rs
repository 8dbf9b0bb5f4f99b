//! Checks if a range of a file is in the page cache, so that `sendfile` does not wait for the disk.
#![allow(unsafe_code, reason = "cachestat(2) has no safe wrapper")]

use std::io::IoSliceMut;
use std::os::fd::{AsRawFd, BorrowedFd};

use rustix::io::{Errno, ReadWriteFlags, preadv2};

/// Number of the system call, which is the same on every architecture.
const SYS_CACHESTAT: libc::c_long = 451;
const PAGE_BYTES: u64 = 4096;

#[repr(C)]
struct Range {
    offset: u64,
    len: u64,
}

/// Counts of pages, laid out as in `linux/mman.h`.
#[repr(C)]
#[derive(Default)]
struct Counts {
    cached: u64,
    dirty: u64,
    writeback: u64,
    evicted: u64,
    recently_evicted: u64,
}

/// Returns true if all `len` bytes from `offset` are in the page cache.
///
/// Kernels before 6.5 lack `cachestat(2)`: there only the first and the last byte are checked.
#[must_use]
pub fn is_cached(fd: BorrowedFd<'_>, offset: u64, len: u64) -> bool {
    if len == 0 {
        return true;
    }
    let pages = (offset + len).div_ceil(PAGE_BYTES) - offset / PAGE_BYTES;
    let last = offset + len - 1;
    match cached_pages(fd, offset, len) {
        // The count includes pages that the disk is still filling. Other errors mean that a filesystem cannot tell.
        Some(cached) => cached >= pages && read_cached_byte(fd, last) != Err(Errno::AGAIN),
        None => read_cached_byte(fd, offset).is_ok() && read_cached_byte(fd, last).is_ok(),
    }
}

fn cached_pages(fd: BorrowedFd<'_>, offset: u64, len: u64) -> Option<u64> {
    let range = Range { offset, len };
    let mut counts = Counts::default();
    // SAFETY: both structures have the kernel's layout and outlive the call.
    let result = unsafe {
        libc::syscall(
            SYS_CACHESTAT,
            fd.as_raw_fd(),
            &raw const range,
            &raw mut counts,
            0,
        )
    };
    (result == 0).then_some(counts.cached)
}

fn read_cached_byte(fd: BorrowedFd<'_>, offset: u64) -> Result<usize, Errno> {
    let mut byte = [0];
    preadv2(
        fd,
        &mut [IoSliceMut::new(&mut byte)],
        offset,
        ReadWriteFlags::NOWAIT,
    )
}
