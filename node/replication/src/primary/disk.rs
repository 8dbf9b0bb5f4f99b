//! A primary keeps its role only while its disk works, or while no backup has a better one.
//!
//! A primary with a sick disk asks its backups to store probes, and passes the role to one that stores three in a row,
//! each within a second. Simply ending its heartbeats would need no question, but equally slow replicas would then take
//! the role from each other for ever. The primary ends its epoch before the transfer, so if that request is lost, a
//! failover follows.

use std::convert::Infallible;
use std::time::Duration;

use filegrid_base::metrics::ReplicaFault;
use tokio::time::{sleep, timeout};

use super::Lead;
use crate::disk_watch::{DiskFault, Operation, Subject};
use crate::limits::{DISK_PROBE_DELAY, DISK_SLOW_WAIT, DOUBTFUL_REMOVAL_DELAY, TICK, TRANSFER_TIMEOUT};
use crate::rules::Rule;
use crate::system::{blocking, is_broken};
use crate::{placement, since, system};

impl Lead {
    /// Watches the disk, and gives way if it does not work. Nothing here waits for the disk.
    pub(super) async fn watch_disk(&self) -> Infallible {
        let (replica, mut observed) = (&self.replica, system::now());
        let name = format!("{:016x}", replica.group);
        while !self.is_deposed.get() {
            sleep(TICK).await;
            let elapsed = since(std::mem::replace(&mut observed, system::now()));
            self.judge.borrow_mut().observe(&self.replicator.disk, elapsed);
            let (fault, waited) = (self.judge.borrow().fault(), self.judge.borrow().waited());
            if waited >= DISK_SLOW_WAIT {
                self.replicator.excuse_backups();
            }
            replica.condition.set_fault(fault.is_some());
            match (self.has_disk_fault.replace(fault.is_some()), &fault) {
                (false, Some(cause)) => {
                    tracing::error!(group = name, %cause, "the disk of a primary does not work")
                }
                (true, None) => tracing::info!(group = name, "the disk of a primary works again"),
                (false, None) | (true, Some(_)) => {}
            }
            if self.is_replaced() {
                self.is_deposed.set(true);
                self.end();
            } else if let Some(cause) = fault
                && let Some(node) = self.healthy_backup(&cause)
            {
                self.give_way(node, &cause).await;
            }
        }
        // The node learns of the new primary from its registry, which it cannot store.
        let is_stalled = self.judge.borrow().fault() == Some(DiskFault::Stalled);
        let is_stranded = is_stalled && replica.directory().starts_with(&replica.shared.options.data);
        let _stranded = is_stranded.then(|| ReplicaFault::Stranded.raise());
        std::future::pending().await
    }

    /// Returns true if a later epoch has begun. The replica may be unable to store that configuration.
    fn is_replaced(&self) -> bool {
        let rows = self.replica.shared.cluster.overview().zip(self.configuration());
        rows.is_some_and(|(overview, own)| {
            let row = overview.groups.get(&own.id);
            row.is_some_and(|row| row.is_confirmed() && row.epoch > own.epoch && row.primary != own.primary)
        })
    }

    /// Returns the node of a backup whose disk has just stored a probe, if the role can move now.
    fn healthy_backup(&self, fault: &DiskFault) -> Option<u64> {
        let may_move = self.replica.shared.cluster.is_reachable() && !is_broken(Rule::GiveWay);
        self.decide(|now| {
            now.healthy_successor(*fault == DiskFault::Stalled)
                .filter(|_| may_move)
        })?
    }

    /// Ends the epoch first, since the successor waits for no lease.
    ///
    /// If the transfer fails, a failover follows.
    async fn give_way(&self, node: u64, cause: &DiskFault) {
        let group = format!("{:016x}", self.replica.group);
        tracing::info!(group, node = format!("{node:016x}"), %cause, "giving way to a backup");
        self.replica.condition.note_given_way();
        self.chosen_successor.set(Some(node));
        self.has_given_way.set(true);
        self.is_deposed.set(true);
        self.end();
        let _ = timeout(TRANSFER_TIMEOUT, self.transfer(false)).await;
    }

    /// Probes the disk while other operations take long, and during a long start, which nobody watches.
    pub(super) async fn keep_probing(&self) -> Infallible {
        loop {
            sleep(DISK_PROBE_DELAY / 3).await;
            let is_due = self.judge.borrow_mut().take_probe_request()
                || (!self.is_serving.get() && since(self.begun) >= DISK_PROBE_DELAY);
            if is_due && !self.peers.borrow().is_empty() {
                self.probe().await;
            }
        }
    }

    /// Returns true if the disk stores a file, or is only full.
    async fn probe(&self) -> bool {
        let (directory, group) = (self.replica.directory(), self.replica.group);
        let probe = blocking(move || placement::check(&directory, group));
        let probed = self
            .replicator
            .disk
            .run((Operation::Probe, Subject::default()), probe);
        probed.await.is_ok()
    }

    /// Returns true if this primary may remove the replicas on some nodes.
    ///
    /// They may be the ones that could serve.
    pub(super) async fn may_remove(&self, nodes: &[u64]) -> bool {
        let cluster = &self.replica.shared.cluster;
        if !cluster.is_reachable() || !self.probe().await || self.replicator.disk.has_failed_log() {
            return false;
        }
        // A disk that fails only some operations is better than no primary, so a backup gets just one chance.
        let (overview, peers) = (cluster.overview().unwrap_or_default(), self.peers.borrow());
        let may_take_over = |node: &u64| {
            let lost = peers.get(node).and_then(|(peer, _)| peer.broken_for());
            overview.running.contains(node) && lost.is_some_and(|time| time < DOUBTFUL_REMOVAL_DELAY)
        };
        let mut judge = self.judge.borrow_mut();
        judge.observe(&self.replicator.disk, Duration::ZERO);
        !judge.has_doubt() || !nodes.iter().any(may_take_over)
    }
}
