//! Tests of what consumers see, on a tree that real commands change.

mod late;
mod model;

use std::collections::{BTreeMap, BTreeSet};

use filegrid_store::{EventPage, StoredEvent};
use filegrid_tree::{
    AssociationId, BinPolicy, BlobId, Command, DirId, EventKind, FileContent, Id, IdGenerator, NewFile, Op,
    Origin, Precondition, Protocol, ROOTS, Row, Sink, Stamp, TreePath, View, ViewError, Visit, apply, keys,
    resolve,
};

use super::feed::read;
use super::{ClientEvent, EventBatch, EventCursor, EventFilter};

const ASSOCIATION: AssociationId = AssociationId::from_bytes([7; 16]);

/// Tree of an association in memory, with its events.
struct World {
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
    ids: IdGenerator,
    now_ms: i64,
    changes: u64,
    /// Value of [`Change::version`](filegrid_tree::Change::version) of the last change.
    version: u64,
    /// Number of events of the last change that exist already, and of all its events.
    index: u32,
    count: u32,
    events: Vec<StoredEvent>,
}

impl View for World {
    fn get(&self, key: &[u8], with: &mut dyn FnMut(&[u8])) -> Result<bool, ViewError> {
        let value = self.rows.get(key);
        value.into_iter().for_each(|value| with(value));
        Ok(value.is_some())
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), ViewError> {
        for (key, value) in self.rows.range(from.to_vec()..to.to_vec()) {
            if visit(key, value).is_break() {
                break;
            }
        }
        Ok(())
    }
}

impl Sink for World {
    fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.rows.insert(key, value);
    }

    fn delete(&mut self, key: Vec<u8>) {
        self.rows.remove(&key);
    }

    fn blob_linked(&mut self, _: BlobId, _: DirId, _: &str) {}

    fn blob_released(&mut self, _: BlobId, _: DirId, _: &str) {}

    fn event(&mut self, kind: EventKind, op: &Op) {
        let (path, from, row) = match op {
            Op::Put {
                directory, name, row, ..
            } => (self.path(*directory, name), None, Some(row)),
            Op::Rename {
                from_directory,
                from_name,
                to_directory,
                to_name,
                row,
            } => {
                let from = self.path(*from_directory, from_name);
                (self.path(*to_directory, to_name), Some(from), Some(row))
            }
            Op::Remove { directory, name, .. } | Op::Detach { directory, name, .. } => {
                (self.path(*directory, name), None, None)
            }
            Op::Purge { .. } => return,
        };
        let (version, size) = match row {
            Some(Row::File(row)) => (row.version, row.size),
            _ => (self.version, 0),
        };
        self.events.push(StoredEvent {
            sequence: self.events.len() as u64 + 1,
            kind,
            path,
            from,
            directory: match row {
                Some(Row::Dir(row)) => Some(row.id.0),
                _ => None,
            },
            version,
            size,
            crc32: Some(0xab),
            sha256: None,
            time_ms: self.now_ms,
            change: format!("00c0ffee00c0ffee-0-{}", self.changes),
            index: self.index,
            count: self.count,
            protocol: "FTP".to_owned(),
            actor: "account".to_owned(),
            name: "anna".to_owned(),
            address: Some([192, 0, 2, 7].into()),
            request_id: 0xf,
            reference: String::new(),
        });
        self.index += 1;
    }
}

impl World {
    fn new() -> Self {
        let mut world = Self {
            rows: BTreeMap::new(),
            ids: IdGenerator::new(1, 1, 0),
            now_ms: 1_700_000_000_123,
            changes: 0,
            version: 0,
            index: 0,
            count: 0,
            events: Vec::new(),
        };
        world.run(&Command::CreateRoot);
        world
    }

