//! Faults of a run. Each begins in a healthy cluster, and has ended when its function returns.

use std::sync::atomic::Ordering;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_common::registry::RegistryCommand;
use filegrid_store::disk::sim::Faults;
use futures::FutureExt;
use tokio::task::spawn_local;

use super::clients::send;
use super::damage::{Damage, replica_on};
use super::process::LOW_WATER_BYTES;
use super::run::{Run, Verdict, operate};
use super::world::{GROUP, MEMBERS, NODES, Storage, Trap, below, choose, delay, healthy, world};
use crate::system::fs;

/// Time in which a group must answer after a single fault.
pub(super) const ANSWER_MAX: Duration = Duration::from_secs(10);
/// Lines of the trace for the group of the association.
const TRANSFER: &str = "passing on the role of primary group=\"01\"";
const CATCH_UP: &str = "a replica has caught up group=\"01\"";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Kill,
    /// The power fails in the middle of an operation of the disk.
    PowerCut,
    Stop,
    /// The process gets no time. Its clock may stand still, as in a paused virtual machine.
    Pause,
    Isolation,
    /// One link carries nothing in one direction.
    OneWayCut,
    /// A node can send, but receives nothing.
    Deafness,
    MembersAway,
    Drain,
    FullDisk,
    /// One write or sync returns an error.
    DiskError,
    /// The disk of a primary fails again and again while it waits for its backup.
    DeadDisk,
    /// The disks of the backups fail their probes for a moment of a failover.
    FailedProbe,
    /// Single flushes of large blobs fail.
    FailedFlush,
    StalledDisk,
    /// A disk hangs, is slow, or fails one kind of operation.
    SickDisk,
    /// All disks hang, or are equally slow.
    SickDisks,
    /// Large blobs vanish while a node is off.
    LostFiles,
    LostDisk,
    /// The disk is replaced by an earlier snapshot.
    OlderDisk,
    /// Several machines return to a snapshot, perhaps with the members.
    Rollback,
    /// The members and the primary return to a snapshot, and replace the newer replica while it is away.
    LongRollback,
    /// Wall clocks leap by a year, and back.
    ClockLeap,
    /// All machines lose power, and one of them its disk.
    Blackout,
    /// A primary is cut off at the worst moment.
    CutAt(Trap),
    /// A blob of a backup changes or vanishes, or its rows change.
    Decay,
    /// A blob of the primary is damaged while the backup is away, which may lack its row.
    DecayOfPrimary(Damage),
    /// A backup loses the bytes of a segment just before it gets the role.
    Truncation,
    /// A backup loses its disk, and is killed again and again while it gets its new copy.
    BrokenCatchUp,
    /// The reply to a confirmation is delayed, and the next request does not arrive.
    HeldConfirmation,
    /// Many faults that overlap. None of them destroys a disk.
    Storm,
}

use Fault::{
    Blackout, BrokenCatchUp, ClockLeap, CutAt, DeadDisk, Deafness, Decay, DecayOfPrimary, DiskError, Drain,
    FailedFlush, FailedProbe, FullDisk, HeldConfirmation, Isolation, Kill, LongRollback, LostDisk, LostFiles,
    MembersAway, OlderDisk, OneWayCut, Pause, PowerCut, Rollback, SickDisk, SickDisks, StalledDisk, Stop,
    Storm, Truncation,
};

impl Fault {
    /// Faults that may overlap.
    #[rustfmt::skip]
    const PASSING: [Self; 11] = [
        Kill, PowerCut, Stop, Pause, Isolation, OneWayCut, MembersAway, Drain, FullDisk, DiskError, StalledDisk,
    ];
    /// All faults, the more productive ones several times.
    #[rustfmt::skip]
    pub(super) const ALL: [Self; 35] = [
        Kill, PowerCut, Stop, Pause, Isolation, OneWayCut, MembersAway, Drain, FullDisk, DiskError, StalledDisk,
        LostDisk, OlderDisk, Blackout, Decay, CutAt(Trap::Promotion), CutAt(Trap::LatePromotion), CutAt(Trap::Removal),
        Rollback, ClockLeap, BrokenCatchUp, Storm, Storm, Storm, Storm, Storm, Storm, Storm, Storm,
        SickDisk, SickDisk, SickDisk, SickDisks, LostFiles, LostFiles,
    ];
}

