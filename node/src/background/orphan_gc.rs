//! Moves orphaned blobs to quarantine after a start, and removes them later.

use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::trusted_clock::TrustedTime;
use filegrid_base::{clock, trusted_clock};
use filegrid_store::limits::QUARANTINE_S;

use super::{Background, SECOND};
use crate::limits::QUARANTINE_LOOK_S;

/// Time after a start in which the cluster finds out if the node has lost files.
const LOSS_WAIT: Duration = Duration::from_secs(5);

/// Collects the orphans of a shard's logs. Must begin after all logs of the node are replayed.
pub(super) async fn collect(shard: &Background) -> Result<(), Error> {
    let (begun, mut looked) = (clock::monotonic(), None);
    let (mut bytes, mut has_swept) = (0, false);
    let step = async |pause: &mut Duration| {
        *pause = SECOND;
        let now = clock::monotonic();
        if looked.is_none_or(|looked| now - looked >= Duration::from_secs(QUARANTINE_LOOK_S)) {
            looked = Some(now);
            bytes = look(shard, !has_swept, trusted_clock::now()).await?;
            has_swept = true;
        } else if bytes > 0 && now - begun >= LOSS_WAIT && must_yield(shard, bytes).await? {
            let before = std::mem::take(&mut bytes);
            bytes = look(shard, false, TrustedTime::END).await?;
            tracing::info!(bytes = before, "space is short: emptied the quarantine");
        }
        Ok(())
    };
    shard
        .repeat_paced("removal of orphaned blobs", Duration::ZERO, step)
        .await
}

/// Cleans up the quarantines, after a search for orphans if it `sweeps`. Returns their bytes.
async fn look(shard: &Background, sweeps: bool, now: TrustedTime) -> Result<u64, Error> {
    let (shared, disk) = (&shard.context.shared, &shard.disk);
    let (mut done, mut bytes) = (Ok(()), 0);
    for &(log, _) in shard.committers.iter() {
        let swept = if sweeps {
            filegrid_store::sweep(shared, disk, log, now).await
        } else {
            filegrid_store::clean_quarantine(shared, disk, log, now).await
        };
        if let Ok(swept) = &swept
            && swept.quarantined > 0
        {
            tracing::info!(
                log,
                files = swept.quarantined,
                removed_after_s = QUARANTINE_S,
                "moved orphaned blobs to quarantine; most are from interrupted uploads"
            );
        }
        let left = filegrid_store::quarantined_bytes(shared, disk, log).await;
        done = done.and(swept).and(left).map(|left| bytes += left);
    }
    Ok(done.map(|()| bytes)?)
}

/// Returns true if the uploads in quarantine could not be repeated beside it, and no file is lost.
///
/// The blob of a lost file may be its last trace.
async fn must_yield(shard: &Background, bytes: u64) -> Result<bool, Error> {
    // A large quarantine rather stems from a wrong tree than from uploads, so it does not give way sooner.
    let (space, bytes) = (
        shard.store.disk_space().await,
        bytes.min(shard.store.low_water_bytes()),
    );
    if space.is_none_or(|space| space.free_bytes >= shard.short_bytes().saturating_add(bytes)) {
        return Ok(false);
    }
    let cluster = &shard.context.cluster;
    for &(log, _) in shard.committers.iter() {
        cluster.wait_shipped(log).await;
    }
    Ok(cluster.lost(Vec::new()).await?.entries.is_empty())
}
