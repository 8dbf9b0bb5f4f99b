//! What a committer does about the free space of its disk, and what it reports about its own.

use std::cell::Cell;

use super::Committer;
use crate::LogSpace;

/// Facts about space that the node's check and the garbage collection exchange.
#[derive(Default)]
pub(super) struct SpaceState {
    /// True while the disk has too little space for uploads.
    pub(super) is_low: Cell<bool>,
    /// True if uploads wait meanwhile, because logs and bins may return enough.
    pub(super) is_awaited: Cell<bool>,
    /// True while an upload waits for more space than is free above the low-water mark.
    pub(super) is_wanted: Cell<bool>,
    /// True if the last check has found a segment to recycle or to compact.
    pub(super) has_garbage: Cell<bool>,
    /// True if the last run has found blobs of deleted files to remove.
    pub(super) is_removing: Cell<bool>,
    /// Bytes of full segments that compaction would return for an upload that waits, as of that check.
    pub(super) garbage_bytes: Cell<u64>,
}

impl Committer {
    /// Refuses uploads while `low` is true: the disk is below its low-water mark.
    pub fn set_low_on_space(&self, low: bool) {
        if self.space.is_low.replace(low) != low {
            self.recheck_segments.set(true);
        }
    }

    /// Makes uploads wait while space is low, where they would be refused. Each call lets them check again.
    pub fn set_awaits_space(&self, awaits: bool) {
        if self.space.is_awaited.replace(awaits) {
            self.log.wake();
        }
    }

    /// Makes compaction take small gains too while `is_wanted` is true: an upload waits for space.
    pub fn set_space_wanted(&self, is_wanted: bool) {
        if self.space.is_wanted.replace(is_wanted) != is_wanted {
            self.recheck_segments.set(true);
            self.space.has_garbage.set(true);
        }
    }

    /// Returns the space that the log gives back to the filesystem while space is short.
    #[must_use]
    pub fn returnable_space(&self) -> LogSpace {
        LogSpace {
            bytes: self.space.garbage_bytes.get() + self.log.surplus_bytes(),
            is_returning: self.log.is_space_short() && self.space.has_garbage.get(),
            is_removing: self.space.is_removing.get(),
        }
    }

    /// Returns the bytes of the log that rows refer to, and those that wait for records.
    #[must_use]
    pub fn live_and_spare_bytes(&self) -> (u64, u64) {
        (self.live.borrow().values().sum(), self.log.unwritten_bytes())
    }

    pub(crate) fn full_segments_count(&self) -> u64 {
        let mut count = 0;
        self.log.each_sealed(&mut |_| count += 1);
        count
    }

    pub(crate) fn is_space_short(&self) -> bool {
        self.log.is_space_short()
    }

    /// Returns all space that nobody needs while `is_short` is true: the disk nears its low-water mark.
    pub fn set_space_short(&self, is_short: bool) {
        if is_short != self.log.is_space_short() {
            self.log.set_space_short(is_short);
            self.recheck_segments.set(true);
            self.space.has_garbage.set(true);
        }
    }
}
