//! Keeps a primary that has returned from a snapshot from overwriting newer replicas.
//!
//! - A primary that starts again, or replaces a silent one, asks the replicas in sync for their positions. It gives
//!   way to one that is ahead.
//! - A learner refuses the catch-up if it has confirmed changes that the primary lacks. The file `newer` in its
//!   directory then has its position as JSON, and keeps it from being removed.
//! - A dropped replica makes the same comparison: see `former`.
//!
//! Everything here blocks.
//!
//! The members cannot tell that a primary has lost changes if they return from the same snapshot. A learner knows a
//! change as confirmed from its rows, or from the header of a later batch. It accepts the catch-up anyway if the
//! operator has forced a primary since they parted.
//!
//! A backup that replaces a silent primary asks the other backups for at most 2 s. It does not wait for the silent one,
//! so a failover between two replicas takes no longer. If it is itself from a snapshot, the members or the refusal of
//! the newer replica show that.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use filegrid_base::metrics::{RaisedFault, ReplicaFault};
use filegrid_meta::node_api::StoredCopy;
use filegrid_store::{Lineage, LogTail, NodeState, ReplicaPosition, log_directory};
use filegrid_tree::View;
use parking_lot::Mutex;

use crate::file_ops::{Files, ignore_missing, list};
use crate::system::fs;
use crate::{room, switch};

const MARK: &str = "newer";

/// Refusal of a catch-up.
#[derive(Debug)]
pub(crate) struct NewerChanges;

impl std::fmt::Display for NewerChanges {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(
            "a replica keeps confirmed changes that its primary lacks, as after a restore of that node; \
             choose one of the two with `filegridctl group force-primary`",
        )
    }
}

impl std::error::Error for NewerChanges {}

impl NewerChanges {
    pub(crate) fn is_cause_of(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|cause| cause.is::<Self>())
    }
}

/// Alarm of a replica that keeps newer changes.
#[derive(Clone, Default)]
pub(crate) struct NewerAlarm(Arc<Mutex<Option<RaisedFault>>>);

impl NewerAlarm {
    fn raise(&self) {
        let mut raised = self.0.lock();
        raised.get_or_insert_with(|| ReplicaFault::HasNewerChanges.raise());
    }

    /// Notes that the replica in a directory becomes primary, or has nothing to keep.
    pub(crate) fn clear(&self, root: &Path) -> io::Result<()> {
        self.0.lock().take();
        ignore_missing(fs::remove_file(root.join(MARK)))
    }

    /// Returns true, and raises the alarm, if the replica in a directory has refused its last catch-up.
    pub(crate) fn is_marked(&self, root: &Path) -> io::Result<bool> {
        let is_marked = fs::exists(&root.join(MARK))?;
        if is_marked {
            self.raise();
        }
        Ok(is_marked)
    }

    /// Fails with [`NewerChanges`] unless a primary may replace the replica in a directory.
    ///
    /// `primary` is the payload of its request, and `tree` shows the rows of the replica.
    pub(crate) fn check_catch_up(
        &self,
        root: &Path,
        tree: Option<&dyn View>,
        primary: &[u8],
    ) -> io::Result<()> {
        // A primary of 0.3 sends no lineage.
        let Ok(lineage) = serde_json::from_slice::<Lineage>(primary) else {
            return if self.is_marked(root)? {
                Err(io::Error::other(NewerChanges))
            } else {
                Ok(())
            };
        };
        let confirmed = read_state(root)?.map(|state| {
            let tails = read_tails(root, state.logs);
            state.lineage.confirmed(&tails, tree)
        });
        // The position of the first refusal stays valid, whatever fails to be read later.
        let marked = read_if_present(&root.join(MARK))?.and_then(|json| serde_json::from_slice(&json).ok());
        // The primary has all that its present start has confirmed.
        let sequences = vec![u64::MAX; usize::from(u8::MAX)];
        let primary = ReplicaPosition { lineage, sequences };
        let mut known = marked.iter().chain(&confirmed);
        let Some(ahead) = known.find(|own: &&ReplicaPosition| own.is_ahead_of(&primary)) else {
            return self.clear(root);
        };
        self.raise();
        if marked.as_ref() != Some(ahead) {
            fs::replace(&root.join(MARK), &serde_json::to_vec(ahead)?)?;
        }
        Err(io::Error::other(NewerChanges))
    }
}

/// Returns the payload with which the primary in a directory begins a catch-up.
pub(crate) fn lineage_payload(root: &Path) -> io::Result<Vec<u8>> {
    let state = NodeState::decode(&fs::read(root.join("state"))?);
    let state = state.ok_or_else(|| io::Error::other("the file state is damaged"))?;
    Ok(serde_json::to_vec(&state.lineage)?)
}

/// Returns the position of the replica in a directory, unconfirmed changes included.
pub(crate) fn read_position(root: &Path) -> io::Result<Option<ReplicaPosition>> {
    switch::complete(root)?;
    Ok(read_state(root)?.map(|state| ReplicaPosition {
        sequences: read_tails(root, state.logs).iter().map(|tail| tail.end).collect(),
        lineage: state.lineage,
    }))
}

/// Describes the replica in a directory by its logs. Changes nothing, so a catch-up may run meanwhile.
pub(crate) fn read_copy(root: &Path) -> io::Result<StoredCopy> {
    let state = read_if_present(&root.join("state"))?.and_then(|text| NodeState::decode(&text));
    let logs = 0..state.as_ref().map_or(0, |state| state.logs);
    let changed_ms = |log| LogTail::last_change_ms(&Files, segments_of(root, log));
    Ok(StoredCopy {
        is_complete: (state.is_some() && !room::is_marked(root)?) || switch::has_begun(root)?,
        changes: read_tails(root, logs.end).iter().map(|tail| tail.end).sum(),
        changed_ms: logs.filter_map(changed_ms).max(),
    })
}

/// Returns `None` for a new replica, and for one whose state is damaged: no start could open it.
fn read_state(root: &Path) -> io::Result<Option<NodeState>> {
    let state = read_if_present(&root.join("state"))?.and_then(|text| NodeState::decode(&text));
    Ok(state.filter(|state| !state.lineage.is_empty()))
}

fn read_if_present(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}

fn segments_of(root: &Path, log: u8) -> impl Iterator<Item = PathBuf> {
    let directory = log_directory(root, log).join("log");
    let names = list(&directory).unwrap_or_default().0;
    names.into_iter().map(move |name| directory.join(name))
}

fn read_tails(root: &Path, logs: u8) -> Vec<LogTail> {
    (0..logs)
        .map(|log| LogTail::read(&Files, segments_of(root, log)))
        .collect()
}
