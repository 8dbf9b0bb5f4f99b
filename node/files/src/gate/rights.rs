//! Rights of a user: its root, its scopes, and what a write-only account sees.

use filegrid_auth::{Scope, missing_scope};
use filegrid_base::error::Error;
use filegrid_base::limits::PATH_MAX_BYTES;
use filegrid_tree::{
    Command, Extent, FileRow, PathError, Precondition, Protocol, Row, RowRef, TreePath, lookup,
};

use super::{Grant, UserFiles};
use crate::kept_paths::check_movable;

/// Entry that a write-only account creates.
pub(crate) struct CreatedEntry {
    pub(crate) path: TreePath,
    /// Content of a file; `None` for a directory.
    pub(crate) extents: Option<Vec<Extent>>,
}

impl UserFiles {
    /// Returns the path in the tree for one that the client names from its root on.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`] if it is too long together with the root. A user with a long root could otherwise create
    /// files that users with a shorter one cannot name.
    pub fn path(&self, named: &TreePath) -> Result<TreePath, Error> {
        let path = self.root().join(named);
        if path.text_bytes() > PATH_MAX_BYTES {
            return Err(Error::BadRequest(PathError::TooLong.to_string()));
        }
        Ok(path)
    }

    /// Works like [`UserFiles::path`] for the text of a path.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`] if the text is no path, or too long.
    pub fn parse_path(&self, text: &str) -> Result<TreePath, Error> {
        self.path(&TreePath::parse(text).map_err(|error| Error::BadRequest(error.to_string()))?)
    }

