//! Actions of clients, of the operator, and of the outside writer.

use bytes::Bytes;
use filegrid_lifecycle::mirrors::MirrorRequest;
use filegrid_tree::{Command, TreePath};
use object_store::Attributes;

use super::oracle::{MIRROR, address_of, status_of};
use super::scenario::{LONG_DAY_S, Scenario, Space};
use crate::simulation::buckets::StoreFaults;
use crate::simulation::node::{ASSOCIATION, Node};
use crate::simulation::trace::show;

/// Mirrored files. They are few, so that actions meet at the same paths.
const FILES: [&str; 7] = ["/m/x", "/m/x", "/m/y", "/m/z", "/m/d/x", "/m/d/y", "/m/e/x"];
/// Directories that clients move, copy and delete. The last one is not mirrored.
const DIRECTORIES: [&str; 6] = ["/m/d", "/m/d", "/m/e", "/m/e", "/m/f", "/out"];

impl Scenario {
    /// Takes a random action.
    pub(super) async fn act(&mut self, node: &Node) {
        let path = self.existing_file();
        match self.random.below(if self.has_outsider { 100 } else { 84 }) {
            0..=17 => self.upload(node).await,
            18..=29 => {
                let to = if self.random.one_in(8) {
                    "/x"
                } else {
                    self.choose(&FILES)
                };
                self.move_or_copy(node, &path, to).await;
            }
            30..=36 => {
                let (from, to) = (self.choose(&DIRECTORIES), self.choose(&DIRECTORIES));
                self.move_or_copy(node, from, to).await;
            }
            37..=43 => self.delete(node, &path).await,
            44 | 45 => {
                let directory = self.choose(&DIRECTORIES);
                self.delete(node, directory).await;
            }
            46..=50 => self.restore(node).await,
            51 => {
                self.change(node, "empty the bin", Command::EmptyBin, &["bin:"])
                    .await
            }
            52..=56 => self.open(node, &path),
            57..=59 => self.finish_reader().await,
            60..=63 => {
                if let Ok(file) = node.store.pin_file(ASSOCIATION, &TreePath::from_walk(&path)) {
                    self.trace.add(format_args!("recall {path}"));
                    file.prefetch();
                }
            }
            64..=68 => self.change_space(node),
            69..=72 => self.change_faults(),
            73..=75 => self.deliver_late(1),
            76..=78 => self.request(node, MirrorRequest::Refresh(None)),
            79 => self.request(node, MirrorRequest::Refresh(Some(TreePath::from_walk(&path)))),
            80 => {
                let request = self.choose(&[MirrorRequest::Verify, MirrorRequest::ConfirmDeletes]);
                self.request(node, request);
            }
            81 => {
                self.deliver_late(usize::MAX);
                self.skip(node, LONG_DAY_S).await;
            }
            82..=85 => self.decide(node),
            86..=94 => self.write_outside(),
            95..=98 => {
                self.trace.add(format_args!("outsider deletes {path}"));
                self.buckets.state().destroy(&address_of(&path));
            }
            _ => self.empty_bucket(node).await,
        }
    }

    fn existing_file(&mut self) -> String {
        let mut paths = self.oracle.paths();
        paths.push(FILES[0].to_owned());
        self.choose(&paths)
    }

    /// Returns a content, and true if it is new. Nearly all have the same size, so that sizes tell little.
    fn content(&mut self) -> (Bytes, bool) {
        match self.random.below(16) {
            0 => (self.oracle.add_content(Some("")), false),
            1..=3 => (self.oracle.add_content(Some("same")), false),
            _ => (self.oracle.add_content(None), true),
        }
    }

    pub(super) async fn upload(&mut self, node: &Node) {
        let (path, (bytes, _)) = (self.choose(&FILES), self.content());
        self.trace.add(format_args!("upload {path} {}", show(&bytes)));
        node.upload(path, &bytes, None, self.bin).await;
        self.oracle.check(node, &[path]);
    }

    async fn move_or_copy(&mut self, node: &Node, from: &str, to: &str) {
        let pairs = vec![(TreePath::from_walk(from), TreePath::from_walk(to))];
        let (verb, command) = if self.random.one_in(3) {
            (
                "copy",
                Command::Copy {
                    copies: pairs,
                    is_deep: true,
                    replace: true,
                    staging: None,
                },
            )
        } else {
            (
                "move",
                Command::Move {
                    moves: pairs,
                    replace: true,
                },
            )
        };
        self.change(node, &format!("{verb} {from} to {to}"), command, &[from, to])
            .await;
    }

    pub(super) async fn delete(&mut self, node: &Node, path: &str) {
        let delete = Command::Delete {
            paths: vec![TreePath::from_walk(path)],
            root: TreePath::root(),
        };
        self.change(node, &format!("delete {path}"), delete, &[path])
            .await;
    }

