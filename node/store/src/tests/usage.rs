//! Tests usage and quotas.

use std::rc::Rc;
use std::sync::Arc;

use filegrid_journal::sim::{play_all, seeds};
use filegrid_tree::{Bin, BinPolicy, Command, Protocol, TreePath};
use futures::future::join_all;

use super::client::{publish, publish_as};
use super::group::Body;
use crate::disk::sim::{Faults, Random, SimDisk, turns};
use crate::kv::{KvBatch, KvStore as _, MemoryStore};
use crate::simulation::audit::{audit, is_path_bound};
use crate::simulation::life::{Life, association};
use crate::{
    AccountQuota, ChangeSource, Quota, QuotaCheck, QuotaExceeded, QuotaLimit, QuotaOwner, StoreError, Usage,
};

const LOG: u8 = 0;

fn start() -> (SimDisk, MemoryStore, Life) {
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let life = Life::open(&disk, &rows).unwrap();
    (disk, rows, life)
}

fn path(text: &str) -> TreePath {
    TreePath::parse(text).unwrap()
}

fn body(length: usize) -> Rc<Body> {
    Body::new(vec![7; length])
}

fn limited(check: QuotaCheck) -> ChangeSource {
    ChangeSource {
        quota: Some(Arc::new(check)),
        ..Protocol::Api.into()
    }
}

/// Returns a client whose association may store so much.
fn client(max_bytes: Option<u64>, max_files: Option<u64>) -> ChangeSource {
    limited(QuotaCheck {
        association: Quota { max_bytes, max_files },
        account: None,
    })
}

/// Returns an account that may store so many bytes in its root.
fn account(root: &str, max_bytes: u64) -> ChangeSource {
    limited(QuotaCheck {
        association: Quota::default(),
        account: Some(AccountQuota {
            id: 5,
            root: path(root),
            quota: Quota {
                max_bytes: Some(max_bytes),
                max_files: None,
            },
        }),
    })
}

/// Returns the refusal of a change; `None` if it has happened.
fn refusal<T: std::fmt::Debug>(done: Result<T, StoreError>) -> Option<QuotaExceeded> {
    match done {
        Ok(_) => None,
        Err(StoreError::Quota(exceeded)) => Some(exceeded),
        Err(error) => panic!("{error}"),
    }
}

fn upload(life: &mut Life, source: &ChangeSource, name: &str, length: usize) -> Option<QuotaExceeded> {
    let store = life.stores[usize::from(LOG)].clone();
    let file = [(name, body(length))];
    let published = publish_as(&store, association(LOG), source.clone(), &file);
    refusal(life.pool.run_until(published))
}

fn commit(life: &mut Life, source: &ChangeSource, command: Command) -> Result<(), StoreError> {
    let store = life.stores[usize::from(LOG)].clone();
    let committed = store.commit(association(LOG), source.clone(), command, Vec::new(), Vec::new());
    life.pool.run_until(committed).map(drop)
}

fn usage(life: &Life) -> Usage {
    life.stores[0].usage(association(LOG)).unwrap().files
}

#[test]
fn uploads_at_the_same_time_never_exceed_a_quota() {
    const MAX_BYTES: u64 = 40_000;
    for seed in 0..10 {
        let (_disk, rows, mut life) = start();
        let mut random = Random::new(seed);
        let uploads = (0..100).map(|number| {
            // Half of them come from the other shard.
            let store = life.stores[number % life.stores.len()].clone();
            let length = usize::try_from(1 + random.below(2000)).unwrap();
            let late = random.below(60);
            let source = client(Some(MAX_BYTES), None);
            async move {
                turns(late).await;
                let name = format!("/{}/{number}", number % 7);
                let file = [(name.as_str(), body(length))];
                let done = publish_as(&store, association(LOG), source, &file).await;
                let stored = store.usage(association(LOG)).unwrap().files.bytes;
                assert!(stored <= MAX_BYTES, "{stored} bytes are stored");
                (length as u64, refusal(done))
            }
        });
        let done = life.pool.run_until(join_all(uploads));
        let stored = usage(&life).bytes;
        let accepted = done.iter().filter(|(_, refusal)| refusal.is_none());
        assert_eq!(accepted.map(|(length, _)| length).sum::<u64>(), stored);
        assert!(stored <= MAX_BYTES);
        for (length, refusal) in &done {
            // Nothing was deleted, so a refused file does not fit at the end either.
            assert!(refusal.is_none() || stored + length > MAX_BYTES, "seed {seed}");
        }
        audit(&rows);
    }
}

