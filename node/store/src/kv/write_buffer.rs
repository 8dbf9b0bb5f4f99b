//! Write buffer: keeps the LSM tree out of the way of requests.
//!
//! Writes go to a [`RowTable`], which readers consult first. A thread replaces it by an empty one when it is full or
//! old, or for a sync, and writes its rows to the tree. It writes whole tables, one after the other, so after a crash
//! the tree has all batches up to some point. The logs replay the rest.
//!
//! The rows that each batch changes, such as the usage of directories and the position of the log, reach the tree once
//! per table. So a small file costs two rows there: its entry and the location of its blob.
//!
//! A change encodes each row three times: for the log, for the queued changes and for this table. One shared buffer
//! would gain little, because encoding takes under 1 % of a small upload's CPU time, without its allocations.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use filegrid_common::threads;
use futures::channel::oneshot;
use parking_lot::{Condvar, Mutex, RwLock};

use super::lsm_tree::LsmTree;
use super::row_table::{RowTable, TableSnapshot};
use super::{KvBatch, KvError};
use crate::limits::TREE_TABLE_MAX_S;

/// A write buffer with its thread. Dropping it writes the remaining rows.
pub(super) struct WriteBuffer {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    /// Memory of a full table.
    table_bytes: usize,
    /// Table that takes the writes. Changes only under the lock of `state`.
    table: RwLock<Arc<RowTable>>,
    /// Held during each write.
    state: Mutex<State>,
    /// Notified when the thread has work.
    work: Condvar,
    /// Notified when the table is replaced, or the thread has failed.
    room: Condvar,
}

#[derive(Default)]
struct State {
    /// Callers that wait for a sync of the rows so far.
    syncs: Vec<oneshot::Sender<Result<(), KvError>>>,
    /// Error that has ended the thread.
    failure: Option<KvError>,
    is_stopping: bool,
}

impl WriteBuffer {
    /// Starts a buffer in front of a tree.
    pub(super) fn start(tree: LsmTree, table_bytes: usize) -> Result<Self, KvError> {
        let shared = Arc::new(Shared {
            table_bytes,
            table: RwLock::new(RowTable::over(tree.snapshot())),
            state: Mutex::default(),
            work: Condvar::new(),
            room: Condvar::new(),
        });
        let for_thread = Arc::clone(&shared);
        let thread = threads::spawn("tree-write", move || for_thread.run(tree))
            .map_err(|error| KvError(format!("no thread can be started: {error}")))?;
        let thread = Some(thread);
        Ok(Self { shared, thread })
    }

    /// Returns a view of all batches written so far.
    pub(super) fn snapshot(&self) -> TableSnapshot {
        self.shared.table().snapshot()
    }

    /// Applies a batch. Blocks while the table has twice its full size.
    pub(super) fn write(&self, batch: KvBatch) -> Result<(), KvError> {
        let shared = &*self.shared;
        let mut state = shared.state.lock();
        shared.room.wait_while(&mut state, |state| {
            state.failure.is_none() && shared.table().bytes() >= 2 * shared.table_bytes
        });
        if let Some(failure) = &state.failure {
            return Err(failure.clone());
        }
        let table = shared.table();
        table.write(batch);
        if table.bytes() >= shared.table_bytes {
            shared.work.notify_one();
        }
        Ok(())
    }

    /// Returns true if the table is overfull, because the thread still writes the one before it.
    pub(super) fn is_behind(&self) -> bool {
        let shared = &*self.shared;
        shared.table().bytes() >= shared.table_bytes + shared.table_bytes / 4
            && shared.state.lock().failure.is_none()
    }

    /// Requests a sync of all batches written so far. The result is ready when they are durable.
    pub(super) fn sync(&self) -> impl Future<Output = Result<(), KvError>> + Send + use<> {
        let (done, result) = oneshot::channel();
        let mut state = self.shared.state.lock();
        match &state.failure {
            Some(failure) => drop(done.send(Err(failure.clone()))),
            None => state.syncs.push(done),
        }
        self.shared.work.notify_one();
        async { result.await.map_err(|_| KvError("it is closed".to_owned()))? }
    }
}

impl Drop for WriteBuffer {
    fn drop(&mut self) {
        self.shared.state.lock().is_stopping = true;
        self.shared.work.notify_one();
        // The thread holds the lock of the tree's directory.
        drop(self.thread.take().map(JoinHandle::join));
    }
}

impl Shared {
    fn table(&self) -> Arc<RowTable> {
        Arc::clone(&self.table.read())
    }

    /// Writes tables to the tree, until the buffer is dropped or the tree fails.
    fn run(&self, mut tree: LsmTree) {
        loop {
            let mut state = self.state.lock();
            let is_early = |state: &mut State| {
                !state.is_stopping && state.syncs.is_empty() && self.table().bytes() < self.table_bytes
            };
            self.work
                .wait_while_for(&mut state, is_early, Duration::from_secs(TREE_TABLE_MAX_S));
            let (mut syncs, is_stopping) = (std::mem::take(&mut state.syncs), state.is_stopping);
            let full = self.table();
            let next = RowTable::over(Arc::new(Arc::clone(&full).snapshot()));
            *self.table.write() = Arc::clone(&next);
            drop(state);
            self.room.notify_all();

            let mut written = if full.bytes() >= self.table_bytes / 2 {
                tree.add_run(&full)
            } else {
                tree.add_batch(&full)
            };
            if !syncs.is_empty() {
                written = written.and_then(|()| tree.sync());
            }
            match &written {
                // Also after an empty table: an old snapshot keeps the files that compaction has replaced.
                Ok(()) => next.set_base(tree.snapshot()),
                Err(error) => {
                    let mut state = self.state.lock();
                    state.failure = Some(error.clone());
                    syncs.append(&mut state.syncs);
                    self.room.notify_all();
                }
            }
            for done in syncs {
                // The receiver may be gone; the sync still counts.
                let _ = done.send(written.clone());
            }
            if is_stopping || written.is_err() {
                return;
            }
        }
    }
}