impl Run {
    pub(super) async fn cause(&mut self, fault: Fault) -> Verdict {
        let group = self.group();
        let node = choose(
            &group
                .in_sync
                .into_keys()
                .chain([group.primary])
                .collect::<Vec<_>>(),
        );
        world()
            .has_damage
            .update(|has| has || matches!(fault, Truncation | Decay | DecayOfPrimary(_) | LostFiles));
        match fault {
            Storm => self.storm().await,
            OlderDisk => self.return_to_older_disk(node).await,
            Rollback | LongRollback => self.roll_back(fault == LongRollback).await?,
            ClockLeap => self.leap_clocks().await?,
            Blackout => self.black_out(node).await,
            CutAt(trap) => self.set_trap(trap).await,
            BrokenCatchUp => self.break_catch_ups().await,
            HeldConfirmation => self.hold_confirmation().await?,
            DeadDisk => self.break_disk_and_link().await?,
            FailedFlush => self.fail_flushes(node).await?,
            SickDisk => self.sicken(node).await?,
            SickDisks => self.sicken_all().await?,
            LostFiles => self.lose_files(node).await?,
            FailedProbe => self.fail_probe_of_successor().await?,
            Truncation => self.hand_over_to_truncated().await?,
            Decay => self.decay().await?,
            DecayOfPrimary(damage) => self.decay_primary(damage).await?,
            _ => {
                let count = |text| world().trace.count(text);
                let (transfers, catch_ups) = (count(TRANSFER), count(CATCH_UP));
                self.begin(fault, node).await;
                // Faults of the disk take effect with one of its next operations.
                self.pass(Duration::from_millis(200)).await;
                let begun = Some(clock::monotonic());
                // The return of a role needs the members, and is a second event.
                let is_double = |_: &Self| fault != Drain && count(TRANSFER) > transfers;
                let has_answered = |run: &Self| run.clients.answered.get() >= begun || is_double(run);
                self.wait_for_answers("the group has not answered", ANSWER_MAX, has_answered)
                    .await?;
                self.pass(Duration::from_millis(below(8000))).await;
                if fault == Drain && count(CATCH_UP) > catch_ups {
                    return Err("a drain has caused a catch-up".to_owned());
                }
            }
        }
        world().trace.add("the faults end");
        for node in NODES {
            self.mend(node);
        }
        world().cuts.take();
        Ok(())
    }

    /// Waits for replies to clients.
    ///
    /// Uploads that wait for the copy which `min_in_sync` demands may occupy all clients. A further one must then be
    /// able to read at once.
    pub(super) async fn wait_for_answers(
        &mut self,
        complaint: &str,
        patience: Duration,
        is_so: impl Fn(&Self) -> bool,
    ) -> Verdict {
        let (answered, group) = (self.wait(complaint, patience, is_so).await, self.group());
        if answered.is_err()
            && group.in_sync.len() < usize::from(self.settings.min_in_sync)
            && self.settings.replicas == self.settings.min_in_sync
        {
            let read = self.clients.read(group.primary, "/shared-0".to_owned());
            if tokio::time::timeout(Duration::from_millis(100), read).await == Ok(true) {
                return Ok(());
            }
        }
        answered
    }

