//! Property tests: a consumer that follows its events knows exactly the files that it may see.

use std::collections::BTreeSet;

use filegrid_tree::walk;
use proptest::prelude::*;

use super::*;

/// Returns the files that a consumer with this root and one of [`FILTERS`] should know.
fn visible_files(world: &World, root: &str, filter: usize) -> BTreeSet<String> {
    let mut files = BTreeSet::new();
    walk(world, ASSOCIATION, &tree_path(root), None, &mut |path, row| {
        let path = if root == "/" { path } else { &path[root.len()..] };
        // A file in the place of the root is invisible.
        if !row.is_dir() && !path.is_empty() && is_shown(filter, path) {
            files.insert(path.to_owned());
        }
        std::ops::ControlFlow::Continue(())
    })
    .unwrap();
    files
}

/// Applies an event to the files that a consumer knows.
fn follow(files: &mut BTreeSet<String>, event: &ClientEvent) {
    let path = event.data.path.clone();
    let is_below = |file: &String, directory: &str| {
        directory == "/"
            || file
                .strip_prefix(directory)
                .is_some_and(|rest| rest.starts_with('/'))
    };
    match (event.r#type, &event.data.from) {
        ("file.created", None) => assert!(files.insert(path.clone()), "{path} exists"),
        ("file.replaced", None) => assert!(files.contains(&path), "{path} is missing"),
        ("file.moved", Some(from)) => {
            assert!(files.remove(from), "{from} is missing");
            files.insert(path);
        }
        ("file.deleted", None) => assert!(files.remove(&path), "{path} is missing"),
        ("directory.created", None) => {}
        ("directory.deleted", None) => files.retain(|file| !is_below(file, &path)),
        ("directory.moved", Some(from)) => {
            let moved: Vec<_> = files
                .iter()
                .filter(|file| is_below(file, from))
                .cloned()
                .collect();
            for file in moved {
                files.remove(&file);
                files.insert(format!("{path}{}", &file[from.len()..]));
            }
        }
        other => panic!("unexpected event {other:?}"),
    }
}

const NAMES: [&str; 5] = ["a", "b", "c.tmp", "d.pdf", "e"];
/// Patterns of visible paths, and of excluded ones.
const FILTERS: [(&[&str], Option<&[&str]>); 5] = [
    (&[], None),
    (&[], Some(&[])),
    (&["*.pdf"], None),
    (&["/a/**", "/b/*"], Some(&["e"])),
    (&["/a/*/d.pdf", "b"], Some(&["/e/**", "/a/a"])),
];

/// Returns true if one of [`FILTERS`] shows a file.
fn is_shown(filter: usize, path: &str) -> bool {
    let names: Vec<_> = path.split('/').skip(1).collect();
    let has = |name: &str| names.contains(&name);
    match (filter, names.as_slice()) {
        (0, _) => !has("c.tmp"),
        (1, _) => true,
        (2, names) => names.last() == Some(&"d.pdf") && !has("c.tmp"),
        (3, ["a", _, ..] | ["b", _]) => !has("e"),
        (4, ["e", _, ..] | ["a", "a", ..]) => false,
        (4, ["a", _, "d.pdf"] | [.., "b"]) => true,
        _ => false,
    }
}

fn any_path() -> impl Strategy<Value = String> {
    let names = prop::collection::vec(prop::sample::select(NAMES.to_vec()), 1..4);
    names.prop_map(|names| format!("/{}", names.join("/")))
}

proptest! {
    /// A consumer that follows its events knows exactly the files that it may see.
    #[test]
    fn events_lead_to_the_visible_tree(
        commands in prop::collection::vec((0..6_u8, any_path(), any_path()), 1..40),
        root in prop::sample::select(vec!["/", "/a", "/a/b"]),
        kind in 0..FILTERS.len(),
        max in 1..4_usize,
    ) {
        let (paths, exclude) = FILTERS[kind];
        let filter = filter(root, paths, exclude);
        let (mut world, mut files, mut cursor) = (World::new(), BTreeSet::new(), EventCursor::after(0));
        for (command, path, other) in commands {
            match command {
                0 | 1 => world.put(&path),
                2 => world.mkdir(&path),
                3 | 4 => world.rename(&path, &other),
                _ => world.delete(&path),
            };
            for event in world.read_all(&filter, &mut cursor, max) {
                follow(&mut files, &event);
            }
            prop_assert_eq!(&files, &visible_files(&world, root, kind));
        }
    }
}
