//! The rows of an association that a backup saves, and those that a restore derives from them.

use filegrid_tree::{AssociationId, DirId, Row, RowKind, View, keys};

use crate::kv::KvBatch;
use crate::moves::owned_rows::{association_ranges, directories_of};
use crate::{Consumer, StoreError, references};

pub use crate::moves::owned_rows::{KeyRange, roots_of, take_rows, with_prefix};

/// Returns true if a backup saves the rows with this key or prefix.
#[must_use]
pub fn is_saved(key: &[u8]) -> bool {
    RowKind::of(key).is_some_and(|kind| match kind {
        RowKind::Entry
        | RowKind::LastEvent
        | RowKind::StoresEvents
        | RowKind::EventSummary
        | RowKind::Changes
        | RowKind::EventBlock
        | RowKind::Activities
        | RowKind::LateChecksum => true,
        // A restored node has nothing in its cache.
        RowKind::Consumer => !Consumer::RecentRead.owns(key) && !Consumer::CachedArchive.owns(key),
        // These follow from the entries. A start counts the usage.
        RowKind::Parent | RowKind::Reference | RowKind::Usage => false,
        // These describe bytes on the disk of the node.
        RowKind::MissingSha256
        | RowKind::Detached
        | RowKind::ResumableUpload
        | RowKind::UploadResource
        | RowKind::PublishedUpload
        | RowKind::Position
        | RowKind::Blob
        | RowKind::LiveBytes
        | RowKind::ScrubPosition => false,
    })
}

/// Returns the ranges of an association's saved rows other than its files and directories.
pub fn state_ranges(association: AssociationId) -> impl Iterator<Item = KeyRange> {
    association_ranges(association, 0).filter(|(from, _)| is_saved(from) && !RowKind::Entry.owns(from))
}

/// Returns the ranges of all its files and directories, also of those to which no path leads. Blocks.
///
/// # Errors
///
/// If the tree cannot be read.
pub fn entry_ranges(
    view: &dyn View,
    association: AssociationId,
) -> Result<impl Iterator<Item = KeyRange> + use<>, StoreError> {
    let directories = futures::executor::block_on(directories_of(view, association))?;
    let below = directories
        .into_iter()
        .map(|directory| keys::rows_after(directory, None));
    Ok([roots_of(association)].into_iter().chain(below))
}

/// Adds a restored file or directory to a batch, with its rows in the indexes.
pub fn put_entry(
    batch: &mut KvBatch,
    association: AssociationId,
    (directory, name): (DirId, &str),
    row: &Row,
) {
    let (key, value) = (keys::row(directory, name), row.encode());
    if let Row::Dir(row) = row {
        batch.put(keys::parent(row.id), [&directory.0, name.as_bytes()].concat());
    }
    if let Some(entry) = references::entry_of(association, &key, &value) {
        batch.put(entry, Vec::new());
    }
    batch.put(key, value);
}
