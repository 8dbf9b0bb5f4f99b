//! Tests which writes may use the space that is left on a full disk.

use std::rc::Rc;

use filegrid_base::uring::AlignedBuf;
use filegrid_tree::{Command, FileChecksum, Id, Protocol, TreePath};

use super::client::publish;
use super::group::Body;
use crate::disk::sim::{Faults, Random, SimDisk};
use crate::kv::MemoryStore;
use crate::limits::BLOB_ALLOCATE_MIN_BYTES;
use crate::log::LogOptions;
use crate::simulation::life::{Life, OPTIONS, SHORT_SEGMENT_BYTES, association, data};
use crate::{Shared, Store, StoreError, collect_garbage, log_directory};

const LOG: u8 = 0;

fn set_capacity(disk: &SimDisk, free_bytes: u64) {
    disk.set_faults(Faults {
        capacity_bytes: Some(disk.used_bytes() + free_bytes),
        ..Faults::default()
    });
}

fn path(text: &str) -> TreePath {
    TreePath::parse(text).unwrap()
}

fn is_full<T: std::fmt::Debug>(done: &Result<T, StoreError>) -> bool {
    match done {
        Ok(_) => false,
        Err(StoreError::Full) => true,
        Err(error) => panic!("{error}"),
    }
}

/// Uploads wait for new segments instead of failing while the disk has room.
#[test]
fn a_burst_waits_for_the_next_segment() {
    let disk = SimDisk::new(1, Faults::default());
    let mut life = Life::open(&disk, &MemoryStore::default()).unwrap();
    let (key, mut random) = (association(LOG), Random::new(1));
    let store = life.store_of(key).clone();
    let segments = u64::from(OPTIONS.segment_bytes) * 4 * OPTIONS.ready_segments as u64;
    let uploads = (0..segments / 10_000).map(|number| {
        let (store, bytes) = (store.clone(), random.bytes(10_000));
        async move {
            let name = format!("/{number}");
            publish(&store, key, &[(name.as_str(), Body::new(bytes))]).await
        }
    });
    for done in life.pool.run_until(futures::future::join_all(uploads)) {
        assert!(!is_full(&done));
    }
}

#[test]
fn only_deletes_may_use_the_reserve() {
    let disk = SimDisk::new(1, Faults::default());
    let mut life = Life::open(&disk, &MemoryStore::default()).unwrap();
    life.pool.run_until_stalled();
    set_capacity(&disk, 0);
    let (key, mut random) = (association(LOG), Random::new(1));
    let store = life.store_of(key).clone();
    let mut files = 0;
    loop {
        let (name, body) = (format!("/{files}"), Body::new(random.bytes(10_000)));
        let file = [(name.as_str(), body)];
        if is_full(&life.pool.run_until(publish(&store, key, &file))) {
            break;
        }
        files += 1;
    }
    assert!(files > 20, "only {files} files had room");
    let mut command = |command| {
        let done = store.commit(key, Protocol::Api, command, Vec::new(), Vec::new());
        life.pool.run_until(done)
    };
    // Every command may use the rest of the active segment.
    let set_time = || Command::SetTime {
        path: path("/0"),
        mtime: 1,
    };
    let mut left = 0;
    while !is_full(&command(set_time())) {
        left += 1;
        assert!(left < 1000, "SetTime must not use the reserve");
    }
    let sum = FileChecksum {
        directory: Id(*key.as_bytes()),
        name: "0".to_owned(),
        version: 1,
        sha256: [0; 32],
    };
    let refused = [
        Command::Move {
            moves: vec![(path("/0"), path("/a"))],
            replace: false,
        },
        Command::SetSha256 { sums: vec![sum] },
        Command::MakeDir {
            path: path("/d"),
            parents: false,
            existing_ok: false,
        },
    ];
    for refused in refused {
        assert!(is_full(&command(refused.clone())), "{refused:?}");
    }
    let delete = Command::Delete {
        paths: vec![path("/0")],
        root: TreePath::root(),
    };
    command(delete).unwrap();
}

/// Fills the log to the last block that clients may use.
///
/// First a segment with only changes, then files below `/d`, which is deleted and waits to be purged.
fn fill(life: &mut Life, disk: &SimDisk) {
    life.pool.run_until_stalled();
    set_capacity(disk, 0);
    let (key, mut random) = (association(LOG), Random::new(1));
    let store = life.store_of(key).clone();
    let mut command = |command| {
        let done = store.commit(key, Protocol::Api, command, Vec::new(), Vec::new());
        life.pool.run_until(done)
    };
    for mtime in 0..40 {
        let path = TreePath::root();
        command(Command::SetTime { path, mtime }).unwrap();
    }
    for file in 0.. {
        let (name, body) = (format!("/d/{file}"), Body::new(random.bytes(10_000)));
        let file = [(name.as_str(), body)];
        if is_full(&life.pool.run_until(publish(&store, key, &file))) {
            break;
        }
    }
    let mut delete = |name: &str| {
        let command = Command::Delete {
            paths: vec![path(name)],
            root: TreePath::root(),
        };
        let done = store.commit(key, Protocol::Api, command, Vec::new(), Vec::new());
        life.pool.run_until(done)
    };
    delete("/d").unwrap();
    let mut deletes = 0;
    while !is_full(&delete("/nothing")) {
        deletes += 1;
        assert!(deletes < 5000, "deletes must not use the whole reserve");
    }
}

