//! Calculates the totals of directories after a change.

use std::collections::BTreeMap;

use filegrid_tree::{
    AssociationId, Change, DirId, Id, Op, Overlay, PathSize, PurgedEntry, ROOTS, Row, View, keys,
};
use foldhash::{HashMap, HashSet};

use super::Usage;
use super::path_bounds::read_bound;
use super::rows::{UsageKey, read_usage};
use super::sizes::FileSizes;
use crate::StoreError;

/// Directories that stay in memory, so that the next changes need no lookups: 400 KiB.
const KNOWN_MAX_COUNT: usize = 4096;

/// Directory with its totals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct CountedDirectory {
    parent: DirId,
    /// Length of its name.
    name_bytes: usize,
    usage: Usage,
}

/// Effect of a change on the totals and path bounds of directories.
#[derive(Debug, Default)]
pub(crate) struct UsageChange {
    /// New totals; `None` for directories whose totals are removed.
    totals: BTreeMap<UsageKey, Option<CountedDirectory>>,
    bounds: BTreeMap<UsageKey, PathSize>,
}

impl UsageChange {
    /// Returns the new totals of a directory or an association; `None` if the change does not affect them.
    pub(crate) fn get(&self, key: &UsageKey) -> Option<Usage> {
        let changed = self.totals.get(key)?;
        Some(changed.map(|counted| counted.usage).unwrap_or_default())
    }

    /// Returns the new values of the rows.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (UsageKey, Option<Usage>)> {
        let changed = self.totals.iter();
        changed.map(|(key, counted)| (*key, counted.map(|counted| counted.usage)))
    }

    /// Returns the new path bounds.
    pub(crate) fn bounds(&self) -> impl Iterator<Item = (UsageKey, PathSize)> {
        self.bounds.iter().map(|(key, bound)| (*key, *bound))
    }
}

/// Totals after all queued changes.
///
/// Directories that no queued change affects are read from the rows.
#[derive(Debug, Default)]
pub(crate) struct UsageTable {
    /// Totals with the sequence of the last change that affects them; `None` if a directory has no row.
    known: HashMap<UsageKey, (u64, Option<CountedDirectory>)>,
    /// Path bounds with the sequence of the last change that has set them.
    bounds: HashMap<UsageKey, (u64, PathSize)>,
}

impl UsageTable {
    /// Calculates the totals after a change. `rows` are those of the applied changes.
    pub(crate) fn after(
        &self,
        change: &Change,
        files: &FileSizes<'_>,
        rows: &dyn View,
    ) -> Result<UsageChange, StoreError> {
        let mut calculation = Calculation {
            table: self,
            rows,
            files,
            association: change.association,
            written: HashMap::default(),
            last: None,
            earlier: HashMap::default(),
            changed: UsageChange::default(),
        };
        for (index, op) in change.ops.iter().enumerate() {
            calculation.apply(op, index + 1 < change.ops.len())?;
        }
        calculation.propagate()?;
        Ok(calculation.changed)
    }

    /// Adds a queued change.
    pub(crate) fn push(&mut self, sequence: u64, change: &UsageChange) {
        let changed = change.totals.iter();
        self.known
            .extend(changed.map(|(key, counted)| (*key, (sequence, *counted))));
        self.bounds
            .extend(change.bounds().map(|(key, bound)| (key, (sequence, bound))));
    }

    /// Forgets an association without queued changes.
    pub(crate) fn forget(&mut self, association: AssociationId) {
        self.known.retain(|key, _| key.association != association);
        self.bounds.retain(|key, _| key.association != association);
    }

    /// Forgets totals that the rows have, if there are many.
    pub(crate) fn forget_applied(&mut self, applied: u64) {
        if self.known.len() > KNOWN_MAX_COUNT {
            self.known.retain(|_, (sequence, _)| *sequence > applied);
        }
        if self.bounds.len() > KNOWN_MAX_COUNT {
            self.bounds.retain(|_, (sequence, _)| *sequence > applied);
        }
    }

