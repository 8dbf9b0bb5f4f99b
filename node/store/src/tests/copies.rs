//! Tests copies of directories that are too large for one change.

use std::rc::Rc;

use filegrid_tree::{Command, Protocol, TreeError, TreePath};
use futures::future::{Either, select};
use futures::pin_mut;

use super::client::publish;
use super::group::Body;
use super::reader::read;
use crate::StoreError;
use crate::disk::sim::{Faults, Random, SimDisk, turns};
use crate::kv::MemoryStore;
use crate::simulation::audit::{audit, detached};
use crate::simulation::life::{Life, association};

const LOG: u8 = 0;

fn path(text: &str) -> TreePath {
    TreePath::parse(text).unwrap()
}

fn copy(from: &str, to: &str) -> Command {
    Command::Copy {
        copies: vec![(path(from), path(to))],
        is_deep: true,
        replace: false,
        staging: None,
    }
}

fn commit(life: &mut Life, command: Command) -> Result<(), StoreError> {
    let store = life.stores[usize::from(LOG)].clone();
    let done = store.commit(association(LOG), Protocol::Api, command, Vec::new(), Vec::new());
    life.pool.run_until(done).map(drop)
}

/// Publishes 600 files in subdirectories of `/d`, and returns the content of the last one.
fn fill(life: &mut Life) -> Rc<Body> {
    let store = life.stores[usize::from(LOG)].clone();
    let body = Body::new(Random::new(1).bytes(100));
    for directory in 0..6 {
        let names: Vec<_> = (0..100).map(|file| format!("/d/{directory}/{file}")).collect();
        let files: Vec<_> = names
            .iter()
            .map(|name| (name.as_str(), Rc::clone(&body)))
            .collect();
        life.pool
            .run_until(publish(&store, association(LOG), &files))
            .unwrap();
    }
    body
}

fn purge(life: &mut Life) {
    let committer = Rc::clone(&life.committers[usize::from(LOG)]);
    while life.pool.run_until(committer.purge()).unwrap() {}
}

#[test]
fn copies_outlive_their_originals() {
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let mut life = Life::open(&disk, &rows).unwrap();
    let body = fill(&mut life);
    commit(&mut life, copy("/d", "/copy")).unwrap();
    let again = commit(&mut life, copy("/d", "/copy"));
    assert!(matches!(again, Err(StoreError::Tree(TreeError::Exists(_)))));
    // A blob with more references than its row names.
    for number in 0..100 {
        commit(&mut life, copy("/d/5/99", &format!("/{number}"))).unwrap();
    }
    let delete = Command::Delete {
        paths: vec![path("/d")],
        root: TreePath::root(),
    };
    commit(&mut life, delete).unwrap();
    purge(&mut life);
    assert_eq!(detached(&rows), 0);
    audit(&rows);
    drop(life);
    // The tree has lost all rows.
    let (disk, rows) = (disk.power_cycle(Faults::default()), rows.power_cut(|_| 0));
    let mut life = Life::open(&disk, &rows).unwrap();
    audit(&rows);
    let store = life.stores[usize::from(LOG)].clone();
    for name in ["/copy/5/99", "/copy/0/0", "/99"] {
        let found = life.pool.run_until(read(&store, association(LOG), name));
        assert_eq!(found.unwrap().as_ref(), Some(&body.bytes), "{name}");
    }
}

#[test]
#[ignore = "slow"]
fn an_abandoned_copy_is_purged() {
    for polls in (0..400).step_by(20) {
        let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
        let mut life = Life::open(&disk, &rows).unwrap();
        fill(&mut life);
        let before = rows.dump().len();
        let store = life.stores[usize::from(LOG)].clone();
        let command = copy("/d", "/copy");
        let is_complete = life.pool.run_until(async {
            let committed = store.commit(association(LOG), Protocol::Api, command, Vec::new(), Vec::new());
            let time = turns(polls);
            pin_mut!(committed, time);
            // The client disconnects after some time.
            matches!(select(committed, time).await, Either::Left(_))
        });
        let committer = Rc::clone(&life.committers[usize::from(LOG)]);
        // The purge must not touch a copy whose changes are still queued.
        life.pool.run_until(committer.purge()).unwrap();
        life.pool.run_until_stalled();
        purge(&mut life);
        assert_eq!(detached(&rows), 0, "after {polls} turns");
        audit(&rows);
        let found = life.pool.run_until(read(&store, association(LOG), "/copy/5/99"));
        let is_published = found.unwrap().is_some();
        assert!(is_published || !is_complete);
        assert!(is_published || rows.dump().len() == before, "after {polls} turns");
    }
}

#[test]
fn a_copy_ends_when_a_client_on_another_shard_leaves() {
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let mut life = Life::open(&disk, &rows).unwrap();
    fill(&mut life);
    let before = rows.dump().len();
    let (store, command) = (life.stores[1].clone(), copy("/d", "/copy"));
    life.pool.run_until(async {
        let committed = store.commit(association(LOG), Protocol::Api, command, Vec::new(), Vec::new());
        let first_step = async {
            while detached(&rows) == 0 {
                turns(1).await;
            }
        };
        pin_mut!(committed, first_step);
        assert!(matches!(select(committed, first_step).await, Either::Right(_)));
    });
    life.pool.run_until_stalled();
    purge(&mut life);
    audit(&rows);
    assert_eq!(rows.dump().len(), before);
}
