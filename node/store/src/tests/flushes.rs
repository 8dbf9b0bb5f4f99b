//! Tests the flushes of pictures and of large uploads, and that both survive power cuts.

use filegrid_base::limits::BLOCK_BYTES;
use filegrid_base::uring::AlignedBuf;
use filegrid_journal::sim::{play_all, seeds};
use filegrid_tree::{Command, NewFile, Precondition, Protocol, TreePath};
use futures::future::join_all;

use super::reader::read;
use crate::disk::sim::{Faults, Random, SimDisk};
use crate::kv::MemoryStore;
use crate::limits::{BATCH_TARGET_BYTES, INLINE_MAX_BYTES, PICTURE_MAX_BYTES};
use crate::log::{Durability, LogOptions};
use crate::simulation::life::{Life, OPTIONS, association};
use crate::{JobRecord, StagedFiles, StoreError, sha256_of};

const PICTURE_BYTES: usize = 300_000;

fn open(disk: &SimDisk, rows: &MemoryStore) -> Life {
    let options = LogOptions {
        segment_bytes: 8 << 20,
        first_segment_bytes: 8 << 20,
        batch_bytes: BATCH_TARGET_BYTES,
        ready_segments: 0,
        ..OPTIONS
    };
    let mut life = Life::open_with(disk, rows, options).unwrap();
    life.pool.run_until_stalled();
    life
}

fn content(number: u64, length: usize) -> Vec<u8> {
    Random::new(number).bytes(length)
}

/// Uploads files at the same time. Returns for each one if it was acknowledged.
fn upload(life: &mut Life, count: u64, length: usize) -> Vec<bool> {
    let store = life.store_of(association(0)).clone();
    let upload = async |number| {
        let (content, blob) = store.small_content(content(number, length)).unwrap();
        let file = NewFile {
            path: TreePath::parse(&format!("/{number}")).unwrap(),
            content,
            base: Precondition::Any,
            mtime: None,
        };
        let command = Command::Publish {
            files: vec![file],
            make_parents: false,
        };
        let published = store.commit(
            association(0),
            Protocol::Api,
            command,
            Vec::from_iter(blob),
            Vec::new(),
        );
        published.await.is_ok()
    };
    life.pool.run_until(join_all((0..count).map(upload)))
}

#[test]
fn waiting_uploads_share_their_flushes() {
    // Four short batches keep the disk busy, and the other uploads fit into a long one.
    for (count, length, flushes) in [(1, PICTURE_BYTES, 1), (16, PICTURE_BYTES, 5), (48, 100_000, 5)] {
        let disk = SimDisk::new(1, Faults::default());
        let mut life = open(&disk, &MemoryStore::default());
        let before = disk.operations();
        assert!(!upload(&mut life, count, length).contains(&false));
        // Each operation is a durable write of the log.
        assert_eq!(disk.operations() - before, flushes, "{count} of {length} bytes");
    }
}

#[test]
fn a_power_cut_leaves_pictures_whole_or_unacknowledged() {
    for seed in 0..14 {
        let disk = SimDisk::new(seed, Faults::default());
        let mut life = open(&disk, &MemoryStore::default());
        disk.set_faults(Faults {
            crash_at: Some(1 + seed % 7),
            ..Faults::default()
        });
        let acknowledged = upload(&mut life, 24, PICTURE_BYTES);
        drop(life);
        let mut life = open(&disk.power_cycle(Faults::default()), &MemoryStore::default());
        let store = life.store_of(association(0)).clone();
        for (number, is_acknowledged) in (0..).zip(acknowledged) {
            let found = life
                .pool
                .run_until(read(&store, association(0), &format!("/{number}")));
            let is_right = found
                .unwrap()
                .map_or(!is_acknowledged, |bytes| bytes == content(number, PICTURE_BYTES));
            assert!(is_right, "seed {seed}, picture {number}");
        }
    }
}

/// Uploads a large blob to `/large`, in more buffers than its queue holds.
fn upload_large(life: &mut Life, bytes: &[u8]) -> Result<(), StoreError> {
    let store = life.store_of(association(0)).clone();
    life.pool.run_until(async {
        let mut writer = store.blob_writer(association(0)).await?.for_simulated_upload();
        for piece in bytes.chunks(BLOCK_BYTES) {
            let mut buffer = AlignedBuf::with_capacity(BLOCK_BYTES);
            buffer.append(piece);
            writer.write(buffer).await?;
        }
        let (content, _pin) = writer.finish_content().await?;
        assert_eq!(content.sha256, Some(sha256_of(bytes)));
        let file = NewFile {
            path: TreePath::parse("/large").unwrap(),
            content,
            base: Precondition::Any,
            mtime: None,
        };
        let command = Command::Publish {
            files: vec![file],
            make_parents: false,
        };
        let published = store.commit(association(0), Protocol::Api, command, Vec::new(), Vec::new());
        published.await.map(drop)
    })
}

