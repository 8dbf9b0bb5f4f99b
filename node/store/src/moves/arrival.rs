//! Destination of a move: stores blobs, verifies them, and takes the rows that refer to them.
//!
//! Each blob gets a reference of its own until the move has ended. So it can arrive before its rows, and outlasts
//! renames and failed attempts.
//!
//! # Layout
//!
//! `w`, `z`, `b`, association (16), blob (16): number of its stored bytes (8), their CRC32 (4), 1 if it is inline (1).
//!
//! `w`, `z`, `d`, association (16), directory (16): empty. No path may lead to the rows of this directory yet.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::rc::Rc;

use crc32fast::Hasher;
use filegrid_base::limits::TRANSFER_BUFFER_MAX_BYTES;
use filegrid_base::uring::AlignedBuf;
use filegrid_tree::{AssociationId, BlobId, Extent};
use futures::future::join_all;
use rkyv::rancor::Error as ArchiveError;

use super::message::{BlobPart, LackedBlob, MoveRequest, encode_reply, invalid_message};
use super::owned_rows::{KeyRange, RowList, directory_of, extents_in, set_log};
use crate::blob::blob_path;
use crate::committer::{MoveTurn, MovedRows};
use crate::kv::read_decoded;
use crate::{BlobWriter, Consumer, InlineBlob, PinSet, Residence, ResidenceState, Store, StoreError};

/// Large blobs that are written at a time, each with an open file.
const PARALLEL_BLOBS_COUNT: usize = 16;

/// Beginning of a blob that has arrived.
#[derive(Default)]
struct ArrivedBlob {
    length: u64,
    crc32: u32,
    is_inline: bool,
}

impl ArrivedBlob {
    fn key(association: AssociationId, blob: BlobId) -> Vec<u8> {
        Consumer::ArrivedBlob.key(&[association.as_bytes(), &blob.0])
    }

    fn encode(&self) -> Vec<u8> {
        [
            self.length.to_le_bytes().as_slice(),
            &self.crc32.to_le_bytes(),
            &[self.is_inline.into()],
        ]
        .concat()
    }

    fn decode(value: &[u8]) -> Option<Self> {
        let (length, rest) = value.split_first_chunk()?;
        let (crc32, is_inline) = rest.split_first_chunk()?;
        Some(Self {
            length: u64::from_le_bytes(*length),
            crc32: u32::from_le_bytes(*crc32),
            is_inline: is_inline == [1],
        })
    }
}

impl Store {
    /// Executes a request of the attempt that `arriving` names, on the shard of the committer.
    pub(crate) async fn execute_move(
        &self,
        association: AssociationId,
        arriving: Residence,
        request: &[u8],
    ) -> Result<Vec<u8>, StoreError> {
        let request = rkyv::from_bytes::<MoveRequest, ArchiveError>(request).map_err(invalid_message)?;
        let committer = self.committer_of(association)?;
        committer.check_backlog()?;
        // Nearer to the low-water mark, the other associations would lose their bins, and then their uploads.
        if self
            .disk_space()
            .await
            .is_some_and(|space| space.free_bytes / 2 < self.low_water_bytes())
        {
            return Err(StoreError::Full);
        }
        let (turn, present) = (
            committer.move_turn(association)?,
            committer.residence(association),
        );
        let mut lacked = Vec::new();
        match request {
            MoveRequest::Begin if present.is_none_or(|present| present.yields_to(&arriving)) => {
                turn.set_residence(Some(arriving)).await?;
                turn.erase_rows().await?;
            }
            MoveRequest::Rows(ranges) if present == Some(arriving) => {
                lacked = self.find_lacked(association, &ranges).await?;
                if lacked.is_empty() {
                    take_ranges(&turn, ranges).await?;
                }
            }
            MoveRequest::Blobs(parts) if present == Some(arriving) => self.take_blobs(&turn, parts).await?,
            MoveRequest::End {
                attempt,
                latest_version,
            } if present == Some(arriving) => {
                let state = ResidenceState::Arrived;
                turn.set_residence(Some(Residence {
                    state,
                    attempt,
                    latest_version,
                    ..arriving
                }))
                .await?;
            }
            _ => return Err(StoreError::Moving),
        }
        Ok(encode_reply(&Ok(lacked)))
    }

    fn arrived(&self, association: AssociationId, blob: BlobId) -> Result<Option<ArrivedBlob>, StoreError> {
        let key = ArrivedBlob::key(association, blob);
        read_decoded(self.view().as_ref(), &key, "an arrived blob", ArrivedBlob::decode)
    }

    /// Returns the blobs that do not have the extents of some rows, with their checksums.
    async fn find_lacked(
        &self,
        association: AssociationId,
        ranges: &[(KeyRange, RowList)],
    ) -> Result<Vec<LackedBlob>, StoreError> {
        let mut lacked = BTreeMap::new();
        for (key, value) in ranges.iter().flat_map(|(_, rows)| rows) {
            let mut extents = extents_in(key, value)?;
            if !extents.is_empty() {
                let old = |old: &[u8]| extents_in(key, old).ok();
                let verified =
                    read_decoded(self.view().as_ref(), key, "a moved file", old)?.unwrap_or_default();
                extents.retain(|extent| !verified.contains(extent));
            }
            for extent @ Extent {
                blob,
                offset,
                length,
                crc32,
            } in extents
            {
                let (stored, is_damaged) = match self.arrived(association, blob)? {
                    None => (0, false),
                    Some(arrived) if arrived.length < offset + length => (arrived.length, false),
                    // The source has verified its record.
                    Some(arrived) if arrived.is_inline => continue,
                    Some(arrived) if (arrived.length, arrived.crc32) == (length, crc32) => continue,
                    Some(_) if self.is_intact(association, &extent).await? => continue,
                    Some(arrived) => (arrived.length, true),
                };
                lacked.insert(
                    blob,
                    LackedBlob {
                        blob,
                        stored,
                        is_damaged,
                    },
                );
            }
        }
        Ok(lacked.into_values().collect())
    }

