//! Finds and verifies the blobs of a replica on which no store runs. Everything here blocks.

use std::io;
use std::path::{Path, PathBuf};

use filegrid_tree::{BlobId, Extent, Id, Row, View, keys};

use crate::blob::blob_path;
use crate::blob_index::{self, BlobRow};
use crate::committer::read_row;
use crate::file_reader::inline_payload;
use crate::fingerprint::first_header;
use crate::kv::continue_if;
use crate::log::{RECORD_HEADER_BYTES, RecordLocation, segment_name};
use crate::{BlobLocation, StoreError, StoredFiles};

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

/// Returns the generation of the segment in a file; `None` unless its first batch is intact.
#[must_use]
pub fn generation_of(files: &dyn StoredFiles, segment: &Path) -> Option<u64> {
    let size = files.size(segment).ok()?;
    let header = first_header(files, segment).filter(|header| u64::from(header.length) <= size)?;
    let mut batch = vec![0; header.length as usize];
    files.read_at(segment, &mut batch, 0).ok()?;
    header.matches(&batch).then_some(header.generation)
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
    view.scan(&from, b"c", &mut |key, value| {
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
