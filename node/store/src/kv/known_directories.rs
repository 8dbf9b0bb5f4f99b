//! Rows of directories that a thread has read: those above the paths that clients use.
//!
//! Nearly every request looks up a path, and most of its steps are the same as before.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::{Arc, Weak};

use filegrid_tree::{View, ViewError, Visit};
use foldhash::HashMap;

use super::row_changes::{Moment, RowChanges, RowSlot, is_entry};

/// Maximum number of rows per thread. They take about 1 MiB.
const ROWS_MAX_COUNT: usize = 4096;
/// First bytes of the rows of directories, without and with optional fields.
const DIRECTORIES: [u8; 2] = [2, 4];

thread_local! {
    static KNOWN: RefCell<KnownDirectories> = RefCell::default();
}

#[derive(Default)]
struct KnownDirectories {
    /// Record of changes of the store with the rows. Only tests have several stores.
    changes: Weak<RowChanges>,
    rows: HashMap<Vec<u8>, KnownRow>,
}

struct KnownRow {
    value: Rc<[u8]>,
    slot: RowSlot,
    /// Time before the row was read.
    since: Moment,
}

impl KnownDirectories {
    /// Returns the row of a directory as a snapshot shows it that was taken after `taken`.
    fn find(&self, changes: &Arc<RowChanges>, key: &[u8], taken: Moment) -> Option<Rc<[u8]>> {
        let row = self.rows.get(key).filter(|_| self.are_from(changes))?;
        // The row has been the same from `since` until now, and the snapshot was taken in between.
        let is_shown = row.since <= taken && changes.are_unchanged(&[row.slot], row.since);
        is_shown.then(|| Rc::clone(&row.value))
    }

    fn keep(&mut self, changes: &Arc<RowChanges>, key: &[u8], value: &[u8], taken: Moment) {
        if !self.are_from(changes) {
            self.rows.clear();
            self.changes = Arc::downgrade(changes);
        }
        if self.rows.len() >= ROWS_MAX_COUNT {
            self.rows.clear();
        }
        let row = KnownRow {
            value: value.into(),
            slot: changes.slot_of(key),
            since: taken,
        };
        self.rows.insert(key.to_vec(), row);
    }

    fn are_from(&self, changes: &Arc<RowChanges>) -> bool {
        std::ptr::eq(self.changes.as_ptr(), Arc::as_ptr(changes))
    }
}

/// Snapshot that returns the rows of known directories from memory.
pub(super) struct SnapshotView<V> {
    view: V,
    changes: Arc<RowChanges>,
    taken: Option<Moment>,
}

impl<V> SnapshotView<V> {
    /// Takes a snapshot.
    pub(super) fn take(changes: &Arc<RowChanges>, snapshot: impl FnOnce() -> V) -> Self {
        let taken = changes.now();
        Self {
            view: snapshot(),
            changes: Arc::clone(changes),
            taken,
        }
    }
}

impl<V: View> View for SnapshotView<V> {
    fn get(&self, key: &[u8], with: &mut dyn FnMut(&[u8])) -> Result<bool, ViewError> {
        let Some(taken) = self.taken.filter(|_| is_entry(key)) else {
            return self.view.get(key, with);
        };
        if let Some(row) = KNOWN.with_borrow(|known| known.find(&self.changes, key, taken)) {
            with(&row);
            return Ok(true);
        }
        self.view.get(key, &mut |row| {
            if row.first().is_some_and(|kind| DIRECTORIES.contains(kind)) {
                KNOWN.with_borrow_mut(|known| known.keep(&self.changes, key, row, taken));
            }
            with(row);
        })
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), ViewError> {
        self.view.scan(from, to, visit)
    }

    fn scan_back(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), ViewError> {
        self.view.scan_back(from, to, visit)
    }
}

#[cfg(test)]
mod tests {
    use crate::kv::{KvBatch, KvStore, MemoryStore};

    const KEY: &[u8] = b"td";

    fn write(store: &MemoryStore, value: Option<u8>) {
        let mut batch = KvBatch::default();
        match value {
            Some(value) => batch.put(KEY.to_vec(), vec![2, value]),
            None => batch.delete(KEY.to_vec()),
        }
        store.write(batch).unwrap();
    }

    fn read(view: &dyn filegrid_tree::View) -> Option<u8> {
        let mut found = None;
        view.get(KEY, &mut |row| found = row.get(1).copied()).unwrap();
        found
    }

    #[test]
    fn each_snapshot_keeps_its_directories() {
        let store = MemoryStore::default();
        let mut snapshots = vec![(store.snapshot(), None)];
        for value in [Some(1), Some(2), None, Some(3)] {
            write(&store, value);
            snapshots.push((store.snapshot(), value));
            for (view, expected) in snapshots.iter().chain(snapshots.iter().rev()) {
                assert_eq!(read(view.as_ref()), *expected);
            }
        }
    }

    #[test]
    fn stores_do_not_share_directories() {
        let stores = [MemoryStore::default(), MemoryStore::default()];
        write(&stores[0], Some(1));
        write(&stores[1], Some(2));
        for (store, value) in [(&stores[0], 1), (&stores[1], 2), (&stores[0], 1)] {
            assert_eq!(read(store.snapshot().as_ref()), Some(value));
            assert_eq!(read(store.snapshot().as_ref()), Some(value));
        }
    }
}
