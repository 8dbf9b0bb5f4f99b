//! Finds the files whose content no bucket has by other means, and follows their changes.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use filegrid_lifecycle::mirrors::MirroredFiles;
use filegrid_store::saved_rows::{roots_of, take_rows};
use filegrid_store::{ChangedKeys, DirectoryPlace, Interest, StoreError, place_of};
use filegrid_tree::{AssociationId, DirId, FileRow, Row, RowKind, RowRef, View, keys, list_dir};

/// Rows that one step reads: less than a millisecond.
const STEP_MAX_COUNT: usize = 100;

/// A directory that moves may take its files out of a mirror, or past a running search.
pub(super) fn interest(key: &[u8]) -> Interest {
    if RowKind::Entry.owns(key) || RowKind::Parent.owns(key) {
        Interest::Due
    } else {
        Interest::Ignored
    }
}

/// File with its content on this node.
pub(super) struct LocalFile {
    /// Path for messages; only the name in the bin.
    pub path: String,
    pub row: FileRow,
}

/// Rows that are still to be read.
///
/// Each step takes a new snapshot: what moves meanwhile is a further change.
#[derive(Default)]
pub(super) struct ContentSearch {
    /// Keys of entries.
    entries: Vec<Vec<u8>>,
    /// Directories with everything below them, each after a name.
    directories: BTreeMap<DirId, Option<String>>,
}

impl ContentSearch {
    pub(super) fn is_over(&self) -> bool {
        self.entries.is_empty() && self.directories.is_empty()
    }

    /// Returns true if it may take further changes. These go first, so a long search delays no new file.
    pub(super) fn has_room(&self) -> bool {
        self.entries.is_empty()
    }

    /// Adds the tree, the bin and the held versions.
    pub(super) fn add_all(&mut self, view: &dyn View, association: AssociationId) -> Result<(), StoreError> {
        for (_, row) in take_rows(view, &mut roots_of(association))? {
            self.directories
                .extend(RowRef::new(&row)?.directory().map(|root| (root, None)));
        }
        Ok(())
    }

    pub(super) fn add_changes(&mut self, changed: ChangedKeys) {
        for key in changed.prefixes.into_iter().chain(changed.keys) {
            match keys::split(&key) {
                Some((directory, "")) => drop(self.directories.insert(directory, None)),
                _ => self.entries.push(key),
            }
        }
    }

    /// Returns the next files that none of `mirrors` copies, perhaps none.
    pub(super) fn step(
        &mut self,
        view: &dyn View,
        mirrors: &[MirroredFiles],
    ) -> Result<Vec<LocalFile>, StoreError> {
        let mut rows = Vec::new();
        let directory = if let Some(key) = self.entries.pop() {
            let Some((directory, name)) = keys::split(&key) else {
                return Ok(Vec::new());
            };
            view.get(&key, &mut |row| rows.push((name.to_owned(), Row::decode(row))))?;
            directory
        } else if let Some((directory, after)) = self.directories.pop_last() {
            list_dir(view, directory, after.as_deref(), &mut |name, row| {
                self.directories
                    .extend(row.directory().map(|below| (below, None)));
                rows.push((name.to_owned(), row.to_row()));
                if rows.len() < STEP_MAX_COUNT {
                    return ControlFlow::Continue(());
                }
                self.directories.insert(directory, Some(name.to_owned()));
                ControlFlow::Break(())
            })?;
            directory
        } else {
            return Ok(Vec::new());
        };
        let (above, mirrors) = match place_of(view, directory)? {
            DirectoryPlace::Tree(_, names) => (
                names.iter().fold("/".to_owned(), |path, name| path + name + "/"),
                mirrors,
            ),
            DirectoryPlace::Bin(_) => ("a deleted or replaced file ".to_owned(), &[][..]),
            DirectoryPlace::Unpublished | DirectoryPlace::Detached => return Ok(Vec::new()),
        };
        let mut files = Vec::new();
        for (name, row) in rows {
            if let Row::File(row) = row?
                && !row.extents.is_empty()
                && let path = format!("{above}{name}")
                && !mirrors
                    .iter()
                    .any(|mirror| matches!(mirror.key_of(&path), Some(Ok(_))))
            {
                files.push(LocalFile { path, row });
            }
        }
        Ok(files)
    }
}
