//! A primary compares its position with those of its backups, so that the newest replica continues.

use filegrid_store::ReplicaPosition;

use super::{Claim, Lead};
use crate::limits::{
    FAILED_START_PAUSE, HAND_OVER_TIMEOUT, POSITION_STANDBY_DELAY, POSITION_TIMEOUT, RUNNING_POSITION_TIMEOUT,
};
use crate::position::read_position;
use crate::system::blocking;
use crate::{since, system};

impl Lead {
    /// Waits for the positions of the backups, and returns the node of one that is ahead.
    ///
    /// Its surplus may be unconfirmed, but letting it take over loses nothing.
    pub(super) async fn find_newer_backup(&self) -> Option<u64> {
        let (shared, begun, directory) = (&self.replica.shared, system::now(), self.replica.directory());
        let own = blocking(move || read_position(&directory)).await.ok()??;
        let mut needs_standby = self.replica.is_own();
        while !shared.stop.is_stopped() {
            let (group, overview) = (self.configuration()?, shared.cluster.overview()?);
            let mut is_complete = true;
            for (node, id) in group.in_sync.iter().filter(|(node, _)| **node != group.primary) {
                match self.greeting_of(*node) {
                    Some((replica, Some(theirs)))
                        if replica == *id && theirs.is_ahead_of(&own) && !own.is_ahead_of(&theirs) =>
                    {
                        return Some(*node);
                    }
                    Some(_) => {}
                    None if self.claim == Claim::Failover(*node) => {}
                    None if self.claim != Claim::Restart => is_complete &= since(begun) >= HAND_OVER_TIMEOUT,
                    None if overview.running.contains(node) => {
                        is_complete &= since(begun) >= RUNNING_POSITION_TIMEOUT
                    }
                    None => is_complete &= since(begun) >= POSITION_TIMEOUT,
                }
            }
            if is_complete {
                break;
            }
            // After a power cut the other node waits for this one too, and only a front accepts its connections.
            if since(begun) >= POSITION_STANDBY_DELAY && std::mem::take(&mut needs_standby) {
                shared.runner().stand_by().await;
            }
            shared.cluster.tick().await;
        }
        None
    }

    /// Returns the ID and position with which the replica on a node has last connected.
    fn greeting_of(&self, node: u64) -> Option<(u64, Option<ReplicaPosition>)> {
        self.peers.borrow().get(&node)?.0.greeted.borrow().clone()
    }

    /// Chooses a backup that may have what this start has lost, whose logs have ended at `recovered`.
    ///
    /// Returns true if no backup has more. The primary then keeps its role, since a transfer would make the newest
    /// replica a learner. Its heartbeats keep the others from claiming the role until the next start.
    pub(super) async fn await_better_backup(&self, recovered: Vec<u64>) -> bool {
        let (shared, begun, directory) = (&self.replica.shared, system::now(), self.replica.directory());
        let own = blocking(move || read_position(&directory))
            .await
            .unwrap_or_default();
        let own = own.filter(|_| !recovered.is_empty()).map(|own| ReplicaPosition {
            sequences: recovered,
            ..own
        });
        // Only a greeting contains the position.
        self.is_comparing.set(true);
        for (node, (_, task)) in self.peers.take() {
            task.abort();
            self.replicator.release(node);
        }
        if self.replica.is_own() {
            shared.runner().stand_by().await;
        }
        let mut is_newest = false;
        while let Some(group) = self.configuration()
            && since(begun) < FAILED_START_PAUSE
            && !shared.stop.is_stopped()
            && !self.is_deposed.get()
        {
            is_newest = true;
            for (node, id) in group.in_sync.iter().filter(|(node, _)| **node != group.primary) {
                let greeting = self.greeting_of(*node);
                is_newest &= greeting.is_some();
                let may_have_more = |(replica, theirs): (u64, Option<ReplicaPosition>)| {
                    replica == *id
                        && theirs
                            .zip(own.as_ref())
                            .is_none_or(|(theirs, own)| theirs.is_ahead_of(own))
                };
                if greeting.is_some_and(may_have_more) {
                    self.chosen_successor.set(Some(*node));
                    return false;
                }
            }
            self.replica
                .condition
                .update(|report| report.has_lost |= is_newest);
            shared.cluster.tick().await;
        }
        is_newest
    }
}
