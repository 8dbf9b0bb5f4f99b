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

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use filegrid_store::Fingerprints;
use filegrid_store::kv::KvStore as _;
use filegrid_tree::View;
use parking_lot::Mutex;

use crate::catch_up::is_published;
use crate::file_ops::{Files, create_directories, ignore_missing, list, sync_parent};
use crate::frame::{Listed, check_path};
use crate::rescue::{OldSegment, is_intact_blob, rescue_extents, rescue_records};
use crate::room::Room;
use crate::system::fs::{self, File, Tree};

const NEXT: &str = "next";
const FILES: &str = "next/files";
const NEXT_TREE: &str = "next/tree";
const MARK: &str = "next/switch";

/// Damaged files by name and generation, each with true once a catch-up has copied it again.
pub(crate) type Distrusted = Arc<Mutex<BTreeMap<(String, u64), bool>>>;

/// A catch-up on the side of the learner. All methods block.
pub(crate) struct Staging {
    root: PathBuf,
    /// Tree of the old state; `None` if there is none, or it is damaged.
    old_tree: Mutex<Option<Tree>>,
    /// Tree of the new state, while it is open.
    new_tree: Mutex<Weak<Tree>>,
    /// Files of the old state that the primary lacks; after the switch only its remaining blobs.
    discarded: Mutex<BTreeSet<PathBuf>>,
    distrusted: Distrusted,
}

impl Staging {
    pub(crate) fn new(root: &Path, distrusted: Distrusted) -> Self {
        Self {
            root: root.to_owned(),
            old_tree: Mutex::default(),
            new_tree: Mutex::default(),
            discarded: Mutex::default(),
            distrusted,
        }
    }

    /// Makes the next catch-up copy a segment of a generation, or a blob with the generation 0.
    ///
    /// Returns false if one has, so that the primary has no better bytes.
    pub(crate) fn distrust(&self, file: (String, u64)) -> bool {
        !*self.distrusted.lock().entry(file).or_insert(false)
    }

    /// Begins a catch-up, and returns the new, empty tree. `check` sees the old rows first, and may refuse.
    pub(crate) fn begin(
        &self,
        check: impl FnOnce(Option<&dyn View>) -> io::Result<()>,
    ) -> io::Result<Arc<Tree>> {
        *self.old_tree.lock() = open_current_tree(&self.root)?;
        let old_rows = self.old_view();
        check(old_rows.as_deref().map(|rows| rows as &dyn View))?;
        create_directories(&self.root.join(FILES))?;
        let tree = Arc::new(fs::create_tree(&self.root.join(NEXT_TREE))?);
        *self.new_tree.lock() = Arc::downgrade(&tree);
        Ok(tree)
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
        let distrusted = self.distrusted.lock().clone().into_iter();
        let distrusted: HashSet<_> = distrusted
            .filter_map(|((name, _), is_copied)| (!is_copied).then_some(name))
            .collect();
        let (old, new) = (self.old_view(), self.new_view()?);
        // Without fingerprints everything is copied.
        let own = old
            .as_ref()
            .and_then(|view| Fingerprints::new(view.as_ref(), &Files, &path).ok());
        let is_equal = |(name, theirs): &Listed| {
            let has_fingerprint = || own.as_ref().and_then(|own| own.of(name)) == *theirs;
            theirs.is_some_and(|theirs| {
                !distrusted.contains(name)
                    && (has_fingerprint() || is_intact_blob(new.as_ref(), &path, name, theirs))
            })
        };
        let indexes = files.iter().enumerate().filter(|(_, file)| !is_equal(file));
        Ok(indexes.map(|(index, _)| index).collect())
    }

    /// Returns the rows of the old state, if it has any.
    pub(crate) fn old_view(&self) -> Option<Box<dyn View + Send>> {
        self.old_tree.lock().as_ref().map(Tree::snapshot)
    }

    /// Returns the rows of the new state.
    pub(crate) fn new_view(&self) -> io::Result<Box<dyn View + Send>> {
        let tree = self.new_tree.lock().upgrade();
        Ok(tree
            .ok_or_else(|| io::Error::other("the tree is closed"))?
            .snapshot())
    }

    /// Keeps the records that are intact in the old segments, and that the primary has lost.
    pub(crate) fn rescue(&self) -> io::Result<()> {
        let staged = list(&self.root.join(FILES))?.0.into_iter();
        let staged = staged.map(|name| OldSegment {
            path: self.root.join(name.replace('+', "/")),
            staged: Some(self.root.join(FILES).join(name)),
        });
        let discarded = self.discarded.lock().clone();
        let discarded = discarded.iter().map(|path| OldSegment {
            path: self.root.join(path),
            staged: None,
        });
        let is_segment = |old: &OldSegment| old.path.parent().is_some_and(|parent| parent.ends_with("log"));
        let segments: Vec<_> = staged.chain(discarded).filter(is_segment).collect();
        let needed = rescue_records(self.new_view()?.as_ref(), &segments)?;
        self.discarded
            .lock()
            .retain(|path| !needed.contains(self.root.join(path).as_path()));
        Ok(())
    }