    pub(super) async fn begin(&mut self, fault: Fault, node: u64) {
        let world = world();
        world.trace.add(format_args!("{fault:?} of {node}"));
        let (machine, soon) = (world.machine(node), Some(1 + below(choose(&[10, 300]))));
        let set_faults = |faults| machine.storage.borrow().disk.set_faults(faults);
        match fault {
            Kill => self.switch_off(node, below(2) == 0).await,
            PowerCut => set_faults(Faults {
                crash_at: soon,
                ..healthy()
            }),
            DiskError => set_faults(Faults {
                fail_at: soon,
                ..healthy()
            }),
            Deafness => {
                let others = NODES.into_iter().chain([MEMBERS]).filter(|other| *other != node);
                world.cuts.borrow_mut().extend(others.map(|other| (other, node)));
            }
            Stop => self
                .processes
                .get(&node)
                .into_iter()
                .for_each(|process| process.stop.stop()),
            Pause if !machine.is_paused.replace(true) && below(2) == 0 => {
                spawn_local(stop_clock(node));
            }
            Isolation => world.isolate(node),
            OneWayCut => {
                let other = choose(&[MEMBERS, node % 3 + 1, (node + 1) % 3 + 1]);
                world
                    .cuts
                    .borrow_mut()
                    .insert(choose(&[(node, other), (other, node)]));
            }
            MembersAway => world.isolate(MEMBERS),
            Drain => operate(RegistryCommand::Drain { node, drained: true }),
            FullDisk => {
                let disk = &machine.storage.borrow().disk;
                let taken = disk
                    .free_bytes()
                    .saturating_sub(choose(&[0, LOW_WATER_BYTES / 2]));
                disk.others_bytes().fetch_add(taken, Ordering::Relaxed);
            }
            StalledDisk => machine.is_stalled.set(true),
            LostDisk => {
                self.switch_off(node, true).await;
                machine.storage.replace(Storage::empty(below(u64::MAX)));
                if below(2) == 0 {
                    self.switched_off.remove(&node);
                }
            }
            Pause | OlderDisk | Blackout | CutAt(_) | DeadDisk | FailedProbe | Decay | DecayOfPrimary(_)
            | Truncation | Rollback | LongRollback | ClockLeap | BrokenCatchUp | HeldConfirmation | Storm
            | SickDisk | SickDisks | LostFiles | FailedFlush => {}
        }
    }

    async fn break_catch_ups(&mut self) {
        let (node, world) = (self.backup(), world());
        self.begin(LostDisk, node).await;
        for _ in 0..3 {
            self.switched_off.remove(&node);
            // The catch-up must last for some marks.
            world.machine(node).slowness_ms.set(150);
            self.pass(Duration::from_millis(3000 + below(4000))).await;
            self.begin(Kill, node).await;
            self.pass(Duration::from_millis(below(3000))).await;
        }
    }

    async fn hold_confirmation(&mut self) -> Verdict {
        self.clients.is_resting.set(true);
        self.pass(Duration::from_millis(300)).await;
        let (primary, backup, mut reads) = (self.group().primary, self.backup(), Vec::new());
        for cut in [(backup, primary), (primary, backup)] {
            world().cuts.borrow_mut().insert(cut);
            reads.push(spawn_local(send(primary, async |service| {
                service.primary.confirm().await
            })));
            self.pass(Duration::from_millis(100)).await;
        }
        world().cuts.borrow_mut().remove(&(backup, primary));
        self.pass(Duration::from_millis(300)).await;
        self.clients.is_resting.set(false);
        match reads.pop().and_then(FutureExt::now_or_never) {
            Some(Ok(Some(true))) => Err("a read has used an earlier confirmation".to_owned()),
            _ => Ok(()),
        }
    }

