//! Collects the keys of an association that change, for the next round of a move or a backup.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use filegrid_tree::{AssociationId, BlobId, DirId, Sink, View};
use futures::task::AtomicWaker;
use parking_lot::Mutex;

use crate::limits::MOVE_CHANGED_MAX_BYTES;
use crate::moves::owned_rows::{KeyRange, only, prefix_of, with_prefix};
use crate::{CommitterRequest, StoreClient, StoreError};

/// Memory of a key beside its bytes.
const KEY_OVERHEAD_BYTES: usize = 64;

/// Meaning of a changed row for a [`RowWatch`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interest {
    /// The watch ignores the key.
    Ignored,
    /// The watch notes the key, and wakes nobody.
    Quiet,
    /// The watch notes the key, and becomes due.
    Due,
}

/// Changed keys. If they are too many, it keeps only their directories.
#[derive(Debug, Default)]
pub struct ChangedKeys {
    /// Keys of rows that were written or removed.
    pub keys: BTreeSet<Vec<u8>>,
    /// Prefixes below which any row may have changed.
    pub prefixes: BTreeSet<Vec<u8>>,
    bytes: usize,
    is_due: bool,
}

impl ChangedKeys {
    fn add(&mut self, key: &[u8]) {
        if !self.prefixes.contains(prefix_of(key)) && self.keys.insert(key.to_vec()) {
            self.bytes += key.len() + KEY_OVERHEAD_BYTES;
        }
        if self.bytes > MOVE_CHANGED_MAX_BYTES {
            let keys = std::mem::take(&mut self.keys);
            self.prefixes
                .extend(keys.iter().map(|key| prefix_of(key).to_vec()));
            self.bytes = 0;
        }
    }

    /// Returns ranges that contain all changed keys.
    pub(crate) fn into_ranges(self) -> impl Iterator<Item = KeyRange> {
        self.prefixes
            .into_iter()
            .map(with_prefix)
            .chain(self.keys.into_iter().map(only))
    }
}

/// Receives the changed keys of an association from its committer, until it is dropped.
pub struct RowWatch {
    interest: fn(&[u8]) -> Interest,
    changed: Mutex<ChangedKeys>,
    waker: AtomicWaker,
}

impl RowWatch {
    /// Creates a watch, which begins with the first [`StoreClient::take_changes`].
    #[must_use]
    pub fn new(interest: fn(&[u8]) -> Interest) -> Arc<Self> {
        Arc::new(Self {
            interest,
            changed: Mutex::default(),
            waker: AtomicWaker::new(),
        })
    }

    /// Returns true if a row with [`Interest::Due`] has changed since the keys were taken.
    pub fn is_due(&self) -> bool {
        self.changed.lock().is_due
    }

    /// Waits until the watch is due. Only one task may wait.
    pub async fn wait_until_due(&self) {
        let poll = |context: &mut std::task::Context<'_>| {
            self.waker.register(context.waker());
            if self.is_due() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        };
        poll_fn(poll).await;
    }

    pub(crate) fn note(&self, key: &[u8]) {
        let interest = (self.interest)(key);
        if interest != Interest::Ignored {
            let mut changed = self.changed.lock();
            changed.add(key);
            if interest == Interest::Due && !std::mem::replace(&mut changed.is_due, true) {
                self.waker.wake();
            }
        }
    }

    pub(crate) fn take(&self) -> ChangedKeys {
        std::mem::take(&mut self.changed.lock())
    }
}

impl Sink for &RowWatch {
    fn put(&mut self, key: Vec<u8>, _value: Vec<u8>) {
        self.note(&key);
    }

    fn delete(&mut self, key: Vec<u8>) {
        self.note(&key);
    }

    fn blob_linked(&mut self, _blob: BlobId, _directory: DirId, _name: &str) {}

    fn blob_released(&mut self, _blob: BlobId, _directory: DirId, _name: &str) {}
}

/// Snapshot with exactly the keys that have changed since the previous one.
pub struct WatchedRows {
    /// The snapshot.
    pub view: Box<dyn View + Send>,
    /// Sequence of the last change of the association's log in it.
    pub sequence: u64,
    /// The keys; none in the first snapshot.
    pub changed: ChangedKeys,
}

impl StoreClient {
    /// Takes the keys of a watch together with a snapshot.
    ///
    /// # Errors
    ///
    /// If the log is fenced, or the association moves.
    pub async fn take_changes(
        &self,
        association: AssociationId,
        watch: &Arc<RowWatch>,
    ) -> Result<WatchedRows, StoreError> {
        let request = |reply| CommitterRequest::TakeChanges(association, Arc::clone(watch), reply);
        self.request(association, request).await
    }
}
