//! Table of the WebDAV locks of all associations.
//!
//! All shards share them in memory. They are stored with the tree, because clients keep their tokens during a restart.
//! Other protocols ignore locks.
//!
//! # Layout
//!
//! Each lock is a row of a consumer: `w`, `l`, association (16), ID (16); the [`Lock`] as JSON.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_store::{Committer, Consumer, EventLog, StoreError};
use filegrid_tree::AssociationId;
use parking_lot::{Mutex, MutexGuard};

use super::path_locks::{Lock, LockHolder, PathLocks};
use crate::limits::DAV_LOCK_MAX_S;

/// Locks of one association, which its requests on all shards share.
#[derive(Debug, Default)]
pub(super) struct AssociationLocks(Mutex<PathLocks>);

impl AssociationLocks {
    /// Returns the present locks. Others wait until the result is dropped.
    ///
    /// Requests copy what they need for longer. Copies of the whole table would fill the memory with slow listings.
    pub(super) fn present(&self) -> MutexGuard<'_, PathLocks> {
        self.0.lock()
    }
}

/// Locks of all associations whose files this node has. Shared by all shards.
pub struct LockTable {
    rows: EventLog,
    state: Mutex<TableState>,
}

#[derive(Default)]
struct TableState {
    is_loaded: bool,
    locks: HashMap<AssociationId, Arc<AssociationLocks>>,
}

impl LockTable {
    /// Creates the table.
    ///
    /// It reads the stored locks when it is used first, because the logs must be recovered before.
    #[must_use]
    pub fn new(rows: EventLog) -> Arc<Self> {
        Arc::new(Self {
            rows,
            state: Mutex::default(),
        })
    }

    fn load(&self) -> Result<HashMap<AssociationId, Arc<AssociationLocks>>, StoreError> {
        let mut all: HashMap<AssociationId, Arc<AssociationLocks>> = HashMap::new();
        let now_ms = clock::now_ms();
        // The clock may have been set back since, and no lock may last longer than the limit.
        let latest_ms = now_ms.saturating_add_unsigned(1000 * DAV_LOCK_MAX_S);
        let (from, to) = Consumer::DavLock.range();
        self.rows.view().scan(&from, &to, &mut |key, value| {
            let association = key.get(2..).and_then(AssociationId::split_from);
            if let (Some((association, _)), Ok(lock)) = (association, serde_json::from_slice::<Lock>(value))
                && lock.expires_ms > now_ms
            {
                let expires_ms = lock.expires_ms.min(latest_ms);
                let locks = all.entry(association).or_default();
                locks.present().insert(Lock { expires_ms, ..lock });
            }
            ControlFlow::Continue(())
        })?;
        Ok(all)
    }

    /// Returns the locks of an association.
    ///
    /// # Errors
    ///
    /// If the stored locks cannot be read.
    pub(super) fn of(&self, association: AssociationId) -> Result<Arc<AssociationLocks>, Error> {
        let mut state = self.state.lock();
        if !state.is_loaded {
            state.locks = self.load()?;
            state.is_loaded = true;
        }
        Ok(Arc::clone(state.locks.entry(association).or_default()))
    }

    /// Adds a lock. Returns when it is durable.
    ///
    /// # Errors
    ///
    /// [`Error::Locked`] if another lock forbids it, [`Error::Unavailable`] if there are too many, or if the lock
    /// cannot be stored.
    pub(super) async fn add(&self, association: AssociationId, lock: &Lock) -> Result<(), Error> {
        let row = stored_row(association, lock)?;
        let locks = self.of(association)?;
        locks.present().add(lock.clone(), clock::now_ms())?;
        let written = self.rows.write(association, vec![row]).await;
        if written.is_err() {
            locks.present().remove(lock);
        }
        Ok(written?)
    }

    /// Extends a lock that applies to a path, and returns it.
    ///
    /// Returns `None` if the user does not have such a lock.
    ///
    /// # Errors
    ///
    /// If the lock cannot be stored.
    pub(super) async fn renew(
        &self,
        association: AssociationId,
        path: &str,
        holder: LockHolder<'_>,
        expires_ms: i64,
    ) -> Result<Option<Lock>, Error> {
        let times = (clock::now_ms(), expires_ms);
        let renewed = self.of(association)?.present().renew(path, holder, times);
        if let Some(lock) = &renewed {
            let row = stored_row(association, lock)?;
            self.rows.write(association, vec![row]).await?;
        }
        Ok(renewed)
    }

    /// Removes a lock. Returns when that is durable.
    ///
    /// # Errors
    ///
    /// If that cannot be stored.
    pub(super) async fn remove(&self, association: AssociationId, lock: &Lock) -> Result<(), Error> {
        if !self.of(association)?.present().remove(lock) {
            return Ok(());
        }
        self.remove_rows(association, std::slice::from_ref(lock)).await
    }

    /// Removes the locks below a path, and those of the path itself if `with_own` is true.
    ///
    /// Returns when that is durable.
    ///
    /// # Errors
    ///
    /// If that cannot be stored.
    pub(super) async fn remove_below(
        &self,
        association: AssociationId,
        path: &str,
        with_own: bool,
    ) -> Result<(), Error> {
        let removed = self.of(association)?.present().remove_below(path, with_own);
        self.remove_rows(association, &removed).await
    }

    async fn remove_rows(&self, association: AssociationId, removed: &[Lock]) -> Result<(), Error> {
        if removed.is_empty() {
            return Ok(());
        }
        let rows = removed.iter().map(|lock| (lock.key(association), None));
        Ok(self.rows.write(association, rows.collect()).await?)
    }
}

impl Lock {
    fn key(&self, association: AssociationId) -> Vec<u8> {
        Consumer::DavLock.key(&[association.as_bytes(), self.id.as_bytes()])
    }
}

/// Returns the row of a lock.
fn stored_row(association: AssociationId, lock: &Lock) -> Result<(Vec<u8>, Option<Vec<u8>>), Error> {
    let value = serde_json::to_vec(lock).map_err(|error| Error::Internal(error.to_string()))?;
    Ok((lock.key(association), Some(value)))
}

/// Removes the rows of locks that have expired.
///
/// Reads a limited number after `cursor`, and sets that to the last one, or clears it at the end.
///
/// # Errors
///
/// If the tree cannot be read or written.
pub fn forget_locks(committer: &Committer, cursor: &mut Vec<u8>, now_ms: i64) -> Result<(), StoreError> {
    committer.forget_consumer_rows(Consumer::DavLock, cursor, &|value| has_expired(value, now_ms))
}

fn has_expired(value: &[u8], now_ms: i64) -> bool {
    !matches!(serde_json::from_slice::<Lock>(value), Ok(lock) if lock.expires_ms > now_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_of_expired_and_unreadable_locks_are_forgotten() {
        const NOW_MS: i64 = 1000;
        let own = Lock {
            expires_ms: NOW_MS + 1,
            ..Lock::default()
        };
        let value = serde_json::to_vec(&own).unwrap();
        assert!(!has_expired(&value, NOW_MS) && has_expired(&value, NOW_MS + 1));
        assert!(has_expired(b"{", NOW_MS));
    }
}
