//! Locks of WebDAV clients (RFC 4918 §6). Other protocols ignore them.
//!
//! | module | contents |
//! |---|---|
//! | `path_locks` | locks of one association, and the changes that they forbid |
//! | `table` | locks of all associations, and their rows |
//!
//! A lock ends when its entry leaves the path. Changes by other protocols must not pay for that, so a lock notes the
//! time at which its entry was created, and each use of it first compares that with the tree.
//!
//! Other protocols ignore locks because their clients cannot learn of one.

mod path_locks;
mod table;

use filegrid_auth::Scope;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::Right;
use filegrid_store::ChangeId;
use filegrid_tree::{Command, Condition, Row, TreePath, lookup};
use uuid::Uuid;

use self::path_locks::{LockHolder, LockedChange};
use crate::UserFiles;

pub use self::path_locks::{Lock, lock_id};
pub(crate) use self::table::LockTable;
pub use self::table::{AssociationLocks, forget_locks};

/// Use of a path that a lock may forbid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockedUse {
    /// Creates an entry, or changes its content or properties.
    Write,
    /// Creates an entry, or replaces it with everything below it.
    Replace,
    /// Deletes an entry or moves it away, with everything below it.
    Remove,
}

impl UserFiles {
    /// Returns the locks of the association, after ending those that have lost their entries.
    ///
    /// That is checked for the locks that apply to `path`, and with `is_deep` for those below it.
    ///
    /// # Errors
    ///
    /// Those of [`UserFiles::pace`], or the tree cannot be read.
    pub async fn locks(&self, path: &TreePath, is_deep: bool) -> Result<AssociationLocks, Error> {
        self.check_inside(path)?;
        let locks = self.all_locks()?;
        if !locks.is_empty() {
            Box::pin(self.end_outdated(&locks, path, is_deep)).await?;
        }
        Ok(locks)
    }

    async fn end_outdated(
        &self,
        locks: &AssociationLocks,
        path: &TreePath,
        is_deep: bool,
    ) -> Result<(), Error> {
        let (mut ended, mut memory) = (Vec::new(), self.memory());
        let paths = locks.present().locked_paths(path.as_str(), is_deep);
        memory.charge(paths.iter().map(String::len).sum())?;
        for path in paths {
            // With the locks held, so that none belongs to an entry that is newer than the view.
            {
                let mut locks = locks.present();
                let created_at = self.created_at(&TreePath::from_walk(&path))?;
                ended.extend(locks.remove_outdated(&path, created_at));
            }
            self.pace().await?;
        }
        self.forget(&ended).await;
        Ok(())
    }

    /// Checks that no lock forbids a use of a path. `submitted` are the locks of the client, sorted.
    ///
    /// # Errors
    ///
    /// [`Error::Locked`], or those of [`UserFiles::locks`].
    pub async fn check_locks(
        &self,
        path: &TreePath,
        usage: LockedUse,
        submitted: &[Uuid],
    ) -> Result<(), Error> {
        let is_deep = usage != LockedUse::Write;
        let locks = self.locks(path, is_deep).await?;
        if locks.is_empty() {
            return Ok(());
        }
        let change = LockedChange {
            path: path.as_str(),
            changes_directory: usage == LockedUse::Remove || self.created_at(path)?.is_none(),
            is_deep,
        };
        let holder = LockHolder {
            user: &self.lock_user(),
            locks: submitted,
        };
        if locks.present().forbid(change, holder, clock::now_ms()) {
            return Err(Error::Locked("another client has locked this".to_owned()));
        }
        Ok(())
    }

    /// Locks a path, with the scope, depth, owner and end of `requested`. Returns when the lock is durable.
    ///
    /// Creates a placeholder if the path has no entry, and returns true then.
    ///
    /// # Errors
    ///
    /// [`Error::Locked`] if another lock forbids it, [`Error::Unavailable`] if there are too many, those of
    /// [`UserFiles::change_if`].
    pub async fn lock(
        &self,
        path: &TreePath,
        requested: Lock,
        submitted: &[Uuid],
        conditions: Vec<Condition>,
    ) -> Result<(Lock, bool), Error> {
        self.require(Scope::FileCreate)?;
        let row = self.visible_row(path)?;
        let is_own = matches!(&row, Some(Row::File(file)) if self.has_uploaded(file.version));
        let is_new = self.has_right(Right::Upload, path) && self.is_free(path)?;
        if !is_own
            && !is_new
            && self
                .view()
                .is_some_and(|view| !view.rights_below(path.as_str()).has(Right::Overwrite))
        {
            // It would keep others from files that it cannot change.
            let text = "this account can lock only new names, and the files that it has just uploaded";
            return Err(Error::Forbidden(text.to_owned()));
        }
        let is_missing = row.is_none() && !self.always_exists(path);
        if is_missing {
            self.check_locks(path, LockedUse::Write, submitted).await?;
        }
        let mut locks = self.locks(path, requested.is_deep).await?;
        if locks.present().is_full() {
            // Other protocols may have moved many locked files.
            locks = self.locks(self.root(), true).await?;
        }
        let lock = Lock {
            id: Uuid::new_v4(),
            path: path.to_string(),
            is_dir: !is_missing && !matches!(row, Some(Row::File(_))),
            user: self.lock_user(),
            created_at: row.as_ref().map(Row::created_at),
            ..requested
        };
        locks.present().add(lock.clone(), clock::now_ms())?;
        let stored = async {
            if is_missing {
                self.create_placeholder(path, conditions).await?;
                return self.bind_locks(&locks, path).await;
            }
            self.store_locks(std::slice::from_ref(&lock)).await?;
            // The log has applied all changes that began before the lock.
            let (view, association) = (self.store().view(), self.association());
            let mut conditions = conditions.iter();
            Ok(conditions.try_for_each(|condition| condition.check(view.as_ref(), association))?)
        };
        if let Err(error) = stored.await {
            locks.present().remove(&lock);
            self.forget(&[lock]).await;
            return Err(error);
        }
        Ok((lock, is_missing))
    }

