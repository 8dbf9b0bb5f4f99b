//! Commands for WebDAV and retention: properties, placeholders, and other kinds of moves and copies.

use filegrid_tree::{
    BinPolicy, Command, Condition, EventKind, Extent, FileContent, IdGenerator, NewFile, Origin,
    PROPERTIES_MAX_BYTES, Precondition, PropertyChange, Protocol, RemoveKind, Row, Stamp, TreeError,
    TreePath, apply, lookup, resolve,
};

use crate::rows::{ASSOCIATION, Rows};

struct World {
    rows: Rows,
    ids: IdGenerator,
    blobs: IdGenerator,
    version: u64,
}

fn path(text: &str) -> TreePath {
    TreePath::parse(text).unwrap()
}

impl World {
    fn new() -> Self {
        let mut world = Self {
            rows: Rows::default(),
            ids: IdGenerator::new(1, 1, 1),
            blobs: IdGenerator::new(1, 1, 2),
            version: 0,
        };
        world.run(&Command::CreateRoot).unwrap();
        world
    }

    /// Runs a command, and returns the kinds of its events.
    fn run(&mut self, command: &Command) -> Result<Vec<EventKind>, TreeError> {
        self.version += 10;
        let stamp = Stamp {
            now_ms: 1,
            version: self.version,
            protocol: Protocol::WebDav,
            origin: Origin::system(),
            first_event: 1,
            bin: BinPolicy::default(),
        };
        let change = resolve(&self.rows, ASSOCIATION, stamp, &mut self.ids, command)?;
        apply(&change, &mut self.rows).unwrap();
        self.rows.check();
        let events = change.events();
        let kinds = events.iter().flat_map(|events| events.kinds);
        Ok(kinds.filter_map(|kind| EventKind::from_number(*kind)).collect())
    }

