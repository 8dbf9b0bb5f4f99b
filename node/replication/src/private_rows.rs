//! Rows that a replica keeps for itself in its tree. Everything here blocks.
//!
//! Their keys begin with 0xff, so the store, the copy of the tree and earlier versions skip them.
//!
//! # Layout
//!
//! An offset counts the bytes of the journal (8, big endian).
//!
//! | key after 0xff | value |
//! |---|---|
//! | `j`, offset | names, each with its length (2): the key of a row, or 0xff and the path of a file |
//! | `m`, offset | a mark: its random ID (8), and the start number of the last applied record (4) |
//! | `w`, key of a row `a` | CRC32 of that row as the journal has seen it last |
//! | `s`, key | staged row of a catch-up: 1 and its new value, or 0 for a removal |
//! | `c` | key from which a full catch-up needs rows |
//! | `f`, path | fingerprint of a file that a full catch-up has copied (16) |
//! | `v` | blob after which the search for damage continues (16) |

use std::io;
use std::ops::{ControlFlow, Range};

use filegrid_store::kv::{KvBatch, KvStore};
use filegrid_tree::View;

/// First byte of all these keys. No key of the store begins with it.
pub(crate) const PRIVATE: u8 = 0xff;

/// Kind of a private row: the second byte of its key.
#[derive(Clone, Copy)]
#[repr(u8)]
pub(crate) enum Kind {
    /// Names in the journal, by offset.
    Names = b'j',
    /// A mark in the journal, by offset.
    Mark = b'm',
    /// Checksum of a log's position as the journal has seen it last.
    Witness = b'w',
    /// New value of a row, which waits for the switch.
    Staged = b's',
    /// Fingerprint of a file that a full catch-up has copied, by path.
    Copied = b'f',
    /// Key from which a full catch-up continues with the rows.
    ScanCursor = b'c',
    /// Blob after which the search for damage continues.
    ScrubCursor = b'v',
}

/// Key and value.
pub(crate) type Row = (Vec<u8>, Vec<u8>);

impl Kind {
    pub(crate) fn key(self, rest: &[u8]) -> Vec<u8> {
        [&[PRIVATE, self as u8], rest].concat()
    }

    /// Returns the keys of all rows of this kind.
    pub(crate) fn all(self) -> Range<Vec<u8>> {
        self.key(&[])..vec![PRIVATE, self as u8 + 1]
    }

    pub(crate) fn get(self, view: &dyn View, rest: &[u8]) -> io::Result<Option<Vec<u8>>> {
        get(view, &self.key(rest))
    }
}

/// Returns a private key without its first two bytes.
pub(crate) fn rest_of(key: &[u8]) -> &[u8] {
    key.get(2..).unwrap_or_default()
}

pub(crate) fn get(view: &dyn View, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
    let mut found = None;
    let read = view.get(key, &mut |value| found = Some(value.to_vec()));
    read.map(|_| found).map_err(io::Error::other)
}

/// Passes the rows in a range to a function, until that returns false.
pub(crate) fn visit(
    view: &dyn View,
    keys: &Range<Vec<u8>>,
    mut wants_more: impl FnMut(&[u8], &[u8]) -> bool,
) -> io::Result<()> {
    if keys.is_empty() {
        return Ok(());
    }
    let scanned = view.scan(&keys.start, &keys.end, &mut |key, value| {
        flow(wants_more(key, value))
    });
    scanned.map_err(io::Error::other)
}

/// Works like [`visit`] on all rows of a kind, from the last one.
pub(crate) fn visit_back(
    view: &dyn View,
    kind: Kind,
    mut wants_more: impl FnMut(&[u8], &[u8]) -> bool,
) -> io::Result<()> {
    let keys = kind.all();
    let scanned = view.scan_back(&keys.start, &keys.end, &mut |key, value| {
        flow(wants_more(key, value))
    });
    scanned.map_err(io::Error::other)
}

fn flow(wants_more: bool) -> ControlFlow<()> {
    if wants_more {
        ControlFlow::Continue(())
    } else {
        ControlFlow::Break(())
    }
}

/// Removes the first `count` rows of a range, and advances its start. Returns false if there were none.
///
/// The next scan so need not pass the removed rows.
pub(crate) fn remove_some(tree: &dyn KvStore, keys: &mut Range<Vec<u8>>, count: usize) -> io::Result<bool> {
    let mut batch = KvBatch::default();
    visit(tree.snapshot().as_ref(), keys, |key, _| {
        batch.delete(key.to_vec());
        batch.entries.len() < count
    })?;
    let Some((last, _)) = batch.entries.last() else {
        keys.start = keys.start.clone().max(keys.end.clone());
        return Ok(false);
    };
    keys.start.clone_from(last);
    tree.write(batch).map(|()| true).map_err(io::Error::other)
}
