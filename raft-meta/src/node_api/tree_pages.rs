//! Pages of the tree, which members return to nodes.
//!
//! Members keep no state between the pages of a listing, so slow readers cost nothing.

use std::ops::ControlFlow;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use filegrid_tree::{AssociationId, Protocol, RowRef, TreeError, TreePath, View, keys, lookup, walk};
use serde::{Deserialize, Serialize};

use super::ChangeId;
use crate::limits::LIST_PAGE_MAX_BYTES;

/// Request for a page of the tree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListRequest {
    /// AssociationKey.
    pub association: AssociationId,
    /// Path of a file or directory. The page lists it and everything below it.
    pub path: String,
    /// Last path of the previous page, after which this one begins.
    pub after: Option<String>,
    /// Changes that must be applied before the page is read.
    pub shows: Vec<ChangeId>,
    /// Maximum time to wait for these changes, in milliseconds.
    pub patience_ms: u64,
    /// Maximum number of entries.
    pub entries: u64,
    /// True requests [`TreePage::last_event`]. Earlier versions do not know it.
    #[serde(default)]
    pub with_last_event: bool,
}

/// A page of the tree.
///
/// # Layout
///
/// Little endian: 1 if the path exists (1), flags (1): 1 if more entries follow, 2 if it has `last_event`, 4 for
/// `stores_events`; `as_of_ms` or the lowest number for `None` (8), `last_event` (8) if it has one, then the entries in
/// the layout of [`TreeEntry`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TreePage {
    /// True if the requested path exists.
    pub found: bool,
    /// True if more entries may follow.
    pub more: bool,
    /// Time up to which the page contains all changes of the home node, by that node's clock.
    ///
    /// In Unix milliseconds; `None` if the home node is unknown.
    pub as_of_ms: Option<i64>,
    /// Sequence of the association's last event whose change the page contains; 0 if there is none.
    ///
    /// `None` if it was not requested.
    pub last_event: Option<u64>,
    /// True if the home node stores the association's events. Earlier versions do not tell it.
    pub stores_events: bool,
    /// The encoded entries.
    entries: Bytes,
}

/// An entry of a [`Page`].
///
/// # Layout
///
/// Little endian: flags (1): 1 for a directory, 2 for a replaced entry, 4 if it has a SHA-256; protocol (1);
/// size, `mtime`, `created_at`, `updated_at` (8 each); SHA-256 (32); length of the path (4), path. Absent
/// values are zero.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TreeEntry<'a> {
    /// Absolute path.
    pub path: &'a str,
    /// True for a directory.
    pub is_dir: bool,
    /// Size of a file in bytes.
    pub size: u64,
    /// SHA-256 of a file, once it is computed.
    pub sha256: Option<&'a [u8; 32]>,
    /// Protocol of the last write.
    pub protocol: Protocol,
    /// Time of the last write, in Unix milliseconds.
    pub mtime: i64,
    /// Time of the first write.
    pub created_at: i64,
    /// Time of the last replacement.
    pub updated_at: Option<i64>,
}

const DIRECTORY: u8 = 1;
const REPLACED: u8 = 2;
const SUMMED: u8 = 4;
const MORE: u8 = 1;
const HAS_LAST_EVENT: u8 = 2;
const STORES_EVENTS: u8 = 4;
const PROTOCOLS: [Protocol; 7] = [
    Protocol::Api,
    Protocol::Ftp,
    Protocol::Ftps,
    Protocol::Sftp,
    Protocol::Scp,
    Protocol::WebDav,
    Protocol::Web,
];

impl ListRequest {
    /// Encodes the request.
    #[must_use]
    pub fn write(&self) -> Bytes {
        // The type always serialises to JSON, and an empty request would be rejected.
        serde_json::to_vec(self).unwrap_or_default().into()
    }
}

