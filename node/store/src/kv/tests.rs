//! Tests of the store of a running node, against a map.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use filegrid_tree::View;
use futures::executor::block_on;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::{FjallStore, KvBatch, KvStore};

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

/// Size of a table that a few batches fill.
const TABLE_BYTES: usize = 64 << 10;

fn open(path: &Path) -> FjallStore {
    FjallStore::open_with(&path.join("tree"), TABLE_BYTES).unwrap()
}

/// Returns one of some hundred keys, short or long.
fn any_key(random: &mut SmallRng) -> Vec<u8> {
    let mut key = vec![b'z', random.random_range(0..20), random.random_range(0..20)];
    key.resize([2, 3, 70][random.random_range(0..3)], 0);
    key
}

fn any_batch(random: &mut SmallRng, model: &mut Model) -> KvBatch {
    let mut batch = KvBatch::default();
    for _ in 0..[1, 5, 40, 600][random.random_range(0..4)] {
        let key = any_key(random);
        if random.random_bool(0.4) {
            model.remove(&key);
            batch.delete(key);
        } else {
            let value = vec![random.random_range(0..=255); random.random_range(0..40)];
            model.insert(key.clone(), value.clone());
            batch.put(key, value);
        }
    }
    batch
}

fn scan(view: &dyn View, (from, to): (&[u8], &[u8]), is_back: bool, max: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut rows = Vec::new();
    let visit = &mut |key: &[u8], value: &[u8]| {
        rows.push((key.to_vec(), value.to_vec()));
        super::continue_if(rows.len() < max)
    };
    if is_back {
        view.scan_back(from, to, visit).unwrap();
    } else {
        view.scan(from, to, visit).unwrap();
    }
    rows
}

fn all(view: &dyn View) -> Model {
    scan(view, (b"", b"\xff"), false, usize::MAX)
        .into_iter()
        .collect()
}

fn check(view: &dyn View, model: &Model, random: &mut SmallRng) {
    for _ in 0..4 {
        let (from, to, mut found) = (any_key(random), any_key(random), None);
        let exists = view.get(&from, &mut |value| found = Some(value.to_vec()));
        assert_eq!(exists.unwrap(), found.is_some());
        assert_eq!(found.as_ref(), model.get(&from));
        let is_back = random.random_bool(0.5);
        let max = [1, 9, 1000][random.random_range(0..3)];
        let mut rows: Vec<_> = model.clone().into_iter().collect();
        rows.retain(|(key, _)| (&from..&to).contains(&key));
        if is_back {
            rows.reverse();
        }
        rows.truncate(max);
        assert_eq!(scan(view, (&from, &to), is_back, max), rows);
    }
}

#[test]
#[ignore = "slow"]
fn snapshots_keep_their_rows_across_writes_flushes_and_restarts() {
    for seed in 0..3 {
        let (directory, random) = (tempfile::tempdir().unwrap(), &mut SmallRng::seed_from_u64(seed));
        let mut model = Model::new();
        for _ in 0..3 {
            let (rows, mut snapshots) = (open(directory.path()), Vec::new());
            assert_eq!(all(rows.snapshot().as_ref()), model, "seed {seed}");
            for _ in 0..80 {
                rows.write(any_batch(random, &mut model)).unwrap();
                match random.random_range(0..8) {
                    0 => block_on(rows.persist()).unwrap(),
                    1 => snapshots.clear(),
                    2 | 3 => snapshots.push((rows.snapshot(), model.clone())),
                    _ => {}
                }
                check(rows.snapshot().as_ref(), &model, random);
                for (view, model) in &snapshots {
                    check(view.as_ref(), model, random);
                }
            }
        }
    }
}

#[test]
fn ranges_that_were_empty_hide_no_row_from_older_or_newer_snapshots() {
    let (directory, random) = (tempfile::tempdir().unwrap(), &mut SmallRng::seed_from_u64(2));
    let mut model = Model::new();
    for _ in 0..3 {
        let rows = open(directory.path());
        let mut snapshots = vec![(rows.snapshot(), model.clone())];
        for round in 0..15 {
            let mut batch = any_batch(random, &mut model);
            if round % 4 == 1 {
                std::mem::take(&mut model)
                    .into_keys()
                    .for_each(|key| batch.delete(key));
            }
            rows.write(batch).unwrap();
            if random.random_bool(0.8) {
                block_on(rows.persist()).unwrap();
            }
            snapshots.push((rows.snapshot(), model.clone()));
            // Each scan leaves empty ranges, and the last scans are those of the oldest rows.
            for (view, model) in snapshots.iter().rev().take(5) {
                check(view.as_ref(), model, random);
                assert_eq!(all(view.as_ref()), *model);
            }
        }
    }
}

#[test]
fn other_threads_see_a_batch_completely_or_not_at_all() {
    let directory = tempfile::tempdir().unwrap();
    let (rows, is_done) = (Arc::new(open(directory.path())), AtomicBool::new(false));
    // Each batch sets all rows of a short or a long group to one value.
    let groups = [(b'y', 3_u16), (b'z', 600)];
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                for (group, count) in groups {
                    let found = scan(rows.snapshot().as_ref(), (&[group], &[group + 1]), false, 1000);
                    assert!(found.is_empty() || found.len() == usize::from(count));
                    assert!(found.iter().all(|(_, value)| *value == found[0].1));
                }
            }
        });
        for number in 0..2000_u16 {
            let (group, count) = groups[usize::from(number % 50 == 0)];
            let mut batch = KvBatch::default();
            for row in 0..count {
                let key = [&[group][..], &row.to_be_bytes()].concat();
                batch.put(key, number.to_be_bytes().to_vec());
            }
            rows.write(batch).unwrap();
        }
        is_done.store(true, Ordering::Relaxed);
    });
}

#[test]
fn a_scan_may_read_and_write() {
    let directory = tempfile::tempdir().unwrap();
    let (rows, mut model) = (open(directory.path()), Model::new());
    let random = &mut SmallRng::seed_from_u64(1);
    while model.len() < 30 {
        rows.write(any_batch(random, &mut model)).unwrap();
    }
    let view = rows.snapshot();
    let mut remove = |key: &[u8], _: &[u8]| {
        let mut batch = KvBatch::default();
        batch.delete(key.to_vec());
        rows.write(batch).unwrap();
        assert!(view.get(key, &mut |_| ()).unwrap());
        ControlFlow::Continue(())
    };
    view.scan(b"", b"\xff", &mut remove).unwrap();
    assert_eq!(all(view.as_ref()), model);
    assert_eq!(all(rows.snapshot().as_ref()), Model::new());
}

#[test]
fn a_tree_that_cannot_be_written_fails_syncs_and_writes_and_stays_readable() {
    let directory = tempfile::tempdir().unwrap();
    let rows = open(directory.path());
    std::fs::remove_dir_all(directory.path().join("tree")).unwrap();
    let batch = || {
        let mut batch = KvBatch::default();
        batch.put(b"z".to_vec(), vec![1; 3 * TABLE_BYTES]);
        batch
    };
    rows.write(batch()).unwrap();
    assert!(block_on(rows.persist()).is_err());
    assert!(!rows.is_behind());
    assert!(rows.write(batch()).is_err());
    assert!(rows.snapshot().get(b"z", &mut |_| ()).unwrap());
}
