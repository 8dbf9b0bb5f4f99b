//! Purge of deleted directories in steps.

use std::cell::RefCell;

use filegrid_tree::{
    CHANGE_MAX_BYTES, Change, Command, Extent, Fields, FileContent, IdGenerator, NewFile, Op, Precondition,
    Protocol, PurgeCursor, TreePath, View, ViewError, Visit, apply, keys,
};

use crate::rows::{ASSOCIATION, Rows, run, store_beyond_limits};

/// Maximum number of entries in a step.
const ENTRIES: usize = 1000;

/// Publishes `files` files with `extents` extents each below `/d`, and deletes `/d`.
fn deleted(files: usize, extents: usize) -> Rows {
    deleted_at((0..files).map(|file| format!("/d/{file:06}")), extents)
}

/// Does the same for files with these paths.
fn deleted_at(paths: impl Iterator<Item = String>, extents: usize) -> Rows {
    let (mut rows, mut ids) = (Rows::default(), IdGenerator::new(1, 1, 1));
    let mut blobs = IdGenerator::new(1, 1, 2);
    for path in paths {
        if TreePath::from_walk(&path).check_limits().is_err() {
            store_beyond_limits(&mut rows, &mut ids, &path);
        }
        let extents: Vec<_> = (0..extents)
            .map(|_| Extent {
                blob: blobs.next_id().unwrap(),
                offset: 0,
                length: 1,
                crc32: 0,
            })
            .collect();
        let publish = Command::Publish {
            files: vec![NewFile {
                path: TreePath::parse(&path).unwrap(),
                content: FileContent {
                    size: extents.len() as u64,
                    extents,
                    crc32: 0,
                    sha256: None,
                },
                base: Precondition::Any,
                mtime: None,
            }],
            make_parents: true,
        };
        run(&mut rows, &mut ids, &publish);
    }
    let delete = Command::Delete {
        paths: vec![TreePath::parse("/d").unwrap()],
        root: TreePath::root(),
    };
    run(&mut rows, &mut ids, &delete);
    rows
}

/// Purges everything, and returns the number of entries in each step.
fn purge(rows: &mut Rows) -> Vec<usize> {
    let mut steps = Vec::new();
    let mut cursor = PurgeCursor::default();
    while let Some((association, ops)) = cursor.step(rows, ENTRIES, &|_, _| true).unwrap() {
        let entries = ops.iter().map(|op| match op {
            Op::Purge { entries, .. } => entries.len(),
            _ => panic!("{op:?}"),
        });
        steps.push(entries.sum());
        let change = Change {
            association,
            time: 1,
            protocol: Protocol::Api,
            ops,
            fields: Fields::default(),
        };
        assert!(
            change.weight() <= CHANGE_MAX_BYTES,
            "a purge step is too large for a change"
        );
        assert!(change.encode().len() <= change.weight());
        apply(&change, rows).unwrap();
    }
    assert_eq!(rows.rows().len(), 1, "rows other than the root remain");
    assert!(rows.links.is_empty() && rows.with_prefix(b'q').is_empty());
    steps
}

#[test]
fn a_step_takes_so_many_entries_and_the_next_goes_on_behind_them() {
    assert_eq!(purge(&mut deleted(2500, 0)), [1000, 1000, 500]);
    assert_eq!(purge(&mut deleted(1000, 1)), [1000]);
}

#[test]
#[ignore = "slow"]
fn a_step_ends_early_where_files_have_many_blobs() {
    let steps = purge(&mut deleted(150, 1000));
    assert!(steps.len() > 2, "{steps:?}");
    assert_eq!(steps.iter().sum::<usize>(), 150);
    assert!(steps.iter().all(|step| *step > 0), "{steps:?}");
    // A single file may be as large as a change allows.
    assert_eq!(purge(&mut deleted(2, 70_000)), [1, 1]);
}

#[test]
fn only_ones_own_directories_are_purged() {
    let mut rows = deleted(1, 1);
    assert_eq!(
        PurgeCursor::default()
            .step(&rows, ENTRIES, &|_, association| association != ASSOCIATION)
            .unwrap(),
        None
    );
    purge(&mut rows);
    assert_eq!(
        rows.keys
            .keys()
            .filter(|key| key[1..17] == *ASSOCIATION.as_bytes())
            .count(),
        1
    );
}

#[test]
fn a_step_covers_many_directories() {
    let wide = (0..1250).map(|number| format!("/d/{number}/f"));
    assert_eq!(purge(&mut deleted_at(wide, 1)), [1000, 1000, 500]);
    let deep = std::iter::once("/d".repeat(1500) + "/f");
    assert_eq!(purge(&mut deleted_at(deep, 1)), [1000, 500]);
}

#[test]
fn directories_beyond_the_memory_of_the_cursor_are_purged_once() {
    // The first directory of each level has the next level, so the others wait.
    let level = |depth| (0..990).map(move |number| format!("/d{}/{number}/f", "/-".repeat(depth)));
    let steps = purge(&mut deleted_at((0..6).flat_map(level), 1));
    assert_eq!(steps.iter().sum::<usize>(), 6 * 990 * 2 + 5);
    assert!(steps.len() <= 14, "{steps:?}");
}

/// Rows that note the first key of each scan over entries.
struct NotedScans<'a>(&'a Rows, RefCell<Vec<Vec<u8>>>);

impl View for NotedScans<'_> {
    fn get(&self, key: &[u8], with: &mut dyn FnMut(&[u8])) -> Result<bool, ViewError> {
        self.0.get(key, with)
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), ViewError> {
        self.1.borrow_mut().push(from.to_vec());
        self.0.scan(from, to, visit)
    }
}

#[test]
fn a_step_does_not_scan_the_rows_that_earlier_ones_have_removed() {
    let (rows, mut cursor) = (deleted(30, 0), PurgeCursor::default());
    cursor.step(&rows, 10, &|_, _| true).unwrap().unwrap();
    let noted = NotedScans(&rows, RefCell::default());
    cursor.step(&noted, 10, &|_, _| true).unwrap().unwrap();
    let scans = noted.1.into_inner();
    let names: Vec<_> = scans.iter().map(|key| keys::split(key).unwrap().1).collect();
    assert_eq!(names, ["000009\0"]);
}
