//! Key-value store on fjall, an LSM tree.

use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_common::atomic_file::set_aside;
use filegrid_common::fjall_journal::sync_journal;
use filegrid_common::threads;
use filegrid_tree::{View, ViewError, Visit};
use fjall::{AbstractTree as _, Database, Keyspace, KeyspaceCreateOptions, Readable, Snapshot};
use futures::channel::oneshot;
use futures::future::BoxFuture;

use super::checkpoint::{self, CheckpointError};
use super::checkpoint_schedule::Copies;
use super::damage::Damage;
use super::known_directories::SnapshotView;
use super::{KvBatch, KvError, KvStore, RowChanges};
use crate::limits::{TREE_CACHE_BYTES, TREE_MEMTABLE_BYTES};

/// Number of full memtables that may wait before the committers wait. fjall blocks at four.
const MEMTABLES_WAITING_MAX_COUNT: u64 = 2;
/// Number of table runs that may wait for compaction before the committers wait. fjall blocks at 30.
const RUNS_WAITING_MAX_COUNT: usize = 20;

/// Slots of the record of changes, which take 512 KiB.
const CHANGES_SLOTS_COUNT: usize = 1 << 16;

/// Maximum time that a start searches for damage.
const PROBE_MAX: Duration = Duration::from_millis(500);
/// Interval of rows of which one is also read by its key.
const PROBED_EACH_COUNT: usize = 1000;
/// Free bytes that a rebuild must leave.
const REBUILD_SPARE_BYTES: u64 = 128 << 20;
/// Rows written at once during a rebuild.
const REBUILD_STEP_ROWS: usize = 10_000;

/// The key-value store of a running node.
///
/// If it is damaged on the disk, the next start rebuilds it from the copy beside it and the logs.
pub struct FjallStore {
    directory: PathBuf,
    memtable_bytes: u64,
    database: Database,
    keyspace: Keyspace,
    damage: Arc<Damage>,
    copies: Arc<Copies>,
    changes: Arc<RowChanges>,
}

impl FjallStore {
    /// Opens the store in a directory, which is created if missing. Blocks.
    ///
    /// # Errors
    ///
    /// If the directory cannot be used, or its content is damaged and there is no intact copy.
    pub fn open(path: &Path) -> Result<Self, KvError> {
        let damage = Arc::new(Damage::of(path).map_err(|error| KvError(error.to_string()))?);
        damage.watch_panics();
        let copies = Arc::new(Copies::open(path.with_extension("copy")));
        let open = || Self::open_with(path, TREE_MEMTABLE_BYTES, (&damage, &copies));
        let is_new = !path.exists() && !copies.path().exists();
        if !damage.is_noted() {
            match open() {
                Ok(rows) if rows.is_whole()? => {
                    if is_new {
                        copies.write(rows.snapshot().as_ref(), || Ok(()));
                    }
                    return Ok(rows);
                }
                Ok(_) => {}
                Err(error) => {
                    damage.look_at(&error);
                    if !damage.is_noted() {
                        return Err(broken(error));
                    }
                }
            }
        }
        check_copy(&copies)?;
        set_aside(path).map_err(|error| cannot_rebuild(&error))?;
        let rows = open().map_err(broken)?;
        rows.fill_from_copy()?;
        damage.forget().map_err(|error| cannot_rebuild(&error))?;
        copies.want();
        tracing::warn!("rebuilt the local tree from its copy; newer changes follow from the logs");
        Ok(rows)
    }

    /// Returns false if the store is damaged, or lacks changes that the logs no longer have.
    fn is_whole(&self) -> Result<bool, KvError> {
        let view = self.snapshot();
        if self.probe(view.as_ref()).is_err() && self.damage.is_noted() {
            return Ok(false);
        }
        let is_old = self.copies.is_ahead_of(view.as_ref());
        if is_old.map_err(|error| KvError(error.to_string()))? {
            tracing::error!(
                "the local tree is missing or outdated: rebuilding it from its copy and the logs"
            );
            self.damage.note().map_err(|error| cannot_rebuild(&error))?;
        }
        Ok(!self.damage.is_noted())
    }

