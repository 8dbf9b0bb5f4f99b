//! Writes the rows of an association that arrives or is erased. Nobody ships them.
//!
//! # Layout
//!
//! Record: number of the blobs to which the old row refers (4, little endian), their IDs (16 each), then the row as in
//! the record of a consumer.

use std::collections::{BTreeMap, BTreeSet};

use filegrid_tree::{BlobId, Id, ROOTS, keys};
use futures::channel::oneshot;

use super::apply::Applier;
use super::consumer_rows::{ConsumerRow, decode_row, encode_row};
use super::queue::Queued;
use super::{Committer, InlineBlob, MoveTurn};
use crate::kv::read_decoded;
use crate::log::{NewRecord, RecordKind, WritePriority};
use crate::moves::owned_rows::{ContentRow, extents_in, invalid_upload};
use crate::resumable::ResumableChange;
use crate::{Consumer, ResumableUpload, StoreError, UploadResource};

/// New values by key; `None` removes a row.
pub(crate) type MovedRows = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// New state of a row.
pub(super) struct MovedRow {
    pub row: ConsumerRow,
    old_blobs: BTreeSet<BlobId>,
}

impl MovedRow {
    fn encode(&self) -> Vec<u8> {
        let mut out = u32::try_from(self.old_blobs.len())
            .unwrap_or(u32::MAX)
            .to_le_bytes()
            .to_vec();
        out.extend(self.old_blobs.iter().flat_map(|blob| blob.0));
        out.extend(encode_row(&self.row));
        out
    }

    pub(super) fn decode(payload: &[u8]) -> Option<Self> {
        let (count, rest) = payload.split_first_chunk()?;
        let (blobs, row) = rest.split_at_checked(16 * u32::from_le_bytes(*count) as usize)?;
        Some(Self {
            row: decode_row(row)?,
            old_blobs: blobs.as_chunks().0.iter().copied().map(Id).collect(),
        })
    }
}

/// Returns the blobs to which a row refers.
fn blobs_of(key: &[u8], value: Option<&[u8]>) -> Result<BTreeSet<BlobId>, StoreError> {
    Ok(match value {
        None => BTreeSet::new(),
        Some(_) if Consumer::ArrivedBlob.owns(key) => key.last_chunk().copied().map(Id).into_iter().collect(),
        Some(value) => extents_in(key, value)?.iter().map(|extent| extent.blob).collect(),
    })
}

impl MoveTurn<'_> {
    /// Writes rows in their order, each with the inline blob under its key. Of equal keys the first counts.
    pub(crate) async fn write(
        &self,
        rows: impl IntoIterator<Item = ConsumerRow>,
        blobs: BTreeMap<Vec<u8>, InlineBlob>,
    ) -> Result<(), StoreError> {
        let (mut last, mut seen) = (None, BTreeSet::new());
        let appended = async {
            for row in rows.into_iter().filter(|(key, _)| seen.insert(key.clone())) {
                let old = read_decoded(self.view().as_ref(), &row.0, "a row", |old| Some(old.to_vec()))?;
                if old != row.1 {
                    let blob = blobs.get(&row.0);
                    last = Some(self.committer.append_moved(row, old.as_deref(), blob).await?);
                }
            }
            Ok(())
        };
        let appended = appended.await;
        // Also after a failure: the next call must see these rows.
        if let Some(applied) = last {
            applied.await.map_err(|_| StoreError::Fenced)?;
        }
        appended
    }
}

impl Committer {
    /// Appends the new state of a row, and returns without another wait. The receiver gets the end.
    pub(super) async fn append_moved(
        &self,
        row: ConsumerRow,
        old: Option<&[u8]>,
        blob: Option<&InlineBlob>,
    ) -> Result<oneshot::Receiver<()>, StoreError> {
        // A move must be able to end on a full disk.
        let frees_space = row.1.is_none() || Consumer::Residence.owns(&row.0);
        let priority = if frees_space {
            WritePriority::Delete
        } else {
            WritePriority::Upload
        };
        let moved = MovedRow {
            old_blobs: blobs_of(&row.0, old)?,
            row,
        };
        let payload = moved.encode();
        let records = blob.map(InlineBlob::record).into_iter();
        let records: Vec<_> = records
            .chain([NewRecord::new(RecordKind::MovedRow, &payload)])
            .collect();
        self.log.wait_for_room().await?;
        let append = || {
            self.check_writable(priority)?;
            Ok(self.log.append(&records, priority)?)
        };
        let appended = self.when_ready(append).await?;
        self.anchors
            .borrow_mut()
            .note_row(&moved.row.0, moved.row.1.as_deref());
        let places = blob
            .map(|blob| blob.id)
            .into_iter()
            .zip(appended.places)
            .collect();
        let (done, applied) = oneshot::channel();
        self.queue
            .push(appended.batch, Queued::MovedRow { moved, places, done });
        Ok(applied)
    }
}

impl Applier<'_> {
    /// Applies the new state of a row, with its references to blobs.
    pub(super) fn moved_row(&mut self, moved: &MovedRow) -> Result<(), StoreError> {
        let (key, value) = (&moved.row.0, moved.row.1.as_deref());
        let (directory, name) = match ContentRow::of(key) {
            Some(ContentRow::ResumableUpload) => {
                return self.moved_upload(key, value, |value| {
                    let upload = ResumableUpload::decode(value)?;
                    Some(ResumableChange::Kept(key.clone(), upload))
                });
            }
            Some(ContentRow::UploadResource) => {
                return self.moved_upload(key, value, |value| {
                    let upload = UploadResource::decode(key, value)?;
                    Some(ResumableChange::Stored(Box::new(upload)))
                });
            }
            Some(ContentRow::Entry) => keys::split(key).unwrap_or((ROOTS, "")),
            None => (ROOTS, ""),
        };
        let blobs = blobs_of(key, value)?;
        for blob in blobs.difference(&moved.old_blobs) {
            self.link(*blob, directory, name)?;
        }
        for blob in blobs.intersection(&moved.old_blobs) {
            self.note_growth(*blob)?;
        }
        for blob in moved.old_blobs.difference(&blobs) {
            self.release(*blob, directory, name)?;
        }
        self.consumer_row(&moved.row);
        Ok(())
    }

    /// Replaces or removes the row of an unfinished upload.
    fn moved_upload(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        decode: impl FnOnce(&[u8]) -> Option<ResumableChange>,
    ) -> Result<(), StoreError> {
        self.end_upload(key)?;
        let Some(value) = value else { return Ok(()) };
        self.resumable(&decode(value).ok_or_else(invalid_upload)?)
    }
}
