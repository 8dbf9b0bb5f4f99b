//! Tests that the checksum job and the scrub read copies once, and that associations take turns.

use std::cell::Cell;

use filegrid_base::uring::AlignedBuf;
use filegrid_tree::{AssociationId, Command, Extent, NewFile, Precondition, Protocol, Row, TreePath, lookup};
use futures::future::join;

use super::client::publish;
use super::group::Body;
use crate::blob::blob_path;
use crate::disk::sim::{Faults, SimDisk, turns};
use crate::kv::MemoryStore;
use crate::limits::CHECKSUM_TURN_BYTES;
use crate::scrub::{Scrub, ScrubStep};
use crate::simulation::life::{LOGS, Life, association};
use crate::{ChecksumJob, Store, content_of, log_of, sha256_of};

fn path(text: &str) -> TreePath {
    TreePath::parse(text).unwrap()
}

/// Publishes a file without a checksum, and returns the one that it must get.
fn upload(life: &mut Life, key: AssociationId, name: &str, size: usize) -> [u8; 32] {
    let (store, body) = (life.store_of(key).clone(), Body::new(vec![7; size]));
    let sha256 = sha256_of(&body.bytes);
    life.pool
        .run_until(publish(&store, key, &[(name, body)]))
        .unwrap();
    // As after a restart, the job must read the file.
    store
        .0
        .shared
        .early_checksums
        .take(&store.open(key, &path(name)).unwrap().row.extents[0]);
    sha256
}

fn checksum(store: &Store, key: AssociationId, name: &str) -> Option<[u8; 32]> {
    match lookup(store.view().as_ref(), key, &path(name)).unwrap() {
        Some(Row::File(row)) => row.sha256,
        other => panic!("{name}: {other:?}"),
    }
}

#[test]
fn copies_are_read_once() {
    const SIZE: usize = 1 << 20;
    let (disk, key) = (SimDisk::new(1, Faults::default()), association(0));
    let mut life = Life::open(&disk, &MemoryStore::default()).unwrap();
    let (store, expected) = (life.store_of(key).clone(), upload(&mut life, key, "/a", SIZE));
    let names: Vec<_> = (0..100).map(|number| format!("/{number}")).collect();
    let copy = Command::Copy {
        copies: names.iter().map(|name| (path("/a"), path(name))).collect(),
        is_deep: true,
        replace: false,
        staging: None,
    };
    let copied = store.commit(key, Protocol::Api, copy, Vec::new(), Vec::new());
    life.pool.run_until(copied).unwrap();
    assert_eq!(checksum(&store, key, "/0"), None);
    let (mut job, is_done) = (ChecksumJob::default(), Cell::new(false));
    let hash = async {
        while store.hash_some_files(&mut job).await.unwrap() {}
        is_done.set(true);
    };
    let watch = async {
        while !is_done.get() {
            // A turn that read each copy would end before the last one.
            assert_eq!(checksum(&store, key, "/a"), checksum(&store, key, "/99"));
            turns(1).await;
        }
    };
    life.pool.run_until(join(hash, watch));
    assert!(
        names
            .iter()
            .all(|name| checksum(&store, key, name) == Some(expected))
    );
    let mut scrub = Scrub::default();
    for _ in 0..2 {
        let mut bytes = 0;
        while let ScrubStep::Bytes(read) = life.pool.run_until(store.scrub_step(&mut scrub)).unwrap() {
            bytes += read;
        }
        assert_eq!(bytes, SIZE as u64);
    }
}

#[test]
fn a_large_file_does_not_delay_the_checksum_of_another_association() {
    let mut life = Life::open(&SimDisk::new(1, Faults::default()), &MemoryStore::default()).unwrap();
    let mut keys = (1..=u8::MAX).map(|byte| AssociationId::from_bytes([byte; 16]));
    let [first, second] = [(); 2].map(|()| keys.find(|key| log_of(*key, LOGS) == 0).unwrap());
    let size = usize::try_from(CHECKSUM_TURN_BYTES).unwrap() + (2 << 20);
    let large = upload(&mut life, first, "/large", size);
    upload(&mut life, second, "/small", 20_000);
    let (store, mut job) = (life.store_of(first).clone(), ChecksumJob::default());
    let watch = async {
        while checksum(&store, second, "/small").is_none() {
            turns(1).await;
        }
        checksum(&store, first, "/large")
    };
    let (hashed, meanwhile) = life.pool.run_until(join(store.hash_some_files(&mut job), watch));
    assert!(hashed.unwrap());
    assert_eq!(
        (meanwhile, checksum(&store, first, "/large")),
        (None, Some(large))
    );
}

/// Writes parts of a blob at their offsets, as a resumable upload does, and lets the job hash it.
///
/// Unless the job `may_read`, it finds no blob file.
fn assert_is_hashed(parts: &[(usize, &[u8])], may_read: bool) {
    let (disk, key) = (SimDisk::new(1, Faults::default()), association(0));
    let mut life = Life::open(&disk, &MemoryStore::default()).unwrap();
    let (store, mut all) = (life.store_of(key).clone(), Vec::new());
    life.pool.run_until(async {
        let (empty, _pin) = store.blob_writer(key).await.unwrap().finish().await.unwrap();
        let extent_of = |bytes: &[u8]| Extent {
            length: bytes.len() as u64,
            crc32: crc32fast::hash(bytes),
            ..empty
        };
        for (offset, bytes) in parts {
            all.truncate(*offset);
            let mut writer = store.continue_blob(key, &extent_of(&all)).await.unwrap();
            let mut buffer = AlignedBuf::with_capacity(bytes.len());
            buffer.append(bytes);
            writer.write(buffer).await.unwrap();
            writer.finish().await.unwrap();
            all.extend_from_slice(bytes);
        }
        let file = NewFile {
            path: path("/a"),
            content: content_of(extent_of(&all), None),
            base: Precondition::Any,
            mtime: None,
        };
        let publish = Command::Publish {
            files: vec![file],
            make_parents: false,
        };
        store
            .commit(key, Protocol::Api, publish, Vec::new(), Vec::new())
            .await
            .unwrap();
        if !may_read {
            let blobs = store.committer_of(key).unwrap().blobs_directory();
            store.0.disk.remove(&blob_path(&blobs, empty.blob)).await.unwrap();
        }
    });
    life.pool
        .run_until(store.hash_some_files(&mut ChecksumJob::default()))
        .unwrap();
    assert_eq!(checksum(&store, key, "/a"), Some(sha256_of(&all)));
}

#[test]
fn a_blob_is_read_back_only_if_some_of_its_bytes_were_replaced() {
    let (first, second) = ((0, &[1; 8192][..]), (8192, &[2; 4096][..]));
    assert_is_hashed(&[first, second, (12_288, &[3; 5])], false);
    assert_is_hashed(&[first, second, (8192, &[3; 4096])], true);
}
