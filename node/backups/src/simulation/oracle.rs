//! Rules that every run must keep.
//!
//! | rule | statement |
//! |---|---|
//! | `kept` | Only users change or remove a file. A recovery may move one from before the loss to the bin. |
//! | `content` | The content of each file in the tree and in the bin is on the disk, or where the node will read it. |
//! | `bytes` | A successful download has the bytes of the file. A recovered file had its bytes at its path. |
//! | `recovered` | After a loss, a file that a mirror or an archive has comes back with its newest bytes. |
//! | `listed` | A lost file that the cluster knows and that does not come back is listed as lost. |
//! | `last copy` | The node never destroys the last copy of a lost file. |
//! | `foreign` | No foreign object changes. |
//! | `current` | A mirror with `isCurrent` has the bytes of all its files, and no object of a file that it saw go. |
//! | `progress` | Once the faults end, each mirror becomes current and each file readable. |

mod losses;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use bytes::Bytes;
use filegrid_base::clock;
use filegrid_lifecycle::mirrors::MirrorMode;
use filegrid_tree::{Bin, DirId, FileRow, Row, TreePath, View, keys, lookup};

use self::losses::{Duty, LostFile, is_searching};
use super::buckets::{Buckets, has_metadata};
use super::node::{ASSOCIATION, Node};
use super::places::{Places, is_within};
use super::trace::show;

/// Time after which no request is in flight that began under earlier settings.
const SETTLE_MS: i64 = 10_000;

/// File in the tree.
#[derive(Debug, Clone)]
pub(super) struct KnownFile {
    row: FileRow,
    pub(super) bytes: Bytes,
    /// True if it is from a recovery or an older `DATA`, so that a later state of its path may replace it.
    is_restored: bool,
}

/// Knowledge of the simulation about the files, and the checks of the node against it.
pub(super) struct Oracle {
    buckets: Buckets,
    /// All uploaded contents, by size and CRC32.
    contents: BTreeMap<(u64, u32), Bytes>,
    /// All contents that each path has had.
    history: BTreeMap<String, BTreeSet<Bytes>>,
    pub(super) files: BTreeMap<String, KnownFile>,
    lost: Vec<LostFile>,
    /// New paths of the directories that users have moved.
    moves: BTreeSet<String>,
    /// Contents of the versions that were seen in the tree or the bin.
    versions: BTreeMap<u64, Bytes>,
    /// Versions in an older `DATA` whose objects users have caused to go since. They stay unreadable.
    outdated: BTreeSet<u64>,
    /// Missing objects of mirrors in the mode `copy` of an older `DATA`, until they exist again.
    ///
    /// Such a mirror takes them for removed by their receiver, and only a verification copies them again.
    removed: BTreeSet<String>,
    pub(super) places: Places,
    /// Time of the last change of settings or loss, which may leave objects that no mirror knows.
    upheaval_ms: i64,
    /// Time of the last change of places. Older objects may stand for other paths since.
    remapped_ms: i64,
    /// Time of the last loss or request, after which a recovery may replace earlier uploads.
    loss_ms: Option<i64>,
}

impl Oracle {
    pub(super) fn new(buckets: Buckets) -> Self {
        Self {
            buckets,
            contents: BTreeMap::new(),
            history: BTreeMap::new(),
            files: BTreeMap::new(),
            lost: Vec::new(),
            removed: BTreeSet::new(),
            moves: BTreeSet::new(),
            versions: BTreeMap::new(),
            outdated: BTreeSet::new(),
            places: Places::default(),
            upheaval_ms: 0,
            remapped_ms: 0,
            loss_ms: None,
        }
    }

    /// Adds the content of an upload.
    pub(super) fn add_content(&mut self, bytes: &Bytes) {
        self.contents
            .insert((bytes.len() as u64, crc32fast::hash(bytes)), bytes.clone());
    }

    /// Notes the present settings. Lost files need not come back after a change of their places.
    pub(super) fn note_settings(&mut self, node: &Node) {
        let places = Places::of(&node.registry());
        if places != self.places {
            self.lost.iter_mut().for_each(|lost| lost.duty = Duty::None);
        }
        self.note_new_mirrors(&places);
        self.set_places(places);
    }

    fn set_places(&mut self, places: Places) {
        self.upheaval_ms = clock::now_ms();
        let has_had_mirrors = !self.places.mirrors.is_empty() || self.remapped_ms > 0;
        if has_had_mirrors && places != self.places {
            self.remapped_ms = self.upheaval_ms;
        }
        self.places = places;
    }

