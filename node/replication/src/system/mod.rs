//! Everything outside the protocol: clock, threads, disks and network.
//!
//! No other module reaches them. Tests of this crate replace this module by `simulation/system`, with the same items.

pub(crate) mod fs;
mod lane;
mod network;

use std::io;
use std::path::Path;
use std::time::Instant;

use bytes::Bytes;
use filegrid_base::clock;
use filegrid_base::runtime_thread::RuntimeThread;
use filegrid_common::credentials::random_node;
use filegrid_common::tasks;
use tokio::sync::mpsc;
use tokio::task::LocalSet;

pub(crate) use self::lane::{LaneEnd, LaneSocket, spawn_lane};
pub(crate) use self::network::{Incoming, Network};
use crate::replica_tree::ReplicaTree;
use crate::replicator::Replicator;
use crate::rules::Rule;
use crate::{Arrival, ReplicaOptions, placement};

/// Starts the thread that runs all replicas of a node. When it stops, they pass on their roles.
///
/// `connections` are those that primaries open to the relay port of this node.
///
/// # Errors
///
/// A message for the operator.
pub fn start(
    options: ReplicaOptions,
    connections: mpsc::UnboundedReceiver<Arrival>,
) -> Result<RuntimeThread, String> {
    let stored = placement::find_all(&options)?;
    RuntimeThread::start("replication", async move |stop| {
        // The two would take the role from each other for ever, so the one that serves stays.
        if let Some(address) = Network::new(&options).find_running(options.node).await {
            return options.runner.fail(format!(
                "cannot start: another process runs as this node at {address}; one of the two machines is a clone \
                 of the other, so stop that one for good"
            ));
        }
        let run = crate::run(options, stop, stored, connections);
        LocalSet::new().run_until(run).await;
    })
}

pub(crate) fn now() -> Instant {
    clock::monotonic()
}

/// Returns a random number that is not 0.
pub(crate) fn random_id() -> io::Result<u64> {
    random_node().map_err(io::Error::other)
}

/// Returns an ID that the processes and containers of this machine share; empty if the kernel has none.
///
/// Clones of a virtual machine would share `/etc/machine-id`, and containers would not.
pub(crate) fn host_id() -> String {
    let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    boot_id.chars().filter(char::is_ascii_hexdigit).take(16).collect()
}

/// Returns an ID that no other disk has.
pub(crate) fn new_replica_id() -> io::Result<u64> {
    random_id()
}

/// Returns true if the simulation breaks a rule on purpose, to show that it notices.
pub(crate) const fn is_broken(_: Rule) -> bool {
    false
}

/// Returns the payload of a switch. The simulation sends the rows that the learner must have then.
pub(crate) fn expected_rows(_: &Replicator) -> Bytes {
    Bytes::new()
}

/// Returns the check with which the simulation compares a learner with its primary after the switch.
pub(crate) fn prepare_audit(_: &ReplicaTree, _are_staged: bool, _expected: &[u8]) -> fn(&Path) {
    |_| ()
}

/// Lets the simulation delay an operation of a lane, as a disk does.
pub(crate) async fn wait_for_disk() {}

/// Starts work on a thread that may block.
pub(crate) fn spawn_blocking(work: impl FnOnce() + Send + 'static) {
    drop(tasks::spawn_blocking(work));
}

/// Starts work that only asks a filesystem for what it has in memory.
///
/// A stalled disk does not delay that.
pub(crate) fn spawn_inquiry(work: impl FnOnce() + Send + 'static) {
    spawn_blocking(work);
}

/// Runs work on a thread that may block. It continues if the future is dropped.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tasks::spawn_blocking(work).await?
}

/// Passes all items in order to `step`, on one thread that may block, and drops it there.
pub(crate) fn spawn_worker<T: Send + 'static>(
    mut items: mpsc::UnboundedReceiver<T>,
    mut step: impl FnMut(T) + Send + 'static,
) {
    spawn_blocking(move || {
        while let Some(item) = items.blocking_recv() {
            step(item);
        }
    });
}
