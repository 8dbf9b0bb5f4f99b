//! Overview of the groups, which nodes request twice a second. So the leader knows which ones run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use filegrid_common::cluster_version::Level;
use filegrid_common::registry::{AssociationMove, Group, Node, Registry, Replication};
use filegrid_common::rpc::{Destination, Identity, RpcError};
use filegrid_tree::AssociationId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{NodeService, member_level};
use crate::raft::Client;

/// Time without a request after which a node does not count as running.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Time for a member to show that it knows groups.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(10);

/// Learners of a node by group, each with the Unix time in milliseconds of its last change, if any.
pub type LearnerTimes = BTreeMap<u64, Option<i64>>;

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
    /// Associations that are moving. Only operators get them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moves: Vec<(AssociationId, AssociationMove)>,
    /// Learners of each running node. Only operators get them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub learners: BTreeMap<u64, LearnerTimes>,
}

impl Overview {
    /// Returns the overview of a registry.
    #[must_use]
    pub fn of(registry: &Registry, running: BTreeSet<u64>) -> Self {
        let unannounced = |id| Node {
            id,
            ..Node::default()
        };
        let node = |id| {
            registry
                .node(id)
                .map_or_else(|| unannounced(id), |node| (**node).clone())
        };
        Self {
            replication: registry.replication(),
            groups: registry.groups().map(|group| (group.id, group.clone())).collect(),
            nodes: registry.taken_over().map(|id| (id, node(id))).collect(),
            running,
            moves: Vec::new(),
            learners: BTreeMap::new(),
        }
    }

    /// Returns a node that is stopped, does not know groups or has no relay, unless it is being removed.
    #[must_use]
    pub fn missing_node(&self) -> Option<u64> {
        let is_missing = |node: &&Node| !self.running.contains(&node.id) && !node.is_leaving;
        self.nodes.values().find(is_missing).map(|node| node.id)
    }
}

/// Returns a member that is stopped or does not know groups.
///
/// An older one would stop at their first command.
pub async fn member_without_groups(client: &Client, members: &[Destination]) -> Option<u64> {
    for member in members {
        if member_level(client.transport(), member, MEMBER_TIMEOUT).await < Some(Level::V0_3) {
            return Some(member.member);
        }
    }
    None
}

/// Time and content of the last request of each node.
#[derive(Default)]
pub(super) struct Requests(Mutex<BTreeMap<u64, (Instant, LearnerTimes)>>);

impl NodeService {
    /// Returns the overview, if this member leads.
    pub(crate) async fn overview(&self, from: &Identity, request: &[u8]) -> Result<Overview, RpcError> {
        self.member().check_leader().map_err(RpcError::NotLeader)?;
        self.catch_up().await?;
        let registry = self.store().registry();
        let mut requests = self.requests.0.lock();
        requests.retain(|_, (time, _)| time.elapsed() < SILENCE_MAX);
        // The request of a node before 0.4 is empty.
        let mut learners: LearnerTimes = serde_json::from_slice(request).unwrap_or_default();
        learners.retain(|group, _| registry.group(*group).is_some());
        requests.extend(from.node_id().map(|node| (node, (Instant::now(), learners))));
        let has_groups = registry.replication().is_some() || registry.groups().next().is_some();
        if from.node_id().is_some() && !has_groups {
            return Ok(Overview {
                running: requests.keys().copied().collect(),
                ..Overview::default()
            });
        }
        let mut overview = Overview::of(&registry, requests.keys().copied().collect());
        if from.node_id().is_none() {
            let all = registry.associations().map(|state| state.association());
            overview.moves = all
                .filter_map(|row| Some((row.key, row.moving.clone()?)))
                .collect();
            let reports = requests.iter().filter(|(_, (_, learners))| !learners.is_empty());
            overview.learners = reports
                .map(|(node, (_, learners))| (*node, learners.clone()))
                .collect();
        }
        Ok(overview)
    }
}
