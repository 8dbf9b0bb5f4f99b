//! Removes entries of bins that are too old, and the oldest ones while the disk is nearly full.
//!
//! Ends also the resumable uploads to deleted directories.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use filegrid_auth::RegistryCache;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_base::trusted_clock;
use filegrid_common::calendar::DAY_MS;
use filegrid_store::Store;
use filegrid_tree::{AssociationId, Command, Protocol};

use super::{Background, SECOND};
use crate::context::NodeContext;

/// Interval at which old entries are searched.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);
/// Time in which the garbage collection frees the space of removed files. Only then is more removed.
const RELEASE_TIME: Duration = Duration::from_secs(5);
/// Longest wait for the garbage collection, which clients could keep busy for ever.
const BUSY_MAX: Duration = Duration::from_secs(600);
/// Part of the disk that the bins free at most in advance, for uploads that outpace them.
const ADVANCE_MAX_PART: u64 = 16;
/// Time without a release after which the next one is small again.
const ADVANCE_MEMORY: Duration = Duration::from_secs(30);
/// Steps in which the bins of all associations lose their oldest entries together.
const AGE_STEPS: i64 = 16;

/// Removes old entries of the bins of a shard's associations.
pub(super) async fn remove_entries(shard: &Background) -> Result<(), Error> {
    let mut bins = BinExpiry {
        context: &shard.context,
        store: &shard.store,
        registry: &shard.context.registry,
        pace: ReleasePace::default(),
        searched_until: HashMap::new(),
    };
    let mut next_expiry = clock::monotonic();
    let step = async || {
        bins.free_disk().await?;
        let now = clock::monotonic();
        if now >= next_expiry {
            next_expiry = now + EXPIRY_INTERVAL;
            bins.expire().await?;
            for (_, committer) in shard.committers.iter() {
                committer.end_uploads_in_bins().await?;
            }
        }
        Ok(())
    };
    shard.repeat("expiry of bins", SECOND, step).await
}

struct BinExpiry<'a> {
    context: &'a NodeContext,
    store: &'a Store,
    registry: &'a RegistryCache,
    pace: ReleasePace,
    /// For each association, the progress of the search for spare entries in its bin.
    searched_until: HashMap<AssociationId, filegrid_store::SpareSearch>,
}

/// Decides when the bins may release more bytes: once those that await the garbage collection are free.
#[derive(Debug, Default)]
struct ReleasePace {
    /// Time before which nothing is released.
    paused_until: Option<Instant>,
    /// Time since which the garbage collection is seen to be busy.
    busy_since: Option<Instant>,
    /// True if the pause follows such a time. Later work does not delay the release again.
    has_waited: bool,
    /// Free bytes of the disk at the last check.
    free_bytes: Option<u64>,
    /// Time of the last release, and the bytes that it has freed in advance.
    advance: Option<(Instant, u64)>,
}

impl ReleasePace {
    /// Returns true if the free space has grown since the last call.
    fn is_growing(&mut self, free_bytes: u64) -> bool {
        self.free_bytes
            .replace(free_bytes)
            .is_some_and(|before| before < free_bytes)
    }

    /// Returns the bytes that a release frees in advance. They double while uploads outpace the releases.
    fn next_advance(&mut self, now: Instant, is_starved: bool, (min_bytes, max_bytes): (u64, u64)) -> u64 {
        let recent = self
            .advance
            .filter(|(released, _)| now - *released < ADVANCE_MEMORY);
        let last_bytes = recent.map_or(0, |(_, bytes)| bytes);
        let bytes = if is_starved {
            last_bytes.saturating_mul(2)
        } else {
            last_bytes / 2
        };
        let bytes = bytes.min(max_bytes).max(min_bytes);
        self.advance = Some((now, bytes));
        bytes
    }

    /// Notes that no space is missing, or that the bins have none to release.
    fn rest(&mut self) {
        (self.busy_since, self.has_waited) = (None, false);
    }

    /// Returns true if bytes may be released now. `is_busy` is true while the garbage collection works.
    fn may_release(&mut self, now: Instant, is_busy: bool) -> bool {
        if self.paused_until.is_some_and(|until| now < until) {
            return false;
        }
        if is_busy && !self.has_waited && now < *self.busy_since.get_or_insert(now) + BUSY_MAX {
            return false;
        }
        self.paused_until = Some(now + RELEASE_TIME);
        self.has_waited = self.busy_since.take().is_some();
        !self.has_waited
    }
}

