//! Hand-over: a primary that passes on its role leaves all backups in sync, without a catch-up.
//!
//! 1. Its node stops and closes the logs. Then all current replicas are equal, and each notes that in a seal.
//! 2. The successor starts its node only when the others have shown the same seal, or have not replied in time.
//! 3. Those that have shown it execute every operation of the new epoch, from the first one on.
//!
//! A seal exists only in memory and works once, so anything unexpected leads to an ordinary catch-up.
//!
//! Step 1 leaves equal replicas unless an operation was cancelled halfway. The successor replicates its own start to
//! the others, so a drain copies nothing, and never leaves a file with one copy.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use filegrid_store::kv::KvStore;
use futures::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::connection::LinkRef;
use crate::file_ops::ignore_missing;
use crate::frame::Request;
use crate::link::Phase;
use crate::replica_tree::ReplicaTree;
use crate::replicator::Replicator;
use crate::switch;
use crate::system::{blocking, fs};

/// Proof that a replica is as the primary of an epoch has left it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Seal {
    pub epoch: u64,
    /// Nodes that get the seal and keep running.
    pub holders: BTreeSet<u64>,
}

/// Seal of a replica. Everything that changes the replica takes it first.
pub(crate) type SealSlot = Arc<Mutex<Option<Seal>>>;

/// Seals the backups of a primary whose node has stopped. Returns true if its own replica equals them.
pub(crate) async fn seal_all(replicator: &Replicator, rows: Arc<dyn KvStore>, seal: &Seal) -> bool {
    if !replicator.has_finished_all() {
        return false;
    }
    let request = Request::Seal(seal.clone());
    let replies: Vec<_> = (0..)
        .map_while(|index| replicator.call_one(index, &request))
        .collect();
    let persisted = blocking(move || futures::executor::block_on(rows.persist()).map_err(io::Error::other));
    let is_persisted = persisted.await.is_ok();
    join_all(replies).await;
    is_persisted
}

/// Prepares a sealed replica for the next primary, whose file `state` has these bytes. Blocks.
pub(crate) fn reopen(root: &Path, state: &[u8]) -> io::Result<ReplicaTree> {
    // The segments that the copy of a former primary needs are about to be recycled.
    ignore_missing(fs::remove_file(root.join("tree.copy")))?;
    fs::replace(&root.join("state"), state)?;
    switch::open_current_tree(root)
}

/// Replicas that a new primary awaits before its node starts.
pub(crate) struct Heirs {
    /// Epoch of its own seal; `None` without one.
    epoch: Option<u64>,
    awaited: RefCell<BTreeSet<u64>>,
}

impl Heirs {
    /// Returns the other holders of a seal that are in sync.
    pub(crate) fn of(seal: Option<Seal>, is_other_in_sync: impl Fn(&u64) -> bool) -> Self {
        let holders = seal.iter().flat_map(|seal| &seal.holders).copied();
        Self {
            awaited: RefCell::new(holders.filter(is_other_in_sync).collect()),
            epoch: seal.map(|seal| seal.epoch),
        }
    }

    /// Returns true if `is_awaited` accepts the node of an heir that has not shown its seal.
    pub(crate) fn any(&self, is_awaited: impl Fn(u64) -> bool) -> bool {
        self.awaited.borrow().iter().copied().any(is_awaited)
    }

    /// Stops waiting, since the node starts.
    pub(crate) fn give_up(&self) {
        self.awaited.take();
    }

    /// Makes the replica of a node current if it has the seal. Returns false if it must catch up.
    pub(crate) async fn resume(&self, node: u64, link: &LinkRef) -> io::Result<bool> {
        let Some(epoch) = self.epoch.filter(|_| self.awaited.borrow().contains(&node)) else {
            return Ok(false);
        };
        let path = link.replicator.root.join("state");
        let state = blocking(move || fs::read(path)).await?;
        let refusal: Bytes = link.call(&Request::Resume { epoch }, state.into()).await?;
        match (self.awaited.borrow_mut().remove(&node), refusal.is_empty()) {
            (_, false) => Ok(false),
            (true, true) => {
                link.with(|link| link.enter(Phase::Live))?;
                link.replicator.send_marks_to(link.key).map(|()| true)
            }
            (false, true) => Err(io::Error::other("it has missed the start of the node")),
        }
    }
}
