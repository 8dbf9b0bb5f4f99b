//! Write-only accounts: the entries that they see, and the changes that they may make.
//!
//! A session sees, dates and renames its own uploads for as long as it lasts. For some minutes after an upload, each
//! connection of the account from that address can do so too, and can also replace, continue and delete the file.

use std::sync::Arc;

use filegrid_auth::OwnUploads;
use filegrid_base::error::Error;
use filegrid_tree::{
    AssociationId, Command, Condition, DirId, Extent, FileRow, NewFile, Precondition, Protocol, RemoveKind,
    Row, RowRef, TreeError, TreePath, lookup,
};

use super::{Client, UserFiles};
use crate::senders::{Uploader, delivers_in_steps};
use crate::temporary_names::final_names;
use crate::{CommitError, Senders};

/// Effect of a command of a write-only account on the entries that the account sees.
pub(crate) enum OwnChange {
    /// It publishes a file with these extents.
    File(TreePath, Vec<Extent>),
    /// It creates a directory.
    Directory(TreePath),
    /// It renames the recent upload with this version.
    Moved(u64, TreePath),
}

/// Returns the uploads of the client's session, which are `own` unless WebDAV has earlier ones.
pub(super) fn session_uploads(
    senders: &Senders,
    (association, account): (AssociationId, Option<u64>),
    client: &Client,
    own: Arc<OwnUploads>,
    renews: bool,
) -> Arc<OwnUploads> {
    match Uploader::of(account, client).filter(|_| client.protocol == Protocol::WebDav) {
        Some(uploader) => senders.dav_session(association, uploader, own, renews),
        None => own,
    }
}

fn has_temporary_name(path: &TreePath) -> bool {
    final_names(path.name().unwrap_or_default()).next().is_some()
}

fn not_own() -> Error {
    let text = "this account can only upload new files, and change those that it has just uploaded";
    Error::Forbidden(text.to_owned())
}

impl UserFiles {
    /// Returns true for an account that can only create files and finish their delivery.
    #[must_use]
    pub fn is_write_only(&self) -> bool {
        self.0.own_uploads.is_some()
    }

    /// Returns true if the user sees a file that it has found by its path.
    pub(crate) fn sees(&self, row: &Row) -> bool {
        match row {
            Row::File(file) => self.sees_file(file.version),
            Row::Dir(_) => true,
        }
    }

    /// Returns true if the listings of the user have an entry.
    pub(crate) fn lists(&self, row: &RowRef<'_>) -> bool {
        !self.is_write_only()
            || match row.version() {
                Some(version) => self.sees_file(version),
                None => row.directory().is_some_and(|id| self.has_created(id)),
            }
    }

    fn sees_file(&self, version: u64) -> bool {
        self.0.own_uploads.as_ref().is_none_or(|own| {
            own.has_file(version)
                || self
                    .recent_uploads()
                    .is_some_and(|recent| recent.has_file(version))
        })
    }

    /// Returns true if a write-only account has created a directory, recently or in this session.
    fn has_created(&self, directory: DirId) -> bool {
        let own = self.0.own_uploads.as_ref();
        own.is_some_and(|own| own.has_directory(directory)) || self.is_recent_directory(directory)
    }

    fn is_recent_directory(&self, directory: DirId) -> bool {
        self.recent_uploads()
            .is_some_and(|recent| recent.has_directory(directory))
    }

    /// Returns true if a write-only account may continue, replace or delete a version of a file.
    pub(crate) fn is_recent_upload(&self, path: &TreePath, version: u64) -> bool {
        self.recent_uploads()
            .is_some_and(|recent| recent.has_file_at(version, path))
    }

    /// Returns true if a write-only account may upload over a file. WebDAV clients create theirs empty.
    pub(crate) fn may_replace(&self, path: &TreePath, file: &FileRow) -> bool {
        let is_unfilled = file.size == 0 && self.client().protocol == Protocol::WebDav;
        (is_unfilled && self.sees_file(file.version)) || self.is_recent_upload(path, file.version)
    }

    /// Deletes a temporary file that would keep a write-only account from beginning an upload anew.
    ///
    /// Call it only for an upload that builds on no earlier bytes. The file goes to the bin like any deleted one.
    ///
    /// # Errors
    ///
    /// Those of [`UserFiles::change`].
    pub async fn discard_leftover(&self, path: &TreePath) -> Result<(), Error> {
        let Some(version) = self.leftover(path)? else {
            return Ok(());
        };
        let command = Command::Remove {
            path: path.clone(),
            what: RemoveKind::FileVersion(version),
        };
        // The rare case must not enlarge the future of each upload.
        match Box::pin(self.commit(command, Vec::new(), Vec::new())).await {
            // If another client has changed the file meanwhile, the upload checks its target itself.
            Ok(_) | Err(CommitError::Tree(_)) => Ok(()),
            Err(CommitError::Other(error)) => Err(error),
        }
    }

