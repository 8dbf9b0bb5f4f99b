//! Locks of one association, and the changes that they forbid (RFC 4918 §6). Does no I/O.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use filegrid_base::error::Error;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::limits::{DAV_ENTRY_LOCKS_MAX_COUNT, DAV_LOCKS_MAX_BYTES, DAV_LOCKS_MAX_COUNT, DAV_LOCKS_RETRY_S};

/// Beginning of all tokens. The ID of the lock follows.
const TOKEN_PREFIX: &str = "opaquelocktoken:";
/// Number of locks from which expired ones are searched.
const PRUNE_MIN_COUNT: usize = 64;
/// Estimate of the memory of a lock without its texts.
const LOCK_BASE_BYTES: usize = 256;

/// A lock on a file or directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    /// Random part of the token.
    pub id: Uuid,
    /// Path in the tree of the association.
    pub path: String,
    /// True if it is the path of a directory.
    pub is_dir: bool,
    /// True if others may have shared locks on the same entry.
    pub is_shared: bool,
    /// True if the lock applies to everything below a directory.
    pub is_deep: bool,
    /// Identity of the user that has the lock.
    pub user: String,
    /// Description of the owner by the client, as an XML element; may be empty.
    pub owner: String,
    /// Time in Unix milliseconds at which the lock ends.
    pub expires_ms: i64,
    /// Time at which its entry was created; `None` for a lock that applies to any entry at its path.
    ///
    /// Those are locks of a root without a row, of an entry that is being created or replaced, and of earlier versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_at: Option<i64>,
}

impl Lock {
    /// Returns the token, with which clients prove that they have the lock.
    #[must_use]
    pub fn token(&self) -> String {
        format!("{TOKEN_PREFIX}{}", self.id)
    }

    /// Returns true unless the lock belongs to another entry than the one with this time of creation.
    pub(super) fn is_of(&self, created_at: Option<i64>) -> bool {
        self.created_at.is_none() || self.created_at == created_at
    }

    /// Returns an estimate of the memory of the lock. The table has its path twice.
    fn memory_bytes(&self) -> usize {
        LOCK_BASE_BYTES + 2 * self.path.len() + self.user.len() + self.owner.len()
    }
}

/// Returns the ID of the lock that a token names; `None` if no lock has such a token.
#[must_use]
pub fn lock_id(token: &str) -> Option<Uuid> {
    Uuid::try_parse(token.strip_prefix(TOKEN_PREFIX)?).ok()
}

/// User of a request, with the lock tokens that it has sent.
#[derive(Debug, Clone, Copy)]
pub(super) struct LockHolder<'a> {
    pub(super) user: &'a str,
    /// IDs of the locks that the tokens name, sorted.
    pub(super) locks: &'a [Uuid],
}

impl LockHolder<'_> {
    /// Returns true if the user has a lock. A token alone is not enough: others can see it.
    fn has(&self, lock: &Lock) -> bool {
        lock.user == self.user && self.locks.binary_search(&lock.id).is_ok()
    }
}

/// Effect of a request on an entry, as far as locks are concerned.
#[derive(Debug, Clone, Copy)]
pub(super) struct LockedChange<'a> {
    /// Path in the tree of the association.
    pub(super) path: &'a str,
    /// True if the entry appears or disappears, which changes its directory too.
    pub(super) changes_directory: bool,
    /// True if everything below the entry changes too.
    pub(super) is_deep: bool,
}

/// Locks of an association by their paths. Expired ones are ignored.
#[derive(Debug, Default)]
pub(super) struct PathLocks {
    by_path: BTreeMap<String, Vec<Lock>>,
    count: usize,
    /// Sum of [`Lock::memory_bytes`].
    bytes: usize,
    /// Number of locks from which expired ones are removed.
    prune_count: usize,
}

impl PathLocks {
    /// Returns true if there are no locks.
    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the locks that apply to an entry: its own, and deep ones of directories above it.
    pub(super) fn of_entry(&self, path: &str, now_ms: i64) -> Vec<&Lock> {
        let mut locks = Vec::new();
        if self.is_empty() {
            return locks;
        }
        for at in lineage(path) {
            let here = self.by_path.get(at).map(Vec::as_slice).unwrap_or_default();
            let here = present(here, now_ms).into_iter();
            locks.extend(here.filter(|lock| lock.is_deep || at == path));
        }
        locks
    }

    /// Returns the locks on each entry below a path.
    fn below(&self, path: &str, now_ms: i64) -> impl Iterator<Item = Vec<&Lock>> {
        let entries = self.by_path.range(range_below(path));
        entries.map(move |(_, locks)| present(locks, now_ms))
    }

