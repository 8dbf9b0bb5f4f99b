//! Overview of the groups, which nodes request twice a second. So the leader knows which ones run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use filegrid_common::registry::{Group, Node, Replication};
use filegrid_common::rpc::{Identity, RpcError};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::NodeService;

/// Time without a request after which a node does not count as running.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Groups and nodes, at least as new as any member had them before the request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overview {
    /// Settings of replication; `None` until groups are enabled.
    pub replication: Option<Replication>,
    /// All groups by ID.
    pub groups: BTreeMap<u64, Group>,
    /// All nodes that the cluster has admitted, by ID. Nodes get none until groups are enabled.
    pub nodes: BTreeMap<u64, Node>,
    /// Nodes that have requested an overview from the leader in the last seconds.
    pub running: BTreeSet<u64>,
}

/// Time of the last request of each node.
#[derive(Default)]
pub(super) struct Requests(Mutex<BTreeMap<u64, Instant>>);

impl NodeService {
    /// Returns the overview, if this member leads.
    pub(super) async fn overview(&self, from: &Identity) -> Result<Overview, RpcError> {
        self.member().check_leader().map_err(RpcError::NotLeader)?;
        self.catch_up().await?;
        let registry = self.store().registry();
        let mut overview = Overview {
            replication: registry.replication(),
            groups: registry.groups().map(|group| (group.id, group.clone())).collect(),
            ..Overview::default()
        };
        let mut requests = self.requests.0.lock();
        requests.retain(|_, time| time.elapsed() < SILENCE_MAX);
        requests.extend(from.node_id().map(|node| (node, Instant::now())));
        if from.node_id().is_none() || overview.replication.is_some() || !overview.groups.is_empty() {
            overview.running = requests.keys().copied().collect();
            let node = |id| {
                registry.node(id).map_or_else(
                    || Node {
                        id,
                        ..Node::default()
                    },
                    |node| (**node).clone(),
                )
            };
            overview.nodes = registry.taken_over().map(|id| (id, node(id))).collect();
        }
        Ok(overview)
    }
}
