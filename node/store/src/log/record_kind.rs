//! Kinds of records in the log.

use filegrid_journal::codec;

/// Kind of a record's payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum RecordKind {
    /// A change. Only these count in the sequence.
    Change = 1,
    /// An inline blob.
    Blob = 2,
    /// An inline blob that compaction has copied here.
    MovedBlob = 3,
    /// A change of a resumable upload.
    Resumable = 4,
    /// A row of a consumer of events.
    Consumer = 8,
    /// A row of an association that arrives from another node, or is erased.
    MovedRow = 9,
}

impl codec::Kind for RecordKind {
    fn number(self) -> u8 {
        self as u8
    }

    fn from_number(number: u8) -> Option<Self> {
        [
            Self::Change,
            Self::Blob,
            Self::MovedBlob,
            Self::Resumable,
            Self::Consumer,
            Self::MovedRow,
        ]
        .into_iter()
        .find(|kind| *kind as u8 == number)
    }
}
