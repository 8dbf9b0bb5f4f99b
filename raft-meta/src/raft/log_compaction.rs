//! Limits the length of the Raft log.
//!
//! After enough applied entries it syncs the state. Then it purges the entries that neither the state nor a
//! follower needs.

use std::time::Duration;

use openraft::LogIdOptionExt;
use tokio::sync::watch;

use super::options::Retention;
use super::type_config::Raft;
use crate::log::Log;

/// Minimum interval between two checks.
const EVERY: Duration = Duration::from_millis(500);

/// Runs until the member stops. Publishes the number of entries to purge in `purging`.
pub(super) async fn run(raft: Raft, log: Log, retention: Retention, purging: watch::Sender<u64>) {
    let metrics = raft.metrics();
    let mut ended = raft.metrics();
    let mut data = raft.data_metrics();
    loop {
        // An idle member needs no checks.
        if data.changed().await.is_err() {
            return;
        }
        // End with the member: this task holds a handle of the log, which stays open until all are dropped.
        tokio::select! {
            biased;
            () = tokio::time::sleep(EVERY) => {}
            _ = ended.wait_for(|now| now.running_state.is_err()) => return,
        }
        let (applied, persisted, purged) = {
            let now = metrics.borrow();
            if now.running_state.is_err() {
                return;
            }
            (
                now.last_applied.next_index(),
                now.snapshot.next_index(),
                now.purged.next_index(),
            )
        };
        let since = applied.saturating_sub(persisted);
        let due = since >= retention.persist_after_entries
            || (since > 0
                && (log.bytes_from(persisted) >= retention.persist_after_bytes
                    || log.disk_bytes() > retention.disk_target_bytes));
        // An error means that the member has stopped. `Member::failed` reports it.
        if due && raft.trigger().snapshot().await.is_err() {
            return;
        }
        // A follower that needs older entries receives a snapshot.
        let kept = log.keep_from(retention.keep_entries, retention.keep_bytes);
        let upto = kept.unwrap_or(u64::MAX).min(persisted);
        if upto > purged {
            if raft.trigger().purge_log(upto - 1).await.is_err() {
                return;
            }
            purging.send_replace(upto);
        }
    }
}
