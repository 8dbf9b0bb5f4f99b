//! Key-value store in memory, for simulations and tests.
//!
//! It loses unsynced rows in a power cut, can fail, and is rebuilt from a copy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use filegrid_tree::{RowKind, View, ViewError, Visit};
use futures::future::{BoxFuture, ready};
use parking_lot::{Mutex, MutexGuard};

use super::known_directories::SnapshotView;
use super::{KvBatch, KvError, KvStore, RowChanges};
use crate::log::Position;

/// Rows of a store. Snapshots share the keys and values.
pub type Map = BTreeMap<Arc<[u8]>, Arc<[u8]>>;

/// Number of [`KvStore::report_held_bytes`] calls after which the copy is written anew in any case.
const LOOKS_MAX: u64 = 5;
/// Slots of the record of changes. Tests create many stores, with few rows each.
const CHANGES_SLOTS_COUNT: usize = 1 << 10;

/// A key-value store in memory that can lose power.
#[derive(Clone)]
pub struct MemoryStore(Arc<Mutex<Inner>>, Arc<RowChanges>);

#[derive(Default)]
struct Inner {
    /// Rows that every snapshot sees.
    now: Arc<Map>,
    /// Rows that survive a power cut.
    durable: Arc<Map>,
    /// Batches that are not durable yet, oldest first.
    since: Vec<KvBatch>,
    /// State of the copy for rebuilds; `None` if the store keeps none.
    copies: Option<Copies>,
    failure: Failure,
}

/// The copy of the rows. See [`KvStore::first_needed_generation`].
#[derive(Clone)]
struct Copies {
    /// Rows of the copy; `None` if it was deleted.
    rows: Option<Arc<Map>>,
    looks: u64,
    /// Bytes that the rows take on the disk.
    bytes: Arc<AtomicU64>,
}

/// Number of reads and writes that still succeed; [`NEVER`] if all do.
#[derive(Clone)]
struct Failure(Arc<AtomicU64>);

const NEVER: u64 = u64::MAX;

impl Default for Failure {
    fn default() -> Self {
        Self(Arc::new(AtomicU64::new(NEVER)))
    }
}

impl Failure {
    fn has_come(&self) -> bool {
        self.0.load(Ordering::Relaxed) == 0
    }

    /// Counts a read or a write; fails if none is left.
    fn count(&self) -> Result<(), String> {
        let step = |left: u64| (left != NEVER).then(|| left.saturating_sub(1));
        let _ = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, step);
        if self.has_come() {
            Err("the rows are damaged".to_owned())
        } else {
            Ok(())
        }
    }
}

impl Default for MemoryStore {
    fn default() -> Self {
        Self::new(Inner::default())
    }
}

impl MemoryStore {
    /// Creates a store that keeps a copy, from which [`MemoryStore::rebuilt`] restores it.
    #[must_use]
    pub fn with_copies() -> Self {
        let copies = Copies {
            // A new store has no rows, and the logs are complete.
            rows: Some(Arc::default()),
            looks: 0,
            bytes: Arc::default(),
        };
        Self::new(Inner {
            copies: Some(copies),
            ..Inner::default()
        })
    }

    fn new(inner: Inner) -> Self {
        let changes = RowChanges::new(CHANGES_SLOTS_COUNT);
        Self(Arc::new(Mutex::new(inner)), Arc::new(changes))
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }

    /// Counts the bytes of the rows in `bytes` from now on. Starts are not counted: they have a reserve.
    pub fn count_bytes(&self, bytes: Arc<AtomicU64>) {
        let mut inner = self.inner();
        bytes.store(length(&inner.now), Ordering::Relaxed);
        if let Some(copies) = &mut inner.copies {
            copies.bytes = bytes;
        }
    }

    /// Makes all reads and writes fail after so many have succeeded; never without a number.
    pub fn fail_after(&self, operations: Option<u64>) {
        let left = operations.unwrap_or(NEVER);
        self.inner().failure.0.store(left, Ordering::Relaxed);
    }

    /// Returns the store as found after a power cut.
    ///
    /// It has all persisted batches, and a prefix of the later ones. `keep` gets their number and returns the
    /// length of the prefix.
    #[must_use]
    pub fn power_cut(&self, keep: impl FnOnce(usize) -> usize) -> Self {
        let inner = self.inner();
        let mut map = Map::clone(&inner.durable);
        let kept = keep(inner.since.len());
        for batch in inner.since.iter().take(kept) {
            change(&mut map, batch);
        }
        Self::found(Arc::new(map), inner.copies.clone())
    }

    /// Returns the store as rebuilt after damage; `None` if there is no copy.
    #[must_use]
    pub fn rebuilt(&self) -> Option<Self> {
        let copies = self.inner().copies.clone()?;
        Some(Self::found(copies.rows.clone()?, Some(copies)))
    }

