//! Row ranges and their digests, to compare the tree of a node with the cluster's.
//!
//! All layouts are little endian.
//!
//! Digests cover ranges of rows at a fixed sequence. So each difference is real, however busy the node is, and members
//! need not keep old rows. A digest is a CRC32 and a count. It detects errors, not attacks: an attacker could ship any
//! change anyway.

use std::ops::ControlFlow;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use filegrid_common::rpc::{get_text, put_text};
use filegrid_tree::{DirId, Id, TreeError, View, keys};

use super::ChangeId;
use crate::limits::{COMPARE_PAGE_MAX_BYTES, COMPARE_RANGES_MAX_COUNT};

/// Range of rows in a directory, by name: from `from` up to but excluding `to`.
///
/// # Layout
///
/// Directory (16), 1 if `to` is set (1), length of `from` (2), `from`, length of `to` (2), `to`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowRange {
    /// ID of the directory.
    pub directory: DirId,
    /// First name, or a string that sorts directly before it.
    pub from: String,
    /// Exclusive end; `None` for all names that follow.
    pub to: Option<String>,
}

/// Digest of a row range.
///
/// # Layout
///
/// Number of rows (8), CRC32 (4).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Digest {
    /// Number of rows.
    pub rows: u64,
    /// CRC32 over the names and rows with their lengths.
    ///
    /// One in 4 billion differences goes undetected. A later comparison finds it, once other rows of the range
    /// have changed.
    pub crc32: u32,
}

/// Computes a [`Digest`] row by row.
#[derive(Default)]
pub struct Digester {
    rows: u64,
    sum: crc32fast::Hasher,
}

/// Request for digests of row ranges, exactly as of one change.
///
/// # Layout
///
/// Node (8), log (1), sequence (8), timeout in milliseconds (8), then each [`RowRange`]. The reply contains
/// the digests in the same order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompareRequest {
    /// The last change that must be applied.
    pub at: ChangeId,
    /// Maximum time to wait for that change, in milliseconds.
    pub timeout_ms: u64,
    /// The ranges, at most [`COMPARE_RANGES_MAX_COUNT`].
    pub ranges: Vec<RowRange>,
}

/// Rows of a range.
///
/// # Layout
///
/// 1 if more rows follow (1); then for each row: length of the name (2), name, length of the row (4), row.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RowsPage {
    /// True if more rows may follow.
    pub more: bool,
    /// Names and encoded rows, sorted by name.
    pub rows: Vec<(String, Vec<u8>)>,
}

/// Returns the first string that sorts after a name.
#[must_use]
pub fn next_name(name: &str) -> String {
    format!("{name}\0")
}

impl RowRange {
    /// Returns the range of a single row.
    #[must_use]
    pub fn single(directory: DirId, name: &str) -> Self {
        Self {
            directory,
            from: name.to_owned(),
            to: Some(next_name(name)),
        }
    }

    /// Calls `visit` with each name and encoded row until it breaks.
    ///
    /// # Errors
    ///
    /// Returns an error if rows cannot be read.
    pub fn each(
        &self,
        view: &dyn View,
        visit: &mut dyn FnMut(&str, &[u8]) -> ControlFlow<()>,
    ) -> Result<(), TreeError> {
        let from = keys::row(self.directory, &self.from);
        let to = match &self.to {
            Some(to) => keys::row(self.directory, to),
            None => keys::rows_after(self.directory, None).1,
        };
        let mut unreadable = false;
        view.scan(&from, &to, &mut |key, row| match keys::split(key) {
            Some((_, name)) => visit(name, row),
            None => {
                unreadable = true;
                ControlFlow::Break(())
            }
        })?;
        if unreadable {
            return Err(TreeError::Damaged("cannot parse the key of a row".to_owned()));
        }
        Ok(())
    }

    /// Computes the digest of the range.
    ///
    /// # Errors
    ///
    /// Returns an error if rows cannot be read.
    pub fn digest(&self, view: &dyn View) -> Result<Digest, TreeError> {
        let mut digester = Digester::default();
        self.each(view, &mut |name, row| {
            digester.add(name, row);
            ControlFlow::Continue(())
        })?;
        Ok(digester.done())
    }

    /// Returns the first rows of the range, limited to the size of a page.
    ///
    /// # Errors
    ///
    /// Returns an error if rows cannot be read.
    pub fn page(&self, view: &dyn View) -> Result<RowsPage, TreeError> {
        let mut page = RowsPage::default();
        let mut bytes = 0;
        self.each(view, &mut |name, row| {
            page.more = bytes >= COMPARE_PAGE_MAX_BYTES;
            if page.more {
                return ControlFlow::Break(());
            }
            bytes += name.len() + row.len();
            page.rows.push((name.to_owned(), row.to_vec()));
            ControlFlow::Continue(())
        })?;
        Ok(page)
    }

    fn write(&self, to: &mut BytesMut) {
        to.put_slice(&self.directory.0);
        to.put_u8(u8::from(self.to.is_some()));
        put_text(to, &self.from);
        put_text(to, self.to.as_deref().unwrap_or(""));
    }

    fn read(from: &mut &[u8]) -> Option<Self> {
        let (directory, rest) = from.split_first_chunk()?;
        *from = rest;
        let has_end = from.try_get_u8().ok()? == 1;
        let (first, end) = (get_text(from)?, get_text(from)?);
        Some(Self {
            directory: Id(*directory),
            from: first,
            to: has_end.then_some(end),
        })
    }
}

