//! Upload resources: resumable uploads with a URL of their own, as tus and the IETF draft define them.
//!
//! They belong to an association and have an ID, so an upload continues if another file takes its name. A published one
//! leaves a note, from which a client learns the outcome if the last response was lost.
//!
//! # Layout
//!
//! Key of an upload: `u`, association (16), ID (16). Value: length of the JSON of [`UploadInfo`] (4, little endian),
//! the JSON, then the content as a row of kind 1.
//!
//! Key of a published one: `c`, log, association (16), ID (16). Value: JSON of [`PublishedUpload`].
//!
//! A partial upload of tus has the path `/`, at which no version can publish a file.

use filegrid_tree::{
    AssociationId, BlobId, Change, FileContent, FileRow, Id, Op, Protocol, Row, RowKind, TreePath,
};
use serde::{Deserialize, Serialize};

use crate::UploadLink;
use crate::limits::IDEMPOTENCY_KEY_LIFETIME_MS;

/// Creator of content that a job holds. No AccessKey has this form.
const HOLDER: &str = "(job)";

/// Facts about an upload resource, besides its content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UploadInfo {
    /// Path of the file in the tree of the association; `/` for a [part](UploadInfo::is_part).
    pub path: String,
    /// AccessKey of the API user that has created the upload, or `Username` of the account.
    pub creator: String,
    /// ID of the account; `None` for an API user.
    pub account: Option<u64>,
    /// Root directory of the creator, which the errors of the upload must not show.
    pub root: String,
    /// Length of the whole file in bytes; `None` until the client knows it.
    pub length: Option<u64>,
    /// True if the upload must not replace a file.
    pub is_new: bool,
    /// Metadata as the client has sent them.
    pub metadata: String,
    /// Modification time of the file in Unix milliseconds, if the client has sent one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mtime: Option<i64>,
    /// Signed link or share link that has begun the upload; `None` for one that needed a token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<UploadLink>,
    /// True if the upload was created with an idempotency key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_key: bool,
}

impl UploadInfo {
    /// Returns the facts of [held content](crate::StoreClient::hold), which is a part that nobody can join.
    pub(crate) fn held() -> Self {
        Self {
            path: "/".to_owned(),
            creator: HOLDER.to_owned(),
            account: None,
            root: "/".to_owned(),
            length: None,
            is_new: true,
            metadata: String::new(),
            mtime: None,
            link: None,
            has_key: false,
        }
    }

    /// Returns true for content that a job holds.
    pub(crate) fn is_held(&self) -> bool {
        self.account.is_none() && self.creator == HOLDER
    }

    /// Returns true for a part of a file, which another upload joins with the other parts.
    ///
    /// Its path is the root directory. No file can replace that, so no version of the program can publish a part.
    #[must_use]
    pub fn is_part(&self) -> bool {
        self.path == "/"
    }

    /// Returns true if the file gets another name in place of one that is taken.
    #[must_use]
    pub fn takes_free_name(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.share.is_some())
    }

    /// Returns the maximum length of the file in bytes.
    #[must_use]
    pub fn max_length(&self) -> u64 {
        let of_link = || self.link.as_ref().and_then(|link| link.max_bytes);
        self.length.or_else(of_link).unwrap_or(u64::MAX)
    }
}

/// A resumable upload with a URL of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UploadResource {
    /// Its ID. The blob index uses it in place of a directory ID.
    pub id: Id,
    /// Association that the file will belong to.
    pub association: AssociationId,
    /// Target and creator.
    pub info: UploadInfo,
    /// Received content, as the row of a file. `mtime` is the time of the last byte.
    pub row: FileRow,
}

/// Note about an upload resource whose file was published.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PublishedUpload {
    /// Time of the publication in Unix milliseconds.
    pub time_ms: i64,
    /// Length of the file in bytes.
    pub length: u64,
    /// Metadata as the client has sent them.
    pub metadata: String,
    /// Path and version of the file; `None` in notes of version 0.2.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<(String, u64)>,
    /// Parts that it has joined, as the client has named them; empty for another upload.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub joined: String,
    /// True if the upload was created with an idempotency key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_key: bool,
}

/// Returns the key of an upload resource.
#[must_use]
pub(crate) fn resource_key(association: AssociationId, id: Id) -> Vec<u8> {
    [RowKind::UploadResource.prefix(), association.as_bytes(), &id.0].concat()
}

/// Returns the key of the note about a published upload, from the key of the upload.
///
/// Returns `None` for the upload of an account.
#[must_use]
pub(crate) fn published_key(log: u8, resource: &[u8]) -> Option<Vec<u8>> {
    let rest = resource.strip_prefix(RowKind::UploadResource.prefix())?;
    Some([[RowKind::PublishedUpload.byte(), log].as_slice(), rest].concat())
}

/// Returns the range of the notes of a log. The end is exclusive.
#[must_use]
pub(crate) fn published_keys(log: u8) -> (Vec<u8>, Vec<u8>) {
    let end = [[RowKind::PublishedUpload.byte(), log].as_slice(), &[0xff; 33]].concat();
    (vec![RowKind::PublishedUpload.byte(), log], end)
}

impl UploadResource {
    /// Creates the state of an upload with some content. `now_ms` is the time in Unix milliseconds.
    #[must_use]
    pub(crate) fn new(
        (association, id): (AssociationId, Id),
        protocol: Protocol,
        info: UploadInfo,
        content: FileContent,
        now_ms: i64,
    ) -> Self {
        Self {
            id,
            association,
            info,
            row: super::content_row(protocol, content, now_ms),
        }
    }