#[test]
fn a_large_upload_fails_with_any_write_or_flush_and_is_whole_after_a_power_cut() {
    const PIECES_COUNT: usize = 40;
    play_all(seeds(1), |seed| {
        let bytes = content(seed, PIECES_COUNT * BLOCK_BYTES - 100);
        let run = |faults: Faults| {
            let disk = SimDisk::new(seed, Faults::default());
            let mut life = Life::open(&disk, &MemoryStore::default()).unwrap();
            life.pool.run_until_stalled();
            disk.set_faults(faults);
            let is_acknowledged = upload_large(&mut life, &bytes).is_ok();
            let count = disk.operations();
            drop(life);
            let rows = MemoryStore::default();
            let mut life = Life::open(&disk.power_cycle(Faults::default()), &rows).unwrap();
            let store = life.store_of(association(0)).clone();
            let found = life
                .pool
                .run_until(read(&store, association(0), "/large"))
                .unwrap();
            assert!(found.map_or(!is_acknowledged, |found| found == bytes));
            is_acknowledged.then_some(count)
        };
        let count = run(Faults::default()).unwrap();
        for number in 1..=count {
            let failing = Faults {
                fail_at: Some(number),
                ..Faults::default()
            };
            assert_eq!(run(failing), None, "operation {number} has failed");
            let cutting = Faults {
                crash_at: Some(number),
                ..Faults::default()
            };
            assert_eq!(run(cutting), None, "the power has failed in operation {number}");
        }
    });
}

#[test]
fn jobs_that_share_a_failed_sync_of_a_relaxed_log_all_fail() {
    let run = |fail_at| {
        let disk = SimDisk::new(1, Faults::default());
        let options = LogOptions {
            durability: Durability::Relaxed,
            ..OPTIONS
        };
        let mut life = Life::open_with(&disk, &MemoryStore::default(), options).unwrap();
        life.pool.run_until_stalled();
        let client = life.shared.client();
        let commit = async |name| {
            let command = Command::MakeDir {
                path: TreePath::parse(name).unwrap(),
                parents: false,
                existing_ok: false,
            };
            let source = Protocol::Api.into();
            let files = StagedFiles::default();
            let done = client.commit_job(association(0), source, vec![command], files, JobRecord::default());
            done.await.is_ok()
        };
        disk.set_faults(Faults {
            fail_at,
            ..Faults::default()
        });
        let acknowledged = life.pool.run_until(join_all(["/a", "/b"].map(commit)));
        (acknowledged, disk.operations())
    };
    let (acknowledged, count) = run(None);
    assert_eq!(acknowledged, [true, true]);
    // The last operation is the sync.
    assert_eq!(run(Some(count)).0, [false, false]);
}

#[test]
fn a_crowded_log_takes_no_pictures() {
    let mut life = open(&SimDisk::new(1, Faults::default()), &MemoryStore::default());
    let store = life.store_of(association(0)).clone();
    let committer = store.committer_of(association(0)).unwrap();
    let logged_max_bytes = || {
        store.check_room_for_pictures(&committer, 8 << 20);
        store.logged_max_bytes(association(0))
    };
    committer.enable_shipping();
    assert_eq!(logged_max_bytes(), PICTURE_MAX_BYTES);
    upload(&mut life, 4, PICTURE_BYTES);
    assert_eq!(logged_max_bytes(), INLINE_MAX_BYTES);
    committer.set_shipped(committer.progress().applied(), None);
    assert_eq!(logged_max_bytes(), PICTURE_MAX_BYTES);
    committer.set_space_short(true);
    assert_eq!(logged_max_bytes(), INLINE_MAX_BYTES);
}

#[test]
fn a_forgotten_picture_returns_to_memory_with_its_next_read() {
    let disk = SimDisk::new(1, Faults::default());
    disk.cache_all();
    let mut life = open(&disk, &MemoryStore::default());
    upload(&mut life, 1, PICTURE_BYTES);
    let store = life.store_of(association(0)).clone();
    let mut reads_from_memory = |()| {
        let file = store
            .open_to_read(association(0), &TreePath::parse("/0").unwrap())
            .unwrap();
        life.pool.run_until(file.content.read_chunk(0, 1)).unwrap();
        file.content.memory_file(0..1).is_some()
    };
    assert_eq!([(); 3].map(&mut reads_from_memory), [false, false, true]);
    store.forget_hot_pictures();
    assert_eq!([(); 2].map(&mut reads_from_memory), [false, true]);
}

#[test]
fn a_picture_that_the_page_cache_has_dropped_is_not_kept_in_memory() {
    let mut life = open(&SimDisk::new(1, Faults::default()), &MemoryStore::default());
    upload(&mut life, 1, PICTURE_BYTES);
    let store = life.store_of(association(0)).clone();
    for _ in 0..3 {
        let file = store
            .open_to_read(association(0), &TreePath::parse("/0").unwrap())
            .unwrap();
        life.pool.run_until(file.content.read_chunk(0, 1)).unwrap();
        assert!(file.content.memory_file(0..1).is_none());
    }
}
