//! Bin: deleted and replaced entries, which can be restored.

use filegrid_tree::{
    Actor, Bin, BinEntry, BinPolicy, Command, EventKind, Extent, FileContent, IdGenerator, NewFile, Op,
    Origin, Precondition, Protocol, PurgeCursor, ROOTS, RemoveKind, Row, Stamp, TreeError, TreePath, apply,
    bin_name, lookup, resolve, walk,
};

use crate::rows::{ASSOCIATION, Rows};

const DELETED: BinPolicy = BinPolicy {
    keeps_deleted: true,
    keeps_replaced: false,
};
const ALL: BinPolicy = BinPolicy {
    keeps_deleted: true,
    keeps_replaced: true,
};
const NONE: BinPolicy = BinPolicy {
    keeps_deleted: false,
    keeps_replaced: false,
};

struct World {
    rows: Rows,
    ids: IdGenerator,
    blobs: IdGenerator,
    version: u64,
    bin: BinPolicy,
}

fn path(text: &str) -> TreePath {
    TreePath::parse(text).unwrap()
}

impl World {
    fn new(bin: BinPolicy) -> Self {
        let mut world = Self {
            rows: Rows::default(),
            ids: IdGenerator::new(1, 1, 1),
            blobs: IdGenerator::new(1, 1, 2),
            version: 0,
            bin,
        };
        world.run(&Command::CreateRoot).unwrap();
        world
    }

    /// Runs a command, and returns the kinds of its events.
    fn run(&mut self, command: &Command) -> Result<Vec<EventKind>, TreeError> {
        self.version += 10;
        let origin = Origin {
            actor: Actor::Account("anna".to_owned()),
            ..Origin::default()
        };
        let stamp = Stamp {
            now_ms: i64::try_from(self.version).unwrap(),
            version: self.version,
            protocol: Protocol::Api,
            origin: &origin,
            first_event: 1,
            bin: self.bin,
        };
        let change = resolve(&self.rows, ASSOCIATION, stamp, &mut self.ids, command)?;
        apply(&change, &mut self.rows).unwrap();
        self.rows.check();
        let events = change.events();
        let kinds = events.iter().flat_map(|events| events.kinds);
        Ok(kinds.filter_map(|kind| EventKind::from_number(*kind)).collect())
    }

    fn extent(&mut self) -> Extent {
        Extent {
            blob: self.blobs.next_id().unwrap(),
            offset: 0,
            length: 1,
            crc32: 0,
        }
    }

    fn publish(&mut self, at: &str, extents: Vec<Extent>) {
        let file = NewFile {
            path: path(at),
            content: FileContent {
                size: extents.len() as u64,
                extents,
                crc32: 0,
                sha256: None,
            },
            base: Precondition::Any,
            mtime: None,
        };
        let publish = Command::Publish {
            files: vec![file],
            make_parents: true,
        };
        self.run(&publish).unwrap();
    }

    /// Creates files with new content.
    fn put(&mut self, paths: &[&str]) {
        for path in paths {
            let extent = self.extent();
            self.publish(path, vec![extent]);
        }
    }

    fn delete(&mut self, paths: &[&str]) -> Vec<EventKind> {
        let delete = Command::Delete {
            paths: paths.iter().map(|text| path(text)).collect(),
            root: TreePath::root(),
        };
        self.run(&delete).unwrap()
    }

    fn restore(&mut self, id: &str, to: Option<&str>) -> Result<Vec<EventKind>, TreeError> {
        self.run(&Command::Restore {
            id: id.to_owned(),
            to: to.map(path),
            replace: false,
        })
    }

    fn bin(&self) -> Option<Bin> {
        Bin::find(&self.rows, ASSOCIATION).unwrap()
    }

    /// Returns the entries of the bin, the newest first.
    fn entries(&self) -> Vec<BinEntry> {
        self.bin()
            .map_or_else(Vec::new, |bin| bin.newest(&self.rows, None, 1000).unwrap())
    }

    fn deleted_paths(&self) -> Vec<String> {
        let entries = self.entries().into_iter();
        entries.map(|entry| entry.deletion.path).collect()
    }

    fn row(&self, at: &str) -> Option<Row> {
        lookup(&self.rows, ASSOCIATION, &path(at)).unwrap()
    }

