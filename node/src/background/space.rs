//! Checks the free space of the disk and the health of the logs.

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::metrics::{LogHealth, Shortage};
use filegrid_store::disk::{DiskSpace, stall_time};
use filegrid_store::limits::short_space_bytes;
use filegrid_store::{Committer, SpaceWait};

use super::{Background, SHORT_PAUSE};
use crate::context::NodeContext;

/// Refuses uploads while the disk is nearly full, and changes while too many are not shipped.
pub(super) async fn check(shard: &Background) -> Result<(), Error> {
    let context = &shard.context;
    let step = async || {
        shard.measure_space().await;
        let (registry, health) = (&context.registry, &context.health);
        let is_removed = registry
            .current()
            .node(registry.host())
            .is_some_and(|node| node.is_leaving);
        health.note_node(registry.host(), registry.is_drained(), is_removed);
        health.note_lease(registry.check_lease().is_ok());
        if shard.number == 0 {
            health.sample();
        }
        for (log, committer) in shard.committers.iter() {
            if committer.is_fenced() {
                return Err(Error::Fenced);
            }
            let health = health_of(context, committer);
            committer.set_full(health.full || health.cut_off);
            context.health.note_log(*log, health);
        }
        Ok(())
    };
    let ended = shard.repeat("space check", SHORT_PAUSE, step).await;
    // The garbage collection ends too.
    shard
        .committers
        .iter()
        .for_each(|(_, committer)| committer.set_awaits_space(false));
    ended
}

impl Background {
    /// Compares the free space with the low-water mark. Must run before the first upload.
    pub(crate) async fn measure_space(&self) {
        let (health, low_water_bytes) = (&self.context.health, self.context.config.low_water_bytes);
        let (disk, returnable) = (self.store.disk_space().await, &self.context.shared.returnable);
        health.note_disk_size(disk.map_or(0, |disk| disk.total_bytes));
        let shortage = disk.and_then(|disk| shortage_of(&disk, low_water_bytes));
        health.note_space(
            disk.map_or((0, 0), |disk| (own_free_bytes(&disk), disk.free_bytes)),
            low_water_bytes,
            shortage,
        );
        for (log, committer) in self.committers.iter() {
            returnable.note_log(*log, committer.returnable_space());
        }
        returnable.note_bins(health.usage().bin_bytes);
        let (now, free_bytes) = (clock::monotonic(), disk.map_or(u64::MAX, |disk| disk.free_bytes));
        let is_low = free_bytes < low_water_bytes;
        let mut wait = is_low.then(|| self.space_wait.get().unwrap_or_else(|| SpaceWait::begin(now)));
        let is_hopeful = returnable.may_reach(free_bytes, low_water_bytes);
        wait.iter_mut().for_each(|wait| wait.follow(returnable));
        let is_awaited = wait.as_mut().is_some_and(|wait| wait.continues(now, is_hopeful));
        self.space_wait.set(wait);
        let is_short = returnable.wanted_bytes().is_some() || free_bytes < self.short_bytes();
        let is_wanted = returnable.wanted_by_uploads().is_some();
        for (_, committer) in self.committers.iter() {
            committer.set_low_on_space(is_low);
            committer.set_awaits_space(is_awaited);
            committer.set_space_short(is_short);
            committer.set_space_wanted(is_wanted);
            let unshipped_max_bytes = self.context.config.raw.unshipped_max_mib.saturating_mul(1 << 20);
            self.store.check_room_for_pictures(committer, unshipped_max_bytes);
        }
    }

    /// Returns the free bytes below which the node returns all space that nobody needs.
    pub(super) fn short_bytes(&self) -> u64 {
        short_space_bytes(self.context.config.low_water_bytes)
    }
}

fn own_free_bytes(disk: &DiskSpace) -> u64 {
    disk.fuller_backup.map_or(disk.free_bytes, |(_, bytes)| bytes)
}

fn shortage_of(disk: &DiskSpace, low_water_bytes: u64) -> Option<Shortage> {
    match disk.fuller_backup {
        _ if own_free_bytes(disk) < low_water_bytes => Some(Shortage::Bytes),
        Some((node, _)) if disk.free_bytes < low_water_bytes => Some(Shortage::Backup(node)),
        Some(_) | None => disk.lacks_inodes.then_some(Shortage::Inodes),
    }
}

fn health_of(context: &NodeContext, committer: &Committer) -> LogHealth {
    let progress = committer.progress();
    let lag_ms = progress.lag_ms(clock::now_ms());
    let unshipped_bytes = committer.unshipped_bytes();
    let (live_bytes, spare_bytes) = committer.live_and_spare_bytes();
    LogHealth {
        closed: committer.awaits_admission(),
        full: lag_ms / 1000 >= context.config.raw.unshipped_max_s
            || unshipped_bytes >> 20 >= context.config.raw.unshipped_max_mib,
        cut_off: context.registry.is_cut_off(),
        unshipped_bytes,
        unshipped_changes: progress.applied().saturating_sub(progress.shipped()),
        lag_ms,
        write_age_ms: u64::try_from(committer.write_age().max(stall_time()).as_millis()).unwrap_or(u64::MAX),
        live_bytes,
        spare_bytes,
    }
}
