//! Listings of directories in slices, so that a large one delays no other client.

use std::ops::ControlFlow;
use std::rc::Rc;

use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_store::kv::Moment;
use filegrid_tree::{DirId, Row, RowRef, TreeError, TreePath, View, keys, list_dir, list_dir_back, walk};

use crate::{Pattern, UserFiles};

/// Files of a user as they are at one moment.
#[derive(Clone)]
pub struct Snapshot {
    files: UserFiles,
    view: Rc<dyn View + Send>,
}

/// A walk over the entries of one directory, in the order of their names.
pub struct DirWalk {
    files: UserFiles,
    /// `None` if each step reads the present entries.
    view: Option<Rc<dyn View + Send>>,
    /// `None` for a root without a row.
    directory: Option<DirId>,
    is_at_end: bool,
    pattern: Option<Pattern>,
    is_descending: bool,
    /// Name of the last entry that was looked at.
    after: Option<String>,
}

/// A walk over all entries below a directory, each directory before its contents.
pub struct TreeWalk {
    snapshot: Snapshot,
    top: TreePath,
    /// Path of the last entry that was looked at.
    after: Option<TreePath>,
    is_at_end: bool,
}

/// Time slice that begins with its first row. Otherwise a slow seek would leave one row for each step.
struct RowSlice(Option<Slice>);

impl RowSlice {
    async fn begin(files: &UserFiles) -> Self {
        Slice::begin(Party::Association(files.association())).await;
        Self(None)
    }

    fn is_over(&mut self) -> bool {
        self.0.get_or_insert_with(Slice::first).is_over()
    }
}

impl UserFiles {
    /// Returns the present moment for [`UserFiles::is_unchanged`]; `None` while rows are being changed.
    #[must_use]
    pub fn moment(&self) -> Option<Moment> {
        self.store().row_changes().now()
    }

    /// Returns true if no entry of a directory has changed since a moment.
    #[must_use]
    pub fn is_unchanged(&self, directory: DirId, since: Moment) -> bool {
        let changes = self.store().row_changes();
        changes.are_unchanged(&[changes.entries_of(directory)], since)
    }

    /// Returns the files as they are now.
    ///
    /// A snapshot keeps old rows on the disk, so only a request may hold one.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        Snapshot {
            files: self.clone(),
            view: self.store().view().into(),
        }
    }

    /// Starts a walk over the entries that the user sees and that match the pattern, or over all.
    ///
    /// `directory` is `None` for a root that has no row yet: the walk ends at once.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`] if the user may not list. A write-only account lists its own uploads.
    pub fn walk(&self, directory: Option<DirId>, pattern: Option<Pattern>) -> Result<DirWalk, Error> {
        if !self.is_write_only() {
            self.require(Scope::FileList)?;
        }
        Ok(DirWalk {
            files: self.clone(),
            view: None,
            directory,
            is_at_end: directory.is_none(),
            pattern,
            is_descending: false,
            after: None,
        })
    }
}

