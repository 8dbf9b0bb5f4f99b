//! Source of a move: sends all rows of an association with their blobs, then those that have changed.
//!
//! The source needs about 50 bytes of memory for each directory. A round notes 32 MiB of changed keys, and beyond that
//! sends their whole directories.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use filegrid_base::limits::BLOCK_BYTES;
use filegrid_base::uring::AlignedBuf;
use filegrid_tree::{AssociationId, BlobId, Extent, RowKind, keys};
use rkyv::rancor::Error as ArchiveError;

use super::message::{BlobPart, LackedBlob, MoveReply, MoveRequest, invalid_message};
use super::owned_rows::{
    KeyRange, RowList, association_ranges, directories_of, directory_ranges, extents_in, only, take_rows,
};
use crate::limits::{MOVE_STEP_BYTES, MOVE_STEP_COUNT};
use crate::{BlobLocation, Committer, Interest, PinSet, Pinned, RowWatch, Store, StoreError};

/// Connection to the destination of a move.
pub trait MoveLink {
    /// Passes a request to [`Store::receive_move`] there, and returns its reply.
    fn call(&mut self, request: &[u8]) -> impl Future<Output = Result<Vec<u8>, StoreError>>;
}

/// One attempt to copy an association. It must be dropped after an error.
pub struct MoveSender<L> {
    /// Connection to the destination.
    pub link: L,
    store: Store,
    committer: Rc<Committer>,
    association: AssociationId,
    changed: Arc<RowWatch>,
    /// Keys of the uploads of accounts in the last round. They name no association, and are few.
    uploads: BTreeSet<Vec<u8>>,
}

/// Rows of one request, with their blobs.
#[derive(Default)]
struct Page {
    ranges: Vec<(KeyRange, RowList)>,
    blobs: BTreeMap<BlobId, NeededBlob>,
}

struct NeededBlob {
    place: BlobLocation,
    extents: Vec<Extent>,
    /// Name of one of its files, for errors.
    name: String,
}

impl<L: MoveLink> MoveSender<L> {
    /// Sends the first round: all rows. Must run on the shard of the committer.
    ///
    /// # Errors
    ///
    /// If a file is damaged, or the link or the destination fails.
    pub async fn begin(store: &Store, association: AssociationId, link: L) -> Result<Self, StoreError> {
        let mut sender = Self {
            link,
            store: store.clone(),
            committer: store.committer_of(association)?,
            association,
            changed: RowWatch::new(|_| Interest::Quiet),
            uploads: BTreeSet::new(),
        };
        sender.call(&MoveRequest::Begin).await?;
        sender.committer.watch_keys(association, &sender.changed);
        // One snapshot, or a directory could move past the search. All rows of later ones count as changed.
        let directories = directories_of(store.view().as_ref(), association).await?;
        let ranges = association_ranges(association, sender.committer.number());
        sender
            .send(ranges.chain(directories.into_iter().flat_map(directory_ranges)))
            .await?;
        Ok(sender)
    }

    /// Sends the rows that have changed since the last round began.
    ///
    /// # Errors
    ///
    /// As for [`MoveSender::begin`].
    pub async fn send_changes(&mut self) -> Result<(), StoreError> {
        let mut uploads = std::mem::replace(&mut self.uploads, self.committer.upload_keys(self.association));
        uploads.extend(self.uploads.iter().cloned());
        let changed = self.changed.take().into_ranges();
        self.send(changed.chain(uploads.into_iter().map(only))).await
    }

    /// Sends the last round of a closed association, and lets the destination mark its copy as complete.
    ///
    /// # Errors
    ///
    /// As for [`MoveSender::begin`].
    pub async fn finish(mut self, attempt: u64) -> Result<(), StoreError> {
        if self.committer.owns(self.association) {
            return Err(StoreError::Bug(
                "cannot finish a move: the association is open".to_owned(),
            ));
        }
        self.send_changes().await?;
        let latest_version = self.committer.latest_version();
        self.call(&MoveRequest::End {
            attempt,
            latest_version,
        })
        .await
        .map(drop)
    }

    async fn call(&mut self, request: &MoveRequest) -> Result<Vec<LackedBlob>, StoreError> {
        let request = rkyv::to_bytes::<ArchiveError>(request).map_err(invalid_message)?;
        let reply = self.link.call(&request).await?;
        let reply = rkyv::from_bytes::<MoveReply, ArchiveError>(&reply).map_err(invalid_message)?;
        reply.map_err(|cause| StoreError::Unavailable(format!("the destination reports: {cause}")))
    }

    async fn send(&mut self, ranges: impl Iterator<Item = KeyRange>) -> Result<(), StoreError> {
        let mut ranges = ranges.peekable();
        while ranges.peek().is_some() {
            let (page, pins) = self
                .store
                .0
                .pins
                .pin_found(|pin| self.read_page(&mut ranges, pin));
            self.send_page(page?, &Arc::new(pins)).await?;
        }
        Ok(())
    }

