//! One epoch of a primary, as the node that serves the group sees it.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use filegrid_base::primary::Primary;
use filegrid_common::registry::Registry;
use filegrid_store::ServedStart;
use filegrid_store::disk::Disk;
use filegrid_store::kv::KvStore;
use tokio::sync::watch;

use crate::replicated_store::{ReplicatedDisk, ReplicatedRows};
use crate::replicator::Replicator;

/// Right and means to serve a group. Cheap to clone.
#[derive(Clone)]
pub struct Term {
    /// ID of the group, under which the node runs.
    pub group: u64,
    /// Directory of the replica.
    pub directory: PathBuf,
    /// Nonce of the start.
    pub start: u64,
    /// True if the cluster has given the epoch to this start. A lone replica starts without it.
    pub is_claimed: bool,
    /// True if another primary has passed the role on.
    pub is_succession: bool,
    /// True if the group has other replicas, and the operator has not preferred this one to them.
    pub(crate) has_others: bool,
    /// True if the operator has.
    pub(crate) is_forced: bool,
    pub(crate) replicator: Arc<Replicator>,
    pub(crate) progress: Arc<Progress>,
    /// Becomes true when the node may serve clients, and is closed if it never may.
    pub(crate) is_open: watch::Receiver<bool>,
}

/// Findings of the starting node.
#[derive(Default)]
pub(crate) struct Progress {
    pub is_refused: AtomicBool,
    /// Last sequences of the recovered logs, if they lack changes that the cluster has.
    pub lost_at: OnceLock<Vec<u64>>,
    pub is_recovered: AtomicBool,
}

impl Term {
    /// Returns a disk whose operations reach all replicas.
    #[must_use]
    pub fn disk(&self, local: Rc<dyn Disk>) -> Rc<dyn Disk> {
        Rc::new(ReplicatedDisk::new(local, &self.replicator, false))
    }

    /// Returns such a disk for the shard on this thread, which gets connections of its own to the backups.
    #[must_use]
    pub fn shard_disk(&self, local: Rc<dyn Disk>) -> Rc<dyn Disk> {
        Rc::new(ReplicatedDisk::new(local, &self.replicator, true))
    }

    /// Returns a tree whose changes reach all replicas. Blocks.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn rows(&self, local: Arc<dyn KvStore>) -> Result<Arc<dyn KvStore>, String> {
        let opened = self.replicator.set_rows(&local, self.is_forced);
        opened.map_err(|error| format!("cannot open the journal of the replica: {error}"))?;
        let replicator = Arc::clone(&self.replicator);
        Ok(Arc::new(ReplicatedRows { local, replicator }))
    }

    /// Returns the right to serve reads and to run jobs.
    #[must_use]
    pub fn primary(&self) -> Arc<dyn Primary> {
        Arc::clone(&self.replicator) as _
    }

    /// Checks that a start without the cluster's consent is that of the only replica.
    ///
    /// # Errors
    ///
    /// If the registry knows others, as after the loss of `DATA`.
    pub fn check_registry(&self, registry: &Registry) -> Result<(), String> {
        if self.is_claimed || registry.group(self.group).is_none_or(|group| group.is_alone()) {
            return Ok(());
        }
        self.progress.is_refused.store(true, Ordering::Release);
        Err("the group has other replicas".to_owned())
    }

    /// Reports that the logs end at `sequences`, before changes that the cluster has.
    ///
    /// Without logs these are empty.
    ///
    /// # Errors
    ///
    /// If another replica may have them, which a catch-up would overwrite.
    pub fn note_loss(&self, sequences: Vec<u64>) -> Result<(), String> {
        if !self.has_others {
            return Ok(());
        }
        let _ = self.progress.lost_at.set(sequences);
        Err("this replica has lost changes, so a backup must continue; \
             without one, choose a replica with `filegridctl group force-primary`"
            .to_owned())
    }

    /// Waits until no replica counts as in sync that may lack a change which the recovery has kept.
    ///
    /// Call it after the logs are recovered up to `sequences`, and before anybody sees their changes. Returns the entry
    /// for the lineage.
    ///
    /// # Errors
    ///
    /// If the epoch ends first.
    pub async fn open(&self, sequences: Vec<u64>) -> Result<ServedStart, String> {
        let start = ServedStart {
            nonce: self.start,
            sequences,
            is_forced: self.is_forced,
        };
        self.progress.is_recovered.store(true, Ordering::Release);
        let mut is_open = self.is_open.clone();
        let opened = is_open.wait_for(|is_open| *is_open).await;
        opened
            .map(|_| start)
            .map_err(|_| "this replica is no longer the primary of its group".to_owned())
    }
}
