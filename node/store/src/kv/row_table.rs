//! Table in memory with the newest rows, in front of older ones.
//!
//! A snapshot is a table and the number of a write. The table keeps a replaced value only while it has snapshots, so a
//! row that changes a thousand times usually takes the memory of one.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::mem::replace;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use filegrid_tree::{View, ViewError, Visit};
use fjall::Slice;
use parking_lot::RwLock;
use smallvec::SmallVec;

use super::KvBatch;

/// Rows that are written or scanned under one lock: some 50 microseconds.
const STEP_MAX_ROWS: usize = 256;
/// Rows of the first step of a scan. Many scans end after a few.
const STEP_MIN_ROWS: usize = 8;
/// Memory of a row besides its key and value, in a half-full node of the B-tree.
const ROW_EXTRA_BYTES: usize = 200;

/// A key. Most lie in the nodes of the B-tree, so that comparing them follows no pointer.
type Key = SmallVec<u8, 48>;
/// Rows that a table lies on. They never change.
pub(super) type Base = Arc<dyn View + Send + Sync>;

/// Value of a row from a write on; `None` if the write has removed it.
struct Version {
    write: u64,
    value: Option<Slice>,
}

/// Changed rows, and the rows that they lie on.
pub(super) struct RowTable {
    state: RwLock<State>,
    bytes: AtomicUsize,
    /// Number of open snapshots.
    snapshots: AtomicUsize,
}

struct State {
    newest: BTreeMap<Key, Version>,
    /// Replaced versions that snapshots may need, oldest first.
    replaced: BTreeMap<Key, Vec<Version>>,
    replaced_bytes: usize,
    /// Number of complete writes.
    writes: u64,
    base: Base,
}

impl State {
    /// Returns the version of a row after a number of writes; `None` if the base has it.
    fn version_at<'s>(&'s self, key: &[u8], newest: &'s Version, writes: u64) -> Option<&'s Version> {
        if newest.write <= writes {
            return Some(newest);
        }
        let replaced = self.replaced.get(key)?;
        let count = replaced.partition_point(|version| version.write <= writes);
        replaced.get(count.checked_sub(1)?)
    }
}

impl RowTable {
    /// Creates a table without changes.
    pub(super) fn over(base: Base) -> Arc<Self> {
        Arc::new(Self {
            state: RwLock::new(State {
                newest: BTreeMap::new(),
                replaced: BTreeMap::new(),
                replaced_bytes: 0,
                writes: 0,
                base,
            }),
            bytes: AtomicUsize::new(0),
            snapshots: AtomicUsize::new(0),
        })
    }

    /// Replaces the base by one with equal rows.
    pub(super) fn set_base(&self, base: Base) {
        let old = std::mem::replace(&mut self.state.write().base, base);
        // It may be a whole table, which takes too long to free under the lock.
        drop(old);
    }

    /// Returns the memory of the changed rows, roughly; 0 if there are none.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Applies a batch, which a snapshot shows completely or not at all. Calls must not overlap.
    pub(super) fn write(&self, batch: KvBatch) {
        let (mut bytes, mut rows) = (self.bytes(), batch.entries.into_iter());
        let mut state = self.state.write();
        let write = state.writes + 1;
        let has_snapshots = self.snapshots.load(Ordering::SeqCst) > 0;
        if !has_snapshots {
            state.replaced.clear();
            bytes -= std::mem::take(&mut state.replaced_bytes);
        }
        // A snapshot may begin between two steps.
        let keeps_replaced = has_snapshots || rows.len() > STEP_MAX_ROWS;
        loop {
            let state_now = &mut *state;
            for (key, value) in rows.by_ref().take(STEP_MAX_ROWS) {
                let value = value.as_deref().map(Slice::new);
                let new = Version { write, value };
                bytes += new.bytes(&key);
                let old = match state_now.newest.entry(Key::from(key.as_slice())) {
                    Entry::Occupied(mut known) => known.insert(new),
                    Entry::Vacant(unknown) => {
                        unknown.insert(new);
                        continue;
                    }
                };
                if keeps_replaced && old.write < write {
                    state_now.replaced_bytes += old.bytes(&key);
                    let versions = state_now.replaced.entry(Key::from(key.as_slice()));
                    versions.or_default().push(old);
                } else {
                    bytes -= old.bytes(&key);
                }
            }
            if rows.len() == 0 {
                break;
            }
            parking_lot::RwLockWriteGuard::bump(&mut state);
        }
        state.writes = write;
        self.bytes.store(bytes, Ordering::Relaxed);
    }