    /// Takes the files at some paths as they are after the change of a user, and checks everything else.
    pub(super) fn note_change(&mut self, node: &Node, paths: &[&str]) {
        let is_changed = |path: &str| paths.iter().any(|changed| is_within(path, changed));
        self.files.retain(|path, _| !is_changed(path));
        for (path, row) in tree_files(node.store.view().as_ref()) {
            if is_changed(&path) {
                self.add_file(path, row, false);
            }
        }
        self.check(node);
    }

    fn add_file(&mut self, path: String, row: FileRow, is_restored: bool) {
        let bytes = self.content_of(&path, &row);
        let is_new = self
            .history
            .entry(path.clone())
            .or_default()
            .insert(bytes.clone());
        if is_restored && is_new {
            self.check_unexpected(&path, &row, &bytes);
        }
        self.files.insert(
            path,
            KnownFile {
                row,
                bytes,
                is_restored,
            },
        );
    }

    /// Checks a file that has come back to a path that never had its content.
    fn check_unexpected(&self, path: &str, row: &FileRow, bytes: &Bytes) {
        // A directory that an older `DATA` has under its old name comes back under its new one, with all its files.
        let is_moved = self.moves.iter().any(|to| is_within(path, to));
        let is_namesake =
            |other: &String| other != path && other.rsplit('/').next() == path.rsplit('/').next();
        if is_moved
            && self
                .history
                .iter()
                .any(|(other, contents)| is_namesake(other) && contents.contains(bytes))
        {
            return;
        }
        let address = row.remote().and_then(|remote| self.places.content(&remote));
        let mut state = self.buckets.state();
        let is_explained = match address
            .and_then(|address| Some((has_metadata(&address), state.objects.get_mut(&address)?)))
        {
            // Nothing tells the files of other programs at a server from those of a mirror.
            Some((false, object)) if object.is_foreign => std::mem::take(&mut object.is_foreign),
            Some((_, object)) => !object.is_foreign && object.written_ms < self.remapped_ms + SETTLE_MS,
            None => self.remapped_ms > 0,
        };
        assert!(
            is_explained,
            "bytes: {path} has come back with {}, which it never had",
            show(bytes)
        );
    }

    /// Returns the content that a row stands for.
    fn content_of(&mut self, path: &str, row: &FileRow) -> Bytes {
        let bytes = if row.has_crc32() {
            self.contents.get(&(row.size, row.crc32)).cloned()
        } else if let Some(bytes) = self.versions.get(&row.version) {
            Some(bytes.clone())
        } else {
            let address = self.places.content(&row.remote().unwrap());
            let object = address.and_then(|address| self.buckets.state().objects.get(&address).cloned());
            object.map(|object| object.bytes)
        };
        let bytes = bytes.unwrap_or_else(|| panic!("bytes: nobody has uploaded the content of {path}"));
        let known = self.versions.entry(row.version).or_insert_with(|| bytes.clone());
        assert!(
            *known == bytes,
            "bytes: {path} has changed from {} to {}",
            show(known),
            show(&bytes)
        );
        bytes
    }

    /// Checks all rules that hold at any time.
    pub(super) fn check(&mut self, node: &Node) {
        assert!(node.is_running(), "progress: a task of the node has ended");
        let view = node.store.view();
        let (tree, bin) = (tree_files(view.as_ref()), bin_files(view.as_ref()));
        for (path, row) in tree.iter().chain(&bin) {
            if !self.has_content(path, row) && !self.outdated.contains(&row.version) {
                let address = self.places.content(&row.remote().unwrap());
                let address = address.unwrap_or_else(|| "a target that exists".to_owned());
                panic!(
                    "content: {path} with {} is not at {address}",
                    show(&self.content_of(path, row))
                );
            }
        }
        self.check_tree(tree, &bin);
        if !self.lost.is_empty() {
            let bin = bin
                .iter()
                .filter(|(_, row)| !self.outdated.contains(&row.version))
                .collect::<Vec<_>>();
            let bin: Vec<_> = bin
                .into_iter()
                .map(|(path, row)| self.content_of(path, row))
                .collect();
            self.check_lost(&bin, is_searching(node, view.as_ref()));
        }
        if let Some(address) = &self.buckets.state().changed_foreign {
            panic!("foreign: the node has changed {address}");
        }
        self.check_mirrors(node);
    }

