//! Decides how much content fits the cache, and how much of it an owner must evict.
//!
//! The free quarter is measured against free plus cached bytes. Other programs may fill the disk, and a quarter of its
//! whole size would then leave no cache.

use std::sync::Arc;
use std::time::{Duration, Instant};

use filegrid_base::clock;
use filegrid_jobs::rows::stored_keys;
use filegrid_store::limits::SPACE_WAIT_MAX;
use filegrid_store::{Consumer, ReturnableSpace};

use crate::context::LifecycleContext;
use crate::mirrors::bucket_directories;

/// Part of the free and the cached bytes together that stays free.
///
/// Other programs may fill the rest of the disk.
const FREE_PART: u64 = 4;
/// Free space below which content is always evicted, as a multiple of the low-water mark.
const EVICTION_MARKS: u64 = 3;
/// Free space that a fetch must leave, as such a multiple.
const FETCH_MARKS: u64 = 2;
/// Time in which the garbage collection frees evicted content.
const RELEASE_TIME: Duration = Duration::from_secs(2);
/// Time after a start in which the owners measure their shares.
const START_TIME: Duration = Duration::from_secs(10);

/// Keeps a node that has just started from refusing uploads and purging bins for want of cached space.
pub(crate) fn expect_shares(context: &LifecycleContext) {
    let registry = context.registrar.current();
    let archives = stored_keys(context.client.view().as_ref(), Consumer::CachedArchive);
    let mut associations = registry.associations().map(|state| state.association().key);
    if archives.is_ok_and(|owners| !owners.is_empty())
        || associations.any(|association| bucket_directories(&registry, association).next().is_some())
    {
        context.cache.space.expect_cache(u64::MAX, START_TIME);
    }
}

/// Returns the bytes that are free or garbage, and the low-water mark.
fn space_of(context: &LifecycleContext) -> (u64, u64) {
    let (free_bytes, low_water_bytes) = context.health.writable_space();
    (
        free_bytes.saturating_add(context.cache.space.of_logs().bytes),
        low_water_bytes,
    )
}

/// Returns true if the disk has room for bytes that are only a copy.
pub(crate) fn has_room(context: &LifecycleContext, bytes: u64) -> bool {
    let (free_bytes, low_water_bytes) = space_of(context);
    free_bytes >= low_water_bytes.saturating_mul(FETCH_MARKS).saturating_add(bytes)
}

/// Part of the cache that one owner has.
///
/// Uploads wait for its bytes until it is dropped, or makes no progress.
pub(crate) struct CacheShare {
    space: Arc<ReturnableSpace>,
    offered_bytes: u64,
    /// Last time at which the owner made progress, or needed none.
    progressed_at: Instant,
    /// Bytes of begun evictions that the free space does not show yet, and since when.
    releasing: (u64, Instant),
    free_bytes: u64,
}

impl CacheShare {
    pub(crate) fn new(context: &LifecycleContext) -> Self {
        let now = clock::monotonic();
        Self {
            space: Arc::clone(&context.cache.space),
            offered_bytes: 0,
            progressed_at: now,
            releasing: (0, now),
            free_bytes: 0,
        }
    }

    /// Returns true if an owner with so many local bytes must begin a further eviction.
    pub(crate) fn must_evict(&mut self, context: &LifecycleContext, own_bytes: u64) -> bool {
        let (now, (free_bytes, low_water_bytes)) = (clock::monotonic(), space_of(context));
        let all_bytes = self
            .space
            .cache_bytes()
            .saturating_sub(self.offered_bytes)
            .saturating_add(own_bytes);
        let awaited_bytes = self
            .space
            .wanted_bytes()
            .unwrap_or(0)
            .saturating_add(low_water_bytes);
        let goal_bytes = (free_bytes.saturating_add(all_bytes) / FREE_PART)
            .max(low_water_bytes.saturating_mul(EVICTION_MARKS))
            .max(awaited_bytes);
        let missing_bytes = u128::from(goal_bytes.saturating_sub(free_bytes)) * u128::from(own_bytes);
        let missing_bytes = missing_bytes.div_ceil(all_bytes.max(1).into());
        if missing_bytes == 0 {
            self.progressed_at = now;
        }
        self.offer(if now - self.progressed_at < SPACE_WAIT_MAX {
            own_bytes
        } else {
            0
        });
        let freed_bytes = free_bytes.saturating_sub(std::mem::replace(&mut self.free_bytes, free_bytes));
        self.releasing.0 = self.releasing.0.saturating_sub(freed_bytes);
        if self.releasing.0 == 0 || now - self.releasing.1 >= RELEASE_TIME {
            self.releasing = (0, now);
        }
        missing_bytes > u128::from(self.releasing.0)
    }

    /// Notes the beginning of an eviction.
    pub(crate) fn note_begun(&mut self, bytes: u64) {
        self.releasing.0 = self.releasing.0.saturating_add(bytes);
    }

    /// Notes that content was evicted, or sent so that it can be.
    pub(crate) fn note_progress(&mut self) {
        self.progressed_at = clock::monotonic();
        self.space.note_progress();
    }

    fn offer(&mut self, bytes: u64) {
        self.space
            .change_cache(std::mem::replace(&mut self.offered_bytes, bytes), bytes);
    }
}

impl Drop for CacheShare {
    fn drop(&mut self) {
        self.offer(0);
    }
}
