//! Resolves [`Command::Remove`](crate::Command::Remove).

use std::ops::ControlFlow;

use super::Resolver;
use super::delete::deletion_event;
use super::lookup::LIST_STEPS;
use crate::{DirId, EventKind, Op, RemoveKind, Row, TreeError, TreePath, list_dir};

impl Resolver<'_> {
    pub(super) fn remove(&mut self, path: &TreePath, what: RemoveKind) -> Result<(), TreeError> {
        let Some((directory, name)) = self.parent(path, false)? else {
            // The root cannot be removed.
            return Err(TreeError::NotEmpty(path.to_string()));
        };
        match (self.row(directory, name)?, what) {
            (None, _) => Err(TreeError::NotFound(path.to_string())),
            (Some(Row::Dir(_)), RemoveKind::File | RemoveKind::FileVersion(_)) => {
                Err(TreeError::IsDirectory(path.to_string()))
            }
            (Some(Row::File(_)), RemoveKind::EmptyDirectory) => {
                Err(TreeError::NotDirectory(path.to_string()))
            }
            (Some(Row::File(file)), RemoveKind::FileVersion(version)) if file.version != version => {
                Err(TreeError::Stale(path.to_string()))
            }
            (Some(Row::File(file)), RemoveKind::File | RemoveKind::FileVersion(_)) => {
                let event = deletion_event(&file);
                self.discard((directory, name), Row::File(file), path, event)
            }
            (Some(Row::Dir(row)), RemoveKind::EmptyDirectory) => {
                if !self.is_empty(row.id)? {
                    return Err(TreeError::NotEmpty(path.to_string()));
                }
                // Clients delete a directory file by file. In the bin, the empty rest would only hide the files.
                let detach = Op::removal(directory, name, &Row::Dir(row));
                self.push(detach, Some(EventKind::DirectoryDeleted));
                Ok(())
            }
        }
    }

    /// Returns true if a directory had no entries before the command.
    pub(super) fn is_empty(&self, directory: DirId) -> Result<bool, TreeError> {
        self.spend(LIST_STEPS)?;
        let mut is_empty = true;
        list_dir(self.view, directory, None, &mut |_, _| {
            is_empty = false;
            ControlFlow::Break(())
        })?;
        Ok(is_empty)
    }
}