    fn publish(&mut self, at: &str) -> Vec<EventKind> {
        let extent = Extent {
            blob: self.blobs.next_id().unwrap(),
            offset: 0,
            length: 1,
            crc32: 0,
        };
        let file = NewFile {
            path: path(at),
            content: FileContent {
                extents: vec![extent],
                size: 1,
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
        self.run(&publish).unwrap()
    }

    fn create_placeholder(&mut self, at: &str) -> Result<Vec<EventKind>, TreeError> {
        self.run(&Command::CreatePlaceholder {
            path: path(at),
            make_parents: false,
        })
    }

    fn set(&mut self, at: &str, value: &str) -> Result<Vec<EventKind>, TreeError> {
        self.run(&Command::SetProperties {
            path: path(at),
            changes: vec![PropertyChange {
                name: "{urn:x}a".to_owned(),
                value: Some(value.to_owned()),
            }],
            mtime: Some(7),
        })
    }

    fn row(&self, at: &str) -> Option<Row> {
        lookup(&self.rows, ASSOCIATION, &path(at)).unwrap()
    }
}

fn move_over(from: &str, to: &str) -> Command {
    Command::MoveOver {
        from: path(from),
        to: path(to),
    }
}

fn copy_over(from: &str, to: &str) -> Command {
    Command::Copy {
        copies: vec![(path(from), path(to))],
        is_deep: true,
        replace: true,
        staging: None,
    }
}

#[test]
fn a_version_is_moved_only_while_the_file_has_it() {
    let mut world = World::new();
    world.publish("/a/f");
    let Some(Row::File(file)) = world.row("/a/f") else {
        panic!("there is no file");
    };
    let move_version = |to: &str, version| Command::MoveVersion {
        from: path("/a/f"),
        to: path(to),
        version,
    };
    let stale = Err(TreeError::Stale("/a/f".to_owned()));
    assert_eq!(world.run(&move_version("/b/c/f", file.version + 1)), stale);
    assert_eq!(world.row("/b"), None, "a refused move has created a directory");
    let exists = Err(TreeError::Exists("/a/f".to_owned()));
    assert_eq!(world.run(&move_version("/a/f", file.version)), exists);
    let created = EventKind::DirectoryCreated;
    assert_eq!(
        world.run(&move_version("/b/c/f", file.version)),
        Ok(vec![created, created, EventKind::FileMoved])
    );
    assert_eq!(world.row("/b/c/f"), Some(Row::File(file)));
    assert_eq!(world.row("/a/f"), None);
}

#[test]
fn properties_stay_with_their_entry() {
    let mut world = World::new();
    world.publish("/d/f");
    for at in ["/", "/d", "/d/f"] {
        assert_eq!(world.set(at, "<a/>"), Ok(Vec::new()), "{at}");
    }
    world.run(&move_over("/d", "/e")).unwrap();
    world.run(&copy_over("/e", "/g")).unwrap();
    world.publish("/e/f");
    for at in ["/", "/e", "/e/f", "/g", "/g/f"] {
        let row = world.row(at).unwrap();
        assert_eq!(row.properties().get("{urn:x}a"), Some("<a/>"), "{at}");
    }
    let long = "a".repeat(PROPERTIES_MAX_BYTES);
    assert_eq!(
        world.set("/e/f", &long),
        Err(TreeError::TooManyProperties("/e/f".to_owned()))
    );
}

#[test]
fn a_placeholder_becomes_a_new_file() {
    let mut world = World::new();
    let created = [EventKind::PlaceholderCreated];
    assert_eq!(world.create_placeholder("/f").unwrap(), created);
    assert!(world.create_placeholder("/f").unwrap().is_empty());
    world.set("/f", "<a/>").unwrap();
    assert_eq!(world.publish("/f"), [EventKind::FileCreated]);
    assert_eq!(world.publish("/f"), [EventKind::FileReplaced]);
    assert_eq!(
        world.create_placeholder("/f"),
        Err(TreeError::Exists("/f".to_owned()))
    );
    for (from, to, kind) in [
        ("/a", "/b", EventKind::PlaceholderMoved),
        // Consumers of events learn of a new name, and then of new content.
        ("/f", "/b", EventKind::FileMoved),
        ("/c", "/b", EventKind::FileReplaced),
    ] {
        if from != "/f" {
            world.create_placeholder(from).unwrap();
        }
        assert_eq!(world.run(&move_over(from, to)).unwrap(), [kind], "{from}");
    }
    world.create_placeholder("/a").unwrap();
    let delete = Command::Delete {
        paths: vec![path("/a")],
        root: TreePath::root(),
    };
    assert_eq!(world.run(&delete).unwrap(), [EventKind::PlaceholderDeleted]);
}

#[test]
fn a_directory_can_be_copied_without_its_contents() {
    let mut world = World::new();
    for at in ["/d/f", "/e/old"] {
        world.publish(at);
    }
    world.set("/d", "<a/>").unwrap();
    let copy = |to: &str| Command::Copy {
        copies: vec![(path("/d"), path(to))],
        is_deep: false,
        replace: true,
        staging: None,
    };
    let replaced = [EventKind::DirectoryDeleted, EventKind::DirectoryCreated];
    assert_eq!(world.run(&copy("/e")).unwrap(), replaced);
    assert_eq!(world.run(&copy("/d/g")).unwrap(), [EventKind::DirectoryCreated]);
    for at in ["/e", "/d/g"] {
        assert_eq!(world.row(at).unwrap().properties().get("{urn:x}a"), Some("<a/>"));
    }
    for at in ["/e/old", "/e/f", "/d/g/f", "/d/g/g"] {
        assert_eq!(world.row(at), None, "{at}");
    }
}

#[test]
fn only_the_expected_version_is_removed() {
    let mut world = World::new();
    world.publish("/d/f");
    let Some(Row::File(first)) = world.row("/d/f") else {
        panic!("the file is missing");
    };
    let remove = |at: &str| Command::Remove {
        path: path(at),
        what: RemoveKind::FileVersion(first.version),
    };
    world.publish("/d/f");
    assert_eq!(
        world.run(&remove("/d/f")),
        Err(TreeError::Stale("/d/f".to_owned()))
    );
    assert_eq!(
        world.run(&remove("/d")),
        Err(TreeError::IsDirectory("/d".to_owned()))
    );
    let Some(Row::File(second)) = world.row("/d/f") else {
        panic!("the file is missing");
    };
    let what = RemoveKind::FileVersion(second.version);
    let path = path("/d/f");
    let removed = world.run(&Command::Remove { path, what });
    assert_eq!(removed.unwrap(), [EventKind::FileDeleted]);
}

#[test]
fn conditions_hold_for_one_state_of_a_path() {
    let mut world = World::new();
    world.publish("/f");
    world.publish("/d/f");
    let check = |world: &World, condition: &Condition| condition.check(&world.rows, ASSOCIATION);
    let file = world.row("/f");
    for at in ["/none", "/none/f", "/", "/d/f"] {
        let other = Condition::unchanged(path(at), file.as_ref());
        assert_eq!(check(&world, &other), Err(TreeError::Stale(at.to_owned())));
    }
    let dated = Condition::unmodified(path("/f"), file.as_ref());
    let all = ["/f", "/d", "/g"].map(|at| Condition::unchanged(path(at), world.row(at).as_ref()));
    check(&world, &dated).unwrap();
    world.set("/f", "<a/>").unwrap();
    assert!(check(&world, &dated).is_err());
    assert!(all.iter().all(|condition| check(&world, condition).is_ok()));
    world.publish("/f");
    world.run(&move_over("/d", "/g")).unwrap();
    world.publish("/d/f");
    assert!(all.iter().all(|condition| check(&world, condition).is_err()));
}

#[test]
fn a_placeholder_is_settled_once_and_its_copies_are_files() {
    let mut world = World::new();
    world.create_placeholder("/f").unwrap();
    assert_eq!(
        world.run(&copy_over("/f", "/g")).unwrap(),
        [EventKind::FileCreated]
    );
    assert_eq!(world.publish("/g"), [EventKind::FileReplaced]);
    let Some(Row::File(file)) = world.row("/f") else {
        panic!("the file is missing");
    };
    let settle = |version| Command::SettlePlaceholder {
        path: path("/f"),
        version,
    };
    assert!(world.run(&settle(file.version + 1)).unwrap().is_empty());
    assert_eq!(
        world.run(&settle(file.version)).unwrap(),
        [EventKind::FileCreated]
    );
    assert!(world.run(&settle(file.version)).unwrap().is_empty());
    assert_eq!(world.publish("/f"), [EventKind::FileReplaced]);
}

#[test]
fn any_entry_can_replace_any_other() {
    for command in [move_over, copy_over] {
        for (from, to) in [("/f", "/g"), ("/f", "/e"), ("/d", "/g"), ("/d", "/e")] {
            let mut world = World::new();
            for at in ["/f", "/g", "/d/new", "/e/old"] {
                world.publish(at);
            }
            world.run(&command(from, to)).unwrap();
            assert_eq!(matches!(world.row(to), Some(Row::File(_))), from == "/f");
            assert_eq!(world.row(&format!("{to}/new")).is_some(), from == "/d");
            assert_eq!(world.row(&format!("{to}/old")), None);
        }
        let mut world = World::new();
        world.publish("/d/e/f");
        for (from, to) in [("/d/e", "/d"), ("/d", "/d/e"), ("/d/e/f", "/d")] {
            assert!(world.run(&command(from, to)).is_err(), "{from} {to}");
        }
    }
}
