//! The bin as a user sees it: what was deleted where the user may list and delete.

use std::sync::Arc;

use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_base::history::{ActivityKind, split_actor_name};
use filegrid_common::registry::{Account, Right, Rights};
use filegrid_store::{ChangeId, DeletedEntry};
use filegrid_tree::{Actor, Command, Deletion, DeletionKind, Row, TreePath};

use crate::UserFiles;
use crate::limits::NOTED_PURGES_MAX_COUNT;
use crate::other_users::is_hidden_actor;

/// Entries that are read in one step, or removed by one change.
const STEP_COUNT: usize = 250;

/// Bin of a user.
pub struct UserBin<'f> {
    pub(crate) files: &'f UserFiles,
    /// The user, if it is an account without `history.read`.
    account: Option<Arc<Account>>,
    /// Root and folders, each with the Unix milliseconds at which its bin begins by default.
    since_ms: Vec<(TreePath, i64)>,
}

/// Entry that a user sees in the bin.
pub struct BinItem {
    /// ID in the bin.
    pub id: String,
    /// Path that it had, from the root of the user on.
    pub path: TreePath,
    /// True for a directory.
    pub is_directory: bool,
    /// Bytes of a file, or of all files in a directory.
    pub bytes: u64,
    /// Time and cause of the deletion.
    pub deletion: Deletion,
    /// Version of a file.
    pub(crate) version: Option<u64>,
}

impl BinItem {
    /// Returns the name of the user that has deleted or replaced the entry, or else the kind of that user.
    #[must_use]
    pub fn deleted_by(&self) -> &str {
        let actor = &self.deletion.actor;
        let (name, _) = split_actor_name(actor.kind(), actor.name());
        if name.is_empty() { actor.kind() } else { name }
    }
}

impl UserFiles {
    /// Returns false if the account, or the creator of the API user, has `AllowPurging` turned off.
    fn may_purge(&self) -> bool {
        let (registry, association) = (self.gate().registry().current(), self.association());
        let restrictions = match self.account() {
            Some(id) => registry
                .account(association, id)
                .map(|account| &account.restrictions),
            None => registry
                .user(association, self.grant().actor().name())
                .and_then(|user| user.guards.as_deref())
                .map(|guards| &guards.restrictions),
        };
        restrictions.is_none_or(|restrictions| !restrictions.forbids_purging)
    }

    /// Returns the bin of the user.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`] if the user may not delete, or the tree cannot be read.
    pub fn bin(&self) -> Result<UserBin<'_>, Error> {
        let account = self.account_without_history();
        self.require(Scope::FileDelete)?;
        let folders = self.view().into_iter().flat_map(|view| view.places().skip(1));
        let places = std::iter::once(self.root()).chain(folders.map(|folder| &folder.path));
        // Another customer may have had an earlier directory with the same path.
        let since_ms = places.map(|path| match self.row(path)? {
            _ if path.is_root() => Ok((path.clone(), i64::MIN)),
            row => Ok((path.clone(), row.as_ref().map_or(i64::MAX, Row::created_at))),
        });
        let since_ms = since_ms.collect::<Result<_, Error>>()?;
        Ok(UserBin {
            files: self,
            account,
            since_ms,
        })
    }
}

