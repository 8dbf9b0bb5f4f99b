//! Compaction: copies the blobs that are still needed from a sparse segment to the head of the log.

use std::rc::Rc;

use filegrid_tree::{BlobId, Id};
use futures::channel::oneshot;

use super::Committer;
use super::apply::read_row;
use super::queue::Queued;
use crate::StoreError;
use crate::blob_index::BlobLocation;
use crate::limits::{BATCH_TARGET_BYTES, REPAIRS_WAITING_MAX_COUNT};
use crate::log::{NewRecord, RecordKind, RecordLocation, SegmentInfo, WritePriority};
use crate::repair::note_repair;

/// ID of a blob, and the payload of its record.
type Copied = (BlobId, Vec<u8>);

impl Committer {
    /// Copies the needed blobs of a segment. When it returns, the tree refers to the copies.
    ///
    /// Works in small batches, which limits its memory and lets changes of clients come in between.
    ///
    /// # Errors
    ///
    /// If even the reserve of the log is full, or the log is fenced. A damaged segment is reported and skipped.
    pub(super) async fn compact(self: &Rc<Self>, segment: &SegmentInfo) -> Result<(), StoreError> {
        let moved = match self.copy(segment).await {
            Ok(moved) => moved,
            Err(StoreError::Damaged(place)) => {
                tracing::error!(
                    log = self.number,
                    place,
                    "cannot compact a damaged segment of the log"
                );
                self.compacted.borrow_mut().insert(segment.generation);
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        self.compacted.borrow_mut().insert(segment.generation);
        let left = self.live.borrow().get(&segment.segment).copied().unwrap_or(0);
        if left > 0 {
            tracing::error!(
                log = self.number,
                segment = segment.segment,
                bytes = left,
                "a segment of the log has live bytes after compaction: its files cannot be found, or are damaged"
            );
        }
        tracing::info!(
            log = self.number,
            segment = segment.segment,
            bytes = moved,
            "compacted a segment of the log"
        );
        Ok(())
    }

    async fn copy(self: &Rc<Self>, segment: &SegmentInfo) -> Result<u64, StoreError> {
        let (mut blobs, mut gathered, mut moved) = (Vec::new(), 0, 0);
        let Some(mut reader) = self.log.read_segment(segment) else {
            return Ok(0);
        };
        while let Some(records) = reader.next().await? {
            for (place, payload) in records.blobs() {
                let Some((id, _)) = payload.split_first_chunk::<16>() else {
                    continue;
                };
                if self.is_needed_at(Id(*id), place)? {
                    gathered += payload.len();
                    blobs.push((Id(*id), payload.to_vec()));
                }
                if gathered >= BATCH_TARGET_BYTES / 2 {
                    moved += self.relocate(std::mem::take(&mut blobs)).await?;
                    gathered = 0;
                }
            }
        }
        Ok(moved + self.relocate(blobs).await?)
    }

    /// Notes the right payload of a damaged record. If too many wait, the next read repeats the request.
    pub(crate) fn request_repair(&self, blob: BlobId, place: RecordLocation, payload: Vec<u8>) {
        let mut repairs = self.repairs.borrow_mut();
        if repairs.len() < REPAIRS_WAITING_MAX_COUNT {
            repairs.insert(blob, (place, payload));
        }
    }

    /// Writes copies of the damaged records. A write in place could hit a segment that is being recycled.
    pub(super) async fn repair_records(&self) -> Result<(), StoreError> {
        for (blob, (place, payload)) in self.repairs.take() {
            if self.is_needed_at(blob, place)? {
                match self.relocate(vec![(blob, payload)]).await {
                    // Recycling must go on. The next read repeats the request.
                    Err(StoreError::Full) => break,
                    moved => moved.map(|_| note_repair(blob))?,
                }
            }
        }
        Ok(())
    }

    /// Returns true if a file or a pin needs the record of a blob at this location.
    fn is_needed_at(&self, blob: BlobId, place: RecordLocation) -> Result<bool, StoreError> {
        if self.all_pins.is_pinned_at(blob, &place) {
            return Ok(true);
        }
        let row = read_row(self.rows.snapshot().as_ref(), blob)?;
        Ok(row.is_some_and(|row| row.place == BlobLocation::Inline(place)))
    }

    /// Writes copies, and waits until the tree refers to them.
    async fn relocate(&self, blobs: Vec<Copied>) -> Result<u64, StoreError> {
        if blobs.is_empty() {
            return Ok(0);
        }
        let records = blobs
            .iter()
            .map(|(_, payload)| NewRecord::new(RecordKind::MovedBlob, payload));
        let records: Vec<_> = records.collect();
        let append = || {
            self.check_writable(WritePriority::Reclaim)?;
            Ok(self.log.append(&records, WritePriority::Reclaim)?)
        };
        let appended = self.when_ready(append).await?;
        let bytes = blobs.iter().map(|(_, payload)| payload.len() as u64).sum();
        let places: Vec<(BlobId, RecordLocation)> =
            blobs.iter().map(|(blob, _)| *blob).zip(appended.places).collect();
        // Update the pins before anything else is appended: a change that refers to a staged blob must name the
        // copy.
        self.note_copies(&places);
        let (done, written) = oneshot::channel();
        let moved = places.clone();
        self.queue.push(appended.batch, Queued::Copies { moved, done });
        written.await.map_err(|_| StoreError::Fenced)?;
        // Readers that pinned a blob since then have the old location from the tree.
        self.note_copies(&places);
        Ok(bytes)
    }

    fn note_copies(&self, places: &[(BlobId, RecordLocation)]) {
        for (blob, copy) in places {
            self.all_pins.note_copy(*blob, *copy);
        }
    }
}
