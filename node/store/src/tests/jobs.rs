//! Background jobs of a simulated node, and failures of its disk.

use std::rc::Rc;

use crate::disk::sim::{Faults, Random, SimDisk, turns};
use crate::kv::{KvStore as _, MemoryStore};
use crate::scrub::{Scrub, ScrubStep};
use crate::simulation::life::{LOGS, association};
use crate::{ChecksumJob, Committer, Store, StoreError, collect_garbage};

/// Bytes that one run removes from a bin.
const PURGED_BYTES: u64 = 20_000;

/// Runs the background jobs of a shard for a while.
pub(super) async fn run_background_jobs(committer: Rc<Committer>, store: Store, rows: MemoryStore) {
    let (mut sums, mut scrub) = (ChecksumJob::default(), Scrub::default());
    for turn in 0..40_u64 {
        match collect_garbage(&committer, turn).await {
            Ok(()) | Err(StoreError::Full) => {}
            Err(StoreError::Fenced | StoreError::Disk(_)) => return,
            Err(_) if rows.is_damaged() => return,
            Err(error) => panic!("a background job failed: {error}"),
        }
        if turn % 8 == 0 {
            match store.hash_some_files(&mut sums).await {
                Ok(_) | Err(StoreError::Full) => {}
                Err(StoreError::Fenced | StoreError::Disk(_)) => return,
                Err(_) if rows.is_damaged() => return,
                Err(error) => panic!("the checksum job failed: {error}"),
            }
        }
        if turn % 4 == 0 {
            match store.scrub_step(&mut scrub).await {
                Ok(ScrubStep::Bytes(_) | ScrubStep::Round) => {}
                Err(StoreError::Disk(_)) => return,
                Err(_) if rows.is_damaged() => return,
                Err(error) => panic!("the scrub failed: {error}"),
            }
        }
        if turn % 8 == 4 {
            match purge_bins(&store).await {
                Ok(()) | Err(StoreError::Full) => {}
                Err(StoreError::Fenced | StoreError::Disk(_)) => return,
                Err(_) if rows.is_damaged() => return,
                Err(error) => panic!("the purge of a bin failed: {error}"),
            }
        }
        turns(20).await;
    }
}

/// Removes the oldest entries from the bins of a shard.
async fn purge_bins(store: &Store) -> Result<(), StoreError> {
    for association in (0..LOGS).map(association) {
        if store.owns(association) {
            store.purge_bin(association, i64::MAX, PURGED_BYTES).await?;
        }
    }
    Ok(())
}

/// Makes another operation fail after each failure.
pub(super) async fn fail_again(disk: SimDisk, mut random: Random) {
    for _ in 0..20 {
        turns(50 + random.below(100)).await;
        if disk.has_failed() {
            disk.set_faults(Faults {
                fail_at: Some(1 + random.below(300)),
                ..Faults::default()
            });
        }
    }
}
