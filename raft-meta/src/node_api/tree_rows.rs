//! Rows of an association's tree with their paths, from which a node recovers entries that it has lost.

use std::ops::ControlFlow;

use bytes::Bytes;
use filegrid_tree::{AssociationId, TreeError, TreePath, View, walk};
use serde::{Deserialize, Serialize};

use super::RowsPage;
use crate::limits::{COMPARE_PAGE_MAX_BYTES, TREE_ROWS_PAGE_MAX_COUNT};

/// Request for the rows of an association's tree, in the order of a walk.
///
/// # Layout
///
/// JSON. The reply is a [`RowsPage`] with paths instead of names. The next page begins after its last path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeRowsRequest {
    /// AssociationKey.
    pub association: AssociationId,
    /// Last path of the previous page; `None` begins with the root.
    pub after: Option<String>,
    /// True leaves out files, except for the last row of a page.
    pub only_directories: bool,
}

impl TreeRowsRequest {
    /// Encodes the request.
    #[must_use]
    pub fn write(&self) -> Bytes {
        // The type always serialises to JSON, and an empty request would be rejected.
        serde_json::to_vec(self).unwrap_or_default().into()
    }

    /// Returns the next rows, limited to the size of a page.
    ///
    /// # Errors
    ///
    /// If rows cannot be read.
    pub fn page(&self, view: &dyn View) -> Result<RowsPage, TreeError> {
        let after = self.after.as_deref().map(TreePath::from_walk);
        let association = self.association;
        let mut page = RowsPage::default();
        let (mut bytes, mut visited, mut unreadable) = (0, 0, None);
        walk(
            view,
            association,
            &TreePath::root(),
            after.as_ref(),
            &mut |path, row| {
                visited += 1;
                page.more = bytes >= COMPARE_PAGE_MAX_BYTES || visited >= TREE_ROWS_PAGE_MAX_COUNT;
                if !self.only_directories || row.is_dir() || page.more {
                    match row.to_row() {
                        Ok(row) => {
                            let row = row.encode();
                            bytes += path.len() + row.len();
                            page.rows.push((path.to_owned(), row));
                        }
                        Err(error) => unreadable = Some(error),
                    }
                }
                if page.more || unreadable.is_some() {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            },
        )?;
        unreadable.map_or(Ok(page), Err)
    }
}
