//! New state of a learner, beside its old one, and the switch between the two.
//!
//! # Layout
//!
//! `next/tree` is the new tree. `next/files` has the files that differ, named by their paths with `+` for each slash.
//! `next/switch` lists the files to remove, as JSON.
//!
//! # Crash
//!
//! Without `next/switch` the old state is whole, and `next` is removed. With it the switch is completed.

use std::collections::{BTreeSet, HashSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use filegrid_common::atomic_file::{self, sync_parent};
use filegrid_store::Fingerprints;
use filegrid_store::kv::{FjallStore, KvStore as _};
use parking_lot::Mutex;

use crate::catch_up::{is_published, list};
use crate::file_ops::{allocate, create_directories, ignore_missing, options};
use crate::frame::{Listed, check_path};

const NEXT: &str = "next";
const FILES: &str = "next/files";
const NEXT_TREE: &str = "next/tree";
const MARK: &str = "next/switch";

/// A catch-up on the side of the learner. All methods block.
pub(crate) struct Staging {
    root: PathBuf,
    /// Tree of the old state; `None` if there is none, or it is damaged.
    old_tree: Mutex<Option<FjallStore>>,
    /// Files of the old state that the primary does not have.
    discarded: Mutex<BTreeSet<PathBuf>>,
}

impl Staging {
    pub(crate) fn new(root: &Path) -> Self {
        Self {
            root: root.to_owned(),
            old_tree: Mutex::default(),
            discarded: Mutex::default(),
        }
    }

    /// Begins a catch-up, and returns the new, empty tree.
    pub(crate) fn begin(&self) -> io::Result<FjallStore> {
        recover(&self.root)?;
        let (old, mark) = (self.root.join("tree"), self.root.join("tree.rebuild"));
        if old.exists() && !mark.exists() {
            match FjallStore::open(&old) {
                Ok(tree) => *self.old_tree.lock() = Some(tree),
                Err(error) if !mark.exists() => return Err(io::Error::other(error)),
                Err(_) => {}
            }
        }
        create_directories(&self.root.join(FILES))?;
        // A tree whose directory exists gets no copy, which the segments of the primary would not match.
        create_directories(&self.root.join(NEXT_TREE))?;
        FjallStore::open(&self.root.join(NEXT_TREE)).map_err(io::Error::other)
    }

    /// Returns the place of a staged file.
    pub(crate) fn staged(&self, path: &Path) -> PathBuf {
        self.root
            .join(FILES)
            .join(path.to_string_lossy().replace('/', "+"))
    }

    /// Returns the indexes of the primary's files that differ here, and discards files that it lacks.
    pub(crate) fn compare(&self, directory: &Path, files: &[Listed]) -> io::Result<Vec<usize>> {
        let path = self.root.join(directory);
        create_directories(&path)?;
        let names: HashSet<_> = files.iter().map(|(name, _)| name).collect();
        let (own, _) = list(&path)?;
        let others = own.iter().filter(|name| !names.contains(name));
        self.discarded
            .lock()
            .extend(others.map(|name| directory.join(name)));
        let view = self.old_tree.lock().as_ref().map(FjallStore::snapshot);
        // Without fingerprints everything is copied.
        let own = view
            .as_ref()
            .and_then(|view| Fingerprints::new(view.as_ref(), &path).ok());
        let is_equal = |(name, theirs): &Listed| {
            theirs.is_some() && own.as_ref().and_then(|own| own.of(name)) == *theirs
        };
        let indexes = files.iter().enumerate().filter(|(_, file)| !is_equal(file));
        Ok(indexes.map(|(index, _)| index).collect())
    }

    /// Prepares a staged file for writes. Returns an error unless `spare_bytes` stay free on the disk.
    pub(crate) fn stage(
        &self,
        path: &Path,
        (size, is_whole): (u64, bool),
        spare_bytes: u64,
    ) -> io::Result<()> {
        let (own, staged) = (self.root.join(path), self.staged(path));
        let is_staged = staged.exists();
        if !is_staged && crate::file_ops::free_bytes(&self.root)? < spare_bytes.saturating_add(size) {
            return Err(io::Error::new(
                io::ErrorKind::StorageFull,
                "the disk has no room for the replica",
            ));
        }
        let was_discarded = self.discarded.lock().remove(path);
        if !is_whole && !is_staged {
            if was_discarded {
                return Err(io::Error::other(format!(
                    "cannot change {}: it was removed",
                    path.display()
                )));
            }
            fs::copy(own, &staged)?;
        }
        let file = options().create(true).open(&staged)?;
        file.set_len(size)?;
        allocate(&file, 0, size)
    }

    /// Moves a complete blob to its place, unless a file of the old state refers to the one there.
    pub(crate) fn settle(&self, path: &Path) -> io::Result<()> {
        let own = self.root.join(path);
        let view = self.old_tree.lock().as_ref().map(FjallStore::snapshot);
        if view.is_some_and(|view| is_published(view.as_ref(), &own)) {
            return Ok(());
        }
        own.parent().map_or(Ok(()), create_directories)?;
        fs::rename(self.staged(path), &own)?;
        sync_parent(&own)
    }

    pub(crate) fn discard(&self, path: &Path) -> io::Result<()> {
        if self.root.join(path).exists() {
            self.discarded.lock().insert(path.to_owned());
        }
        ignore_missing(fs::remove_file(self.staged(path)))
    }

    /// Replaces the old state. The new tree must be durable and closed.
    ///
    /// Returns the blobs that are orphans now. The primary need not wait for their removal, or for [`recover`].
    pub(crate) fn switch(&self) -> io::Result<Vec<PathBuf>> {
        drop(self.old_tree.lock().take());
        let discarded = std::mem::take(&mut *self.discarded.lock());
        let is_blob = |path: &PathBuf| path.iter().any(|name| name == "blobs");
        let (blobs, others): (Vec<_>, Vec<_>) = discarded.into_iter().partition(is_blob);
        File::open(self.root.join(FILES))?.sync_all()?;
        atomic_file::replace(&self.root.join(MARK), &serde_json::to_vec(&others)?)?;
        complete(&self.root, &others)?;
        // The primary has found its own copy of such a blob damaged, so this one may be the last.
        let is_damaged_there = |blob: &&PathBuf| {
            let (log, name) = (
                blob.iter().next().unwrap_or_default(),
                blob.file_name().unwrap_or_default(),
            );
            self.root.join(log).join("damaged").join(name).exists()
        };
        Ok(blobs
            .iter()
            .filter(|blob| !is_damaged_there(blob))
            .map(|blob| self.root.join(blob))
            .collect())
    }
}

/// Completes a switch that has begun, and removes what an unfinished catch-up has left. Blocks.
pub(crate) fn recover(root: &Path) -> io::Result<()> {
    match fs::read(root.join(MARK)) {
        Ok(removed) => complete(root, &serde_json::from_slice::<Vec<PathBuf>>(&removed)?)?,
        Err(error) => ignore_missing(Err(error))?,
    }
    ignore_missing(fs::remove_dir_all(root.join(NEXT)))
}

fn complete(root: &Path, removed: &[PathBuf]) -> io::Result<()> {
    let mut changed = BTreeSet::from([root.to_owned()]);
    for path in removed {
        let path = root.join(check_path(path)?);
        ignore_missing(fs::remove_file(&path))?;
        changed.extend(path.parent().map(Path::to_owned));
    }
    for name in list(&root.join(FILES))?.0 {
        let path = root.join(check_path(Path::new(&name.replace('+', "/")))?);
        path.parent().map_or(Ok(()), create_directories)?;
        fs::rename(root.join(FILES).join(name), &path)?;
        changed.extend(path.parent().map(Path::to_owned));
    }
    if root.join(NEXT_TREE).exists() {
        for name in ["tree.copy", "tree.rebuild"] {
            ignore_missing(fs::remove_file(root.join(name)))?;
        }
        ignore_missing(fs::rename(root.join("tree"), root.join("next/old-tree")))?;
        fs::rename(root.join(NEXT_TREE), root.join("tree"))?;
    }
    for directory in changed {
        File::open(directory)?.sync_all()?;
    }
    fs::remove_file(root.join(MARK))?;
    sync_parent(&root.join(MARK))
}

#[cfg(test)]
mod tests {
    use filegrid_store::kv::KvBatch;

    use super::*;

    const KEPT: &str = "shard-00/log/kept";
    const CHANGED: &str = "shard-00/log/changed";
    const GONE: &str = "shard-00/log/gone";

    fn write_row(tree: &FjallStore, value: &[u8]) {
        let mut batch = KvBatch::default();
        batch.put(b"row".to_vec(), value.to_vec());
        tree.write(batch).unwrap();
        futures::executor::block_on(tree.persist()).unwrap();
    }

    /// Returns a replica with an old state, and a new one that is staged completely.
    fn staged_replica() -> (tempfile::TempDir, Staging) {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("shard-00/log")).unwrap();
        for path in [KEPT, CHANGED, GONE] {
            fs::write(root.path().join(path), "old").unwrap();
        }
        write_row(&FjallStore::open(&root.path().join("tree")).unwrap(), b"old");
        let staging = Staging::new(root.path());
        write_row(&staging.begin().unwrap(), b"new");
        staging.stage(Path::new(CHANGED), (2, false), 0).unwrap();
        staging.discard(Path::new(GONE)).unwrap();
        (root, staging)
    }

    fn state_of(root: &Path) -> [Option<String>; 4] {
        let mut row = None;
        let view = FjallStore::open(&root.join("tree")).unwrap().snapshot();
        view.get(b"row", &mut |value| row = String::from_utf8(value.to_vec()).ok())
            .unwrap();
        let [kept, changed, gone] = [KEPT, CHANGED, GONE].map(|path| fs::read(root.join(path)).ok());
        let text = |bytes: Option<Vec<u8>>| bytes.map(|bytes| String::from_utf8(bytes).unwrap());
        [row, text(kept), text(changed), text(gone)]
    }

    fn new_state() -> [Option<String>; 4] {
        [Some("new"), Some("old"), Some("ol"), None].map(|text| text.map(str::to_owned))
    }

    #[test]
    fn an_unfinished_catch_up_leaves_the_old_state() {
        let (root, staging) = staged_replica();
        drop(staging);
        recover(root.path()).unwrap();
        assert_eq!(
            state_of(root.path()),
            ["old"; 4].map(|text| Some(text.to_owned()))
        );
        assert!(!root.path().join(NEXT).exists());
    }

    #[test]
    fn a_switch_replaces_tree_and_files() {
        let (root, staging) = staged_replica();
        staging.switch().unwrap();
        assert!(!root.path().join("tree.copy").exists());
        assert_eq!(state_of(root.path()), new_state());
    }

    #[test]
    fn an_interrupted_switch_is_completed() {
        for steps in 0..=4 {
            let (root, staging) = staged_replica();
            let (root, staged) = (root.path(), staging.staged(Path::new(CHANGED)));
            drop(staging);
            fs::write(root.join(MARK), serde_json::to_vec(&[GONE]).unwrap()).unwrap();
            let all: [&dyn Fn() -> io::Result<()>; 4] = [
                &|| fs::remove_file(root.join(GONE)),
                &|| fs::rename(&staged, root.join(CHANGED)),
                &|| {
                    fs::remove_file(root.join("tree.copy"))
                        .and(fs::rename(root.join("tree"), root.join("next/old-tree")))
                },
                &|| fs::rename(root.join(NEXT_TREE), root.join("tree")),
            ];
            all.iter().take(steps).for_each(|step| step().unwrap());
            recover(root).unwrap();
            assert_eq!(state_of(root), new_state(), "after {steps} steps");
        }
    }
}
