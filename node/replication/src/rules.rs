//! Decisions of a primary about its group. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use filegrid_common::registry::{Group, ReplicaCommand};
use filegrid_meta::node_api::Overview;

use crate::limits::LEARNER_SILENCE_MAX;
use crate::system::is_broken;

/// Rule that the simulation can break. `docs/reasons/replication.md` has the numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    /// 4: only a replica in sync may become primary.
    OnlyInSyncLeads,
    /// 6: the store waits for a lost backup until the cluster has removed it.
    WaitForRemoval,
    /// 6: the same for a learner whose promotion was requested.
    WaitForPromoted,
    /// 11: a learner is promoted only after its catch-up.
    CatchUpFirst,
}

/// Connection of the primary to another replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Contact {
    Down,
    /// The replica replies to heartbeats, and may be catching up.
    Up,
    /// The replica with this ID executes every operation.
    Current(u64),
    /// The connection has failed, and the replica may be in sync. The store waits.
    Broken,
}

/// Another replica as the primary sees it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PeerView {
    pub contact: Contact,
    /// Time since it has become or ceased to be current, or since the epoch has begun.
    pub age: Duration,
    /// True if the clock of its node differs from that of most members.
    pub has_wrong_clock: bool,
}

/// Everything that a primary decides by.
pub(crate) struct Situation<'a> {
    pub overview: &'a Overview,
    pub group: &'a Group,
    pub peers: BTreeMap<u64, PeerView>,
}

/// Returns true if the store may continue without a replica whose link has ended.
///
/// `promoted_at` is the last version for which its promotion was requested. That request may succeed as long as the
/// group has this version.
pub(crate) fn may_release(group: &Group, node: u64, promoted_at: Option<u64>) -> bool {
    if is_broken(Rule::WaitForRemoval)
        || (is_broken(Rule::WaitForPromoted) && !group.in_sync.contains_key(&node))
    {
        return true;
    }
    promoted_at.is_none_or(|version| group.version > version && !group.in_sync.contains_key(&node))
}

impl Situation<'_> {
    fn contact(&self, node: u64) -> Contact {
        self.peers.get(&node).map_or(Contact::Down, |peer| peer.contact)
    }

    fn others(&self) -> impl Iterator<Item = u64> {
        self.group.nodes().filter(|node| *node != self.group.primary)
    }

    fn is_away(&self, node: u64, time: Duration) -> bool {
        let peer = self.peers.get(&node);
        peer.is_some_and(|peer| peer.contact == Contact::Down && peer.age >= time)
    }

    fn is_drained(&self, node: u64) -> bool {
        self.overview.nodes.get(&node).is_some_and(|node| node.drained)
    }

    fn is_leaving(&self, node: u64) -> bool {
        self.overview.nodes.get(&node).is_some_and(|node| node.is_leaving)
    }

    /// Returns the removal of the replicas that a recovery waits for.
    ///
    /// Others stay in sync, in case it fails.
    pub(crate) fn command_during_recovery(&self) -> Option<ReplicaCommand> {
        let broken: Vec<_> = self
            .others()
            .filter(|node| self.contact(*node) == Contact::Broken)
            .collect();
        (!broken.is_empty()).then_some(ReplicaCommand::RemoveInSync(broken))
    }

    /// Returns the next change of the configuration, for a primary whose logs are recovered.
    pub(crate) fn next_command(&self) -> Option<ReplicaCommand> {
        let is_behind = |node: &u64| match self.contact(*node) {
            Contact::Broken => true,
            Contact::Down | Contact::Up => self.group.in_sync.contains_key(node),
            Contact::Current(_) => false,
        };
        let behind: Vec<_> = self.others().filter(is_behind).collect();
        if !behind.is_empty() {
            return Some(ReplicaCommand::RemoveInSync(behind));
        }
        let promotion = self
            .group
            .learners
            .iter()
            .find_map(|&node| match self.contact(node) {
                Contact::Current(replica) => Some(ReplicaCommand::AddInSync { node, replica }),
                Contact::Down | Contact::Up | Contact::Broken => None,
            });
        promotion
            .or_else(|| self.surplus().map(ReplicaCommand::Drop))
            .or_else(|| self.new_place().map(ReplicaCommand::AddLearner))
    }

    fn wanted(&self) -> usize {
        self.group.wanted(self.overview.replication).into()
    }

    /// Returns a node whose replica is no longer needed.
    fn surplus(&self) -> Option<u64> {
        let group = self.group;
        let staying = group
            .in_sync
            .keys()
            .filter(|node| !self.is_leaving(**node))
            .count();
        let is_surplus = |node: &u64| match (group.in_sync.contains_key(node), self.is_leaving(*node)) {
            // After a transfer, the old primary is the quickest way back to two copies.
            (false, true) => staying >= self.wanted() || self.is_away(*node, LEARNER_SILENCE_MAX),
            (true, true) => staying >= self.wanted(),
            _ if *node == group.id => false,
            (false, false) => staying >= self.wanted(),
            (true, false) => staying > self.wanted(),
        };
        self.others().find(is_surplus)
    }

    /// Returns the node for another replica, if the group lacks one.
    fn new_place(&self) -> Option<u64> {
        let (group, overview) = (self.group, self.overview);
        let is_free = |id: u64| {
            let accepts = overview
                .nodes
                .get(&id)
                .is_some_and(|node| !node.drained && !node.relay.is_empty());
            accepts && overview.running.contains(&id) && !group.has_replica(id)
        };
        if is_free(group.id) {
            return Some(group.id);
        }
        let missing_max = Duration::from_secs(overview.replication?.replace_after_s);
        let is_lost = |node| self.is_away(node, missing_max);
        if group
            .nodes()
            .filter(|node| !self.is_leaving(*node) && !is_lost(*node))
            .count()
            >= self.wanted()
        {
            return None;
        }
        let load = |node| {
            overview
                .groups
                .values()
                .filter(|group| group.has_replica(node))
                .count()
        };
        // Primaries that choose at the same moment take different nodes: each the next one after its group.
        let free = overview.nodes.keys().copied().filter(|node| is_free(*node));
        free.min_by_key(|node| (load(*node), node.wrapping_sub(group.id)))
    }

    /// Returns the best replica that can become primary now.
    pub(crate) fn successor(&self) -> Option<u64> {
        let is_ready = |node: &u64| {
            self.group.in_sync.contains_key(node)
                && matches!(self.contact(*node), Contact::Up | Contact::Current(_))
        };
        let ready = self.others().filter(is_ready);
        ready.min_by_key(|node| (self.is_drained(*node), *node != self.group.id))
    }

    /// Returns true if the primary should move: its node is drained, or the creator of the group is back.
    ///
    /// That one needs no relay for its own clients. It must have been current for `return_delay`, and have the
    /// right time: other nodes would refuse its tokens.
    pub(crate) fn should_transfer(&self, return_delay: Duration) -> bool {
        let Some(successor) = self.successor().filter(|node| !self.is_drained(*node)) else {
            return false;
        };
        let is_steady = |peer: &PeerView| {
            matches!(peer.contact, Contact::Current(_)) && peer.age >= return_delay && !peer.has_wrong_clock
        };
        let is_steady = self.peers.get(&successor).is_some_and(is_steady);
        self.is_drained(self.group.primary) || (successor == self.group.id && is_steady)
    }
}
