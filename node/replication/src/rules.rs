//! Decisions of a primary about its group. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use filegrid_common::registry::{Group, ReplicaCommand};
use filegrid_meta::node_api::{Layout, Overview};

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
    /// 12: a backup replies to a durable write only when that is durable.
    SyncBeforeReply,
    /// 8: a read uses only a confirmation that was sent after its arrival.
    ConfirmAfterArrival,
    /// 15: the journal names each row that a replica writes.
    NameEachRow,
    /// 16: a catch-up from the journal includes the names of the learner.
    NamesOfLearner,
    /// 16: so does a resumed one, and those of the primary.
    NamesOfResumed,
    /// 17: a file counts as changed until it is closed.
    NameOpenFiles,
    /// 18: on a lane, a sync follows the earlier writes of its file.
    SyncCoversWrites,
    /// 19: a primary whose disk does not work gives way.
    GiveWay,
    /// 20: a replica knows which blobs it lacks.
    CountMissingFiles,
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
    /// Time for which its catch-ups have failed without getting further.
    pub blocked: Duration,
    /// True if the clock of its node differs from that of most members.
    pub has_wrong_clock: bool,
    /// True if it lacks no blob that this primary has. A replica of version 0.4 is taken to be whole.
    pub is_whole: bool,
    /// True if it has given way a short time ago.
    pub has_sick_disk: bool,
    /// True if its disk has just stored a probe. Only a primary whose own disk does not work asks for that.
    pub is_probed: bool,
}

