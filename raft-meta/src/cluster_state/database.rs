//! The LSM tree of the state in its directory, and views of it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use filegrid_common::fjall_database::open_keyspace;
use filegrid_common::fjall_journal::sync_journal;
use filegrid_tree::{View, ViewError, Visit};
use fjall::{Database, Keyspace, Readable as _, Snapshot};

use crate::limits::{STORE_CACHE_BYTES, STORE_MEMTABLE_BYTES};
use crate::state_machine::MachineError;

/// Longest key that fjall accepts.
const KEY_MAX_BYTES: usize = u16::MAX as usize;

/// Rows to change in one batch: key, and new value or `None` to remove it. Later ones win.
pub(super) type Rows = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// An open database.
pub(super) struct Live {
    // Fields are dropped in this order: the directory must be the last.
    keyspace: Keyspace,
    database: Database,
    directory: Directory,
}

struct Directory {
    path: PathBuf,
    obsolete: AtomicBool,
}

impl Drop for Directory {
    fn drop(&mut self) {
        if self.obsolete.load(Ordering::Acquire)
            && let Err(error) = std::fs::remove_dir_all(&self.path)
        {
            // The next start removes them.
            tracing::info!(path = %self.path.display(), %error, "cannot remove the rows of an old snapshot");
        }
    }
}

impl Live {
    pub(super) fn open(path: &Path) -> Result<Arc<Self>, MachineError> {
        // A crash may lose the end of the journal, which the Raft log then applies again.
        let opened = open_keyspace(path, "rows", STORE_CACHE_BYTES, STORE_MEMTABLE_BYTES);
        let (database, keyspace) = opened.map_err(broken)?;
        Ok(Arc::new(Self {
            keyspace,
            database,
            directory: Directory {
                path: path.to_owned(),
                obsolete: AtomicBool::new(false),
            },
        }))
    }

    pub(super) fn path(&self) -> &Path {
        &self.directory.path
    }

    /// Marks the directory for removal. It is removed when the last view is dropped.
    pub(super) fn retire(&self) {
        self.directory.obsolete.store(true, Ordering::Release);
    }

    pub(super) fn write(&self, mut rows: Rows) -> Result<(), MachineError> {
        // Each change sets the number of its association's last event, so half of the rows are often outdated.
        rows.reverse();
        rows.sort_by(|(key, _), (other, _)| key.cmp(other));
        rows.dedup_by(|(key, _), (newer, _)| key == newer);
        let mut batch = self.database.batch();
        for (key, value) in rows {
            match value {
                Some(value) => batch.insert(&self.keyspace, key, value),
                None => batch.remove(&self.keyspace, key),
            }
        }
        batch.commit().map_err(broken)
    }

    pub(super) fn persist(&self) -> Result<(), MachineError> {
        sync_journal(&self.database, self.path()).map_err(broken)
    }

    pub(super) fn view(self: &Arc<Self>) -> TreeView {
        TreeView {
            snapshot: self.database.snapshot(),
            live: Arc::clone(self),
        }
    }
}

/// A consistent view of the rows.
pub struct TreeView {
    snapshot: Snapshot,
    live: Arc<Live>,
}

impl View for TreeView {
    fn get(&self, key: &[u8], with: &mut dyn FnMut(&[u8])) -> Result<bool, ViewError> {
        let value = self.snapshot.get(&self.live.keyspace, key);
        match value.map_err(|error| ViewError(error.to_string()))? {
            Some(value) => {
                with(&value);
                Ok(true)
            }
            None => Ok(false),
        }
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), ViewError> {
        // fjall panics at longer keys, and requests may contain any.
        if from.len().max(to.len()) > KEY_MAX_BYTES {
            return Err(ViewError("the requested key is too long".to_owned()));
        }
        for row in self.snapshot.range(&self.live.keyspace, from..to) {
            let (key, value) = row.into_inner().map_err(|error| ViewError(error.to_string()))?;
            if visit(&key, &value).is_break() {
                break;
            }
        }
        Ok(())
    }
}

fn broken(error: fjall::Error) -> MachineError {
    MachineError::Disk(error.to_string())
}
