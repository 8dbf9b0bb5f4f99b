//! Open directory, which returns its entries in pages.

use std::ops::ControlFlow;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_files::DirWalk;
use filegrid_files::list_format::{Attrs, long};
use filegrid_tree::RowRef;

use super::reply::Names;
use crate::limits::SFTP_NAMES_PAGE_BYTES;

/// An open directory.
///
/// Each page shows the current entries: a view held by a client would keep all old rows.
pub(super) struct DirHandle {
    walk: DirWalk,
    attrs: Attrs,
    /// Set until `.` and `..` are sent.
    is_new: bool,
}

impl DirHandle {
    pub(super) fn new(walk: DirWalk, attrs: Attrs) -> Self {
        Self {
            walk,
            attrs,
            is_new: true,
        }
    }

    pub(super) fn attrs(&self) -> Attrs {
        self.attrs
    }

    /// Returns the next page; `None` after the last name.
    pub(super) async fn page(&mut self, id: u32, writable: bool) -> Result<Option<Vec<u8>>, Error> {
        let (mut names, now_ms) = (Names::new(id), clock::now_ms());
        let mut add = |name: &str, attrs: &Attrs| {
            names.add(name, &long(name, attrs, writable, now_ms), attrs, writable)
        };
        if std::mem::take(&mut self.is_new) {
            add(".", &self.attrs);
            add("..", &self.attrs);
        }
        let visit = &mut |name: &str, row: RowRef<'_>| {
            if add(name, &Attrs::of_ref(&row)) < SFTP_NAMES_PAGE_BYTES {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        };
        self.walk.step(visit).await?;
        Ok(names.done())
    }
}
