//! Listings of directories in slices, so that a large one delays no other client.

use std::ops::{ControlFlow, Range};
use std::rc::Rc;

use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_common::registry::{Right, Rights};
use filegrid_store::kv::Moment;
use filegrid_tree::{
    DirId, Row, RowRef, TreeError, TreePath, View, ViewError, Visit, keys, list_dir, list_dir_back, walk,
};

use crate::view_walk::{ReplacedNames, ViewWalk};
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
    /// `None` for a root without a row, or if the user sees none of the stored entries.
    directory: Option<DirId>,
    /// False if the user sees only its own uploads and its folders.
    lists_all: bool,
    replaced: ReplacedNames,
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
    /// Path of the last entry that was looked at, as the user sees it.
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

/// View whose scans read only the entries of a directory whose names have a prefix.
struct PrefixView<'v> {
    view: &'v dyn View,
    keys: Range<Vec<u8>>,
}

impl<'v> PrefixView<'v> {
    fn new(view: &'v dyn View, directory: DirId, prefix: &str) -> Self {
        let start = keys::row(directory, prefix);
        // Names are UTF-8, which never contains the byte 0xff.
        let end = [start.as_slice(), &[0xff]].concat();
        Self {
            view,
            keys: start..end,
        }
    }

    /// Returns the part of a range that has the prefix, if there is one.
    fn narrow<'k>(&'k self, from: &'k [u8], to: &'k [u8]) -> Option<(&'k [u8], &'k [u8])> {
        let (from, to) = (
            from.max(self.keys.start.as_slice()),
            to.min(self.keys.end.as_slice()),
        );
        (from < to).then_some((from, to))
    }
}

