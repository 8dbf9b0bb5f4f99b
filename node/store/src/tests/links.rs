//! Tests signed links that end with an upload.

use filegrid_base::clock;
use filegrid_tree::{Command, Protocol, TreePath};
use futures::future::join;

use crate::disk::sim::{Faults, SimDisk};
use crate::kv::MemoryStore;
use crate::simulation::life::{Life, association};
use crate::{ChangeSource, StoreError, UploadLink, check_link};

const LOG: u8 = 0;

fn make_dir(path: &str) -> Command {
    Command::MakeDir {
        path: TreePath::parse(path).unwrap(),
        parents: false,
        existing_ok: false,
    }
}

#[test]
fn a_link_ends_with_one_change_and_stays_ended_after_a_crash() {
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let mut life = Life::open(&disk, &rows).unwrap();
    let (key, until_ms) = (association(LOG), clock::now_ms() + 60_000);
    let source = ChangeSource {
        link: Some(UploadLink {
            id: "one".to_owned(),
            until_ms,
            max_bytes: None,
            reference: String::new(),
            share: None,
        }),
        ..ChangeSource::from(Protocol::Api)
    };
    let store = life.store_of(key).clone();
    let commit = |path: &str| {
        let command = make_dir(path);
        store.commit(key, source.clone(), command, Vec::new(), Vec::new())
    };
    // A refused change does not use the link up.
    let refused = life.pool.run_until(commit("/missing/a"));
    assert!(matches!(refused, Err(StoreError::Tree(_))), "{refused:?}");
    // The second change comes while the first one is queued.
    let (first, second) = life.pool.run_until(join(commit("/a"), commit("/b")));
    assert!(first.is_ok(), "{first:?}");
    assert!(matches!(second, Err(StoreError::LinkEnded)), "{second:?}");
    drop(life);
    // The tree has lost all rows, and gets them from the log.
    let (disk, rows) = (disk.power_cycle(Faults::default()), rows.power_cut(|_| 0));
    let mut life = Life::open(&disk, &rows).unwrap();
    let store = life.store_of(key).clone();
    let again = store.commit(key, source.clone(), make_dir("/c"), Vec::new(), Vec::new());
    let again = life.pool.run_until(again);
    assert!(matches!(again, Err(StoreError::LinkEnded)), "{again:?}");
    let committer = &life.committers[usize::from(LOG)];
    let has_ended = || check_link(store.view().as_ref(), key, "one").is_err();
    for (now_ms, expected) in [(until_ms - 1, true), (until_ms, false)] {
        committer.forget_links(&mut Vec::new(), now_ms).unwrap();
        assert_eq!(has_ended(), expected);
    }
}
