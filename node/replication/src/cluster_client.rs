//! Requests the configurations of the groups from the metadata cluster, and proposes changes.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Instant;

use filegrid_common::registry::{GroupChange, RegistryCommand, ReplicaCommand};
use filegrid_meta::cluster_state::{Reply, StoreCommand};
use filegrid_meta::node_api::{NodeReport, Overview};
use tokio::sync::{Mutex, Notify};

use crate::limits::{MEMBER_TIMEOUT, OVERVIEW_AGE_MAX, TICK};
use crate::reporter::Reporter;
use crate::since;
use crate::system::{self, Network};

/// Client of the members for all replicas of a node.
pub(crate) struct ClusterClient {
    pub network: Network,
    node: u64,
    overview: RefCell<Option<Rc<Overview>>>,
    /// Time of its arrival.
    heard: Cell<Option<Instant>>,
    /// Held during a request for the overview, so that no older one replaces a newer one.
    turn: Mutex<()>,
    /// What each request reports.
    pub reporter: Reporter,
    /// Wakes the replicas after a change of a configuration or a link, and when a node comes or goes.
    pub changed: Notify,
}

impl ClusterClient {
    pub(crate) fn new(network: Network, node: u64, zone: &str) -> Self {
        Self {
            network,
            node,
            overview: RefCell::default(),
            heard: Cell::new(None),
            turn: Mutex::default(),
            reporter: Reporter::new(zone),
            changed: Notify::new(),
        }
    }

    /// Returns the last overview; `None` before the first one of this process.
    pub(crate) fn overview(&self) -> Option<Rc<Overview>> {
        self.overview.borrow().clone()
    }

    /// Returns true if the members have replied a moment ago.
    pub(crate) fn is_reachable(&self) -> bool {
        self.heard
            .get()
            .is_some_and(|heard| since(heard) < OVERVIEW_AGE_MAX)
    }

    /// Waits for a change, or until timers must be checked.
    pub(crate) async fn tick(&self) {
        let _ = tokio::time::timeout(TICK, self.changed.notified()).await;
    }

    fn report(&self) -> NodeReport {
        self.reporter
            .report(self.node, &self.overview().unwrap_or_default())
    }

    /// Requests a new overview. The session of the node reports a cluster that is away.
    pub(crate) async fn refresh(&self) {
        let request = async {
            let _turn = self.turn.lock().await;
            let overview = self.network.overview(&self.report()).await?;
            self.heard.set(Some(system::now()));
            self.reporter.remember_sites(&overview);
            // Progress and free space change with each reply, and no replica waits for them.
            let is_same = self.overview().is_some_and(|old| {
                (old.replication, &old.groups, &old.nodes, &old.running)
                    == (
                        overview.replication,
                        &overview.groups,
                        &overview.nodes,
                        &overview.running,
                    )
            });
            self.overview.replace(Some(Rc::new(overview)));
            if !is_same {
                self.changed.notify_waiters();
            }
            Some(())
        };
        let _ = tokio::time::timeout(2 * MEMBER_TIMEOUT, request).await;
    }

    /// Proposes a command for a version of a group, and requests the overview. Only that tells the outcome.
    pub(crate) async fn propose(&self, group: u64, version: u64, command: ReplicaCommand) {
        // A node that can send but not receive would remove its backups, and then serve nobody.
        if !self.is_reachable() {
            return self.tick().await;
        }
        let change = GroupChange::Replica {
            node: self.node,
            version,
            command,
        };
        let command = StoreCommand::Registry(RegistryCommand::ChangeGroup { id: group, change });
        let reply = tokio::time::timeout(2 * MEMBER_TIMEOUT, self.network.propose(&command)).await;
        let reply = reply.ok().flatten();
        tracing::debug!(?command, ?reply, "proposed a change of a group");
        self.refresh().await;
        // A command that is refused again and again must not keep the cluster busy.
        if !matches!(reply, Some(Reply::Registry(Ok(_)))) {
            tokio::time::sleep(TICK).await;
        }
    }
}
