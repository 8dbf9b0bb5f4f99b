//! Clock, threads, disks and network of the simulated process that is running.
//!
//! The real module documents each item.

mod disk;
pub(crate) mod fs;
mod lane;
mod network;

use std::io;
use std::time::{Duration, Instant};

use filegrid_base::clock;
use tokio::sync::mpsc;
use tokio::task::spawn_local;

pub(crate) use self::disk::{Health, Sickness, local_disk};
pub(crate) use self::lane::{LaneEnd, LaneSocket, spawn_lane};
pub(crate) use self::network::{Incoming, Network};
pub(crate) use super::audit::{expected_rows, prepare_audit};
use crate::rules::Rule;
use crate::simulation::world::{Mistake, below, delay, makes, world};

pub(crate) fn host_id() -> String {
    String::new()
}

pub(crate) fn now() -> Instant {
    let lost_time = world().here().map(|machine| machine.lost_time.get());
    clock::monotonic() - lost_time.unwrap_or_default()
}

#[allow(clippy::unnecessary_wraps, reason = "the real function can fail")]
pub(crate) fn random_id() -> io::Result<u64> {
    Ok(1 + below(u64::MAX - 1))
}

pub(crate) fn new_replica_id() -> io::Result<u64> {
    if makes(Mistake::KeepReplicaId) {
        Ok(7)
    } else {
        random_id()
    }
}

pub(crate) fn is_broken(rule: Rule) -> bool {
    makes(Mistake::Break(rule))
}

/// Waits as a thread does for the disk. Work on other threads overtakes meanwhile.
pub(crate) async fn wait_for_disk() {
    wait_for_thread().await;
    let health = world().here().map(|machine| machine.health.clone());
    health.unwrap_or_default().wait(true).await;
}

async fn wait_for_thread() {
    delay(3 + world().here().map_or(0, |machine| machine.slowness_ms.get())).await;
    while world().here().is_some_and(|machine| machine.is_stalled.get()) {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

pub(crate) fn spawn_blocking(work: impl FnOnce() + 'static) {
    spawn_local(async {
        wait_for_disk().await;
        work();
    });
}

pub(crate) fn spawn_inquiry(work: impl FnOnce() + 'static) {
    spawn_local(async {
        wait_for_thread().await;
        work();
    });
}

pub(crate) async fn blocking<T: 'static>(work: impl FnOnce() -> io::Result<T> + 'static) -> io::Result<T> {
    let done = spawn_local(async {
        wait_for_disk().await;
        work()
    });
    done.await?
}

pub(crate) fn spawn_worker<T: 'static>(
    mut items: mpsc::UnboundedReceiver<T>,
    mut step: impl FnMut(T) + 'static,
) {
    spawn_local(async move {
        while let Some(item) = items.recv().await {
            wait_for_disk().await;
            step(item);
        }
    });
}
