//! Faults of a run. Each begins in a healthy cluster, and has ended when its function returns.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_common::registry::RegistryCommand;
use filegrid_store::disk::Disk as _;
use filegrid_store::disk::sim::Faults;
use filegrid_store::kv::{KvBatch, KvStore as _, MemoryStore};
use filegrid_store::{InlineRecord, StoredBlob, blobs_after, large_blob_path};
use filegrid_tree::Id;

use super::process::{DATA, LOW_WATER_BYTES};
use super::run::{Run, Verdict, operate};
use super::world::{GROUP, MEMBERS, NODES, Storage, Trap, below, choose, delay, healthy, world};

/// Time in which a group must answer after a single fault.
const ANSWER_MAX: Duration = Duration::from_secs(10);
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
    /// The disk of a primary dies while it waits for its backup.
    DeadDisk,
    StalledDisk,
    LostDisk,
    /// The disk is replaced by an earlier snapshot.
    OlderDisk,
    /// All machines lose power, and one of them its disk.
    Blackout,
    /// A primary is cut off at the worst moment.
    CutAt(Trap),
    /// A blob of a backup changes or vanishes, or its rows change.
    Decay,
    /// A blob of the primary is damaged while the backup is away, which may lack its row.
    DecayOfPrimary(Damage),
    /// Many faults that overlap. None of them destroys a disk.
    Storm,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Damage {
    ChangedBit,
    BadBlock,
    /// Of a blob with a file of its own. Another one gets a changed bit.
    Removal,
}

use Fault::{
    Blackout, CutAt, DeadDisk, Deafness, Decay, DecayOfPrimary, DiskError, Drain, FullDisk, Isolation, Kill,
    LostDisk, MembersAway, OlderDisk, OneWayCut, Pause, PowerCut, StalledDisk, Stop, Storm,
};

