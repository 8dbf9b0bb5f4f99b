//! Translation between the paths of a client and those of the tree.
//!
//! Protocols work with paths of the tree, and derive one from another only through these functions: with folders, the
//! parent of a directory in the tree need not be the one that the client sees.

use std::borrow::Cow;

use filegrid_base::error::Error;
use filegrid_base::limits::PATH_MAX_BYTES;
use filegrid_common::registry::AccountView;
use filegrid_tree::{PathError, TreePath};

use super::UserFiles;
use crate::error_paths::PathMask;

pub(super) fn no_such_file() -> Error {
    Error::NotFound("there is no such file".to_owned())
}

impl UserFiles {
    /// Returns the folders and rights of the account; `None` if the scopes alone describe the rights.
    pub(crate) fn view(&self) -> Option<&AccountView> {
        self.0.grant.view().map(|view| &**view)
    }

    /// Returns the view if it has folders. Without any, a tree path is the root and the client's path.
    pub(crate) fn folders(&self) -> Option<&AccountView> {
        self.view().filter(|view| view.has_folders())
    }

    /// Returns the path in the tree for one that the client names from its root on.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`] if it is too long together with the root. A user with a long root could otherwise create
    /// files that users with a shorter one cannot name. [`Error::NotFound`] if a folder shows the entry elsewhere.
    pub fn path(&self, named: &TreePath) -> Result<TreePath, Error> {
        let path = self.join(self.root(), named)?;
        if path.text_bytes() > PATH_MAX_BYTES {
            return Err(Error::BadRequest(PathError::TooLong.to_string()));
        }
        Ok(path)
    }

    /// Works like [`UserFiles::path`] for the text of a path.
    ///
    /// # Errors
    ///
    /// Those of [`UserFiles::path`]; [`Error::BadRequest`] if the text is no path.
    pub fn parse_path(&self, text: &str) -> Result<TreePath, Error> {
        self.path(&TreePath::parse(text).map_err(|error| Error::BadRequest(error.to_string()))?)
    }

    /// Returns the path in the tree of what the client sees below a directory.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] if a folder shows the entry elsewhere.
    pub fn join(&self, directory: &TreePath, below: &TreePath) -> Result<TreePath, Error> {
        let Some(view) = self.folders() else {
            return Ok(directory.join(below));
        };
        let named = view.name_of(directory).map(|name| name.join(below));
        named
            .and_then(|named| view.locate(&named))
            .ok_or_else(no_such_file)
    }

    /// Returns the directory in which the client sees an entry.
    #[must_use]
    pub fn parent(&self, path: &TreePath) -> TreePath {
        parent_in(self.folders(), path)
    }

    /// Returns the name under which the client sees an entry; `None` for the root of the tree.
    #[must_use]
    pub fn name(&self, path: &TreePath) -> Option<String> {
        let named = self
            .folders()
            .and_then(|view| view.name_of(path))
            .filter(|named| !named.is_root());
        named.as_ref().unwrap_or(path).name().map(str::to_owned)
    }

    /// Works like [`UserFiles::shown`] for the text of a path.
    #[must_use]
    pub fn shown_text<'p>(&self, path: &'p str) -> Cow<'p, str> {
        if self.folders().is_some() {
            return self.shown(&TreePath::from_walk(path)).to_string().into();
        }
        let below = path.strip_prefix(self.root().as_str().trim_end_matches('/'));
        below.filter(|below| below.starts_with('/')).unwrap_or("/").into()
    }

    /// Returns a tree path as the client sees it, from its root on. A path out of sight becomes `/`.
    #[must_use]
    pub fn shown(&self, path: &TreePath) -> TreePath {
        self.path_below(self.root(), path).unwrap_or_default()
    }

    /// Returns the path from a directory to itself, or to an entry that the client sees in it.
    pub(crate) fn path_below(&self, directory: &TreePath, path: &TreePath) -> Option<TreePath> {
        match self.folders() {
            Some(view) => view.name_of(path)?.strip_prefix(&view.name_of(directory)?),
            None => path.strip_prefix(directory),
        }
    }

    /// Returns true for the root and the folders, which the client sees even while the tree lacks them.
    #[must_use]
    pub fn always_exists(&self, path: &TreePath) -> bool {
        path == self.root() || self.view().is_some_and(|view| view.is_standing(path))
    }

    /// Returns what removes the paths of the tree from errors.
    #[must_use]
    pub fn path_mask(&self) -> PathMask {
        PathMask::new(self.root(), self.0.grant.view())
    }
}

/// Returns the directory in which an account sees an entry. A root has its parent in the tree.
pub(crate) fn parent_in(view: Option<&AccountView>, path: &TreePath) -> TreePath {
    let seen = view.and_then(|view| view.locate(&view.name_of(path)?.parent()?));
    seen.or_else(|| path.parent()).unwrap_or_default()
}