#[test]
fn files_and_directories_at_the_same_time_never_exceed_a_quota() {
    let (_disk, rows, mut life) = start();
    let source = client(None, Some(10));
    let store = life.stores[usize::from(LOG)].clone();
    let changes = (0..40).map(|number| {
        let (store, source, name) = (store.clone(), source.clone(), format!("/{number}"));
        async move {
            if number % 2 == 0 {
                let file = [(name.as_str(), body(0))];
                return refusal(publish_as(&store, association(LOG), source, &file).await);
            }
            let make = Command::MakeDir {
                path: path(&name),
                parents: false,
                existing_ok: false,
            };
            refusal(
                store
                    .commit(association(LOG), source, make, Vec::new(), Vec::new())
                    .await,
            )
        }
    });
    let done = life.pool.run_until(join_all(changes));
    assert_eq!(done.iter().filter(|refusal| refusal.is_none()).count(), 10);
    assert_eq!(usage(&life).entries, 10);
    let refused = done.into_iter().flatten().next().unwrap();
    assert_eq!((refused.limit, refused.excess), (QuotaLimit::Files(10), 1));
    audit(&rows);
}

#[test]
fn a_replaced_file_counts_only_its_difference() {
    let (_disk, rows, mut life) = start();
    let source = client(Some(1000), None);
    assert_eq!(upload(&mut life, &source, "/a", 900), None);
    let refused = QuotaExceeded {
        owner: QuotaOwner::Association,
        limit: QuotaLimit::Bytes(1000),
        excess: 1,
    };
    assert_eq!(upload(&mut life, &source, "/b", 101), Some(refused));
    assert_eq!(upload(&mut life, &source, "/a", 1001), Some(refused));
    assert_eq!(upload(&mut life, &source, "/a", 1000), None);
    // A raised limit applies at once, and so does a lowered one.
    assert_eq!(upload(&mut life, &client(Some(1500), None), "/b", 500), None);
    let lowered = client(Some(10), None);
    assert!(upload(&mut life, &lowered, "/a", 1001).is_some());
    assert_eq!(upload(&mut life, &lowered, "/a", 999), None);
    let moves = Command::Move {
        moves: vec![(path("/a"), path("/c"))],
        replace: false,
    };
    commit(&mut life, &lowered, moves).unwrap();
    let delete = Command::Delete {
        paths: vec![path("/c")],
        root: TreePath::root(),
    };
    commit(&mut life, &lowered, delete).unwrap();
    assert_eq!((usage(&life).bytes, usage(&life).entries), (500, 1));
    audit(&rows);
}

#[test]
fn an_account_has_a_quota_for_its_root() {
    let (_disk, rows, mut life) = start();
    let source = account("/home", 1000);
    // The first upload creates the root.
    let refused = upload(&mut life, &source, "/home/a", 1001).unwrap();
    assert_eq!((refused.owner, refused.excess), (QuotaOwner::Account, 1));
    // Files of others count if they are in the root.
    let other = ChangeSource::from(Protocol::Api);
    assert_eq!(upload(&mut life, &other, "/home/other/b", 600), None);
    assert_eq!(upload(&mut life, &other, "/elsewhere", 5000), None);
    assert!(upload(&mut life, &source, "/home/a", 401).is_some());
    assert_eq!(upload(&mut life, &source, "/home/a", 400), None);
    let copy = |to: &str| Command::Copy {
        copies: vec![(path("/home/other"), path(to))],
        is_deep: true,
        replace: false,
        staging: None,
    };
    let copied = commit(&mut life, &source, copy("/home/copy"));
    assert_eq!(refusal(copied).map(|refused| refused.excess), Some(600));
    commit(&mut life, &other, copy("/copy")).unwrap();
    let home = life.stores[0].usage_of(association(LOG), &path("/home")).unwrap();
    assert_eq!((home.bytes, home.entries), (1000, 3));
    audit(&rows);
}

