//! Files that the store of a primary is changing, or has changed since the last mark.
//!
//! A file counts as changing until it is closed, and only then gets into the journal. So each replica that has a later
//! mark has executed its operations, up to its last sync.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared, join_all};
use parking_lot::Mutex;

use crate::file_ops::is_segment;
use crate::pending::Awaited;

/// Returns true if the journal notes a path.
///
/// Each catch-up compares the segments and copies `state` anyway.
pub(crate) fn is_journaled(path: &Path) -> bool {
    path.iter().count() > 2 && !is_segment(path)
}

/// Files of all shards.
#[derive(Default)]
pub(crate) struct FileUses {
    shards: Mutex<Vec<Arc<ShardFiles>>>,
    /// Files that were closed without a sync, while backups may still be writing them.
    closing: Mutex<Vec<Closing>>,
    /// False if there are none, which spares the shards that lock. Cancelled uploads leave them.
    has_closing: AtomicBool,
}

/// A file, and the moment at which all backups have closed it.
type Closing = (PathBuf, Shared<BoxFuture<'static, ()>>);

fn is_pending((_, closed): &Closing) -> bool {
    closed.clone().now_or_never().is_none()
}

/// Files of one shard. Other threads take its lock only for a mark or a catch-up.
#[derive(Default)]
pub(crate) struct ShardFiles(Mutex<Paths>);

#[derive(Default)]
struct Paths {
    /// Number of uses by path.
    changing: BTreeMap<PathBuf, usize>,
    changed: BTreeSet<PathBuf>,
}

/// Makes a file count as changing until it is dropped.
pub(crate) struct FileUse {
    files: Arc<ShardFiles>,
    path: PathBuf,
}

impl FileUses {
    pub(crate) fn add_shard(&self) -> Arc<ShardFiles> {
        let files = Arc::default();
        self.shards.lock().push(Arc::clone(&files));
        files
    }

    pub(crate) fn has_changed(&self) -> bool {
        self.shards
            .lock()
            .iter()
            .any(|files| !files.0.lock().changed.is_empty())
    }

    /// Returns the files whose changes have ended since the last call.
    pub(crate) fn take_changed(&self) -> BTreeSet<PathBuf> {
        let shards = self.shards.lock();
        let changed = shards
            .iter()
            .flat_map(|files| std::mem::take(&mut files.0.lock().changed));
        changed.collect()
    }

    /// Returns the files whose changes the journal lacks so far.
    pub(crate) fn unsettled(&self) -> BTreeSet<PathBuf> {
        let mut unsettled = BTreeSet::new();
        for files in self.shards.lock().iter() {
            let paths = files.0.lock();
            unsettled.extend(paths.changing.keys().chain(&paths.changed).cloned());
        }
        unsettled
    }

    /// Notes that the backups have ended all operations on a file only with these replies.
    pub(crate) fn note_closing(&self, path: PathBuf, replies: Vec<Awaited>) {
        let mut closing = self.closing.lock();
        closing.retain(is_pending);
        closing.push((path, join_all(replies).map(drop).boxed().shared()));
        self.has_closing.store(true, Ordering::Release);
    }

    /// Waits until no backup executes an operation of an earlier use of a file.
    ///
    /// Another shard may have sent that operation.
    pub(crate) async fn wait_until_closed(&self, path: &Path) {
        if !self.has_closing.load(Ordering::Acquire) {
            return;
        }
        let closed: Vec<_> = {
            let mut closing = self.closing.lock();
            closing.retain(is_pending);
            self.has_closing.store(!closing.is_empty(), Ordering::Release);
            let own = closing.iter().filter(|(closing, _)| closing == path);
            own.map(|(_, closed)| closed.clone()).collect()
        };
        join_all(closed).await;
    }
}

impl ShardFiles {
    pub(crate) fn begin_use(self: &Arc<Self>, path: &Path) -> FileUse {
        *self.0.lock().changing.entry(path.to_owned()).or_default() += 1;
        FileUse {
            files: Arc::clone(self),
            path: path.to_owned(),
        }
    }
}

impl Drop for FileUse {
    fn drop(&mut self) {
        let mut paths = self.files.0.lock();
        if is_journaled(&self.path) {
            paths.changed.insert(self.path.clone());
        }
        if let Entry::Occupied(mut uses) = paths.changing.entry(std::mem::take(&mut self.path)) {
            *uses.get_mut() -= 1;
            if *uses.get() == 0 {
                uses.remove();
            }
        }
    }
}