    /// Works like [`UserFiles::shown`] for the text of a path.
    #[must_use]
    pub fn shown_text<'p>(&self, path: &'p str) -> &'p str {
        let below = path.strip_prefix(self.root().as_str().trim_end_matches('/'));
        below.filter(|below| below.starts_with('/')).unwrap_or("/")
    }

    /// Returns a path of the tree as the client sees it, from its root on.
    #[must_use]
    pub fn shown(&self, path: &TreePath) -> TreePath {
        path.strip_prefix(self.root()).unwrap_or_default()
    }

    /// Checks that the user has a scope at this moment. From then on its loss ends the request.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`], which names the scope, or those of [`UserFiles::check_current`].
    pub fn require(&self, scope: Scope) -> Result<(), Error> {
        self.require_any(&[scope])
    }

    /// Works like [`UserFiles::require`] for the first of some scopes that the user has.
    ///
    /// An empty list needs none.
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::require`], with the first scope.
    pub fn require_any(&self, scopes: &[Scope]) -> Result<(), Error> {
        self.check_current()?;
        let Some(first) = scopes.first() else {
            return Ok(());
        };
        if let Some(scope) = scopes.iter().find(|scope| self.has(**scope)) {
            self.0.used_scopes.set(self.0.used_scopes.get().with(*scope));
            return Ok(());
        }
        // People who log in to accounts know no scopes.
        Err(match self.0.grant {
            Grant::Session(_) if self.is_write_only() => {
                Error::Forbidden("this account cannot read files".to_owned())
            }
            Grant::Session(_) => Error::Forbidden("this account is read-only".to_owned()),
            Grant::Login(_) | Grant::Delegated(_) | Grant::Operator(_) => missing_scope(*first),
        })
    }

    /// Returns true if the user has a scope.
    #[must_use]
    pub fn has(&self, scope: Scope) -> bool {
        self.0.scopes.get().has(scope)
    }

    /// Returns false for a read-only user.
    #[must_use]
    pub fn may_write(&self) -> bool {
        self.has(Scope::FileCreate)
    }

    /// Returns true for an account that can only create files and rename these.
    #[must_use]
    pub fn is_write_only(&self) -> bool {
        self.0.own_uploads.is_some()
    }

    /// Checks that a path is not the root: its logins would have no files left.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] for the root, whether it has a row yet or not.
    pub fn check_not_root(&self, path: &TreePath) -> Result<(), Error> {
        if path == self.root() {
            let text = "the root directory of this login cannot be replaced, moved or deleted";
            return Err(Error::Conflict(text.to_owned()));
        }
        Ok(())
    }

    /// Checks that the grant is still valid, and reaches a path.
    pub(crate) fn check_inside(&self, path: &TreePath) -> Result<(), Error> {
        self.check_current()?;
        self.check_reach(path)
    }

    fn check_reach(&self, path: &TreePath) -> Result<(), Error> {
        let is_inside = match &self.0.grant {
            Grant::Delegated(delegation) => delegation.paths.iter().any(|granted| path.starts_with(granted)),
            Grant::Login(_) | Grant::Session(_) | Grant::Operator(_) => path.starts_with(self.root()),
        };
        if is_inside {
            return Ok(());
        }
        Err(Error::NotFound("there is no such file".to_owned()))
    }

    /// Returns true if the user sees a file that it has found by its path.
    pub(crate) fn sees(&self, row: &Row) -> bool {
        match (&self.0.own_uploads, row) {
            (Some(own), Row::File(file)) => own.has_file(file.version),
            _ => true,
        }
    }

    /// Returns true if a write-only account may fill a file: WebDAV clients create theirs empty.
    pub(crate) fn may_fill(&self, file: &FileRow) -> bool {
        let is_own = self
            .0
            .own_uploads
            .as_ref()
            .is_some_and(|own| own.has_file(file.version));
        is_own && file.size == 0 && self.client().protocol == Protocol::WebDav
    }

    /// Returns true if the listings of the user have an entry.
    pub(crate) fn lists(&self, row: &RowRef<'_>) -> bool {
        self.0.own_uploads.as_ref().is_none_or(|own| match row.version() {
            Some(version) => own.has_file(version),
            None => row
                .directory()
                .is_some_and(|directory| own.has_directory(directory)),
        })
    }

    /// Checks that the user may run a command, and narrows it to what the user may do.
    ///
    /// Returns the entries that a write-only account creates with it.
    pub(crate) fn authorize(&self, command: &mut Command) -> Result<Vec<CreatedEntry>, Error> {
        let created = if self.is_write_only() {
            self.limit_to_uploads(command)?
        } else {
            Vec::new()
        };
        self.check_command(command)?;
        Ok(created)
    }

    fn check_command(&self, command: &Command) -> Result<(), Error> {
        let below_root = |path| self.check_reach(path).and_then(|()| self.check_not_root(path));
        match command {
            Command::Publish { files, .. } => {
                self.require(Scope::FileCreate)?;
                files.iter().try_for_each(|file| self.check_reach(&file.path))
            }
            Command::MakeDir { path, .. }
            | Command::CreatePlaceholder { path, .. }
            | Command::SetTime { path, .. }
            | Command::SetProperties { path, .. } => {
                self.require(Scope::FileCreate)?;
                self.check_reach(path)
            }
            Command::Move { moves, .. } => self.check_moves(moves.iter().map(|(from, to)| (from, to))),
            Command::MoveOver { from, to } => self.check_moves(std::iter::once((from, to))),
            Command::Copy { copies, .. } => {
                self.require(Scope::FileCreate)?;
                self.require(Scope::FileRead)?;
                let mut copies = copies.iter();
                copies.try_for_each(|(from, to)| self.check_reach(from).and_then(|()| below_root(to)))
            }
            Command::Delete { paths, root } => {
                self.require(Scope::FileDelete)?;
                paths
                    .iter()
                    .chain([root])
                    .try_for_each(|path| self.check_reach(path))
            }
            Command::Remove { path, .. } => {
                self.require(Scope::FileDelete)?;
                below_root(path)
            }
            Command::Restore { to, .. } => {
                self.require(Scope::FileDelete)?;
                self.require(Scope::FileCreate)?;
                to.iter().try_for_each(below_root)
            }
            Command::PurgeBin { .. } => self.require(Scope::FileDelete),
            Command::EmptyBin if self.root().is_root() => self.require(Scope::FileDelete),
            _ => Err(Error::Internal(
                "cannot run a command of the server for a user".to_owned(),
            )),
        }
    }

    fn check_moves<'p>(
        &self,
        moves: impl Iterator<Item = (&'p TreePath, &'p TreePath)> + Clone,
    ) -> Result<(), Error> {
        // To rename an own upload is a part of uploading it.
        self.require(if self.is_write_only() {
            Scope::FileCreate
        } else {
            Scope::FileRename
        })?;
        for path in moves.clone().flat_map(<[_; 2]>::from) {
            self.check_reach(path)?;
            self.check_not_root(path)?;
        }
        let (registry, moved) = (self.gate().registry().current(), moves.map(|(from, _)| from));
        check_movable(&registry, || self.store().view(), self.association(), moved)
    }

    /// Makes a command of a write-only account replace no file, and returns what it creates.
    fn limit_to_uploads(&self, command: &mut Command) -> Result<Vec<CreatedEntry>, Error> {
        match command {
            Command::Publish { files, .. } => {
                let created = files.iter_mut().map(|file| {
                    let old = (self.client().protocol == Protocol::WebDav).then(|| self.file(&file.path));
                    let empty = old.and_then(Result::ok).filter(|row| self.may_fill(row));
                    file.base = empty.map_or(Precondition::Absent, |row| Precondition::Version(row.version));
                    CreatedEntry {
                        path: file.path.clone(),
                        extents: Some(file.content.extents.clone()),
                    }
                });
                return Ok(created.collect());
            }
            Command::MakeDir { path, .. } => {
                let path = path.clone();
                return Ok(vec![CreatedEntry { path, extents: None }]);
            }
            Command::CreatePlaceholder { path, .. } => {
                self.check_target(path)?;
                let (path, extents) = (path.clone(), Some(Vec::new()));
                return Ok(vec![CreatedEntry { path, extents }]);
            }
            Command::SetTime { path, .. } => drop(self.file(path)?),
            Command::SetProperties { path, .. } => match (self.row(path)?, &self.0.own_uploads) {
                (Some(Row::File(_)), _) => {}
                (Some(Row::Dir(row)), Some(own)) if own.has_directory(row.id) => {}
                _ => {
                    return Err(Error::Forbidden(
                        "this account can change only its own uploads".to_owned(),
                    ));
                }
            },
            Command::Move { moves, replace } => {
                moves.iter().try_for_each(|(from, _)| self.file(from).map(drop))?;
                *replace = false;
            }
            _ => {
                let text = "this account can only upload new files, and rename them in the same session";
                return Err(Error::Forbidden(text.to_owned()));
            }
        }
        Ok(Vec::new())
    }

    /// Notes what a write-only account has created: it sees these entries until its session ends.
    pub(crate) fn note_uploads(&self, created: &[CreatedEntry]) {
        let Some(own) = self.0.own_uploads.as_ref().filter(|_| !created.is_empty()) else {
            return;
        };
        let recent = &self.gate().shared().recent_uploads;
        recent.renew(self.grant(), self.client(), own);
        let view = self.store().view();
        for entry in created {
            // Without its row the entry stays invisible, which harms nobody.
            match (
                lookup(view.as_ref(), self.association(), &entry.path),
                &entry.extents,
            ) {
                // Another client may have replaced the file already.
                (Ok(Some(Row::File(row))), Some(extents)) if row.extents == *extents => {
                    own.add_file(row.version);
                }
                (Ok(Some(Row::Dir(row))), None) => own.add_directory(row.id),
                _ => {}
            }
        }
    }
}
