//! Memory in transparent huge pages, which is contiguous for devices and cheap to pin.
//!
//! Measured: direct writes from it are twice as fast as from small pages. Without huge pages it is ordinary memory.
#![allow(unsafe_code, reason = "there are no safe wrappers for mmap and madvise")]

use std::cell::RefCell;
use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileExt as _;
use std::ptr::NonNull;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use crate::limits::TRANSFER_BUFFER_MAX_BYTES;

/// Length of a huge page where small ones have 4 KiB.
pub const HUGE_PAGE_BYTES: usize = 2 << 20;
/// Unit in which a page is lent.
pub(super) const PART_BYTES: usize = TRANSFER_BUFFER_MAX_BYTES;
const PARTS_COUNT: usize = HUGE_PAGE_BYTES / PART_BYTES;
/// Unused pages that a thread keeps: a new one costs as much as receiving its bytes.
const UNUSED_MAX_COUNT: usize = 2;
/// Advice of Linux 6.1 that makes a huge page at once, whatever the settings for shared memory are.
const MADV_COLLAPSE: libc::c_int = 25;

const _: () = assert!(PARTS_COUNT <= u8::BITS as usize);

thread_local! {
    static PAGES: RefCell<Vec<Arc<Page>>> = const { RefCell::new(Vec::new()) };
}

/// Zeroed memory with the length and alignment of a huge page, inside a mapping of twice that length.
struct Mapping {
    start: NonNull<u8>,
}

// SAFETY: it owns the mapping, and gives no access to its bytes through a shared reference.
unsafe impl Send for Mapping {}
// SAFETY: as above.
unsafe impl Sync for Mapping {}

impl Mapping {
    fn new() -> Option<Self> {
        let (access, kind) = (
            libc::PROT_READ | libc::PROT_WRITE,
            libc::MAP_PRIVATE | libc::MAP_ANONYMOUS,
        );
        // SAFETY: a new mapping, which replaces none.
        let start = unsafe { libc::mmap(std::ptr::null_mut(), 2 * HUGE_PAGE_BYTES, access, kind, -1, 0) };
        let start = NonNull::new(start.cast()).filter(|_| start != libc::MAP_FAILED)?;
        Some(Self { start })
    }

    /// Returns the address of a byte of the page.
    fn at(&self, offset: usize) -> NonNull<u8> {
        let start = self.start.addr().get();
        let before = start.next_multiple_of(HUGE_PAGE_BYTES) - start;
        // SAFETY: both summands are below the length of a page, so their sum lies inside the mapping.
        unsafe { self.start.add(before + offset % HUGE_PAGE_BYTES) }
    }

    /// Returns true if the kernel accepts an advice about huge pages.
    fn advise(&self, advice: libc::c_int) -> bool {
        // SAFETY: the range lies inside the mapping, and such an advice changes no byte.
        unsafe { libc::madvise(self.at(0).as_ptr().cast(), HUGE_PAGE_BYTES, advice) == 0 }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: mapped with this very length. Whoever uses its bytes keeps the value.
        unsafe { libc::munmap(self.start.as_ptr().cast(), 2 * HUGE_PAGE_BYTES) };
    }
}

struct Page {
    mapping: Mapping,
    /// One bit for each part that is lent. Only the thread that has made the page sets them.
    lent: AtomicU8,
}

/// Exclusive use of a part of a page. Any thread may drop it.
pub(super) struct PagePart {
    page: Arc<Page>,
    number: usize,
}

impl PagePart {
    /// Borrows initialised memory from the first page of this thread with room, so that others empty.
    ///
    /// Returns `None` if memory ran out, or the thread ends.
    pub(super) fn borrow() -> Option<Self> {
        let take_from = |page: &Arc<Page>| {
            let number = page.lent.load(Ordering::Acquire).trailing_ones() as usize;
            (number < PARTS_COUNT).then(|| {
                page.lent.fetch_or(1 << number, Ordering::AcqRel);
                let page = Arc::clone(page);
                Self { page, number }
            })
        };
        let taken = PAGES.try_with(|pages| {
            let mut pages = pages.borrow_mut();
            // Other threads may have dropped their last parts.
            free_unused(&mut pages);
            pages.iter().find_map(take_from).or_else(|| {
                let (mapping, lent) = (Mapping::new()?, AtomicU8::new(0));
                mapping.advise(libc::MADV_HUGEPAGE);
                pages.push(Arc::new(Page { mapping, lent }));
                pages.last().and_then(take_from)
            })
        });
        taken.ok()?
    }

    /// Frees the surplus pages of this thread whose last parts other threads have dropped.
    pub(super) fn free_spare() {
        PAGES.with_borrow_mut(free_unused);
    }

    /// Returns the address of the first byte.
    pub(super) fn at(&self) -> NonNull<u8> {
        self.page.mapping.at(self.number * PART_BYTES)
    }
}

impl Drop for PagePart {
    fn drop(&mut self) {
        let bit = 1 << self.number;
        if self.page.lent.fetch_and(!bit, Ordering::AcqRel) != bit {
            return;
        }
        // Fails while the thread ends, which frees its pages.
        let _ = PAGES.try_with(|pages| free_unused(&mut pages.borrow_mut()));
    }
}

/// Frees the unused pages beyond those that a thread keeps.
fn free_unused(pages: &mut Vec<Arc<Page>>) {
    let mut unused = 0;
    pages.retain(|page| {
        let is_unused = page.lent.load(Ordering::Acquire) == 0;
        unused += usize::from(is_unused);
        !is_unused || unused <= UNUSED_MAX_COUNT
    });
}

/// Fills an empty file in memory with one huge page of zeros. Returns false if the kernel does not.
#[must_use]
pub fn fill_with_huge_page(file: &File) -> bool {
    let written = file.write_all_at(&[0], HUGE_PAGE_BYTES as u64 - 1);
    Mapping::new().filter(|_| written.is_ok()).is_some_and(|mapping| {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::uring::AlignedBuf;

    #[test]
    fn buffers_do_not_overlap_and_unused_pages_are_freed() {
        let mut buffers: Vec<(u8, AlignedBuf)> = Vec::new();
        for number in 0..60_u8 {
            let mut buffer = AlignedBuf::with_capacity(PART_BYTES);
            buffer.append(&vec![number; buffer.capacity()]);
            buffers.push((number, buffer));
            if number % 4 == 3 {
                let other = buffers.swap_remove(usize::from(number) * 7 % buffers.len());
                std::thread::spawn(|| drop(other)).join().unwrap();
            }
        }
        for (number, buffer) in buffers {
            assert!(*buffer == *vec![number; PART_BYTES]);
        }
        assert_eq!(PAGES.with_borrow(Vec::len), UNUSED_MAX_COUNT);
    }
}
