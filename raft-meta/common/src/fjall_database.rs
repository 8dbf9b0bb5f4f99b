//! Opens a fjall database with one keyspace.
//!
//! # Crash
//!
//! fjall cannot open a database whose creation was interrupted. So it is created in `NAME.unfinished`, and renamed
//! before it gets its first row.

use std::fs::File;
use std::num::NonZero;
use std::path::Path;

use fjall::{Database, Keyspace, KeyspaceCreateOptions};

use crate::atomic_file::sync_parent;

const UNFINISHED: &str = "unfinished";
/// Part of the cache for each core.
///
/// The cache has up to eight shards per core, and keeps no block that exceeds a shard. Filters have up to 1 MiB.
const CACHE_CORE_BYTES: u64 = 16 << 20;
/// Largest cache. The page cache has the other blocks.
const CACHE_MAX_BYTES: u64 = 256 << 20;

/// Opens the database in a directory, and creates it if that is missing or empty. Blocks.
///
/// The journal reaches the kernel only when its buffer is full, or at `persist`.
///
/// # Errors
///
/// If the directory cannot be used or its content is damaged.
pub fn open_keyspace(
    directory: &Path,
    name: &str,
    cache_min_bytes: u64,
    memtable_bytes: u64,
) -> fjall::Result<(Database, Keyspace)> {
    let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
    let cache_bytes = (cores as u64 * CACHE_CORE_BYTES).min(CACHE_MAX_BYTES);
    let open = |directory: &Path| -> fjall::Result<_> {
        let database = Database::builder(directory)
            .manual_journal_persist(true)
            .cache_size(cache_bytes.max(cache_min_bytes))
            // A single worker would not flush memtables while it compacts, and memory would grow without a limit.
            .worker_threads(2)
            .open()?;
        let keyspace = database.keyspace(name, || {
            KeyspaceCreateOptions::default()
                .manual_journal_persist(true)
                .max_memtable_size(memtable_bytes)
        })?;
        Ok((database, keyspace))
    };
    let unfinished = directory.with_extension(UNFINISHED);
    if unfinished.try_exists()? {
        std::fs::remove_dir_all(&unfinished)?;
    }
    // This removes only an empty directory. A mount point or link stays, and gets its database in place.
    let _ = std::fs::remove_dir(directory);
    if !directory.try_exists()? {
        drop(open(&unfinished)?);
        // fjall does not sync the names of its keyspaces.
        File::open(unfinished.join("keyspaces"))?.sync_all()?;
        std::fs::rename(&unfinished, directory)?;
        sync_parent(directory)?;
    }
    open(directory)
}

/// Returns true if the creation of a database has begun and not ended.
#[must_use]
pub fn is_unfinished(directory: &Path) -> bool {
    directory.with_extension(UNFINISHED).exists()
}