    /// Returns a view of all complete writes.
    pub(super) fn snapshot(self: Arc<Self>) -> TableSnapshot {
        // In this order: a write that has not seen the snapshot is complete before the lock is free.
        self.snapshots.fetch_add(1, Ordering::SeqCst);
        let writes = self.state.read().writes;
        TableSnapshot { table: self, writes }
    }

    /// Returns the keys from `from` up to the greater key `to` that the table sets, in their order.
    pub(super) fn keys_with_values(&self, from: &[u8], to: &[u8]) -> Vec<Key> {
        let state = self.state.read();
        let rows = state.newest.range(Key::from(from)..Key::from(to));
        let set = rows.filter(|(_, version)| version.value.is_some());
        set.map(|(key, _)| key.clone()).collect()
    }

    /// Passes each changed row to `with` once, in the order of the keys. Writes wait meanwhile.
    pub(super) fn each_changed<E>(
        &self,
        mut with: impl FnMut(&[u8], Option<Slice>) -> Result<(), E>,
    ) -> Result<(), E> {
        let state = self.state.read();
        let mut rows = state.newest.iter();
        rows.try_for_each(|(key, version)| with(key, version.value.clone()))
    }
}

impl Version {
    fn bytes(&self, key: &[u8]) -> usize {
        ROW_EXTRA_BYTES + key.len() + self.value.as_ref().map_or(0, |value| value.len())
    }
}

/// The rows after a number of writes. It calls no callback under the lock, so those may read and write.
pub(super) struct TableSnapshot {
    table: Arc<RowTable>,
    writes: u64,
}

impl Drop for TableSnapshot {
    fn drop(&mut self) {
        self.table.snapshots.fetch_sub(1, Ordering::SeqCst);
    }
}

impl View for TableSnapshot {
    fn get(&self, key: &[u8], with: &mut dyn FnMut(&[u8])) -> Result<bool, ViewError> {
        let state = self.table.state.read();
        let newest = state.newest.get(key);
        let Some(version) = newest.and_then(|newest| state.version_at(key, newest, self.writes)) else {
            let base = Arc::clone(&state.base);
            drop(state);
            return base.get(key, with);
        };
        let value = version.value.clone();
        drop(state);
        Ok(value.map(|value| with(&value)).is_some())
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), ViewError> {
        self.merge(from, to, false, visit)
    }

    fn scan_back(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), ViewError> {
        self.merge(from, to, true, visit)
    }
}

/// Changed rows in the order of a scan; `None` for a removed one.
type ChangedRows = Vec<(Key, Option<Slice>)>;

impl TableSnapshot {
    /// Visits the rows of the base and the changed ones, in the order of their keys.
    ///
    /// Each step scans the base only as far as its changed rows go. Once the table is written, the LSM tree has these
    /// too, hidden from an older snapshot, and would pass all of them in search of its first row.
    fn merge(&self, from: &[u8], to: &[u8], is_back: bool, visit: &mut Visit<'_>) -> Result<(), ViewError> {
        let mut rest = Key::from(from)..Key::from(to);
        let mut count = STEP_MIN_ROWS;
        while rest.start < rest.end {
            let (changed, border) = self.copy_changed(&rest, is_back, count);
            let step = if is_back {
                let start = border.unwrap_or_else(|| rest.start.clone());
                start.clone()..replace(&mut rest.end, start)
            } else {
                let end = border.unwrap_or_else(|| rest.end.clone());
                replace(&mut rest.start, end.clone())..end
            };
            if self.merge_step(&step, is_back, changed, visit)?.is_break() {
                break;
            }
            count = (2 * count).min(STEP_MAX_ROWS);
        }
        Ok(())
    }

