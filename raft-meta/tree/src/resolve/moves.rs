//! Resolves [`Command::Move`](crate::Command::Move) and similar commands.

use super::{Resolver, shown};
use crate::path::names_of;
use crate::{DirId, EventKind, Op, Row, TreeError, TreePath};

impl Resolver<'_> {
    pub(super) fn moves(&mut self, moves: &[(TreePath, TreePath)], replace: bool) -> Result<(), TreeError> {
        moves
            .iter()
            .try_for_each(|(from, to)| self.move_one(from, to, replace))
    }

    pub(super) fn move_over(&mut self, from: &TreePath, to: &TreePath) -> Result<(), TreeError> {
        if from.starts_with(to) {
            // Deleting the target would delete the moved entry.
            return Err(TreeError::IntoItself(from.to_string()));
        }
        let is_file = |row: Option<Row>| matches!(row, Some(Row::File(_)));
        let replaces_file = is_file(self.entry(from)?) && is_file(self.entry(to)?);
        if !replaces_file && let Some((directory, name)) = self.parent(to, false)? {
            self.delete_one(directory, name, to)?;
        }
        self.move_one(from, to, replaces_file)
    }

    pub(super) fn move_version(
        &mut self,
        from: &TreePath,
        to: &TreePath,
        version: u64,
    ) -> Result<(), TreeError> {
        self.check_version(from, version)?;
        self.parent(to, true)?;
        self.move_one(from, to, false)
    }

    /// Checks that a path is a file of this version.
    fn check_version(&mut self, path: &TreePath, version: u64) -> Result<(), TreeError> {
        match self.entry(path)? {
            Some(Row::File(file)) if file.version == version => Ok(()),
            _ => Err(TreeError::Stale(path.to_string())),
        }
    }

    /// Returns the row of a path; `None` if it does not exist.
    fn entry(&mut self, path: &TreePath) -> Result<Option<Row>, TreeError> {
        match self.parent(path, false) {
            Ok(Some((directory, name))) => self.row(directory, name),
            Ok(None) | Err(TreeError::NotFound(_) | TreeError::NotDirectory(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn move_one(&mut self, from: &TreePath, to: &TreePath, replace: bool) -> Result<(), TreeError> {
        let above = match self.parent(from, false) {
            // A path below a file does not exist.
            Err(TreeError::NotDirectory(_)) => return Err(TreeError::NotFound(from.to_string())),
            other => other?,
        };
        let Some((from_directory, from_name)) = above else {
            return Err(TreeError::IntoItself(from.to_string()));
        };
        let mut row = self
            .row(from_directory, from_name)?
            .ok_or_else(|| TreeError::NotFound(from.to_string()))?;
        let moved = if let Row::Dir(row) = &row {
            Some(row.id)
        } else {
            None
        };
        let Some((above, name)) = to.split_last() else {
            return Err(TreeError::Exists(to.to_string()));
        };
        let to_directory = self.directory_outside(above, moved, from)?;
        let mut event = match &row {
            Row::Dir(_) => EventKind::DirectoryMoved,
            Row::File(file) if file.is_placeholder() => EventKind::PlaceholderMoved,
            Row::File(_) => EventKind::FileMoved,
        };
        if let Some(there) = self.row(to_directory, name)? {
            let same = to_directory == from_directory && name == from_name;
            match there {
                Row::File(_) if replace && same => return Ok(()),
                Row::File(replaced) if replace && moved.is_none() => {
                    if !replaced.is_placeholder() {
                        event = event_of_replacement(&mut row);
                    }
                    self.discard_replaced((to_directory, name), replaced, to)?;
                }
                _ => return Err(TreeError::Exists(to.to_string())),
            }
        }
        let rename = Op::Rename {
            from_directory,
            from_name: from_name.to_owned(),
            to_directory,
            to_name: name.to_owned(),
            row,
        };
        self.push(rename, Some(event));
        Ok(())
    }

    /// Returns the ID of an existing directory, which must not be `moved` or inside it.
    fn directory_outside(
        &mut self,
        path: &str,
        moved: Option<DirId>,
        from: &TreePath,
    ) -> Result<DirId, TreeError> {
        let mut at = self.root()?;
        for (depth, name) in names_of(path).enumerate() {
            at = match self.row(at, name)? {
                Some(Row::Dir(row)) if Some(row.id) == moved => {
                    return Err(TreeError::IntoItself(from.to_string()));
                }
                Some(Row::Dir(row)) => row.id,
                Some(Row::File(_)) => return Err(TreeError::NotDirectory(shown(path, depth))),
                None => return Err(TreeError::NotFound(shown(path, depth))),
            };
        }
        Ok(at)
    }
}

/// Returns the event of a file that is moved over another one.
///
/// Consumers of events do not see that a placeholder moves, but that the other file gets new content.
fn event_of_replacement(moved: &mut Row) -> EventKind {
    match moved {
        Row::File(file) if file.is_placeholder() => {
            file.set_placeholder(None);
            EventKind::FileReplaced
        }
        _ => EventKind::FileMovedOver,
    }
}
