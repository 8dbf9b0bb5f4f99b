//! Start of a log, and in particular the first one after the node has lost its logs.
//!
//! The metadata cluster still knows the tree. The node continues the numbers of its changes and events, and creates
//! the directories again before clients can. So they keep their IDs, and the cluster knows what is lost in them.
//!
//! # Layout
//!
//! `wyl`, association (16): a [`LostTree`] as JSON, until the files of the association are recovered.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_cluster::limits::{JOIN_TIMEOUT_S, LOST_CHANGES_GAP};
use filegrid_cluster::metadata::MetadataClient;
use filegrid_common::calendar::DAY_MS;
use filegrid_common::registry::Registry;
use filegrid_lifecycle::history::DataHistory;
use filegrid_meta::node_api::TreeRowsRequest;
use filegrid_store::kv::{KvBatch, KvStore};
use filegrid_store::{Committer, Consumer, StoreError, Submission, forgotten_uses_row, log_of};
use filegrid_tree::{AssociationId, Command, Protocol, RecoveredDirectory, Row, TreePath, View, lookup};
use serde::{Deserialize, Serialize};

use super::found_object::LostPeriod;

/// File of a restored `DATA` with the beginning of a lost period that was not searched everywhere.
pub(crate) const UNSEARCHED_FILE: &str = "unsearched";

/// Tree of an association whose log was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LostTree {
    /// Sequence that no event had before the loss, nor any higher one.
    pub last_event: u64,
    /// The cluster has all changes up to this time, in Unix milliseconds.
    known_until_ms: i64,
    /// Time of the first start after the loss.
    lost_at_ms: i64,
    /// True if the directories exist again.
    has_directories: bool,
    /// True if a restore has returned to an earlier moment, so that no later file may come back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_past: bool,
}

impl LostTree {
    /// Creates the tree of a loss that is noticed now, from the last known event and time.
    pub(crate) fn new(event: u64, as_of_ms: i64) -> Self {
        Self {
            last_event: event + if event > 0 { LOST_CHANGES_GAP } else { 0 },
            // A time in the future is that of a wrong clock, and says nothing.
            known_until_ms: if as_of_ms > clock::now_ms() + DAY_MS {
                0
            } else {
                as_of_ms
            },
            lost_at_ms: clock::now_ms(),
            has_directories: false,
            is_past: false,
        }
    }

    pub(super) fn period(&self) -> LostPeriod {
        LostPeriod {
            known_until_ms: self.known_until_ms,
            lost_at_ms: self.lost_at_ms,
        }
    }
}

/// Returns the row of a lost tree, or the one that removes it.
pub(crate) fn row_of(association: AssociationId, lost: Option<&LostTree>) -> (Vec<u8>, Option<Vec<u8>>) {
    let key = Consumer::LostTree.key(&[association.as_bytes()]);
    // The type always serialises.
    (key, lost.map(|lost| serde_json::to_vec(lost).unwrap_or_default()))
}

/// Reads the lost trees.
pub(crate) fn lost_trees(view: &dyn View) -> Result<BTreeMap<AssociationId, LostTree>, Error> {
    let mut found = BTreeMap::new();
    let (from, to) = Consumer::LostTree.range();
    view.scan(&from, &to, &mut |key, value| {
        if let (Some(association), Ok(lost)) = (key.last_chunk(), serde_json::from_slice(value)) {
            found.insert(AssociationId::from_bytes(*association), lost);
        }
        ControlFlow::Continue(())
    })?;
    Ok(found)
}

/// Reads the lost tree of an association; `None` if it has none.
pub(super) fn lost_tree(view: &dyn View, association: AssociationId) -> Result<Option<LostTree>, Error> {
    let (mut lost, (key, _)) = (None, row_of(association, None));
    view.get(&key, &mut |value| lost = serde_json::from_slice(value).ok())?;
    Ok(lost)
}

