//! Own uploads, which an account may see and change without `list`, `overwrite` and other rights.
//!
//! A session sees, dates and renames its own uploads for as long as it lasts. For some minutes after an upload, each
//! connection of the account from that address can do so too, and can also replace, continue and delete the file.
//!
//! An abandoned temporary file makes way for a new upload of its name. rclone and WinSCP retry under the same temporary
//! name, which the account could never free. Rows name no uploader, so the name and the protocol decide, and the file
//! goes to the bin. An upload that appends never does this, because its result would lack the beginning.

use std::sync::Arc;

use filegrid_auth::OwnUploads;
use filegrid_base::error::Error;
use filegrid_common::registry::{Right, Rights};
use filegrid_tree::{
    AssociationId, Command, DirId, Extent, FileRow, Protocol, RemoveKind, Row, RowRef, TreePath, lookup,
};

use super::{Client, UserFiles};
use crate::senders::{Uploader, delivers_in_steps};
use crate::temporary_names::final_names;
use crate::{CommitError, Senders};

/// Effect of a command on the entries that count as the own ones of an account.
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

pub(super) fn has_temporary_name(path: &TreePath) -> bool {
    final_names(path.name().unwrap_or_default()).next().is_some()
}

impl UserFiles {
    /// Returns true if the uploads of the account give it rights that it lacks on other files.
    pub(crate) fn tracks_uploads(&self) -> bool {
        self.0.own_uploads.is_some()
    }

    /// Returns true if the user sees an entry that it has found by its path.
    ///
    /// Every right on existing files shows if a file exists, so only an account without any sees just its own.
    pub(crate) fn sees(&self, path: &TreePath, row: &Row) -> bool {
        let (Some(view), Row::File(file)) = (self.view(), row) else {
            return !self.is_closed(path) || self.always_exists(path);
        };
        let creating = Rights::of(&[Right::Upload, Right::Mkdir]);
        // A file in the place of a folder does not end the folder.
        !view.is_standing(path)
            && (!creating.contains(view.rights_at(path.as_str())) || self.has_uploaded(file.version))
    }

    /// Returns true if the account has no right at all at a path, and so must not learn what is there.
    pub(crate) fn is_closed(&self, path: &TreePath) -> bool {
        self.view()
            .is_some_and(|view| view.rights_at(path.as_str()) == Rights::NONE)
    }

    /// Returns true if the account has created an entry, recently or in this session.
    pub(crate) fn is_own(&self, row: &RowRef<'_>) -> bool {
        match row.version() {
            Some(version) => self.has_uploaded(version),
            None => row.directory().is_some_and(|id| self.has_created(id)),
        }
    }

    /// Returns true if the account has uploaded a version of a file, recently or in this session.
    pub(crate) fn has_uploaded(&self, version: u64) -> bool {
        self.0.own_uploads.as_ref().is_some_and(|own| {
            own.has_file(version)
                || self
                    .recent_uploads()
                    .is_some_and(|recent| recent.has_file(version))
        })
    }

    /// Returns true if the account has created a directory, recently or in this session.
    pub(super) fn has_created(&self, directory: DirId) -> bool {
        let own = self.0.own_uploads.as_ref();
        own.is_some_and(|own| own.has_directory(directory)) || self.is_recent_directory(directory)
    }

    pub(super) fn is_recent_directory(&self, directory: DirId) -> bool {
        self.recent_uploads()
            .is_some_and(|recent| recent.has_directory(directory))
    }

    /// Returns true if the account may continue or replace a file version without the right `overwrite`.
    pub(crate) fn is_recent_upload(&self, path: &TreePath, version: u64) -> bool {
        self.recent_uploads()
            .is_some_and(|recent| recent.has_file_at(version, path))
    }

    /// Returns true if an upload may replace a file without `overwrite`. WebDAV clients create it empty.
    pub(crate) fn may_replace(&self, path: &TreePath, file: &FileRow) -> bool {
        let is_unfilled = file.size == 0 && self.client().protocol == Protocol::WebDav;
        (is_unfilled && self.has_uploaded(file.version)) || self.is_recent_upload(path, file.version)
    }

    /// Deletes a temporary file that would keep an account without `overwrite` from restarting an upload.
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
    pub(super) fn leftover(&self, path: &TreePath) -> Result<Option<u64>, Error> {
        let Some(recent) = self.recent_uploads().filter(|_| has_temporary_name(path)) else {
            return Ok(None);
        };
        self.check_inside(path)?;
        if !self.has_right(Right::Upload, path) || self.has_right(Right::Overwrite, path) {
            return Ok(None);
        }
        let Some(Row::File(file)) = lookup(self.store().view().as_ref(), self.association(), path)? else {
            return Ok(None);
        };
        let is_leftover = delivers_in_steps(file.protocol)
            && !self.may_replace(path, &file)
            && recent.is_abandoned(&file, path)
            && self.source().bin.keeps_deleted;
        Ok(is_leftover.then_some(file.version))
    }

    /// Notes the effects of a committed change.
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
