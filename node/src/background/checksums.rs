//! Computes the SHA-256 of files that got none during the upload, while clients leave time for it.
//!
//! Once the task has yielded for half a minute, it stops yielding, and uploads hash their own bytes until it has caught
//! up. So steady load does not let the backlog grow.

use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::{metrics, uring};
use filegrid_store::ChecksumJob;

use super::{Background, SHORT_PAUSE};

/// Changes between two checks above which the task yields to clients.
///
/// This is a few percent of what a shard can do.
const BUSY_CHANGES: u64 = 100;
/// Transferred bytes between two checks above which the task yields to clients.
const BUSY_BYTES: u64 = 16 << 20;
/// Runs that may yield to clients before the backlog must be gone: half a minute.
const POSTPONED_MAX_COUNT: u32 = 120;
/// Ratio of the pause after a search that has found few files to its duration.
const SEARCH_PAUSE_FACTOR: u32 = 20;
/// Longest such pause. Some requests wait for a checksum.
const SEARCH_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Computes missing checksums of files whose committers run on this shard.
pub(super) async fn compute(shard: &Background) -> Result<(), Error> {
    let (mut job, mut load) = (ChecksumJob::default(), Load::default());
    // Number of runs that have yielded to clients since no file was left.
    let mut postponed = 0;
    let step = async || {
        let demand = (postponed >= POSTPONED_MAX_COUNT).then(|| shard.store.demand_checksums());
        if load.is_high() && demand.is_none() {
            postponed += 1;
            return Ok(());
        }
        while shard.store.hash_some_files(&mut job).await? {
            // A steady trickle of uploads would otherwise keep the shard searching.
            match (SEARCH_PAUSE_FACTOR * job.take_idle_search_time()).min(SEARCH_PAUSE_MAX) {
                pause if pause < Duration::from_millis(10) => uring::yield_now().await,
                pause => uring::sleep(pause).await,
            }
            if load.is_high() && demand.is_none() {
                return Ok(());
            }
        }
        postponed = 0;
        Ok(())
    };
    shard.repeat("checksums", SHORT_PAUSE, step).await
}

/// Work of the node for its clients up to the last check.
#[derive(Default)]
struct Load {
    changes: u64,
    bytes: u64,
}

impl Load {
    /// Returns true if clients have kept the node busy since the last call.
    fn is_high(&mut self) -> bool {
        let changes = metrics::total_via(|via| via.changes.get());
        let bytes = metrics::total_via(|via| via.received.get().wrapping_add(via.sent.get()));
        let more_changes = changes - std::mem::replace(&mut self.changes, changes);
        let more_bytes = bytes - std::mem::replace(&mut self.bytes, bytes);
        more_changes > BUSY_CHANGES || more_bytes > BUSY_BYTES
    }
}
