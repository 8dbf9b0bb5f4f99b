//! The journal of one tree, and the merge of staged rows.

use std::collections::BTreeMap;
use std::path::Path;

use filegrid_base::uring::run_simulated;
use filegrid_store::kv::{KvBatch, KvStore as _, MemoryStore};

use super::BEGIN_MS;
use super::world::{Trace, World, below, choose};
use crate::journal::{Mark, Name, last_marks, read_names};
use crate::limits::{JOURNAL_MIN_BYTES, KEPT_MARKS_COUNT};
use crate::private_rows::PRIVATE;
use crate::replica_tree::ReplicaTree;

fn open(rows: MemoryStore) -> ReplicaTree {
    ReplicaTree::new(rows, Path::new("/tree")).unwrap()
}

fn with_tree(seed: u64, test: impl FnOnce(ReplicaTree)) {
    run_simulated(BEGIN_MS, async {
        World::begin(seed, None, Trace::default());
        test(open(MemoryStore::default()));
    });
    World::end();
}

fn put(key: &[u8], value: &[u8]) -> KvBatch {
    let entries = vec![(key.to_vec(), Some(value.to_vec()))];
    KvBatch { entries }
}

fn mark(tree: &ReplicaTree, id: u64, is_complete: bool) {
    tree.add_mark(Vec::new(), Mark { id, start: 1 }, is_complete)
        .unwrap();
}

/// Returns the keys that the journal names since a mark; `None` if it lacks the mark.
fn keys_since(tree: &ReplicaTree, id: u64) -> Option<Vec<Vec<u8>>> {
    let view = tree.snapshot();
    let since = tree.journal.since(view.as_ref(), &[id]).unwrap()?;
    let (names, next) = since.read(view.as_ref(), 0).unwrap();
    assert_eq!(next, None);
    let key_of = |name| match name {
        Name::Row(key) => key.to_vec(),
        Name::File(path) => panic!("{path:?}"),
    };
    Some(read_names(&names).unwrap().into_iter().map(key_of).collect())
}

/// Returns the rows of the store.
fn rows_of(tree: &ReplicaTree) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let all = tree.rows.dump();
    let rows = all.iter().filter(|(key, _)| key[0] != PRIVATE);
    rows.map(|(key, value)| (key.to_vec(), value.to_vec())).collect()
}

#[test]
fn names_continue_after_a_restart() {
    with_tree(1, |tree| {
        tree.write(put(b"t0", b"")).unwrap();
        assert_eq!(tree.rows.dump().len(), 1, "nothing is noted without a mark");
        mark(&tree, 1, true);
        tree.write(put(b"t1", b"")).unwrap();
        mark(&tree, 2, true);
        let tree = open(tree.rows.power_cut(|all| all));
        tree.write(put(b"t2", b"")).unwrap();
        assert_eq!(keys_since(&tree, 1).unwrap(), [b"t1", b"t2"]);
        assert_eq!(keys_since(&tree, 2).unwrap(), [b"t2"]);
    });
}

#[test]
fn a_change_of_a_log_without_the_journal_voids_the_marks() {
    with_tree(1, |tree| {
        tree.write(put(b"a\0", b"1")).unwrap();
        mark(&tree, 1, true);
        tree.write(put(b"a\x01", b"2")).unwrap();
        tree.journal.verify(&tree.rows).unwrap();
        assert!(keys_since(&tree, 1).is_some());
        tree.rows.write(put(b"a\0", b"3")).unwrap();
        tree.journal.verify(&tree.rows).unwrap();
        assert_eq!(keys_since(&tree, 1), None);
    });
}

#[test]
fn the_journal_grows_only_while_a_replica_is_missing_and_up_to_its_limit() {
    with_tree(1, |tree| {
        let change = |id: u64, is_complete| {
            tree.write(put(b"t-some-name-of-a-file", b"")).unwrap();
            mark(&tree, id, is_complete);
        };
        (0..300).for_each(|id| change(id, true));
        assert_eq!(
            last_marks(tree.snapshot().as_ref()).unwrap().len(),
            KEPT_MARKS_COUNT
        );
        (300..500).for_each(|id| change(id, false));
        assert_eq!(keys_since(&tree, 299).unwrap().len(), 200);
        (500..2000).for_each(|id| change(id, false));
        assert_eq!(keys_since(&tree, 299), None);
        assert_eq!(keys_since(&tree, 1900).unwrap().len(), 99);
        let all = tree.rows.dump();
        let names = all.iter().filter(|(key, _)| key.starts_with(&[PRIVATE, b'j']));
        assert!(names.map(|(_, names)| names.len() as u64).sum::<u64>() <= JOURNAL_MIN_BYTES);
    });
}

#[test]
fn later_rows_win_over_staged_ones_across_power_cuts() {
    for seed in 0..20 {
        with_tree(seed, |mut tree| {
            let mut model = BTreeMap::new();
            let mut change = || {
                let key = vec![b't', choose(b"abcdefghijklmnop")];
                let value = (below(3) > 0).then(|| below(1000).to_string().into_bytes());
                match &value {
                    Some(value) => model.insert(key.clone(), value.clone()),
                    None => model.remove(&key),
                };
                KvBatch {
                    entries: vec![(key, value)],
                }
            };
            (0..20).for_each(|_| tree.write(change()).unwrap());
            let old = rows_of(&tree);
            (0..20).for_each(|_| tree.stage(change()).unwrap());
            assert_eq!(rows_of(&tree), old);
            tree.begin_merge();
            loop {
                tree.write(change()).unwrap();
                tree.persist().unwrap();
                if !tree.merge_some(|| Ok(())).unwrap() {
                    break;
                }
                if below(3) == 0 {
                    tree = open(tree.rows.power_cut(|all| choose(&[0, all])));
                    tree.begin_merge();
                }
            }
            assert_eq!(rows_of(&tree), model);
            assert_eq!(tree.rows.dump().len(), model.len(), "no staged row is left");
        });
    }
}
