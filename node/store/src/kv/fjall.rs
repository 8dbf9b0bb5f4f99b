//! Key-value store of a running node: a write buffer, an LSM tree of fjall, and its copy.

use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_common::atomic_file::set_aside;
use filegrid_common::threads;
use filegrid_tree::{View, ViewError};
use futures::executor::block_on;
use futures::future::BoxFuture;

use super::checkpoint::{self, CheckpointError};
use super::checkpoint_schedule::Copies;
use super::damage::Damage;
use super::known_directories::SnapshotView;
use super::lsm_tree::LsmTree;
use super::write_buffer::WriteBuffer;
use super::{KvBatch, KvError, KvStore, RowChanges};
use crate::limits::TREE_TABLE_BYTES;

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
    buffer: WriteBuffer,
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
        Self::open_with(path, TREE_TABLE_BYTES)
    }

    /// Opens a store whose write buffer has tables of a given size.
    pub(super) fn open_with(path: &Path, table_bytes: usize) -> Result<Self, KvError> {
        let damage = Arc::new(Damage::of(path).map_err(|error| KvError(error.to_string()))?);
        damage.watch_panics();
        let copies = Arc::new(Copies::open(path.with_extension("copy")));
        let open = || {
            Ok::<_, KvError>(Self {
                buffer: WriteBuffer::start(LsmTree::open(path, &damage)?, table_bytes)?,
                damage: Arc::clone(&damage),
                copies: Arc::clone(&copies),
                changes: Arc::new(RowChanges::new(CHANGES_SLOTS_COUNT)),
            })
        };
        let is_new = !path.exists() && !copies.path().exists();
        if !damage.is_noted() {
            match open() {
                Ok(rows) if rows.is_whole()? => {
                    if is_new {
                        copies.write(rows.snapshot().as_ref(), || Ok(()));
                    }
                    return Ok(rows);
                }
                Err(error) if !damage.is_noted() => {
                    return Err(KvError(format!("{}: {}", path.display(), error.0)));
                }
                Ok(_) | Err(_) => {}
            }
        }
        check_copy(&copies)?;
        set_aside(path).map_err(|error| cannot_rebuild(&error))?;
        let rows = open()?;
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
        block_on(self.buffer.sync())
    }
}

impl KvStore for FjallStore {
    fn snapshot(&self) -> Box<dyn View + Send> {
        Box::new(SnapshotView::take(&self.changes, || self.buffer.snapshot()))
    }

    fn write(&self, batch: KvBatch) -> Result<(), KvError> {
        let _running = self.changes.begin(&batch);
        self.buffer.write(batch)
    }

    fn changes(&self) -> &RowChanges {
        &self.changes
    }

    fn is_behind(&self) -> bool {
        self.buffer.is_behind()
    }

    fn first_needed_generation(&self, log: u8) -> u64 {
        self.copies.needs_from(log)
    }

    fn report_held_bytes(&self, log: u8, bytes: u64) {
        if !self.copies.is_due(log, bytes) {
            return;
        }
        let (view, copies) = (self.snapshot(), Arc::clone(&self.copies));
        let synced = self.buffer.sync();
        let started = threads::spawn("tree-copy", move || {
            copies.write(view.as_ref(), || block_on(synced).map_err(io::Error::other));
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
        Box::pin(self.buffer.sync())
    }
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
        .map_err(|error: CheckpointError| cannot_rebuild(&format!("{}: {error}", copies.path().display())))
}