impl TreePage {
    /// Reads a page of a tree: the entry at `path` and everything below it.
    ///
    /// # Errors
    ///
    /// Returns an error if rows cannot be read.
    pub fn of(
        view: &dyn View,
        association: AssociationId,
        path: &TreePath,
        after: Option<&TreePath>,
        most: u64,
    ) -> Result<Self, TreeError> {
        let mut entries = BytesMut::new();
        let mut left = most;
        // After the first page, the path itself may have disappeared.
        let found = after.is_some() || lookup(view, association, path)?.is_some();
        let mut last_event = 0;
        view.get(&keys::last_event(association), &mut |bytes| {
            last_event = bytes.try_into().map_or(0, u64::from_le_bytes);
        })?;
        let stores_events = view.get(&keys::stores_events(association), &mut |_| {})?;
        let mut more = false;
        walk(view, association, path, after, &mut |path, row| {
            if left == 0 {
                more = true;
                return ControlFlow::Break(());
            }
            TreeEntry::new(path, &row).write(&mut entries);
            left -= 1;
            more = entries.len() >= LIST_PAGE_MAX_BYTES;
            if more {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })?;
        Ok(Self {
            found,
            more,
            as_of_ms: None,
            last_event: Some(last_event),
            stores_events,
            entries: entries.freeze(),
        })
    }

    /// Sets [`Page::as_of_ms`].
    #[must_use]
    pub fn as_of(self, as_of_ms: Option<i64>) -> Self {
        Self { as_of_ms, ..self }
    }

    /// Encodes the page.
    #[must_use]
    pub fn write(&self) -> Bytes {
        let mut to = BytesMut::with_capacity(18 + self.entries.len());
        let flag = |set: bool, bit: u8| if set { bit } else { 0 };
        to.put_u8(u8::from(self.found));
        let has_last_event = flag(self.last_event.is_some(), HAS_LAST_EVENT);
        to.put_u8(flag(self.more, MORE) | has_last_event | flag(self.stores_events, STORES_EVENTS));
        to.put_i64_le(self.as_of_ms.unwrap_or(i64::MIN));
        if let Some(last_event) = self.last_event {
            to.put_u64_le(last_event);
        }
        to.put_slice(&self.entries);
        to.freeze()
    }

    /// Decodes a page; `None` if it is malformed.
    #[must_use]
    pub fn read(mut from: Bytes) -> Option<Self> {
        let found = from.try_get_u8().ok()? == 1;
        let flags = from.try_get_u8().ok()?;
        let as_of_ms = Some(from.try_get_i64_le().ok()?).filter(|time| *time != i64::MIN);
        let last_event = (flags & HAS_LAST_EVENT != 0).then(|| from.try_get_u64_le());
        let page = Self {
            found,
            more: flags & MORE != 0,
            as_of_ms,
            last_event: last_event.transpose().ok()?,
            stores_events: flags & STORES_EVENTS != 0,
            entries: from,
        };
        let mut rest = &*page.entries;
        while !rest.is_empty() {
            TreeEntry::read(&mut rest)?;
        }
        Some(page)
    }

    /// Returns the entries in order.
    pub fn entries(&self) -> impl Iterator<Item = TreeEntry<'_>> {
        let mut rest = &*self.entries;
        std::iter::from_fn(move || TreeEntry::read(&mut rest))
    }
}

impl<'a> TreeEntry<'a> {
    /// Creates the entry of a row.
    #[must_use]
    pub fn new(path: &'a str, row: &'a RowRef<'_>) -> Self {
        Self {
            path,
            is_dir: row.is_dir(),
            size: row.size(),
            sha256: row.sha256(),
            protocol: row.protocol(),
            mtime: row.mtime(),
            created_at: row.created_at(),
            updated_at: row.updated_at(),
        }
    }

    fn write(&self, to: &mut BytesMut) {
        let flag = |set: bool, bit: u8| if set { bit } else { 0 };
        to.put_u8(
            flag(self.is_dir, DIRECTORY)
                | flag(self.updated_at.is_some(), REPLACED)
                | flag(self.sha256.is_some(), SUMMED),
        );
        let protocol = PROTOCOLS.iter().position(|known| *known == self.protocol);
        to.put_u8(u8::try_from(protocol.unwrap_or_default()).unwrap_or_default());
        to.put_u64_le(self.size);
        to.put_i64_le(self.mtime);
        to.put_i64_le(self.created_at);
        to.put_i64_le(self.updated_at.unwrap_or_default());
        to.put_slice(self.sha256.unwrap_or(&[0; 32]));
        to.put_u32_le(u32::try_from(self.path.len()).unwrap_or(u32::MAX));
        to.put_slice(self.path.as_bytes());
    }

    fn read(from: &mut &'a [u8]) -> Option<Self> {
        let flags = from.try_get_u8().ok()?;
        let protocol = *PROTOCOLS.get(usize::from(from.try_get_u8().ok()?))?;
        let size = from.try_get_u64_le().ok()?;
        let mtime = from.try_get_i64_le().ok()?;
        let created_at = from.try_get_i64_le().ok()?;
        let updated_at = from.try_get_i64_le().ok()?;
        let (sha256, rest) = from.split_first_chunk::<32>()?;
        *from = rest;
        let length = usize::try_from(from.try_get_u32_le().ok()?).ok()?;
        let (path, rest) = from.split_at_checked(length)?;
        *from = rest;
        Some(Self {
            path: std::str::from_utf8(path).ok()?,
            is_dir: flags & DIRECTORY != 0,
            size,
            sha256: (flags & SUMMED != 0).then_some(sha256),
            protocol,
            mtime,
            created_at,
            updated_at: (flags & REPLACED != 0).then_some(updated_at),
        })
    }
}