    fn has_content(&mut self, path: &str, row: &FileRow) -> bool {
        let Some(remote) = row.remote() else { return true };
        let bytes = self.content_of(path, row);
        self.places
            .content(&remote)
            .is_some_and(|address| self.buckets.state().has(&address, &bytes))
    }

    fn check_tree(&mut self, tree: BTreeMap<String, FileRow>, bin: &BTreeMap<String, FileRow>) {
        // A recovery repeats the moves of the lost period.
        self.files.retain(|path, file| {
            tree.contains_key(path)
                || !file.is_restored
                || tree.values().all(|row| row.version != file.row.version)
        });
        if let Some(path) = self.files.keys().find(|path| !tree.contains_key(*path)) {
            panic!("kept: {path} is gone");
        }
        for (path, row) in tree {
            match self.files.get_mut(&path) {
                Some(file) if file.row == row => {}
                Some(file) if file.row.version == row.version => {
                    file.row = row.clone();
                    self.content_of(&path, &row);
                }
                old => {
                    let loss_ms = self
                        .loss_ms
                        .unwrap_or_else(|| panic!("kept: {path} has changed by itself"));
                    if let Some(old) = old.map(|old| old.row.version) {
                        let is_older = ms_of(old) <= loss_ms || self.files[&path].is_restored;
                        let is_kept =
                            self.files[&path].bytes.is_empty() || bin.values().any(|row| row.version == old);
                        assert!(is_older && is_kept, "kept: {path} is replaced");
                    }
                    self.add_file(path, row, true);
                }
            }
        }
    }

    fn check_mirrors(&mut self, node: &Node) {
        let state = self.buckets.state();
        self.removed
            .retain(|address| !state.objects.contains_key(address));
        for (id, mirror) in &self.places.mirrors {
            if !node
                .lifecycle
                .mirrors
                .status(ASSOCIATION, *id)
                .unwrap()
                .is_current
            {
                continue;
            }
            let mut wanted = BTreeSet::new();
            for (path, file) in &self.files {
                let Some(address) = self.places.object(mirror, path) else {
                    continue;
                };
                assert!(
                    state.has(&address, &file.bytes) || self.removed.contains(&address),
                    "current: {address} does not have {} of {path}, mirror {:x}",
                    show(&file.bytes),
                    id.as_u128()
                );
                wanted.insert(address);
            }
            let directory = self.places.directory(mirror);
            for (key, object) in state
                .below(&directory)
                .filter(|_| mirror.mode == MirrorMode::Mirror)
            {
                let is_known = object.written_ms > self.upheaval_ms + SETTLE_MS && !object.is_foreign;
                let is_left = is_known
                    && !key.contains(".filegrid/")
                    && !wanted.contains(&format!("{directory}/{key}"));
                assert!(
                    !is_left,
                    "current: {directory}/{key} has no file, mirror {:x}",
                    id.as_u128()
                );
            }
        }
    }

    /// Returns true if the object of a file was gone before an older `DATA` brought the file back.
    pub(super) fn is_outdated(&self, file: &KnownFile) -> bool {
        self.outdated.contains(&file.row.version)
    }
}

/// Returns the time of a version in Unix milliseconds.
fn ms_of(version: u64) -> i64 {
    (version / 1000).cast_signed()
}

/// Returns the files of the tree by their paths.
pub(super) fn tree_files(view: &dyn View) -> BTreeMap<String, FileRow> {
    let mut files = BTreeMap::new();
    if let Some(Row::Dir(root)) = lookup(view, ASSOCIATION, &TreePath::root()).unwrap() {
        add_files(view, root.id, "", &mut files);
    }
    files
}

/// Returns the files of the bin, by `bin:`, the ID of their entry, and the path in it.
pub(super) fn bin_files(view: &dyn View) -> BTreeMap<String, FileRow> {
    let mut files = BTreeMap::new();
    if let Some(bin) = Bin::find(view, ASSOCIATION).unwrap() {
        add_files(view, bin.directory, "bin:", &mut files);
    }
    files
}

fn add_files(view: &dyn View, directory: DirId, path: &str, files: &mut BTreeMap<String, FileRow>) {
    let (from, to) = keys::rows_after(directory, None);
    let mut add = |key: &[u8], row: &[u8]| {
        let path = format!("{path}/{}", keys::split(key).unwrap().1);
        match Row::decode(row).unwrap() {
            Row::File(row) => drop(files.insert(path, row)),
            Row::Dir(row) => add_files(view, row.id, &path, files),
        }
        ControlFlow::Continue(())
    };
    view.scan(&from, &to, &mut add).unwrap();
}