    /// Returns the path bound of a directory.
    pub(super) fn path_bound(&self, key: &UsageKey, rows: &dyn View) -> Result<PathSize, StoreError> {
        match self.bounds.get(key) {
            Some((_, bound)) => Ok(*bound),
            None => read_bound(rows, key),
        }
    }

    /// Returns the totals of a directory or an association.
    pub(crate) fn usage(&self, key: &UsageKey, rows: &dyn View) -> Result<Usage, StoreError> {
        let counted = self.find(key, rows)?;
        Ok(counted.map(|counted| counted.usage).unwrap_or_default())
    }

    /// Returns the usage of an entry: of a file, or of a directory with its contents.
    pub(crate) fn entry_usage(
        &self,
        association: AssociationId,
        row: &Row,
        rows: &dyn View,
    ) -> Result<Usage, StoreError> {
        let directory = match row {
            Row::File(file) => return Ok(Usage::of_row(file)),
            Row::Dir(directory) => directory.id,
        };
        let key = UsageKey {
            association,
            directory,
        };
        Ok(self.usage(&key, rows)?.plus(&Usage::ENTRY))
    }

    /// Returns a directory; `None` if it is detached.
    fn find(&self, key: &UsageKey, rows: &dyn View) -> Result<Option<CountedDirectory>, StoreError> {
        if let Some((_, known)) = self.known.get(key) {
            return Ok(*known);
        }
        let usage = read_usage(rows, key)?;
        if key.directory == ROOTS {
            return Ok(Some(CountedDirectory {
                parent: ROOTS,
                name_bytes: 0,
                usage: usage.unwrap_or_default(),
            }));
        }
        let Some(usage) = usage else { return Ok(None) };
        let mut parent = None;
        rows.get(&keys::parent(key.directory), &mut |value| {
            parent = value.split_first_chunk().map(|(id, name)| (Id(*id), name.len()));
        })?;
        match parent {
            Some((parent, name_bytes)) => Ok(Some(CountedDirectory {
                parent,
                name_bytes,
                usage,
            })),
            None => Err(StoreError::Damaged(format!(
                "cannot count directory {}: it has no parent",
                key.directory
            ))),
        }
    }
}

/// Calculation of the totals after one change.
struct Calculation<'a> {
    table: &'a UsageTable,
    rows: &'a dyn View,
    files: &'a FileSizes<'a>,
    association: AssociationId,
    /// Usage of the files that the change has written or removed so far.
    written: HashMap<(DirId, &'a str), Usage>,
    /// Directory of the last operations, with their effect. No totals have it yet.
    last: Option<(DirId, Effect)>,
    /// Such effects on other directories. Most changes have none, and so need no table.
    earlier: HashMap<DirId, Effect>,
    changed: UsageChange,
}

/// Effect of some operations on the contents of a directory.
#[derive(Debug, Clone, Copy, Default)]
struct Effect {
    removed: Usage,
    added: Usage,
    /// Upper bound of the paths of the added directories, relative to this one.
    below: PathSize,
}

impl Effect {
    fn add(&mut self, other: &Self) {
        self.removed = self.removed.plus(&other.removed);
        self.added = self.added.plus(&other.added);
        self.below = self.below.max(other.below);
    }
}

