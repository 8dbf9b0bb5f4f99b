//! New state of a learner, beside its old one.
//!
//! [`crate::switch`] has its layout. Everything here blocks.
//!
//! The new tree of an interrupted full catch-up gets marks too. It stores the key from which it needs rows, and the
//! fingerprint of each file that is complete and durable. The next attempt, also that of another primary, updates the
//! rows by the journal, and reads none of those files again.
//!
//! A catch-up reads the first header of each segment. A resumed one also lists each directory of blobs again.
//!
//! A learner copies a changed segment or an unfinished upload on its own disk, before it writes the new chunks.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use filegrid_store::kv::KvBatch;
use filegrid_store::{
    BLOB_KEYS, Fingerprint, Fingerprints, full_segment_fingerprint, large_blob_of_row, may_have_live_bytes,
};
use filegrid_tree::View;
use parking_lot::Mutex;

use crate::file_copy::is_published;
use crate::file_ops::{Files, create_directories, find_blob, ignore_missing, is_segment, list, sync_parent};
use crate::frame::{Listed, Survey, is_blob};
use crate::journal::{Since, last_marks, names_of};
use crate::limits::{NAMED_FILES_MAX_COUNT, RESCUE_STEP_MAX};
use crate::private_rows::{self, Kind, rest_of, visit};
use crate::replica_tree::{ReplicaTree, StagedView};
use crate::rescue::{is_intact_blob, rescue_extents, rescue_records};
use crate::room::Room;
use crate::switch::{self, FILES, NEXT, NEXT_TREE};
use crate::system;
use crate::system::fs::{self, File};

/// Damaged files by name and generation, each with true once a catch-up has copied it again.
pub(crate) type Distrusted = Arc<Mutex<BTreeMap<(String, u64), bool>>>;

/// Way in which a replica catches up.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Way<M> {
    /// It gets a new tree, and compares all files.
    Full,
    /// It continues the new tree of an earlier attempt, which has a mark.
    Resumed(M),
    /// It gets the rows and files that have changed since a mark.
    Journal(M),
}

/// A catch-up on the side of the learner.
pub(crate) struct Staging {
    root: PathBuf,
    /// True if the primary has asked for the marks, so that it also compares files by their chunks.
    is_surveyed: AtomicBool,
    way: OnceLock<Way<Since>>,
    /// Tree of the old state; `None` if there is none, or it is damaged.
    old_tree: Mutex<Option<Arc<ReplicaTree>>>,
    /// New tree of an earlier attempt, from the survey until the catch-up begins.
    unfinished_tree: Mutex<Option<ReplicaTree>>,
    /// Tree that gets the new rows, while it is open.
    new_tree: Mutex<Weak<ReplicaTree>>,
    /// Files of the old state that the primary lacks; after the switch only its remaining blobs.
    discarded: Mutex<BTreeSet<PathBuf>>,
    /// Files that an earlier attempt has staged, and that this one has not compared.
    unclaimed: Mutex<BTreeSet<PathBuf>>,
    /// Last segment whose records were rescued.
    last_rescued: Mutex<PathBuf>,
    distrusted: Distrusted,
}

impl Staging {
    pub(crate) fn new(root: &Path, distrusted: Distrusted) -> Self {
        Self {
            root: root.to_owned(),
            is_surveyed: AtomicBool::new(false),
            way: OnceLock::new(),
            old_tree: Mutex::default(),
            unfinished_tree: Mutex::default(),
            new_tree: Mutex::default(),
            discarded: Mutex::default(),
            unclaimed: Mutex::default(),
            last_rescued: Mutex::default(),
            distrusted,
        }
    }

    /// Makes the next catch-up copy a segment of a generation, or a blob with the generation 0.
    ///
    /// Returns false if one has, so that the primary has no better bytes.
    pub(crate) fn distrust(&self, file: (String, u64)) -> bool {
        !*self.distrusted.lock().entry(file).or_insert(false)
    }

    /// Forgets that a catch-up has tried to copy a file.
    pub(crate) fn trust(&self, file: &(String, u64)) {
        self.distrusted.lock().remove(file);
    }

    /// Returns the names of the damaged files that no catch-up has copied.
    fn distrusted_names(&self) -> HashSet<String> {
        let distrusted = self.distrusted.lock();
        let uncopied = distrusted.iter().filter(|(_, is_copied)| !**is_copied);
        uncopied.map(|((name, _), _)| name.clone()).collect()
    }

    fn open_old_tree(&self) -> io::Result<()> {
        switch::complete(&self.root)?;
        let tree = switch::open_tree(&self.root)?;
        tree.iter().try_for_each(|tree| tree.journal.verify(&tree.rows))?;
        *self.old_tree.lock() = tree.map(Arc::new);
        Ok(())
    }