    /// Returns all paths of the tree.
    fn tree(&self) -> Vec<String> {
        let mut paths = Vec::new();
        let root = TreePath::root();
        walk(&self.rows, ASSOCIATION, &root, None, &mut |path, _| {
            paths.push(path.to_owned());
            std::ops::ControlFlow::Continue(())
        })
        .unwrap();
        paths
    }
}

#[test]
fn a_deleted_file_comes_back_as_it_was() {
    let mut world = World::new(DELETED);
    world.put(&["/a/f"]);
    let before = world.row("/a/f");
    assert_eq!(world.delete(&["/a/f"]), [EventKind::FileDeleted]);
    assert_eq!(world.tree(), ["/", "/a"]);
    let [entry] = &world.entries()[..] else {
        panic!("{:?}", world.entries());
    };
    let deletion = &entry.deletion;
    assert_eq!((deletion.path.as_str(), deletion.time_ms), ("/a/f", 30));
    assert_eq!(deletion.actor, Actor::Account("anna".to_owned()));
    // Its directory is deleted too, and created again.
    world.delete(&["/a"]);
    let events = world.restore(&entry.id, None).unwrap();
    assert_eq!(events, [EventKind::DirectoryCreated, EventKind::FileCreated]);
    assert_eq!(world.row("/a/f"), before);
    assert_eq!(world.deleted_paths(), ["/a"]);
    let missing = world.restore(&entry.id, None);
    assert!(matches!(missing, Err(TreeError::NotFound(_))), "{missing:?}");
}

#[test]
fn a_directory_is_deleted_and_restored_by_one_operation() {
    let mut world = World::new(DELETED);
    world.put(&["/d/f", "/d/e/f"]);
    let before = world.tree();
    assert_eq!(world.delete(&["/d"]), [EventKind::DirectoryDeleted]);
    assert_eq!(world.tree(), ["/"]);
    let id = world.entries()[0].id.clone();
    assert_eq!(
        world.restore(&id, None).unwrap(),
        [EventKind::DirectoryCopied],
        "consumers of events learn the contents"
    );
    assert_eq!(world.tree(), before);
    assert!(world.deleted_paths().is_empty());
}

#[test]
fn nothing_is_replaced_by_a_restored_entry() {
    let mut world = World::new(DELETED);
    world.put(&["/f", "/d/f"]);
    world.delete(&["/f", "/d"]);
    world.put(&["/f", "/d"]);
    for entry in world.entries() {
        let taken = Err(TreeError::Exists(entry.deletion.path.clone()));
        assert_eq!(world.restore(&entry.id, None), taken);
        let root = Err(TreeError::Exists("/".to_owned()));
        assert_eq!(world.restore(&entry.id, Some("/")), root);
        let below = Err(TreeError::NotDirectory("/f".to_owned()));
        assert_eq!(world.restore(&entry.id, Some("/f/x")), below);
        let to = format!("/new{}", entry.deletion.path);
        world.restore(&entry.id, Some(&to)).unwrap();
    }
    assert_eq!(
        world.tree(),
        ["/", "/d", "/f", "/new", "/new/d", "/new/d/f", "/new/f"]
    );
}

#[test]
fn an_emptied_root_comes_back_into_its_empty_place() {
    let mut world = World::new(DELETED);
    world.put(&["/a/f", "/b"]);
    let before = world.tree();
    // An empty directory has nothing to keep.
    for _ in 0..2 {
        assert_eq!(
            world.delete(&["/"]),
            [EventKind::DirectoryDeleted, EventKind::DirectoryCreated]
        );
        assert_eq!(world.deleted_paths(), ["/"]);
    }
    let id = world.entries()[0].id.clone();
    world.put(&["/c"]);
    let taken = Err(TreeError::Exists("/".to_owned()));
    assert_eq!(world.restore(&id, None), taken);
    world.delete(&["/c"]);
    assert_eq!(
        world.restore(&id, None).unwrap(),
        [EventKind::DirectoryDeleted, EventKind::DirectoryCopied]
    );
    assert_eq!(world.tree(), before);
}

#[test]
fn empty_files_and_removed_empty_directories_are_not_kept() {
    let mut world = World::new(ALL);
    world.publish("/d/empty", Vec::new());
    world.publish("/d/empty", Vec::new());
    world.delete(&["/d/empty"]);
    world
        .run(&Command::Remove {
            path: path("/d"),
            what: RemoveKind::EmptyDirectory,
        })
        .unwrap();
    assert_eq!((world.tree(), world.bin()), (vec!["/".to_owned()], None));
}