impl Snapshot {
    /// Works like [`UserFiles::row`].
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::row`].
    pub fn row(&self, path: &TreePath) -> Result<Option<Row>, Error> {
        self.files.row_in(self.view.as_ref(), path)
    }

    /// Works like [`UserFiles::walk`].
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::walk`].
    pub fn walk(&self, directory: Option<DirId>, pattern: Option<Pattern>) -> Result<DirWalk, Error> {
        let view = Some(Rc::clone(&self.view));
        Ok(DirWalk {
            view,
            ..self.files.walk(directory, pattern)?
        })
    }

    /// Starts a walk over everything below a path. The walk of a write-only account ends at once.
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::walk`].
    pub fn walk_below(&self, top: &TreePath) -> Result<TreeWalk, Error> {
        let is_at_end = self.files.is_write_only();
        if !is_at_end {
            self.files.require(Scope::FileList)?;
        }
        self.files.check_inside(top)?;
        Ok(TreeWalk {
            snapshot: self.clone(),
            top: top.clone(),
            after: None,
            is_at_end,
        })
    }
}

impl TreeWalk {
    /// Begins the walk after a path, which need not exist.
    #[must_use]
    pub fn after(self, path: TreePath) -> Self {
        Self {
            after: Some(path),
            ..self
        }
    }

    /// Returns true after the last entry.
    #[must_use]
    pub fn is_at_end(&self) -> bool {
        self.is_at_end
    }

    /// Works like [`DirWalk::step`], but passes paths in the tree.
    ///
    /// # Errors
    ///
    /// As for [`DirWalk::step`].
    pub async fn step(
        &mut self,
        visit: &mut dyn FnMut(&str, RowRef<'_>) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        if self.is_at_end {
            return Ok(());
        }
        let Snapshot { files, view } = &self.snapshot;
        let mut slice = RowSlice::begin(files).await;
        files.check_current()?;
        let mut last = None;
        walk(
            view.as_ref(),
            files.association(),
            &self.top,
            self.after.as_ref(),
            &mut |path, row| {
                if path == self.top.as_str() || (visit(path, row).is_continue() && !slice.is_over()) {
                    return ControlFlow::Continue(());
                }
                last = Some(TreePath::from_walk(path));
                ControlFlow::Break(())
            },
        )?;
        (self.is_at_end, self.after) = (last.is_none(), last);
        Ok(())
    }
}

impl DirWalk {
    /// Passes the entries with some names to `visit`, instead of walking over all.
    ///
    /// # Errors
    ///
    /// As for [`DirWalk::step`].
    pub async fn visit_names(
        &self,
        mut names: Vec<String>,
        visit: &mut dyn FnMut(&str, RowRef<'_>),
    ) -> Result<(), Error> {
        let Some(directory) = self.directory else {
            return Ok(());
        };
        // Lookups in the order of the tree share more of its memory.
        names.sort_unstable();
        let view = self.view();
        for name in &names {
            self.files.pace().await?;
            let mut visited = Ok(());
            let found = view.get(&keys::row(directory, name), &mut |bytes| {
                visited = RowRef::new(bytes).map(|row| {
                    if self.files.lists(&row) {
                        visit(name, row);
                    }
                });
            });
            found.map_err(TreeError::from)?;
            visited?;
        }
        Ok(())
    }

    fn view(&self) -> Rc<dyn View + Send> {
        self.view
            .clone()
            .unwrap_or_else(|| self.files.store().view().into())
    }

    /// Reverses the order if `is_descending` is true.
    #[must_use]
    pub fn descending(self, is_descending: bool) -> Self {
        Self {
            is_descending,
            ..self
        }
    }

    /// Begins the walk after a name.
    #[must_use]
    pub fn after(self, name: String) -> Self {
        Self {
            after: Some(name),
            ..self
        }
    }

    /// Returns true after the last entry.
    #[must_use]
    pub fn is_at_end(&self) -> bool {
        self.is_at_end
    }

    /// Passes the next matching entries to `visit`, until it breaks or the time slice ends.
    ///
    /// Each slice waits for its turn among the other clients of the shard.
    ///
    /// # Errors
    ///
    /// Those of [`UserFiles::check_current`], or rows cannot be read.
    pub async fn step(
        &mut self,
        visit: &mut dyn FnMut(&str, RowRef<'_>) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let Some(directory) = self.directory.filter(|_| !self.is_at_end) else {
            return Ok(());
        };
        let mut slice = RowSlice::begin(&self.files).await;
        self.files.check_current()?;
        let view = self.view();
        let view = view.as_ref();
        let mut last = None;
        let each = &mut |name: &str, row: RowRef<'_>| {
            let is_match = self.pattern.as_ref().is_none_or(|pattern| pattern.matches(name));
            let flow = if is_match && self.files.lists(&row) {
                visit(name, row)
            } else {
                ControlFlow::Continue(())
            };
            if flow.is_continue() && !slice.is_over() {
                return ControlFlow::Continue(());
            }
            last = Some(name.to_owned());
            ControlFlow::Break(())
        };
        if self.is_descending {
            list_dir_back(view, directory, None, self.after.as_deref(), each)?;
        } else {
            list_dir(view, directory, self.after.as_deref(), each)?;
        }
        (self.is_at_end, self.after) = (last.is_none(), last);
        Ok(())
    }
}
