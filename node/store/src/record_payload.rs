//! Payloads of the records that hold blobs and changes.
//!
//! # Layout
//!
//! A **blob** record: the blob's ID (16 bytes), then its bytes.
//!
//! A **change** record, little endian: length of the change (4 bytes), the change as [`Change::encode`] writes
//! it, then for each inline blob that was staged in an earlier batch its ID (16), generation (8), segment,
//! offset and length (4 each). Blobs with records in the same batch are not listed.

use filegrid_tree::{BlobId, Change, Id};

use super::blob_index::{put_location, take_location};
use super::log::RecordLocation;

/// Length of the blob ID in front of the bytes.
pub(super) const BLOB_ID_BYTES: usize = 16;
const STAGED_BYTES: usize = 36;

/// A change, with the locations of the blobs that were staged before it.
#[derive(Debug, PartialEq)]
pub(super) struct ChangeRecord {
    /// The change.
    pub change: Change,
    /// Inline blobs that were staged in earlier batches.
    pub staged: Vec<(BlobId, RecordLocation)>,
}

/// Encodes the payload of a change.
#[must_use]
pub(super) fn encode(change: &Change, staged: &[(BlobId, RecordLocation)]) -> Vec<u8> {
    let change = change.encode();
    let mut out = Vec::with_capacity(4 + change.len() + staged.len() * STAGED_BYTES);
    out.extend_from_slice(&u32::try_from(change.len()).unwrap_or(u32::MAX).to_le_bytes());
    out.extend_from_slice(&change);
    for (blob, place) in staged {
        out.extend_from_slice(&blob.0);
        put_location(&mut out, place);
    }
    out
}

/// Returns the bytes of the change in a payload; `None` if the payload is invalid.
#[must_use]
pub(super) fn change_of(payload: &[u8]) -> Option<&[u8]> {
    let (length, rest) = payload.split_first_chunk::<4>()?;
    rest.get(..usize::try_from(u32::from_le_bytes(*length)).ok()?)
}

/// Decodes a payload; returns `None` if it is invalid.
#[must_use]
pub(super) fn decode(payload: &[u8]) -> Option<ChangeRecord> {
    let (length, rest) = payload.split_first_chunk::<4>()?;
    let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
    let (change, rest) = rest.split_at_checked(length)?;
    let change = Change::decode(change).ok()?;
    let (entries, rest) = rest.as_chunks::<STAGED_BYTES>();
    if !rest.is_empty() {
        return None;
    }
    let staged = entries.iter().map(staged).collect::<Option<Vec<_>>>()?;
    Some(ChangeRecord { change, staged })
}

fn staged(entry: &[u8; STAGED_BYTES]) -> Option<(BlobId, RecordLocation)> {
    let (blob, mut place) = entry.split_first_chunk()?;
    Some((Id(*blob), take_location(&mut place)?))
}
