//! Files as one logged-in user sees and changes them. All protocols read rows and commit changes here.

use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::{OwnUploads, RegistryCache};
use filegrid_base::error::Error;
use filegrid_base::{metrics, uring};
use filegrid_store::{
    ChangeId, ChangeSource, InlineBlob, OpenFile, StagedBlob, Store, StoreError, UploadLink,
};
use filegrid_tree::{
    AssociationId, Command, DirId, Extent, FileRow, Origin, Precondition, Protocol, Row, TreeError, TreePath,
    lookup,
};

use super::dir_walk::DirWalk;
use super::kept_paths::check_movable;
use super::name_pattern::Pattern;
use super::quota::with_limits;
use crate::limits::{CHECKSUM_POLL_MS, CHECKSUM_TIMEOUT_MS};

/// Files of a user's association, with the user's root and rights.
///
/// Paths are those of the association's tree. The adapter of each protocol resolves what its clients send.
#[derive(Clone)]
pub struct UserFiles {
    /// The store of this shard.
    pub store: Store,
    /// UUID of the association.
    pub association: AssociationId,
    /// Directory that holds all that the user sees. It has no row before its first upload.
    pub root: TreePath,
    /// False for a read-only account.
    pub may_write: bool,
    /// Set for a write-only account: the uploads of its session, which are all the files that it sees.
    ///
    /// It creates files and renames these, and cannot read, replace or delete any.
    pub own_uploads: Option<Arc<OwnUploads>>,
    /// Protocol of the client.
    pub protocol: Protocol,
    /// Origin of the changes; `None` for a session that only reads.
    pub origin: Option<Arc<Origin>>,
    /// Link by which a visitor uploads with the rights of the user. A change counts as a use of it.
    pub link: Option<Box<UploadLink>>,
    /// Registry with the quotas of the user, which are read at each change.
    pub registry: Arc<RegistryCache>,
    /// ID of the account; `None` for an API user.
    pub account: Option<u64>,
}

impl UserFiles {
    /// Returns the row of an existing path; `None` for a root that has none yet.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`], or the tree cannot be read.
    pub fn row(&self, path: &TreePath) -> Result<Option<Row>, Error> {
        let found = lookup(self.store.view().as_ref(), self.association, path)?;
        let found = found.filter(|row| match (&self.own_uploads, row) {
            (Some(own), Row::File(file)) => own.has_file(file.version),
            _ => true,
        });
        if found.is_none() && *path != self.root {
            return Err(TreeError::NotFound(path.to_string()).into());
        }
        Ok(found)
    }

    /// Returns true if nothing is at a path, not even a file that the user does not see.
    ///
    /// # Errors
    ///
    /// The tree cannot be read.
    pub fn is_free(&self, path: &TreePath) -> Result<bool, Error> {
        let found = lookup(self.store.view().as_ref(), self.association, path)?;
        Ok(found.is_none() && *path != self.root)
    }

    /// Starts a walk over the entries of a directory that the user sees, see [`DirWalk::new`].
    #[must_use]
    pub fn walk(&self, directory: Option<DirId>, pattern: Option<Pattern>) -> DirWalk {
        DirWalk::new(self.association, directory, pattern).limited_to(self.own_uploads.clone())
    }

