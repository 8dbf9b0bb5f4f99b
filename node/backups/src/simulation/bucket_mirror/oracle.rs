//! Rules that every run of a bucket mirror must keep.
//!
//! | rule | statement |
//! |---|---|
//! | `content` | Each file in the tree and in the bin has its content, unless the outsider destroyed its only copy. |
//! | `bytes`, `readable` | A reader gets the bytes that it has opened, and fails only after such a loss. |
//! | `kept` | A file goes only for an outside change of its object, and into the bin if it has content. |
//! | `revived` | A file appears by itself only for an outside write, and only once. |
//! | `outside` | An outside write stays until the tree has shown it, or a user has given it up. |
//! | `emptied` | No file follows an emptied bucket without a confirmation. |
//! | `stranded` | No file depends on the bucket after the end of the mode. |
//! | `rest` | Once the faults end, tree and bucket agree, and only the bin has held objects. |

use std::collections::BTreeMap;

use bytes::Bytes;
use filegrid_lifecycle::mirrors::MirrorStatus;
use filegrid_tree::FileRow;
use uuid::Uuid;

use crate::simulation::buckets::{Buckets, join};
use crate::simulation::node::{ASSOCIATION, Node};
use crate::simulation::oracle::{bin_files, tree_files};
use crate::simulation::places::is_within;
use crate::simulation::trace::show;

pub(super) const HOST: &str = "one.test";
/// The mirrored directory, which is also the prefix of its objects.
pub(super) const DIRECTORY: &str = "/m";
pub(super) const MIRROR: Uuid = Uuid::from_u128(2);

/// Returns the address of a key, or of the object of a path.
pub(crate) fn address_of(path: &str) -> String {
    join(&[HOST, path])
}

pub(crate) fn status_of(node: &Node) -> MirrorStatus {
    node.lifecycle.mirrors.status(ASSOCIATION, MIRROR).unwrap()
}

/// Knowledge of the simulation about the files, and the checks of the node against it.
pub(super) struct Oracle {
    buckets: Buckets,
    /// All contents by their CRC32.
    contents: BTreeMap<u32, Bytes>,
    /// CRC32 of each version when it was first seen.
    versions: BTreeMap<u64, u32>,
    tree: BTreeMap<String, FileRow>,
    bin: BTreeMap<String, FileRow>,
    /// Last epoch at whose beginning each version was on the disk.
    cached: BTreeMap<u64, u32>,
    /// Outside writes that have not become files.
    offered: Vec<(String, Bytes)>,
    /// Those that the node must not destroy.
    protected: BTreeMap<String, Bytes>,
    /// True from a decision for the files, or for the objects, until the mirror is current.
    files_win: bool,
    objects_win: bool,
    /// True while no file may follow the delete of its object.
    pub(super) is_emptied: bool,
    /// True after the change to an ordinary mirror.
    pub(super) is_leaving: bool,
}

impl Oracle {
    pub(super) fn new(buckets: Buckets) -> Self {
        Self {
            buckets,
            contents: BTreeMap::new(),
            versions: BTreeMap::new(),
            tree: BTreeMap::new(),
            bin: BTreeMap::new(),
            cached: BTreeMap::new(),
            offered: Vec::new(),
            protected: BTreeMap::new(),
            files_win: false,
            objects_win: false,
            is_emptied: false,
            is_leaving: false,
        }
    }

    /// Returns this content, or a new one.
    pub(super) fn add_content(&mut self, text: Option<&str>) -> Bytes {
        let bytes = Bytes::from(text.map_or_else(|| format!("#{:03}", self.contents.len()), str::to_owned));
        self.contents.insert(crc32fast::hash(&bytes), bytes.clone());
        bytes
    }

    pub(super) fn content_of(&self, row: &FileRow) -> Bytes {
        self.contents[&crc32_of(row)].clone()
    }

    pub(super) fn paths(&self) -> Vec<String> {
        self.tree.keys().cloned().collect()
    }

