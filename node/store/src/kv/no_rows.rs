//! The store of a node without files.

use filegrid_tree::{View, ViewError, Visit};
use futures::future::BoxFuture;

use super::{KvBatch, KvError, KvStore, RowChanges};

/// Key-value store that has no rows, takes none, and needs no disk.
pub struct NoRows(RowChanges);

impl Default for NoRows {
    fn default() -> Self {
        Self(RowChanges::new(1))
    }
}

pub(super) struct EmptyView;

impl View for EmptyView {
    fn get(&self, _: &[u8], _: &mut dyn FnMut(&[u8])) -> Result<bool, ViewError> {
        Ok(false)
    }

    fn scan(&self, _: &[u8], _: &[u8], _: &mut Visit<'_>) -> Result<(), ViewError> {
        Ok(())
    }
}

impl KvStore for NoRows {
    fn snapshot(&self) -> Box<dyn View + Send> {
        Box::new(EmptyView)
    }

    fn write(&self, _: KvBatch) -> Result<(), KvError> {
        Err(KvError("this node has no files".to_owned()))
    }

    fn changes(&self) -> &RowChanges {
        &self.0
    }

    fn is_behind(&self) -> bool {
        false
    }

    fn first_needed_generation(&self, _: u8) -> u64 {
        u64::MAX
    }

    fn report_held_bytes(&self, _: u8, _: u64) {}

    fn delete_copy(&self) -> bool {
        true
    }

    fn request_copy(&self) {}

    fn is_damaged(&self) -> bool {
        false
    }

    fn persist(&self) -> BoxFuture<'static, Result<(), KvError>> {
        Box::pin(async { Ok(()) })
    }
}