    /// Returns true if a lock forbids a change, because the user does not have it.
    pub(super) fn forbid(&self, change: LockedChange<'_>, holder: LockHolder<'_>, now_ms: i64) -> bool {
        if self.is_empty() {
            return false;
        }
        // Of several shared locks one is enough.
        let forbids =
            |locks: Vec<&Lock>| !locks.is_empty() && !locks.into_iter().any(|lock| holder.has(lock));
        let directory = lineage(change.path).nth(1).filter(|_| change.changes_directory);
        forbids(self.of_entry(change.path, now_ms))
            || directory.is_some_and(|directory| forbids(self.of_entry(directory, now_ms)))
            || change.is_deep && self.below(change.path, now_ms).any(forbids)
    }

    /// Adds a lock.
    ///
    /// # Errors
    ///
    /// [`Error::Locked`] if another lock forbids it, [`Error::Unavailable`] if there are too many.
    pub(super) fn add(&mut self, lock: Lock, now_ms: i64) -> Result<(), Error> {
        self.prune(now_ms);
        if self.has_conflict(&lock, now_ms) {
            return Err(Error::Locked("another lock forbids this one".to_owned()));
        }
        if self.is_full() || self.of_entry(&lock.path, now_ms).len() >= DAV_ENTRY_LOCKS_MAX_COUNT {
            return Err(Error::Unavailable {
                detail: "the file or the association has too many locks; try again later".to_owned(),
                retry_after: Duration::from_secs(DAV_LOCKS_RETRY_S),
            });
        }
        self.insert(lock);
        Ok(())
    }

    /// Returns true if a lock cannot be combined with the present ones.
    fn has_conflict(&self, new: &Lock, now_ms: i64) -> bool {
        let excludes = |lock: &Lock| !lock.is_shared || !new.is_shared;
        let mut above = self.of_entry(&new.path, now_ms).into_iter();
        let mut below = self.below(&new.path, now_ms).flatten();
        above.any(excludes) || new.is_deep && below.any(excludes)
    }

    pub(super) fn is_full(&self) -> bool {
        self.count >= DAV_LOCKS_MAX_COUNT || self.bytes >= DAV_LOCKS_MAX_BYTES
    }

    pub(super) fn insert(&mut self, lock: Lock) {
        self.count += 1;
        self.bytes += lock.memory_bytes();
        self.by_path.entry(lock.path.clone()).or_default().push(lock);
    }

    /// Extends the first lock on an entry that the user has, and returns it.
    pub(super) fn renew(
        &mut self,
        path: &str,
        holder: LockHolder<'_>,
        (now_ms, expires_ms): (i64, i64),
    ) -> Option<Lock> {
        let known = self.of_entry(path, now_ms);
        let known = known.into_iter().find(|lock| holder.has(lock))?;
        let (id, path) = (known.id, known.path.clone());
        let locks = self.by_path.get_mut(&path)?;
        let lock = locks.iter_mut().find(|lock| lock.id == id)?;
        lock.expires_ms = expires_ms;
        Some(lock.clone())
    }

    /// Removes a lock. Returns false if it has ended already.
    pub(super) fn remove(&mut self, lock: &Lock) -> bool {
        !self.remove_if(&lock.path, |known| known.id == lock.id).is_empty()
    }

    fn remove_if(&mut self, path: &str, has_ended: impl Fn(&Lock) -> bool) -> Vec<Lock> {
        let Some(locks) = self.by_path.get_mut(path) else {
            return Vec::new();
        };
        let removed: Vec<_> = locks.extract_if(.., |lock| has_ended(lock)).collect();
        if locks.is_empty() {
            self.by_path.remove(path);
        }
        self.discount(&removed);
        removed
    }

    /// Returns the paths with locks: this one, those above it, and with `is_deep` those below it.
    pub(super) fn locked_paths(&self, path: &str, is_deep: bool) -> Vec<String> {
        let above = lineage(path).filter(|at| self.by_path.contains_key(*at));
        let below = is_deep.then(|| self.by_path.range(range_below(path)));
        let below = below.into_iter().flatten().map(|(path, _)| path.as_str());
        above.chain(below).map(str::to_owned).collect()
    }

    /// Removes and returns the locks of a path that do not belong to the entry with this time of creation.
    pub(super) fn remove_outdated(&mut self, path: &str, created_at: Option<i64>) -> Vec<Lock> {
        self.remove_if(path, |lock| !lock.is_of(created_at))
    }

    /// Lets the locks of a path apply to any entry. Returns false if it has none.
    pub(super) fn unbind(&mut self, path: &str) -> bool {
        let locks = self.by_path.get_mut(path);
        locks
            .into_iter()
            .flatten()
            .for_each(|lock| lock.created_at = None);
        self.by_path.contains_key(path)
    }

