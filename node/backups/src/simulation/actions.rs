//! Actions of users, of the operator, and of others at the stores.

use bytes::Bytes;
use filegrid_base::clock;
use filegrid_common::registry::ResourceKind;
use filegrid_lifecycle::mirrors::MirrorRequest;
use filegrid_lifecycle::mirrors::MirrorRequest::{Overwrite, Recover, Verify};
use filegrid_tree::{Command, TreePath};
use object_store::{Attribute, Attributes};
use uuid::Uuid;

use super::buckets::{Object, has_metadata, join};
use super::node::{ASSOCIATION, Node, USER};
use super::run::{Ending, Run, resources};
use super::trace::show;

/// Directories of files. They are few, so that actions meet at the same paths.
const DIRECTORIES: [&str; 6] = ["/a", "/a", "/a/d", "/b", "/b/d", ""];
const NAMES: [&str; 3] = ["x", "y", "z"];
/// Directories that users move and delete.
const MOVED_DIRECTORIES: [&str; 6] = ["/a/d", "/b/d", "/a/e", "/a", "/b", "/c"];
const REQUESTS: [MirrorRequest; 6] = [Verify, Verify, Verify, Recover, Recover, Overwrite];
/// Owner of the objects of another cluster.
const OTHER_OWNER: &str = "11111111-1111-1111-1111-111111111111/mirror/22222222-2222-2222-2222-222222222222";

impl Run {
    /// Creates the first settings and files.
    pub(super) async fn set_up(&mut self, node: &Node) {
        for _ in 0..=self.random.below(2) {
            self.create_target(node).await;
        }
        self.create_mirror(node).await;
        // The mirror has not listed its target yet, so it can know that the name is taken.
        if self.random.one_in(4) {
            let name = self.choose(&NAMES);
            self.add_foreign_object(name, true);
        }
        self.create_rule(node).await;
        self.change_faults();
        for _ in 0..self.random.below(5) {
            self.upload(node).await;
        }
    }

    /// Takes a random action. Returns the ending if that is the end of the node's life.
    pub(super) async fn act(&mut self, node: &Node) -> Option<Ending> {
        match self.random.below(100) {
            0 => self.leap_clock(node).await,
            1..=24 => self.upload(node).await,
            25..=34 => self.move_file(node).await,
            35..=38 => self.move_directory(node).await,
            39..=46 => self.delete(node).await,
            47..=50 => drop(self.restore_from_bin(node, false).await),
            51 => self.change(node, "empty the bin", Command::EmptyBin, &[]).await,
            52..=56 => {
                let path = self.existing_file();
                self.download(node, &path).await;
            }
            57..=64 => self.archive(node).await,
            65..=69 => {
                let mirrors: Vec<_> = self.oracle.places.mirrors.keys().copied().collect();
                if let Some(mirror) = self.pick(&mirrors) {
                    let request = self.choose(&REQUESTS);
                    self.request(node, mirror, request);
                }
            }
            70..=81 => self.change_settings(node).await,
            82..=84 => self.change_faults(),
            85 => self.make_cold(),
            86..=88 => {
                let (name, is_of_cluster) = (format!("other{}", self.next_number()), self.random.one_in(2));
                self.add_foreign_object(&name, is_of_cluster);
            }
            89..=91 => {
                self.trace.add("copy DATA");
                self.copy = Some(self.data.copy());
            }
            92 => return Some(Ending::Stop),
            93..=95 => return Some(Ending::Crash),
            _ => return Some(self.choose_loss()),
        }
        None
    }

    fn choose_loss(&mut self) -> Ending {
        if self.copy.is_some() && self.random.one_in(2) {
            Ending::OlderData
        } else if self.data.is_embedded && self.find_backup().is_some() && !self.random.one_in(5) {
            Ending::LostDisk
        } else {
            Ending::LostLogs
        }
    }

    fn any_file(&mut self) -> String {
        format!("{}/{}", self.choose(&DIRECTORIES), self.choose(&NAMES))
    }

    fn existing_file(&mut self) -> String {
        let paths: Vec<_> = self.oracle.files.keys().cloned().collect();
        self.pick(&paths).unwrap_or_else(|| self.any_file())
    }

