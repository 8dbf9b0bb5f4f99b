//! Groups: the data of a node, with its replicas on other nodes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// ID of a replica that any disk of its node may claim, after [`GroupChange::ForcePrimary`].
pub const ANY_REPLICA: u64 = 0;

/// Versions of one life of a cluster. After a restore, a group continues in the next range.
pub(super) const VERSIONS_PER_RESTORE: u64 = 1 << 32;

/// Settings of replication. They exist once the operator has enabled groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replication {
    /// Number of replicas of each group.
    pub replicas: u8,
    /// Time after which a missing replica is replaced, in seconds.
    pub replace_after_s: u64,
    /// Number of replicas that must have a change before a client gets its reply.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub min_in_sync: u8,
}

fn one() -> u8 {
    1
}

fn is_zero(count: &u32) -> bool {
    *count == 0
}

fn is_one(count: &u8) -> bool {
    *count == 1
}

impl Default for Replication {
    fn default() -> Self {
        Self {
            replicas: 2,
            replace_after_s: 600,
            min_in_sync: 1,
        }
    }
}

/// Configuration of a group: the logs, tree and blobs that one node has created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// ID of the node that has created it. It stays the home node of its associations.
    pub id: u64,
    /// Rises with each change.
    pub version: u64,
    /// Version at which the primary became primary.
    pub epoch: u64,
    /// Node of the primary.
    pub primary: u64,
    /// Nonce of the start that has the epoch; 0 until the primary has claimed it.
    pub start: u64,
    /// Replicas that have every confirmed change: the ID of each by its node.
    pub in_sync: BTreeMap<u64, u64>,
    /// Nodes of the replicas that must catch up.
    pub learners: BTreeSet<u64>,
    /// Number of replicas that the operator has chosen for this group; `None` for that of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u8>,
    /// True from a forced primary, which may lack changes, until a replica has caught up.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_forced: bool,
    /// Number of forced primaries that may have lacked confirmed changes.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub losses: u32,
    /// Nodes that have reported since a restore. The row may be old until all replicas have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reported: Option<BTreeSet<u64>>,
    /// Replica that moves to another node. It is dropped once the group has its copies without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving: Option<ReplicaMove>,
}

/// Move of a replica from one node to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaMove {
    /// Node that loses its replica.
    pub from: u64,
    /// Node that gets one.
    pub to: u64,
}

impl Group {
    /// Returns the nodes of all replicas.
    pub fn nodes(&self) -> impl Iterator<Item = u64> {
        self.in_sync.keys().chain(&self.learners).copied()
    }

    /// Returns true if a node has a replica.
    #[must_use]
    pub fn has_replica(&self, node: u64) -> bool {
        self.in_sync.contains_key(&node) || self.learners.contains(&node)
    }

    /// Returns true if only the node that has created the group has a replica.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.nodes().all(|node| node == self.id)
    }

    /// Returns the number of replicas that the group should have in a cluster with these settings.
    #[must_use]
    pub fn wanted(&self, settings: Option<Replication>) -> u8 {
        self.replicas
            .unwrap_or_else(|| settings.unwrap_or_default().replicas)
    }

    /// Returns true if the operator has left it fewer replicas than the settings demand.
    #[must_use]
    pub fn is_reduced(&self, settings: Option<Replication>) -> bool {
        self.wanted(settings) < settings.unwrap_or_default().replicas
    }

    /// Returns true if nodes may obey the row: it is not that of a restored cluster.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        self.reported.is_none()
    }

    /// Returns the number of restores of the cluster that the group has gone through.
    #[must_use]
    pub fn restores(&self) -> u64 {
        self.version / VERSIONS_PER_RESTORE + u64::from(!self.is_confirmed())
    }

    /// Returns the row as a cluster has it that was restored, or has imported it from a node.
    #[must_use]
    pub fn unconfirmed(self) -> Self {
        Self {
            reported: Some(BTreeSet::new()),
            ..self
        }
    }

    /// Returns true if the replica with an ID on a node may become primary.
    ///
    /// A new `DATA` may take the place of the only replica. Otherwise the operator must decide: the empty replica
    /// would replace the files of learners, or those on a disk of `more_data` that is only unmounted.
    #[must_use]
    pub fn may_lead(&self, node: u64, replica: u64) -> bool {
        let is_accepted = |id: &u64| *id == replica || *id == ANY_REPLICA || self.is_alone();
        self.is_confirmed() && self.in_sync.get(&node).is_some_and(is_accepted)
    }

    /// Returns true if the cluster may admit the start with a nonce under the ID of the group.
    #[must_use]
    pub fn admits(&self, nonce: u64) -> bool {
        self.start == nonce || self.in_sync.keys().all(|node| *node == self.id)
    }
}

/// Change of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupChange {
    /// Command of the replica on a node. It is refused unless the group has the version.
    Replica {
        /// Node that sends it.
        node: u64,
        /// Version that the replica knows; 0 if there is no group yet.
        version: u64,
        /// The command.
        command: ReplicaCommand,
    },
    /// Gives the group one more replica.
    AddReplica(u64),
    /// Gives the group one replica less.
    RemoveReplica(u64),
    /// Adds a replica, and lets the primary drop another one later. The wanted number stays.
    MoveReplica(ReplicaMove),
    /// Makes the replica of a node the primary and the only one in sync, whatever it lacks.
    ForcePrimary(u64),
}

/// Command that a replica sends for its group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaCommand {
    /// Makes the sender primary in a new epoch. Creates the sender's own group if it is missing.
    BecomePrimary {
        /// ID of the replica.
        replica: u64,
        /// Nonce of the start that gets the epoch.
        start: u64,
    },
    /// Makes another replica primary.
    TransferPrimary {
        /// Its node.
        to: u64,
        /// True if the sender has lost changes, and becomes a learner.
        has_lost: bool,
    },
    /// Promotes a learner.
    AddInSync {
        /// Its node.
        node: u64,
        /// Its ID.
        replica: u64,
    },
    /// Makes the replicas of these nodes learners. Always raises the version, which withdraws a promotion.
    RemoveInSync(Vec<u64>),
    /// Places a new replica on a node.
    AddLearner(u64),
    /// Removes the replica of a node, whether it is in sync or not.
    Drop(u64),
    /// Reports the stored configuration, or none, to a restored cluster. Any version is accepted.
    Report(Option<Box<Group>>),
}
