//! Computes the SHA-256 of files that got none during the upload.

use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::uring;
use filegrid_store::ChecksumJob;

use super::{Background, SHORT_PAUSE};

/// Ratio of the pause after a search that has found few files to its duration.
const SEARCH_PAUSE_FACTOR: u32 = 20;
/// Longest such pause. Some requests wait for a checksum.
const SEARCH_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Computes missing checksums of files whose committers run on this shard.
pub(super) async fn compute(shard: &Background) -> Result<(), Error> {
    let mut job = ChecksumJob::default();
    let step = async || {
        while shard.store.hash_some_files(&mut job).await? {
            // A steady trickle of uploads would otherwise keep the shard searching.
            match (SEARCH_PAUSE_FACTOR * job.take_idle_search_time()).min(SEARCH_PAUSE_MAX) {
                pause if pause < Duration::from_millis(10) => uring::yield_now().await,
                pause => uring::sleep(pause).await,
            }
        }
        Ok(())
    };
    shard.repeat("checksums", SHORT_PAUSE, step).await
}
