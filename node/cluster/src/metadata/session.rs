//! Session of this start with the metadata cluster: its epoch, and the requests that need one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use filegrid_common::registry::NO_NODE;
use filegrid_meta::cluster_state::{self, Reply, Start, StoreCommand};
use filegrid_tree::{AssociationId, Change};
use tokio::sync::{Mutex, watch};

use super::backend::MetadataBackend;
use super::{EpochGrant, SessionContext, ShipOutcome};
use crate::limits::SHIP_BACKOFF;

/// Session with the cluster.
pub(super) struct Session {
    way: MetadataBackend,
    us: SessionContext,
    granted: Mutex<Option<NodeAdmission>>,
    /// Copy of `granted`, set once this node also has the current registry.
    entered: watch::Sender<Option<NodeAdmission>>,
    /// Revision of the registry that this node has stored.
    known: watch::Sender<Option<u64>>,
    is_away: AtomicBool,
    /// True once no member or node was found to run version 0.2.0.
    pub(super) is_upgraded: AtomicBool,
    /// Logs whose rows are the same in the cluster.
    agreed: Mutex<BTreeSet<u8>>,
}

/// Reply of the cluster that admits this start.
#[derive(Debug, Clone, Default)]
pub(super) struct NodeAdmission {
    pub(super) epoch: u64,
    pub(super) applied: Vec<u64>,
    compared: Vec<u64>,
    /// True if this is the start after the one whose epoch `DATA/state` records.
    is_next: bool,
    pub(super) number: u32,
}

impl NodeAdmission {
    /// Converts a reply, or returns it if it is another one.
    fn of(reply: Reply, synced_epoch: u64) -> Result<Self, Reply> {
        match reply {
            Reply::Entered {
                epoch,
                applied,
                compared,
                number,
            } => Ok(Self {
                is_next: synced_epoch.checked_add(1) == Some(epoch),
                epoch,
                applied,
                compared,
                number,
            }),
            other => Err(other),
        }
    }

    pub(super) fn of_log(&self, log: u8) -> EpochGrant {
        let log = usize::from(log);
        EpochGrant {
            applied: self.applied.get(log).copied().unwrap_or(0),
            compared: self.compared.get(log).copied().unwrap_or(0),
            is_next: self.is_next,
            number: self.number,
        }
    }
}

impl Session {
    pub(super) fn new(way: MetadataBackend, us: SessionContext) -> Arc<Self> {
        Arc::new(Self {
            way,
            us,
            granted: Mutex::new(None),
            entered: watch::Sender::new(None),
            known: watch::Sender::new(None),
            is_away: AtomicBool::new(false),
            is_upgraded: AtomicBool::new(false),
            agreed: Mutex::default(),
        })
    }

    /// Has this start admitted and then follows the registry. Never returns.
    pub(super) async fn run(self: Arc<Self>) {
        let mut backoff = SHIP_BACKOFF;
        while let Err(why) = self.enter().await {
            let _ = self.note_unreachable(&why);
            tokio::time::sleep(backoff.next_delay()).await;
        }
        self.follow().await;
    }

    /// Learns the members that have joined after the configuration was written.
    pub(super) async fn learn_members(self: Arc<Self>) {
        if let MetadataBackend::External(client) = &self.way {
            client.learn_members().await;
        }
    }

    async fn enter(&self) -> Result<(), String> {
        // Without logs there is nothing to admit, and nothing to ship.
        if self.us.node == NO_NODE {
            *self.granted.lock().await = Some(NodeAdmission::default());
            return Ok(());
        }
        let enter = StoreCommand::Admit {
            node: self.us.node,
            logs: self.us.logs,
            start: self.us.start,
        };
        let entered = NodeAdmission::of(self.way.propose(&enter).await?, self.us.synced_epoch);
        let mut entered = entered.map_err(|other| unexpected(&other))?;
        self.note_reachable();
        if self.us.is_without_logs {
            self.skip_lost_changes(&mut entered).await?;
        }
        *self.granted.lock().await = Some(entered);
        Ok(())
    }

    pub(super) async fn entered(&self) -> Option<NodeAdmission> {
        let mut entered = self.entered.subscribe();
        let entered = entered.wait_for(Option::is_some).await.ok()?;
        entered.clone()
    }

