//! Lets an upload wait for the space that logs, caches and bins can return, instead of being refused.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use filegrid_base::{clock, uring};
use parking_lot::Mutex;

use crate::disk::Disk;
use crate::limits::{SPACE_DIP_MAX, SPACE_FREEING_MAX, SPACE_POLL, SPACE_WAIT_MAX};

/// Space on the disk of a node that uploads can get.
#[derive(Debug, Default)]
pub struct ReturnableSpace(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    by_log: BTreeMap<u8, LogSpace>,
    bin_bytes: u64,
    cache_bytes: u64,
    /// Bytes that count for the caches until a time, because they are not freed or not measured yet.
    expected: Option<(u64, Instant)>,
    /// Last time at which content was evicted, or sent to a bucket so that it can be.
    progressed_at: Option<Instant>,
    /// Last time at which a log was removing blobs.
    removed_at: Option<Instant>,
    waiting: Vec<Demand>,
}

/// Free space for which a writer waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Demand {
    free_bytes: u64,
    /// False for a temporary file, for which no bin is purged.
    is_upload: bool,
}

/// Space that one log can return.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogSpace {
    /// Garbage and spare segments.
    pub bytes: u64,
    /// True while it returns them, because space is short.
    pub is_returning: bool,
    /// True while it removes the blobs of deleted files, whose lengths it does not know.
    pub is_removing: bool,
}

/// Wait for space, which ends early if too little can be returned.
#[derive(Debug, Clone, Copy)]
pub struct SpaceWait {
    begun: Instant,
    /// Last time at which enough could be returned.
    hopeful_at: Instant,
}

impl SpaceWait {
    /// Begins a wait.
    #[must_use]
    pub fn begin(now: Instant) -> Self {
        Self {
            begun: now,
            hopeful_at: now,
        }
    }

    /// Lets the wait begin again with each progress of the caches.
    pub fn follow(&mut self, space: &ReturnableSpace) {
        self.begun = self.begun.max(space.0.lock().progressed_at.unwrap_or(self.begun));
    }

    /// Returns true if the wait goes on. It begins again if hope returns, as after a deletion.
    pub fn continues(&mut self, now: Instant, is_hopeful: bool) -> bool {
        if is_hopeful && now - self.hopeful_at >= SPACE_DIP_MAX {
            self.begun = now;
        }
        if is_hopeful {
            self.hopeful_at = now;
        }
        now - self.begun < SPACE_WAIT_MAX && now - self.hopeful_at < SPACE_DIP_MAX
    }
}

/// Lists a demand until it is dropped.
struct Waiting<'a>(&'a ReturnableSpace, Demand);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let waiting = &mut self.0.0.lock().waiting;
        if let Some(index) = waiting.iter().position(|entry| *entry == self.1) {
            waiting.swap_remove(index);
        }
    }
}

impl ReturnableSpace {
    /// Sets the space that a log can return.
    pub fn note_log(&self, log: u8, space: LogSpace) {
        let mut known = self.0.lock();
        known.by_log.insert(log, space);
        if space.is_removing {
            known.removed_at = Some(clock::monotonic());
        }
    }

    /// Sets the bytes of all bins.
    pub fn note_bins(&self, bytes: u64) {
        self.0.lock().bin_bytes = bytes;
    }

    /// Replaces the bytes that one cache can return.
    pub fn change_cache(&self, old_bytes: u64, new_bytes: u64) {
        if new_bytes < old_bytes {
            self.expect_cache(self.cache_bytes(), SPACE_DIP_MAX);
        }
        let mut known = self.0.lock();
        known.cache_bytes = known.cache_bytes.wrapping_sub(old_bytes).wrapping_add(new_bytes);
    }

    /// Counts on at least so many bytes of the caches for a while.
    pub fn expect_cache(&self, bytes: u64, time: Duration) {
        let (end, expected) = (clock::monotonic() + time, &mut self.0.lock().expected);
        if expected.is_none_or(|(_, until)| until <= end) {
            *expected = Some((bytes, end));
        }
    }

    /// Returns the bytes that all caches may return. They give way before any bin.
    #[must_use]
    pub fn expected_cache_bytes(&self) -> u64 {
        let known = self.0.lock();
        let expected = known.expected.filter(|(_, until)| clock::monotonic() < *until);
        known.cache_bytes.max(expected.map_or(0, |(bytes, _)| bytes))
    }

    /// Returns the bytes that all caches offer now.
    #[must_use]
    pub fn cache_bytes(&self) -> u64 {
        self.0.lock().cache_bytes
    }

