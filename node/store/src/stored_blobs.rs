//! Finds and verifies the blobs of a replica on which no store runs. Everything here blocks.

use std::io;
use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};

use filegrid_tree::{BlobId, Extent, Id, Row, RowKind, View, keys};

use crate::blob::blob_path;
use crate::blob_index::{self, BlobRow};
use crate::blob_reader::inline_payload;
use crate::committer::{live_key, read_row};
use crate::fingerprint::log_of_segments;
use crate::kv::continue_if;
use crate::log::{Position, RECORD_HEADER_BYTES, RecordKind, RecordLocation, segment_name, segment_number};
use crate::{BlobLocation, StoreError, StoredFiles};

/// Keys of the applied positions of the logs. Every version writes one of these rows with each change.
pub const POSITION_KEYS: Range<&[u8]> = RowKind::Position.prefix()..RowKind::Position.end();

/// Keys of the index of blobs.
pub const BLOB_KEYS: Range<&[u8]> = RowKind::Blob.prefix()..RowKind::Blob.end();

/// Blob that a row refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoredBlob {
    /// A blob with a file of its own.
    Large(BlobId),
    /// A blob in a segment of a log.
    Inline(InlineRecord),
}

/// Record of an inline blob. Its row does not name the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InlineRecord {
    /// ID of the blob.
    pub blob: BlobId,
    place: RecordLocation,
}

impl InlineRecord {
    /// Returns the length of the inline blob's record with which some bytes seem to begin.
    ///
    /// Records begin at multiples of 8 bytes, so a search finds them also between damaged batch headers.
    #[must_use]
    pub fn length_at(bytes: &[u8]) -> Option<usize> {
        let [a, b, c, d, _, _, _, _, kind, 1, 0, 0, 0, 0, 0, 0, ..] = *bytes else {
            return None;
        };
        let is_blob = [RecordKind::Blob as u8, RecordKind::MovedBlob as u8].contains(&kind);
        is_blob.then(|| RECORD_HEADER_BYTES + u32::from_le_bytes([a, b, c, d]) as usize)
    }

    /// Returns the record at an offset of a segment, if it is intact and the row of its blob refers to it.
    #[must_use]
    pub fn of(view: &dyn View, bytes: &[u8], offset: u64) -> Option<Self> {
        let blob = Id(*bytes.get(RECORD_HEADER_BYTES..)?.first_chunk()?);
        let BlobLocation::Inline(place) = read_row(view, blob).ok()??.place else {
            return None;
        };
        let is_there = u64::from(place.offset) == offset && inline_payload(bytes, blob, &place).is_ok();
        is_there.then_some(Self { blob, place })
    }

    /// Returns the name of its segment.
    #[must_use]
    pub fn segment(&self) -> String {
        segment_name(self.place.segment)
    }

    /// Returns the generation of that segment.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.place.generation
    }

    /// Returns its offset in the segment.
    #[must_use]
    pub fn offset(&self) -> u64 {
        self.place.offset.into()
    }

    /// Returns its length with its header.
    #[must_use]
    pub fn length(&self) -> usize {
        RECORD_HEADER_BYTES + self.place.length as usize
    }

    /// Returns true if the row of the blob refers to this record.
    #[must_use]
    pub fn is_current(&self, view: &dyn View) -> bool {
        read_row(view, self.blob)
            .is_ok_and(|row| row.is_some_and(|row| row.place == BlobLocation::Inline(self.place)))
    }

    /// Reads and verifies the record in the file of a segment.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, or has other bytes there.
    pub fn read(&self, files: &dyn StoredFiles, segment: &Path) -> io::Result<Vec<u8>> {
        let mut record = vec![0; self.length()];
        files.read_at(segment, &mut record, self.offset())?;
        inline_payload(&record, self.blob, &self.place).map_err(io::Error::other)?;
        Ok(record)
    }
}

/// Returns the blob of a row of the index, if that blob has a file of its own.
///
/// The row is written whenever a change refers to new bytes of that file.
#[must_use]
pub fn large_blob_of_row(key: &[u8], value: &[u8]) -> Option<BlobId> {
    let blob = Id(key.strip_prefix(BLOB_KEYS.start)?.try_into().ok()?);
    (BlobRow::decode(value)?.place == BlobLocation::File).then_some(blob)
}

/// Returns false if no row refers to a record of the segment at a path.
#[must_use]
pub fn may_have_live_bytes(view: &dyn View, segment: &Path) -> bool {
    let log = segment.parent().and_then(log_of_segments);
    let number = segment
        .file_name()
        .and_then(|name| segment_number(name.to_str()?));
    let key = log.zip(number).map(|(log, number)| live_key(log, number));
    key.is_some_and(|key| view.get(&key, &mut |_| ()) != Ok(false))
}

/// Returns the number of the last start whose records a tree has applied; 0 if there is none.
///
/// # Errors
///
/// If the tree cannot be read.
pub fn latest_start(view: &dyn View) -> Result<u32, StoreError> {
    let mut generation = 0;
    view.scan(POSITION_KEYS.start, POSITION_KEYS.end, &mut |_, value| {
        let position = serde_json::from_slice::<Position>(value);
        generation = position.map_or(0, |position| position.generation).max(generation);
        ControlFlow::Continue(())
    })?;
    Ok((generation >> 32) as u32)
}

/// Returns the next `count` blobs after an ID, and the last of them.
///
/// # Errors
///
/// If the tree cannot be read.
pub fn blobs_after(
    view: &dyn View,
    after: BlobId,
    count: usize,
) -> Result<(Vec<StoredBlob>, Option<BlobId>), StoreError> {
    let (mut from, mut blobs, mut last) = (blob_index::key(after), Vec::new(), None);
    from.push(0);
    view.scan(&from, BLOB_KEYS.end, &mut |key, value| {
        last = key.last_chunk().map(|id| Id(*id));
        blobs.extend(
            last.zip(BlobRow::decode(value))
                .map(|(blob, row)| match row.place {
                    BlobLocation::File => StoredBlob::Large(blob),
                    BlobLocation::Inline(place) => StoredBlob::Inline(InlineRecord { blob, place }),
                }),
        );
        continue_if(blobs.len() < count)
    })?;
    Ok((blobs, last))
}

/// Returns true if the index has a row for a blob.
///
/// # Errors
///
/// If the tree cannot be read.
pub fn has_blob_row(view: &dyn View, blob: BlobId) -> Result<bool, StoreError> {
    Ok(view.get(&blob_index::key(blob), &mut |_| ())?)
}

/// Returns the ranges that a file has of a large blob. That of an unfinished upload has none.
#[must_use]
pub fn extents_of(view: &dyn View, blob: BlobId) -> Option<Vec<Extent>> {
    let row = read_row(view, blob).ok()?;
    let row = row.filter(|row| row.place == BlobLocation::File)?;
    let (directory, name) = row.references.iter().find(|(_, name)| !name.is_empty())?;
    let mut file = None;
    let read = view.get(&keys::row(*directory, name), &mut |bytes| {
        file = Row::decode(bytes).ok()
    });
    let Some(Row::File(file)) = read.ok().and(file) else {
        return None;
    };
    Some(
        file.extents
            .into_iter()
            .filter(|extent| extent.blob == blob)
            .collect(),
    )
}

/// Returns the path that a large blob has in the directory of a log.
#[must_use]
pub fn large_blob_path(log: &Path, blob: BlobId) -> PathBuf {
    blob_path(&log.join("blobs"), blob)
}