    async fn take_blobs(&self, turn: &MoveTurn<'_>, parts: Vec<BlobPart>) -> Result<(), StoreError> {
        let key = |blob| ArrivedBlob::key(turn.association, blob);
        let (inline, large): (Vec<_>, Vec<_>) = parts.into_iter().partition(|part| part.offset.is_none());
        // A crash must not leave a note that counts bytes which are about to be replaced.
        let mut replaced = MovedRows::new();
        for part in large.iter().filter(|part| part.offset == Some(0)) {
            if self.arrived(turn.association, part.blob)?.is_some() {
                replaced.insert(key(part.blob), Some(ArrivedBlob::default().encode()));
            }
        }
        turn.write(replaced, BTreeMap::new()).await?;
        let (mut rows, mut blobs, mut pins) = (MovedRows::new(), BTreeMap::new(), Vec::new());
        for parts in large.chunks(PARALLEL_BLOBS_COUNT) {
            let written = join_all(parts.iter().map(|part| self.write_part(turn, part))).await;
            for (part, written) in parts.iter().zip(written) {
                let (arrived, pin) = written?;
                rows.insert(key(part.blob), Some(arrived.encode()));
                pins.push(pin);
            }
        }
        for BlobPart { blob: id, bytes, .. } in inline {
            let arrived = ArrivedBlob {
                length: bytes.len() as u64,
                crc32: 0,
                is_inline: true,
            };
            rows.insert(key(id), Some(arrived.encode()));
            blobs.insert(key(id), InlineBlob::new(id, bytes.into()));
        }
        turn.write(rows, blobs).await
    }

    /// Writes a part of a large blob durably.
    async fn write_part(
        &self,
        turn: &MoveTurn<'_>,
        part: &BlobPart,
    ) -> Result<(ArrivedBlob, PinSet), StoreError> {
        let (log, blobs, blob) = (
            turn.committer.number(),
            turn.committer.blobs_directory(),
            part.blob,
        );
        let (files, pin) = (Rc::clone(&self.0.files), self.0.pins.pin_new(log, blob));
        let before = self.arrived(turn.association, blob)?.unwrap_or_default();
        if part.offset != Some(before.length) {
            return Err(StoreError::Bug(format!(
                "a part of blob {blob} does not follow the last one"
            )));
        }
        let mut writer = if before.length == 0 {
            // An earlier attempt, or an earlier stay of the association, may have left the file.
            drop(self.0.shared.pins.lock_removals(log).await);
            let path = blob_path(&blobs, blob);
            match self.0.disk.remove(&path).await {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(StoreError::disk("replace", &path, &error));
                }
                _ => BlobWriter::create(files, (log, &blobs), blob, pin).await?,
            }
        } else {
            let stored = filegrid_tree::Extent {
                blob,
                offset: 0,
                length: before.length,
                crc32: before.crc32,
            };
            BlobWriter::resume(files, &blobs, &stored, pin).await?
        };
        writer.forgo_checksum();
        writer.announce(part.bytes.len() as u64);
        for bytes in part.bytes.chunks(TRANSFER_BUFFER_MAX_BYTES) {
            let mut buffer = AlignedBuf::with_capacity(bytes.len());
            buffer.append(bytes);
            writer.write(buffer).await?;
        }
        let (extent, pin) = writer.finish().await?;
        let mut sum = Hasher::new_with_initial_len(before.crc32, before.length);
        sum.combine(&Hasher::new_with_initial_len(extent.crc32, extent.length));
        Ok((
            ArrivedBlob {
                length: before.length + extent.length,
                crc32: sum.finalize(),
                is_inline: false,
            },
            pin,
        ))
    }
}

/// Makes some rows the only ones of their ranges.
async fn take_ranges(turn: &MoveTurn<'_>, ranges: Vec<(KeyRange, RowList)>) -> Result<(), StoreError> {
    let local = |mut key: Vec<u8>| {
        set_log(&mut key, turn.committer.number());
        key
    };
    let (ranges, rows): (Vec<_>, Vec<_>) = ranges.into_iter().unzip();
    let rows: MovedRows = rows
        .into_iter()
        .flatten()
        .map(|(key, value)| (local(key), Some(value)))
        .collect();
    let note = |key: &Vec<u8>| {
        let key = Consumer::ArrivedDirectory.key(&[turn.association.as_bytes(), &directory_of(key)?.0]);
        Some((key, Some(Vec::new())))
    };
    turn.write(
        rows.keys().filter_map(note).collect::<MovedRows>(),
        BTreeMap::new(),
    )
    .await?;
    let ranges = ranges.into_iter().map(|(from, to)| (local(from), local(to)));
    turn.clear(ranges, &rows).await?;
    turn.write(rows, BTreeMap::new()).await
}