    /// Lets the locks of a path that apply to any entry belong to one, and returns them.
    pub(super) fn bind(&mut self, path: &str, created_at: i64) -> Vec<Lock> {
        let locks = self.by_path.get_mut(path).into_iter().flatten();
        let bound = locks.filter(|lock| lock.created_at.is_none()).map(|lock| {
            lock.created_at = Some(created_at);
            lock.clone()
        });
        bound.collect()
    }

    /// Removes and returns the locks below a path, and those of the path itself if `with_own` is true.
    pub(super) fn remove_below(&mut self, path: &str, with_own: bool) -> Vec<Lock> {
        let below = self.by_path.extract_if(range_below(path), |_, _| true);
        let mut removed: Vec<_> = below.flat_map(|(_, locks)| locks).collect();
        if with_own {
            removed.extend(self.by_path.remove(path).unwrap_or_default());
        }
        self.discount(&removed);
        removed
    }

    /// Removes expired locks, if there are many more than after the last time, or no more can be added.
    fn prune(&mut self, now_ms: i64) {
        if self.count < self.prune_count.max(PRUNE_MIN_COUNT) && !self.is_full() {
            return;
        }
        let mut expired = Vec::new();
        self.by_path.retain(|_, locks| {
            expired.extend(locks.extract_if(.., |lock| lock.expires_ms <= now_ms));
            !locks.is_empty()
        });
        self.discount(&expired);
        self.prune_count = 2 * self.count;
    }

    /// Subtracts removed locks from the sums.
    fn discount(&mut self, removed: &[Lock]) {
        self.count -= removed.len();
        self.bytes -= removed.iter().map(Lock::memory_bytes).sum::<usize>();
    }
}

/// Returns the locks that have not expired.
fn present(locks: &[Lock], now_ms: i64) -> Vec<&Lock> {
    locks.iter().filter(|lock| lock.expires_ms > now_ms).collect()
}

/// Returns a path and those of all directories above it.
///
/// Works without memory of its own, because paths can have thousands of names.
fn lineage(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(path), |path| {
        let (above, name) = path.rsplit_once('/')?;
        (!name.is_empty()).then_some(if above.is_empty() { "/" } else { above })
    })
}