    /// Returns the content that was received so far.
    #[must_use]
    pub fn content(&self) -> FileContent {
        FileContent {
            extents: self.row.extents.clone(),
            size: self.row.size,
            crc32: self.row.crc32,
            sha256: None,
        }
    }

    /// Returns the key of the upload.
    #[must_use]
    pub(crate) fn key(&self) -> Vec<u8> {
        resource_key(self.association, self.id)
    }

    /// Returns the blobs that the upload refers to, sorted and each once.
    pub(crate) fn blobs(&self) -> Vec<BlobId> {
        Row::File(self.row.clone()).blobs()
    }

    /// Encodes the value of the upload.
    #[must_use]
    pub(crate) fn encode(&self) -> Vec<u8> {
        // Writing into memory does not fail. If it did, readers would reject the empty JSON.
        let info = serde_json::to_vec(&self.info).unwrap_or_default();
        let mut out = u32::try_from(info.len())
            .unwrap_or(u32::MAX)
            .to_le_bytes()
            .to_vec();
        out.extend_from_slice(&info);
        out.extend_from_slice(&Row::File(self.row.clone()).encode());
        out
    }

    /// Decodes key and value; returns `None` if they are invalid.
    #[must_use]
    pub(crate) fn decode(key: &[u8], value: &[u8]) -> Option<Self> {
        let (association, id) =
            AssociationId::split_from(key.strip_prefix(RowKind::UploadResource.prefix())?)?;
        let (length, rest) = value.split_first_chunk()?;
        let (info, row) = rest.split_at_checked(usize::try_from(u32::from_le_bytes(*length)).ok()?)?;
        let Ok(Row::File(row)) = Row::decode(row) else {
            return None;
        };
        Some(Self {
            id: Id(id.try_into().ok()?),
            association,
            info: serde_json::from_slice(info).ok()?,
            row,
        })
    }
}

impl PublishedUpload {
    /// Returns the time from which the lifetime of the note counts, in Unix milliseconds.
    ///
    /// The note outlives the idempotency key of its upload, by which a client can get the URL again.
    pub(crate) fn ages_from_ms(&self) -> i64 {
        let delay_ms = if self.has_key {
            IDEMPOTENCY_KEY_LIFETIME_MS
        } else {
            0
        };
        self.time_ms.saturating_add(delay_ms)
    }

    /// Takes the name and the version of the file from the change that publishes it.
    pub(crate) fn name_file(&mut self, change: &Change) {
        let put = change.ops.iter().rev().find_map(|op| match op {
            Op::Put {
                name,
                row: Row::File(row),
                ..
            } => Some((name, row.version)),
            _ => None,
        });
        if let (Some((path, version)), Some((name, published))) = (&mut self.file, put) {
            let directory = TreePath::from_walk(path).parent().unwrap_or_default();
            (*path, *version) = (directory.join(&TreePath::from_walk(name)).to_string(), published);
        }
    }

    /// Encodes the value of the note.
    #[must_use]
    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Decodes a value; returns `None` if it is invalid.
    #[must_use]
    pub(crate) fn decode(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok()
    }
}

#[cfg(test)]
mod tests {
    use filegrid_tree::Extent;
    use proptest::prelude::*;

    use super::*;
    use crate::resumable::ResumableChange;

    fn resource(path: &str, length: Option<u64>, received: u64) -> UploadResource {
        let content = FileContent {
            extents: vec![Extent {
                blob: Id([3; 16]),
                offset: 4096,
                length: received,
                crc32: 7,
            }],
            size: received,
            crc32: 7,
            sha256: None,
        };
        let info = UploadInfo {
            path: path.to_owned(),
            creator: "AK_1".to_owned(),
            account: None,
            root: "/".to_owned(),
            length,
            is_new: true,
            metadata: "filename YQ==".to_owned(),
            mtime: None,
            link: None,
            has_key: false,
        };
        UploadResource::new(
            (AssociationId::from_bytes([1; 16]), Id([2; 16])),
            Protocol::Api,
            info,
            content,
            5,
        )
    }

    proptest! {
        #[test]
        fn uploads_read_back(
            path in "/[a-zé\"/ ]{1,60}",
            length in proptest::option::of(any::<u64>()),
            received in any::<u64>(),
        ) {
            let upload = resource(&path, length, received);
            let note = PublishedUpload {
                time_ms: 5,
                length: received,
                metadata: upload.info.metadata.clone(),
                file: length.map(|version| (path.clone(), version)),
                joined: String::new(),
                has_key: length.is_some(),
            };
            let published = ResumableChange::Published(upload.key(), note);
            prop_assert_eq!(ResumableChange::decode(&published.encode()), Some(published));
            let stored = ResumableChange::Stored(Box::new(upload));
            prop_assert_eq!(ResumableChange::decode(&stored.encode()), Some(stored));
        }

        #[test]
        fn any_bytes_are_refused_or_read(
            key in proptest::collection::vec(any::<u8>(), 0..40),
            value in proptest::collection::vec(any::<u8>(), 0..200),
        ) {
            let _ = UploadResource::decode(&key, &value);
            let _ = PublishedUpload::decode(&value);
        }
    }

    #[test]
    fn notes_are_in_the_range_of_their_log() {
        let upload = resource("/a", None, 0);
        let (from, to) = published_keys(3);
        let key = published_key(3, &upload.key()).unwrap();
        assert!(from < key && key < to);
        assert!(published_key(4, &upload.key()).unwrap() > to);
        assert_eq!(published_key(3, b"p"), None);
        let last = published_key(
            3,
            &resource_key(AssociationId::from_bytes([0xff; 16]), Id([0xff; 16])),
        )
        .unwrap();
        assert!(last < to);
    }
}