#[test]
fn replaced_files_are_kept_if_the_association_wants_that() {
    for bin in [DELETED, ALL] {
        let mut world = World::new(bin);
        world.put(&["/published", "/moved", "/copied", "/from"]);
        let first = world.row("/published");
        world.put(&["/published"]);
        world
            .run(&Command::Copy {
                copies: vec![(path("/from"), path("/copied"))],
                is_deep: true,
                replace: true,
                staging: None,
            })
            .unwrap();
        let moves = vec![(path("/from"), path("/moved"))];
        let events = world.run(&Command::Move { moves, replace: true }).unwrap();
        assert_eq!(events, [EventKind::FileMovedOver]);
        if bin == DELETED {
            assert_eq!(world.bin(), None);
            continue;
        }
        assert_eq!(world.deleted_paths(), ["/moved", "/copied", "/published"]);
        let id = world.entries()[2].id.clone();
        world.restore(&id, Some("/old")).unwrap();
        assert_eq!(world.row("/old"), first);
    }
}

#[test]
fn appending_to_a_file_keeps_no_version() {
    let mut world = World::new(ALL);
    let (first, second) = (world.extent(), world.extent());
    world.publish("/log", vec![first]);
    world.publish("/log", vec![first, second]);
    assert_eq!(world.bin(), None);
    world.publish("/log", vec![second]);
    assert_eq!(world.deleted_paths(), ["/log"]);
}

#[test]
fn an_overwriting_move_keeps_the_old_directory() {
    let mut world = World::new(DELETED);
    world.put(&["/a/new", "/b/old"]);
    let events = world.run(&Command::MoveOver {
        from: path("/a"),
        to: path("/b"),
    });
    let expected = [EventKind::DirectoryDeleted, EventKind::DirectoryMoved];
    assert_eq!(events.unwrap(), expected);
    assert_eq!(world.tree(), ["/", "/b", "/b/new"]);
    assert_eq!(world.deleted_paths(), ["/b"]);
}

#[test]
fn the_oldest_entries_are_found_after_others_were_purged() {
    let mut world = World::new(DELETED);
    let names: Vec<_> = (0..9).map(|number| format!("/{number}")).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    world.put(&names);
    world.delete(&names[..6]);
    let oldest = |world: &World, max| -> Vec<String> {
        let entries = world.bin().unwrap().oldest(&world.rows, None, max).unwrap();
        entries.into_iter().map(|entry| entry.id).collect()
    };
    let ids = oldest(&world, 4);
    assert!(ids.is_sorted() && ids.len() == 4);
    let are_oldest = true;
    let purge = Command::PurgeBin { ids, are_oldest };
    // A repetition changes nothing.
    for _ in 0..2 {
        assert!(world.run(&purge).unwrap().is_empty());
        assert_eq!(world.deleted_paths(), ["/5", "/4"]);
        assert_eq!(oldest(&world, 9).len(), 2);
    }
    // After a crash, the clock may be behind the purged entries.
    world.version = 5;
    world.delete(&names[6..]);
    assert_eq!(oldest(&world, 9).len(), 5);
    world.run(&Command::EmptyBin).unwrap();
    assert_eq!(world.bin(), None);
}

#[test]
fn pages_have_all_entries_the_newest_first() {
    let mut world = World::new(DELETED);
    let mut expected = Vec::new();
    // Many entries of one moment, and long pauses.
    for (version, count) in [(100, 1), (10_000, 30), (10_010, 2), (1 << 50, 9)] {
        let paths: Vec<_> = (0..count)
            .map(|number| format!("/{version}-{number:02}"))
            .collect();
        let paths: Vec<_> = paths.iter().map(String::as_str).collect();
        world.put(&paths);
        world.version = version;
        world.delete(&paths);
        expected.extend(paths.into_iter().map(str::to_owned));
    }
    expected.reverse();
    let bin = world.bin().unwrap();
    for max in [1, 2, 7, 41, 42, 100] {
        let (mut found, mut last) = (Vec::new(), None::<String>);
        loop {
            let page = bin.newest(&world.rows, last.as_deref(), max).unwrap();
            let left = expected.len() - found.len();
            assert_eq!(page.len(), left.min(max));
            let Some(entry) = page.last() else { break };
            last = Some(entry.id.clone());
            found.extend(page.into_iter().map(|entry| entry.deletion.path));
        }
        assert_eq!(found, expected, "{max}");
    }
}

