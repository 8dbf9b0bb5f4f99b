//! Keys of an association that have changed since a round of its move began.

use std::collections::BTreeSet;

use filegrid_tree::{BlobId, DirId, Sink};

use super::owned_rows::{KeyRange, only, prefix_of, with_prefix};
use crate::limits::MOVE_CHANGED_MAX_BYTES;

/// Memory of a key beside its bytes.
const KEY_OVERHEAD_BYTES: usize = 64;

/// Changed keys. If they are too many, it keeps only their directories.
#[derive(Debug, Default)]
pub(crate) struct ChangedKeys {
    keys: BTreeSet<Vec<u8>>,
    bytes: usize,
    prefixes: BTreeSet<Vec<u8>>,
}

impl ChangedKeys {
    pub(crate) fn add(&mut self, key: &[u8]) {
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
    pub(super) fn into_ranges(self) -> impl Iterator<Item = KeyRange> {
        self.prefixes
            .into_iter()
            .map(with_prefix)
            .chain(self.keys.into_iter().map(only))
    }
}

impl Sink for ChangedKeys {
    fn put(&mut self, key: Vec<u8>, _value: Vec<u8>) {
        self.add(&key);
    }

    fn delete(&mut self, key: Vec<u8>) {
        self.add(&key);
    }

    fn blob_linked(&mut self, _blob: BlobId, _directory: DirId, _name: &str) {}

    fn blob_released(&mut self, _blob: BlobId, _directory: DirId, _name: &str) {}
}