    async fn upload(&mut self, node: &Node) {
        let path = if self.random.one_in(3) {
            self.existing_file()
        } else {
            self.any_file()
        };
        // Most contents have the same size, so that sizes tell little.
        let bytes = Bytes::from(match self.random.below(10) {
            0 => String::new(),
            1 | 2 => format!("longer #{:03}", self.next_number()),
            _ => format!("#{:03}", self.next_number()),
        });
        // Clients that keep the times of their files.
        let mtime = self
            .random
            .one_in(4)
            .then(|| 1_500_000_000_000 + i64::from(self.next_number()) * 60_000);
        self.upload_to(node, &path, &bytes, mtime).await;
    }

    pub(super) async fn upload_to(&mut self, node: &Node, path: &str, bytes: &Bytes, mtime: Option<i64>) {
        let old = if mtime.is_some() { " with an old time" } else { "" };
        self.trace.add(format_args!("upload {path} {}{old}", show(bytes)));
        self.oracle.add_content(bytes);
        node.upload(path, bytes, mtime, self.bin).await;
        self.oracle.note_removal(path);
        self.oracle.note_change(node, &[path]);
        assert_eq!(self.oracle.files[path].bytes, *bytes, "kept: {path}");
    }

    async fn move_file(&mut self, node: &Node) {
        let (from, to) = (self.existing_file(), self.any_file());
        if from != to && self.try_move(node, &from, &to).await {
            self.oracle.note_removal(&from);
            self.oracle.note_removal(&to);
            self.oracle.note_change(node, &[&from, &to]);
        }
    }

    async fn move_directory(&mut self, node: &Node) {
        let (from, to) = (self.choose(&MOVED_DIRECTORIES), self.choose(&MOVED_DIRECTORIES));
        if !to.starts_with(from) && self.try_move(node, from, to).await {
            self.oracle.note_directory_move(from, to);
            self.oracle.note_change(node, &[from, to]);
        }
    }

    async fn try_move(&mut self, node: &Node, from: &str, to: &str) -> bool {
        let (from, to) = (TreePath::from_walk(from), TreePath::from_walk(to));
        let line = format!("move {from} to {to}");
        if let Some(path) = to.parent().filter(|parent| !parent.is_root()) {
            let make = Command::MakeDir {
                path,
                parents: true,
                existing_ok: true,
            };
            node.change(make, self.bin).await.unwrap();
        }
        self.try_change(
            node,
            &line,
            Command::Move {
                moves: vec![(from, to)],
                replace: true,
            },
        )
        .await
    }

    async fn delete(&mut self, node: &Node) {
        let path = if self.random.one_in(4) {
            self.choose(&MOVED_DIRECTORIES).to_owned()
        } else {
            self.existing_file()
        };
        let delete = Command::Delete {
            paths: vec![TreePath::from_walk(&path)],
            root: TreePath::root(),
        };
        self.change(node, &format!("delete {path}"), delete, &[&path])
            .await;
    }

    /// Restores an entry of the bin, to its old path or to a new one. Returns false if the bin is empty.
    pub(super) async fn restore_from_bin(&mut self, node: &Node, is_to_new_path: bool) -> bool {
        let entries = node.store.list_bin(ASSOCIATION, None, 100).unwrap();
        let Some(deleted) = self.pick(&entries) else {
            return false;
        };
        let old = deleted.entry.deletion.path;
        let path = if is_to_new_path {
            format!("/restored/{}", self.next_number())
        } else {
            old.clone()
        };
        let restore = Command::Restore {
            id: deleted.entry.id,
            to: Some(TreePath::from_walk(&path)),
            replace: false,
        };
        let is_restored = self
            .try_change(node, &format!("restore {old} from the bin to {path}"), restore)
            .await;
        assert!(
            is_restored || !is_to_new_path,
            "content: {old} cannot be restored from the bin"
        );
        if is_restored {
            self.oracle.note_removal(&path);
            self.oracle.note_change(node, &[&path]);
        }
        true
    }

    /// Commits a command that replaces or deletes everything at some paths.
    async fn change(&mut self, node: &Node, line: &str, command: Command, paths: &[&str]) {
        if self.try_change(node, line, command).await {
            paths.iter().for_each(|path| self.oracle.note_removal(path));
            self.oracle.note_change(node, paths);
        }
    }

