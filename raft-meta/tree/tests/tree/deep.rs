//! Directories at the maximum path length, and deeper ones that earlier versions have stored.

use std::ops::ControlFlow;

use filegrid_tree::{
    Change, Command, Fields, IdGenerator, PATH_MAX_BYTES, Protocol, PurgeCursor, TreePath, apply, walk,
};

use crate::rows::{ASSOCIATION, Rows, run, store_beyond_limits};

/// Default stack size of a Rust thread.
const STACK_BYTES: usize = 2 << 20;
/// Number of names in the longest path.
const NAMES: usize = PATH_MAX_BYTES / 2;

fn chain(names: usize) -> TreePath {
    TreePath::parse(&"/a".repeat(names)).unwrap()
}

/// Creates a chain of directories that is `times` as long as the longest path.
fn deep(times: usize) -> Rows {
    let (mut rows, mut ids) = (Rows::default(), IdGenerator::new(1, 1, 1));
    store_beyond_limits(&mut rows, &mut ids, &"/a".repeat(times * (NAMES - 1)));
    rows
}

/// Walks the chain after a path of `after` names. Each entry must be one name longer than the previous.
fn count(rows: &Rows, after: usize) -> usize {
    let mut depth = after;
    let after = chain(after);
    walk(
        rows,
        ASSOCIATION,
        &TreePath::root(),
        Some(&after),
        &mut |path, _| {
            depth += 1;
            assert!(depth < rows.keys.len(), "the walk goes round");
            assert_eq!(path.len(), 2 * depth);
            ControlFlow::Continue(())
        },
    )
    .unwrap();
    depth
}

#[test]
#[allow(clippy::disallowed_methods, reason = "sets the size of the stack")]
fn the_deepest_directories_are_walked_on_a_small_stack() {
    let times = 8;
    let walked = std::thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(move || {
            let rows = deep(times);
            [0, 1, NAMES - 1, NAMES].map(|after| count(&rows, after))
        })
        .unwrap();
    assert_eq!(walked.join().unwrap(), [times * (NAMES - 1); 4]);
}

#[test]
fn the_deepest_directories_are_purged() {
    let (mut rows, mut ids) = (deep(2), IdGenerator::new(1, 2, 1));
    let root = TreePath::root();
    let delete = Command::Delete {
        paths: vec![root.clone()],
        root,
    };
    run(&mut rows, &mut ids, &delete);
    let mut cursor = PurgeCursor::default();
    while let Some((association, ops)) = cursor.step(&rows, 1000, &|_, _| true).unwrap() {
        let change = Change {
            association,
            time: 1,
            protocol: Protocol::Api,
            ops,
            fields: Fields::default(),
        };
        apply(&change, &mut rows).unwrap();
    }
    assert_eq!(rows.rows().len(), 1);
    assert_eq!(rows.keys.len(), 2, "the root and its place");
}
