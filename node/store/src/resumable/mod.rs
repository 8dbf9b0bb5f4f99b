//! Resumable uploads: content of unfinished uploads, kept so that their clients can continue.
//!
//! Those of FTP and SFTP belong to an account and a name in a directory, and end when the file with that name changes.
//! Those with a URL are in `upload_resource`. The metadata cluster does not get them: their records are outside the
//! log's sequence, and they are no rows of the tree.
//!
//! Resumable uploads belong to the store, so that all protocols share them.
//!
//! # Layout
//!
//! Key: `p`, directory (16), name, 0, account (8, big endian). Value: ID (16), association (16), version of the
//! file that the upload replaces (8, little endian; 0 if there is none), then a row of kind 1.
//!
//! Record: kind (1), length of the key (2, little endian), the key and the value. The kinds are 1 upload of an
//! account, 2 end of any upload, without a value, 3 upload resource, and 4 note about a published one, under the key of
//! the upload.
//!
//! In the index of blobs, the reference of an upload is its ID with an empty name. That holds for upload resources too.

mod index;
mod lookup;
mod upload_lock;
mod upload_resource;

use std::borrow::Cow;

use filegrid_tree::{
    AssociationId, BlobId, Deletion, DirId, Fields, FileContent, FileRow, Id, Protocol, Row, RowKind,
};

pub use self::index::ResourceFacts;
pub use self::lookup::{OpenUpload, UploadState};
pub use self::upload_lock::{UploadLock, UploadLocks};
pub use self::upload_resource::{PublishedUpload, UploadInfo, UploadResource};

pub(super) use self::index::{IndexEntry, ResumableIndex, UploadOwner};
pub(super) use self::upload_resource::{published_key, published_keys, resource_key};

use super::usage::UploadGroup;

/// An interrupted upload that its account can continue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResumableUpload {
    /// ID of the upload. The blob index uses it in place of a directory ID.
    pub id: Id,
    /// Association of the account.
    pub association: AssociationId,
    /// Version of the file at the path when the upload began; `None` if there was none.
    pub base: Option<u64>,
    /// Received content, as the row of a file. Its times are those of the interruption.
    pub row: FileRow,
}

/// A change of a resumable upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ResumableChange {
    /// Keeps an upload under a key, replacing an earlier one.
    Kept(Vec<u8>, ResumableUpload),
    /// Ends the upload under a key.
    Ended(Vec<u8>),
    /// Stores an upload resource, or its new state.
    Stored(Box<UploadResource>),
    /// Ends the upload resource under a key, because its file is published.
    Published(Vec<u8>, PublishedUpload),
}

const KEPT: u8 = 1;
const ENDED: u8 = 2;
const STORED: u8 = 3;
const PUBLISHED: u8 = 4;

/// Returns received content as the row of a file. `now_ms` is the time in Unix milliseconds.
pub(super) fn content_row(protocol: Protocol, content: FileContent, now_ms: i64) -> FileRow {
    FileRow {
        version: 0,
        size: content.size,
        crc32: content.crc32,
        sha256: None,
        created_at: now_ms,
        updated_at: None,
        mtime: now_ms,
        protocol,
        extents: content.extents,
        fields: Fields::default(),
    }
}

/// Returns the key of an account's resumable upload.
#[must_use]
pub(super) fn key(directory: DirId, name: &str, account: u64) -> Vec<u8> {
    let mut key = names(directory, name);
    key.extend_from_slice(&account.to_be_bytes());
    key
}

/// Returns the prefix of the keys of all uploads to a name. No name contains a NUL byte.
#[must_use]
pub(super) fn names(directory: DirId, name: &str) -> Vec<u8> {
    let mut key = entries(directory);
    key.extend_from_slice(name.as_bytes());
    key.push(0);
    key
}

/// Returns the prefix of the keys of all uploads in a directory.
#[must_use]
pub(super) fn entries(directory: DirId) -> Vec<u8> {
    let mut key = vec![RowKind::ResumableUpload.byte()];
    key.extend_from_slice(&directory.0);
    key
}

/// Returns the account in a key.
#[must_use]
pub(super) fn account(key: &[u8]) -> Option<u64> {
    key.last_chunk::<8>().map(|account| u64::from_be_bytes(*account))
}

impl ResumableUpload {
    /// Returns the blobs that the upload refers to, each once.
    pub(super) fn blobs(&self) -> Vec<BlobId> {
        Row::File(self.row.clone()).blobs()
    }

    /// Returns true if `fsync` has confirmed bytes of the upload.
    #[must_use]
    pub fn is_synced(&self) -> bool {
        self.mark().is_some()
    }

    /// Returns the mark of an upload with bytes that `fsync` has confirmed.
    pub(super) fn mark(&self) -> Option<Deletion> {
        Row::File(self.row.clone()).deletion()
    }

    pub(super) fn with_mark(self, mark: Option<&Deletion>) -> Self {
        let mut row = Row::File(self.row.clone());
        row.set_deletion(mark);
        match row {
            Row::File(row) => Self { row, ..self },
            Row::Dir(_) => self,
        }
    }

