//! The two directories above a large blob: made for their first file, and removed with the last.
//!
//! Each takes an inode and a block, which a small disk would run out of. All shards create files in them, and the
//! committer of the log removes them.
//!
//! A group with replicas keeps the empty directories of its blobs.

use std::collections::HashSet;
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::StoreError;
use crate::disk::Disk;

/// Number of a log, and the names of the outer and the inner directory.
pub(crate) type DirectoryKey = (u8, u8, u8);

/// State of the directories that all shards share.
#[derive(Debug, Default)]
pub(crate) struct BlobDirectories {
    known: Mutex<Known>,
    /// Held during a removal, so that nobody begins to use a directory that is about to go.
    removal: futures::lock::Mutex<()>,
}

#[derive(Debug, Default)]
struct Known {
    /// Directories that this start has synced.
    ///
    /// A directory that exists is not enough: a killed process may have created it without syncing it.
    durable: HashSet<DirectoryKey>,
    /// One entry for each [`HeldDirectory`].
    held: Vec<DirectoryKey>,
}

/// Keeps a directory while it may be empty.
pub(crate) struct HeldDirectory<'a> {
    all: &'a BlobDirectories,
    key: DirectoryKey,
}

fn paths_of(blobs: &Path, (_, outer, inner): DirectoryKey) -> (PathBuf, PathBuf) {
    let outer = blobs.join(format!("{outer:02x}"));
    let inner = outer.join(format!("{inner:02x}"));
    (outer, inner)
}

impl BlobDirectories {
    /// Creates both directories below `blobs`. They are durable only after [`Self::sync`].
    ///
    /// Keep the result until they have a file.
    pub(crate) async fn make(
        &self,
        disk: &dyn Disk,
        blobs: &Path,
        key: DirectoryKey,
    ) -> Result<HeldDirectory<'_>, StoreError> {
        let (held, is_durable) = {
            let _no_removal = self.removal.lock().await;
            let mut known = self.known.lock();
            known.held.push(key);
            (HeldDirectory { all: self, key }, known.durable.contains(&key))
        };
        if !is_durable {
            let (outer, inner) = paths_of(blobs, key);
            for directory in [outer, inner] {
                let created = disk.create_dir(&directory).await;
                created.map_err(|error| StoreError::disk("create", &directory, &error))?;
            }
        }
        Ok(held)
    }

    /// Syncs both directories into their parents. They must be held, or have a file.
    pub(crate) async fn sync(&self, disk: &dyn Disk, blobs: &Path, key: DirectoryKey) -> io::Result<()> {
        if self.known.lock().durable.contains(&key) {
            return Ok(());
        }
        let (outer, _) = paths_of(blobs, key);
        let (first, second) = futures::join!(disk.sync_dir(blobs), disk.sync_dir(&outer));
        first.and(second)?;
        self.known.lock().durable.insert(key);
        Ok(())
    }

    /// Removes the empty directories of a key, unless somebody is about to create a file there.
    pub(crate) async fn remove_if_empty(&self, disk: &dyn Disk, blobs: &Path, key: DirectoryKey) {
        let (outer, inner) = paths_of(blobs, key);
        let _removal = self.removal.lock().await;
        let held = self.known.lock().held.clone();
        if held.contains(&key) || !disk.remove_empty_dir(&inner).await {
            return;
        }
        self.known.lock().durable.remove(&key);
        if !held.iter().any(|held| (held.0, held.1) == (key.0, key.1)) {
            disk.remove_empty_dir(&outer).await;
        }
    }
}

impl Drop for HeldDirectory<'_> {
    fn drop(&mut self) {
        let held = &mut self.all.known.lock().held;
        if let Some(index) = held.iter().position(|key| *key == self.key) {
            held.swap_remove(index);
        }
    }
}
