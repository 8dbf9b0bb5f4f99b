//! Requests of the source of a move, and the replies of its destination. Each is an rkyv archive.

use filegrid_tree::BlobId;
use rkyv::rancor::Error as ArchiveError;
use rkyv::{Archive, Deserialize, Serialize};

use super::owned_rows::{KeyRange, RowList};
use crate::StoreError;

#[derive(Archive, Serialize, Deserialize)]
pub(super) enum MoveRequest {
    /// Removes the rows of earlier attempts. Their blobs stay.
    Begin,
    /// Makes these rows the only ones of their ranges, unless a blob is missing.
    Rows(Vec<(KeyRange, RowList)>),
    /// Stores parts of different blobs.
    Blobs(Vec<BlobPart>),
    /// Marks the copy as complete for a version of the move.
    End { attempt: u64, latest_version: u64 },
}

/// An inline blob, or the next bytes of a large one.
#[derive(Archive, Serialize, Deserialize)]
pub(super) struct BlobPart {
    pub blob: BlobId,
    /// Offset in a large blob; `None` for an inline one.
    pub offset: Option<u64>,
    pub bytes: Vec<u8>,
}

/// A blob that rows need, and that the destination lacks.
#[derive(Archive, Serialize, Deserialize)]
pub(super) struct LackedBlob {
    pub blob: BlobId,
    /// Number of its first bytes that the destination has.
    pub stored: u64,
    /// True if these do not match the checksum in a row.
    pub is_damaged: bool,
}

/// Blobs without which a request was not executed, or a message for the operator.
pub(super) type MoveReply = Result<Vec<LackedBlob>, String>;

pub(super) fn invalid_message(error: ArchiveError) -> StoreError {
    StoreError::Refused(format!(
        "cannot use a message of a move: {error}; run one version on both nodes"
    ))
}

pub(super) fn encode_reply(reply: &MoveReply) -> Vec<u8> {
    // The source refuses an empty reply.
    rkyv::to_bytes::<ArchiveError>(reply)
        .map(|bytes| bytes.to_vec())
        .unwrap_or_default()
}

/// Returns the reply by which a destination refuses a request.
#[must_use]
pub fn failure_reply(cause: String) -> Vec<u8> {
    encode_reply(&Err(cause))
}