impl<'a> Calculation<'a> {
    /// Applies an operation. `has_next` is false for the last one.
    fn apply(&mut self, op: &'a Op, has_next: bool) -> Result<(), StoreError> {
        match op {
            Op::Put {
                directory,
                name,
                row: Row::File(file),
                ..
            } => {
                let before = match self.written.get(&(*directory, name.as_str())) {
                    Some(written) => *written,
                    None => self.files.replaced(*directory, name)?,
                };
                let after = Usage::of_row(file);
                if has_next {
                    self.written.insert((*directory, name), after);
                }
                self.replace(*directory, &before, &after);
                Ok(())
            }
            Op::Put {
                directory,
                name,
                row: Row::Dir(row),
                ..
            } => {
                // The operation may also change a property of a directory.
                if self.find(row.id)?.is_none() {
                    self.attach(row.id, (*directory, name), Usage::default())?;
                }
                Ok(())
            }
            Op::Remove { directory, name, .. } => {
                let before = match self.written.get(&(*directory, name.as_str())) {
                    Some(written) => *written,
                    None => self.files.removed(*directory, name)?,
                };
                self.written.insert((*directory, name), Usage::default());
                self.replace(*directory, &before, &Usage::default());
                Ok(())
            }
            Op::Rename {
                from_directory,
                from_name,
                to_directory,
                to_name,
                row: Row::File(file),
            } => {
                let usage = Usage::of_row(file);
                self.written
                    .insert((*from_directory, from_name), Usage::default());
                self.written.insert((*to_directory, to_name), usage);
                if from_directory != to_directory {
                    self.replace(*from_directory, &usage, &Usage::default());
                    self.replace(*to_directory, &Usage::default(), &usage);
                }
                Ok(())
            }
            Op::Rename {
                from_directory,
                to_directory,
                to_name,
                row: Row::Dir(row),
                ..
            } => {
                let usage = self.detach(row.id, *from_directory)?;
                self.attach(row.id, (*to_directory, to_name), usage)
            }
            Op::Detach { directory, id, .. } => {
                self.detach(*id, *directory)?;
                self.changed.bounds.insert(self.key(*id), PathSize::default());
                Ok(())
            }
            Op::Purge { entries, .. } => {
                self.propagate()?;
                for entry in entries {
                    if let PurgedEntry::Dir { id, .. } = entry {
                        self.changed.totals.insert(self.key(*id), None);
                        self.changed.bounds.insert(self.key(*id), PathSize::default());
                    }
                }
                Ok(())
            }
        }
    }

    fn key(&self, directory: DirId) -> UsageKey {
        UsageKey {
            association: self.association,
            directory,
        }
    }

    fn find(&self, directory: DirId) -> Result<Option<CountedDirectory>, StoreError> {
        let key = self.key(directory);
        match self.changed.totals.get(&key) {
            Some(changed) => Ok(*changed),
            None => self.table.find(&key, self.rows),
        }
    }

    fn path_bound(&self, directory: DirId) -> Result<PathSize, StoreError> {
        let key = self.key(directory);
        match self.changed.bounds.get(&key) {
            Some(bound) => Ok(*bound),
            None => self.table.path_bound(&key, self.rows),
        }
    }

    /// Replaces a part of what is in a directory.
    fn replace(&mut self, directory: DirId, before: &Usage, after: &Usage) {
        if before == after {
            return;
        }
        let effect = Effect {
            removed: *before,
            added: *after,
            below: PathSize::default(),
        };
        self.note(directory, effect);
    }

    /// Keeps an effect for [`Calculation::propagate`].
    fn note(&mut self, directory: DirId, mut effect: Effect) {
        match self.last.take() {
            Some((last, before)) if last == directory => effect.add(&before),
            Some((last, before)) => self.earlier.entry(last).or_default().add(&before),
            None => {}
        }
        self.last = Some((directory, effect));
    }

    /// Applies the noted effects to their directories and all above, each of which is updated once.
    fn propagate(&mut self) -> Result<(), StoreError> {
        let mut next = self.last.take();
        if self.earlier.is_empty() {
            while let Some((directory, effect)) = next {
                next = self.update(directory, effect)?;
            }
            return Ok(());
        }
        let mut effects = std::mem::take(&mut self.earlier);
        let order = self.parents_first(effects.keys().copied().chain(next.map(|(last, _)| last)))?;
        for directory in order.into_iter().rev() {
            if let Some((above, effect)) = next {
                effects.entry(above).or_default().add(&effect);
            }
            next = self.update(directory, effects.remove(&directory).unwrap_or_default())?;
        }
        Ok(())
    }