/// Extends the periods of all lost trees to an earlier loss, if the backup of `DATA` has one.
///
/// # Errors
///
/// If the tree cannot be read or written.
pub fn include_unsearched(data: &Path, rows: &dyn KvStore) -> Result<(), Error> {
    let text = std::fs::read_to_string(data.join(UNSEARCHED_FILE)).unwrap_or_default();
    let Ok(since_ms) = text.trim().parse::<i64>() else {
        return Ok(());
    };
    let mut extended = KvBatch::default();
    for (association, mut tree) in lost_trees(rows.snapshot().as_ref())? {
        tree.known_until_ms = tree.known_until_ms.min(since_ms);
        extended.entries.push(row_of(association, Some(&tree)));
    }
    Ok(rows.write(extended).map_err(StoreError::from)?)
}

/// Prepares a `DATA` without logs, and returns the sequence after which each log begins.
///
/// Returns none if the metadata cluster does not respond in time. Once it responds, the node recovers only the files
/// that the cluster knows.
///
/// # Errors
///
/// If the metadata cluster does not respond.
pub async fn continue_lost_logs(
    cluster: &MetadataClient,
    rows: &dyn KvStore,
    logs: u8,
) -> Result<Vec<u64>, Error> {
    // A new node may start before its cluster. It accepts no changes until the cluster has admitted it.
    if cluster
        .number(Duration::from_secs(JOIN_TIMEOUT_S))
        .await
        .is_none()
    {
        return Ok(Vec::new());
    }
    let mut sequences = Vec::new();
    for log in 0..logs {
        let granted = cluster.wait_until_admitted(log).await;
        sequences.push(granted.map_or(0, |granted| granted.applied));
    }
    let mut lost = KvBatch::default();
    for association in cluster.associations() {
        let restored = lost_tree(rows.snapshot().as_ref(), association)?;
        let last = cluster
            .last_shipped(association, log_of(association, logs))
            .await?;
        let tree = match (restored, last) {
            // The restore has known the time of each association.
            (Some(restored), _) => LostTree {
                lost_at_ms: clock::now_ms(),
                ..restored
            },
            (None, Some(last)) => LostTree::new(last.event, last.as_of_ms),
            (None, None) => continue,
        };
        tracing::warn!(%association, "this node has lost the files of an association");
        lost.entries.push(row_of(association, Some(&tree)));
    }
    // A log persists the rows before it creates its first segment. An earlier crash repeats all of this.
    rows.write(lost).map_err(StoreError::from)?;
    Ok(sequences)
}

/// Notes the start of a log, before it serves clients.
///
/// After its loss, creates the directories of its trees again.
///
/// # Errors
///
/// If the cluster does not respond, or the log cannot be written.
pub async fn prepare_log(
    committer: &Committer,
    cluster: &MetadataClient,
    registry: &Registry,
) -> Result<(), Error> {
    let (view, _) = committer.snapshot_with_sequence();
    let mut lost = lost_trees(view.as_ref())?;
    lost.retain(|association, _| committer.owns(*association));
    let history = DataHistory::read(view.as_ref(), committer.number())?;
    drop(view);
    let losses = registry.group(cluster.node()).map_or(0, |group| group.losses);
    if losses > history.as_ref().map_or(0, |history| history.losses) {
        for association in cluster
            .associations()
            .into_iter()
            .filter(|key| committer.owns(*key))
        {
            disown_lost_changes(committer, association).await?;
        }
    }
    note_start(committer, history, &lost, losses).await?;
    for (association, tree) in lost.into_iter().filter(|(_, tree)| !tree.has_directories) {
        restore_tree(committer, cluster, association, tree.last_event).await?;
        let state = registry.association_state(association);
        if state.is_some_and(|state| state.webhooks().len() > 0) {
            commit(committer, association, Command::StoreEvents).await?;
        }
        let restored = LostTree {
            has_directories: true,
            ..tree
        };
        let links = forgotten_uses_row(association, tree.lost_at_ms);
        let rows = vec![row_of(association, Some(&restored)), links];
        committer.write_consumer_rows(rows).await?;
    }
    Ok(())
}

