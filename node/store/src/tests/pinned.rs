//! Tests that pinned blobs and segments are kept until the pin is dropped.

use std::rc::Rc;

use filegrid_base::trusted_clock::TrustedTime;
use filegrid_tree::{Command, Extent, FileContent, NewFile, Precondition, Protocol, TreePath};
use futures::FutureExt;

use super::client::publish;
use super::group::Body;
use super::reader::read;
use crate::disk::sim::{Faults, Random, SimDisk};
use crate::kv::MemoryStore;
use crate::simulation::life::{Life, association, data, piece};
use crate::{InlineBlob, SweepStats, log_directory, sweep};

const LOG: u8 = 0;

fn delete(name: &str) -> Command {
    Command::Delete {
        paths: vec![TreePath::parse(name).unwrap()],
        root: TreePath::root(),
    }
}

#[test]
fn a_staged_blob_is_kept_for_a_change_that_nobody_waits_for() {
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let mut life = Life::open(&disk, &rows).unwrap();
    let (key, mut random) = (association(LOG), Random::new(1));
    let store = life.store_of(key).clone();
    let committer = Rc::clone(&life.committers[usize::from(LOG)]);
    let body = Body::new(random.bytes(5000));
    let id = store.blob_id().unwrap();
    let blob = InlineBlob::new(id, body.bytes.clone().into());
    let staged = life.pool.run_until(store.stage(key, blob)).unwrap();
    // Fill its segment with files that are deleted again, so that only the pin keeps it.
    let fill = |life: &mut Life, random: &mut Random| {
        for _ in 0..14 {
            let file = [("/x", Body::new(random.bytes(10_000)))];
            life.pool.run_until(publish(&store, key, &file)).unwrap();
        }
        let gone = store.commit(key, Protocol::Api, delete("/x"), Vec::new(), Vec::new());
        life.pool.run_until(gone).unwrap();
    };
    fill(&mut life, &mut random);
    let command = Command::Publish {
        files: vec![NewFile {
            path: TreePath::parse("/a").unwrap(),
            content: FileContent {
                extents: vec![Extent {
                    blob: id,
                    offset: 0,
                    length: body.bytes.len() as u64,
                    crc32: body.crc32,
                }],
                size: body.bytes.len() as u64,
                crc32: body.crc32,
                sha256: None,
            },
            base: Precondition::Any,
            mtime: None,
        }],
        make_parents: true,
    };
    let commit = store.commit(key, Protocol::Api, command, Vec::new(), vec![staged]);
    // The client disconnects while the change is being written, and the garbage collection runs before it is
    // durable.
    assert!(commit.now_or_never().is_none());
    life.pool.run_until(committer.reclaim()).unwrap();
    for _ in 0..6 {
        fill(&mut life, &mut random);
        life.pool.run_until(committer.reclaim()).unwrap();
    }
    let found = life.pool.run_until(read(&store, key, "/a"));
    assert_eq!(found.unwrap(), Some(body.bytes.clone()));
}

#[test]
fn a_sweep_keeps_pinned_blobs_of_deleted_files() {
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let mut life = Life::open(&disk, &rows).unwrap();
    let key = association(LOG);
    let store = life.store_of(key).clone();
    let file = [("/a", Body::new(Random::new(1).bytes(50_000)))];
    life.pool.run_until(publish(&store, key, &file)).unwrap();
    drop((life, store));
    let mut life = Life::open(&disk, &rows).unwrap();
    let store = life.store_of(key).clone();
    let committer = Rc::clone(&life.committers[usize::from(LOG)]);
    let held = store.pin_file(key, &TreePath::parse("/a").unwrap()).unwrap();
    let gone = store.commit(key, Protocol::Api, delete("/a"), Vec::new(), Vec::new());
    life.pool.run_until(gone).unwrap();
    let swept = sweep(&life.shared, &life.disk, LOG, TrustedTime::simulated(1_000_000));
    assert_eq!(life.pool.run_until(swept).unwrap(), SweepStats::default());
    life.pool.run_until(committer.remove_dead_blobs());
    let content = store.read_pinned(key, &held);
    assert!(life.pool.run_until(content.read_chunk(0, 1)).unwrap().is_some());
    drop((content, held));
    life.pool.run_until(committer.remove_dead_blobs());
    assert!(
        disk.files(|path| path.to_string_lossy().contains("/blobs/"))
            .is_empty()
    );
}

#[test]
fn readers_keep_their_own_bytes_and_not_whole_segments() {
    const HELD: usize = 40;
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let mut life = Life::open(&disk, &rows).unwrap();
    let (key, mut random) = (association(LOG), Random::new(1));
    let store = life.store_of(key).clone();
    let committer = Rc::clone(&life.committers[usize::from(LOG)]);
    let mut held = Vec::new();
    for _ in 0..HELD {
        let body = Body::new(random.bytes(500));
        life.pool
            .run_until(publish(&store, key, &[("/a", Rc::clone(&body))]))
            .unwrap();
        held.push((
            store.pin_file(key, &TreePath::parse("/a").unwrap()).unwrap(),
            body,
        ));
        // Fill the rest of its segment with garbage.
        for _ in 0..14 {
            let file = [("/a", Body::new(random.bytes(10_000)))];
            life.pool.run_until(publish(&store, key, &file)).unwrap();
        }
    }
    for _ in 0..30 {
        life.pool.run_until(committer.reclaim()).unwrap();
        life.pool.run_until_stalled();
    }
    let segments = disk.files(|path| {
        let is_of_log = path.starts_with(log_directory(&data(), LOG));
        is_of_log && path.extension().is_some_and(|extension| extension == "seg")
    });
    assert!(
        segments.len() < HELD / 2,
        "{} segments are kept for 12 KB",
        segments.len()
    );
    for (held, body) in &held {
        let content = store.read_pinned(key, held);
        let (bytes, _) = life.pool.run_until(piece(&content, 0, u64::MAX)).unwrap();
        assert_eq!(bytes, body.bytes);
    }
}
