//! Calculates the totals of directories after a change.

use std::collections::{BTreeMap, HashMap};

use filegrid_tree::{
    AssociationId, Change, DirId, Id, Op, Overlay, PathSize, PurgedEntry, ROOTS, Row, View, keys,
};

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
            written: HashMap::new(),
            pending: None,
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
    /// Effect of the last operations, which were all in one directory. No totals have it yet.
    pending: Option<Replacement>,
    changed: UsageChange,
}

/// Part of the contents of a directory, before and after some operations.
struct Replacement {
    directory: DirId,
    before: Usage,
    after: Usage,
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
                self.replace(*directory, &before, &after)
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
                self.replace(*directory, &before, &Usage::default())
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
                    self.replace(*from_directory, &usage, &Usage::default())?;
                    self.replace(*to_directory, &Usage::default(), &usage)?;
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
                self.changed.bounds.insert(self.key(*id), PathSize::default());
                self.detach(*id, *directory).map(drop)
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
    ///
    /// Successive operations in one directory are added up, so that its depth is paid only once.
    fn replace(&mut self, directory: DirId, before: &Usage, after: &Usage) -> Result<(), StoreError> {
        if self
            .pending
            .as_ref()
            .is_some_and(|pending| pending.directory != directory)
        {
            self.propagate()?;
        }
        let pending = self.pending.get_or_insert(Replacement {
            directory,
            before: Usage::default(),
            after: Usage::default(),
        });
        (pending.before, pending.after) = (pending.before.plus(before), pending.after.plus(after));
        Ok(())
    }

    /// Applies the pending replacement to its directory and all directories above. Ends at a detached one.
    fn propagate(&mut self) -> Result<(), StoreError> {
        let Some(pending) = self
            .pending
            .take()
            .filter(|pending| pending.before != pending.after)
        else {
            return Ok(());
        };
        let mut at = pending.directory;
        while let Some(mut counted) = self.find(at)? {
            counted.usage = counted.usage.plus(&pending.after).minus(&pending.before);
            self.changed.totals.insert(self.key(at), Some(counted));
            if at == ROOTS {
                break;
            }
            at = counted.parent;
        }
        Ok(())
    }

    /// Raises the path bounds of a directory and those above it, for a path below it.
    fn raise_bounds(&mut self, mut at: DirId, mut below: PathSize) -> Result<(), StoreError> {
        while at != ROOTS
            && let Some(counted) = self.find(at)?
        {
            let bound = self.path_bound(at)?;
            if bound.max(below) == bound {
                break;
            }
            self.changed.bounds.insert(self.key(at), bound.max(below));
            (at, below) = (counted.parent, below.with_name(counted.name_bytes));
        }
        Ok(())
    }

    /// Adds a directory with its contents.
    fn attach(&mut self, id: DirId, (parent, name): (DirId, &str), usage: Usage) -> Result<(), StoreError> {
        let counted = CountedDirectory {
            parent,
            name_bytes: name.len(),
            usage,
        };
        self.changed.totals.insert(self.key(id), Some(counted));
        self.raise_bounds(parent, self.path_bound(id)?.with_name(name.len()))?;
        self.replace(parent, &Usage::default(), &with_itself(parent, &usage))
    }

    /// Removes a directory with its contents, whose usage it returns.
    fn detach(&mut self, id: DirId, parent: DirId) -> Result<Usage, StoreError> {
        self.propagate()?;
        let Some(counted) = self.find(id)? else {
            return Ok(Usage::default());
        };
        self.changed.totals.insert(self.key(id), None);
        self.replace(parent, &with_itself(parent, &counted.usage), &Usage::default())?;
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