    /// Notes that content was evicted, or sent to a bucket so that it can be.
    pub fn note_progress(&self) {
        self.0.lock().progressed_at = Some(clock::monotonic());
    }

    /// Returns the space that all logs together can return.
    #[must_use]
    pub fn of_logs(&self) -> LogSpace {
        let add = |sum: LogSpace, log: &LogSpace| LogSpace {
            bytes: sum.bytes + log.bytes,
            is_returning: sum.is_returning || log.is_returning,
            is_removing: sum.is_removing || log.is_removing,
        };
        self.0.lock().by_log.values().fold(LogSpace::default(), add)
    }

    /// Returns the bytes that logs, caches and bins can return.
    pub(crate) fn bytes(&self) -> u64 {
        let bytes = self.of_logs().bytes.saturating_add(self.expected_cache_bytes());
        bytes.saturating_add(self.0.lock().bin_bytes)
    }

    /// Returns true if the free space may soon grow to `wanted_bytes`.
    #[must_use]
    pub fn may_reach(&self, free_bytes: u64, wanted_bytes: u64) -> bool {
        let removed_at = self.0.lock().removed_at;
        removed_at.is_some_and(|at| clock::monotonic() - at < SPACE_FREEING_MAX)
            || free_bytes.saturating_add(self.bytes()) >= wanted_bytes
    }

    /// Returns the most free bytes that a waiting writer wants; `None` if none waits.
    #[must_use]
    pub fn wanted_bytes(&self) -> Option<u64> {
        self.0.lock().waiting.iter().map(|demand| demand.free_bytes).max()
    }

    /// Works like [`Self::wanted_bytes`], but leaves out temporary files.
    #[must_use]
    pub fn wanted_by_uploads(&self) -> Option<u64> {
        let known = self.0.lock();
        let uploads = known.waiting.iter().filter(|demand| demand.is_upload);
        uploads.map(|demand| demand.free_bytes).max()
    }

    fn announce(&self, free_bytes: u64, is_upload: bool) -> Waiting<'_> {
        let demand = Demand {
            free_bytes,
            is_upload,
        };
        self.0.lock().waiting.push(demand);
        Waiting(self, demand)
    }

    /// Blocks the writer of a temporary file while the caches make room for it.
    #[allow(clippy::disallowed_methods, reason = "no shard writes such a file")]
    pub fn wait_for_caches(&self, wanted_bytes: u64, free_bytes: &dyn Fn() -> u64) {
        let can_help = || free_bytes().saturating_add(self.expected_cache_bytes()) >= wanted_bytes;
        if can_help() {
            let (mut wait, _waiting) = (
                SpaceWait::begin(clock::monotonic()),
                self.announce(wanted_bytes, false),
            );
            while free_bytes() < wanted_bytes && wait.continues(clock::monotonic(), can_help()) {
                std::thread::sleep(SPACE_POLL);
            }
        }
    }

    /// Returns the bytes that a large blob can take on the disk of a path.
    ///
    /// Waits for `wanted_bytes` if what is missing can be returned.
    pub(crate) async fn free_bytes(
        &self,
        disk: &dyn Disk,
        path: &Path,
        wanted_bytes: u64,
    ) -> io::Result<u64> {
        let mut waiting = None;
        loop {
            let space = disk.space(path).await?;
            if space.lacks_inodes {
                return Ok(0);
            }
            if space.free_bytes >= wanted_bytes {
                return Ok(space.free_bytes);
            }
            let (now, is_hopeful) = (clock::monotonic(), self.may_reach(space.free_bytes, wanted_bytes));
            if is_hopeful && waiting.is_none() {
                waiting = Some((SpaceWait::begin(now), self.announce(wanted_bytes, true)));
            }
            waiting.iter_mut().for_each(|(wait, _)| wait.follow(self));
            if !waiting
                .as_mut()
                .is_some_and(|(wait, _)| wait.continues(now, is_hopeful))
            {
                return Ok(space.free_bytes);
            }
            uring::sleep(SPACE_POLL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_is_limited_but_a_later_deletion_begins_another() {
        let start = clock::monotonic();
        let mut wait = SpaceWait::begin(start);
        let continues = |second: &u64| wait.continues(start + Duration::from_secs(*second), *second >= 60);
        let seconds = Vec::from_iter((0..100).filter(continues));
        assert_eq!(seconds, Vec::from_iter((0..2).chain(60..75)));
    }
}