    /// Runs a command. Returns false if the tree refuses it.
    fn run(&mut self, command: &Command) -> bool {
        self.changes += 1;
        let stamp = Stamp {
            now_ms: self.now_ms,
            version: self.changes * 1000,
            protocol: Protocol::Ftp,
            origin: Origin::system(),
            first_event: self.events.len() as u64 + 1,
            bin: BinPolicy::default(),
        };
        let mut ids = self.ids.clone();
        let Ok(change) = resolve(&*self, ASSOCIATION, stamp, &mut ids, command) else {
            return false;
        };
        self.ids = ids;
        let count = change.events().map_or(0, |events| events.count());
        (self.index, self.count) = (0, u32::try_from(count).unwrap());
        self.version = change.version();
        apply(&change, self).unwrap();
        true
    }

    fn put(&mut self, path: &str) -> bool {
        self.run(&Command::Publish {
            files: vec![NewFile {
                path: tree_path(path),
                content: FileContent {
                    extents: Vec::new(),
                    size: 3,
                    crc32: 0xab,
                    sha256: Some([0xcd; 32]),
                },
                base: Precondition::Any,
                mtime: None,
            }],
            make_parents: true,
        })
    }

    fn mkdir(&mut self, path: &str) -> bool {
        self.run(&Command::MakeDir {
            path: tree_path(path),
            parents: true,
            existing_ok: true,
        })
    }

    fn rename(&mut self, from: &str, to: &str) -> bool {
        self.run(&Command::Move {
            moves: vec![(tree_path(from), tree_path(to))],
            replace: true,
        })
    }

    fn delete(&mut self, path: &str) -> bool {
        self.run(&Command::Delete {
            paths: vec![tree_path(path)],
            root: TreePath::root(),
        })
    }

    fn path(&self, directory: DirId, name: &str) -> String {
        let (mut path, mut at) = (format!("/{name}"), directory);
        while at != ROOTS {
            let place = &self.rows[&keys::parent(at)];
            at = Id(place[..16].try_into().unwrap());
            if at != ROOTS {
                path = format!("/{}{path}", std::str::from_utf8(&place[16..]).unwrap());
            }
        }
        if directory == ROOTS { "/".to_owned() } else { path }
    }

    /// Reads one batch.
    fn read(&self, filter: &EventFilter, cursor: &EventCursor, max: usize) -> EventBatch {
        let events = self
            .events
            .iter()
            .filter(|event| event.sequence > cursor.sequence);
        let page = EventPage {
            events: events.cloned().collect(),
            expired: 0,
            last: self.events.len() as u64,
        };
        read(self, ASSOCIATION, filter, cursor, &page, max).unwrap()
    }

    /// Reads all events after a position, in batches of `max`, and moves the position.
    fn read_all(&self, filter: &EventFilter, cursor: &mut EventCursor, max: usize) -> Vec<ClientEvent> {
        let mut events = Vec::new();
        loop {
            let batch = self.read(filter, cursor, max);
            assert!(batch.events.len() <= max);
            assert!(
                batch.is_at_end || batch.cursor != *cursor,
                "no progress after {cursor}"
            );
            // A cursor must survive being sent to a client.
            *cursor = batch.cursor.to_string().parse().unwrap();
            events.extend(batch.events);
            if batch.is_at_end {
                return events;
            }
        }
    }

    /// Returns the events that a consumer sees, one per line.
    fn seen(&self, filter: &EventFilter) -> Vec<String> {
        let events = self.read_all(filter, &mut EventCursor::after(0), 100);
        events.iter().map(line).collect()
    }
}

fn tree_path(text: &str) -> TreePath {
    TreePath::parse(text).unwrap()
}

