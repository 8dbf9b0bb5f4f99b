//! Tests which entries of a bin are removed for good.

use std::rc::Rc;

use filegrid_base::trusted_clock::TrustedTime;
use filegrid_tree::{BinPolicy, Command, Protocol, TreePath};

use super::client::publish;
use super::group::Body;
use crate::disk::sim::{Faults, SimDisk};
use crate::kv::MemoryStore;
use crate::simulation::audit::audit;
use crate::simulation::life::{Life, association};
use crate::{ChangeSource, Store};

/// Returns the old paths in a bin, the newest first.
fn deleted(store: &Store) -> Vec<String> {
    let entries = store.list_bin(association(0), None, 10).unwrap().into_iter();
    entries.map(|deleted| deleted.entry.deletion.path).collect()
}

#[test]
fn the_oldest_entries_of_a_bin_are_removed_first() {
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let key = association(0);
    let mut life = Life::open(&disk, &rows).unwrap();
    let store = life.stores[0].clone();
    let source = ChangeSource {
        bin: BinPolicy {
            keeps_deleted: true,
            keeps_replaced: false,
        },
        ..Protocol::Api.into()
    };
    life.pool.run_until(async {
        for (name, length) in [("/a", 100), ("/b", 200), ("/c", 300)] {
            let file = [(name, Body::new(vec![7; length]))];
            publish(&store, key, &file).await.unwrap();
            let delete = Command::Delete {
                paths: vec![TreePath::parse(name).unwrap()],
                root: TreePath::root(),
            };
            let committed = store.commit(key, source.clone(), delete, Vec::new(), Vec::new());
            committed.await.unwrap();
        }
        assert_eq!(deleted(&store), ["/c", "/b", "/a"]);
        let oldest_ms = store.oldest_deletion(key).unwrap().unwrap();
        assert_eq!(store.purge_bin(key, oldest_ms - 1, u64::MAX).await.unwrap(), 0);
        assert_eq!(store.purge_bin(key, i64::MAX, 101).await.unwrap(), 300);
        assert_eq!(deleted(&store), ["/c"]);
        assert_eq!(store.purge_bin(key, i64::MAX, u64::MAX).await.unwrap(), 300);
        assert_eq!(store.oldest_deletion(key).unwrap(), None);
    });
    audit(&rows);
}

#[test]
fn entries_that_release_no_bytes_stay_until_they_expire() {
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let key = association(0);
    let mut life = Life::open(&disk, &rows).unwrap();
    let store = life.stores[0].clone();
    let mut source = ChangeSource::from(Protocol::Api);
    source.bin.keeps_deleted = true;
    life.pool.run_until(async {
        // More of them than one change looks at.
        for (number, length) in [0; 300].into_iter().chain([100, 0, 200]).enumerate() {
            let (name, body) = (format!("/{number}/f"), Body::new(vec![7; length]));
            publish(&store, key, &[(name.as_str(), body)]).await.unwrap();
            let delete = Command::Delete {
                paths: vec![TreePath::parse(&format!("/{number}")).unwrap()],
                root: TreePath::root(),
            };
            let committed = store.commit(key, source.clone(), delete, Vec::new(), Vec::new());
            committed.await.unwrap();
        }
        assert_eq!(store.purge_bin(key, i64::MAX, 1).await.unwrap(), 100);
        assert_eq!(deleted(&store)[..3], ["/302", "/301", "/299"]);
        assert!(store.is_purging().unwrap());
        assert_eq!(store.purge_bin(key, i64::MAX, u64::MAX).await.unwrap(), 200);
        assert_eq!(store.list_bin(key, None, 1000).unwrap().len(), 301);
        store.expire_bin(key, TrustedTime::END).await.unwrap();
        assert_eq!(store.usage(key).unwrap().bin.entries, 0);
    });
    // One call purges the 303 directories, and the next one finds nothing.
    for expected in [true, false] {
        let committer = Rc::clone(&life.committers[0]);
        assert_eq!(life.pool.run_until(committer.purge()).unwrap(), expected);
    }
    assert!(!store.is_purging().unwrap());
    audit(&rows);
}
