//! The rows on the disk, in an LSM tree of fjall. Only the thread of the write buffer changes it.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use filegrid_common::fjall_database::open_keyspace;
use filegrid_common::fjall_journal::sync_journal;
use filegrid_tree::{View, ViewError, Visit};
use fjall::{AbstractTree as _, Database, Keyspace, PersistMode, Readable, Snapshot};

use super::KvError;
use super::damage::Damage;
use super::empty_ranges::EmptyRanges;
use super::row_table::{Base, RowTable};
use crate::limits::{TREE_CACHE_BYTES, TREE_MEMTABLE_BYTES};

/// Number of sorted runs that may wait for compaction before the next one waits. Reads search all.
const RUNS_WAITING_MAX_COUNT: usize = 20;
/// Pause before the next check of a tree that flushes or compacts.
const WORKERS_WAIT: Duration = Duration::from_millis(5);

/// An open LSM tree. Its errors mark it as damaged if they mean that.
pub(super) struct LsmTree {
    directory: PathBuf,
    database: Database,
    keyspace: Keyspace,
    damage: Arc<Damage>,
    /// Shared by the snapshots of the present rows, and replaced before those rows change.
    empty: Arc<EmptyRanges>,
}

impl LsmTree {
    /// Opens the tree in a directory, which is created if missing.
    pub(super) fn open(path: &Path, damage: &Arc<Damage>) -> Result<Self, KvError> {
        let opened = open_keyspace(path, "tree", TREE_CACHE_BYTES, TREE_MEMTABLE_BYTES);
        let (database, keyspace) = checked(damage, opened)?;
        Ok(Self {
            directory: path.to_owned(),
            database,
            keyspace,
            damage: Arc::clone(damage),
            empty: Arc::default(),
        })
    }

    /// Returns a view of the present rows.
    pub(super) fn snapshot(&self) -> Base {
        Arc::new(LsmSnapshot {
            snapshot: self.database.snapshot(),
            keyspace: self.keyspace.clone(),
            damage: Arc::clone(&self.damage),
            empty: Arc::clone(&self.empty),
        })
    }

    /// Adds the changed rows of a table atomically, as a sorted run, without journal and memtable.
    pub(super) fn add_run(&mut self, table: &RowTable) -> Result<(), KvError> {
        self.empty = Arc::new(self.empty.after(table));
        let add = || {
            // The ingestion would flush the memtable too, but only a flush by a worker removes old journals.
            self.keyspace.rotate_memtable()?;
            self.wait_for_workers()?;
            let mut run = self.keyspace.start_ingestion()?;
            table.each_changed(|key, value| match value {
                Some(value) => run.write(key, value),
                None => run.write_tombstone(key),
            })?;
            run.finish()
        };
        checked(&self.damage, add())
    }

    /// Adds the changed rows of a table atomically, by journal and memtable.
    ///
    /// This suits few rows: every fourth run, however short, makes compaction rewrite a whole level.
    pub(super) fn add_batch(&mut self, table: &RowTable) -> Result<(), KvError> {
        let mut batch = self.database.batch();
        let Ok(()) = table.each_changed(|key, value| {
            match value {
                Some(value) => batch.insert(&self.keyspace, key, value),
                None => batch.remove(&self.keyspace, key),
            }
            Ok::<_, Infallible>(())
        });
        if batch.is_empty() {
            return Ok(());
        }
        self.empty = Arc::new(self.empty.after(table));
        let added = self.wait_for_workers();
        let added = added.and_then(|()| batch.durability(Some(PersistMode::Buffer)).commit());
        checked(&self.damage, added)
    }

    /// Makes all rows durable.
    pub(super) fn sync(&self) -> Result<(), KvError> {
        checked(&self.damage, sync_journal(&self.database, &self.directory))
    }

    /// Waits until no memtable waits for its flush, and few runs for compaction.
    #[allow(clippy::disallowed_methods, reason = "this thread is no shard")]
    fn wait_for_workers(&self) -> fjall::Result<()> {
        let tree = &self.keyspace.tree;
        // A compaction that has ended leaves further ones to the next run, so that must not wait for them.
        let has_many_runs = || tree.l0_run_count() > RUNS_WAITING_MAX_COUNT;
        while tree.sealed_memtable_count() > 0 || (has_many_runs() && self.database.active_compactions() > 0)
        {
            // Fails if a worker has failed, which would never catch up.
            self.database.persist(PersistMode::Buffer)?;
            std::thread::sleep(WORKERS_WAIT);
        }
        Ok(())
    }
}

/// Converts an error of fjall, and marks the tree if it means damage.
fn checked<T>(damage: &Damage, result: fjall::Result<T>) -> Result<T, KvError> {
    result.map_err(|error| {
        damage.look_at(&error);
        KvError(error.to_string())
    })
}

struct LsmSnapshot {
    snapshot: Snapshot,
    keyspace: Keyspace,
    damage: Arc<Damage>,
    empty: Arc<EmptyRanges>,
}

impl LsmSnapshot {
    fn read<T>(&self, result: fjall::Result<T>) -> Result<T, ViewError> {
        checked(&self.damage, result).map_err(|error| ViewError(error.0))
    }

    fn visit_all(
        &self,
        from: &[u8],
        to: &[u8],
        is_back: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), ViewError> {
        let read = |from: &[u8], to: &[u8]| {
            let rows = self.snapshot.range(&self.keyspace, from..to);
            rows.map(|row| self.read(row.into_inner()))
        };
        self.empty
            .scan((shortened(from), shortened(to)), is_back, read, visit)
    }
}

impl View for LsmSnapshot {
    fn get(&self, key: &[u8], with: &mut dyn FnMut(&[u8])) -> Result<bool, ViewError> {
        let value = self.read(self.snapshot.get(&self.keyspace, shortened(key)))?;
        Ok(value.map(|value| with(&value)).is_some())
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), ViewError> {
        self.visit_all(from, to, false, visit)
    }

    fn scan_back(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), ViewError> {
        self.visit_all(from, to, true, visit)
    }
}

/// Cuts a requested key to the length beyond which fjall panics.
///
/// Requests may contain any key. No row has one of nearly that length, so the result stays the same.
fn shortened(key: &[u8]) -> &[u8] {
    key.get(..usize::from(u16::MAX)).unwrap_or(key)
}