#[test]
fn the_directories_down_to_the_root_of_an_account_do_not_count() {
    let (_disk, rows, mut life) = start();
    let source = limited(QuotaCheck {
        association: Quota::default(),
        account: Some(AccountQuota {
            id: 5,
            root: path("/a/home"),
            quota: Quota {
                max_bytes: None,
                max_files: Some(1),
            },
        }),
    });
    assert_eq!(upload(&mut life, &source, "/a/home/1", 1), None);
    assert!(upload(&mut life, &source, "/a/home/2", 1).is_some());
    audit(&rows);
}

#[test]
fn path_bounds_are_built_for_a_tree_that_has_only_usage() {
    let (disk, rows, mut life) = start();
    assert_eq!(upload(&mut life, &Protocol::Api.into(), "/a/bc/def/f", 1), None);
    drop(life);
    let mut batch = KvBatch::default();
    for (key, value) in rows.dump().iter() {
        if is_path_bound(key) {
            batch.delete(key.to_vec());
        } else if key[0] == b'a' {
            let mut noted: serde_json::Value = serde_json::from_slice(value).unwrap();
            noted.as_object_mut().unwrap().remove("has_path_bounds").unwrap();
            batch.put(key.to_vec(), serde_json::to_vec(&noted).unwrap());
        }
    }
    rows.write(batch).unwrap();
    drop(Life::open(&disk.power_cycle(Faults::default()), &rows).unwrap());
    audit(&rows);
}

#[test]
fn files_from_before_an_upgrade_are_counted_once() {
    for is_downgrade in [false, true] {
        let (disk, rows, mut life) = start();
        let other = ChangeSource::from(Protocol::Api);
        for number in 0..30 {
            let name = format!("/{}/{}/{number}", number % 2, number % 5);
            assert_eq!(upload(&mut life, &other, &name, 100 + number), None);
        }
        let before = usage(&life);
        drop(life);
        let mut batch = KvBatch::default();
        for (key, value) in rows.dump().iter() {
            match key[0] {
                // An earlier version ignores the usage, which is then outdated.
                b'y' if is_downgrade => batch.put(key.to_vec(), vec![1; value.len()]),
                b'y' => batch.delete(key.to_vec()),
                b'a' => {
                    let mut noted: serde_json::Value = serde_json::from_slice(value).unwrap();
                    noted.as_object_mut().unwrap().remove("has_usage").unwrap();
                    batch.put(key.to_vec(), serde_json::to_vec(&noted).unwrap());
                }
                _ => {}
            }
        }
        rows.write(batch).unwrap();
        let disk = disk.power_cycle(Faults::default());
        let life = Life::open(&disk, &rows).unwrap();
        assert_eq!(usage(&life), before);
        audit(&rows);
    }
}

/// Returns a random command for directories and files, and for the bin.
fn random_command(random: &mut Random, life: &Life) -> Command {
    let mut name = || {
        let depth = 1 + random.below(3);
        (0..depth).fold(String::new(), |path, _| format!("{path}/{}", random.below(3)))
    };
    let (from, to) = (path(&name()), path(&name()));
    let view = life.stores[0].view();
    let bin = Bin::find(view.as_ref(), association(LOG)).unwrap();
    let oldest = bin.and_then(|bin| bin.oldest(view.as_ref(), None, 1).unwrap().pop());
    let id = oldest.map(|entry| entry.id).unwrap_or_default();
    match random.below(10) {
        0 => Command::MakeDir {
            path: to,
            parents: true,
            existing_ok: true,
        },
        1 | 2 => Command::Copy {
            copies: vec![(from, to)],
            is_deep: true,
            replace: random.one_in(2),
            staging: None,
        },
        3 => Command::Move {
            moves: vec![(from.clone(), to.clone()), (to, from)],
            replace: random.one_in(2),
        },
        4 => Command::MoveOver { from, to },
        5 => Command::Delete {
            paths: vec![from],
            root: to,
        },
        6 => Command::SetTime { path: from, mtime: 1 },
        7 if random.one_in(4) => Command::EmptyBin,
        7 => Command::PurgeBin {
            ids: vec![id],
            are_oldest: true,
        },
        _ => Command::Restore {
            id,
            to: None,
            replace: false,
        },
    }
}

