//! Reads and changes of a user. Each checks the rights that the user has at that moment.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_base::{metrics, uring};
use filegrid_common::registry::Right;
use filegrid_store::{ChangeId, ChangeSource, InlineBlob, OpenFile, StagedBlob, StoreError};
use filegrid_tree::{Command, Condition, FileRow, Origin, Protocol, Row, TreeError, TreePath, View, lookup};
use futures::future::{Either, select};

use crate::limits::{CHECKSUM_POLL_MS, CHECKSUM_TIMEOUT_MS, FETCHED_CHECKSUM_TIMEOUT_MS};
use crate::quota::with_limits;
use crate::{Download, Grant, PathHold, UserFiles};

/// Reason why a change was not committed.
#[derive(Debug, thiserror::Error)]
pub enum CommitError {
    /// The tree has refused the command. Protocols tell a taken name from a changed file by this.
    #[error(transparent)]
    Tree(TreeError),
    /// Any other reason.
    #[error(transparent)]
    Other(#[from] Error),
}

impl From<StoreError> for CommitError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Tree(error) => Self::Tree(error),
            other => Self::Other(other.into()),
        }
    }
}

impl From<CommitError> for Error {
    fn from(error: CommitError) -> Self {
        match error {
            CommitError::Tree(error) => error.into(),
            CommitError::Other(error) => error,
        }
    }
}

impl UserFiles {
    /// Returns the row of an existing path; `None` for a root or folder that has none yet.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`], those of [`UserFiles::check_current`], or the tree cannot be read.
    pub fn row(&self, path: &TreePath) -> Result<Option<Row>, Error> {
        self.row_in(self.store().view().as_ref(), path)
    }

    pub(crate) fn row_in(&self, view: &dyn View, path: &TreePath) -> Result<Option<Row>, Error> {
        self.check_inside(path)?;
        let found = lookup(view, self.association(), path)?.filter(|row| self.sees(path, row));
        if found.is_none() && !self.always_exists(path) {
            return Err(TreeError::NotFound(path.to_string()).into());
        }
        Ok(found)
    }

    /// Returns the row of a path; `None` if it has no entry that the user sees.
    ///
    /// # Errors
    ///
    /// Those of [`UserFiles::check_current`], or the tree cannot be read.
    pub fn visible_row(&self, path: &TreePath) -> Result<Option<Row>, Error> {
        self.check_inside(path)?;
        let found = lookup(self.store().view().as_ref(), self.association(), path)?;
        Ok(found.filter(|row| self.sees(path, row)))
    }

    /// Returns true if nothing is at a path, not even a file that the user does not see.
    ///
    /// # Errors
    ///
    /// Those of [`UserFiles::check_current`], or the tree cannot be read.
    pub fn is_free(&self, path: &TreePath) -> Result<bool, Error> {
        self.check_inside(path)?;
        let found = lookup(self.store().view().as_ref(), self.association(), path)?;
        Ok((found.is_none() || self.is_closed(path)) && !self.always_exists(path))
    }