    /// Returns the version of a temporary file that a sender has abandoned.
    ///
    /// Rows name no uploader, and such files are left by restarts, which also end the memory of recent uploads.
    fn leftover(&self, path: &TreePath) -> Result<Option<u64>, Error> {
        let Some(recent) = self.recent_uploads().filter(|_| has_temporary_name(path)) else {
            return Ok(None);
        };
        self.check_inside(path)?;
        let Some(Row::File(file)) = lookup(self.store().view().as_ref(), self.association(), path)? else {
            return Ok(None);
        };
        let is_leftover = delivers_in_steps(file.protocol)
            && !self.may_replace(path, &file)
            && recent.is_abandoned(&file, path)
            && self.source().bin.keeps_deleted;
        Ok(is_leftover.then_some(file.version))
    }

    /// Narrows a command of a write-only account to new files and its own uploads, and returns its effects.
    ///
    /// Adds conditions, so that the commit cannot meet a file that another client has put there meanwhile.
    pub(super) fn limit_to_uploads(
        &self,
        command: &mut Command,
        conditions: &mut Vec<Condition>,
    ) -> Result<Vec<OwnChange>, Error> {
        let mut changes = Vec::new();
        match command {
            Command::Publish { files, .. } => {
                for file in files {
                    file.base = self.base_of_upload(file)?;
                    changes.extend(self.new_parents(&file.path)?);
                    changes.push(OwnChange::File(file.path.clone(), file.content.extents.clone()));
                }
            }
            Command::MakeDir { path, .. } => {
                changes.extend(
                    self.missing_directories(path)?
                        .into_iter()
                        .map(OwnChange::Directory),
                );
            }
            Command::CreatePlaceholder { path, .. } => {
                self.check_target(path)?;
                changes.extend(self.new_parents(path)?);
                changes.push(OwnChange::File(path.clone(), Vec::new()));
            }
            Command::SetTime { path, .. } => {
                if !self.is_own_entry(path)? {
                    // rclone dates each directory that it has filled, and reports a refusal as a failed transfer.
                    *command = self.mkdir_command(path, true);
                }
            }
            Command::SetProperties { path, .. } => {
                if !self.is_own_entry(path)? {
                    return Err(not_own());
                }
            }
            Command::Move { moves, replace } => {
                let mut replaces_own = *replace;
                for (from, to) in moves.iter() {
                    changes.extend(self.check_own_move(from, to, conditions)?);
                    replaces_own = replaces_own && self.claim_replaced(to, conditions)?;
                }
                *replace = replaces_own;
            }
            Command::MoveOver { from, to } => {
                changes.extend(self.check_own_move(from, to, conditions)?);
                if !self.claim_replaced(to, conditions)? {
                    return Err(not_own());
                }
            }
            Command::Remove { path, what } => {
                let is_leftover = self.leftover(path)?.map(RemoveKind::FileVersion) == Some(*what);
                if !is_leftover {
                    self.check_own_removal(path, conditions)?;
                }
            }
            Command::Delete { paths, .. } => {
                let [path] = paths.as_slice() else {
                    return Err(not_own());
                };
                // A directory may contain files of others.
                let (path, what) = (path.clone(), self.check_own_removal(path, conditions)?);
                *command = Command::Remove { path, what };
            }
            _ => return Err(not_own()),
        }
        Ok(changes)
    }

    /// Returns the required state of an upload's path: no file, or one that the account may replace.
    fn base_of_upload(&self, file: &NewFile) -> Result<Precondition, Error> {
        match file.base {
            Precondition::Version(version) if self.is_recent_upload(&file.path, version) => Ok(file.base),
            Precondition::Version(_) => Err(TreeError::Exists(file.path.to_string()).into()),
            Precondition::Any if self.recent_uploads().is_some() => {
                Ok(match self.visible_row(&file.path)? {
                    Some(Row::File(old)) if self.may_replace(&file.path, &old) => {
                        Precondition::Version(old.version)
                    }
                    _ => Precondition::Absent,
                })
            }
            Precondition::Any | Precondition::Absent | Precondition::Numbered { .. } => {
                Ok(Precondition::Absent)
            }
        }
    }

