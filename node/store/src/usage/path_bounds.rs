//! Path bounds: the greatest depth and length of the paths of directories below a directory.
//!
//! With them, a move is checked against the limits of paths without reading what it moves. A bound only rises, so it
//! may exceed the present paths. It leaves out files, so that uploads do not change it.
//!
//! An exact bound would need a search after each delete.

use filegrid_tree::{AssociationId, DirId, NAME_MAX_BYTES, PathSize, View, ViewError, Visit};

use super::{UsageKey, UsageTable};
use crate::StoreError;
use crate::kv::{KvBatch, read_decoded};

/// Returns the key of the bound of a directory.
pub(crate) fn bound_key(key: &UsageKey) -> Vec<u8> {
    let mut key = key.encode();
    key.push(b'p');
    key
}

/// Sets the bound of a directory. The empty bound has no row.
pub(crate) fn write_bound(batch: &mut KvBatch, key: &UsageKey, bound: PathSize) {
    if bound == PathSize::default() {
        return batch.delete(bound_key(key));
    }
    let value = [bound.depth, bound.bytes].map(|part| (part as u64).to_le_bytes());
    batch.put(bound_key(key), value.concat());
}

/// Decodes the value of a row.
pub(crate) fn decode_bound(value: &[u8]) -> Option<PathSize> {
    let (depth, bytes) = value.split_first_chunk()?;
    Some(PathSize {
        depth: u64::from_le_bytes(*depth).try_into().ok()?,
        bytes: u64::from_le_bytes(bytes.try_into().ok()?).try_into().ok()?,
    })
}

/// Reads the bound of a directory.
pub(super) fn read_bound(view: &dyn View, key: &UsageKey) -> Result<PathSize, StoreError> {
    let bound = read_decoded(
        view,
        &bound_key(key),
        "the path bound of a directory",
        decode_bound,
    )?;
    Ok(bound.unwrap_or_default())
}

/// The tree after all queued changes, with the path bounds of one association.
pub(crate) struct BoundedTree<'a> {
    pub tree: &'a dyn View,
    pub table: &'a UsageTable,
    /// Rows of the applied changes.
    pub rows: &'a dyn View,
    pub association: AssociationId,
}

impl View for BoundedTree<'_> {
    fn get(&self, key: &[u8], with: &mut dyn FnMut(&[u8])) -> Result<bool, ViewError> {
        self.tree.get(key, with)
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), ViewError> {
        self.tree.scan(from, to, visit)
    }

    fn path_bound(&self, directory: DirId) -> Result<Option<PathSize>, ViewError> {
        let key = UsageKey {
            association: self.association,
            directory,
        };
        match self.table.path_bound(&key, self.rows) {
            // Each directory may contain a file with the longest name.
            Ok(bound) => Ok(Some(bound.with_name(NAME_MAX_BYTES))),
            Err(error) => Err(ViewError(error.to_string())),
        }
    }
}
