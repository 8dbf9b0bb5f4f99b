//! Mappings for transparent huge pages, which are contiguous for devices and cheap to pin.
#![allow(unsafe_code, reason = "there are no safe wrappers for mmap and madvise")]

use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileExt as _;
use std::ptr::NonNull;

/// Length of a huge page where small ones have 4 KiB.
pub const HUGE_PAGE_BYTES: usize = 2 << 20;
/// Advice of Linux 6.1 that makes a huge page at once, whatever the settings for shared memory are.
const MADV_COLLAPSE: libc::c_int = 25;

/// Zeroed memory with the alignment of a huge page, inside a mapping that is one such page longer.
pub(super) struct Mapping {
    start: NonNull<u8>,
    bytes: usize,
}

// SAFETY: it owns the mapping, and gives no access to its bytes through a shared reference.
unsafe impl Send for Mapping {}
// SAFETY: as above.
unsafe impl Sync for Mapping {}

impl Mapping {
    pub(super) fn new(bytes: usize) -> Option<Self> {
        let access = libc::PROT_READ | libc::PROT_WRITE;
        let kind = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;
        // SAFETY: a new mapping, which replaces none.
        let start = unsafe { libc::mmap(std::ptr::null_mut(), bytes + HUGE_PAGE_BYTES, access, kind, -1, 0) };
        let start = NonNull::new(start.cast()).filter(|_| start != libc::MAP_FAILED)?;
        Some(Self { start, bytes })
    }

    /// Returns the address of a byte.
    pub(super) fn at(&self, offset: usize) -> NonNull<u8> {
        let start = self.start.addr().get();
        let before = start.next_multiple_of(HUGE_PAGE_BYTES) - start;
        // SAFETY: `before` is below the length of a page, so the sum lies inside the mapping.
        unsafe { self.start.add(before + offset.min(self.bytes)) }
    }

    /// Returns true if the kernel accepts an advice about huge pages.
    pub(super) fn advise(&self, advice: libc::c_int) -> bool {
        // SAFETY: the range lies inside the mapping, and such an advice changes no byte.
        unsafe { libc::madvise(self.at(0).as_ptr().cast(), self.bytes, advice) == 0 }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: mapped with this very length. Whoever uses its bytes keeps the value.
        unsafe { libc::munmap(self.start.as_ptr().cast(), self.bytes + HUGE_PAGE_BYTES) };
    }
}

/// Fills an empty file in memory with one huge page of zeros. Returns false if the kernel does not.
#[must_use]
pub fn fill_with_huge_page(file: &File) -> bool {
    let written = file.write_all_at(&[0], HUGE_PAGE_BYTES as u64 - 1);
    Mapping::new(HUGE_PAGE_BYTES)
        .filter(|_| written.is_ok())
        .is_some_and(|mapping| {
            let (access, kind) = (
                libc::PROT_READ | libc::PROT_WRITE,
                libc::MAP_SHARED | libc::MAP_FIXED,
            );
            let at = mapping.at(0).as_ptr().cast();
            // SAFETY: it replaces a range of `mapping`, whose bytes nothing refers to, and is unmapped with that.
            let mapped = unsafe { libc::mmap(at, HUGE_PAGE_BYTES, access, kind, file.as_raw_fd(), 0) };
            mapped == at && mapping.advise(MADV_COLLAPSE)
        })
}