fn change_and_count(seed: u64) {
    let (disk, rows, mut life) = start();
    let mut random = Random::new(seed);
    let store = life.stores[usize::from(LOG)].clone();
    let committer = Rc::clone(&life.committers[usize::from(LOG)]);
    commit(&mut life, &Protocol::Api.into(), Command::StoreEvents).unwrap();
    for _ in 0..60 {
        let source = ChangeSource {
            bin: BinPolicy {
                keeps_deleted: random.one_in(2),
                keeps_replaced: random.one_in(2),
            },
            ..Protocol::Api.into()
        };
        if random.one_in(2) {
            let depth = usize::try_from(1 + random.below(3)).unwrap();
            let names: Vec<_> = (0..depth).map(|_| random.below(3).to_string()).collect();
            let (name, length) = (format!("/{}", names.join("/")), random.below(500));
            let file = [(name.as_str(), body(usize::try_from(length).unwrap()))];
            let published = publish_as(&store, association(LOG), source, &file);
            let _ = life.pool.run_until(published);
        } else {
            let command = random_command(&mut random, &life);
            match commit(&mut life, &source, command) {
                Ok(()) | Err(StoreError::Tree(_)) => {}
                Err(error) => panic!("{error}"),
            }
        }
        if random.one_in(5) {
            life.pool.run_until(committer.purge()).unwrap();
        }
        audit(&rows);
    }
    drop((life, store, committer));
    // The tree has lost some or all batches, which the log has.
    let kept = if random.one_in(2) { 0 } else { random.next_u64() };
    let older = rows.power_cut(|batches| usize::try_from(kept % (batches as u64 + 1)).unwrap());
    drop(Life::open(&disk.power_cycle(Faults::default()), &older).unwrap());
    audit(&older);
    assert!(
        without_position(&older) == without_position(&rows),
        "the replay gives other rows"
    );
}

#[test]
fn the_first_seeds_count_the_usage_exactly() {
    play_all(0..2, change_and_count);
}

#[test]
#[ignore = "slow"]
fn the_usage_is_exact_after_any_change() {
    play_all(seeds(40), change_and_count);
}

/// Returns all rows but the applied positions, and the path bounds, which a recount may lower.
fn without_position(rows: &MemoryStore) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut rows = super::comparable_rows(rows);
    rows.retain(|(key, _)| key[0] != b'a' && !is_path_bound(key));
    rows
}

#[test]
fn a_large_copy_that_does_not_fit_is_refused_before_it_begins() {
    let (_disk, rows, mut life) = start();
    let store = life.stores[usize::from(LOG)].clone();
    let files: Vec<_> = (0..400).map(|number| format!("/d/{number}")).collect();
    for part in files.chunks(100) {
        let part: Vec<_> = part.iter().map(|name| (name.as_str(), body(10))).collect();
        life.pool
            .run_until(publish(&store, association(LOG), &part))
            .unwrap();
    }
    let copy = || Command::Copy {
        copies: vec![(path("/d"), path("/copy"))],
        is_deep: true,
        replace: false,
        staging: None,
    };
    let before = rows.dump().len();
    let refused = commit(&mut life, &client(Some(7999), None), copy());
    assert_eq!(refusal(refused).map(|refused| refused.excess), Some(1));
    assert_eq!(rows.dump().len(), before);
    commit(&mut life, &client(Some(8000), None), copy()).unwrap();
    assert_eq!((usage(&life).bytes, usage(&life).entries), (8000, 802));
    audit(&rows);
}