    fn probe(&self, view: &dyn View) -> Result<(), ViewError> {
        let end = clock::monotonic() + PROBE_MAX;
        let (mut count, mut sample) = (0, Vec::new());
        view.scan(&[], &[0xff], &mut |key, _| {
            if count % PROBED_EACH_COUNT == 0 {
                sample.push(key.to_vec());
                if clock::monotonic() > end {
                    return ControlFlow::Break(());
                }
            }
            count += 1;
            ControlFlow::Continue(())
        })?;
        for key in sample {
            view.get(&key, &mut |_| ())?;
        }
        Ok(())
    }

    fn fill_from_copy(&self) -> Result<(), KvError> {
        let mut rows = KvBatch::default();
        checkpoint::read(self.copies.path(), |key, value| {
            rows.put(key, value);
            if rows.entries.len() < REBUILD_STEP_ROWS {
                return Ok(());
            }
            self.write(std::mem::take(&mut rows))
        })?;
        self.write(rows)?;
        sync_journal(&self.database, &self.directory).map_err(broken)
    }

    fn open_with(
        path: &Path,
        memtable_bytes: u64,
        (damage, copies): (&Arc<Damage>, &Arc<Copies>),
    ) -> fjall::Result<Self> {
        // fjall writes its journal only when the buffer is full or at `persist`. What a crash takes from it is
        // replayed from the log.
        let database = Database::builder(path)
            .manual_journal_persist(true)
            .cache_size(TREE_CACHE_BYTES)
            // A single worker would not flush memtables while it compacts, and memory would grow without a
            // limit.
            .worker_threads(2)
            .open()?;
        let keyspace = database.keyspace("tree", || {
            KeyspaceCreateOptions::default()
                .manual_journal_persist(true)
                .max_memtable_size(memtable_bytes)
        })?;
        Ok(Self {
            directory: path.to_owned(),
            memtable_bytes,
            database,
            keyspace,
            damage: Arc::clone(damage),
            copies: Arc::clone(copies),
            changes: Arc::new(RowChanges::new(CHANGES_SLOTS_COUNT)),
        })
    }
}

impl KvStore for FjallStore {
    fn snapshot(&self) -> Box<dyn View + Send> {
        Box::new(SnapshotView::take(&self.changes, || FjallView {
            snapshot: self.database.snapshot(),
            keyspace: self.keyspace.clone(),
            damage: Arc::clone(&self.damage),
        }))
    }

    fn write(&self, batch: KvBatch) -> Result<(), KvError> {
        let _running = self.changes.begin(&batch);
        let mut writes = self.database.batch();
        for (key, value) in batch.entries {
            match value {
                Some(value) => writes.insert(&self.keyspace, key, value),
                None => writes.remove(&self.keyspace, key),
            }
        }
        writes.commit().map_err(|error| {
            self.damage.look_at(&error);
            broken(error)
        })
    }

    fn changes(&self) -> &RowChanges {
        &self.changes
    }

    fn is_behind(&self) -> bool {
        self.database.write_buffer_size() > (1 + MEMTABLES_WAITING_MAX_COUNT) * self.memtable_bytes
            || self.keyspace.tree.l0_run_count() > RUNS_WAITING_MAX_COUNT
    }

    fn first_needed_generation(&self, log: u8) -> u64 {
        self.copies.needs_from(log)
    }

    fn report_held_bytes(&self, log: u8, bytes: u64) {
        if !self.copies.is_due(log, bytes) {
            return;
        }
        let (view, copies) = (self.snapshot(), Arc::clone(&self.copies));
        let (database, directory) = (self.database.clone(), self.directory.clone());
        let started = threads::spawn("tree-copy", move || {
            let persist = || sync_journal(&database, &directory).map_err(io::Error::other);
            copies.write(view.as_ref(), persist);
        });
        if let Err(error) = started {
            self.copies.not_started();
            tracing::warn!(%error, "cannot copy the local tree: no thread can be started");
        }
    }

    fn delete_copy(&self) -> bool {
        self.copies.give_up()
    }

    fn request_copy(&self) {
        self.copies.want();
    }

    fn is_damaged(&self) -> bool {
        self.damage.is_noted()
    }

