//! Missing directories above a new entry, which an account with `CreateParents` need not create first.

use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_store::ChangeSource;
use filegrid_tree::{Command, Row, TreeError, TreePath, lookup};

use crate::{CommitError, UserFiles};

impl UserFiles {
    /// Works like [`UserFiles::row`], but also returns `None` for a directory that an upload would create.
    ///
    /// Devices enter and list such a directory before their upload. That creates nothing, because other clients
    /// enter a name only to learn if it is a directory.
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::row`].
    pub fn row_of_directory(&self, path: &TreePath) -> Result<Option<Row>, Error> {
        match self.row(path) {
            Err(Error::NotFound(_))
                if self.creates_parents()
                    && self.check_inside(path).is_ok()
                    && self.missing_directories(path).is_ok() =>
            {
                Ok(None)
            }
            found => found,
        }
    }

    /// Returns true if the changes of the user create the missing directories above their entries.
    pub(crate) fn creates_parents(&self) -> bool {
        let Some(id) = self.account().filter(|_| self.has(Scope::FileCreate)) else {
            return false;
        };
        let registry = self.gate().registry().current();
        let account = registry.account(self.association(), id);
        // A link has its own rules for directories.
        self.grant().delegation().is_none() && account.is_some_and(|account| account.create_parents)
    }

    /// Returns the directories between the root or folder and `path` that do not exist, with `path` itself.
    ///
    /// Fails if a file is in the place of a directory, or the path exceeds the limits.
    pub(crate) fn missing_directories(&self, path: &TreePath) -> Result<Vec<TreePath>, Error> {
        let (view, mut missing, mut at) = (self.store().view(), Vec::new(), path.clone());
        let place = self.view().and_then(|view| view.place_of(path.as_str()));
        let top = place.map_or(self.root(), |place| &place.path);
        while at.depth() > top.depth() && !self.view().is_some_and(|view| view.is_standing(&at)) {
            match lookup(view.as_ref(), self.association(), &at)? {
                Some(Row::Dir(_)) => break,
                Some(Row::File(_)) => return Err(TreeError::NotDirectory(at.to_string()).into()),
                None => at.check_limits().map_err(TreeError::from)?,
            }
            let parent = at.parent().unwrap_or_default();
            missing.push(std::mem::replace(&mut at, parent));
        }
        Ok(missing)
    }

    /// Lets an authorized command create missing directories, or creates those of its destinations now.
    pub(crate) async fn create_parents(&self, command: &mut Command) -> Result<(), CommitError> {
        match command {
            Command::Publish { make_parents, .. }
            | Command::CreatePlaceholder { make_parents, .. }
            | Command::MakeDir {
                parents: make_parents,
                ..
            } => *make_parents = true,
            Command::MoveOver { from, to } => self.create_destination(from, to).await?,
            Command::Move { moves: pairs, .. } | Command::Copy { copies: pairs, .. } => {
                // In a list, an earlier pair may put a directory in the place of a missing one.
                if let [(from, to)] = pairs.as_slice() {
                    self.create_destination(from, to).await?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Creates the missing folders into which an authorized command moves or copies, and adapts its quota.
    pub(crate) async fn prepare_folders(
        &self,
        command: &Command,
        source: &mut ChangeSource,
    ) -> Result<(), CommitError> {
        let (pairs, created): (Vec<_>, Vec<_>) = match command {
            Command::Move { moves: pairs, .. } | Command::Copy { copies: pairs, .. } => {
                pairs.iter().map(|(from, to)| ((from, to), to)).unzip()
            }
            Command::MoveOver { from, to } => (vec![(from, to)], vec![to]),
            Command::Publish { files, .. } => (Vec::new(), files.iter().map(|file| &file.path).collect()),
            Command::MakeDir { path, .. } | Command::CreatePlaceholder { path, .. } => {
                (Vec::new(), vec![path])
            }
            _ => return Ok(()),
        };
        self.drop_quota_outside_root(source, created);
        for (from, to) in pairs.into_iter().filter(|(_, to)| self.is_in_root(to)) {
            self.pace().await?;
            let parent = to.parent().unwrap_or_default();
            if self.row(&parent)?.is_none() && !self.is_free(from)? {
                self.create_directory(parent).await?;
            }
        }
        Ok(())
    }

    /// Creates the directory of the new path of an entry, unless the move or copy would fail anyway.
    async fn create_destination(&self, from: &TreePath, to: &TreePath) -> Result<(), CommitError> {
        let parent = to.parent().unwrap_or_default();
        if to.starts_with(from) || self.is_free(from)? || !self.is_free(&parent)? {
            return Ok(());
        }
        self.create_directory(parent).await
    }

    async fn create_directory(&self, path: TreePath) -> Result<(), CommitError> {
        let mut source = self.source();
        self.drop_quota_outside_root(&mut source, [&path]);
        let command = Command::MakeDir {
            path,
            parents: true,
            existing_ok: true,
        };
        let (store, association) = (self.store(), self.association());
        store
            .commit(association, source, command, Vec::new(), Vec::new())
            .await?;
        Ok(())
    }

    /// Names the missing `parent` of a new directory in an error that names the root or a path above it.
    ///
    /// A root has no row before its first upload, but exists for its user.
    pub(crate) fn name_missing_parent(&self, error: CommitError, parent: Option<TreePath>) -> CommitError {
        match (error, parent) {
            (CommitError::Tree(TreeError::NotFound(missing)), Some(parent))
                if self.root().starts_with(&TreePath::from_walk(&missing)) =>
            {
                CommitError::Tree(TreeError::NotFound(parent.to_string()))
            }
            (error, _) => error,
        }
    }
}