    fn found(map: Arc<Map>, copies: Option<Copies>) -> Self {
        let copies = copies.map(|copies| Copies {
            bytes: Arc::default(),
            ..copies
        });
        Self::new(Inner {
            now: Arc::clone(&map),
            durable: map,
            copies,
            ..Inner::default()
        })
    }

    /// Returns all rows, to compare two stores.
    #[must_use]
    pub fn dump(&self) -> Arc<Map> {
        Arc::clone(&self.inner().now)
    }
}

impl Inner {
    fn persist(&mut self) {
        self.durable = Arc::clone(&self.now);
        self.since.clear();
        if let Some(copies) = &self.copies {
            copies.bytes.store(length(&self.now), Ordering::Relaxed);
        }
    }
}

impl KvStore for MemoryStore {
    fn snapshot(&self) -> Box<dyn View + Send> {
        Box::new(SnapshotView::take(&self.1, || {
            let inner = self.inner();
            MemoryView {
                rows: Arc::clone(&inner.now),
                failure: inner.failure.clone(),
            }
        }))
    }

    fn write(&self, batch: KvBatch) -> Result<(), KvError> {
        let _running = self.1.begin(&batch);
        let mut inner = self.inner();
        inner.failure.count().map_err(KvError)?;
        change(Arc::make_mut(&mut inner.now), &batch);
        if let Some(copies) = &inner.copies {
            let values = batch.entries.iter().map(|(key, value)| (key, value.as_deref()));
            let bytes = values.map(|(key, value)| key.len() + value.map_or(0, <[u8]>::len));
            copies
                .bytes
                .fetch_add(bytes.sum::<usize>() as u64, Ordering::Relaxed);
        }
        inner.since.push(batch);
        Ok(())
    }

    fn changes(&self) -> &RowChanges {
        &self.1
    }

    fn is_behind(&self) -> bool {
        false
    }

    fn first_needed_generation(&self, log: u8) -> u64 {
        let inner = self.inner();
        let copy = inner.copies.as_ref().and_then(|copies| copies.rows.as_ref());
        let position = |copy: &Arc<Map>| {
            let noted = copy.get([RowKind::Position.byte(), log].as_slice())?;
            serde_json::from_slice::<Position>(noted).ok()
        };
        copy.map_or(u64::MAX, |copy| {
            position(copy).map_or(0, |position| position.generation)
        })
    }

    fn report_held_bytes(&self, _log: u8, bytes: u64) {
        let mut inner = self.inner();
        let now = Arc::clone(&inner.now);
        let Some(copies) = &mut inner.copies else { return };
        copies.looks += 1;
        let known = copies.rows.as_deref().map_or(0, length);
        if bytes > known || copies.looks >= LOOKS_MAX {
            (copies.rows, copies.looks) = (Some(now), 0);
            // The rows must never be older than their copy.
            inner.persist();
        }
    }

    fn delete_copy(&self) -> bool {
        let mut inner = self.inner();
        if let Some(copies) = &mut inner.copies {
            copies.rows = None;
        }
        true
    }

    fn request_copy(&self) {
        if let Some(copies) = &mut self.inner().copies {
            copies.looks = LOOKS_MAX;
        }
    }

    fn is_damaged(&self) -> bool {
        self.inner().failure.has_come()
    }

    fn persist(&self) -> BoxFuture<'static, Result<(), KvError>> {
        let mut inner = self.inner();
        let counted = inner.failure.count().map_err(KvError);
        if counted.is_ok() {
            inner.persist();
        }
        Box::pin(ready(counted))
    }
}

fn change(map: &mut Map, batch: &KvBatch) {
    for (key, value) in &batch.entries {
        match value {
            Some(value) => map.insert(key.as_slice().into(), value.as_slice().into()),
            None => map.remove(key.as_slice()),
        };
    }
}

fn length(map: &Map) -> u64 {
    map.iter()
        .map(|(key, value)| (key.len() + value.len()) as u64)
        .sum()
}

struct MemoryView {
    rows: Arc<Map>,
    failure: Failure,
}

impl View for MemoryView {
    fn get(&self, key: &[u8], with: &mut dyn FnMut(&[u8])) -> Result<bool, ViewError> {
        self.failure.count().map_err(ViewError)?;
        Ok(self.rows.get(key).map(|value| with(value)).is_some())
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), ViewError> {
        self.failure.count().map_err(ViewError)?;
        if from < to {
            for (key, value) in self
                .rows
                .range::<[u8], _>((std::ops::Bound::Included(from), std::ops::Bound::Excluded(to)))
            {
                if visit(key, value).is_break() {
                    break;
                }
            }
        }
        Ok(())
    }
}