    /// Copies the changed rows among the next `count` keys of a range.
    ///
    /// If further keys follow, also returns the one at which the range is split between them.
    fn copy_changed(&self, range: &Range<Key>, is_back: bool, count: usize) -> (ChangedRows, Option<Key>) {
        let state = self.table.state.read();
        let mut rows = state.newest.range::<Key, _>(&range.start..&range.end);
        let mut next = || if is_back { rows.next_back() } else { rows.next() };
        let (mut changed, mut last) = (Vec::new(), None);
        for (key, newest) in std::iter::from_fn(&mut next).take(count) {
            let version = state.version_at(key, newest, self.writes);
            changed.extend(version.map(|version| (key.clone(), version.value.clone())));
            last = Some(key);
        }
        let border = next().and_then(|(following, _)| if is_back { last } else { Some(following) });
        (changed, border.cloned())
    }

    /// Visits the rows of the base in a range, and all changed ones of that range.
    fn merge_step(
        &self,
        range: &Range<Key>,
        is_back: bool,
        changed: ChangedRows,
        visit: &mut Visit<'_>,
    ) -> Result<ControlFlow<()>, ViewError> {
        let (mut changed, mut flow) = (changed.into_iter().peekable(), ControlFlow::Continue(()));
        let mut merge_row = |key: &[u8], value: &[u8]| {
            let is_due = |other: &[u8]| if is_back { other >= key } else { other <= key };
            let mut is_replaced = false;
            while let Some((other, new)) = changed.next_if(|(other, _)| is_due(other)) {
                is_replaced = other.as_slice() == key;
                new.map_or(ControlFlow::Continue(()), |new| visit(&other, &new))?;
            }
            if is_replaced {
                ControlFlow::Continue(())
            } else {
                visit(key, value)
            }
        };
        let visit_base: &mut Visit<'_> = &mut |key, value| {
            flow = merge_row(key, value);
            flow
        };
        let base = Arc::clone(&self.table.state.read().base);
        if is_back {
            base.scan_back(&range.start, &range.end, visit_base)?;
        } else {
            base.scan(&range.start, &range.end, visit_base)?;
        }
        if flow.is_break() {
            return Ok(flow);
        }
        Ok(changed.try_for_each(|(key, new)| new.map_or(ControlFlow::Continue(()), |new| visit(&key, &new))))
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    /// Base without rows, which notes the end of each scan.
    #[derive(Default)]
    struct Ends(Mutex<Vec<Vec<u8>>>);

    impl View for Ends {
        fn get(&self, _: &[u8], _: &mut dyn FnMut(&[u8])) -> Result<bool, ViewError> {
            Ok(false)
        }

        fn scan(&self, _: &[u8], to: &[u8], _: &mut Visit<'_>) -> Result<(), ViewError> {
            self.0.lock().push(to.to_vec());
            Ok(())
        }
    }

    #[test]
    fn a_short_scan_does_not_search_the_base_below_all_changed_rows() {
        let (base, mut batch) = (Arc::new(Ends::default()), KvBatch::default());
        let table = RowTable::over(base.clone());
        (0..200).for_each(|key| batch.put(vec![key], Vec::new()));
        table.write(batch);
        let first = table
            .snapshot()
            .scan(&[], &[255], &mut |_, _| ControlFlow::Break(()));
        first.unwrap();
        assert_eq!(*base.0.lock(), [[8]]);
    }
}