    /// Returns some directories and all above them, each after its parent. Leaves out detached ones.
    fn parents_first(&self, directories: impl Iterator<Item = DirId>) -> Result<Vec<DirId>, StoreError> {
        let (mut order, mut seen, mut chain) = (Vec::new(), HashSet::default(), Vec::new());
        for mut at in directories {
            while seen.insert(at)
                && let Some(counted) = self.find(at)?
            {
                chain.push(at);
                at = counted.parent;
            }
            order.extend(chain.drain(..).rev());
        }
        Ok(order)
    }

    /// Applies an effect to one directory. Returns its parent and the effect on that, if there is one.
    fn update(&mut self, directory: DirId, effect: Effect) -> Result<Option<(DirId, Effect)>, StoreError> {
        let (changes_usage, adds_paths) = (
            effect.removed != effect.added,
            effect.below != PathSize::default(),
        );
        if !changes_usage && !adds_paths {
            return Ok(None);
        }
        let Some(mut counted) = self.find(directory)? else {
            return Ok(None);
        };
        if changes_usage {
            counted.usage = counted.usage.plus(&effect.added).minus(&effect.removed);
            self.changed.totals.insert(self.key(directory), Some(counted));
        }
        if directory == ROOTS {
            return Ok(None);
        }
        let mut below = PathSize::default();
        if adds_paths {
            let bound = self.path_bound(directory)?;
            if bound.max(effect.below) != bound {
                self.changed
                    .bounds
                    .insert(self.key(directory), bound.max(effect.below));
                below = effect.below.with_name(counted.name_bytes);
            }
        }
        Ok(Some((counted.parent, Effect { below, ..effect })))
    }

    /// Adds a directory with its contents.
    fn attach(&mut self, id: DirId, (parent, name): (DirId, &str), usage: Usage) -> Result<(), StoreError> {
        let counted = CountedDirectory {
            parent,
            name_bytes: name.len(),
            usage,
        };
        self.changed.totals.insert(self.key(id), Some(counted));
        let effect = Effect {
            removed: Usage::default(),
            added: with_itself(parent, &usage),
            below: self.path_bound(id)?.with_name(name.len()),
        };
        self.note(parent, effect);
        Ok(())
    }

    /// Removes a directory with its contents, whose usage it returns.
    fn detach(&mut self, id: DirId, parent: DirId) -> Result<Usage, StoreError> {
        self.propagate()?;
        let Some(counted) = self.find(id)? else {
            return Ok(Usage::default());
        };
        self.changed.totals.insert(self.key(id), None);
        self.replace(parent, &with_itself(parent, &counted.usage), &Usage::default());
        Ok(counted.usage)
    }
}

/// Returns the usage of a directory with itself as an entry. The root of an association is none.
fn with_itself(parent: DirId, usage: &Usage) -> Usage {
    if parent == ROOTS {
        return *usage;
    }
    usage.plus(&Usage::ENTRY)
}

/// Totals during the replay of a log.
#[derive(Debug, Default)]
pub(crate) struct ReplayedUsage {
    table: UsageTable,
    /// Changes that the rows do not have yet.
    tree: Overlay,
}

impl ReplayedUsage {
    /// Calculates the totals after the next change. `rows` are those of the last step.
    pub(crate) fn replay(
        &mut self,
        change: &Change,
        sequence: u64,
        rows: &dyn View,
    ) -> Result<UsageChange, StoreError> {
        let tree = self.tree.over(rows);
        let usage = self.table.after(change, &FileSizes::of_resolved(&tree), rows)?;
        self.table.push(sequence, &usage);
        self.tree.push(sequence, change);
        Ok(usage)
    }

    /// Notes that the rows have all replayed changes.
    pub(crate) fn end_step(&mut self, applied: u64) {
        self.table.forget_applied(applied);
        self.tree = Overlay::default();
    }
}
