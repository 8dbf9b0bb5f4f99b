//! Index of blobs: the location of each, and the rows that refer to it.
//!
//! # Layout
//!
//! Key: `b`, then the blob's ID (16 bytes). Value, little endian:
//!
//! | bytes | |
//! |---|---|
//! | 1 | 1 inline, 2 file; 3 and 4 for the same with a number of further references |
//! | 8 | inline only: generation of the segment |
//! | 12 | inline only: segment, offset of the record's header, length of its payload, 4 bytes each |
//! | 8 | 3 and 4 only: number of further references |
//! | rest | references: directory ID (16), length of the name (1), name |

use filegrid_tree::{BlobId, DirId, Id, RowKind};

use super::log::RecordLocation;

/// Maximum number of references that a row names.
///
/// A file may have a million copies, and the row is written again for each.
const NAMED_MAX_COUNT: usize = 64;

/// Location of a blob's bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BlobLocation {
    /// A record of the log.
    Inline(RecordLocation),
    /// A file. The extents tell its length, since the file is padded.
    File,
}

/// Index entry of a blob that rows refer to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BlobRow {
    /// Location of its bytes.
    pub place: BlobLocation,
    /// Rows that refer to it, by directory and name.
    pub references: Vec<(DirId, String)>,
    /// Number of further references, which are only counted.
    pub others: u64,
}

/// Returns the key of a blob's row.
#[must_use]
pub(super) fn key(blob: BlobId) -> Vec<u8> {
    let mut key = Vec::with_capacity(17);
    key.push(RowKind::Blob.byte());
    key.extend_from_slice(&blob.0);
    key
}

impl BlobRow {
    /// Creates a row without references.
    #[must_use]
    pub(super) fn new(place: BlobLocation) -> Self {
        Self {
            place,
            references: Vec::new(),
            others: 0,
        }
    }

    /// Adds a reference, which the row must not have yet.
    pub(super) fn link(&mut self, directory: DirId, name: &str) {
        if self.references.len() < NAMED_MAX_COUNT {
            self.references.push((directory, name.to_owned()));
        } else {
            self.others += 1;
        }
    }

    /// Removes a reference that was added. Returns false if it was the last one.
    pub(super) fn release(&mut self, directory: DirId, name: &str) -> bool {
        let before = self.references.len();
        self.references
            .retain(|(held, as_name)| !(*held == directory && as_name == name));
        if self.references.len() == before {
            self.others = self.others.saturating_sub(1);
        }
        !self.references.is_empty() || self.others > 0
    }

    /// Encodes the row.
    #[must_use]
    pub(super) fn encode(&self) -> Vec<u8> {
        let names: usize = self.references.iter().map(|(_, name)| 17 + name.len()).sum();
        let mut out = Vec::with_capacity(29 + names);
        let more = if self.others > 0 { 2 } else { 0 };
        match self.place {
            BlobLocation::Inline(place) => {
                out.push(1 + more);
                put_location(&mut out, &place);
            }
            BlobLocation::File => out.push(2 + more),
        }
        if self.others > 0 {
            out.extend_from_slice(&self.others.to_le_bytes());
        }
        for (directory, name) in &self.references {
            out.extend_from_slice(&directory.0);
            // The tree limits names to 255 bytes.
            out.push(u8::try_from(name.len()).unwrap_or(u8::MAX));
            out.extend_from_slice(name.as_bytes());
        }
        out
    }

    /// Decodes a row; returns `None` if it is invalid.
    #[must_use]
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (tag, mut rest) = bytes.split_first()?;
        let place = match tag {
            1 | 3 => BlobLocation::Inline(take_location(&mut rest)?),
            2 | 4 => BlobLocation::File,
            _ => return None,
        };
        let others = if *tag > 2 {
            u64::from_le_bytes(take(&mut rest)?)
        } else {
            0
        };
        let mut references = Vec::new();
        while !rest.is_empty() {
            let directory = Id(take(&mut rest)?);
            let [length] = take(&mut rest)?;
            let (name, after) = rest.split_at_checked(usize::from(length))?;
            references.push((directory, String::from_utf8(name.to_vec()).ok()?));
            rest = after;
        }
        Some(Self {
            place,
            references,
            others,
        })
    }
}

/// Appends the location of a record.
///
/// Little endian: generation (8), segment, offset and length (4 each).
pub(super) fn put_location(out: &mut Vec<u8>, place: &RecordLocation) {
    out.extend_from_slice(&place.generation.to_le_bytes());
    out.extend_from_slice(&place.segment.to_le_bytes());
    out.extend_from_slice(&place.offset.to_le_bytes());
    out.extend_from_slice(&place.length.to_le_bytes());
}

/// Reverses [`put_location`].
pub(super) fn take_location(bytes: &mut &[u8]) -> Option<RecordLocation> {
    Some(RecordLocation {
        generation: u64::from_le_bytes(take(bytes)?),
        segment: u32::from_le_bytes(take(bytes)?),
        offset: u32::from_le_bytes(take(bytes)?),
        length: u32::from_le_bytes(take(bytes)?),
    })
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (head, rest) = bytes.split_first_chunk::<N>()?;
    *bytes = rest;
    Some(*head)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_blob_lasts_until_the_last_of_many_references_is_released() {
        let mut row = BlobRow::new(BlobLocation::File);
        let directory = Id([1; 16]);
        let names: Vec<String> = (0..200).map(|number| number.to_string()).collect();
        names.iter().for_each(|name| row.link(directory, name));
        assert_eq!((row.references.len(), row.others), (NAMED_MAX_COUNT, 136));
        assert!(row.encode().len() < 4000);
        let (last, others) = names.split_last().unwrap();
        assert!(others.iter().all(|name| row.release(directory, name)));
        assert!(!row.release(directory, last));
    }

    proptest! {
        #[test]
        fn rows_read_back(
            inline in any::<Option<(u64, u32, u32, u32)>>(),
            references in proptest::collection::vec((any::<[u8; 16]>(), "[a-zé]{1,40}"), 0..4),
            others in any::<u64>(),
        ) {
            let place = match inline {
                Some((generation, segment, offset, length)) => {
                    BlobLocation::Inline(RecordLocation { generation, segment, offset, length })
                }
                None => BlobLocation::File,
            };
            let references = references.into_iter().map(|(id, name)| (Id(id), name)).collect();
            let row = BlobRow { place, references, others };
            prop_assert_eq!(BlobRow::decode(&row.encode()), Some(row));
        }

        #[test]
        fn any_bytes_are_refused_or_read(bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
            let _ = BlobRow::decode(&bytes);
        }
    }
}
