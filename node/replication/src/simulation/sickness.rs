//! Faults of disks that hang, are slow, fail one kind of operation, or lack files.
//!
//! Each is judged by the replies that clients get.

use std::time::{Duration, Instant};

use filegrid_base::clock;
use filegrid_store::disk::Disk as _;
use filegrid_store::disk::sim::Faults;
use tokio::task::spawn_local;

use super::clients::serving_nodes;
use super::damage::large_blobs_on;
use super::faults::ANSWER_MAX;
use super::run::{Run, Verdict};
use super::system::{Sickness, fs};
use super::world::{GROUP, NODES, below, choose, healthy, world};
use crate::disk_watch::Operation;

/// Time in which clients must succeed again, while a healthy and complete replica is in sync.
const SICK_ANSWER_MAX: Duration = Duration::from_secs(30);
pub(super) const NOT_SERVED: &str = "clients have not succeeded again";
pub(super) const UNREADABLE: &str = "a primary lacks files that its predecessor has";
pub(super) const GIVING_WAY: &str = "giving way to a backup";

impl Run {
    /// Returns true if requests of each kind have succeeded since a time, as far as `min_in_sync` permits.
    fn has_served_since(&self, begun: Instant) -> bool {
        let takes_uploads = self.settings.replicas > self.settings.min_in_sync;
        let uploaded = self.clients.uploaded.iter().filter(|_| takes_uploads);
        uploaded
            .chain([&self.clients.answered])
            .all(|time| time.get() >= Some(begun))
    }

    pub(super) async fn sicken(&mut self, node: u64) -> Verdict {
        let (world, failing) = (
            world(),
            choose(&[
                Operation::CreateDirectory,
                Operation::CreateFile,
                Operation::Write,
                Operation::Sync,
            ]),
        );
        let kinds = [
            Sickness::Frozen,
            Sickness::Hung,
            Sickness::Slow(choose(&[300, 20_000])),
            Sickness::FailsOnBlobs(failing),
            Sickness::Fails(failing),
        ];
        // A replica that has given way a short time ago is no healthy successor for a disk that still does something.
        let sickness = choose(
            &kinds[..if world.trace.count(GIVING_WAY) > 0 {
                3
            } else {
                kinds.len()
            }],
        );
        world.trace.add(format_args!("{sickness:?} of {node}"));
        world.machine(node).health.set(Some(sickness));
        self.pass(Duration::from_millis(200)).await;
        let begun = clock::monotonic();
        self.wait_for_answers(NOT_SERVED, SICK_ANSWER_MAX, |run| run.has_served_since(begun))
            .await?;
        self.pass(Duration::from_millis(below(8000))).await;
        Ok(())
    }

    /// Fails some single flushes of large blobs. With pictures, about half of them are early flushes.
    pub(super) async fn fail_flushes(&mut self, node: u64) -> Verdict {
        let world = world();
        let health = &world.machine(node).health;
        for _ in 0..3 {
            world.trace.add(format_args!("FailedFlush of {node}"));
            health.set(Some(Sickness::FailsOneFlush));
            self.wait("no blob was flushed", SICK_ANSWER_MAX, |_| !health.is_sick())
                .await?;
            // A backup needs a catch-up, and its pauses grow while those fail.
            let is_in_sync = |run: &Self| run.group().in_sync.contains_key(&node);
            self.pass(Duration::from_millis(500)).await;
            self.wait("a replica has not returned", SICK_ANSWER_MAX, is_in_sync)
                .await?;
        }
        Ok(())
    }

    /// Makes all disks equally slow. No replica is then better than another.
    pub(super) async fn sicken_all(&mut self) -> Verdict {
        let (world, before) = (world(), self.group());
        let sickness = choose(&[Sickness::Frozen, Sickness::Slow(2000), Sickness::Slow(12_000)]);
        // The creator of the group may be about to get its role back.
        let is_settled = before.primary == GROUP || !before.has_replica(GROUP);
        world.trace.add(format_args!("{sickness:?} of all nodes"));
        for sickness in [Some(sickness), None] {
            NODES
                .iter()
                .for_each(|node| world.machine(*node).health.set(sickness));
            self.pass(Duration::from_secs(if sickness.is_some() { 25 } else { 2 }))
                .await;
        }
        match self.group() {
            after if is_settled && after != before => {
                Err(format!("equally slow disks have caused a change: {after:?}"))
            }
            _ => Ok(()),
        }
    }

    /// Fails an operation of a primary again and again, while it waits for a backup that it cannot reach.
    pub(super) async fn break_disk_and_link(&mut self) -> Verdict {
        let (primary, backup, world) = (self.group().primary, self.backup(), world());
        world.trace.add(format_args!("DeadDisk of {primary}"));
        world
            .cuts
            .borrow_mut()
            .extend([(primary, backup), (backup, primary)]);
        self.pass(Duration::from_secs(1)).await;
        let begun = clock::monotonic();
        let fail_again = || {
            let (fail_at, storage) = (Some(1), world.machine(primary).storage.borrow());
            storage.disk.set_faults(Faults { fail_at, ..healthy() });
        };
        self.wait(
            "no backup has replaced a primary with a dead disk",
            ANSWER_MAX,
            |run| {
                fail_again();
                run.clients.answered.get() >= Some(begun)
            },
        )
        .await?;
        let patience = SICK_ANSWER_MAX.saturating_sub(clock::monotonic() - begun);
        self.wait(NOT_SERVED, patience, |run| {
            fail_again();
            run.has_served_since(begun)
        })
        .await
    }

    /// Removes large blobs of a node while it is off, as a check of its filesystem may.
    pub(super) async fn lose_files(&mut self, node: u64) -> Verdict {
        let world = world();
        let is_replaced = below(3) > 0;
        world.trace.add(format_args!(
            "LostFiles of {node}; it is away for long: {is_replaced}"
        ));
        self.switch_off(node, true).await;
        self.clients.expects_missing_blobs.set(true);
        let disk = world.machine(node).storage.borrow().disk.clone();
        for path in large_blobs_on(node).iter().filter(|_| below(2) == 0) {
            // The rows on the disk may be older than the removal of a blob.
            let _ = futures::executor::block_on(disk.remove(path));
        }
        if is_replaced {
            self.wait("no backup has taken over", SICK_ANSWER_MAX, |run| {
                !run.group().in_sync.contains_key(&node)
            })
            .await?;
        }
        self.switched_off.remove(&node);
        // Only a primary that returns in time may fail reads, until it has got the files from a backup.
        let (failures, end) = (
            self.clients.read_failures.get(),
            clock::monotonic() + SICK_ANSWER_MAX / 2,
        );
        while clock::monotonic() < end {
            self.pass(Duration::from_millis(100)).await;
            let (clients, paths) = (self.clients.clone(), self.clients.history.borrow().paths());
            let path = paths.into_iter().nth(usize::try_from(below(40)).unwrap());
            if let Some((node, path)) = serving_nodes().first().copied().zip(path) {
                spawn_local(async move { clients.read(node, path).await });
            }
        }
        if is_replaced && self.clients.read_failures.get() > failures {
            return Err(UNREADABLE.to_owned());
        }
        self.rest().await;
        let has_files = |node: u64| {
            large_blobs_on(node)
                .iter()
                .all(|path| world.on(node, || fs::exists(path)).unwrap())
        };
        self.wait("a replica in sync lacks files", SICK_ANSWER_MAX, |run| {
            run.group().in_sync.into_keys().all(has_files)
        })
        .await?;
        self.clients.expects_missing_blobs.set(false);
        self.clients.is_resting.set(false);
        Ok(())
    }
}
