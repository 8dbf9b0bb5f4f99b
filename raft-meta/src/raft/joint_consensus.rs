//! Makes each change of the voters pass through a joint configuration.
//!
//! openraft's own type adds or removes one voter in a single entry. With this type, a leader writes the same entries as
//! a leader with openraft 0.9, so the safety of a change that the other version continues rests on one algorithm.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt;
use std::ops::Deref;

use openraft::errors::MembershipError;
use openraft::membership::{NodeRef, RaftMembership, RaftMembershipEdit};
use openraft::{ChangeMembers, Membership};

use super::type_config::MemberAddress;

type Majorities = Membership<u64, MemberAddress>;

/// The voters and learners of the cluster, with their addresses.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Members(Majorities);

impl Members {
    /// Returns `None` if `nodes` lacks a voter.
    pub(crate) fn new(
        configurations: Vec<BTreeSet<u64>>,
        nodes: BTreeMap<u64, MemberAddress>,
    ) -> Option<Self> {
        Membership::new(configurations, nodes).ok().map(Self)
    }
}

impl From<BTreeMap<u64, MemberAddress>> for Members {
    fn from(voters: BTreeMap<u64, MemberAddress>) -> Self {
        Self(voters.into())
    }
}

impl Deref for Members {
    type Target = Majorities;

    fn deref(&self) -> &Majorities {
        &self.0
    }
}

impl fmt::Display for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl RaftMembership for Members {
    type NodeId = u64;
    type Node = MemberAddress;
    type QuorumSet = <Majorities as RaftMembership>::QuorumSet;
    type Iter = <Majorities as RaftMembership>::Iter;

    fn supports_direct_transition_to(&self, next: &Self) -> bool {
        let current = self.get_joint_config();
        next.get_joint_config()
            .iter()
            .any(|voters| current.contains(voters))
    }

    /// Joins only the newest voters with the goal.
    ///
    /// openraft's own type would extend a joint configuration to three.
    fn joint_with(&self, goal: &Self) -> Self {
        let newest = self.get_joint_config().last();
        let configurations = newest.into_iter().chain(goal.get_joint_config());
        let voters = self
            .nodes()
            .filter(|(id, _)| newest.is_some_and(|voters| voters.contains(id)));
        let nodes = voters.chain(goal.nodes()).map(|(id, node)| (*id, node.clone()));
        let joint = Self::new(configurations.cloned().collect(), nodes.collect());
        // Not reached, since openraft checks that each voter of the goal has a node.
        joint.unwrap_or_else(|| Self(self.0.joint_with(&goal.0)))
    }

    fn read_quorum_set(&self) -> Self::QuorumSet {
        self.0.read_quorum_set()
    }

    fn write_quorum_set(&self) -> Self::QuorumSet {
        self.0.write_quorum_set()
    }

    fn get_node(&self, id: &u64) -> Option<NodeRef<'_, MemberAddress>> {
        RaftMembership::get_node(&self.0, id)
    }

    fn node_ids(&self) -> Self::Iter {
        self.0.node_ids()
    }
}

impl RaftMembershipEdit<Members> for ChangeMembers<u64, MemberAddress> {
    type Error = Infallible;

    fn apply(
        self,
        members: &Members,
        is_retained: bool,
    ) -> Result<Members, MembershipError<u64, Infallible>> {
        self.apply(&members.0, is_retained).map(Members)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(configurations: &[&[u64]]) -> Members {
        let voters = configurations.iter().map(|ids| ids.iter().copied().collect());
        let nodes = configurations
            .concat()
            .into_iter()
            .map(|id| (id, MemberAddress::default()));
        Members::new(voters.collect(), nodes.collect()).unwrap()
    }

    #[test]
    fn a_change_during_a_joint_configuration_drops_the_oldest_voters() {
        let current = members(&[&[1, 2, 3], &[2, 3]]);
        let goal = members(&[&[2, 3, 4]]);
        assert!(!current.supports_direct_transition_to(&goal));
        let joint = current.joint_with(&goal);
        assert_eq!(joint, members(&[&[2, 3], &[2, 3, 4]]));
        assert!(joint.supports_direct_transition_to(&goal));
    }
}
