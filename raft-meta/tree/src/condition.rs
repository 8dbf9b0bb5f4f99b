//! Conditions of a change: entries that must still be as a client has seen them.

use crate::{AssociationId, DirId, Row, TreeError, TreePath, View, lookup};

/// State that a path must have when a command is resolved, perhaps hours after it was checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Condition {
    path: TreePath,
    entry: Entry,
    /// Required modification time in Unix milliseconds; `None` for any.
    mtime: Option<i64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Entry {
    Absent,
    /// A file with this version.
    File(u64),
    Directory(DirId),
}

impl Entry {
    fn of(row: Option<&Row>) -> Self {
        match row {
            None => Self::Absent,
            Some(Row::File(row)) => Self::File(row.version),
            Some(Row::Dir(row)) => Self::Directory(row.id),
        }
    }
}

impl Condition {
    /// Requires that a path still has this version of a file, this directory, or no entry.
    #[must_use]
    pub fn unchanged(path: TreePath, row: Option<&Row>) -> Self {
        Self {
            path,
            entry: Entry::of(row),
            mtime: None,
        }
    }

    /// Works like [`Condition::unchanged`], and requires the same modification time too.
    #[must_use]
    pub fn unmodified(path: TreePath, row: Option<&Row>) -> Self {
        Self {
            mtime: row.map(Row::mtime),
            ..Self::unchanged(path, row)
        }
    }

    /// Returns the path that the condition concerns.
    #[must_use]
    pub fn path(&self) -> &TreePath {
        &self.path
    }

    /// Checks that the condition holds in a tree.
    ///
    /// # Errors
    ///
    /// [`TreeError::Stale`], or rows cannot be read.
    pub fn check(&self, view: &dyn View, association: AssociationId) -> Result<(), TreeError> {
        let row = lookup(view, association, &self.path)?;
        let has_time = self.mtime.is_none() || self.mtime == row.as_ref().map(Row::mtime);
        if has_time && Entry::of(row.as_ref()) == self.entry {
            return Ok(());
        }
        Err(TreeError::Stale(self.path.to_string()))
    }
}