#[test]
fn a_bin_counts_for_its_association() {
    let (_disk, rows, mut life) = start();
    let source = ChangeSource {
        bin: BinPolicy {
            keeps_deleted: true,
            keeps_replaced: false,
        },
        ..client(Some(1000), None)
    };
    assert_eq!(upload(&mut life, &source, "/d/a", 600), None);
    let delete = Command::Delete {
        paths: vec![path("/d")],
        root: TreePath::root(),
    };
    commit(&mut life, &source, delete).unwrap();
    let stored = life.stores[0].usage(association(LOG)).unwrap();
    assert_eq!((stored.files, stored.bin.bytes), (Usage::default(), 600));
    // The upload needs the room, so the oldest entry is removed for good.
    assert_eq!(upload(&mut life, &source, "/b", 401), None);
    let stored = life.stores[0].usage(association(LOG)).unwrap();
    assert_eq!((stored.files.bytes, stored.bin.bytes), (401, 0));
    audit(&rows);
}

#[test]
fn old_versions_are_kept_only_if_the_quota_has_room_for_them() {
    let (_disk, rows, mut life) = start();
    let source = ChangeSource {
        bin: BinPolicy {
            keeps_deleted: true,
            keeps_replaced: true,
        },
        ..client(Some(1000), None)
    };
    for (length, old_bytes) in [(400, 0), (600, 400), (900, 0)] {
        assert_eq!(upload(&mut life, &source, "/a", length), None);
        let stored = life.stores[0].usage(association(LOG)).unwrap();
        assert_eq!((stored.files.bytes, stored.bin.bytes), (length as u64, old_bytes));
    }
    assert!(upload(&mut life, &source, "/a", 1001).is_some());
    audit(&rows);
}

/// Starts a node whose bin has one file of 600 bytes, and whose `/d` has `count` files of 1 byte.
fn start_with_bin(count: usize) -> (SimDisk, MemoryStore, Life) {
    let (disk, rows, mut life) = start();
    let mut source = ChangeSource::from(Protocol::Api);
    source.bin.keeps_deleted = true;
    assert_eq!(upload(&mut life, &source, "/deleted", 600), None);
    let delete = Command::Delete {
        paths: vec![path("/deleted")],
        root: TreePath::root(),
    };
    commit(&mut life, &source, delete).unwrap();
    for number in 0..count {
        assert_eq!(upload(&mut life, &source, &format!("/d/{number}"), 1), None);
    }
    (disk, rows, life)
}

fn bin_bytes(life: &Life) -> u64 {
    life.stores[0].usage(association(LOG)).unwrap().bin.bytes
}

fn copy_to(targets: &[&str]) -> Command {
    Command::Copy {
        copies: targets.iter().map(|to| (path("/d"), path(to))).collect(),
        is_deep: true,
        replace: false,
        staging: None,
    }
}

#[test]
fn the_bin_is_purged_only_for_a_change_that_then_passes_every_limit() {
    let (_disk, rows, mut life) = start_with_bin(4);
    let refused = refusal(commit(&mut life, &client(Some(605), Some(9)), copy_to(&["/e"])));
    assert_eq!(refused.unwrap().limit, QuotaLimit::Files(9));
    let refused = refusal(commit(&mut life, &client(Some(7), Some(10)), copy_to(&["/e"])));
    assert_eq!(refused.unwrap().limit, QuotaLimit::Bytes(7));
    let mut check = (*account("/home", 10).quota.unwrap()).clone();
    check.association.max_bytes = Some(605);
    let refused = upload(&mut life, &limited(check), "/home/a", 11);
    assert_eq!(refused.unwrap().owner, QuotaOwner::Account);
    assert_eq!(bin_bytes(&life), 600);
    commit(&mut life, &client(Some(605), Some(10)), copy_to(&["/e"])).unwrap();
    assert_eq!(bin_bytes(&life), 0);
    audit(&rows);
}

#[test]
fn a_large_copy_that_is_refused_leaves_the_bin() {
    let (_disk, rows, mut life) = start_with_bin(600);
    let source = client(Some(1800), None);
    let refused = commit(&mut life, &source, copy_to(&["/e", "/d/0"]));
    assert!(matches!(refused, Err(StoreError::Tree(_))), "{refused:?}");
    assert_eq!(bin_bytes(&life), 600);
    commit(&mut life, &source, copy_to(&["/e", "/f"])).unwrap();
    assert_eq!(bin_bytes(&life), 0);
    audit(&rows);
}