fn line(event: &ClientEvent) -> String {
    match &event.data.from {
        Some(from) => format!("{} {from} {}", event.r#type, event.data.path),
        None => format!("{} {}", event.r#type, event.data.path),
    }
}

fn filter(root: &str, paths: &[&str], exclude: Option<&[&str]>) -> EventFilter {
    let owned = |texts: &[&str]| texts.iter().map(|&text| text.to_owned()).collect::<Vec<_>>();
    let exclude = exclude.map(owned);
    EventFilter::new(&tree_path(root), &[], &owned(paths), exclude.as_deref()).unwrap()
}

fn default_filter() -> EventFilter {
    filter("/", &[], None)
}

#[test]
fn winscp_creates_a_file_under_a_temporary_name() {
    let mut world = World::new();
    world.put("/x.filepart");
    world.rename("/x.filepart", "/x");
    assert_eq!(world.seen(&default_filter()), ["file.created /x"]);
    // It deletes an existing file before it renames the new one.
    world.put("/x.filepart");
    world.delete("/x");
    world.rename("/x.filepart", "/x");
    let replaced = ["file.created /x", "file.deleted /x", "file.created /x"];
    assert_eq!(world.seen(&default_filter()), replaced);
}

#[test]
fn rclone_and_lftp_rename_their_files_too() {
    for temporary in ["/in/x.8ab7c3d4.partial", "/in/.in.x."] {
        let mut world = World::new();
        world.put(temporary);
        world.rename(temporary, "/in/x");
        world.put(temporary);
        world.rename(temporary, "/in/x");
        let seen = [
            "directory.created /in",
            "file.created /in/x",
            "file.replaced /in/x",
        ];
        assert_eq!(world.seen(&default_filter()), seen, "{temporary}");
    }
}

#[test]
fn cameras_create_directories_and_replace_files() {
    let mut world = World::new();
    world.mkdir("/cam/2026-12-17");
    world.put("/cam/2026-12-17/1.jpg");
    world.put("/cam/latest.jpg");
    world.put("/cam/latest.jpg");
    let seen = [
        "directory.created /cam",
        "directory.created /cam/2026-12-17",
        "file.created /cam/2026-12-17/1.jpg",
        "file.created /cam/latest.jpg",
        "file.replaced /cam/latest.jpg",
    ];
    assert_eq!(world.seen(&default_filter()), seen);
    let pictures = filter("/", &["/cam/*/*.jpg"], None);
    assert_eq!(world.seen(&pictures), ["file.created /cam/2026-12-17/1.jpg"]);
}

#[test]
fn a_renamed_temporary_directory_creates_its_files() {
    let mut world = World::new();
    for name in ["a", "b/c", "b/d.tmp", "e"] {
        world.put(&format!("/.in.batch/{name}"));
    }
    assert!(world.seen(&default_filter()).is_empty());
    world.rename("/.in.batch", "/batch");
    let seen = [
        "directory.created /batch",
        "file.created /batch/a",
        "file.created /batch/b/c",
        "file.created /batch/e",
    ];
    assert_eq!(world.seen(&default_filter()), seen);
    let events = world.read_all(&default_filter(), &mut EventCursor::after(0), 1);
    assert_eq!(events.iter().map(line).collect::<Vec<_>>(), seen);
    let ids: BTreeSet<_> = events.iter().map(|event| event.id.as_str()).collect();
    assert_eq!(ids.len(), seen.len());
    assert!(
        events
            .iter()
            .all(|event| event.sequence == world.events.len() as u64)
    );
    // Each event names the position after it.
    for (index, event) in events.iter().enumerate() {
        let rest = world.read_all(&default_filter(), &mut event.cursor.clone(), 100);
        assert_eq!(rest.iter().map(line).collect::<Vec<_>>(), seen[index + 1..]);
    }
}

#[test]
fn a_copy_creates_its_files() {
    let mut world = World::new();
    for path in ["/a/x", "/a/b/y", "/a/z.tmp", "/f"] {
        world.put(path);
    }
    let mut cursor = EventCursor::after(world.events.len() as u64);
    let copies = [("/a", "/copy"), ("/f", "/g")];
    let copies = copies.map(|(from, to)| (tree_path(from), tree_path(to))).to_vec();
    assert!(world.run(&Command::Copy {
        copies,
        is_deep: true,
        replace: false,
        staging: None
    }));
    let events = world.read_all(&default_filter(), &mut cursor, 100);
    let seen = [
        "directory.created /copy",
        "file.created /copy/b/y",
        "file.created /copy/x",
        "file.created /g",
    ];
    assert_eq!(events.iter().map(line).collect::<Vec<_>>(), seen);
    let ids: BTreeSet<_> = events.iter().map(|event| event.id.as_str()).collect();
    assert_eq!(ids.len(), seen.len());
}

#[test]
fn a_directory_that_moves_within_sight_has_one_event() {
    let mut world = World::new();
    world.put("/in/a/x.pdf");
    world.put("/in/a/y");
    let mut cursor = EventCursor::after(world.events.len() as u64);
    world.rename("/in/a", "/in/b");
    world.rename("/in/b", "/done");
    let seen = |filter: &EventFilter| {
        let events = world.read_all(filter, &mut cursor.clone(), 100);
        events.iter().map(line).collect::<Vec<_>>()
    };
    let moves = ["directory.moved /in/a /in/b", "directory.moved /in/b /done"];
    assert_eq!(seen(&default_filter()), moves);
    // The files are in another place by now, and the event of the directory covers them.
    let inbox = seen(&filter("/", &["/in/**"], None));
    let left = [
        "directory.moved /in/a /in/b",
        "file.deleted /in/b/x.pdf",
        "file.deleted /in/b/y",
        "directory.deleted /in/b",
    ];
    assert_eq!(inbox, left);
    cursor = EventCursor::after(world.events.len() as u64 - 1);
    let documents = world.read_all(&filter("/", &["*.pdf"], None), &mut cursor, 100);
    let documents: Vec<_> = documents.iter().map(line).collect();
    let moved = ["file.moved /in/b/x.pdf /done/x.pdf", "directory.deleted /in/b"];
    assert_eq!(documents, moved);
}

#[test]
fn a_root_hides_all_other_paths() {
    let mut world = World::new();
    let below = filter("/a/b", &[], None);
    world.put("/a/b/x");
    world.put("/a/y");
    world.rename("/a/b/x", "/a/x");
    world.rename("/a/y", "/a/b/y");
    world.mkdir("/a/b/d");
    world.rename("/a/b/d", "/d");
    world.put("/d/secret");
    world.rename("/a", "/old");
    world.rename("/old", "/a");
    let seen = [
        "directory.created /",
        "file.created /x",
        "file.deleted /x",
        "file.created /y",
        "directory.created /d",
        "directory.deleted /d",
        "directory.deleted /",
        "directory.created /",
        "file.created /y",
    ];
    assert_eq!(world.seen(&below), seen);
    let events = world.read_all(&below, &mut EventCursor::after(0), 100);
    let text = serde_json::to_string(&events).unwrap();
    let hidden = ["/a/", "/old", "secret"];
    assert!(!hidden.iter().any(|path| text.contains(path)), "{text}");
}

#[test]
fn events_have_the_documented_form() {
    let mut world = World::new();
    world.put("/inbox/report.pdf");
    let events = world.read_all(&default_filter(), &mut EventCursor::after(1), 100);
    let expected = serde_json::json!([{
        "specversion": "1.0",
        "id": "00c0ffee00c0ffee-0-2-1",
        "source": "/associations/07070707-0707-0707-0707-070707070707",
        "type": "file.created",
        "subject": "/inbox/report.pdf",
        "time": "2023-11-14T22:13:20.123Z",
        "timestamp": "2023-11-14T22:13:20.123Z",
        "sequence": "00000000000000000002",
        "data": {
            "path": "/inbox/report.pdf",
            "size": 3,
            "crc32": "000000ab",
            "checksum": "cd".repeat(32),
            "protocol": "FTP",
            "actor": {"kind": "account", "name": "anna"},
            "clientAddress": "192.0.2.7",
            "requestId": "000000000000000f",
            "batch": {"id": "00c0ffee00c0ffee-0-2", "index": 1, "count": 2},
        },
    }]);
    assert_eq!(serde_json::to_value(&events).unwrap(), expected);
}