impl Digester {
    /// Adds a row.
    pub fn add(&mut self, name: &str, row: &[u8]) {
        self.rows += 1;
        for part in [name.as_bytes(), row] {
            self.sum.update(&(part.len() as u64).to_le_bytes());
            self.sum.update(part);
        }
    }

    /// Returns the digest of the added rows.
    #[must_use]
    pub fn done(self) -> Digest {
        Digest {
            rows: self.rows,
            crc32: self.sum.finalize(),
        }
    }
}

impl CompareRequest {
    /// Encodes the request.
    #[must_use]
    pub fn write(&self) -> Bytes {
        let mut to = BytesMut::new();
        to.put_u64_le(self.at.node);
        to.put_u8(self.at.log);
        to.put_u64_le(self.at.sequence);
        to.put_u64_le(self.timeout_ms);
        self.ranges.iter().for_each(|span| span.write(&mut to));
        to.freeze()
    }

    /// Decodes a request; `None` if it is malformed or has too many ranges.
    #[must_use]
    pub fn read(mut from: &[u8]) -> Option<Self> {
        let mut request = Self {
            at: ChangeId {
                node: from.try_get_u64_le().ok()?,
                log: from.try_get_u8().ok()?,
                sequence: from.try_get_u64_le().ok()?,
            },
            timeout_ms: from.try_get_u64_le().ok()?,
            ranges: Vec::new(),
        };
        while !from.is_empty() {
            if request.ranges.len() >= COMPARE_RANGES_MAX_COUNT {
                return None;
            }
            request.ranges.push(RowRange::read(&mut from)?);
        }
        Some(request)
    }
}

/// Encodes digests.
#[must_use]
pub fn write_digests(digests: &[Digest]) -> Bytes {
    let mut to = BytesMut::with_capacity(12 * digests.len());
    for digest in digests {
        to.put_u64_le(digest.rows);
        to.put_u32_le(digest.crc32);
    }
    to.freeze()
}

/// Decodes digests; `None` if they are malformed.
#[must_use]
pub fn read_digests(mut from: &[u8]) -> Option<Vec<Digest>> {
    let mut digests = Vec::with_capacity(from.len() / 12);
    while !from.is_empty() {
        digests.push(Digest {
            rows: from.try_get_u64_le().ok()?,
            crc32: from.try_get_u32_le().ok()?,
        });
    }
    Some(digests)
}

impl RowsPage {
    /// Encodes the page.
    #[must_use]
    pub fn write(&self) -> Bytes {
        let mut to = BytesMut::new();
        to.put_u8(u8::from(self.more));
        for (name, row) in &self.rows {
            put_text(&mut to, name);
            to.put_u32_le(u32::try_from(row.len()).unwrap_or(u32::MAX));
            to.put_slice(row);
        }
        to.freeze()
    }

    /// Decodes a page; `None` if it is malformed.
    #[must_use]
    pub fn read(mut from: &[u8]) -> Option<Self> {
        let mut page = Self {
            more: from.try_get_u8().ok()? == 1,
            rows: Vec::new(),
        };
        while !from.is_empty() {
            let name = get_text(&mut from)?;
            let length = usize::try_from(from.try_get_u32_le().ok()?).ok()?;
            let (row, rest) = from.split_at_checked(length)?;
            from = rest;
            page.rows.push((name, row.to_vec()));
        }
        Some(page)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn span() -> impl Strategy<Value = RowRange> {
        (any::<[u8; 16]>(), any::<String>(), any::<Option<String>>()).prop_map(|(directory, from, to)| {
            RowRange {
                directory: Id(directory),
                from,
                to,
            }
        })
    }

    proptest! {
        #[test]
        fn what_is_written_is_read(
            ranges in prop::collection::vec(span(), 0..5),
            rows in prop::collection::vec((any::<String>(), any::<Vec<u8>>()), 0..5),
            more: bool,
            sums in prop::collection::vec((any::<u64>(), any::<u32>()), 0..5),
        ) {
            let at = ChangeId { node: 3, log: 2, sequence: 9 };
            let request = CompareRequest { at, timeout_ms: 7, ranges };
            prop_assert_eq!(CompareRequest::read(&request.write()), Some(request));
            let page = RowsPage { more, rows };
            prop_assert_eq!(RowsPage::read(&page.write()), Some(page));
            let digests: Vec<_> = sums.into_iter().map(|(rows, crc32)| Digest { rows, crc32 }).collect();
            prop_assert_eq!(read_digests(&write_digests(&digests)), Some(digests));
        }

        #[test]
        fn any_bytes_are_refused_or_read(bytes: Vec<u8>) {
            let _ = CompareRequest::read(&bytes);
            let _ = RowsPage::read(&bytes);
            let _ = read_digests(&bytes);
        }
    }

    #[test]
    fn a_request_for_too_many_runs_is_refused() {
        let at = ChangeId {
            node: 3,
            log: 2,
            sequence: 9,
        };
        let request = |count| CompareRequest {
            at,
            timeout_ms: 0,
            ranges: vec![RowRange::single(Id([1; 16]), "x"); count],
        };
        assert!(CompareRequest::read(&request(COMPARE_RANGES_MAX_COUNT).write()).is_some());
        assert!(CompareRequest::read(&request(COMPARE_RANGES_MAX_COUNT + 1).write()).is_none());
    }
}