    /// Returns true if the server has created a directory in advance, and the user may still create it.
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::visible_row`].
    pub fn is_unclaimed(&self, path: &TreePath) -> Result<bool, Error> {
        let found = self.visible_row(path)?;
        Ok(matches!(found, Some(Row::Dir(row)) if row.is_unclaimed()) && !self.always_exists(path))
    }

    /// Returns true if a path has an unclaimed directory that a moved or copied one replaces.
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::visible_row`].
    pub fn is_vacant(&self, path: &TreePath) -> Result<bool, Error> {
        let Some(row) = self.visible_row(path)?.filter(|_| !self.always_exists(path)) else {
            return Ok(false);
        };
        Ok(filegrid_tree::is_vacant(self.store().view().as_ref(), &row)?)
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

    /// Works like [`UserFiles::file`] for a client that gets a checksum, which tells of the content.
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::file`]; [`Error::Forbidden`] if the account may neither list nor download the file.
    pub fn file_with_checksums(&self, path: &TreePath) -> Result<FileRow, Error> {
        let file = self.file(path)?;
        if !self.shows_checksums(path, &file) {
            self.require_right(Right::List, path)?;
        }
        Ok(file)
    }

    /// Returns true if the user may know the checksums of a file that it sees.
    pub fn shows_checksums(&self, path: &TreePath, file: &FileRow) -> bool {
        self.view().is_none()
            || self.has_right(Right::Download, path)
            || self.has_right(Right::List, path)
            || self.has_uploaded(file.version)
    }

    /// Opens a file, to read it or to build new content on its extents.
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::file`]; [`Error::Forbidden`] if the user may neither read nor continue the file.
    pub fn open(&self, path: &TreePath) -> Result<OpenFile, Error> {
        let may_continue = self.view().is_some() && self.has_right(Right::Overwrite, path);
        let needs_own = self.tracks_uploads() && !may_continue && !self.has_right(Right::Download, path);
        if may_continue {
            self.check_inside(path)?;
        } else if !needs_own || !self.is_recent_upload(path, self.file(path)?.version) {
            self.check_readable(path)?;
        }
        let file = self.store().open(self.association(), path)?;
        // Another client may have replaced the file since the check.
        if needs_own && !self.is_recent_upload(path, file.row.version) {
            return Err(TreeError::NotFound(path.to_string()).into());
        }
        Ok(file)
    }

    /// Opens a file to send it to the client, see [`filegrid_store::Store::open_to_read`].
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::file`]; [`Error::Forbidden`] without the right `download`.
    pub fn open_to_read(&self, path: &TreePath) -> Result<Download, Error> {
        self.check_readable(path)?;
        let file = self.store().open_to_read(self.association(), path)?;
        Ok(Download::new(self, path.as_str().to_owned(), file))
    }

    fn check_readable(&self, path: &TreePath) -> Result<(), Error> {
        if self.view().is_some() {
            // A file that the account does not see is missing, and not forbidden.
            self.file(path)?;
            self.check_old_name(path)?;
            return self.require_right(Right::Download, path);
        }
        self.require_any(&[Scope::FileRead, Scope::Edge])?;
        self.check_inside(path)
    }

    /// Returns the size of a file, and the checksum that `select` finds in its row.
    ///
    /// Waits some seconds for a checksum that is not computed yet, then returns `None`.
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::file`].
    pub async fn checksum<T>(
        &self,
        path: &TreePath,
        select: fn(&FileRow) -> Option<T>,
    ) -> Result<Option<(u64, T)>, Error> {
        let _hold = self.hold_fresh_upload(path);
        let mut requested = None;
        for polls in 0.. {
            let mut row = self.file_with_checksums(path)?;
            if select(&row).is_none() {
                row = self.store().measure_if_passive(self.association(), row).await?;
            }
            if let Some(checksum) = select(&row) {
                return Ok(Some((row.size, checksum)));
            }
            // An object of another program gets its checksums only by a fetch.
            if row.is_evicted() && requested.replace(row.version) != Some(row.version) {
                self.store().request_content(self.association(), &row);
            }
            if polls * CHECKSUM_POLL_MS
                >= requested.map_or(CHECKSUM_TIMEOUT_MS, |_| FETCHED_CHECKSUM_TIMEOUT_MS)
            {
                break;
            }
            uring::sleep(Duration::from_millis(CHECKSUM_POLL_MS)).await;
        }
        Ok(None)
    }

    /// Checks that an upload may write to `path`, and returns the version of an existing file.
    ///
    /// The path must be that of a file, or a new name in a directory that exists or that the upload creates.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`] for a missing right, or a name that the account may not use. Otherwise if `path` is a
    /// directory or the root, if its parent directory does not exist, or if an account without `overwrite` would
    /// replace a file that is not its to change.
    pub fn check_target(&self, path: &TreePath) -> Result<Option<u64>, Error> {
        self.require(Scope::FileCreate)?;
        self.check_inside(path)?;
        self.check_not_root(path)?;
        self.check_name(path)?;
        let may_overwrite = self.has_right(Right::Overwrite, path);
        if !may_overwrite {
            self.require_right(Right::Upload, path)?;
        }
        let view = self.store().view();
        match lookup(view.as_ref(), self.association(), path)? {
            Some(Row::File(row)) if !may_overwrite && !self.may_replace(path, &row) => {
                return Err(TreeError::Exists(path.to_string()).into());
            }
            Some(Row::File(row)) => return Ok(Some(row.version)),
            Some(Row::Dir(_)) => return Err(TreeError::IsDirectory(path.to_string()).into()),
            None if self.view().is_some() => self.require_right(Right::Upload, path)?,
            None => {}
        }
        let parent = path.parent().unwrap_or_default();
        match lookup(view.as_ref(), self.association(), &parent)? {
            Some(Row::Dir(_)) => Ok(None),
            // The first upload creates the root or folder.
            None if self.always_exists(&parent) => Ok(None),
            None if self.creates_parents() => {
                self.check_new_directories(&parent)?;
                self.missing_directories(&parent).map(|_| None)
            }
            Some(Row::File(_)) => Err(TreeError::NotDirectory(parent.to_string()).into()),
            None => Err(TreeError::NotFound(parent.to_string()).into()),
        }
    }

    /// Returns true if a path is directly below the root or a folder.
    ///
    /// A change there creates that directory if it has no row yet.
    #[must_use]
    pub fn is_in_root(&self, path: &TreePath) -> bool {
        self.always_exists(&path.parent().unwrap_or_default())
    }

    /// Returns the command that creates a directory, and with it the root if that has no row yet.
    #[must_use]
    pub fn mkdir_command(&self, path: &TreePath, existing_ok: bool) -> Command {
        Command::MakeDir {
            path: path.clone(),
            parents: self.is_in_root(path) || self.view().is_some_and(|view| view.is_standing(path)),
            existing_ok,
        }
    }

    /// Commits a command of the user. Returns when the change is durable and visible.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`] if the user does not have the right, [`Error::Conflict`] if the command would replace,
    /// move or remove the root, or move a path that a retention rule keeps, otherwise those of the committer.
    pub async fn change(&self, command: Command) -> Result<ChangeId, Error> {
        self.change_if(Vec::new(), command).await
    }

    /// Works like [`UserFiles::change`] if the conditions hold at the commit.
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::change`]; [`Error::PreconditionFailed`].
    pub async fn change_if(&self, conditions: Vec<Condition>, command: Command) -> Result<ChangeId, Error> {
        if matches!(command, Command::Restore { .. } | Command::PurgeBin { .. }) {
            return Err(Error::Internal(
                "cannot change an entry of the bin without checking its owner".to_owned(),
            ));
        }
        let copies = match &command {
            Command::Copy { copies, .. } => Some(copies.clone()),
            _ => None,
        };
        let source = ChangeSource {
            conditions,
            ..self.source()
        };
        let committed = self.commit_from(source, command, Vec::new(), Vec::new());
        let Some(copies) = copies else {
            return Ok(committed.await?);
        };
        // A copy takes many steps, which end when nobody waits for them.
        match select(pin!(committed), Box::pin(self.revoked())).await {
            Either::Left((committed, _)) => {
                let change = committed?;
                for (from, to) in &copies {
                    self.note_use(
                        filegrid_base::history::ActivityKind::FileCopied,
                        from.as_str(),
                        to.as_str(),
                    );
                }
                Ok(change)
            }
            Either::Right((revoked, _)) => Err(revoked),
        }
    }

    /// Works like [`UserFiles::change`] for a command that refers to small blobs.
    ///
    /// `inline_blobs` go into the log with the command, `staged` ones are in the log already.
    pub(crate) async fn commit(
        &self,
        command: Command,
        inline_blobs: Vec<InlineBlob>,
        staged: Vec<StagedBlob>,
    ) -> Result<ChangeId, CommitError> {
        self.commit_from(self.source(), command, inline_blobs, staged)
            .await
    }

    /// Works like [`UserFiles::commit`] with a [`UserFiles::source`] that has conditions or digests.
    pub(crate) async fn commit_from(
        &self,
        mut source: ChangeSource,
        mut command: Command,
        inline_blobs: Vec<InlineBlob>,
        staged: Vec<StagedBlob>,
    ) -> Result<ChangeId, CommitError> {
        if let Some(delegation) = self.grant().delegation() {
            delegation.set_due();
        }
        if let Some(rules) = self.name_rules() {
            Box::pin(self.check_names(&rules, &command, &mut source.conditions)).await?;
        }
        let created = self.authorize(&mut command, &mut source.conditions)?;
        source.mover = self.mover_of(&command);
        for condition in &source.conditions {
            self.check_inside(condition.path())?;
        }
        if self.folders().is_some() {
            Box::pin(self.prepare_folders(&command, &mut source)).await?;
        }
        if self.creates_parents() {
            // The rare case must not enlarge the future of each change.
            Box::pin(self.create_parents(&mut command)).await?;
        }
        let parent = match &command {
            Command::MakeDir { path, .. } => path.parent(),
            _ => None,
        };
        // Flows see the event before the commit returns.
        let holds = self.hold_changed(&command)?;
        let (store, association) = (self.store(), self.association());
        let change = match store
            .commit(association, source, command, inline_blobs, staged)
            .await
        {
            Ok(change) => change,
            Err(error) => {
                holds.into_iter().for_each(PathHold::cancel);
                return Err(self.name_missing_parent(error.into(), parent));
            }
        };
        self.note_uploads(&created);
        if let Some(Ok(visitor)) = self.grant().link().map(|_| self.visitor()) {
            Box::pin(visitor.bind()).await;
        }
        // The REST API counts its changes itself: HTTP and HTTPS have different counters, but one protocol here.
        let protocol = self.client().protocol;
        if !matches!(protocol, Protocol::Api | Protocol::Web) {
            metrics::mine().via(protocol.into()).changes.add(1);
        }
        Ok(change)
    }

    /// Returns the source of a change, with the limits that the user has at this moment.
    pub(crate) fn source(&self) -> ChangeSource {
        let (client, grant) = (self.client(), self.grant());
        let link = grant.link().cloned();
        let origin = Origin {
            actor: match link {
                Some(_) => filegrid_tree::Actor::Link(self.gate().event_actor(grant).1.into_owned()),
                None => grant.actor(),
            },
            address: Some(client.address.to_canonical()),
            request_id: client.request_id.number(),
            reference: link
                .as_ref()
                .map(|link| link.reference.clone())
                .unwrap_or_default(),
        };
        let source = ChangeSource {
            origin: Some(Arc::new(origin)),
            link,
            ..ChangeSource::from(client.protocol)
        };
        let mut source = match grant {
            Grant::Operator(_) => source,
            _ => with_limits(source, self.gate().registry(), self.association(), self.account()),
        };
        // An account without `overwrite` may replace a recent upload, and cannot know if anybody has taken that.
        let mut places = self
            .view()
            .filter(|_| self.tracks_uploads())
            .into_iter()
            .flat_map(|view| view.places());
        let replaces_own =
            places.any(|place| place.rights.has(Right::Upload) && !place.rights.has(Right::Overwrite));
        source.bin.keeps_replaced |= source.bin.keeps_deleted && replaces_own;
        source
    }
}
