//! Versions of files that later rounds have replaced.
//!
//! A file is lost if its last change had not reached the bucket. Its previous version usually has, and goes to the bin.
//!
//! # Layout
//!
//! Only the temporary store of a restore has these rows: `0xff`, key of the entry, 0, version (8, big endian), with the
//! row of the file.

use filegrid_store::kv::KvBatch;
use filegrid_store::saved_rows::{take_rows, with_prefix};
use filegrid_tree::{FileRow, Row, RowKind, RowRef, View};

use crate::backups::Failure;

/// No name has a zero byte, so one entry's prefix is not that of another.
fn prefix_of(entry: &[u8]) -> Vec<u8> {
    [&[u8::MAX], entry, &[0]].concat()
}

/// Keeps the file that a new value of a key replaces, if there is one.
pub(super) fn keep_replaced(
    view: &dyn View,
    key: &[u8],
    value: &[u8],
    batch: &mut KvBatch,
) -> Result<(), Failure> {
    if !RowKind::Entry.owns(key) {
        return Ok(());
    }
    let version_of = |row: &[u8]| RowRef::new(row).ok()?.version();
    view.get(key, &mut |old| {
        if let Some(version) = version_of(old).filter(|version| version_of(value) != Some(*version)) {
            batch.put(
                [&prefix_of(key)[..], &version.to_be_bytes()].concat(),
                old.to_vec(),
            );
        }
    })?;
    Ok(())
}

/// Returns the replaced versions of an entry, the newest last.
pub(super) fn versions_of(view: &dyn View, entry: &[u8]) -> Result<Vec<FileRow>, Failure> {
    let (mut range, mut versions) = (with_prefix(prefix_of(entry)), Vec::new());
    while range.0 < range.1 {
        for (_, row) in take_rows(view, &mut range)? {
            if let Row::File(file) = Row::decode(&row)? {
                versions.push(file);
            }
        }
    }
    Ok(versions)
}
