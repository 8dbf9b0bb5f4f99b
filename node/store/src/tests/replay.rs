//! Tests the replay of changes that the tree has not applied.

use std::rc::Rc;

use filegrid_tree::{Command, Protocol, Row, TreePath, lookup};

use super::client::publish;
use super::group::Body;
use super::reader::read;
use crate::disk::sim::{Faults, Random, SimDisk};
use crate::kv::{KvBatch, KvStore, MemoryStore};
use crate::log::{Durability, LogOptions};
use crate::simulation::audit;
use crate::simulation::life::{Life, OPTIONS, association, data};
use crate::{InlineBlob, StoreError, log_directory};

const LOG: u8 = 0;
/// More changes than one replay step applies.
const MANY: usize = 1200;

fn path(text: &str) -> TreePath {
    TreePath::parse(text).unwrap()
}

fn commit(life: &mut Life, command: Command) -> Result<(), StoreError> {
    let store = life.stores[usize::from(LOG)].clone();
    let done = store.commit(association(LOG), Protocol::Api, command, Vec::new(), Vec::new());
    life.pool.run_until(done).map(drop)
}

fn upload(life: &mut Life, name: &str, body: &Rc<Body>) {
    let store = life.stores[usize::from(LOG)].clone();
    let file = [(name, Rc::clone(body))];
    life.pool
        .run_until(publish(&store, association(LOG), &file))
        .unwrap();
}

/// Returns the rows of the blob index.
fn blobs(rows: &MemoryStore) -> Vec<(Vec<u8>, Vec<u8>)> {
    let map = rows.dump();
    let blobs = map.iter().filter(|(key, _)| key[0] == b'b');
    blobs.map(|(key, value)| (key.to_vec(), value.to_vec())).collect()
}

/// Uploads `/kept`, and lets a compaction move it.
fn upload_and_move(life: &mut Life, rows: &MemoryStore) -> Rc<Body> {
    let mut random = Random::new(1);
    let kept = Body::new(random.bytes(3000));
    upload(life, "/kept", &kept);
    // A segment of files that are deleted again, so that it is compacted.
    for file in 0..12 {
        upload(life, &format!("/{file}"), &Body::new(random.bytes(10_000)));
    }
    let first = blobs(rows);
    let doomed = (0..12).map(|file| path(&format!("/{file}"))).collect();
    let delete = Command::Delete {
        paths: doomed,
        root: TreePath::root(),
    };
    commit(life, delete).unwrap();
    let committer = Rc::clone(&life.committers[usize::from(LOG)]);
    life.pool.run_until(committer.reclaim()).unwrap();
    let moved = blobs(rows);
    assert!(
        moved.len() == 1 && !first.contains(&moved[0]),
        "no blob was moved"
    );
    kept
}

#[test]
fn each_state_of_the_tree_during_a_compaction_leads_to_the_copies() {
    for durability in [Durability::Commit, Durability::Relaxed] {
        for lost in 0..4 {
            let disk = SimDisk::new(1, Faults::default());
            let rows = MemoryStore::default();
            let options = LogOptions {
                durability,
                ..OPTIONS
            };
            let mut life = Life::open_with(&disk, &rows, options).unwrap();
            upload_and_move(&mut life, &rows);
            let moved = blobs(&rows);
            drop(life);
            let disk = disk.power_cycle(Faults::default());
            let rows = rows.power_cut(|batches| batches - lost);
            let mut life = Life::open_with(&disk, &rows, options).unwrap();
            assert_eq!(blobs(&rows), moved, "{durability:?} without {lost} batches");
            let store = life.stores[usize::from(LOG)].clone();
            let found = life.pool.run_until(read(&store, association(LOG), "/kept"));
            assert!(found.unwrap().is_some());
        }
    }
}

#[test]
fn a_blob_that_was_moved_stays_where_it_is_when_its_file_is_renamed_much_later() {
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let mut life = Life::open(&disk, &rows).unwrap();
    let kept = upload_and_move(&mut life, &rows);
    for mtime in 0..MANY {
        let mtime = i64::try_from(mtime).unwrap();
        let path = path("/kept");
        commit(&mut life, Command::SetTime { path, mtime }).unwrap();
    }
    let rename = Command::Move {
        moves: vec![(path("/kept"), path("/renamed"))],
        replace: false,
    };
    commit(&mut life, rename).unwrap();
    let before = blobs(&rows);
    drop(life);
    // The tree has lost all rows.
    let (disk, rows) = (disk.power_cycle(Faults::default()), rows.power_cut(|_| 0));
    assert!(blobs(&rows).is_empty());
    let mut life = Life::open(&disk, &rows).unwrap();
    assert_eq!(blobs(&rows), before);
    audit::audit(&rows);
    let store = life.stores[usize::from(LOG)].clone();
    let found = life.pool.run_until(read(&store, association(LOG), "/renamed"));
    assert_eq!(found.unwrap(), Some(kept.bytes.clone()));
}

