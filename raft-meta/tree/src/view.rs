//! Read access to the rows of the tree.

use std::ops::ControlFlow;

use crate::{DirId, PathSize};

/// Error of the storage below the tree.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot read the tree: {0}")]
pub struct ViewError(pub String);

/// Callback for a key and its value, which returns `Break` to end the scan.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// A consistent, ordered set of rows.
pub trait View {
    /// Passes the value of a key to `with`. Returns false if the key does not exist.
    ///
    /// # Errors
    ///
    /// Returns an error if the rows cannot be read.
    fn get(&self, key: &[u8], with: &mut dyn FnMut(&[u8])) -> Result<bool, ViewError>;

    /// Passes keys and values from `from` up to but excluding `to` to `visit`, in order, until it breaks.
    ///
    /// # Errors
    ///
    /// Returns an error if the rows cannot be read.
    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), ViewError>;

    /// Works like [`View::scan`], but begins with the last key.
    ///
    /// By default this copies the whole range first. The views that serve listings to clients read backwards instead.
    ///
    /// # Errors
    ///
    /// Returns an error if the rows cannot be read.
    fn scan_back(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), ViewError> {
        let mut rows = Vec::new();
        self.scan(from, to, &mut |key, value| {
            rows.push((key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        })?;
        let _ = rows.iter().rev().try_for_each(|(key, value)| visit(key, value));
        Ok(())
    }

    /// Returns an upper bound of all paths below a directory, relative to it; `None` if the view has none.
    ///
    /// A move or copy reads the contents of a directory only if this bound does not fit below the new path.
    ///
    /// # Errors
    ///
    /// Returns an error if the rows cannot be read.
    fn path_bound(&self, _directory: DirId) -> Result<Option<PathSize>, ViewError> {
        Ok(None)
    }
}