    /// Returns the marks from which the replica can catch up.
    ///
    /// Those of its old state count only if it `may_update`.
    pub(crate) fn survey(&self, may_update: bool) -> io::Result<Survey> {
        if self.is_surveyed.swap(true, Ordering::AcqRel) {
            return Err(io::Error::other("the replica was surveyed twice"));
        }
        self.open_old_tree()?;
        // A tree that cannot be read is built anew.
        let unfinished = switch::open_tree(&self.root.join(NEXT)).unwrap_or_default();
        let marks = |view: Option<Box<dyn View + Send>>| view.and_then(|view| last_marks(view.as_ref()).ok());
        let is_trusted = may_update && self.distrusted_names().is_empty();
        let survey = Survey {
            current: marks(self.old_view().filter(|_| is_trusted)).unwrap_or_default(),
            unfinished: marks(unfinished.as_ref().map(ReplicaTree::snapshot)).unwrap_or_default(),
        };
        *self.unfinished_tree.lock() = unfinished;
        Ok(survey)
    }

    /// Begins a catch-up, and returns the tree for the new rows.
    ///
    /// `check` sees the old rows first, and may refuse.
    pub(crate) fn begin(
        &self,
        way: Way<u64>,
        check: impl FnOnce(Option<&dyn View>) -> io::Result<()>,
    ) -> io::Result<Arc<ReplicaTree>> {
        if !self.is_surveyed.load(Ordering::Acquire) {
            self.open_old_tree()?;
            switch::remove_next(&self.root)?;
        }
        check(self.old_view().as_deref().map(|rows| rows as &dyn View))?;
        let unfinished = self.unfinished_tree.lock().take();
        let unfinished = unfinished.filter(|_| matches!(way, Way::Resumed(_)));
        if unfinished.is_none() {
            switch::remove_next_tree(&self.root)?;
        }
        create_directories(&self.root.join(FILES))?;
        self.sync_directories()?;
        let staged = list(&self.root.join(FILES))?.0;
        *self.unclaimed.lock() = staged.iter().map(|name| switch::path_of_staged(name)).collect();
        let at_mark = |tree: Option<Arc<ReplicaTree>>, id| {
            let since = tree
                .as_ref()
                .map(|tree| tree.journal.since(tree.snapshot().as_ref(), &[id]));
            let found = tree.zip(since.transpose()?.flatten());
            found.ok_or_else(|| io::Error::other("the journal lacks the common mark"))
        };
        let (tree, way) = match way {
            Way::Full => {
                let path = self.root.join(NEXT_TREE);
                (
                    Arc::new(ReplicaTree::new(fs::create_tree(&path)?, &path)?),
                    Way::Full,
                )
            }
            Way::Resumed(id) => {
                let (tree, since) = at_mark(unfinished.map(Arc::new), id)?;
                (tree, Way::Resumed(since))
            }
            Way::Journal(id) => {
                let (tree, since) = at_mark(self.old_tree.lock().clone(), id)?;
                while tree.journal.remove_leftovers(&tree.rows)? {}
                (tree, Way::Journal(since))
            }
        };
        let _ = self.way.set(way);
        *self.new_tree.lock() = Arc::downgrade(&tree);
        Ok(tree)
    }

    fn logs(&self) -> io::Result<Vec<PathBuf>> {
        let directories = list(&self.root)?.1.into_iter();
        let logs = directories.filter(|name| name.starts_with("shard-"));
        Ok(logs.map(PathBuf::from).collect())
    }

    /// Makes all directories of the logs durable.
    ///
    /// A former connection may have ended between a creation and its sync.
    fn sync_directories(&self) -> io::Result<()> {
        for log in self.logs()? {
            let blobs = self.root.join(log).join("blobs");
            if fs::exists(&blobs)? {
                for name in list(&blobs)?.1 {
                    fs::sync_dir(&blobs.join(name))?;
                }
                fs::sync_dir(&blobs)?;
            }
            sync_parent(&blobs)?;
        }
        fs::sync_dir(&self.root)
    }

    /// Returns true if the new rows wait in the old tree.
    pub(crate) fn stages_rows(&self) -> bool {
        matches!(self.way.get(), Some(Way::Journal(_)))
    }

    /// Reads names that this replica has changed since the common mark. See [`Since::read`].
    pub(crate) fn names(&self, from: u64) -> io::Result<(Vec<u8>, Option<u64>)> {
        match self.way.get() {
            Some(Way::Resumed(since) | Way::Journal(since)) => {
                since.read(self.new_tree()?.snapshot().as_ref(), from)
            }
            Some(Way::Full) | None => Err(io::Error::other("the catch-up has no common mark")),
        }
    }