impl BinExpiry<'_> {
    /// Returns the associations whose files this shard has.
    fn associations(&self) -> Vec<AssociationId> {
        let registry = self.registry.current();
        let associations = registry.associations().map(|state| state.association().key);
        let is_here = |&association: &AssociationId| {
            self.store.owns(association) && matches!(self.registry.remote_home(association), Ok(None))
        };
        associations.filter(is_here).collect()
    }

    /// Removes the entries that are older than their association wants.
    async fn expire(&self) -> Result<(), Error> {
        for association in self.associations() {
            Slice::begin(Party::Association(association)).await;
            let days = self.registry.user_limits(association, None).bin.days;
            if self.registry.removal_hold(association).is_some() {
                continue;
            }
            if days > 0 {
                let until = trusted_clock::now().minus_ms(i64::from(days) * DAY_MS);
                self.store.expire_bin(association, until).await?;
            } else if self.store.oldest_deletion(association)?.is_some() {
                let empty = Command::EmptyBin;
                self.store
                    .commit(association, Protocol::Api, empty, Vec::new(), Vec::new())
                    .await?;
            }
        }
        Ok(())
    }

    /// Returns the space above the low-water mark at which the bins give way, and their least advance.
    ///
    /// A bucket mirror needs room to buffer and cache, and keeps filling the bins with the files that programs take.
    fn margins(&self, free_bytes: u64, low_water_bytes: u64) -> (u64, u64) {
        let doubled = low_water_bytes.saturating_mul(2);
        let has_buckets = || {
            self.registry
                .current()
                .resources()
                .any(|one| one.is_bucket_mirror())
        };
        if free_bytes < doubled && has_buckets() {
            return (low_water_bytes, doubled);
        }
        let reserve = low_water_bytes / filegrid_store::limits::BIN_RESERVE_PART;
        (reserve, reserve)
    }

    /// Removes the oldest entries of all bins if the disk is nearly full, and that lets uploads continue.
    async fn free_disk(&mut self) -> Result<(), Error> {
        let Some(disk) = self.store.disk_space().await else {
            return Ok(());
        };
        let (low_water_bytes, returnable) = (self.store.low_water_bytes(), &self.context.shared.returnable);
        let (logs, bin_bytes) = (returnable.of_logs(), self.context.health.usage().bin_bytes);
        let needed = returnable.wanted_by_uploads().unwrap_or(low_water_bytes);
        // Caches give way first, so their bytes count as free.
        let cache_bytes = returnable.expected_cache_bytes();
        let free_bytes = disk.free_bytes.saturating_add(cache_bytes);
        let reachable = free_bytes.saturating_add(logs.bytes);
        let (reserve, least_advance) = self.margins(free_bytes, low_water_bytes);
        let can_help = reachable.saturating_add(bin_bytes) >= needed;
        let is_short = free_bytes < needed.max(low_water_bytes.saturating_add(reserve));
        let is_growing = self.pace.is_growing(disk.free_bytes);
        let (mut associations, mut oldest_ms, mut own_bytes) = (Vec::new(), None, 0_u64);
        for association in if is_short && can_help {
            self.associations()
        } else {
            Vec::new()
        } {
            Slice::begin(Party::Association(association)).await;
            let bytes = self.store.usage(association)?.bin.local_bytes();
            if bytes > 0 {
                let time_ms = self.store.oldest_deletion(association)?;
                oldest_ms = time_ms.into_iter().chain(oldest_ms).min();
                associations.push(association);
                own_bytes = own_bytes.saturating_add(bytes);
            }
        }
        let Some(oldest_ms) = oldest_ms else {
            self.pace.rest();
            return Ok(());
        };
        // Uploads wait, and the garbage will not let them continue.
        let is_starved = reachable < needed;
        let is_compacting = (is_growing || logs.is_returning) && !is_starved;
        let is_busy = is_compacting || logs.is_removing || self.store.is_purging()?;
        if !self.pace.may_release(clock::monotonic(), is_busy) {
            return Ok(());
        }
        let limits = (least_advance, disk.total_bytes / ADVANCE_MAX_PART);
        let advance = self
            .pace
            .next_advance(clock::monotonic(), free_bytes < needed, limits);
        let wanted = needed.max(low_water_bytes.saturating_add(advance));
        // The shards share the disk, and each frees as much as its part of the bins.
        let missing = u128::from(wanted.saturating_sub(free_bytes)) * u128::from(own_bytes);
        let missing = u64::try_from(missing / u128::from(bin_bytes.max(own_bytes))).unwrap_or(u64::MAX);
        let (age_ms, mut released) = ((trusted_clock::stamp_ms() - oldest_ms).max(0), 0_u64);
        // A client that keeps failing or rewriting must not displace deleted files.
        for association in &associations {
            if released < missing {
                let searched = self.searched_until.entry(*association).or_default();
                let purged = self
                    .store
                    .purge_spares(*association, missing - released, searched);
                released = released.saturating_add(purged.await?);
            }
        }
        for step in 1..=AGE_STEPS {
            let until_ms = oldest_ms + age_ms * step / AGE_STEPS;
            for association in &associations {
                if released < missing {
                    let purged = self.store.purge_bin(*association, until_ms, missing - released);
                    released = released.saturating_add(purged.await?);
                }
            }
        }
        if released > 0 {
            tracing::info!(
                bytes = released,
                "the disk is nearly full: removed the oldest files from the bins"
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds at which bytes are released on a disk that stays nearly full.
    fn releases(seconds: u64, is_busy: impl Fn(u64) -> bool) -> Vec<u64> {
        let (mut pace, start) = (ReleasePace::default(), clock::monotonic());
        let may_release = |at: &u64| pace.may_release(start + Duration::from_secs(*at), is_busy(*at));
        (0..seconds).filter(may_release).collect()
    }

    #[test]
    fn more_is_released_only_after_the_garbage_collection() {
        assert_eq!(releases(12, |_| false), [0, 5, 10]);
        assert_eq!(releases(32, |at| (1..24).contains(&at)), [0, 29]);
        assert_eq!(releases(10, |at| at < 3), [8]);
    }

    #[test]
    fn the_advance_follows_the_uploads() {
        let (mut pace, start) = (ReleasePace::default(), clock::monotonic());
        let releases = [
            (0, true),
            (5, true),
            (10, true),
            (15, true),
            (20, false),
            (90, true),
        ];
        let advance =
            |(at, is_starved)| pace.next_advance(start + Duration::from_secs(at), is_starved, (10, 50));
        assert_eq!(releases.map(advance), [10, 20, 40, 50, 25, 10]);
    }

    #[test]
    fn deletes_of_clients_do_not_delay_a_release_for_ever() {
        assert_eq!(releases(10, |at| at % 2 == 0), [6]);
        assert_eq!(releases(700, |_| true), [605]);
    }
}