    /// Prepares a staged file for writes, if the disk has room.
    pub(crate) fn stage(&self, path: &Path, (size, is_whole): (u64, bool), room: &Room) -> io::Result<()> {
        let (own, staged) = (self.root.join(path), self.staged(path));
        let is_staged = fs::exists(&staged)?;
        if !is_staged {
            room.check(self, &self.root, size)?;
        }
        let was_discarded = self.discarded.lock().remove(path);
        if !is_whole && !is_staged {
            if was_discarded {
                return Err(io::Error::other(format!(
                    "cannot change {}: it was removed",
                    path.display()
                )));
            }
            fs::copy(&own, &staged)?;
        }
        let file = File::create(&staged)?;
        file.set_size(size)?;
        file.allocate(0, size)
    }

    /// Moves a complete blob to its place, unless a file of the old state refers to the one there.
    pub(crate) fn settle(&self, path: &Path) -> io::Result<()> {
        let own = self.root.join(path);
        if fs::exists(&own)? {
            rescue_extents(self.new_view()?.as_ref(), &own, &self.staged(path))?;
        }
        let view = self.old_view();
        if view.is_some_and(|view| is_published(view.as_ref(), &own)) {
            return Ok(());
        }
        own.parent().map_or(Ok(()), create_directories)?;
        fs::rename(self.staged(path), &own)?;
        sync_parent(&own)
    }

    pub(crate) fn discard(&self, path: &Path) -> io::Result<()> {
        if fs::exists(&self.root.join(path))? {
            self.discarded.lock().insert(path.to_owned());
        }
        ignore_missing(fs::remove_file(self.staged(path)))
    }

    /// Replaces the old state. The new tree must be durable and closed.
    ///
    /// The primary need not wait for [`Staging::remove_orphan`], or for [`recover`].
    pub(crate) fn switch(&self) -> io::Result<()> {
        drop(self.old_tree.lock().take());
        let discarded = std::mem::take(&mut *self.discarded.lock());
        let is_blob = |path: &PathBuf| path.iter().any(|name| name == "blobs");
        let (blobs, others): (Vec<_>, Vec<_>) = discarded.into_iter().partition(is_blob);
        fs::sync_dir(&self.root.join(FILES))?;
        fs::replace(&self.root.join(MARK), &serde_json::to_vec(&others)?)?;
        complete(&self.root, &others)?;
        self.distrusted
            .lock()
            .values_mut()
            .for_each(|is_copied| *is_copied = true);
        self.discarded.lock().extend(blobs);
        Ok(())
    }

    /// Keeps an orphan whose path the primary uses again: a move writes blobs under their old names.
    pub(crate) fn keep(&self, path: &Path) {
        self.discarded.lock().remove(path);
    }

    /// Keeps the orphans that a row refers to. The primary has lost them, and these copies may be the last.
    pub(crate) fn keep_published(&self, view: &dyn View) {
        let mut orphans = self.discarded.lock();
        orphans.retain(|blob| !is_published(view, &self.root.join(blob)));
    }

    /// Removes a blob that the primary lacked at the switch. Returns false if none is left.
    pub(crate) fn remove_orphan(&self) -> bool {
        // With the lock, no new file can get this name meanwhile.
        let mut orphans = self.discarded.lock();
        let removed = orphans
            .pop_first()
            .map(|blob| fs::remove_file(self.root.join(blob)));
        removed.is_some()
    }
}

/// Ends an interrupted catch-up, and opens the tree; `None` if it is missing or must be rebuilt.
pub(crate) fn open_current_tree(root: &Path) -> io::Result<Option<Tree>> {
    recover(root)?;
    let (tree, mark) = (root.join("tree"), root.join("tree.rebuild"));
    if !fs::exists(&tree)? || fs::exists(&mark)? {
        return Ok(None);
    }
    match fs::open_tree(&tree) {
        Err(_) if fs::exists(&mark)? => Ok(None),
        opened => opened.map(Some),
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
    if fs::exists(&root.join(NEXT_TREE))? {
        for name in ["tree.copy", "tree.rebuild"] {
            ignore_missing(fs::remove_file(root.join(name)))?;
        }
        ignore_missing(fs::rename(root.join("tree"), root.join("next/old-tree")))?;
        fs::rename(root.join(NEXT_TREE), root.join("tree"))?;
    }
    for directory in changed {
        fs::sync_dir(&directory)?;
    }
    fs::remove_file(root.join(MARK))?;
    sync_parent(&root.join(MARK))
}