    /// Returns the place of a staged file.
    pub(crate) fn staged(&self, path: &Path) -> PathBuf {
        self.root
            .join(FILES)
            .join(path.to_string_lossy().replace('/', "+"))
    }

    /// Discards the files of a directory that the primary has not listed.
    pub(crate) fn discard_others(&self, directory: &Path, files: &[Listed]) -> io::Result<()> {
        let path = self.root.join(directory);
        create_directories(&path)?;
        let names: HashSet<_> = files.iter().map(|(name, _)| name).collect();
        let (own, _) = list(&path)?;
        let others = own.iter().filter(|name| !names.contains(name));
        self.discarded
            .lock()
            .extend(others.map(|name| directory.join(name)));
        Ok(())
    }

    /// Returns the indexes of the primary's files in a directory that may differ here.
    pub(crate) fn compare(&self, directory: &Path, files: &[Listed]) -> io::Result<Vec<usize>> {
        let path = self.root.join(directory);
        create_directories(&path)?;
        let (old, new, distrusted) = (self.old_view(), self.new_view()?, self.distrusted_names());
        // Without fingerprints everything is copied.
        let own = old
            .as_ref()
            .and_then(|view| Fingerprints::new(view.as_ref(), &Files, &path).ok());
        let own_fingerprint = |name: &str| match self.way.get()? {
            Way::Journal(since) => own.as_ref()?.quickly_of(name, Some(since.mark.start)),
            Way::Full | Way::Resumed(_) if self.is_surveyed.load(Ordering::Acquire) => {
                own.as_ref()?.quickly_of(name, None)
            }
            Way::Full | Way::Resumed(_) => own.as_ref()?.of(name),
        };
        let is_equal = |(name, theirs): &Listed| {
            theirs.is_some_and(|theirs| {
                !distrusted.contains(name)
                    && (own_fingerprint(name) == Some(theirs)
                        || self.claim_copy(new.as_ref(), &directory.join(name), theirs)
                        || is_intact_blob(new.as_ref(), &path, name, theirs))
            })
        };
        let indexes = files.iter().enumerate().filter(|(_, file)| !is_equal(file));
        Ok(indexes.map(|(index, _)| index).collect())
    }

    /// Notes that a file is complete and durable, so that a resumed catch-up need not read it.
    pub(crate) fn note_copied(&self, tree: &ReplicaTree, path: &Path, fingerprint: &[u8]) -> io::Result<()> {
        // A blob that is still staged could vanish with a power cut, and leave the old one in its place.
        if is_segment(path) != fs::exists(&self.staged(path))? || self.discarded.lock().contains(path) {
            return Ok(());
        }
        tree.put(
            Kind::Copied.key(path.to_string_lossy().as_bytes()),
            fingerprint.to_vec(),
        )
    }

    /// Returns true, and keeps the file, if an earlier attempt has copied one with a fingerprint.
    fn claim_copy(&self, view: &dyn View, path: &Path, wanted: Fingerprint) -> bool {
        let noted = || Kind::Copied.get(view, path.to_string_lossy().as_bytes()).ok()?;
        if !matches!(self.way.get(), Some(Way::Resumed(_))) || noted().is_none_or(|noted| noted != wanted) {
            return false;
        }
        if !is_segment(path) {
            return fs::exists(&self.root.join(path)).unwrap_or(false);
        }
        // A later attempt may have begun to copy the next use of the segment.
        full_segment_fingerprint(&Files, &self.staged(path)) == Some(wanted)
            && self.unclaimed.lock().remove(path)
    }

    /// Returns the file whose chunks the primary compares with its own, and true if it is a staged one.
    ///
    /// The primary must then complete it.
    pub(crate) fn claim_base(&self, path: &Path) -> io::Result<Option<(PathBuf, bool)>> {
        let (own, staged) = (self.root.join(path), self.staged(path));
        self.unclaimed.lock().remove(path);
        if fs::exists(&staged)? {
            return Ok(Some((staged, true)));
        }
        let has_own = !self.discarded.lock().contains(path) && fs::exists(&own)?;
        Ok(has_own.then_some((own, false)))
    }

    fn remove_unclaimed(&self) -> io::Result<()> {
        let mut unclaimed = self.unclaimed.lock();
        while let Some(path) = unclaimed.first() {
            ignore_missing(fs::remove_file(self.staged(path)))?;
            unclaimed.pop_first();
        }
        Ok(())
    }

    /// Returns the length of all staged files.
    pub(crate) fn staged_bytes(&self) -> u64 {
        fs::occupied_bytes(&self.root.join(FILES))
    }

    /// Returns the rows of the old state, if it has any.
    pub(crate) fn old_view(&self) -> Option<Box<dyn View + Send>> {
        self.old_tree.lock().as_ref().map(|tree| tree.snapshot())
    }