    async fn fail_probe_of_successor(&mut self) -> Verdict {
        let (group, world) = (self.group(), world());
        // A directory takes the name of the probe's temporary file.
        let backups = group.in_sync.keys().filter(|node| **node != group.primary);
        let obstacle = |node| replica_on(node).0.join(format!("probe-{GROUP:016x}.new"));
        let obstacles: Vec<_> = backups.map(|node| (*node, obstacle(*node))).collect();
        for (node, path) in &obstacles {
            world.on(*node, || fs::create_dir(path)).unwrap();
        }
        self.begin(Kill, group.primary).await;
        let has_successor = |run: &Self| run.group().primary != group.primary;
        self.wait("no backup has become primary", ANSWER_MAX, has_successor)
            .await?;
        self.pass(Duration::from_secs(1)).await;
        for (node, path) in &obstacles {
            world.on(*node, || fs::remove_dir_all(path)).unwrap();
        }
        let begun = Some(clock::monotonic());
        self.wait("the group has not answered", 2 * ANSWER_MAX, |run| {
            run.clients.answered.get() >= begun
        })
        .await
    }

    /// Ends the faults of a node.
    fn mend(&mut self, node: u64) {
        let world = world();
        let machine = world.machine(node);
        self.switched_off.remove(&node);
        machine.is_paused.set(false);
        machine.waker.take().into_iter().for_each(std::task::Waker::wake);
        machine.is_stalled.set(false);
        machine.slowness_ms.set(0);
        machine.health.set(None);
        let disk = machine.storage.borrow().disk.clone();
        disk.others_bytes().store(0, Ordering::Relaxed);
        if !disk.is_down() {
            disk.set_faults(healthy());
        }
        world
            .cuts
            .borrow_mut()
            .retain(|(from, to)| *from != node && *to != node);
        operate(RegistryCommand::Drain { node, drained: false });
    }

    async fn storm(&mut self) {
        for _ in 0..4 + below(12) {
            let node = choose(&[self.group().primary, choose(&NODES)]);
            if below(5) < 2 {
                world().trace.add(format_args!("the faults of {node} end"));
                self.mend(node);
            } else {
                self.begin(choose(&Fault::PASSING), node).await;
            }
            // Many steps of the protocol take only milliseconds.
            delay(50).await;
            self.pass(Duration::from_millis(below(choose(&[1, 500, 6000]))))
                .await;
        }
    }

    async fn return_to_older_disk(&mut self, node: u64) {
        world().trace.add(format_args!("OlderDisk of {node}"));
        let older = world().machine(node).storage.borrow().snapshot();
        self.pass(Duration::from_secs(2)).await;
        // Only changes that the cluster has can show that a disk is old.
        self.rest().await;
        self.switch_off(node, false).await;
        let disk = older.disk.power_cycle(healthy());
        world().machine(node).storage.replace(Storage { disk, ..older });
        self.clients.is_resting.set(false);
    }

    async fn black_out(&mut self, lost: u64) {
        world()
            .trace
            .add(format_args!("Blackout, and LostDisk of {lost}"));
        world().isolate(MEMBERS);
        for node in NODES {
            self.switch_off(node, true).await;
        }
        world()
            .machine(lost)
            .storage
            .replace(Storage::empty(below(u64::MAX)));
    }

    async fn set_trap(&mut self, trap: Trap) {
        let node = if trap == Trap::Removal {
            self.group().primary
        } else {
            self.backup()
        };
        self.begin(Kill, node).await;
        self.pass(Duration::from_secs(1)).await;
        world().trap.set(Some(trap));
        self.mend(node);
        self.pass(Duration::from_secs(20)).await;
        world().trap.take();
    }

    pub(super) fn backup(&self) -> u64 {
        let group = self.group();
        group
            .in_sync
            .into_keys()
            .find(|node| *node != group.primary)
            .unwrap()
    }
}

/// Keeps the monotonic clock of a machine still while its process is paused.
async fn stop_clock(node: u64) {
    const STEP: Duration = Duration::from_millis(50);
    loop {
        tokio::time::sleep(STEP).await;
        if !world().machine(node).is_paused.get() {
            return;
        }
        world().machine(node).lost_time.update(|time| time + STEP);
    }
}