    /// Returns the directories that `CreateParents` adds for a new entry of a sender.
    fn new_parents(&self, path: &TreePath) -> Result<Vec<OwnChange>, Error> {
        if self.recent_uploads().is_none() || !self.creates_parents() {
            return Ok(Vec::new());
        }
        let missing = self.missing_directories(&path.parent().unwrap_or_default())?;
        Ok(missing.into_iter().map(OwnChange::Directory).collect())
    }

    /// Returns false for a directory of others. Their files are [`Error::NotFound`].
    fn is_own_entry(&self, path: &TreePath) -> Result<bool, Error> {
        Ok(match self.row(path)? {
            Some(Row::File(_)) => true,
            Some(Row::Dir(row)) => self.has_created(row.id),
            None => false,
        })
    }

    /// Checks that the account may rename a file, and returns the effects.
    fn check_own_move(
        &self,
        from: &TreePath,
        to: &TreePath,
        conditions: &mut Vec<Condition>,
    ) -> Result<Vec<OwnChange>, Error> {
        let file = self.file(from)?;
        let mut changes = self.new_parents(to)?;
        if self.is_recent_upload(from, file.version) {
            changes.push(OwnChange::Moved(file.version, to.clone()));
        } else if self
            .recent_uploads()
            .is_some_and(|recent| recent.has_file(file.version))
        {
            // Somebody has moved it. At its former path the account could change it again.
            return Err(not_own());
        } else if has_temporary_name(to) && !has_temporary_name(from) {
            // The next upload to that name would delete a finished file.
            return Err(not_own());
        }
        conditions.push(Condition::unchanged(from.clone(), Some(&Row::File(file))));
        Ok(changes)
    }

    /// Returns true if a recent upload is at a move's destination, and then requires that it stays.
    fn claim_replaced(&self, to: &TreePath, conditions: &mut Vec<Condition>) -> Result<bool, Error> {
        let row = self.visible_row(to)?;
        let is_recent = matches!(&row, Some(Row::File(file)) if self.is_recent_upload(to, file.version));
        if is_recent {
            conditions.push(Condition::unchanged(to.clone(), row.as_ref()));
        }
        Ok(is_recent)
    }

    /// Checks that the account has recently created an entry, and returns its kind.
    fn check_own_removal(
        &self,
        path: &TreePath,
        conditions: &mut Vec<Condition>,
    ) -> Result<RemoveKind, Error> {
        let row = self.visible_row(path)?;
        let what = match &row {
            Some(Row::File(file)) if self.is_recent_upload(path, file.version) => RemoveKind::File,
            Some(Row::Dir(row)) if self.is_recent_directory(row.id) => RemoveKind::EmptyDirectory,
            // Clients delete a name before they use it, and accept only this error.
            None if self.is_free(path)? => return Err(TreeError::NotFound(path.to_string()).into()),
            _ => return Err(not_own()),
        };
        conditions.push(Condition::unchanged(path.clone(), row.as_ref()));
        Ok(what)
    }

    /// Notes the effects of a committed change of a write-only account.
    pub(crate) fn note_uploads(&self, changes: &[OwnChange]) {
        let Some(own) = self.0.own_uploads.as_ref().filter(|_| !changes.is_empty()) else {
            return;
        };
        let owner = (self.association(), self.account());
        session_uploads(self.senders(), owner, self.client(), Arc::clone(own), true);
        let (view, recent) = (self.store().view(), self.recent_uploads());
        // Without its row an entry stays invisible, which harms nobody.
        let row = |path: &TreePath| lookup(view.as_ref(), self.association(), path).ok().flatten();
        for change in changes {
            match change {
                OwnChange::File(path, extents) => {
                    // Another client may have replaced the file already.
                    if let Some(Row::File(file)) = row(path)
                        && file.extents == *extents
                    {
                        own.add_file(file.version);
                        if let Some(recent) = &recent {
                            recent.add_file(file.version, path);
                        }
                    }
                }
                OwnChange::Directory(path) => {
                    if let Some(Row::Dir(directory)) = row(path) {
                        own.add_directory(directory.id);
                        if let Some(recent) = &recent {
                            recent.add_directory(directory.id);
                        }
                    }
                }
                OwnChange::Moved(version, to) => {
                    if let Some(recent) = &recent {
                        recent.move_file(*version, to);
                    }
                }
            }
        }
    }
}