    fn new_tree(&self) -> io::Result<Arc<ReplicaTree>> {
        let tree = self.new_tree.lock().upgrade();
        tree.ok_or_else(|| io::Error::other("the tree is closed"))
    }

    /// Returns the rows of the new state.
    ///
    /// In a catch-up from the journal, a scan shows only the changed ones.
    pub(crate) fn new_view(&self) -> io::Result<Box<dyn View + Send>> {
        let view = self.new_tree()?.snapshot();
        Ok(if self.stages_rows() {
            Box::new(StagedView(view))
        } else {
            view
        })
    }

    /// Keeps the records that are intact in the old segments, and that the primary has lost.
    ///
    /// Returns true if it has stopped after some seconds, and the primary must repeat its request.
    pub(crate) fn rescue(&self) -> io::Result<bool> {
        self.remove_unclaimed()?;
        let (view, begun, mut last) = (self.new_view()?, system::now(), self.last_rescued.lock());
        let staged = list(&self.root.join(FILES))?.0;
        let staged = staged.iter().map(|name| (switch::path_of_staged(name), true));
        let discarded = self
            .discarded
            .lock()
            .clone()
            .into_iter()
            .map(|path| (path, false));
        let mut segments: BTreeMap<_, _> = discarded
            .chain(staged)
            .filter(|(path, _)| is_segment(path))
            .collect();
        segments.retain(|path, _| *path > *last && may_have_live_bytes(view.as_ref(), path));
        for (path, is_staged) in segments {
            let staged = is_staged.then(|| self.staged(&path));
            if rescue_records(view.as_ref(), &self.root.join(&path), staged.as_deref())? {
                self.keep(&path);
            }
            *last = path;
            if self.is_surveyed.load(Ordering::Acquire) && crate::since(begun) >= RESCUE_STEP_MAX {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the names of the large blobs of the old state whose rows the staged ones remove.
    pub(crate) fn released_blobs(&self) -> io::Result<Vec<u8>> {
        let Some(view) = self.old_view().filter(|_| self.stages_rows()) else {
            return Ok(Vec::new());
        };
        let (logs, mut paths) = (self.logs()?, Vec::new());
        let keys = Kind::Staged.key(BLOB_KEYS.start)..Kind::Staged.key(BLOB_KEYS.end);
        visit(view.as_ref(), &keys, |key, staged| {
            let old = (staged == [0]).then(|| private_rows::get(view.as_ref(), rest_of(key)).ok()?);
            let blob = old
                .flatten()
                .and_then(|old| large_blob_of_row(rest_of(key), &old));
            paths.extend(blob.and_then(|blob| find_blob(&self.root, &logs, blob).ok()?));
            // With more of them the primary compares all files.
            paths.len() <= NAMED_FILES_MAX_COUNT
        })?;
        Ok(names_of(&paths))
    }

    /// Withdraws the note that a segment was copied, before a new file takes the place of that copy.
    fn forget_copy(&self, path: &Path) -> io::Result<()> {
        let (tree, key) = (
            self.new_tree()?,
            Kind::Copied.key(path.to_string_lossy().as_bytes()),
        );
        if !is_segment(path) || private_rows::get(tree.snapshot().as_ref(), &key)?.is_none() {
            return Ok(());
        }
        let entries = vec![(key, None)];
        tree.write_unnoted(KvBatch { entries })?;
        tree.persist()
    }

    /// Prepares a staged file for writes, if the disk has room.
    pub(crate) fn stage(&self, path: &Path, (size, is_whole): (u64, bool), room: &Room) -> io::Result<()> {
        let (own, staged) = (self.root.join(path), self.staged(path));
        if self.unclaimed.lock().remove(path) {
            ignore_missing(fs::remove_file(&staged))?;
        }
        let is_staged = fs::exists(&staged)?;
        if !is_staged && let Err(error) = room.check(self, &self.root, size) {
            // The next attempt may fit without them.
            return self.remove_unclaimed().and(Err(error));
        }
        if !is_staged {
            self.forget_copy(path)?;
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

    /// Replaces the old state. The new rows must be durable, and a new tree closed.
    ///
    /// The primary need not wait for [`Staging::remove_orphan`], for the merge, or for the removal of the old tree.
    pub(crate) fn switch(&self) -> io::Result<()> {
        drop(self.old_tree.lock().take());
        self.remove_unclaimed()?;
        let discarded = std::mem::take(&mut *self.discarded.lock());
        let (blobs, others): (Vec<_>, Vec<_>) = discarded.into_iter().partition(|path| is_blob(path));
        switch::switch(&self.root, &others, self.stages_rows())?;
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

    /// Returns true while blobs are left that the primary lacked at the switch.
    pub(crate) fn has_orphans(&self) -> bool {
        !self.discarded.lock().is_empty()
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
