//! Requests the configurations of the groups from the metadata cluster, and proposes changes.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use filegrid_common::registry::{GroupChange, RegistryCommand, ReplicaCommand};
use filegrid_meta::cluster_state::{Reply, StoreCommand};
use filegrid_meta::node_api::{GROUPS, Overview};
use filegrid_meta::raft::Client;
use tokio::sync::{Mutex, Notify};

use crate::limits::{MEMBER_TIMEOUT, TICK};

/// Client of the members for all replicas of a node.
pub(crate) struct ClusterClient {
    client: Client,
    node: u64,
    overview: RefCell<Option<Rc<Overview>>>,
    /// Held during a request for the overview, so that no older one replaces a newer one.
    turn: Mutex<()>,
    /// Wakes the replicas after a change of the overview, or of a link.
    pub changed: Notify,
}

impl ClusterClient {
    pub(crate) fn new(client: Client, node: u64) -> Self {
        Self {
            client,
            node,
            overview: RefCell::default(),
            turn: Mutex::default(),
            changed: Notify::new(),
        }
    }

    /// Returns the last overview; `None` before the first one of this process.
    pub(crate) fn overview(&self) -> Option<Rc<Overview>> {
        self.overview.borrow().clone()
    }

    /// Waits for a change, or until timers must be checked.
    pub(crate) async fn tick(&self) {
        let _ = tokio::time::timeout(TICK, self.changed.notified()).await;
    }

    /// Requests a new overview. The session of the node reports a cluster that is away.
    pub(crate) async fn refresh(&self) {
        let request = async {
            let _turn = self.turn.lock().await;
            let reply = self
                .client
                .call_leader_with_timeout(GROUPS, Bytes::new(), MEMBER_TIMEOUT);
            // Members of earlier versions refuse the request.
            let overview: Overview = serde_json::from_slice(&reply.await.ok()?).ok()?;
            if self.overview().as_deref() != Some(&overview) {
                self.overview.replace(Some(Rc::new(overview)));
                self.changed.notify_waiters();
            }
            Some(())
        };
        let _ = tokio::time::timeout(2 * MEMBER_TIMEOUT, request).await;
    }

    /// Proposes a command for a version of a group, and requests the overview. Only that tells the outcome.
    pub(crate) async fn propose(&self, group: u64, version: u64, command: ReplicaCommand) {
        let change = GroupChange::Replica {
            node: self.node,
            version,
            command,
        };
        let command = StoreCommand::Registry(RegistryCommand::ChangeGroup { id: group, change });
        let Ok(bytes) = command.encode() else { return };
        let proposal = self.client.propose_with_timeout(&bytes, MEMBER_TIMEOUT);
        let result = tokio::time::timeout(2 * MEMBER_TIMEOUT, proposal).await;
        let reply = result
            .ok()
            .and_then(Result::ok)
            .and_then(|result| Reply::decode(&result.answer).ok());
        tracing::debug!(?command, ?reply, "proposed a change of a group");
        self.refresh().await;
        // A command that is refused again and again must not keep the cluster busy.
        if !matches!(reply, Some(Reply::Registry(Ok(_)))) {
            tokio::time::sleep(TICK).await;
        }
    }
}
