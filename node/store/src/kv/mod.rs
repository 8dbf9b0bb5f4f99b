//! The key-value store below the local tree.
//!
//! Rows of the tree, back-references, live bytes and applied positions share one keyspace and change in one
//! batch, so they always agree. Writes are not synced: the log can replay them. [`KvStore::persist`] runs
//! before a segment of the log is recycled.

mod checkpoint;
mod checkpoint_schedule;
mod damage;
mod empty_ranges;
mod fjall;
mod known_directories;
mod lsm_tree;
mod no_rows;
mod row_changes;
mod row_table;
#[cfg(any(test, feature = "simulation"))]
mod simulated;
#[cfg(test)]
mod tests;
mod write_buffer;

pub use self::damage::{damage_mark, is_panic_of_damage};
pub use self::fjall::FjallStore;
pub use self::no_rows::NoRows;
pub(crate) use self::row_changes::NotingView;
pub use self::row_changes::{Moment, RowChanges, RowSlot};
#[cfg(any(test, feature = "simulation"))]
pub use self::simulated::{Map, MemoryStore};

use std::fmt::Display;
use std::ops::ControlFlow;

use filegrid_tree::View;
use futures::future::BoxFuture;

use crate::StoreError;

/// An error of the key-value store. The committer does not retry, but fences its log.
#[derive(Debug, Clone, thiserror::Error)]
#[error("cannot use the local tree: {0}")]
pub struct KvError(pub String);

/// Changes that become visible together.
#[derive(Debug, Default)]
pub struct KvBatch {
    /// Keys with their new values, or `None` to delete. Later entries win.
    pub entries: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl KvBatch {
    /// Sets a row.
    pub fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.entries.push((key, Some(value)));
    }

    /// Removes a row. It may be missing.
    pub fn delete(&mut self, key: Vec<u8>) {
        self.entries.push((key, None));
    }
}

/// Reads and decodes a row; `None` if it does not exist.
///
/// `what` names it in the error for an invalid one.
pub(crate) fn read_decoded<T>(
    view: &dyn View,
    key: &[u8],
    what: impl Display,
    decode: impl Fn(&[u8]) -> Option<T>,
) -> Result<Option<T>, StoreError> {
    let mut decoded = None;
    let found = view.get(key, &mut |value| decoded = decode(value))?;
    if found && decoded.is_none() {
        let text = format!("cannot read {what}: its row is invalid");
        return Err(StoreError::Damaged(text));
    }
    Ok(decoded)
}

/// Continues a scan while a condition holds.
pub(crate) fn continue_if(condition: bool) -> ControlFlow<()> {
    if condition {
        ControlFlow::Continue(())
    } else {
        ControlFlow::Break(())
    }
}

/// An ordered key-value store shared by all shards.
pub trait KvStore: Send + Sync {
    /// Returns a view of all batches written so far.
    fn snapshot(&self) -> Box<dyn View + Send>;

    /// Applies a batch atomically, also with regard to crashes. Every later snapshot shows it.
    ///
    /// # Errors
    ///
    /// After an error the state is unknown and the process must stop.
    fn write(&self, batch: KvBatch) -> Result<(), KvError>;

    /// Returns the record of changed rows, for caches. [`KvStore::write`] keeps it.
    fn changes(&self) -> &RowChanges;

    /// Returns true while the store flushes rows more slowly than they arrive.
    ///
    /// The next [`KvStore::write`] may block then, so callers on a shard wait first.
    fn is_behind(&self) -> bool;

    /// Returns the generation from which on a log's segments are needed to rebuild the store.
    fn first_needed_generation(&self, log: u8) -> u64;

    /// Reports the bytes of a log that are kept only for [`KvStore::first_needed_generation`].
    ///
    /// If they are many, the store soon writes a new copy, which raises that generation.
    fn report_held_bytes(&self, log: u8, bytes: u64);

    /// Deletes the copy for which segments are kept, to free space on a full disk.
    ///
    /// Returns false if that fails.
    fn delete_copy(&self) -> bool;

    /// Requests a new copy soon, since the logs may lack changes that the store has.
    fn request_copy(&self);

    /// Returns true if the store is damaged. The next start rebuilds it.
    fn is_damaged(&self) -> bool;

    /// Syncs everything written so far, without blocking the shard.
    ///
    /// # Errors
    ///
    /// As for [`KvStore::write`].
    fn persist(&self) -> BoxFuture<'static, Result<(), KvError>>;
}