#[test]
fn garbage_collection_cures_a_log_that_deletes_have_filled() {
    for reserve_segments in [2, 3] {
        let disk = SimDisk::new(1, Faults::default());
        let options = LogOptions {
            reserve_segments,
            ready_segments: 4,
            ..OPTIONS
        };
        let mut life = Life::open_with(&disk, &MemoryStore::default(), options).unwrap();
        fill(&mut life, &disk);
        collect(&mut life);
        upload(&mut life, "/again");
    }
}

/// Runs the garbage collection until it has nothing left to do.
fn collect(life: &mut Life) {
    let committer = Rc::clone(&life.committers[usize::from(LOG)]);
    for look in 1..20 {
        life.pool
            .run_until(collect_garbage(&committer, 4 * look))
            .unwrap();
        life.pool.run_until_stalled();
    }
}

fn upload(life: &mut Life, name: &str) {
    let store = life.stores[usize::from(LOG)].clone();
    let file = [(name, Body::new(vec![1; 10_000]))];
    life.pool
        .run_until(publish(&store, association(LOG), &file))
        .unwrap();
}

/// The short segments from the beginning of a log must not take the place of its reserve.
#[test]
fn a_log_grows_into_longer_segments_and_keeps_its_reserve() {
    let disk = SimDisk::new(1, Faults::default());
    let options = LogOptions {
        first_segment_bytes: SHORT_SEGMENT_BYTES,
        ..OPTIONS
    };
    let directory = log_directory(&data(), LOG).join("log");
    let count = |bytes: u32| {
        let segments = disk.files(|path| path.parent() == Some(&directory));
        segments
            .iter()
            .filter(|(_, length)| *length == u64::from(bytes))
            .count()
    };
    let mut life = Life::open_with(&disk, &MemoryStore::default(), options).unwrap();
    life.pool.run_until_stalled();
    let first = 1 + options.ready_segments;
    assert_eq!(
        (count(SHORT_SEGMENT_BYTES), count(options.segment_bytes)),
        (first, 0)
    );
    for file in 0..100 {
        upload(&mut life, &format!("/{file}"));
    }
    life.pool.run_until_stalled();
    assert!(count(options.segment_bytes) > options.ready_segments);
    let delete = Command::Delete {
        paths: vec![TreePath::root()],
        root: TreePath::root(),
    };
    let store = life.stores[usize::from(LOG)].clone();
    let done = store.commit(association(LOG), Protocol::Api, delete, Vec::new(), Vec::new());
    life.pool.run_until(done).unwrap();
    collect(&mut life);
    fill(&mut life, &disk);
    collect(&mut life);
    upload(&mut life, "/again");
}

#[test]
fn a_purge_has_room_that_deletes_have_not() {
    let disk = SimDisk::new(1, Faults::default());
    let mut life = Life::open(&disk, &MemoryStore::default()).unwrap();
    fill(&mut life, &disk);
    let committer = Rc::clone(&life.committers[usize::from(LOG)]);
    assert!(life.pool.run_until(committer.purge()).unwrap());
}

#[test]
fn large_blobs_leave_the_low_water_mark_alone() {
    const LOW_WATER_BYTES: u64 = 3 << 20;
    let disk = SimDisk::new(1, Faults::default());
    let mut life = Life::open(&disk, &MemoryStore::default()).unwrap();
    life.pool.run_until_stalled();
    let shared = Shared {
        low_water_bytes: LOW_WATER_BYTES,
        ..life.shared.clone()
    };
    let store = Store::new(shared, 0, Rc::clone(&life.disk));
    let piece = || {
        let mut buffer = AlignedBuf::with_capacity(1 << 20);
        buffer.resize_zeroed(1 << 20);
        buffer
    };
    set_capacity(&disk, LOW_WATER_BYTES + 3 * BLOB_ALLOCATE_MIN_BYTES);
    let committer = Rc::clone(&life.committers[usize::from(LOG)]);
    life.pool.run_until(async {
        let mut writer = store.blob_writer(association(LOG)).await.unwrap();
        let mut pieces = 0;
        // The limit also ends an upload of unknown length that is in progress.
        while !is_full(&writer.write(piece()).await) {
            pieces += 1;
            assert!(disk.free_bytes() >= LOW_WATER_BYTES);
        }
        assert!((2..=3).contains(&pieces), "{pieces}");
        drop(writer);
        committer.remove_dead_blobs().await;
        assert!(disk.free_bytes() >= LOW_WATER_BYTES + 3 * BLOB_ALLOCATE_MIN_BYTES);
    });
}