    /// Notes an outside write. Unless its content `is_new`, its entity tag may not show it.
    pub(super) fn note_outside_write(&mut self, path: &str, bytes: &Bytes, is_new: bool) {
        self.offered.push((path.to_owned(), bytes.clone()));
        if is_new && !self.files_win {
            self.protected.insert(path.to_owned(), bytes.clone());
        }
    }

    pub(super) fn note_decision(&mut self, keeps_objects: bool) {
        if keeps_objects {
            self.objects_win = true;
        } else {
            self.files_win = true;
            self.protected.clear();
        }
    }

    /// Begins an epoch.
    ///
    /// No eviction is under way, so a later one can know of all earlier changes of objects.
    pub(super) fn note_idle(&mut self) {
        let epoch = &mut self.buckets.state().guarded.epoch;
        *epoch += 1;
        let cached = self.tree.values().filter(|row| !row.is_remote());
        self.cached.extend(cached.map(|row| (row.version, *epoch)));
    }

    fn has_content(&self, row: &FileRow) -> bool {
        row.remote().is_none_or(|remote| {
            let state = self.buckets.state();
            let object = state.objects.get(&address_of(&remote.key));
            object.is_some_and(|object| {
                Some(object.etag()) == remote.etag && object.bytes == self.content_of(row)
            })
        })
    }

    /// Returns true if the outsider has destroyed the content of a file at a key.
    ///
    /// Content that the disk had later does not count.
    fn is_excused(&self, key: &str, row: &FileRow) -> bool {
        let state = self.buckets.state();
        let destroyed = state
            .guarded
            .destroyed
            .get(&(address_of(key), self.content_of(row)));
        destroyed.is_some() && destroyed >= self.cached.get(&row.version)
    }

    /// Returns the files in the tree and in the bin whose content is gone.
    pub(super) fn lost_paths(&self) -> Vec<String> {
        let lost = self
            .tree
            .iter()
            .chain(&self.bin)
            .filter(|(_, row)| !self.has_content(row));
        lost.map(|(path, _)| path.clone()).collect()
    }

    pub(super) fn check_read(&self, read: Option<Bytes>, expected: &Bytes) {
        let is_lost = self
            .buckets
            .state()
            .guarded
            .destroyed
            .keys()
            .any(|(_, bytes)| bytes == expected);
        match read {
            Some(bytes) => assert!(
                bytes == expected,
                "bytes: {} for {}",
                show(&bytes),
                show(expected)
            ),
            None => assert!(is_lost, "readable: {} cannot be read", show(expected)),
        }
    }

    /// Checks all rules that hold at any time. A client has just `changed` some paths.
    pub(super) fn check(&mut self, node: &Node, changed: &[&str]) {
        assert!(node.is_running(), "rest: a task of the node has ended");
        let view = node.store.view();
        let before = std::mem::replace(&mut self.tree, tree_files(view.as_ref()));
        self.bin = bin_files(view.as_ref());
        let is_changed = |path: &str| changed.iter().any(|changed| is_within(path, changed));
        let differs = |path: &str, row: &FileRow, other: &BTreeMap<String, FileRow>| {
            other.get(path).is_none_or(|other| other.version != row.version) && !is_changed(path)
        };
        for (path, row) in self.tree.iter().filter(|(path, row)| differs(path, row, &before)) {
            let write = (path.clone(), self.content_of(row));
            let offer = self.offered.iter().position(|offered| *offered == write);
            // Any content is better than none.
            let was_lost = before.get(path).is_some_and(|old| self.is_excused(path, old));
            assert!(
                offer.map(|index| self.offered.remove(index)).is_some() || was_lost,
                "revived: {write:?}"
            );
        }
        for (path, row) in before.iter().filter(|(path, row)| differs(path, row, &self.tree)) {
            self.check_removal(path, row, is_changed("bin:"));
        }
        for (path, row) in self.tree.iter().chain(&self.bin) {
            let crc32 = crc32_of(row);
            assert!(
                *self.versions.entry(row.version).or_insert(crc32) == crc32,
                "bytes: {path} has changed"
            );
            assert!(
                self.has_content(row) || self.is_excused(&row.remote().unwrap().key, row),
                "content: {path} with {} is not at {}",
                show(&self.content_of(row)),
                row.remote().unwrap().key
            );
        }
        if self.is_leaving || self.files_win || self.objects_win {
            self.check_status(&status_of(node));
        }
        self.check_outside_writes();
    }