    /// Records that the cluster has the same rows for a log.
    ///
    /// Returns the epoch when that has become true for all logs.
    pub(super) async fn agreed(&self, log: u8) -> Option<u64> {
        let granted = self.granted.lock().await;
        let mut agreed = self.agreed.lock().await;
        let is_complete = agreed.insert(log) && agreed.len() == usize::from(self.us.logs);
        granted
            .as_ref()
            .filter(|_| is_complete)
            .map(|granted| granted.epoch)
    }

    /// Adds the generation of the home node to a change.
    pub(super) fn at_home(&self, change: Vec<u8>) -> cluster_state::ShippedChange {
        cluster_state::ShippedChange {
            generation: Change::association_of(&change).map_or(0, |key| self.generation_of(key)),
            change,
        }
    }

    pub(super) fn backend(&self) -> &MetadataBackend {
        &self.way
    }

    pub(super) async fn propose(&self, epoch: u64, command: &StoreCommand) -> ShipOutcome {
        let reply = match self.way.propose(command).await {
            Ok(reply) => reply,
            Err(why) => return self.note_unreachable(&why),
        };
        self.note_reachable();
        match reply {
            Reply::Applied(applied) => ShipOutcome::Applied(applied),
            Reply::Gap(next) => ShipOutcome::Gap(next),
            Reply::Fenced => match self.returned(epoch).await {
                Ok(true) => ShipOutcome::Unreachable,
                Ok(false) => ShipOutcome::Fenced,
                Err(why) => self.note_unreachable(&why),
            },
            other => self.note_unreachable(&unexpected(&other)),
        }
    }

    /// Returns the generation of this node as the home node of an association, or 0 if it is another node.
    fn generation_of(&self, association: AssociationId) -> u64 {
        let registry = self.us.registry.current();
        let home = registry
            .association_state(association)
            .and_then(|tenant| tenant.association().home);
        home.filter(|home| home.node == self.us.node)
            .map_or(0, |home| home.generation)
    }

    /// Allows shipping, since this node now has the current registry.
    pub(super) async fn allow_shipping(&self) {
        let granted = self.granted.lock().await;
        if self.entered.borrow().is_none() {
            self.entered.send_replace(granted.clone());
        }
    }

    /// Returns true if this start may continue after it was fenced.
    ///
    /// That is the case if the cluster was restored and has admitted no other start since.
    async fn returned(&self, refused: u64) -> Result<bool, String> {
        let mut granted = self.granted.lock().await;
        let Some(number) = granted
            .as_ref()
            .filter(|known| known.epoch == refused)
            .map(|known| known.number)
        else {
            return Ok(true);
        };
        let again = StoreCommand::Readmit {
            node: self.us.node,
            logs: self.us.logs,
            start: Start {
                number,
                ..self.us.start
            },
            epoch: refused,
        };
        match NodeAdmission::of(self.way.propose(&again).await?, self.us.synced_epoch) {
            Ok(entered) => {
                tracing::warn!("metadata cluster was restored: it has admitted this node again");
                // The epoch is stored again after the next complete comparison.
                self.agreed.lock().await.clear();
                *granted = Some(entered);
                // Nothing may be shipped before this node has the current registry.
                self.entered.send_replace(None);
                Ok(true)
            }
            Err(Reply::Fenced) => Ok(false),
            Err(other) => Err(unexpected(&other)),
        }
    }

    /// Records the revision of the registry that this node has stored.
    pub(super) fn knows(&self, revision: u64) {
        self.known.send_replace(Some(revision));
    }

    pub(super) fn known_revision(&self) -> Option<u64> {
        *self.known.borrow()
    }

    pub(super) async fn wait_known(&self, revision: u64) {
        let mut known = self.known.subscribe();
        // Fails only when the session ends.
        let _ = known
            .wait_for(|known| known.is_some_and(|known| known >= revision))
            .await;
    }

    pub(super) fn context(&self) -> &SessionContext {
        &self.us
    }

    /// Logs that the cluster is unreachable, unless that is already known.
    pub(super) fn note_unreachable(&self, error: &str) -> ShipOutcome {
        if !self.is_away.swap(true, Ordering::AcqRel) {
            tracing::warn!(
                error,
                "metadata cluster unreachable: changes wait, and list/tree fails or is outdated"
            );
        }
        ShipOutcome::Unreachable
    }

    pub(super) fn note_reachable(&self) {
        if self.is_away.swap(false, Ordering::AcqRel) {
            tracing::info!("metadata cluster reachable again");
        }
    }
}

pub(super) fn unexpected(reply: &Reply) -> String {
    format!("unexpected reply of a member: {reply:?}")
}