    fn persist(&self) -> BoxFuture<'static, Result<(), KvError>> {
        let (done, result) = oneshot::channel();
        let damage = Arc::clone(&self.damage);
        let (database, directory) = (self.database.clone(), self.directory.clone());
        // Syncs are rare enough for one thread each.
        let thread = threads::spawn("tree-sync", move || {
            // The receiver may be gone; the sync still counts.
            let _ = done.send(sync_journal(&database, &directory).map_err(|error| {
                damage.look_at(&error);
                broken(error)
            }));
        });
        let gone = |error: &dyn std::fmt::Display| KvError(format!("the sync failed: {error}"));
        Box::pin(async move {
            thread.map_err(|error| gone(&error))?;
            result.await.map_err(|error| gone(&error))?
        })
    }
}

struct FjallView {
    snapshot: Snapshot,
    keyspace: Keyspace,
    damage: Arc<Damage>,
}

impl FjallView {
    fn unreadable(&self, error: &fjall::Error) -> ViewError {
        self.damage.look_at(error);
        ViewError(error.to_string())
    }

    fn visit_all(
        &self,
        rows: impl Iterator<Item = fjall::Guard>,
        visit: &mut Visit<'_>,
    ) -> Result<(), ViewError> {
        for row in rows {
            let (key, value) = row.into_inner().map_err(|error| self.unreadable(&error))?;
            if visit(&key, &value).is_break() {
                break;
            }
        }
        Ok(())
    }
}

impl View for FjallView {
    fn get(&self, key: &[u8], with: &mut dyn FnMut(&[u8])) -> Result<bool, ViewError> {
        match self
            .snapshot
            .get(&self.keyspace, shortened(key))
            .map_err(|error| self.unreadable(&error))?
        {
            Some(value) => {
                with(&value);
                Ok(true)
            }
            None => Ok(false),
        }
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), ViewError> {
        let range = shortened(from)..shortened(to);
        self.visit_all(self.snapshot.range(&self.keyspace, range), visit)
    }

    fn scan_back(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), ViewError> {
        let range = shortened(from)..shortened(to);
        self.visit_all(self.snapshot.range(&self.keyspace, range).rev(), visit)
    }
}

/// Cuts a requested key to the length beyond which fjall panics.
///
/// Requests may contain any key. No row has one of nearly that length, so the result stays the same.
fn shortened(key: &[u8]) -> &[u8] {
    key.get(..usize::from(u16::MAX)).unwrap_or(key)
}

fn broken(error: fjall::Error) -> KvError {
    KvError(error.to_string())
}

fn cannot_rebuild(error: &dyn std::fmt::Display) -> KvError {
    KvError(format!("the rebuild failed: {error}"))
}

impl From<CheckpointError> for KvError {
    fn from(error: CheckpointError) -> Self {
        cannot_rebuild(&error)
    }
}

/// Verifies the copy before the tree is touched, and checks that a second tree has room.
fn check_copy(copies: &Copies) -> Result<(), KvError> {
    let disk = rustix::fs::statvfs(copies.path().parent().unwrap_or_else(|| Path::new(".")));
    let disk = disk.map_err(|error| cannot_rebuild(&error))?;
    if disk.f_bavail * disk.f_frsize < copies.bytes() + REBUILD_SPARE_BYTES {
        return Err(cannot_rebuild(
            &"the disk has no room for a second tree; free some space",
        ));
    }
    checkpoint::read(copies.path(), |_, _| Ok(()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
    fn rows_in_memory_have_a_limit() {
        const MEMTABLE_BYTES: u64 = 1 << 20;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("tree");
        let parts = (
            Damage::of(&path).unwrap(),
            Copies::open(path.with_extension("copy")),
        );
        let parts = (&Arc::new(parts.0), &Arc::new(parts.1));
        let rows = FjallStore::open_with(&path, MEMTABLE_BYTES, parts).unwrap();
        let mut waits = 0;
        for batch in 0..4000_u64 {
            while rows.is_behind() {
                waits += 1;
                std::thread::sleep(std::time::Duration::from_millis(1));
            }
            let mut writes = KvBatch::default();
            for row in 0..50_u64 {
                // Use random keys, so that there is something to compact.
                let key = (batch * 50 + row).wrapping_mul(0x9e37_79b9_7f4a_7c15);
                writes.put(key.to_be_bytes().to_vec(), vec![1; 200]);
            }
            rows.write(writes).unwrap();
            let in_memory = rows.database.write_buffer_size();
            assert!(
                in_memory < 5 * MEMTABLE_BYTES,
                "{in_memory} bytes after {waits} waits"
            );
        }
        futures::executor::block_on(rows.persist()).unwrap();
    }
}
