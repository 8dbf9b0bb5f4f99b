//! Faults that change the stored bytes of a replica.

use std::path::{Path, PathBuf};
use std::time::Duration;

use filegrid_common::registry::RegistryCommand;
use filegrid_journal::codec::BatchHeader;
use filegrid_store::disk::Disk as _;
use filegrid_store::kv::{KvBatch, KvStore as _, MemoryStore};
use filegrid_store::{InlineRecord, StoredBlob, blobs_after, large_blob_path};
use filegrid_tree::Id;

use super::faults::{ANSWER_MAX, Fault};
use super::process::DATA;
use super::run::{Run, Verdict, operate};
use super::world::{GROUP, below, choose, world};
use crate::file_ops::Files;
use crate::system::fs;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Damage {
    ChangedBit,
    BadBlock,
    /// Of a blob with a file of its own. Another one gets a changed bit.
    Removal,
}

impl Run {
    /// Damages a backup, which must notice that and catch up.
    pub(super) async fn decay(&mut self) -> Verdict {
        // No upload may replace the damaged file.
        self.rest().await;
        let (node, world) = (self.backup(), world());
        world.trace.add(format_args!("Decay of {node}"));
        // The search for damage begins soon after a catch-up, and the primary stays.
        operate(RegistryCommand::Drain { node, drained: true });
        self.begin(Fault::Kill, node).await;
        self.pass(Duration::from_secs(1)).await;
        self.switched_off.remove(&node);
        let is_back = |run: &Self| run.group().in_sync.contains_key(&node);
        self.wait("the backup has not returned", 6 * ANSWER_MAX, is_back)
            .await?;
        self.pass(Duration::from_millis(500)).await;
        let reports = || world.trace.count("rows differ") + world.trace.count("is damaged:");
        let before = reports();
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
    pub(super) async fn decay_primary(&mut self, damage: Damage) -> Verdict {
        let (node, world) = (self.backup(), world());
        self.rest().await;
        self.switch_off(node, true).await;
        let repairs = || world.trace.count("repaired a damaged blob");
        let before = repairs();
        let primary = self.group().primary;
        if let Some(record) = damage_blob(primary, damage)
            && below(2) == 0
        {
            damage_first_batch(node, &record);
        }
        self.pass(Duration::from_millis(500)).await;
        self.switched_off.remove(&node);
        // After many bad blocks it gives way instead. Then it is a backup, which catches up when it finds the damage.
        let reports = || world.trace.count("is damaged:");
        let reported = reports();
        self.wait("the primary has not repaired its blob", 6 * ANSWER_MAX, |run| {
            repairs() > before || (run.group().primary != primary && reports() > reported)
        })
        .await?;
        self.damaged_count += usize::from(self.group().primary != primary);
        self.clients.is_resting.set(false);
        Ok(())
    }

    /// Truncates a segment of a backup, and passes the role to it. All replicas must get the records back.
    pub(super) async fn hand_over_to_truncated(&mut self) -> Verdict {
        self.rest().await;
        let (primary, node, world) = (self.group().primary, self.backup(), world());
        if let Some(record) = records_on(node).into_iter().min_by_key(InlineRecord::generation) {
            let path = segment_on(node, &record);
            world
                .trace
                .add(format_args!("truncation of {} on {node}", path.display()));
            world.on(node, || fs::File::open(&path)?.set_size(0)).unwrap();
            self.damaged_count += 1;
        }
        operate(RegistryCommand::Drain {
            node: primary,
            drained: true,
        });
        let has_records = |node: u64| {
            records_on(node).iter().all(|record| {
                let path = segment_on(node, record);
                world.on(node, || record.read(&Files, &path)).is_ok()
            })
        };
        self.wait("a replica lacks a record", 6 * ANSWER_MAX, |run| {
            run.group().in_sync.into_keys().all(has_records)
        })
        .await?;
        self.clients.is_resting.set(false);
        Ok(())
    }
}

/// Returns the directory and the tree of the group's replica on a node.
pub(super) fn replica_on(node: u64) -> (PathBuf, MemoryStore) {
    let world = world();
    let root = match node {
        GROUP => PathBuf::from(DATA),
        _ => Path::new(DATA).join(format!("groups/{GROUP:016x}")),
    };
    let index = world.on(node, || fs::read(root.join("tree"))).unwrap();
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

fn blobs_on(node: u64) -> Vec<StoredBlob> {
    let view = replica_on(node).1.snapshot();
    blobs_after(view.as_ref(), Id([0; 16]), usize::MAX).unwrap().0
}

/// Returns the paths of the large blobs that the rows on a node name.
pub(super) fn large_blobs_on(node: u64) -> Vec<PathBuf> {
    let log = replica_on(node).0.join("shard-00");
    let path_of = |blob| match blob {
        StoredBlob::Large(blob) => Some(large_blob_path(&log, blob)),
        StoredBlob::Inline(_) => None,
    };
    blobs_on(node).into_iter().filter_map(path_of).collect()
}

fn records_on(node: u64) -> Vec<InlineRecord> {
    blobs_on(node).into_iter().filter_map(record_of).collect()
}

fn record_of(blob: StoredBlob) -> Option<InlineRecord> {
    match blob {
        StoredBlob::Large(_) => None,
        StoredBlob::Inline(record) => Some(record),
    }
}

fn segment_on(node: u64, record: &InlineRecord) -> PathBuf {
    replica_on(node).0.join("shard-00/log").join(record.segment())
}

/// Gives the segment of a record no first header, a changed one, or an intact but outdated one.
fn damage_first_batch(node: u64, record: &InlineRecord) {
    let (path, world) = (segment_on(node, record), world());
    let mut bytes = world.on(node, || fs::read(&path)).unwrap();
    let Some(mut header) = BatchHeader::decode(&bytes) else {
        return;
    };
    bytes.truncate(header.length as usize);
    let kind = below(3);
    match kind {
        0 => bytes[0] ^= 1,
        1 => bytes[8] ^= 1,
        _ => {
            header.generation -= 1;
            header.seal(&mut bytes);
        }
    }
    world.trace.add(format_args!(
        "damage {kind} of the first batch of {} on {node}",
        path.display()
    ));
    world.on(node, || fs::write(&path, 0, &bytes, true)).unwrap();
}

/// Damages a random blob on a node. Returns its record, if it is in a segment.
fn damage_blob(node: u64, damage: Damage) -> Option<InlineRecord> {
    let (blob, log, world) = (
        choose(&blobs_on(node)),
        replica_on(node).0.join("shard-00"),
        world(),
    );
    world.trace.add(format_args!("{damage:?} of {blob:?} on {node}"));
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
    record_of(blob)
}
