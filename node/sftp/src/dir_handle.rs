//! Open directory, which returns its entries in pages.

use std::ops::ControlFlow;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_files::DirWalk;
use filegrid_files::list_format::{ListingEntry, long};
use filegrid_store::Store;
use filegrid_tree::RowRef;

use super::attributes::Attrs;
use super::reply::Names;
use crate::limits::SFTP_NAMES_PAGE_BYTES;

/// An open directory.
///
/// Each page shows the current entries: a view held by a client would keep all old rows.
pub(super) struct DirHandle {
    store: Store,
    walk: DirWalk,
    attrs: Attrs,
    /// Set until `.` and `..` are sent.
    is_new: bool,
}

impl DirHandle {
    pub(super) fn new(store: Store, walk: DirWalk, attrs: Attrs) -> Self {
        Self {
            store,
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
        let mut page = Page {
            names: Names::new(id),
            writable,
            now_ms: clock::now_ms(),
        };
        if std::mem::take(&mut self.is_new) {
            page.add(".", &self.attrs);
            page.add("..", &self.attrs);
        }
        let add = &mut |name: &str, row: RowRef<'_>| {
            if page.add(name, &Attrs::of_ref(&row)) < SFTP_NAMES_PAGE_BYTES {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        };
        let view = self.store.view();
        self.walk.step(view.as_ref(), add).await?;
        Ok(page.names.done())
    }
}

struct Page {
    names: Names,
    writable: bool,
    now_ms: i64,
}

impl Page {
    fn add(&mut self, name: &str, attrs: &Attrs) -> usize {
        let entry = ListingEntry {
            name,
            directory: attrs.directory,
            size: attrs.size,
            modified: attrs.mtime,
            created: attrs.mtime,
        };
        let long = long(&entry, self.writable, self.now_ms);
        self.names.add(name, &long, attrs, self.writable)
    }
}
