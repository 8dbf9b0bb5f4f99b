//! Maintenance of a shard's store: garbage collection, IDs, and verification of content.

use std::sync::atomic::Ordering;
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::uring;
use filegrid_store::scrub::{Scrub, ScrubStep};

use super::{Background, MINUTE, SECOND, SHORT_PAUSE};
use crate::limits::{SCRUB_LOOK_PAUSE_MS, SCRUB_PAUSE_MS};

/// Frees the space of deleted files: removes unused blobs, purges directories and recycles segments.
pub(super) async fn collect_garbage(shard: &Background) -> Result<(), Error> {
    let mut run = 0;
    let step = async || {
        run += 1;
        let mut done = Ok(());
        for (_, committer) in shard.committers.iter() {
            done = done.and(filegrid_store::collect_garbage(committer, run).await);
        }
        Ok(done?)
    };
    shard.repeat("garbage collection", SHORT_PAUSE, step).await
}

/// Returns the memory of cached pictures, of which a few hundred would fill the cache for good.
pub(super) async fn forget_hot_pictures(shard: &Background) -> Result<(), Error> {
    let step = async || {
        shard.store.forget_hot_pictures();
        Ok(())
    };
    shard.repeat("expiry of cached pictures", 20 * SECOND, step).await
}

/// Claims a further start number for ID generators that run low. Their remaining IDs last for hours.
pub(super) async fn claim_ids(shard: &Background) -> Result<(), Error> {
    let step = async || Ok(shard.store.extend_ids().await?);
    shard.repeat("claim of further IDs", MINUTE, step).await
}

/// Stores the epoch in which the metadata cluster has had the same rows.
///
/// That spares the next start a comparison.
pub(super) async fn save_synced_epoch(shard: &Background) -> Result<(), Error> {
    let step = async || {
        if let Err(error) = shard.store.save_synced_epoch().await {
            tracing::debug!(%error, "cannot store the epoch of this start; the next start compares all rows");
        }
        Ok(())
    };
    shard.repeat("note of the epoch", SHORT_PAUSE, step).await
}

/// Verifies content again in which a reader has found damage.
pub(super) async fn recheck(shard: &Background) -> Result<(), Error> {
    let step = async || {
        for recheck in shard.store.due_rechecks() {
            let store = shard.store.clone();
            // A slow target must not delay other associations.
            uring::spawn(async move { store.recheck(recheck).await });
        }
        Ok(())
    };
    shard.repeat("recheck", SHORT_PAUSE, step).await
}

/// Verifies large blobs at a limited speed, which the shards share that are in a round.
pub(super) async fn scrub(shard: &Background) -> Result<(), Error> {
    let (config, scrubbing) = (&shard.context.config, &shard.context.scrubbing);
    let bytes_per_s = (u64::from(config.raw.scrub_mib_s) << 20).max(1);
    let (mut scrub, mut is_in_round) = (Scrub::default(), false);
    let step = async |pause: &mut Duration| {
        if !std::mem::replace(&mut is_in_round, true) {
            scrubbing.fetch_add(1, Ordering::Relaxed);
        }
        // Applies after an error.
        *pause = Duration::from_millis(SCRUB_PAUSE_MS);
        *pause = match shard.store.scrub_step(&mut scrub).await? {
            ScrubStep::Bytes(0) => Duration::from_millis(SCRUB_LOOK_PAUSE_MS),
            ScrubStep::Bytes(read) => {
                Duration::from_millis(read * 1000 * scrubbing.load(Ordering::Relaxed) / bytes_per_s)
            }
            ScrubStep::Round => {
                is_in_round = false;
                scrubbing.fetch_sub(1, Ordering::Relaxed);
                config.scrub_pause()
            }
        };
        Ok(())
    };
    shard.repeat_paced("scrub", Duration::ZERO, step).await
}
