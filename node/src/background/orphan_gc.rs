//! Moves orphaned blobs to quarantine after a start, and removes them later.

use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_store::limits::QUARANTINE_S;

use super::Background;
use crate::limits::QUARANTINE_LOOK_S;

/// Collects the orphans of a shard's logs. Must begin after all logs of the node are replayed.
pub(super) async fn collect(shard: &Background) -> Result<(), Error> {
    let (shared, disk) = (&shard.context.shared, &shard.disk);
    // Only the first run searches for orphans.
    let mut has_swept = false;
    let step = async |pause: &mut Duration| {
        *pause = Duration::from_secs(QUARANTINE_LOOK_S);
        let (mut done, now_s) = (Ok(()), clock::now_s());
        for &(log, _) in shard.committers.iter() {
            let swept = if has_swept {
                filegrid_store::clean_quarantine(shared, disk, log, now_s).await
            } else {
                filegrid_store::sweep(shared, disk, log, now_s).await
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
            done = done.and(swept.map(drop));
        }
        has_swept = true;
        Ok(done?)
    };
    shard
        .repeat_paced("removal of orphaned blobs", Duration::ZERO, step)
        .await
}