#[test]
fn a_damaged_first_block_that_the_tree_is_past_hides_nothing_behind_it() {
    // Bytes of magic, version, generation, offset and checksum.
    for byte in [0, 4, 8, 12, 15, 16, 60] {
        let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
        let mut life = Life::open(&disk, &rows).unwrap();
        let bodies = [1, 2, 3].map(|seed| Body::new(Random::new(seed).bytes(100)));
        for (name, body) in ["/a", "/b", "/last"].iter().zip(&bodies) {
            upload(&mut life, name, body);
        }
        drop(life);
        // The tree lacks the last change, and no later batch knows that it is durable.
        let (disk, rows) = (
            disk.power_cycle(Faults::default()),
            rows.power_cut(|batches| batches - 1),
        );
        let log = log_directory(&data(), LOG).join("log");
        for (segment, _) in disk.files(|path| path.parent() == Some(&log)) {
            disk.flip_bit(&segment, 8 * byte);
        }
        let mut life = Life::open(&disk, &rows).unwrap();
        let store = life.stores[usize::from(LOG)].clone();
        for (name, body) in ["/b", "/last"].iter().zip(&bodies[1..]) {
            let found = life.pool.run_until(read(&store, association(LOG), name));
            assert_eq!(found.unwrap().as_ref(), Some(&body.bytes), "byte {byte}: {name}");
        }
    }
}

#[test]
fn versions_go_on_where_a_clock_that_was_ahead_had_taken_them() {
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let mut life = Life::open(&disk, &rows).unwrap();
    let body = Body::new(b"x".to_vec());
    upload(&mut life, "/first", &body);
    drop(life);
    // Set the version as if the clock had been 2,000 years ahead.
    const AHEAD: u64 = 1 << 56;
    let key = vec![b'a', LOG];
    let mut noted: serde_json::Value = serde_json::from_slice(&rows.dump()[key.as_slice()]).unwrap();
    noted["version"] = AHEAD.into();
    let mut batch = KvBatch::default();
    batch.put(key, serde_json::to_vec(&noted).unwrap());
    rows.write(batch).unwrap();
    let mut last = AHEAD;
    let mut rows = rows.power_cut(|batches| batches);
    let mut disk = disk.kill(Faults::default());
    for name in ["/second", "/third", "/fourth"] {
        let mut life = Life::open(&disk, &rows).unwrap();
        upload(&mut life, name, &body);
        let view = life.stores[0].view();
        let row = lookup(view.as_ref(), association(LOG), &path(name)).unwrap();
        let Some(Row::File(row)) = row else {
            panic!("{row:?}")
        };
        assert!(
            row.version > last,
            "{name} has version {}, which is not above {last}",
            row.version
        );
        last = row.version;
        drop(life);
        // Only the log keeps this change.
        rows = rows.power_cut(|_| 0);
        disk = disk.power_cycle(Faults::default());
    }
}

#[test]
fn a_log_that_went_on_without_changes_is_followed_from_where_it_is_kept() {
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let mut life = Life::open(&disk, &rows).unwrap();
    let mut random = Random::new(1);
    let store = life.stores[usize::from(LOG)].clone();
    let committer = Rc::clone(&life.committers[usize::from(LOG)]);
    upload(&mut life, "/gone", &Body::new(random.bytes(100)));
    let delete = Command::Delete {
        paths: vec![path("/gone")],
        root: TreePath::root(),
    };
    commit(&mut life, delete).unwrap();
    // Aborted uploads never change the tree, and their segments are recycled repeatedly.
    for _ in 0..100 {
        let blob = InlineBlob::new(store.blob_id().unwrap(), random.bytes(10_000).into());
        drop(life.pool.run_until(store.stage(association(LOG), blob)).unwrap());
        life.pool.run_until_stalled();
        life.pool.run_until(committer.reclaim()).unwrap();
    }
    let body = Body::new(random.bytes(100));
    upload(&mut life, "/last", &body);
    drop((life, store, committer));
    let (disk, rows) = (disk.power_cycle(Faults::default()), rows.power_cut(|_| 0));
    let mut life = Life::open(&disk, &rows).unwrap();
    let store = life.stores[usize::from(LOG)].clone();
    let found = life.pool.run_until(read(&store, association(LOG), "/last"));
    assert_eq!(found.unwrap(), Some(body.bytes.clone()));
}

#[test]
fn segments_that_a_replay_has_freed_are_used_again_only_when_the_tree_is_durable_behind_them() {
    let (mut disk, mut rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let last = Body::new(b"last".to_vec());
    for start in 0..3 {
        let mut life = Life::open(&disk, &rows).unwrap();
        // Each change is a batch, so some segments hold no file.
        for mtime in 0..120 {
            let path = TreePath::root();
            commit(&mut life, Command::SetTime { path, mtime }).unwrap();
        }
        upload(&mut life, &format!("/{start}"), &last);
        drop(life);
        (disk, rows) = (disk.power_cycle(Faults::default()), rows.power_cut(|_| 0));
    }
    let mut life = Life::open(&disk, &rows).unwrap();
    let store = life.stores[usize::from(LOG)].clone();
    for start in 0..3 {
        let found = life
            .pool
            .run_until(read(&store, association(LOG), &format!("/{start}")));
        assert_eq!(found.unwrap(), Some(last.bytes.clone()), "start {start}");
    }
}

#[test]
fn a_start_after_a_kill_leaves_full_segments_alone() {
    let operations_of_start = |count: usize| {
        let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
        let (mut life, mut random) = (Life::open(&disk, &rows).unwrap(), Random::new(1));
        for file in 0..count {
            upload(&mut life, &format!("/{file}"), &Body::new(random.bytes(10_000)));
        }
        drop(life);
        let disk = disk.kill(Faults::default());
        let segments = disk.files(|path| path.extension().is_some_and(|extension| extension == "seg"));
        let before = disk.operations();
        drop(Life::open(&disk, &rows).unwrap());
        (segments.len(), disk.operations() - before)
    };
    let (few, many) = (operations_of_start(30), operations_of_start(300));
    assert!(many.0 > few.0 + 20, "{few:?} {many:?}");
    assert!(many.1 <= few.1 + 4, "{few:?} {many:?}");
}
