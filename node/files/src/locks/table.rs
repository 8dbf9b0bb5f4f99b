//! Table of the WebDAV locks of all associations.
//!
//! All shards share them in memory. They are stored with the tree, because clients keep their tokens during a restart.
//!
//! # Layout
//!
//! Each lock is a row of a consumer: `w`, `l`, association (16), ID (16); the [`Lock`] as JSON.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_store::{Committer, Consumer, Store, StoreError};
use filegrid_tree::{AssociationId, TreePath};
use parking_lot::{Mutex, MutexGuard};

use super::path_locks::{Lock, PathLocks};
use crate::limits::{DAV_ENTRY_LOCKS_MAX_COUNT, DAV_LOCK_MAX_S};

/// Locks of one association, which its requests on all shards share. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct AssociationLocks(Arc<Mutex<PathLocks>>);

impl AssociationLocks {
    /// Returns the present locks. Others wait until the result is dropped.
    ///
    /// Requests copy what they need for longer. Copies of the whole table would fill the memory with slow listings.
    pub(super) fn present(&self) -> MutexGuard<'_, PathLocks> {
        self.0.lock()
    }

    /// Returns true if there are no locks.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.present().is_empty()
    }

    /// Returns the locks that apply to a path at a time: its own, and deep ones of directories above it.
    #[must_use]
    pub fn of_entry(&self, path: &TreePath, now_ms: i64) -> Vec<Lock> {
        let locks = self.present();
        locks
            .of_entry(path.as_str(), now_ms)
            .into_iter()
            .cloned()
            .collect()
    }

    /// Passes the locks that a listing shows for the entry with this time of creation to `visit`.
    pub fn list(&self, path: &TreePath, created_at: Option<i64>, now_ms: i64, visit: impl FnMut(&Lock)) {
        let locks = self.present();
        let of_entry = locks.of_entry(path.as_str(), now_ms).into_iter();
        let of_entry = of_entry.filter(|lock| lock.path != path.as_str() || lock.is_of(created_at));
        // There can be more if those of directories above it are newer.
        of_entry.take(DAV_ENTRY_LOCKS_MAX_COUNT).for_each(visit);
    }

    /// Returns true if a lock applies to the entry with this time of creation.
    pub(crate) fn has_lock(&self, path: &TreePath, created_at: i64) -> bool {
        let mut has_lock = false;
        self.list(path, Some(created_at), clock::now_ms(), |_| has_lock = true);
        has_lock
    }
}

/// Locks of all associations whose files this node has. Shared by all shards.
///
/// It reads the stored locks when it is used first, because the logs must be recovered before.
#[derive(Default)]
pub(crate) struct LockTable(Mutex<Option<HashMap<AssociationId, AssociationLocks>>>);

impl LockTable {
    fn load(store: &Store) -> Result<HashMap<AssociationId, AssociationLocks>, StoreError> {
        let mut all: HashMap<AssociationId, AssociationLocks> = HashMap::new();
        let now_ms = clock::now_ms();
        // The clock may have been set back since, and no lock may last longer than the limit.
        let latest_ms = now_ms.saturating_add_unsigned(1000 * DAV_LOCK_MAX_S);
        let (from, to) = Consumer::DavLock.range();
        store.view().scan(&from, &to, &mut |key, value| {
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

    /// Replaces the locks of an association without requests by its stored ones.
    pub(crate) fn reload(&self, store: &Store, association: AssociationId) -> Result<(), StoreError> {
        if let Some(all) = &mut *self.0.lock() {
            all.insert(
                association,
                Self::load(store)?.remove(&association).unwrap_or_default(),
            );
        }
        Ok(())
    }

    /// Returns the locks of an association.
    ///
    /// # Errors
    ///
    /// If the stored locks cannot be read.
    pub(crate) fn of(&self, store: &Store, association: AssociationId) -> Result<AssociationLocks, Error> {
        let mut state = self.0.lock();
        let all = match state.take() {
            Some(all) => all,
            None => Self::load(store)?,
        };
        Ok(state.insert(all).entry(association).or_default().clone())
    }
}

/// Stores locks. Returns when that is durable.
pub(super) async fn store_rows(
    store: &Store,
    association: AssociationId,
    locks: &[Lock],
) -> Result<(), Error> {
    if locks.is_empty() {
        return Ok(());
    }
    let rows = locks.iter().map(|lock| stored_row(association, lock));
    let rows = rows.collect::<Result<_, _>>()?;
    Ok(store.event_log().write(association, rows).await?)
}

/// Removes the rows of locks. Returns when that is durable.
pub(super) async fn remove_rows(
    store: &Store,
    association: AssociationId,
    locks: &[Lock],
) -> Result<(), Error> {
    if locks.is_empty() {
        return Ok(());
    }
    let rows = locks.iter().map(|lock| (lock.key(association), None));
    Ok(store.event_log().write(association, rows.collect()).await?)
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