    /// Checks a file that the mirror has replaced or removed.
    fn check_removal(&self, path: &str, row: &FileRow, is_bin_emptied: bool) {
        assert!(!self.is_emptied, "emptied: {path} is gone");
        let is_in_bin =
            is_bin_emptied || row.size == 0 || self.bin.values().any(|kept| kept.version == row.version);
        assert!(
            is_in_bin || self.is_excused(path, row),
            "kept: {path} is not in the bin"
        );
        let (state, object) = (self.buckets.state(), (address_of(path), self.content_of(row)));
        let is_explained = if self.tree.contains_key(path) {
            state.guarded.written.contains(&object)
        } else {
            state.guarded.destroyed.contains_key(&object)
        };
        assert!(
            is_explained || self.objects_win,
            "kept: {path} has gone without a reason"
        );
    }

    fn check_status(&mut self, status: &MirrorStatus) {
        if self.is_leaving && status.bucket.is_none() {
            self.protected.clear();
            for (path, row) in self.tree.iter().chain(&self.bin) {
                assert!(!row.is_remote(), "stranded: {path}");
            }
        }
        if status.is_current {
            (self.files_win, self.objects_win) = (false, false);
        }
    }

    fn check_outside_writes(&mut self) {
        let state = self.buckets.state();
        self.protected.retain(|path, bytes| {
            let is_shown = self
                .tree
                .get(path)
                .is_some_and(|row| crc32_of(row) == crc32fast::hash(bytes));
            !is_shown
                && !state
                    .guarded
                    .destroyed
                    .contains_key(&(address_of(path), bytes.clone()))
        });
        for (path, bytes) in &self.protected {
            assert!(
                state.has(&address_of(path), bytes),
                "outside: {} at {path} is lost",
                show(bytes)
            );
        }
    }

    /// Describes work that the mirror has yet to do.
    pub(super) fn find_unrest(&self, node: &Node) -> Option<String> {
        let (status, lost) = (status_of(node), self.lost_paths());
        if !status.is_current || !lost.is_empty() {
            let mirror = node.registry().resource(ASSOCIATION, MIRROR).cloned().unwrap();
            let missing = node.lifecycle.mirrors.missing(&mirror, None, 10).unwrap().items;
            return Some(format!("{status:?} {missing:?} {lost:?}"));
        }
        let state = self.buckets.state();
        for (path, row) in &self.tree {
            let is_elsewhere = row.remote().is_some_and(|remote| remote.key != path[1..]);
            let is_unsent =
                is_within(path, DIRECTORY) && !state.has(&address_of(path), &self.content_of(row));
            if is_elsewhere || is_unsent {
                return Some(format!("{path} does not have its content at its own place"));
            }
        }
        let mut objects = state
            .below(HOST)
            .filter(|(_, object)| !(self.is_leaving && object.is_foreign));
        let is_needed = |key: &str| {
            let mut held = self.bin.values().filter_map(FileRow::remote);
            self.tree.contains_key(&format!("/{key}"))
                || key.starts_with(".filegrid/mirrors/")
                || (key.starts_with('.') && held.any(|held| held.key == key))
        };
        objects
            .find(|(key, _)| !is_needed(key))
            .map(|(key, _)| format!("nothing needs {key}"))
    }
}

/// Returns the CRC32 of a file. Until an adopted file is read, only its entity tag has it.
fn crc32_of(row: &FileRow) -> u32 {
    if row.has_crc32() {
        return row.crc32;
    }
    u32::from_str_radix(&row.remote().unwrap().etag.unwrap()[..8], 16).unwrap()
}
