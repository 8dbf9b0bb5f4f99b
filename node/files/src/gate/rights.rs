//! Rights of a user: its scopes, the paths that it reaches, and its rights at each of them.

use filegrid_auth::{Scope, missing_scope};
use filegrid_base::error::Error;
use filegrid_common::registry::{Right, Rights};
use filegrid_tree::{Command, Condition, TreePath};

use super::paths::no_such_file;
use super::{Grant, OwnChange, UserFiles};
use crate::kept_paths::check_movable;

impl UserFiles {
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
            Grant::Session(_) if *first == Scope::FileRead => {
                Error::Forbidden("this account cannot read files".to_owned())
            }
            Grant::Session(_) if self.may_write() || *first == Scope::FileList => {
                Error::Forbidden(format!("{MISSING_RIGHT} to do this"))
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
        self.0.scopes.get().allow_changes()
    }

    /// Returns the rights that the user has at a path of the tree.
    ///
    /// Every decision about a folder or one of the seven rights goes through this function.
    pub(crate) fn rights_at(&self, path: &TreePath) -> Rights {
        let of_scopes = Rights::of_scopes(self.0.scopes.get());
        self.view()
            .map_or(of_scopes, |view| view.rights_at(path.as_str()).and(of_scopes))
    }

    /// Returns true if the user has a right at a path of the tree.
    #[must_use]
    pub fn has_right(&self, right: Right, path: &TreePath) -> bool {
        self.has(right.scope()) && (self.view().is_none() || self.rights_at(path).has(right))
    }

    /// Checks that the user reaches a path, and has a right there.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`], which names the scope or the right; [`Error::NotFound`]; those of [`UserFiles::require`].
    pub fn require_right(&self, right: Right, path: &TreePath) -> Result<(), Error> {
        self.require(right.scope())?;
        self.check_reach(path)?;
        if self.has_right(right, path) {
            return Ok(());
        }
        Err(missing_right(right))
    }

    /// Works like [`UserFiles::require`] at the start of an operation, unless its entries decide.
    ///
    /// It does for an account with partial rights, which may list and finish its own uploads without the scope.
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::require`].
    pub fn require_upfront(&self, scope: Scope) -> Result<(), Error> {
        // A token that can only set a password or a second factor has no scope at all.
        let has_any = || Rights::of_scopes(self.0.scopes.get()) != Rights::NONE;
        if self.view().is_some() && self.0.grant.delegation().is_none() && has_any() {
            return self.check_current();
        }
        self.require(scope)
    }

    /// Checks that a path is neither the root nor a folder, and has no folder below it.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] for the root, whether it has a row yet or not; [`Error::Forbidden`] for the others.
    pub fn check_not_root(&self, path: &TreePath) -> Result<(), Error> {
        if path == self.root() {
            let text = "the root directory of this login cannot be replaced, moved or deleted";
            return Err(Error::Conflict(text.to_owned()));
        }
        self.check_no_folder(path)
    }

    /// Checks that removing or replacing a path touches no folder, and so no entry with other rights.
    pub(crate) fn check_no_folder(&self, path: &TreePath) -> Result<(), Error> {
        match self.folders() {
            Some(view) if view.is_standing(path) || !view.is_uniform(path.as_str()) => {
                let text =
                    "a folder of this account, or a directory with one, cannot be replaced, moved or deleted";
                Err(Error::Forbidden(text.to_owned()))
            }
            _ => Ok(()),
        }
    }

    /// Checks that the grant is still valid, and reaches a path.
    pub(crate) fn check_inside(&self, path: &TreePath) -> Result<(), Error> {
        self.check_current()?;
        self.check_reach(path)
    }

    pub(crate) fn check_reach(&self, path: &TreePath) -> Result<(), Error> {
        let contains = |directory: &TreePath| match self.folders() {
            Some(_) => self.path_below(directory, path).is_some(),
            None => path.starts_with(directory),
        };
        let is_inside = match &self.0.grant {
            Grant::Delegated(delegation) => delegation.paths.iter().any(contains),
            Grant::Login(_) | Grant::Session(_) | Grant::Operator(_) => contains(self.root()),
        };
        is_inside.then_some(()).ok_or_else(no_such_file)
    }

    /// Checks that the user may run a command, and narrows it to what the user may do.
    ///
    /// Returns the effects on the uploads that count as the account's own.
    pub(crate) fn authorize(
        &self,
        command: &mut Command,
        conditions: &mut Vec<Condition>,
    ) -> Result<Vec<OwnChange>, Error> {
        self.check_command(command)?;
        if self.view().is_none() {
            return Ok(Vec::new());
        }
        self.narrow(command, conditions)
    }

    /// Checks scopes and reach.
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
                self.require_upfront(Scope::FileDelete)?;
                paths
                    .iter()
                    .chain([root])
                    .try_for_each(|path| self.check_reach(path))
            }
            Command::Remove { path, .. } => {
                self.require_upfront(Scope::FileDelete)?;
                below_root(path)
            }
            Command::Restore { to, .. } => {
                self.require(Scope::FileDelete)?;
                self.require(Scope::FileCreate)?;
                to.iter().try_for_each(below_root)
            }
            Command::PurgeBin { .. } => self.require(Scope::FileDelete),
            Command::EmptyBin if self.root().is_root() && self.view().is_none() => {
                self.require(Scope::FileDelete)
            }
            _ => Err(Error::Internal(
                "cannot run a command of the server for a user".to_owned(),
            )),
        }
    }

    fn check_moves<'p>(
        &self,
        moves: impl Iterator<Item = (&'p TreePath, &'p TreePath)> + Clone,
    ) -> Result<(), Error> {
        self.require_upfront(Scope::FileRename)?;
        for path in moves.clone().flat_map(<[_; 2]>::from) {
            self.check_reach(path)?;
            self.check_not_root(path)?;
        }
        let (registry, moved) = (self.gate().registry().current(), moves.map(|(from, _)| from));
        check_movable(&registry, || self.store().view(), self.association(), moved)
    }
}

/// Beginning of each refusal for lack of a right. The history receives only the text of a failure.
pub(super) const MISSING_RIGHT: &str = "this account lacks the right";

pub(super) fn missing_right(right: Right) -> Error {
    Error::Forbidden(format!("{MISSING_RIGHT} {} in this directory", right.name()))
}