    /// Extends a lock of the user that applies to a path, and returns it; `None` if the client names none.
    ///
    /// # Errors
    ///
    /// Those of [`UserFiles::locks`], or the lock cannot be stored.
    pub async fn renew_lock(
        &self,
        path: &TreePath,
        submitted: &[Uuid],
        expires_ms: i64,
    ) -> Result<Option<Lock>, Error> {
        self.require(Scope::FileCreate)?;
        let locks = self.locks(path, false).await?;
        let holder = LockHolder {
            user: &self.lock_user(),
            locks: submitted,
        };
        let times = (clock::now_ms(), expires_ms);
        let renewed = locks.present().renew(path.as_str(), holder, times);
        self.store_locks(renewed.as_slice()).await?;
        Ok(renewed)
    }

    /// Removes the lock with a token. Returns when that is durable.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] if it does not apply to the path, [`Error::Forbidden`] if another user has it.
    pub async fn unlock(&self, path: &TreePath, token: &str) -> Result<(), Error> {
        let (locks, id) = (self.locks(path, false).await?, lock_id(token));
        let mut of_entry = locks.of_entry(path, clock::now_ms()).into_iter();
        let lock = of_entry.find(|lock| Some(lock.id) == id);
        let lock = lock.ok_or_else(|| Error::Conflict("this is not locked with that token".to_owned()))?;
        if lock.user != self.lock_user() {
            return Err(Error::Forbidden("another user has this lock".to_owned()));
        }
        locks.present().remove(&lock);
        table::remove_rows(self.store(), self.association(), &[lock]).await
    }

    /// Commits a command that removes the entry at `from`, or replaces that at `to`.
    ///
    /// The locks of both end, except for those of `to` itself: they apply to the new entry (RFC 4918 §7.6).
    ///
    /// # Errors
    ///
    /// Those of [`UserFiles::change_if`].
    pub async fn change_locked(
        &self,
        (from, to): (Option<&TreePath>, Option<&TreePath>),
        conditions: Vec<Condition>,
        command: Command,
    ) -> Result<ChangeId, Error> {
        let locks = self.all_locks()?;
        let kept = to.filter(|to| locks.present().unbind(to.as_str()));
        let changed = self.change_if(conditions, command).await;
        if let Some(kept) = kept {
            log_unless_stored(self.bind_locks(&locks, kept).await);
        }
        let change = changed?;
        let mut ended = Vec::new();
        for (path, with_own) in [(from, true), (to, false)] {
            if let Some(path) = path.filter(|_| !locks.is_empty()) {
                ended.extend(locks.present().remove_below(path.as_str(), with_own));
            }
        }
        self.forget(&ended).await;
        Ok(change)
    }

    /// Gives the locks of a path that have no entry the one that is there, and stores them.
    async fn bind_locks(&self, locks: &AssociationLocks, path: &TreePath) -> Result<(), Error> {
        // No entry has this time, so the locks end if theirs is gone already.
        let created_at = self.created_at(path)?.unwrap_or(i64::MIN);
        let bound = locks.present().bind(path.as_str(), created_at);
        self.store_locks(&bound).await
    }

    async fn store_locks(&self, locks: &[Lock]) -> Result<(), Error> {
        table::store_rows(self.store(), self.association(), locks).await
    }

    /// Removes the rows of locks that have ended.
    async fn forget(&self, ended: &[Lock]) {
        log_unless_stored(table::remove_rows(self.store(), self.association(), ended).await);
    }

    fn all_locks(&self) -> Result<AssociationLocks, Error> {
        self.gate().shared().locks().of(self.store(), self.association())
    }

    /// Returns the time at which the entry at a path was created; `None` if there is none.
    fn created_at(&self, path: &TreePath) -> Result<Option<i64>, Error> {
        let row = lookup(self.store().view().as_ref(), self.association(), path)?;
        Ok(row.as_ref().map(Row::created_at))
    }

    /// Returns the text that identifies the user among those of the association.
    fn lock_user(&self) -> String {
        let actor = self.grant().actor();
        format!("{}/{}", actor.kind(), actor.name())
    }
}

/// Logs an error that must not fail a request: after a restart, rows are compared with the tree.
fn log_unless_stored(stored: Result<(), Error>) {
    if let Err(error) = stored {
        tracing::debug!(error = error.to_string(), "cannot store a change of locks");
    }
}