/// Everything that a primary decides by.
pub(crate) struct Situation<'a> {
    pub overview: &'a Overview,
    pub group: &'a Group,
    /// True if the primary lacks no blob that another replica could give it.
    pub is_whole: bool,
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

    fn is_whole(&self, node: u64) -> bool {
        self.peers.get(&node).map_or(self.is_whole, |peer| peer.is_whole)
    }

    fn has_sick_disk(&self, node: u64) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.has_sick_disk)
    }

    /// Returns true if a learner is on a node that runs, so that it may be in sync soon.
    pub(crate) fn has_running_learner(&self) -> bool {
        self.group
            .learners
            .iter()
            .any(|node| self.overview.running.contains(node))
    }

    fn is_drained(&self, node: u64) -> bool {
        self.overview.nodes.get(&node).is_some_and(|node| node.drained)
    }

    fn is_leaving(&self, node: u64) -> bool {
        self.overview.is_leaving(node)
    }

    /// Returns true if the replica of a node moves to another node that stays in the cluster.
    fn is_moving_away(&self, node: u64) -> bool {
        let moving = self.group.moving;
        moving.is_some_and(|moving| moving.from == node && !self.is_leaving(moving.to))
    }

    /// Returns the nodes whose replicas are in sync, and are meant to stay.
    fn staying(&self) -> Vec<u64> {
        let in_sync = self.group.in_sync.keys().copied();
        in_sync
            .filter(|node| !self.is_leaving(*node) && !self.is_moving_away(*node))
            .collect()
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

    /// Returns a node whose replica is no longer needed. It is never that of the primary.
    fn surplus(&self) -> Option<u64> {
        let (group, staying) = (self.group, self.staying());
        // A replica that would be dropped may have the last copy of a blob.
        let are_whole = staying.iter().all(|node| self.is_whole(*node));
        let is_complete = are_whole && staying.len() >= self.wanted();
        let redundant = self.redundant().filter(|_| are_whole);
        let is_surplus = |node: &u64| match (group.in_sync.contains_key(node), self.is_leaving(*node)) {
            // After a transfer, the old primary is the quickest way back to two copies.
            (false, true) => is_complete || self.is_away(*node, LEARNER_SILENCE_MAX),
            (true, true) => is_complete,
            _ if *node == group.id => false,
            (false, false) => is_complete || self.has_move_failed(*node),
            (true, false) => redundant == Some(*node),
        };
        self.others().find(is_surplus)
    }

    /// Returns the node of a replica in sync that the group can do without, which may be the primary.
    fn redundant(&self) -> Option<u64> {
        let (group, staying) = (self.group, self.staying());
        let moved = group
            .in_sync
            .keys()
            .copied()
            .find(|node| self.is_moving_away(*node));
        if moved.is_some() {
            return moved.filter(|_| staying.len() >= self.wanted());
        }
        // A new leader may not know the zones yet.
        (staying.len() > self.wanted() && !self.overview.is_partial)
            .then(|| Layout::new(self.overview).least_useful(group, &staying))?
    }

    /// Returns true if a replica moves to a learner that has not got further for too long.
    fn has_move_failed(&self, learner: u64) -> bool {
        let patience = self.missing_max().max(LEARNER_SILENCE_MAX);
        let is_blocked = |peer: &PeerView| peer.contact == Contact::Down && peer.blocked >= patience;
        self.group.moving.is_some_and(|moving| moving.to == learner)
            && self.peers.get(&learner).is_some_and(is_blocked)
    }

    fn missing_max(&self) -> Duration {
        Duration::from_secs(self.overview.replication.unwrap_or_default().replace_after_s)
    }

    /// Returns the node for another replica, if the group lacks one.
    fn new_place(&self) -> Option<u64> {
        let (group, overview) = (self.group, self.overview);
        if !group.has_replica(group.id) && overview.accepts_replicas(group.id) {
            return Some(group.id);
        }
        let (lost, mut kept): (Vec<_>, Vec<_>) = group
            .nodes()
            .partition(|node| self.is_leaving(*node) || self.is_away(*node, self.missing_max()));
        // The two ends of a move are one copy.
        if let Some(moving) = group.moving.filter(|moving| kept.contains(&moving.to)) {
            kept.retain(|node| *node != moving.from);
        }
        // A new leader knows only some of the nodes that could take a replica.
        if kept.len() >= self.wanted() || overview.replication.is_none() || overview.is_partial {
            return None;
        }
        Layout::new(overview).new_place(group, &kept, &lost)
    }

    /// Returns the best replica that can become primary now.
    pub(crate) fn successor(&self) -> Option<u64> {
        self.best_successor(|_| true)
    }

    /// Returns the best of those whose disks work.
    ///
    /// A probe does not try each kind of operation. So one that has given way a short time ago only replaces a primary
    /// that `is_stalled`, or two disks that fail alike would pass the role back and forth.
    pub(crate) fn healthy_successor(&self, is_stalled: bool) -> Option<u64> {
        self.best_successor(|peer| peer.is_probed && (is_stalled || !peer.has_sick_disk))
    }

    fn best_successor(&self, is_fit: impl Fn(&PeerView) -> bool) -> Option<u64> {
        let is_ready = |node: &u64| {
            self.group.in_sync.contains_key(node)
                && self.peers.get(node).is_some_and(&is_fit)
                && matches!(self.contact(*node), Contact::Up | Contact::Current(_))
        };
        let ready = self.others().filter(is_ready);
        ready.min_by_key(|node| {
            (
                self.is_drained(*node),
                self.has_sick_disk(*node),
                !self.is_whole(*node),
                *node != self.group.id,
                self.is_moving_away(*node),
            )
        })
    }

    /// Returns true if the primary should move.
    ///
    /// Its node is drained, its replica is to be dropped, or the creator of the group is back. In the last two cases
    /// the successor must have been current for `return_delay`, and have the right time: other nodes would refuse
    /// its tokens. A planned change also waits for a successor that is whole, and whose disk is not sick.
    pub(crate) fn should_transfer(&self, return_delay: Duration) -> bool {
        let is_fit =
            |node: &u64| !self.is_drained(*node) && self.is_whole(*node) && !self.has_sick_disk(*node);
        let Some(successor) = self.successor().filter(is_fit) else {
            return false;
        };
        let is_steady = |peer: &PeerView| {
            matches!(peer.contact, Contact::Current(_)) && peer.age >= return_delay && !peer.has_wrong_clock
        };
        let is_steady = self.peers.get(&successor).is_some_and(is_steady);
        let is_better = successor == self.group.id || self.redundant() == Some(self.group.primary);
        self.is_drained(self.group.primary) || (is_better && is_steady)
    }
}

#[cfg(test)]
mod tests;