    fn read_page(
        &self,
        ranges: &mut std::iter::Peekable<impl Iterator<Item = KeyRange>>,
        pin: &mut dyn FnMut(Pinned),
    ) -> Result<Page, StoreError> {
        let (view, mut page, mut count, mut bytes) = (self.store.view(), Page::default(), 0, 0);
        while count < MOVE_STEP_COUNT
            && bytes < MOVE_STEP_BYTES
            && let Some(range) = ranges.peek_mut()
        {
            let from = range.0.clone();
            let rows = take_rows(view.as_ref(), range)?;
            for (key, value) in &rows {
                bytes += key.len() + value.len();
                for located in
                    self.store
                        .locate(self.association, view.as_ref(), &extents_in(key, value)?, pin)?
                {
                    let name = keys::split(key).filter(|_| RowKind::Entry.owns(key));
                    let needed = page
                        .blobs
                        .entry(located.extent.blob)
                        .or_insert_with(|| NeededBlob {
                            place: located.place,
                            extents: Vec::new(),
                            name: name.map_or("an unfinished upload", |(_, name)| name).to_owned(),
                        });
                    needed.extents.push(located.extent);
                }
            }
            count += rows.len().max(1);
            page.ranges.push(((from, range.0.clone()), rows));
            ranges.next_if(|(from, to)| from == to);
        }
        Ok(page)
    }

    /// Sends rows, and the blobs that the destination lacks, until it takes the rows.
    async fn send_page(&mut self, page: Page, pins: &Arc<PinSet>) -> Result<(), StoreError> {
        let (rows, mut repaired) = (MoveRequest::Rows(page.ranges), BTreeSet::new());
        loop {
            let (lacked, mut parts) = (self.call(&rows).await?, Vec::new());
            if lacked.is_empty() {
                return Ok(());
            }
            for lack in lacked {
                let unknown =
                    || StoreError::Bug("the destination of a move requests a foreign blob".to_owned());
                let needed = page.blobs.get(&lack.blob).ok_or_else(unknown)?;
                let sent = if lack.is_damaged && !repaired.insert(lack.blob) {
                    Err(StoreError::Damaged(
                        "its bytes do not match their checksum".to_owned(),
                    ))
                } else {
                    self.send_blob(&lack, needed, pins, &mut parts).await
                };
                sent.map_err(|error| match error {
                    StoreError::Damaged(cause) => StoreError::Damaged(format!(
                        "cannot copy {:?}; delete it, from the bin too: {cause}",
                        needed.name
                    )),
                    other => other,
                })?;
            }
            self.call(&MoveRequest::Blobs(parts)).await?;
        }
    }

    /// Sends the missing bytes of a blob, except for a rest that it leaves in `parts`.
    async fn send_blob(
        &mut self,
        lack: &LackedBlob,
        needed: &NeededBlob,
        pins: &Arc<PinSet>,
        parts: &mut Vec<BlobPart>,
    ) -> Result<(), StoreError> {
        let ends = needed.extents.iter().map(|extent| extent.offset + extent.length);
        let (blob, end) = (lack.blob, ends.fold(lack.stored, u64::max));
        if let BlobLocation::Inline(place) = needed.place {
            let reader = self
                .store
                .reader(self.association, Vec::new(), Some(Arc::clone(pins)));
            let bytes = reader.record(blob, place).await?.to_vec();
            if (bytes.len() as u64) < end {
                return Err(too_short());
            }
            return self
                .add_part(
                    parts,
                    BlobPart {
                        blob,
                        offset: None,
                        bytes,
                    },
                )
                .await;
        }
        for extent in needed.extents.iter().filter(|_| lack.is_damaged) {
            if !self.store.is_intact(self.association, extent).await? {
                self.store.repair(self.association, extent).await;
            }
        }
        let can_continue = !lack.is_damaged && lack.stored.is_multiple_of(BLOCK_BYTES as u64);
        let file = self
            .store
            .0
            .reader
            .blob(self.committer.number(), blob, true)
            .await?;
        for offset in (if can_continue { lack.stored } else { 0 }..end.max(1)).step_by(MOVE_STEP_BYTES) {
            let length = usize::try_from(end - offset)
                .unwrap_or(usize::MAX)
                .min(MOVE_STEP_BYTES);
            let mut buffer = AlignedBuf::with_capacity(length.next_multiple_of(BLOCK_BYTES));
            buffer.resize_to_fill(length.next_multiple_of(BLOCK_BYTES));
            let (read, buffer) = file.read_at(buffer, offset).await;
            let read = read.map_err(|error| StoreError::Disk(format!("cannot read blob {blob}: {error}")))?;
            let bytes = buffer
                .get(..length)
                .filter(|_| read >= length)
                .ok_or_else(too_short)?
                .to_vec();
            self.add_part(
                parts,
                BlobPart {
                    blob,
                    offset: Some(offset),
                    bytes,
                },
            )
            .await?;
        }
        Ok(())
    }

    /// Adds a part to a request, and sends that if it is full. So it never has two parts of one blob.
    async fn add_part(&mut self, parts: &mut Vec<BlobPart>, part: BlobPart) -> Result<(), StoreError> {
        parts.push(part);
        let bytes: usize = parts.iter().map(|part| part.bytes.len()).sum();
        if bytes >= MOVE_STEP_BYTES || parts.len() >= MOVE_STEP_COUNT {
            self.call(&MoveRequest::Blobs(std::mem::take(parts))).await?;
        }
        Ok(())
    }
}

fn too_short() -> StoreError {
    StoreError::Damaged("its blob is too short".to_owned())
}