impl Fault {
    /// Faults that may overlap.
    #[rustfmt::skip]
    const PASSING: [Self; 11] = [
        Kill, PowerCut, Stop, Pause, Isolation, OneWayCut, MembersAway, Drain, FullDisk, DiskError, StalledDisk,
    ];
    /// All faults, the more productive ones several times.
    #[rustfmt::skip]
    pub(super) const ALL: [Self; 26] = [
        Kill, PowerCut, Stop, Pause, Isolation, OneWayCut, MembersAway, Drain, FullDisk, DiskError, StalledDisk,
        LostDisk, OlderDisk, Blackout, Decay, CutAt(Trap::Promotion), CutAt(Trap::LatePromotion), CutAt(Trap::Removal),
        Storm, Storm, Storm, Storm, Storm, Storm, Storm, Storm,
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
        match fault {
            Storm => self.storm().await,
            OlderDisk => self.return_to_older_disk(node).await,
            Blackout => self.black_out(node).await,
            CutAt(trap) => self.set_trap(trap).await,
            DeadDisk => self.break_disk_and_link().await?,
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
                self.wait("the group has not answered", ANSWER_MAX, has_answered)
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

    async fn begin(&mut self, fault: Fault, node: u64) {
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
                tokio::task::spawn_local(stop_clock(node));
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
            Pause | OlderDisk | Blackout | CutAt(_) | DeadDisk | Decay | DecayOfPrimary(_) | Storm => {}
        }
    }

    async fn break_disk_and_link(&mut self) -> Verdict {
        let (primary, backup) = (self.group().primary, self.backup());
        world()
            .cuts
            .borrow_mut()
            .extend([(primary, backup), (backup, primary)]);
        self.pass(Duration::from_secs(1)).await;
        let begun = clock::monotonic();
        while self.clients.answered.get() < Some(begun) {
            if clock::monotonic() - begun > ANSWER_MAX {
                return Err("no backup has replaced a primary with a dead disk".to_owned());
            }
            world().machine(primary).storage.borrow().disk.set_faults(Faults {
                fail_at: Some(1),
                ..healthy()
            });
            self.pass(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    /// Ends the faults of a node.
    fn mend(&mut self, node: u64) {
        let world = world();
        let machine = world.machine(node);
        self.switched_off.remove(&node);
        machine.is_paused.set(false);
        machine.waker.take().into_iter().for_each(std::task::Waker::wake);
        machine.is_stalled.set(false);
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
        self.clients.is_resting.set(true);
        self.pass(Duration::from_secs(1)).await;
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

    fn backup(&self) -> u64 {
        let group = self.group();
        group
            .in_sync
            .into_keys()
            .find(|node| *node != group.primary)
            .unwrap()
    }

    /// Damages a backup, which must notice that and catch up.
    async fn decay(&mut self) -> Verdict {
        let (node, world) = (self.backup(), world());
        world.trace.add(format_args!("Decay of {node}"));
        // The search for damage begins soon after a catch-up, and the primary stays.
        operate(RegistryCommand::Drain { node, drained: true });
        self.begin(Kill, node).await;
        self.pass(Duration::from_secs(1)).await;
        self.switched_off.remove(&node);
        let is_back = |run: &Self| run.group().in_sync.contains_key(&node);
        self.wait("the backup has not returned", 6 * ANSWER_MAX, is_back)
            .await?;
        self.pass(Duration::from_millis(500)).await;
        let reports = || world.trace.count("rows differ") + world.trace.count("is damaged:");
        let before = reports();
        // No upload may replace the damaged file.
        self.clients.is_resting.set(true);
        self.pass(Duration::from_millis(1500)).await;
        let record = match below(4) {
            0 => {
                add_row(node);
                None
            }
            1 => damage_blob(node, Damage::Removal),
            _ => damage_blob(node, Damage::ChangedBit),
        };
        self.damaged_count += 1;
        // A compaction writes the primary's bytes to another segment.
        let is_moved = |record: InlineRecord| !record.is_current(replica_on(node).1.snapshot().as_ref());
        self.wait("no backup has noticed its damage", 2 * ANSWER_MAX, |_| {
            reports() > before || record.is_some_and(is_moved)
        })
        .await?;
        self.clients.is_resting.set(false);
        Ok(())
    }

    /// Damages the primary, whose bytes the catch-up of its backup must not take, and waits for the repair.
    async fn decay_primary(&mut self, damage: Damage) -> Verdict {
        let (node, world) = (self.backup(), world());
        self.clients.is_resting.set(true);
        self.pass(Duration::from_millis(1500)).await;
        self.switch_off(node, true).await;
        let repairs = || world.trace.count("repaired a damaged blob");
        let before = repairs();
        if let Some(record) = damage_blob(self.group().primary, damage)
            && below(2) == 0
        {
            damage_first_header(node, &record.segment());
        }
        self.pass(Duration::from_millis(500)).await;
        self.switched_off.remove(&node);
        self.wait("the primary has not repaired its blob", 6 * ANSWER_MAX, |_| {
            repairs() > before
        })
        .await?;
        self.clients.is_resting.set(false);
        Ok(())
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

/// Returns the directory and the tree of the group's replica on a node.
fn replica_on(node: u64) -> (PathBuf, MemoryStore) {
    let world = world();
    let root = match node {
        GROUP => PathBuf::from(DATA),
        _ => Path::new(DATA).join(format!("groups/{GROUP:016x}")),
    };
    world.running.set(node);
    let index = crate::system::fs::read(root.join("tree")).unwrap();
    world.running.set(0);
    let trees = &world.machine(node).storage.borrow().trees;
    (
        root,
        trees[usize::from_le_bytes(index.try_into().unwrap())].clone(),
    )
}

fn add_row(node: u64) {
    let mut batch = KvBatch::default();
    batch.put(b"zz".to_vec(), Vec::new());
    replica_on(node).1.write(batch).unwrap();
}

/// Changes a bit of the magic number or of the generation with which a segment on a node begins.
fn damage_first_header(node: u64, segment: &str) {
    let (path, world) = (replica_on(node).0.join("shard-00/log").join(segment), world());
    let bit = choose(&[0, 64 + below(64)]);
    world
        .trace
        .add(format_args!("damage of bit {bit} of {segment} on {node}"));
    world.machine(node).storage.borrow().disk.flip_bit(&path, bit);
}

/// Damages a random blob on a node. Returns its record, if it is in a segment.
fn damage_blob(node: u64, damage: Damage) -> Option<InlineRecord> {
    let ((root, tree), world) = (replica_on(node), world());
    let (blobs, _) = blobs_after(tree.snapshot().as_ref(), Id([0; 16]), usize::MAX).unwrap();
    let (blob, log) = (choose(&blobs), root.join("shard-00"));
    world.trace.add(format_args!("damage of {blob:?} on {node}"));
    let disk = &world.machine(node).storage.borrow().disk;
    match blob {
        StoredBlob::Large(blob) if damage == Damage::BadBlock => disk.spoil(&large_blob_path(&log, blob), 0),
        StoredBlob::Inline(record) if damage == Damage::BadBlock => {
            disk.spoil(&log.join("log").join(record.segment()), record.offset());
        }
        StoredBlob::Large(blob) if damage == Damage::Removal => {
            futures::executor::block_on(disk.remove(&large_blob_path(&log, blob))).unwrap();
        }
        StoredBlob::Large(blob) => disk.flip_bit(&large_blob_path(&log, blob), 3),
        StoredBlob::Inline(record) => {
            let bit = 8 * record.offset() + below(8 * record.length() as u64);
            disk.flip_bit(&log.join("log").join(record.segment()), bit);
        }
    }
    match blob {
        StoredBlob::Large(_) => None,
        StoredBlob::Inline(record) => Some(record),
    }
}