/// Skips the events and ends the links of changes that a forced primary may lack.
async fn disown_lost_changes(committer: &Committer, association: AssociationId) -> Result<(), Error> {
    let root = lookup(
        committer.snapshot_with_sequence().0.as_ref(),
        association,
        &TreePath::root(),
    )?;
    let Some(Row::Dir(row)) = root else { return Ok(()) };
    let links = forgotten_uses_row(association, clock::now_ms());
    committer.write_consumer_rows(vec![links]).await?;
    let last_event = committer.next_event(association).saturating_add(LOST_CHANGES_GAP);
    Ok(commit(committer, association, Command::RecoverRoot { row, last_event }).await?)
}

/// Stores which versions the log cannot know.
async fn note_start(
    committer: &Committer,
    history: Option<DataHistory>,
    lost: &BTreeMap<AssociationId, LostTree>,
    losses: u32,
) -> Result<(), StoreError> {
    let (latest, now) = (committer.latest_version(), clock::now_us());
    let mut history = match history {
        None if latest == 0 => {
            let known_until_ms = lost.values().map(|tree| tree.known_until_ms).min();
            DataHistory::begin(now, known_until_ms.map(|ms| ms.max(0).unsigned_abs() * 1000))
        }
        history => {
            let mut history = history.unwrap_or_default();
            history.note_start(latest, now);
            history
        }
    };
    history.losses = history.losses.max(losses);
    match committer
        .write_consumer_rows(vec![history.row(committer.number())])
        .await
    {
        // A full disk must not keep the node from starting. It takes no uploads, so the next start notes the same gap.
        Err(StoreError::Full) => Ok(()),
        written => written,
    }
}

async fn restore_tree(
    committer: &Committer,
    cluster: &MetadataClient,
    association: AssociationId,
    last_event: u64,
) -> Result<(), Error> {
    let mut after = None;
    loop {
        let request = TreeRowsRequest {
            association,
            after,
            only_directories: true,
        };
        let page = cluster.tree_rows(request).await?;
        let mut directories = Vec::new();
        for (path, row) in &page.rows {
            let path = TreePath::from_walk(path);
            match Row::decode(row)? {
                Row::Dir(row) if path.is_root() => {
                    commit(committer, association, Command::RecoverRoot { row, last_event }).await?;
                }
                Row::Dir(row) => directories.push(RecoveredDirectory { path, row }),
                Row::File(_) => {}
            }
        }
        if !directories.is_empty() {
            let recover = Command::Recover {
                files: Vec::new(),
                directories,
            };
            commit(committer, association, recover).await?;
        }
        match page.rows.last() {
            Some((last, _)) if page.more => after = Some(last.clone()),
            _ => return Ok(()),
        }
    }
}

async fn commit(
    committer: &Committer,
    association: AssociationId,
    command: Command,
) -> Result<(), StoreError> {
    let submission = Submission::new(association, Protocol::Api, command);
    committer.commit(submission, Vec::new()).await.map(drop)
}

#[cfg(test)]
mod tests {
    use filegrid_store::kv::MemoryStore;

    use super::*;

    #[test]
    fn lost_trees_read_back() {
        let (store, association) = (MemoryStore::default(), AssociationId::from_u128(7));
        let tree = LostTree {
            last_event: 1,
            known_until_ms: 2,
            lost_at_ms: 3,
            is_past: false,
            has_directories: true,
        };
        let write = |row| {
            let entries = vec![row];
            store.write(KvBatch { entries }).unwrap();
        };
        write(row_of(association, Some(&tree)));
        let found = lost_trees(store.snapshot().as_ref()).unwrap();
        assert_eq!(found, BTreeMap::from([(association, tree)]));
        write(row_of(association, None));
        assert!(lost_trees(store.snapshot().as_ref()).unwrap().is_empty());
    }
}