impl View for PrefixView<'_> {
    fn get(&self, key: &[u8], with: &mut dyn FnMut(&[u8])) -> Result<bool, ViewError> {
        self.view.get(key, with)
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), ViewError> {
        self.narrow(from, to)
            .map_or(Ok(()), |(from, to)| self.view.scan(from, to, visit))
    }

    fn scan_back(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), ViewError> {
        self.narrow(from, to)
            .map_or(Ok(()), |(from, to)| self.view.scan_back(from, to, visit))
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
    /// `directory` is the ID in the row of `path`; `None` for a root or folder that has no row yet.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`] if the user may not list. An account always lists its own uploads and its folders.
    pub fn walk(
        &self,
        path: &TreePath,
        directory: Option<DirId>,
        pattern: Option<Pattern>,
    ) -> Result<DirWalk, Error> {
        let lists_all = self.check_listing(path)?;
        let replaced = self
            .folders()
            .map(|view| ReplacedNames::read(self.store().view().as_ref(), self.association(), view, path));
        let replaced = replaced.transpose()?.unwrap_or_default();
        let directory = directory.filter(|_| lists_all || self.tracks_uploads());
        Ok(DirWalk {
            files: self.clone(),
            view: None,
            directory,
            is_at_end: directory.is_none() && replaced.is_empty(),
            lists_all,
            replaced,
            pattern,
            is_descending: false,
            after: None,
        })
    }

    /// Checks that the user may list a directory. Returns false if it sees only own uploads and folders.
    fn check_listing(&self, path: &TreePath) -> Result<bool, Error> {
        let Some(view) = self.view().filter(|_| !self.has_right(Right::List, path)) else {
            return self.require(Scope::FileList).map(|()| true);
        };
        // Clients list a directory before they upload to it, or to a folder below it.
        let leads_to_folder = view
            .replaced_names(path)
            .iter()
            .any(|(_, folder)| folder.is_some());
        let rights = view.rights_at(path.as_str());
        if rights.has(Right::Upload) || rights.has(Right::Mkdir) || leads_to_folder {
            return self.check_inside(path).map(|()| false);
        }
        self.require_right(Right::List, path).map(|()| true)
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
    pub fn walk(
        &self,
        path: &TreePath,
        directory: Option<DirId>,
        pattern: Option<Pattern>,
    ) -> Result<DirWalk, Error> {
        let view = Some(Rc::clone(&self.view));
        Ok(DirWalk {
            view,
            ..self.files.walk(path, directory, pattern)?
        })
    }

    /// Starts a walk over everything below a path. Where the user may not list, it has only the folders.
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::walk`].
    pub fn walk_below(&self, top: &TreePath) -> Result<TreeWalk, Error> {
        self.files.check_listing(top)?;
        self.files.check_inside(top)?;
        Ok(TreeWalk {
            snapshot: self.clone(),
            top: top.clone(),
            after: None,
            is_at_end: false,
        })
    }
}

impl TreeWalk {
    /// Begins the walk after a path of the user, which need not exist.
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

    /// Passes the next paths to `visit` as the user sees them, until it breaks or the time slice ends.
    ///
    /// A step passes at least one path, unless the walk ends.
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
        let mut each = |shown: &str, row: RowRef<'_>| {
            if visit(shown, row).is_continue() && !slice.is_over() {
                return ControlFlow::Continue(());
            }
            last = Some(TreePath::from_walk(shown));
            ControlFlow::Break(())
        };
        let (rows, association) = (view.as_ref(), files.association());
        if let Some(view) = files.view() {
            let needed = Rights::of(&[Right::List]);
            let walk = ViewWalk {
                rows,
                association,
                view,
                needed,
            };
            // The visitor of a link has a root within the view of its creator.
            let [root, top] = [files.root(), &self.top].map(|path| view.name_of(path).unwrap_or_default());
            let (after, root_bytes) = (
                self.after.as_ref().map(|after| root.join(after)),
                root.as_str().trim_end_matches('/').len(),
            );
            if after.as_ref().is_none_or(|after| after.starts_with(&top)) {
                let _ = walk.run(&top, after.as_ref(), &mut |named, _, row| {
                    each(named.get(root_bytes..).unwrap_or_default(), row)
                })?;
            }
        } else {
            let after = self
                .after
                .as_ref()
                .map_or_else(|| self.top.clone(), |after| files.root().join(after));
            walk(rows, association, &self.top, Some(&after), &mut |path, row| {
                each(&files.shown_text(path), row)
            })?;
        }
        (self.is_at_end, self.after) = (last.is_none(), last);
        Ok(())
    }
}

impl DirWalk {
    /// Returns the directory if the walk has exactly its stored entries, and so suits every such user.
    #[must_use]
    pub fn whole_directory(&self) -> Option<DirId> {
        self.directory
            .filter(|_| self.lists_all && self.replaced.is_empty())
    }

    /// Passes the entries with some names of the [whole directory](Self::whole_directory) to `visit`.
    ///
    /// # Errors
    ///
    /// As for [`DirWalk::step`].
    pub async fn visit_names(
        &self,
        mut names: Vec<String>,
        visit: &mut dyn FnMut(&str, RowRef<'_>),
    ) -> Result<(), Error> {
        let Some(directory) = self.whole_directory() else {
            return Ok(());
        };
        // Lookups in the order of the tree share more of its memory.
        names.sort_unstable();
        let view = self.view();
        for name in &names {
            self.files.pace().await?;
            let mut visited = Ok(());
            let found = view.get(&keys::row(directory, name), &mut |bytes| {
                visited = RowRef::new(bytes).map(|row| visit(name, row));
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

    /// Passes the next matching entries to `visit`, until it breaks or the walk ends.
    ///
    /// This takes as many time slices as it needs, so it passes no entry only at the end of the walk.
    ///
    /// # Errors
    ///
    /// Those of [`UserFiles::check_current`], or rows cannot be read.
    pub async fn step(
        &mut self,
        visit: &mut dyn FnMut(&str, RowRef<'_>) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        while !self.is_at_end {
            let slice = RowSlice::begin(&self.files).await;
            if self.visit_slice(slice, visit)?.is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Passes entries to `visit` until it breaks or the time slice ends. Returns its last result.
    fn visit_slice(
        &mut self,
        mut slice: RowSlice,
        visit: &mut dyn FnMut(&str, RowRef<'_>) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, Error> {
        self.files.check_current()?;
        let view = self.view();
        let view: &dyn View = match (self.directory, &self.pattern) {
            (Some(directory), Some(pattern)) => &PrefixView::new(view.as_ref(), directory, pattern.prefix()),
            _ => view.as_ref(),
        };
        let (mut last, mut flow) = (None, ControlFlow::Continue(()));
        let each = &mut |name: &str, row: RowRef<'_>, is_folder: bool| {
            let is_match = self.pattern.as_ref().is_none_or(|pattern| pattern.matches(name));
            if is_match && (self.lists_all || is_folder || self.files.is_own(&row)) {
                flow = visit(name, row);
            }
            if flow.is_continue() && !slice.is_over() {
                return ControlFlow::Continue(());
            }
            last = Some(name.to_owned());
            ControlFlow::Break(())
        };
        let after = self.after.as_deref();
        let stored = &mut |name: &str, row: RowRef<'_>| each(name, row, false);
        match self.directory.filter(|_| self.replaced.is_empty()) {
            Some(directory) if self.is_descending => list_dir_back(view, directory, None, after, stored)?,
            Some(directory) => list_dir(view, directory, after, stored)?,
            None => self
                .replaced
                .list(view, self.directory, (after, self.is_descending), each)?,
        }
        (self.is_at_end, self.after) = (last.is_none(), last);
        Ok(flow)
    }
}