    /// Encodes the value of the upload.
    #[must_use]
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = self.id.0.to_vec();
        out.extend_from_slice(self.association.as_bytes());
        out.extend_from_slice(&self.base.unwrap_or(0).to_le_bytes());
        out.extend_from_slice(&Row::File(self.row.clone()).encode());
        out
    }

    /// Decodes a value; returns `None` if it is invalid.
    #[must_use]
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (id, rest) = bytes.split_first_chunk()?;
        let (association, rest) = AssociationId::split_from(rest)?;
        let (base, rest) = rest.split_first_chunk()?;
        let base = u64::from_le_bytes(*base);
        let Ok(Row::File(row)) = Row::decode(rest) else {
            return None;
        };
        Some(Self {
            id: Id(*id),
            association,
            base: (base > 0).then_some(base),
            row,
        })
    }
}

impl ResumableChange {
    /// Returns the key of the upload that changes.
    #[must_use]
    pub(super) fn key(&self) -> Cow<'_, [u8]> {
        match self {
            Self::Kept(key, _) | Self::Ended(key) | Self::Published(key, _) => Cow::Borrowed(key),
            Self::Stored(upload) => Cow::Owned(upload.key()),
        }
    }

    /// Returns the owner and the bytes of an upload that the change stores; `None` if it ends one.
    #[must_use]
    pub(super) fn stored_bytes(&self) -> Option<(UploadGroup, u64)> {
        match self {
            Self::Kept(key, upload) => Some(((upload.association, account(key)), upload.row.size)),
            Self::Stored(upload) => Some(((upload.association, upload.info.account), upload.row.size)),
            Self::Ended(_) | Self::Published(..) => None,
        }
    }

    /// Encodes the payload of a record.
    #[must_use]
    pub(super) fn encode(&self) -> Vec<u8> {
        let (kind, value) = match self {
            Self::Kept(_, upload) => (KEPT, upload.encode()),
            Self::Ended(_) => (ENDED, Vec::new()),
            Self::Stored(upload) => (STORED, upload.encode()),
            Self::Published(_, note) => (PUBLISHED, note.encode()),
        };
        let key = self.key();
        let mut out = vec![kind];
        // The tree limits names to 255 bytes.
        out.extend_from_slice(&u16::try_from(key.len()).unwrap_or(u16::MAX).to_le_bytes());
        out.extend_from_slice(&key);
        out.extend_from_slice(&value);
        out
    }

    /// Decodes a payload; returns `None` if it is invalid.
    #[must_use]
    pub(super) fn decode(payload: &[u8]) -> Option<Self> {
        let (kind, rest) = payload.split_first()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (key, value) = rest.split_at_checked(usize::from(u16::from_le_bytes(*length)))?;
        match *kind {
            KEPT => Some(Self::Kept(key.to_vec(), ResumableUpload::decode(value)?)),
            ENDED if value.is_empty() => Some(Self::Ended(key.to_vec())),
            STORED => Some(Self::Stored(Box::new(UploadResource::decode(key, value)?))),
            PUBLISHED => Some(Self::Published(key.to_vec(), PublishedUpload::decode(value)?)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use filegrid_tree::Extent;
    use proptest::prelude::*;

    use super::*;

    fn upload(base: Option<u64>, lengths: &[u64]) -> ResumableUpload {
        let extents = lengths.iter().zip(1..).map(|(length, number)| Extent {
            blob: Id([number; 16]),
            offset: 0,
            length: *length,
            crc32: 7,
        });
        ResumableUpload {
            id: Id([9; 16]),
            association: AssociationId::from_bytes([3; 16]),
            base,
            row: FileRow {
                version: 0,
                size: lengths.iter().sum(),
                crc32: 1,
                sha256: None,
                created_at: 5,
                updated_at: None,
                mtime: 5,
                protocol: Protocol::Ftp,
                extents: extents.collect(),
                fields: filegrid_tree::Fields::default(),
            },
        }
    }

    proptest! {
        #[test]
        fn records_read_back(
            base in proptest::option::of(1..u64::MAX),
            lengths in proptest::collection::vec(0..1_u64 << 40, 0..5),
            name in "[a-zé ]{1,60}",
            of in any::<u64>(),
        ) {
            let key = key(Id([8; 16]), &name, of);
            prop_assert_eq!(account(&key), Some(of));
            prop_assert!(key.starts_with(&names(Id([8; 16]), &name)));
            let kept = ResumableChange::Kept(key.clone(), upload(base, &lengths));
            prop_assert_eq!(ResumableChange::decode(&kept.encode()), Some(kept));
            let ended = ResumableChange::Ended(key);
            prop_assert_eq!(ResumableChange::decode(&ended.encode()), Some(ended));
        }

        #[test]
        fn any_bytes_are_refused_or_read(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = ResumableChange::decode(&bytes);
        }
    }
}