impl UserBin<'_> {
    /// Reads at most `max` entries after the ID `last`, the newest first, and moves that position.
    ///
    /// Returns those that the user sees; `None` after the last entry.
    ///
    /// # Errors
    ///
    /// Those of [`UserFiles::pace`], or the tree cannot be read.
    pub async fn next(&self, last: &mut Option<String>, max: usize) -> Result<Option<Vec<BinItem>>, Error> {
        self.files.pace().await?;
        let (store, association) = (self.files.store(), self.files.association());
        let entries = store.list_bin(association, last.as_deref(), max.min(STEP_COUNT))?;
        let Some(oldest) = entries.last() else {
            return Ok(None);
        };
        *last = Some(oldest.entry.id.clone());
        let visible = entries.into_iter().filter_map(|DeletedEntry { entry, bytes }| {
            Some(BinItem {
                path: self.path_of(&entry.deletion)?,
                id: entry.id,
                is_directory: matches!(entry.row, Row::Dir(_)),
                version: match &entry.row {
                    Row::File(file) => Some(file.version),
                    Row::Dir(_) => None,
                },
                bytes,
                deletion: self.without_other_user(entry.deletion),
            })
        });
        Ok(Some(visible.collect()))
    }

    /// Returns the path in the tree that an entry had.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`], also if the user does not see the entry.
    pub fn old_path(&self, id: &str) -> Result<TreePath, Error> {
        self.files.join(self.files.root(), &self.find(id)?.0)
    }

    /// Returns the path from the user's root and the row of an entry that the user sees.
    fn find(&self, id: &str) -> Result<(TreePath, Row), Error> {
        let entry = self.files.store().find_in_bin(self.files.association(), id)?;
        let found = entry.and_then(|entry| Some((self.path_of(&entry.deletion)?, entry.row)));
        found.ok_or_else(|| Error::NotFound(format!("the bin has no entry {id}")))
    }

    /// Moves an entry to a path, by default its old one.
    ///
    /// # Errors
    ///
    /// Those of [`UserBin::old_path`] and [`UserFiles::change`].
    pub async fn restore(&self, id: String, to: Option<TreePath>) -> Result<ChangeId, Error> {
        self.restore_over(id, to, false).await
    }

    /// Works like [`UserBin::restore`]. With `replace`, a file at the path goes to the bin.
    pub(crate) async fn restore_over(
        &self,
        id: String,
        to: Option<TreePath>,
        replace: bool,
    ) -> Result<ChangeId, Error> {
        let (files, (_, row)) = (self.files, self.find(&id)?);
        let is_file = matches!(row, Row::File(_));
        if let Some(to) = to.as_ref().filter(|_| is_file) {
            files.check_name(to)?;
        }
        if files.view().is_some() {
            let from = self.old_path(&id)?;
            let to = to.as_ref().unwrap_or(&from);
            if is_file {
                files.check_old_name(&from)?;
            }
            files.check_arrival(&from, to, is_file)?;
            files.check_new_directories(&files.parent(to))?;
        }
        self.files.end_shares_in_bin(&id).await?;
        self.commit(Command::Restore { id, to, replace }).await
    }

    /// Removes an entry for good.
    ///
    /// # Errors
    ///
    /// As for [`UserBin::restore`].
    pub async fn purge(&self, id: String) -> Result<(), Error> {
        self.require_purging()?;
        let path = self.old_path(&id)?;
        self.purge_all(vec![id]).await?;
        self.files.note_use(ActivityKind::FilePurged, path.as_str(), "");
        Ok(())
    }

    /// Removes all entries that the user sees for good.
    ///
    /// # Errors
    ///
    /// Those of [`UserFiles::change`].
    pub async fn empty(&self) -> Result<(), Error> {
        self.require_purging()?;
        let sees_all =
            self.files.root().is_root() && self.files.view().is_none() && self.start_ms("/").is_none();
        let (mut last, mut count) = (None, 0);
        while let Some(items) = self.next(&mut last, STEP_COUNT).await? {
            if !items.is_empty() {
                self.purge_all(items.iter().rev().map(|item| item.id.clone()).collect())
                    .await?;
            }
            for item in &items {
                self.files
                    .note_use(ActivityKind::FilePurged, &item.deletion.path, "");
            }
            count += items.len();
            if sees_all && count >= NOTED_PURGES_MAX_COUNT {
                // One change removes the rest, and one event stands for it.
                self.files.note_use(ActivityKind::FilePurged, "/", "");
                break;
            }
        }
        if sees_all {
            self.commit(Command::EmptyBin).await?;
        }
        Ok(())
    }

    fn require_purging(&self) -> Result<(), Error> {
        if self.files.may_purge() {
            return Ok(());
        }
        let text = "cannot remove entries from the bin: AllowPurging is turned off; ask an administrator";
        Err(Error::Forbidden(text.to_owned()))
    }

    fn without_other_user(&self, mut deletion: Deletion) -> Deletion {
        let actor = &mut deletion.actor;
        if is_hidden_actor(self.account.as_deref(), actor.kind(), actor.name())
            && let Actor::User(name) | Actor::Account(name) | Actor::Link(name) = actor
        {
            name.clear();
        }
        deletion
    }

    /// Returns the time at which the account has last gained a right to read at a path, or below it.
    fn start_ms(&self, path: &str) -> Option<i64> {
        let start = self.account.as_ref()?.grant_starts.latest_within(path);
        start.list_ms.max(start.download_ms)
    }

    async fn purge_all(&self, ids: Vec<String>) -> Result<(), Error> {
        let are_oldest = false;
        self.commit(Command::PurgeBin { ids, are_oldest }).await.map(drop)
    }

    async fn commit(&self, command: Command) -> Result<ChangeId, Error> {
        Ok(self.files.commit(command, Vec::new(), Vec::new()).await?)
    }

    /// Returns the old path of an entry from the root on; `None` if the user does not see the entry.
    fn path_of(&self, deletion: &Deletion) -> Option<TreePath> {
        let (files, path) = (self.files, TreePath::from_walk(&deletion.path));
        let places = self.since_ms.iter().filter(|(place, _)| path.starts_with(place));
        let (_, since_ms) = places.max_by_key(|(place, _)| place.depth())?;
        // A directory with a folder in it has entries with other rights.
        let is_allowed = files.view().is_none()
            || (files
                .rights_at(&path)
                .contains(Rights::of(&[Right::List, Right::Delete]))
                && files.check_no_folder(&path).is_ok());
        let has_start = |account: &Account| account.grant_starts.at(path.as_str()).list_ms.is_some();
        let is_earlier = Some(deletion.time_ms) < self.start_ms(path.as_str())
            || (deletion.time_ms < *since_ms && !self.account.as_deref().is_some_and(has_start));
        if is_earlier || !is_allowed {
            return None;
        }
        let path = files.path_below(files.root(), &path)?;
        // The user has emptied its root, but someone else has deleted the directory itself.
        Some(path).filter(|path| !path.is_root() || deletion.kind == DeletionKind::Emptied)
    }
}
