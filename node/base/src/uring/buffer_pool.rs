//! Pool of huge pages, from which each large buffer of the process borrows a part.
//!
//! A disk gets a buffer from here as one piece of memory, and reusing it costs no page fault. A virtual disk writes
//! such memory twice as fast as scattered small pages. Without huge pages, only the reuse remains.
#![allow(unsafe_code, reason = "there is no safe wrapper for madvise")]

use std::ops::Range;
use std::ptr::NonNull;
use std::sync::LazyLock;
use std::time::Instant;

use parking_lot::Mutex;

use super::free_ranges::FreeRanges;
use super::huge_page::{HUGE_PAGE_BYTES, Mapping};
use crate::clock;
use crate::limits::{POOL_MAX_BYTES, POOL_RELEASE_INTERVAL};

/// `None` if the process may not map so much memory.
static POOL: LazyLock<Option<Pool>> = LazyLock::new(|| Pool::new(POOL_MAX_BYTES));

struct Pool {
    mapping: Mapping,
    state: Mutex<State>,
}

struct State {
    free: FreeRanges,
    /// Time at which the first part came back after the last release; `None` if none has.
    returned_at: Option<Instant>,
}

/// Exclusive use of initialised memory of the pool. Any thread may drop it.
pub(super) struct PoolPart {
    pool: &'static Pool,
    range: Range<usize>,
}

impl Pool {
    fn new(bytes: usize) -> Option<Self> {
        let mapping = Mapping::new(bytes)?;
        mapping.advise(libc::MADV_HUGEPAGE);
        let state = Mutex::new(State {
            free: FreeRanges::new(bytes),
            returned_at: None,
        });
        Some(Self { mapping, state })
    }

    fn lend(&'static self, bytes: usize) -> Option<PoolPart> {
        let range = self.state.lock().free.take(bytes)?;
        Some(PoolPart { pool: self, range })
    }

    fn release(&self, now: Instant) {
        // The lock keeps the pages free until the kernel has taken them.
        let mut state = self.state.lock();
        let is_due = |since: &mut Instant| now.saturating_duration_since(*since) >= POOL_RELEASE_INTERVAL;
        if state.returned_at.take_if(is_due).is_none() {
            return;
        }
        for pages in state.free.whole_pages(HUGE_PAGE_BYTES) {
            let at = self.mapping.at(pages.start).as_ptr();
            // SAFETY: the pages lie inside the mapping, and no part uses them. They read as zeros afterwards.
            unsafe { libc::madvise(at.cast(), pages.len(), libc::MADV_DONTNEED) };
        }
    }
}

impl PoolPart {
    /// Borrows a multiple of the block size; `None` if the pool has no room.
    pub(super) fn borrow(bytes: usize) -> Option<Self> {
        POOL.as_ref()?.lend(bytes)
    }

    /// Returns the address of the first byte.
    pub(super) fn at(&self) -> NonNull<u8> {
        self.pool.mapping.at(self.range.start)
    }

    /// Returns all but the first `bytes` to the pool.
    pub(super) fn shrink(&mut self, bytes: usize) {
        let end = self.range.end.min(self.range.start + bytes);
        let mut state = self.pool.state.lock();
        state.free.give(end..self.range.end);
        state.returned_at.get_or_insert_with(clock::monotonic);
        self.range.end = end;
    }
}

impl Drop for PoolPart {
    fn drop(&mut self) {
        self.shrink(0);
    }
}

/// Returns the unused pages to the system, at most once in [`POOL_RELEASE_INTERVAL`].
pub(super) fn release_unused() {
    if let Some(pool) = POOL.as_ref() {
        pool.release(clock::monotonic());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes_of(part: &mut PoolPart) -> &mut [u8] {
        // SAFETY: the part has the only use of its range, which is initialised.
        unsafe { std::slice::from_raw_parts_mut(part.at().as_ptr(), part.range.len()) }
    }

    #[test]
    fn only_unused_pages_return_to_the_system() {
        let pool = &*Box::leak(Box::new(Pool::new(3 * HUGE_PAGE_BYTES).unwrap()));
        let mut kept = pool.lend(3 * HUGE_PAGE_BYTES).unwrap();
        assert!(pool.lend(4096).is_none());
        bytes_of(&mut kept).fill(7);
        kept.shrink(HUGE_PAGE_BYTES + 4096);
        let cleared_bytes = |now| {
            pool.release(now);
            let mut rest = pool.lend(2 * HUGE_PAGE_BYTES - 4096).unwrap();
            bytes_of(&mut rest).iter().filter(|byte| **byte == 0).count()
        };
        assert_eq!(cleared_bytes(clock::monotonic() - POOL_RELEASE_INTERVAL), 0);
        assert_eq!(
            cleared_bytes(clock::monotonic() + POOL_RELEASE_INTERVAL),
            HUGE_PAGE_BYTES
        );
        assert!(bytes_of(&mut kept).iter().all(|byte| *byte == 7));
    }
}
