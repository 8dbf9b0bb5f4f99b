//! Lost entries: the cluster has them, their home node does not. They are listed and never deleted.
//!
//! The mark of a lost entry refers to directory and name, so it stays correct when a parent is renamed.

use std::collections::BTreeSet;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use filegrid_common::limits::LOST_MAX_COUNT;
use filegrid_tree::{AssociationId, DirId, Id, MemberRowKind, RowRef, View};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::database::Rows;
use super::keys;
use super::page::read_page;
use crate::limits::LOST_PAGE_MAX_COUNT;
use crate::state_machine::MachineError;

/// An entry that a node reports as lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostReport {
    /// Directory of the entry.
    pub directory: Uuid,
    /// Name of the entry. Empty for the whole content of the directory.
    pub name: String,
    /// Details for the operator.
    pub mark: LostMark,
}

/// Details of a lost entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostMark {
    /// Association of the entry.
    pub association: AssociationId,
    /// The node that lost it.
    pub node: u64,
    /// Path of the entry when the loss was found.
    pub path: String,
}

/// Keys of all lost entries.
#[derive(Debug, Default)]
pub(super) struct Marks(BTreeSet<Vec<u8>>);

impl Marks {
    /// Adds the key of a stored mark.
    pub(super) fn load(&mut self, key: &[u8]) {
        self.0.insert(key.to_vec());
    }

    /// Marks entries as lost. Entries beyond the limit are skipped; the next comparison finds them again.
    pub(super) fn mark(&mut self, entries: &[LostReport], rows: &mut Rows) -> Result<(), MachineError> {
        for entry in entries {
            let key = keys::lost(Id(*entry.directory.as_bytes()), &entry.name);
            let value = serde_json::to_vec(&entry.mark);
            let value = value.map_err(|error| MachineError::Damaged(error.to_string()))?;
            if self.0.len() < LOST_MAX_COUNT || self.0.contains(&key) {
                self.0.insert(key.clone());
                rows.push((key, Some(value)));
            }
        }
        Ok(())
    }

    /// Removes the mark of a row that is written or deleted.
    pub(super) fn clear(&mut self, tree_key: &[u8], rows: &mut Rows) {
        if self.0.is_empty() {
            return;
        }
        let key = keys::lost_of(tree_key);
        if self.0.remove(&key) {
            rows.push((key, None));
        }
    }
}

/// A page of lost entries.
///
/// # Layout
///
/// 1 if there are more (1), length of the last key (2, little endian), key, then JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LostPage {
    /// Key after which the next page begins; `None` at the end.
    pub next: Option<Vec<u8>>,
    /// The lost entries.
    pub entries: Vec<LostEntry>,
}

/// A lost entry as the operator sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostEntry {
    /// The mark.
    #[serde(flatten)]
    pub mark: LostMark,
    /// True for a directory, which stands for everything below it.
    pub is_dir: bool,
    /// Size of a file in bytes.
    pub size: u64,
}

impl LostPage {
    /// Returns at most `max_count` entries after a key.
    ///
    /// # Errors
    ///
    /// If the rows cannot be read.
    pub fn of(view: &dyn View, after: &[u8], max_count: usize) -> Result<Self, MachineError> {
        let max_count = max_count.clamp(1, LOST_PAGE_MAX_COUNT);
        let (found, next) = read_page(view, MemberRowKind::Lost, after, max_count, |key, mark| {
            let mark: LostMark = serde_json::from_slice(mark)
                .map_err(|error| MachineError::Damaged(format!("cannot decode a lost entry: {error}")))?;
            Ok((key.to_vec(), mark))
        })?;
        let mut entries = Vec::with_capacity(found.len());
        for (key, mark) in found {
            // The mark for the whole content of a directory has no row in the tree.
            let mut shown = (true, 0);
            view.get(&keys::tree_of_lost(&key), &mut |row| {
                if let Ok(row) = RowRef::new(row) {
                    shown = (row.is_dir(), row.size());
                }
            })?;
            let (is_dir, size) = shown;
            entries.push(LostEntry { mark, is_dir, size });
        }
        Ok(Self { next, entries })
    }

    /// Encodes the page.
    #[must_use]
    pub fn write(&self) -> Bytes {
        let mut to = BytesMut::new();
        let next = self.next.as_deref().unwrap_or_default();
        to.put_u8(u8::from(self.next.is_some()));
        to.put_u16_le(u16::try_from(next.len()).unwrap_or(u16::MAX));
        to.put_slice(next);
        // Serialisation cannot fail for these types. An empty text would be refused when it is decoded.
        to.put_slice(&serde_json::to_vec(&self.entries).unwrap_or_default());
        to.freeze()
    }

    /// Decodes a page. Returns `None` if the bytes are malformed.
    #[must_use]
    pub fn read(mut from: &[u8]) -> Option<Self> {
        let more = from.try_get_u8().ok()? == 1;
        let length = usize::from(from.try_get_u16_le().ok()?);
        let (next, rest) = from.split_at_checked(length)?;
        Some(Self {
            next: more.then(|| next.to_vec()),
            entries: serde_json::from_slice(rest).ok()?,
        })
    }
}

impl LostReport {
    /// Creates the report of a lost entry in a directory.
    #[must_use]
    pub fn new(directory: DirId, name: &str, mark: LostMark) -> Self {
        Self {
            directory: Uuid::from_bytes(directory.0),
            name: name.to_owned(),
            mark,
        }
    }
}
