//! Overview of the groups, which nodes request twice a second. So the leader knows which ones run.

mod layout;
mod report;
mod requests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use filegrid_common::cluster_version::Level;
use filegrid_common::registry::{AssociationMove, Group, Node, Registry, Replication};
use filegrid_common::rpc::{Destination, Identity, RpcError};
use filegrid_tree::AssociationId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

pub use self::layout::{Improvement, Layout, Overlap, SharedDomain};
pub use self::report::{
    CatchUp, LearnerTimes, NodeReport, Obstacle, ReplicaReport, ServedGroup, Site, StoredCopy,
};
use self::requests::RecentRequests;
use super::{NodeService, member_level};
use crate::raft::Client;

/// Request for the overview as operators get it. It neither counts as a sign of life nor as a report.
pub const READ_OVERVIEW: &[u8] = b"\"read\"";

/// Time for a member to show that it knows groups.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(10);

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
    /// True while a new leader may not have heard of all nodes that run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
    /// Zone and host of each node that has reported them, also if it is down.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sites: BTreeMap<u64, Site>,
    /// Bytes that a new replica may take on each running node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub room_bytes: BTreeMap<u64, u64>,
    /// Bytes of the files and bins of each group that is served.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub group_bytes: BTreeMap<u64, u64>,
    /// Reports about learners by group and node. [`Overview::catch_up`] completes them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub catch_ups: BTreeMap<u64, BTreeMap<u64, CatchUp>>,
    /// Bytes of the largest associations of each group. Only operators get them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub association_bytes: BTreeMap<AssociationId, u64>,
    /// Reports of the replicas on running nodes, by group and node. Only operators get them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub replicas: BTreeMap<u64, BTreeMap<u64, ReplicaReport>>,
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
            ..Self::default()
        }
    }

    /// Returns the number of replicas of a group that are in sync, and whose nodes run.
    #[must_use]
    pub fn living_copies(&self, group: &Group) -> usize {
        let nodes = group.in_sync.keys();
        nodes.filter(|node| self.running.contains(node)).count()
    }

    /// Returns the report of a replica; `None` if its node is down, or it or the leader has version 0.4.
    #[must_use]
    pub fn report_of(&self, group: u64, node: u64) -> Option<&ReplicaReport> {
        self.replicas.get(&group)?.get(&node)
    }

    /// Returns true if the node of a group's primary runs, and has not failed to serve the group.
    #[must_use]
    pub fn has_primary(&self, group: &Group) -> bool {
        let report = self.report_of(group.id, group.primary);
        self.running.contains(&group.primary) && report.is_none_or(|report| report.failure.is_none())
    }

    /// Returns a running node whose replica has all confirmed changes of a group, and is able to serve.
    #[must_use]
    pub fn able_replica(&self, group: &Group) -> Option<u64> {
        let is_able = |node: &u64| {
            let report = self.report_of(group.id, *node);
            self.running.contains(node)
                && report.is_none_or(|report| report.failure.is_none() && !report.is_partial())
        };
        let has_lost = self
            .report_of(group.id, group.primary)
            .is_some_and(|report| report.has_lost);
        let mut in_sync = group.in_sync.keys().copied();
        in_sync
            .find(is_able)
            .filter(|_| group.is_confirmed() && !has_lost)
    }

    /// Returns the running node with the newest complete copy of a group that nobody serves, and that copy.
    #[must_use]
    pub fn newest_copy(&self, group: &Group) -> Option<(u64, StoredCopy)> {
        let copies = group
            .nodes()
            .filter_map(|node| Some((node, self.report_of(group.id, node)?.copy?)));
        let complete = copies.filter(|(_, copy)| copy.is_complete);
        complete.max_by_key(|(node, copy)| (copy.changes, *node == group.primary))
    }

    /// Returns true if the operator removes a node, or has removed it.
    #[must_use]
    pub fn is_leaving(&self, node: u64) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.is_leaving)
    }

    /// Returns true if a node runs, has a relay, and is not drained.
    #[must_use]
    pub fn accepts_replicas(&self, node: u64) -> bool {
        let is_open = |node: &Node| !node.drained && !node.relay.is_empty();
        self.nodes.get(&node).is_some_and(is_open) && self.running.contains(&node)
    }

    /// Returns the progress or the obstacle of a learner.
    #[must_use]
    pub fn catch_up(&self, group: &Group, learner: u64) -> CatchUp {
        if !self.running.contains(&learner) {
            return Obstacle::NodeDown.into();
        }
        if !self.has_primary(group) {
            return Obstacle::NoPrimary.into();
        }
        let reported = self.catch_ups.get(&group.id).and_then(|all| all.get(&learner));
        reported.cloned().unwrap_or_default()
    }

    /// Returns the groups whose copies share a zone or a host although a node elsewhere could take one.
    #[must_use]
    pub fn shared_domains(&self) -> BTreeMap<u64, SharedDomain> {
        let layout = Layout::new(self);
        let shared = |group: &u64| Some((*group, layout.shared_domain(*group)?));
        self.groups.keys().filter_map(shared).collect()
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

/// Requests for the overview that this member has answered.
pub(super) type Requests = Mutex<RecentRequests>;

impl NodeService {
    /// Returns the overview, if this member leads.
    pub(crate) async fn overview(&self, from: &Identity, request: &[u8]) -> Result<Overview, RpcError> {
        self.member().check_leader().map_err(RpcError::NotLeader)?;
        self.catch_up().await?;
        let (registry, term) = (self.store().registry(), self.member().status().term);
        let node = from.node_id().filter(|_| request != READ_OVERVIEW);
        // The request of a node before 0.4 is empty.
        let report = serde_json::from_slice(request).ok();
        let mut requests = self.requests.lock();
        let now = Instant::now();
        requests.advance(term, now);
        if let Some(node) = node {
            requests.note(node, report, now);
        }
        let has_groups = registry.replication().is_some() || registry.groups().next().is_some();
        if node.is_some() && !has_groups {
            return Ok(Overview {
                running: requests.running(),
                ..Overview::default()
            });
        }
        let mut overview = Overview::of(&registry, requests.running());
        requests.complete(&mut overview, node.is_none(), now);
        if node.is_none() {
            let all = registry.associations().map(|state| state.association());
            overview.moves = all
                .filter_map(|row| Some((row.key, row.moving.clone()?)))
                .collect();
        }
        Ok(overview)
    }
}
