//! Tree of a learner or a backup, with its journal and the rows that wait for a switch.
//!
//! Everything here blocks.
//!
//! A catch-up from the journal stages its rows in the existing tree, under private keys, so the old state stays whole.
//! After the switch they are merged in steps, between the batches of the primary.
//!
//! # Layout
//!
//! The value of a staged row is 1 and the new value, or 0 for a removal.

use std::io;
use std::ops::Range;
use std::path::Path;

use filegrid_store::kv::{KvBatch, KvStore as _};
use filegrid_tree::{View, ViewError, Visit};
use futures::executor::block_on;
use parking_lot::Mutex;

use crate::journal::{Journal, Mark};
use crate::limits::MERGED_ROWS_COUNT;
use crate::private_rows::{Kind, rest_of, visit};
use crate::system::fs::Tree;

pub(crate) struct ReplicaTree {
    pub rows: Tree,
    pub journal: Journal,
    /// Keys of the staged rows that are still to be merged; `None` unless a merge is running.
    unmerged: Mutex<Option<Range<Vec<u8>>>>,
}

impl ReplicaTree {
    /// Takes the open tree in a directory.
    pub(crate) fn new(rows: Tree, path: &Path) -> io::Result<Self> {
        Ok(Self {
            journal: Journal::open(rows.snapshot().as_ref(), path.to_owned())?,
            rows,
            unmerged: Mutex::default(),
        })
    }

    pub(crate) fn snapshot(&self) -> Box<dyn View + Send> {
        self.rows.snapshot()
    }

    /// Writes a batch of the primary, and notes its keys.
    pub(crate) fn write(&self, batch: KvBatch) -> io::Result<()> {
        let unmerged = self.unmerged.lock();
        self.write_noted(batch, unmerged.is_some())
    }

    /// Writes a batch. If it `replaces_staged` rows, their older values must never be merged.
    fn write_noted(&self, mut batch: KvBatch, replaces_staged: bool) -> io::Result<()> {
        if replaces_staged {
            let staged = batch.entries.iter().map(|(key, _)| (Kind::Staged.key(key), None));
            batch.entries.extend(staged.collect::<Vec<_>>());
        }
        self.journal.note(&mut batch);
        self.write_unnoted(batch)
    }

    /// Writes private rows, or rows whose names the journal has.
    pub(crate) fn write_unnoted(&self, batch: KvBatch) -> io::Result<()> {
        self.rows.write(batch).map_err(io::Error::other)
    }

    /// Writes one private row.
    pub(crate) fn put(&self, key: Vec<u8>, value: Vec<u8>) -> io::Result<()> {
        let entries = vec![(key, Some(value))];
        self.write_unnoted(KvBatch { entries })
    }

    /// Keeps a batch of the primary for the switch.
    pub(crate) fn stage(&self, batch: KvBatch) -> io::Result<()> {
        let staged = batch.entries.into_iter().map(|(key, value)| {
            let value = value.map_or_else(|| vec![0], |value| [&[1], value.as_slice()].concat());
            (Kind::Staged.key(&key), Some(value))
        });
        let entries = staged.collect();
        self.write_unnoted(KvBatch { entries })
    }

    pub(crate) fn add_mark(&self, files: Vec<u8>, mark: Mark, is_complete: bool) -> io::Result<()> {
        let _unmerged = self.unmerged.lock();
        self.journal.add_mark(&self.rows, files, mark)?;
        self.journal.prune(&self.rows, is_complete).map(drop)
    }

    pub(crate) fn persist(&self) -> io::Result<()> {
        block_on(self.rows.persist()).map_err(io::Error::other)
    }

    /// Makes the staged rows part of the state. [`Self::merge_some`] moves them to their keys.
    pub(crate) fn begin_merge(&self) {
        *self.unmerged.lock() = Some(Kind::Staged.all());
    }

    pub(crate) fn is_merging(&self) -> bool {
        self.unmerged.lock().is_some()
    }

    /// Merges some staged rows. Once all are merged and durable, calls `finish` and returns false.
    pub(crate) fn merge_some(&self, finish: impl FnOnce() -> io::Result<()>) -> io::Result<bool> {
        let mut unmerged = self.unmerged.lock();
        let (Some(keys), mut batch) = (&mut *unmerged, KvBatch::default()) else {
            return Ok(false);
        };
        visit(self.snapshot().as_ref(), keys, |key, value| {
            let value = value.strip_prefix(&[1]).map(<[u8]>::to_vec);
            batch.entries.push((rest_of(key).to_vec(), value));
            batch.entries.len() < MERGED_ROWS_COUNT
        })?;
        if let Some((last, _)) = batch.entries.last() {
            keys.start = Kind::Staged.key(last);
            return self.write_noted(batch, true).map(|()| true);
        }
        self.persist()?;
        finish()?;
        *unmerged = None;
        Ok(false)
    }
}

/// The rows of a tree as they will be after the merge. A scan shows only the staged ones.
pub(crate) struct StagedView(pub Box<dyn View + Send>);

impl View for StagedView {
    fn get(&self, key: &[u8], with: &mut dyn FnMut(&[u8])) -> Result<bool, ViewError> {
        let mut exists = false;
        let is_staged = self.0.get(&Kind::Staged.key(key), &mut |value| {
            exists = value.strip_prefix(&[1]).map(&mut *with).is_some();
        })?;
        if is_staged {
            Ok(exists)
        } else {
            self.0.get(key, with)
        }
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), ViewError> {
        let (from, to) = (Kind::Staged.key(from), Kind::Staged.key(to));
        self.0
            .scan(&from, &to, &mut |key, value| match value.strip_prefix(&[1]) {
                Some(value) => visit(rest_of(key), value),
                None => std::ops::ControlFlow::Continue(()),
            })
    }
}
