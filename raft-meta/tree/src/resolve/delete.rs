//! Resolves [`Command::Delete`](crate::Command::Delete).
//!
//! A root directory may get a new ID, so deleting `/` is one record, however large the tree is.

use super::Resolver;
use crate::{
    Deletion, DeletionKind, DirId, DirRow, EventKind, FileRow, Op, ROOTS, Row, TreeError, TreePath, root_name,
};

impl Resolver<'_> {
    pub(super) fn delete(&mut self, paths: &[TreePath], root: &TreePath) -> Result<(), TreeError> {
        for path in paths {
            let above = self.parent(path, false);
            match above {
                // Missing paths, also those below a file, need no deletion.
                Err(TreeError::NotFound(_) | TreeError::NotDirectory(_)) => {}
                Err(error) => return Err(error),
                Ok(None) => {
                    let name = root_name(self.association);
                    self.empty(ROOTS, &name, path)?;
                    // Nothing of a deleted association may remain.
                    if !self.stamp.bin.keeps_deleted {
                        self.empty_bin()?;
                        self.release_all()?;
                    }
                }
                Ok(Some((directory, name))) if path == root => self.empty(directory, name, path)?,
                Ok(Some((directory, name))) => self.delete_one(directory, name, path)?,
            }
        }
        Ok(())
    }

    pub(super) fn delete_one(
        &mut self,
        directory: DirId,
        name: &str,
        path: &TreePath,
    ) -> Result<(), TreeError> {
        let Some(row) = self.row(directory, name)? else {
            return Ok(());
        };
        let event = match &row {
            Row::Dir(_) => EventKind::DirectoryDeleted,
            Row::File(file) => deletion_event(file),
        };
        self.discard((directory, name), row, path, event)
    }

    /// Empties a directory of any size in one step: removes it and creates one with a new ID in its place.
    fn empty(&mut self, directory: DirId, name: &str, path: &TreePath) -> Result<(), TreeError> {
        let Some(Row::Dir(old)) = self.row(directory, name)? else {
            return self.delete_one(directory, name, path);
        };
        let id = self.ids.next_id()?;
        let (removed, event) = (Row::Dir(old.clone()), Some(EventKind::DirectoryDeleted));
        if self.stamp.bin.keeps_deleted && !self.is_empty(old.id)? {
            let deletion = Deletion {
                kind: DeletionKind::Emptied,
                ..self.deletion_of(path)
            };
            self.move_to_bin((directory, name), removed, &deletion, event)?;
        } else {
            self.push(Op::removal(directory, name, &removed), event);
        }
        let row = Row::Dir(DirRow {
            id,
            mtime: self.stamp.now_ms,
            ..old
        });
        self.push(Op::put(directory, name, row), Some(EventKind::DirectoryCreated));
        Ok(())
    }
}

/// Returns the event of a file that is deleted.
pub(super) fn deletion_event(file: &FileRow) -> EventKind {
    if file.is_placeholder() {
        EventKind::PlaceholderDeleted
    } else {
        EventKind::FileDeleted
    }
}