    /// Returns the row of a file.
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::row`]; [`Error::Conflict`] for a directory.
    pub fn file(&self, path: &TreePath) -> Result<FileRow, Error> {
        match self.row(path)? {
            Some(Row::File(row)) => Ok(row),
            _ => Err(TreeError::IsDirectory(path.to_string()).into()),
        }
    }

    /// Opens a file, to read it or to build new content on its extents.
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::file`]; [`Error::Forbidden`] for a write-only account.
    pub fn open(&self, path: &TreePath) -> Result<OpenFile, Error> {
        self.check_readable(path)?;
        Ok(self.store.open(self.association, path)?)
    }

    /// Opens a file only to read it, see [`Store::open_to_read`].
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::open`].
    pub fn open_to_read(&self, path: &TreePath) -> Result<OpenFile, Error> {
        self.check_readable(path)?;
        Ok(self.store.open_to_read(self.association, path)?)
    }

    fn check_readable(&self, path: &TreePath) -> Result<(), Error> {
        if self.own_uploads.is_some() {
            self.file(path)?;
            return Err(Error::Forbidden("this account cannot read files".to_owned()));
        }
        Ok(())
    }

    /// Returns the size and SHA-256 of a file.
    ///
    /// Waits some seconds for a checksum that is not computed yet, then returns `None`.
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::file`].
    pub async fn sha256(&self, path: &TreePath) -> Result<Option<(u64, [u8; 32])>, Error> {
        for _ in 0..=CHECKSUM_TIMEOUT_MS / CHECKSUM_POLL_MS {
            let row = self.file(path)?;
            if let Some(sha256) = row.sha256 {
                return Ok(Some((row.size, sha256)));
            }
            uring::sleep(Duration::from_millis(CHECKSUM_POLL_MS)).await;
        }
        Ok(None)
    }

    /// Checks that an upload may write to `path`, and returns the version of an existing file.
    ///
    /// The path must be that of a file, or a new name in an existing directory.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`] for a read-only account. Otherwise if `path` is a directory or the root, if its parent
    /// directory does not exist, or if a write-only account would replace a file.
    pub fn check_target(&self, path: &TreePath) -> Result<Option<u64>, Error> {
        self.check_writable()?;
        self.check_not_root(path)?;
        let view = self.store.view();
        match lookup(view.as_ref(), self.association, path)? {
            Some(Row::File(_)) if self.own_uploads.is_some() => {
                return Err(TreeError::Exists(path.to_string()).into());
            }
            Some(Row::File(row)) => return Ok(Some(row.version)),
            Some(Row::Dir(_)) => return Err(TreeError::IsDirectory(path.to_string()).into()),
            None => {}
        }
        let parent = path.parent().unwrap_or_default();
        match lookup(view.as_ref(), self.association, &parent)? {
            Some(Row::Dir(_)) => Ok(None),
            // The first upload creates the root.
            None if parent == self.root => Ok(None),
            Some(Row::File(_)) => Err(TreeError::NotDirectory(parent.to_string()).into()),
            None => Err(TreeError::NotFound(parent.to_string()).into()),
        }
    }

    /// Returns true if a path is directly below the root.
    ///
    /// A change there creates the root if it has no row yet.
    #[must_use]
    pub fn is_in_root(&self, path: &TreePath) -> bool {
        path.parent().unwrap_or_default() == self.root
    }

    /// Returns the command that creates a directory, and with it the root if that has no row yet.
    #[must_use]
    pub fn mkdir_command(&self, path: &TreePath, existing_ok: bool) -> Command {
        Command::MakeDir {
            path: path.clone(),
            parents: self.is_in_root(path),
            existing_ok,
        }
    }

    /// Commits a command of the user. Returns when the change is durable and visible.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`] if the account does not have the right, [`Error::Conflict`] if the command would replace,
    /// move or remove the root, or move a path that a retention rule keeps, otherwise those of [`Store::commit`].
    pub async fn change(&self, command: Command) -> Result<ChangeId, Error> {
        self.check_writable()?;
        let command = match &self.own_uploads {
            Some(_) => self.limit_to_uploads(command)?,
            None => command,
        };
        let executed = match &command {
            Command::IfVersion { command, .. } => command.as_ref(),
            command => command,
        };
        match executed {
            Command::Move { moves, .. } => {
                for (from, to) in moves {
                    self.check_not_root(from)?;
                    self.check_not_root(to)?;
                }
                self.check_movable(moves.iter().map(|(from, _)| from))?;
            }
            Command::Copy { copies, .. } => {
                copies.iter().try_for_each(|(_, to)| self.check_not_root(to))?;
            }
            Command::MoveOver { from, to } => {
                self.check_not_root(from)?;
                self.check_not_root(to)?;
                self.check_movable(std::iter::once(from))?;
            }
            Command::Remove { path, .. } => self.check_not_root(path)?,
            _ => {}
        }
        Ok(self.commit(command, Vec::new(), Vec::new()).await?)
    }

    /// Commits a command with the small blobs that it refers to.
    ///
    /// `inline_blobs` go into the log with the command, `staged` ones are in the log already.
    ///
    /// # Errors
    ///
    /// Those of [`Store::commit`].
    pub async fn commit(
        &self,
        mut command: Command,
        inline_blobs: Vec<InlineBlob>,
        staged: Vec<StagedBlob>,
    ) -> Result<ChangeId, StoreError> {
        let created = match &self.own_uploads {
            Some(_) => only_new_files(&mut command),
            None => Vec::new(),
        };
        let committed = self
            .store
            .commit(self.association, self.source(), command, inline_blobs, staged);
        let change = committed.await?;
        self.note_uploads(&created);
        // The REST API counts its changes itself: HTTP and HTTPS have different counters, but one protocol here.
        if !matches!(self.protocol, Protocol::Api | Protocol::Web) {
            metrics::mine().via(self.protocol.into()).changes.add(1);
        }
        Ok(change)
    }

    /// Returns the source of a change, with the limits that the user has at this moment.
    #[must_use]
    pub fn source(&self) -> ChangeSource {
        let source = ChangeSource {
            origin: self.origin.clone(),
            link: self.link.as_deref().cloned(),
            ..ChangeSource::from(self.protocol)
        };
        with_limits(source, &self.registry, self.association, self.account)
    }

    /// Checks that a path is not the root: its logins would have no files left.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] for the root, whether it has a row yet or not.
    pub fn check_not_root(&self, path: &TreePath) -> Result<(), Error> {
        if *path == self.root {
            let text = "the root directory of this login cannot be replaced, moved or deleted";
            return Err(Error::Conflict(text.to_owned()));
        }
        Ok(())
    }

    fn check_movable<'p>(&self, moved: impl Iterator<Item = &'p TreePath> + Clone) -> Result<(), Error> {
        check_movable(
            &self.registry.current(),
            || self.store.view(),
            self.association,
            moved,
        )
    }

    /// Returns a command as a write-only account may run it.
    fn limit_to_uploads(&self, command: Command) -> Result<Command, Error> {
        match command {
            Command::Publish { .. } | Command::MakeDir { .. } => Ok(command),
            Command::SetTime { ref path, .. } => self.file(path).map(|_| command),
            Command::Move { moves, .. } => {
                moves.iter().try_for_each(|(from, _)| self.file(from).map(drop))?;
                let replace = false;
                Ok(Command::Move { moves, replace })
            }
            _ => Err(Error::Forbidden(
                "this account can only upload new files, and rename them in the same session".to_owned(),
            )),
        }
    }

    /// Notes what a write-only account has created: it sees these entries until its session ends.
    pub(super) fn note_uploads(&self, created: &[CreatedEntry]) {
        let Some(own) = self.own_uploads.as_ref().filter(|_| !created.is_empty()) else {
            return;
        };
        let view = self.store.view();
        for entry in created {
            // Without its row the entry stays invisible, which harms nobody.
            match (
                lookup(view.as_ref(), self.association, &entry.path),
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

    fn check_writable(&self) -> Result<(), Error> {
        if self.may_write {
            return Ok(());
        }
        Err(Error::Forbidden("this account is read-only".to_owned()))
    }
}

/// Entry that a write-only account creates.
pub(super) struct CreatedEntry {
    pub(super) path: TreePath,
    /// Content of a file; `None` for a directory.
    pub(super) extents: Option<Vec<Extent>>,
}

/// Makes a command replace no file, and returns what it creates.
fn only_new_files(command: &mut Command) -> Vec<CreatedEntry> {
    match command {
        Command::Publish { files, .. } => files
            .iter_mut()
            .map(|file| {
                file.base = Precondition::Absent;
                CreatedEntry {
                    path: file.path.clone(),
                    extents: Some(file.content.extents.clone()),
                }
            })
            .collect(),
        Command::MakeDir { path, .. } => vec![CreatedEntry {
            path: path.clone(),
            extents: None,
        }],
        _ => Vec::new(),
    }
}