#[test]
fn a_deleted_association_takes_its_bin_with_it() {
    let mut world = World::new(DELETED);
    world.put(&["/d/f", "/g"]);
    world.delete(&["/d"]);
    world.bin = NONE;
    world.delete(&["/"]);
    let mut cursor = PurgeCursor::default();
    while let Some((association, ops)) = cursor.step(&world.rows, 9, &|_, _| true).unwrap() {
        let purge = filegrid_tree::Change {
            association,
            time: 1,
            protocol: Protocol::Api,
            ops,
            fields: filegrid_tree::Fields::default(),
        };
        apply(&purge, &mut world.rows).unwrap();
    }
    assert_eq!(world.rows.rows().len(), 1, "rows other than the root remain");
    assert!(world.rows.links.is_empty());
}

#[test]
#[ignore = "slow"]
fn large_requests_work_with_a_bin() {
    const COUNT: usize = 10_000;
    let mut world = World::new(ALL);
    let paths: Vec<_> = (0..COUNT)
        .map(|number| format!("/customers/invoices/2026/{number:020}.pdf"))
        .collect();
    let publish = |world: &mut World| {
        let files = paths.iter().map(|at| NewFile {
            path: path(at),
            content: FileContent {
                extents: vec![world.extent()],
                size: 1,
                crc32: 0,
                sha256: None,
            },
            base: Precondition::Any,
            mtime: None,
        });
        let files = files.collect();
        let make_parents = true;
        world.run(&Command::Publish { files, make_parents }).unwrap();
        world.version += COUNT as u64;
    };
    publish(&mut world);
    // One change cannot hold all new and old versions, so it has only the new ones.
    publish(&mut world);
    assert_eq!(world.bin(), None);
    let paths: Vec<_> = paths.iter().map(String::as_str).collect();
    world.delete(&paths);
    assert_eq!(
        world
            .bin()
            .unwrap()
            .oldest(&world.rows, None, 2 * COUNT)
            .unwrap()
            .len(),
        COUNT
    );
}

#[test]
fn earlier_versions_know_the_operations() {
    let mut world = World::new(DELETED);
    world.put(&["/f"]);
    let stamp = Stamp {
        now_ms: 1,
        version: 1000,
        protocol: Protocol::Api,
        origin: Origin::system(),
        first_event: 1,
        bin: DELETED,
    };
    let delete = Command::Delete {
        paths: vec![path("/f")],
        root: TreePath::root(),
    };
    let change = resolve(&world.rows, ASSOCIATION, stamp, &mut world.ids, &delete).unwrap();
    let [Op::Put { directory, name, .. }, Op::Rename { .. }] = &change.ops[..] else {
        panic!("{:?}", change.ops);
    };
    assert_eq!((*directory, name), (ROOTS, &bin_name(ASSOCIATION)));
}

#[test]
fn an_unconfirmed_upload_goes_to_the_bin_without_an_event() {
    let mut world = World::new(DELETED);
    world.put(&["/a"]);
    let at_path = |world: &World| lookup(&world.rows, ASSOCIATION, &path("/a")).unwrap();
    let (before, version) = (at_path(&world), world.version);
    let content = FileContent {
        extents: vec![world.extent()],
        size: 1,
        crc32: 0,
        sha256: None,
    };
    let keep = |base| Command::KeepUnconfirmed {
        path: path("/a"),
        content: content.clone(),
        base,
    };
    let refused = world.run(&keep(Some(version + 1)));
    assert_eq!(refused, Err(TreeError::Stale("/a".to_owned())));
    for base in [None, Some(version)] {
        assert_eq!(world.run(&keep(base)), Ok(Vec::new()));
    }
    assert_eq!(at_path(&world), before);
    assert_eq!(world.deleted_paths(), ["/a", "/a"]);
    let entry = world.entries().remove(0);
    assert_eq!(
        entry.deletion.kind,
        filegrid_tree::DeletionKind::Spare(filegrid_tree::Spare::Unconfirmed)
    );
    let restored = world.restore(&entry.id, Some("/b"));
    assert_eq!(restored, Ok(vec![EventKind::FileCreated]));
}