    async fn restore(&mut self, node: &Node) {
        let entries = node.store.list_bin(ASSOCIATION, None, 100).unwrap();
        if !entries.is_empty() {
            let entry = self.choose(&entries).entry;
            let (path, restore) = (
                entry.deletion.path,
                Command::Restore {
                    id: entry.id,
                    to: None,
                    replace: false,
                },
            );
            self.change(node, &format!("restore {path}"), restore, &[&path])
                .await;
        }
    }

    /// Commits a command that changes nothing but these paths, unless the tree refuses it.
    pub(super) async fn change(&mut self, node: &Node, line: &str, command: Command, paths: &[&str]) {
        if node.change(command, self.bin).await.is_ok() {
            self.trace.add(line);
            self.oracle.check(node, paths);
        }
    }

    pub(super) fn open(&mut self, node: &Node, path: &str) {
        if let Ok(file) = node.store.open(ASSOCIATION, &TreePath::from_walk(path)) {
            let bytes = self.oracle.content_of(&file.row);
            self.trace.add(format_args!("open {path} {}", show(&bytes)));
            self.readers.push((file, bytes));
        }
    }

    /// Reads the file that was opened last. After a failure, the reader tries again while the store works.
    pub(super) async fn finish_reader(&mut self) {
        let Some((file, expected)) = self.readers.pop() else {
            return;
        };
        let mut read = Node::read(&file).await;
        if read.is_err() {
            let faults = std::mem::take(&mut self.buckets.state().faults);
            read = Node::read(&file).await;
            self.buckets.state().faults = faults;
        }
        self.trace.add(format_args!("read {}: {read:?}", show(&expected)));
        self.oracle.check_read(read.ok(), &expected);
    }

    pub(super) fn request(&self, node: &Node, request: MirrorRequest) {
        self.trace.add(format_args!("{request:?}"));
        // The mirror may be starting.
        let _ = node.lifecycle.mirrors.request(ASSOCIATION, MIRROR, request);
    }

    pub(super) fn decide(&mut self, node: &Node) {
        let status = status_of(node);
        if status.conflicts > 0 {
            let keeps_objects = status.bucket.is_some() && self.random.one_in(2);
            self.oracle.note_decision(keeps_objects);
            self.request(
                node,
                if keeps_objects {
                    MirrorRequest::Recover
                } else {
                    MirrorRequest::Overwrite
                },
            );
        }
    }

    pub(super) fn change_space(&mut self, node: &Node) {
        let space = self.choose(&[Space::Full, Space::Short, Space::Short, Space::Ample]);
        self.set_space(node, space);
    }

    pub(super) fn change_faults(&mut self) {
        let faults = StoreFaults {
            one_in: self.choose(&[0, 30, 10, 4]),
            is_down: self.random.one_in(10),
            refuses_deletes: false,
        };
        self.trace.add(format_args!("{faults:?}"));
        self.buckets.state().faults = faults;
    }

    /// Lets some late requests arrive, in any order.
    pub(super) fn deliver_late(&mut self, max: usize) {
        let count = self.buckets.state().guarded.late.len();
        for left in (1..=count)
            .rev()
            .take(if self.oracle.is_leaving { 0 } else { max })
        {
            let index = self.index_below(left);
            let mut state = self.buckets.state();
            let request = state.guarded.late.swap_remove(index);
            let line = format!("late {request}");
            self.trace
                .add(format_args!("{line}: {:?}", state.execute(request)));
        }
    }

    /// Lets the outside writer store an object, at times with the metadata of another key.
    pub(super) fn write_outside(&mut self) {
        let (path, other, (bytes, is_new)) = (self.choose(&FILES), self.choose(&FILES), self.content());
        self.trace
            .add(format_args!("outsider writes {path} {}", show(&bytes)));
        self.oracle.note_outside_write(path, &bytes, is_new);
        let mut state = self.buckets.state();
        let original = state
            .objects
            .get(&address_of(other))
            .filter(|object| other != path && !object.is_foreign);
        let attributes = original.map_or_else(Attributes::new, |object| object.attributes.clone());
        state.destroy(&address_of(path));
        state.write(&address_of(path), (bytes, attributes), true);
    }

    /// Removes all objects of a mirror at rest, which must then remove no file.
    ///
    /// That holds after a further upload too.
    async fn empty_bucket(&mut self, node: &Node) {
        self.buckets.state().faults = StoreFaults::default();
        for _ in 0..3 {
            self.skip(node, 70).await;
        }
        self.trace.add("outsider empties the bucket");
        self.oracle.is_emptied = status_of(node).is_current;
        let addresses = Vec::from_iter(self.buckets.state().objects.keys().cloned());
        addresses
            .iter()
            .for_each(|address| self.buckets.state().destroy(address));
        self.upload(node).await;
        for seconds in [0, 70, 70] {
            self.skip(node, seconds).await;
        }
        self.oracle.is_emptied = false;
    }
}