/// Returns the range of all paths below a path, in the order of their bytes.
fn range_below(path: &str) -> (Bound<String>, Bound<String>) {
    let path = path.trim_end_matches('/');
    // `0` follows the slash.
    let ends = [format!("{path}/"), format!("{path}0")];
    let [from, to] = ends.map(Bound::Excluded);
    (from, to)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1000;

    fn lock(path: &str, is_shared: bool, is_deep: bool) -> Lock {
        Lock {
            id: Uuid::new_v4(),
            path: path.to_owned(),
            is_dir: is_deep,
            is_shared,
            is_deep,
            user: "anna".to_owned(),
            owner: String::new(),
            expires_ms: NOW_MS + 1,
            created_at: None,
        }
    }

    fn table(locks: &[Lock]) -> PathLocks {
        let mut table = PathLocks::default();
        locks.iter().for_each(|lock| table.insert(lock.clone()));
        table
    }

    #[test]
    fn changes_need_the_locks_of_all_entries_that_they_concern() {
        let (file, directory) = (lock("/d/f", false, false), lock("/d", false, false));
        let table = table(&[file.clone(), directory.clone()]);
        let is_blocked = |path, changes_directory, is_deep, known: &[&Lock]| {
            let mut known: Vec<_> = known.iter().map(|lock| lock.id).collect();
            known.sort_unstable();
            let change = LockedChange {
                path,
                changes_directory,
                is_deep,
            };
            let holder = LockHolder {
                user: "anna",
                locks: &known,
            };
            table.forbid(change, holder, NOW_MS)
        };
        assert!(is_blocked("/d/f", false, false, &[]));
        assert!(!is_blocked("/d/f", false, false, &[&file]));
        assert!(is_blocked("/d/f", true, false, &[&file]));
        assert!(!is_blocked("/d/f", true, false, &[&file, &directory]));
        // The lock of the directory is not deep.
        assert!(!is_blocked("/d/g", false, false, &[]));
        assert!(is_blocked("/d/g", true, false, &[]));
        assert!(is_blocked("/d", false, true, &[&directory]));
        assert!(!is_blocked("/d", false, true, &[&directory, &file]));
        assert!(!is_blocked("/e", true, true, &[]));
        assert!(is_blocked("/", false, true, &[&directory]));
    }

    #[test]
    fn tokens_are_valid_for_their_user_only_and_until_the_lock_expires() {
        let own = lock("/f", false, false);
        assert_eq!(lock_id(&own.token()), Some(own.id));
        for other in ["", "DAV:no-lock", "opaquelocktoken:none"] {
            assert_eq!(lock_id(other), None, "{other}");
        }
        let (table, known) = (table(std::slice::from_ref(&own)), [own.id]);
        let change = LockedChange {
            path: "/f",
            changes_directory: false,
            is_deep: false,
        };
        let is_blocked = |user, now_ms| {
            let holder = LockHolder { user, locks: &known };
            table.forbid(change, holder, now_ms)
        };
        assert!(!is_blocked("anna", NOW_MS));
        assert!(is_blocked("ben", NOW_MS));
        assert!(!is_blocked("ben", NOW_MS + 1));
    }

    #[test]
    fn only_shared_locks_can_be_combined() {
        for (old, new, expected) in [
            (lock("/a", true, false), lock("/a", true, false), false),
            (lock("/a", true, false), lock("/a", false, false), true),
            (lock("/a", false, true), lock("/a/b", true, false), true),
            (lock("/a", false, false), lock("/a/b", false, false), false),
            (lock("/a/b", false, false), lock("/a", false, true), true),
            (lock("/a/b", false, false), lock("/a", false, false), false),
            (lock("/ab", false, false), lock("/a", false, true), false),
            (lock("/a b", false, false), lock("/a", false, true), false),
            (lock("/", false, true), lock("/a/b", false, false), true),
            (lock("/a", false, false), lock("/", false, true), true),
        ] {
            let has_conflict = table(std::slice::from_ref(&old)).has_conflict(&new, NOW_MS);
            assert_eq!(has_conflict, expected, "{old:?} {new:?}");
        }
    }

    #[test]
    fn locks_end_with_their_entries() {
        let paths = ["/", "/a", "/a b", "/a/b", "/a/b/c", "/a0", "/b"];
        let left = |path: &str, with_own| {
            let mut table = table(&paths.map(|path| lock(path, false, false)));
            let removed = table.remove_below(path, with_own);
            assert_eq!(table.count + removed.len(), paths.len());
            table.by_path.into_keys().collect::<Vec<_>>()
        };
        assert_eq!(left("/a", true), ["/", "/a b", "/a0", "/b"]);
        assert_eq!(left("/a", false), ["/", "/a", "/a b", "/a0", "/b"]);
        assert_eq!(left("/", false), ["/"]);
        let own = lock("/a", false, false);
        let mut table = table(&[own.clone(), lock("/a", false, false)]);
        assert!(table.remove(&own) && !table.remove(&own));
        assert_eq!(table.count, 1);
    }

    #[test]
    fn expired_locks_leave_room_for_others() {
        let mut table = PathLocks::default();
        let expired = |number: usize| lock(&format!("/{number}"), false, false);
        for number in 0..DAV_LOCKS_MAX_COUNT {
            table.add(expired(number), NOW_MS).unwrap();
        }
        let new = |path: &str| Lock {
            expires_ms: NOW_MS + 10,
            ..lock(path, false, false)
        };
        assert!(matches!(
            table.add(new("/new"), NOW_MS),
            Err(Error::Unavailable { .. })
        ));
        table.add(new("/new"), NOW_MS + 1).unwrap();
        assert_eq!((table.count, table.by_path.len()), (1, 1));
        assert!(table.remove_below("/", false).len() == 1 && table.is_empty() && table.bytes == 0);
    }

    #[test]
    #[ignore = "slow"]
    fn locks_of_an_entry_and_long_paths_are_limited() {
        let mut table = PathLocks::default();
        let mut add = |path: &str| table.add(lock(path, true, true), NOW_MS).is_ok();
        assert!((0..DAV_ENTRY_LOCKS_MAX_COUNT).all(|_| add("/a")));
        assert!(!add("/a") && !add("/a/b") && add("/b"));
        let long = "/x".repeat(2000);
        let count = (0..DAV_LOCKS_MAX_COUNT)
            .take_while(|number| add(&format!("/{number}{long}")))
            .count();
        assert!(count * long.len() <= DAV_LOCKS_MAX_BYTES, "{count}");
    }

    #[test]
    fn locks_are_renewed_by_their_user() {
        let own = lock("/a", false, true);
        let mut table = table(std::slice::from_ref(&own));
        let mut renew = |user, expires_ms| {
            let holder = LockHolder {
                user,
                locks: &[own.id],
            };
            let renewed = table.renew("/a/b", holder, (NOW_MS, expires_ms));
            renewed.map(|lock| lock.expires_ms)
        };
        assert_eq!(renew("ben", NOW_MS + 5), None);
        assert_eq!(renew("anna", NOW_MS + 5), Some(NOW_MS + 5));
        assert_eq!(table.of_entry("/a", NOW_MS + 4).len(), 1);
    }
}
