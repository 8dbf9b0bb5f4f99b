//! Tests idempotency keys on a disk that loses power.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use filegrid_base::clock;
use filegrid_base::trusted_clock::TrustedTime;
use filegrid_common::calendar::DAY_MS;
use filegrid_journal::sim::{play_all, seeds};
use filegrid_tree::{Command, NewFile, Precondition, Protocol, TreePath, lookup};

use crate::disk::sim::{Faults, Random, SimDisk, turns};
use crate::kv::MemoryStore;
use crate::simulation::life::{Life, association};
use crate::{
    ChangeSource, Consumer, IdempotencyKey, KeyUse, Store, StoreError, UploadCommand, UploadInfo, UploadOp,
};

/// Number of different uploads, which is also the limit of keys.
const UPLOADS: u8 = 12;

fn key(number: u8) -> IdempotencyKey {
    IdempotencyKey {
        association: association(0),
        user: [1; 16],
        name: [number; 16],
    }
}

/// Commits a file, a complete upload resource or an unfinished one, depending on the number.
async fn upload(store: &Store, number: u8) -> Result<(), StoreError> {
    let used = KeyUse {
        key: Arc::new(key(number)),
        request: [number; 16],
        max_count: UPLOADS.into(),
    };
    let source = ChangeSource {
        key: Some(Box::new(used)),
        ..Protocol::Api.into()
    };
    let (content, blob) = store.small_content(vec![number; 5000])?;
    let (path, blobs) = (format!("/{number}"), Vec::from_iter(blob));
    let info = UploadInfo {
        path,
        creator: "AK_1".to_owned(),
        is_new: false,
        ..UploadInfo::held()
    };
    let op = match number % 3 {
        0 => UploadOp::Store { info, content },
        1 => UploadOp::Publish {
            info,
            content,
            parts: Vec::new(),
            joined: String::new(),
        },
        _ => {
            let file = NewFile {
                path: TreePath::from_walk(&info.path),
                content,
                base: Precondition::Any,
                mtime: None,
            };
            let command = Command::Publish {
                files: vec![file],
                make_parents: false,
            };
            return store
                .commit(association(0), source, command, blobs, Vec::new())
                .await
                .map(drop);
        }
    };
    let command = UploadCommand { continued: None, op };
    store
        .commit_upload(association(0), source, command, blobs)
        .await
        .map(drop)
}

/// Returns the number of files and unfinished uploads that the upload with a number has left.
fn stored_count(store: &Store, number: u8) -> usize {
    let path = TreePath::from_walk(&format!("/{number}"));
    let file = lookup(store.view().as_ref(), association(0), &path).unwrap();
    let unfinished = store.upload_resources(association(0), None, 100).unwrap();
    file.iter().count()
        + unfinished
            .iter()
            .filter(|upload| upload.info.path == path.as_str())
            .count()
}

/// Returns the numbers of results, of entries in queues, and of users.
fn row_counts(rows: &MemoryStore) -> [usize; 3] {
    [Consumer::IdempotencyKey, Consumer::KeyQueue, Consumer::KeyOwner]
        .map(|kind| rows.dump().iter().filter(|(key, _)| kind.owns(key)).count())
}

/// Sends each upload from two shards in each life, until one life has no power cut.
fn play(seed: u64) {
    let (mut random, stored) = (Random::new(seed), Rc::new(RefCell::new(BTreeSet::new())));
    let (mut disk, mut rows) = (SimDisk::new(seed, Faults::default()), MemoryStore::default());
    for is_cut in [true, true, true, false] {
        let mut life = Life::open(&disk, &rows).unwrap();
        life.pool.run_until_stalled();
        for number in 0..UPLOADS {
            let has_key = life.stores[0].stored_result(&key(number)).unwrap().is_some();
            assert_eq!(
                stored_count(&life.stores[0], number),
                usize::from(has_key),
                "{number}"
            );
            assert!(has_key || !stored.borrow().contains(&number), "{number} was lost");
            stored.borrow_mut().extend(has_key.then_some(number));
            for store in &life.stores {
                let (store, stored, delay) = (store.clone(), Rc::clone(&stored), random.below(60));
                life.spawn(async move {
                    turns(delay).await;
                    if upload(&store, number).await.is_ok() {
                        assert!(stored.borrow_mut().insert(number), "{number} was stored twice");
                    }
                });
            }
        }
        disk.set_faults(Faults {
            crash_at: is_cut.then(|| 1 + random.below(6)),
            ..Faults::default()
        });
        life.pool.run_until_stalled();
        drop(life);
        let kept = usize::try_from(random.below(1000)).unwrap();
        disk = disk.power_cycle(Faults::default());
        rows = rows.power_cut(|batches| kept % (batches + 1));
    }
    assert_eq!(stored.borrow().len(), usize::from(UPLOADS));
}

#[test]
fn a_key_and_its_upload_survive_a_power_cut_together_or_not_at_all() {
    play_all(seeds(30), play);
}

#[test]
fn expired_keys_leave_no_row() {
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let mut life = Life::open(&disk, &rows).unwrap();
    let (store, committer) = (life.stores[0].clone(), Rc::clone(&life.committers[0]));
    // The second keys are from a clock that was a year ahead.
    for today in [0, -365] {
        for number in 0..UPLOADS {
            life.pool.run_until(upload(&store, number)).unwrap();
        }
        let refused = life.pool.run_until(upload(&store, UPLOADS));
        assert!(matches!(refused, Err(StoreError::TooManyKeys(_))), "{refused:?}");
        let all = [usize::from(UPLOADS), usize::from(UPLOADS), 1];
        for (days, expected) in [(0, all), (6, all), (8, [0; 3])] {
            let now = TrustedTime::simulated(clock::now_ms() + (today + days) * DAY_MS);
            life.pool.run_until(committer.expire_keys(None, now)).unwrap();
            assert_eq!(row_counts(&rows), expected, "after {days} days");
        }
    }
}
