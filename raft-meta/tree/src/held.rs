//! Versions that were replaced at their paths while a flow still owed them.
//!
//! The change that replaces a file asks for the [`Claim`] on it, so no crash can come between the two. Held versions
//! are in a directory in [`ROOTS`] beside the bin. They count for the quota and move with their association like any
//! file, but no path leads to them, and only [`Command::Release`](crate::Command::Release) removes them.
//!
//! The bin would not do, because people and quotas empty it.
//!
//! # Layout
//!
//! The owner chooses the name of an entry. Its row has the former path in a [`Deletion`](crate::Deletion).

use std::ops::ControlFlow;

use crate::walk::read_row;
use crate::{
    Actor, AssociationId, DirId, FileRow, ROOTS, Row, Spare, Stamp, TreeError, TreePath, View, list_dir,
    root_name,
};

/// Way in which a version leaves its path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leaving {
    /// Other content replaces it.
    Replaced,
    /// A longer version replaces it, which contains all its bytes.
    Continued,
    /// It is deleted.
    Deleted,
}

/// A version that a change takes from its path.
#[derive(Debug, Clone, Copy)]
pub struct LeavingFile<'a> {
    /// Its path.
    pub path: &'a TreePath,
    /// Its row.
    pub row: &'a FileRow,
    /// What happens to it.
    pub way: Leaving,
    /// Stamp of the change.
    pub stamp: Stamp<'a>,
}

impl LeavingFile<'_> {
    /// Returns true if the file is deleted, although somebody may still wait for it.
    ///
    /// Flows delete the sources that they have finished with, and the server those of a deleted association.
    #[must_use]
    pub fn is_deleted_early(&self) -> bool {
        self.way == Leaving::Deleted && !matches!(self.stamp.origin.actor, Actor::Flow(_) | Actor::System)
    }
}

/// Places at which a replaced version must stay, and the mark of a deleted one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Claim {
    /// Names under which it is held, one for each owner.
    pub held_as: Vec<String>,
    /// Its kind in the bin, if it goes there although the bin keeps no replaced files.
    pub spare: Option<Spare>,
    /// True if it is deleted while a flow owes it.
    pub is_withdrawn: bool,
}

/// Place of a held version after its release.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HeldFate {
    /// None.
    Removed,
    /// The bin, like a deleted file.
    Bin,
    /// A path without an entry. Missing directories are created.
    Path(TreePath),
    /// Another name among the held versions.
    Held(String),
}

/// A version that is held outside the tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldVersion {
    /// Name that its owner has chosen.
    pub name: String,
    /// Path that it had.
    pub path: TreePath,
    /// Its row.
    pub row: FileRow,
}

/// Returns the name in [`ROOTS`] of the directory with an association's held versions.
#[must_use]
pub fn held_name(association: AssociationId) -> String {
    root_name(association) + ".held"
}

impl HeldVersion {
    fn new(name: &str, row: Row) -> Option<Self> {
        let (name, path) = (name.to_owned(), TreePath::from_walk(&row.deletion()?.path));
        let Row::File(row) = row else { return None };
        Some(Self { name, path, row })
    }

    /// Returns the directory of the held versions; `None` if the association has never had one.
    ///
    /// # Errors
    ///
    /// Returns an error if rows cannot be read.
    pub fn directory(view: &dyn View, association: AssociationId) -> Result<Option<DirId>, TreeError> {
        Ok(match read_row(view, ROOTS, &held_name(association))? {
            Some(Row::Dir(row)) => Some(row.id),
            Some(Row::File(_)) | None => None,
        })
    }

    /// Returns the version with a name.
    ///
    /// # Errors
    ///
    /// Returns an error if rows cannot be read.
    pub fn find(view: &dyn View, association: AssociationId, name: &str) -> Result<Option<Self>, TreeError> {
        let Some(directory) = Self::directory(view, association)? else {
            return Ok(None);
        };
        Ok(read_row(view, directory, name)?.and_then(|row| Self::new(name, row)))
    }

    /// Returns at most `max` versions whose names have a prefix and follow `after`, sorted by name.
    ///
    /// # Errors
    ///
    /// Returns an error if rows cannot be read.
    pub fn list(
        view: &dyn View,
        association: AssociationId,
        (prefix, after): (&str, &str),
        max: usize,
    ) -> Result<Vec<Self>, TreeError> {
        let mut found = Vec::new();
        if let Some(directory) = Self::directory(view, association)? {
            list_dir(view, directory, Some(prefix.max(after)), &mut |name, row| {
                if found.len() == max || !name.starts_with(prefix) {
                    return ControlFlow::Break(());
                }
                found.extend(row.to_row().map(|row| Self::new(name, row)).transpose());
                ControlFlow::Continue(())
            })?;
        }
        found.into_iter().collect()
    }
}
