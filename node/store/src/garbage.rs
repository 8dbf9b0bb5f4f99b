//! One round of garbage collection in a log.

use std::rc::Rc;

use super::{Committer, StoreError};

/// Purge steps of one run. Clients' changes are committed in between.
const PURGE_STEPS_MAX_COUNT: usize = 8;
/// Number of runs after which segments are recycled: once a second.
const RECYCLE_EVERY: u64 = 4;

/// Removes unused blobs of a log, purges deleted directories, and recycles segments.
///
/// `run` counts the calls: only every fourth one recycles segments.
///
/// # Errors
///
/// If the tree cannot be read or the log is fenced. A full disk is no error.
pub async fn collect_garbage(committer: &Rc<Committer>, run: u64) -> Result<(), StoreError> {
    committer.remove_dead_blobs().await;
    for _ in 0..PURGE_STEPS_MAX_COUNT {
        match committer.purge().await {
            Ok(true) => {}
            // The record of a step may need space that only recycled segments provide.
            Ok(false) | Err(StoreError::Full) => break,
            Err(error) => return Err(error),
        }
    }
    if !run.is_multiple_of(RECYCLE_EVERY) {
        return Ok(());
    }
    committer.retry_segments();
    match committer.reclaim().await {
        Err(StoreError::Full) => Ok(()),
        done => done,
    }
}