    async fn try_change(&mut self, node: &Node, line: &str, command: Command) -> bool {
        let changed = node.change(command, self.bin).await;
        match &changed {
            Ok(()) => self.trace.add(line),
            Err(error) => self.trace.add(format_args!("refused to {line}: {error}")),
        }
        changed.is_ok()
    }

    /// Downloads a file, and returns true if that succeeds.
    pub(super) async fn download(&mut self, node: &Node, path: &str) -> bool {
        let Some(expected) = self.oracle.files.get(path).map(|file| file.bytes.clone()) else {
            return false;
        };
        match node.download(path).await {
            Ok(bytes) => {
                self.trace.add(format_args!("download {path}: {}", show(&bytes)));
                assert!(
                    bytes == expected,
                    "bytes: {path} is served with {} for {}",
                    show(&bytes),
                    show(&expected)
                );
                true
            }
            Err(error) => {
                self.trace.add(format_args!("download {path}: {error}"));
                false
            }
        }
    }

    async fn archive(&mut self, node: &Node) {
        let Some(rule) = self.pick(&resources(node, ResourceKind::Retention)) else {
            return self.create_rule(node).await;
        };
        let started = node.lifecycle.retention.start_run(&rule, USER).await;
        let result = started.map_or_else(|error| error.to_string(), |_| "begun".to_owned());
        self.trace
            .add(format_args!("run rule {:x}: {result}", rule.id.as_u128()));
    }

    pub(super) fn request(&mut self, node: &Node, mirror: Uuid, request: MirrorRequest) {
        let requested = node
            .lifecycle
            .mirrors
            .request(ASSOCIATION, mirror, request.clone());
        if requested.is_ok() && request == Overwrite {
            self.oracle.note_overwrite(mirror);
        } else if requested.is_ok() && request == Recover {
            self.oracle.note_recover();
        }
        let result = requested.map_or_else(|error| error.to_string(), |()| "begun".to_owned());
        self.trace.add(format_args!(
            "{request:?} at mirror {:x}: {result}",
            mirror.as_u128()
        ));
    }

    fn change_faults(&mut self) {
        let one_in = self.choose(&[0, 100, 20, 5]);
        let mut state = self.buckets.state();
        state.faults.one_in = one_in;
        state.faults.is_down = !state.faults.is_down && self.random.one_in(10);
        state.faults.refuses_deletes = self.random.one_in(10);
        self.trace.add(format_args!("{:?}", state.faults));
    }

    /// Lets a lifecycle rule move some files at object stores to a cold storage class.
    fn make_cold(&mut self) {
        let mut state = self.buckets.state();
        for (address, object) in &mut state.objects {
            let is_file = !address.contains("/.filegrid/") || address.contains("/.filegrid/archive/");
            if is_file && has_metadata(address) && self.random.one_in(2) {
                object.readable_ms = i64::MAX;
                self.trace.add(format_args!("{address} becomes cold"));
            }
        }
    }

    /// Lets another program or another cluster store an object among those of a mirror.
    fn add_foreign_object(&mut self, name: &str, is_of_cluster: bool) {
        let places = self.oracle.places.clone();
        let Some(mirror) = self.pick(&places.mirrors.values().collect::<Vec<_>>()) else {
            return;
        };
        let address = join(&[&places.directory(mirror), self.choose(&DIRECTORIES), name]);
        let (bytes, written_ms) = (
            Bytes::from(format!("!{:03}", self.next_number())),
            clock::now_ms(),
        );
        let mut attributes = Attributes::new();
        if is_of_cluster && has_metadata(&address) {
            for (name, value) in [
                ("filegrid-owner", OTHER_OWNER.to_owned()),
                ("filegrid-version", clock::now_us().to_string()),
                ("filegrid-crc32", format!("{:08x}", crc32fast::hash(&bytes))),
            ] {
                attributes.insert(Attribute::Metadata(name.into()), value.into());
            }
        } else if NAMES.contains(&name) {
            // A file replaces the object of its name, unless that names another owner.
            return;
        }
        let writer = if attributes.is_empty() {
            "program"
        } else {
            "cluster"
        };
        self.trace
            .add(format_args!("another {writer} stores {address} {}", show(&bytes)));
        self.oracle.add_content(&bytes);
        let object = Object {
            bytes,
            attributes,
            modified_s: written_ms / 1000,
            written_ms,
            is_foreign: true,
            ..Object::default()
        };
        self.buckets.state().objects.insert(address, object);
    }
}
