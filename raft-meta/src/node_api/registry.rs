//! Replication of the registry from members to nodes.
//!
//! A member without contact to the leader never confirms a position of the registry as current.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use filegrid_common::registry::{Registry, RegistryPosition, Row, RowChange, decode};

use crate::limits::REGISTRY_PART_MAX_BYTES;

/// Item of the [`REGISTRY`](super::REGISTRY) stream.
///
/// # Layout
///
/// One byte for the kind. Changes and rows follow as JSON: an array of [`RowChange`] or [`Row`].
#[derive(Debug, Clone, PartialEq)]
pub enum RegistryItem {
    /// The node is up to date: it has received everything that the cluster knew a moment ago.
    UpToDate,
    /// Changes since the previous item; `true` if more changes follow that belong to them.
    Changes(Vec<RowChange>, bool),
    /// Rows of the whole registry in the order of [`Registry::rows`]; `true` if more rows follow.
    Rows(Vec<Row>, bool),
}

const SIGN: u8 = 0;
const CHANGES: u8 = 1;
const CHANGES_AND_MORE: u8 = 2;
const ROWS: u8 = 3;
const ROWS_AND_MORE: u8 = 4;

impl RegistryItem {
    /// Decodes an item; `None` if it is malformed.
    #[must_use]
    pub fn read(mut from: Bytes) -> Option<Self> {
        let kind = from.try_get_u8().ok()?;
        match kind {
            SIGN => from.is_empty().then_some(Self::UpToDate),
            CHANGES | CHANGES_AND_MORE => {
                let changes = decode::changes(&from).ok()?;
                Some(Self::Changes(changes, kind == CHANGES_AND_MORE))
            }
            ROWS | ROWS_AND_MORE => {
                let rows = decode::rows(&from).ok()?;
                Some(Self::Rows(rows, kind == ROWS_AND_MORE))
            }
            _ => None,
        }
    }

    /// Returns the encoded [`RegistryItem::UpToDate`].
    #[must_use]
    pub fn up_to_date() -> Bytes {
        Bytes::from_static(&[SIGN])
    }

    /// Encodes changes as one or more items.
    #[must_use]
    pub fn of_changes(changes: Vec<RowChange>) -> Vec<Bytes> {
        parts(changes, CHANGES, CHANGES_AND_MORE)
    }

    /// Encodes a whole registry as one or more items.
    #[must_use]
    pub fn of_registry(registry: &Registry) -> Vec<Bytes> {
        parts(registry.rows(), ROWS, ROWS_AND_MORE)
    }
}

fn parts(rows: impl IntoIterator<Item = impl serde::Serialize>, last: u8, and_more: u8) -> Vec<Bytes> {
    let begin = || {
        let mut part = BytesMut::new();
        part.put_slice(&[and_more, b'[']);
        part
    };
    let (mut items, mut part) = (Vec::new(), begin());
    for row in rows {
        if part.len() > REGISTRY_PART_MAX_BYTES {
            part.put_u8(b']');
            items.push(std::mem::replace(&mut part, begin()).freeze());
        }
        if part.len() > 2 {
            part.put_u8(b',');
        }
        // Rows always serialise to JSON.
        part.put_slice(&serde_json::to_vec(&row).unwrap_or_default());
    }
    part.put_u8(b']');
    if let Some(kind) = part.first_mut() {
        *kind = last;
    }
    items.push(part.freeze());
    items
}

/// Encodes the position after which to watch the registry: the body of [`REGISTRY`](super::REGISTRY).
///
/// # Layout
///
/// Revision (8), chain (4), little endian.
#[must_use]
pub fn write_position(position: RegistryPosition) -> Bytes {
    let mut to = BytesMut::with_capacity(12);
    to.put_u64_le(position.revision);
    to.put_u32_le(position.chain);
    to.freeze()
}

/// Decodes a position; `None` if it is malformed.
pub(super) fn read_position(mut from: Bytes) -> Option<RegistryPosition> {
    let position = RegistryPosition {
        revision: from.try_get_u64_le().ok()?,
        chain: from.try_get_u32_le().ok()?,
    };
    from.is_empty().then_some(position)
}

/// Effect of an item on the follower's registry.
#[derive(Debug, Clone, PartialEq)]
pub enum RegistryUpdate {
    /// Nothing has changed, and the registry is up to date.
    UpToDate,
    /// These changes were applied.
    Changes(Vec<RowChange>),
    /// The whole registry was replaced.
    Replaced,
}

/// A copy of the cluster's registry that follows its changes.
#[derive(Debug, Clone, Default)]
pub struct RegistryFollower {
    registry: Registry,
    changes: Vec<RowChange>,
    rows: Vec<Row>,
}

impl RegistryFollower {
    /// Creates a follower that continues from a stored registry.
    #[must_use]
    pub fn from(registry: Registry) -> Self {
        Self {
            registry,
            ..Self::default()
        }
    }

    /// Returns the registry as of the last complete update.
    #[must_use]
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Applies an item. Returns `None` while an update is incomplete.
    pub fn apply(&mut self, item: RegistryItem) -> Option<RegistryUpdate> {
        match item {
            RegistryItem::UpToDate => Some(RegistryUpdate::UpToDate),
            RegistryItem::Changes(changes, more) => {
                self.changes.extend(changes);
                (!more).then(|| {
                    let changes = std::mem::take(&mut self.changes);
                    changes
                        .iter()
                        .for_each(|change| self.registry.put(change.clone()));
                    RegistryUpdate::Changes(changes)
                })
            }
            RegistryItem::Rows(rows, more) => {
                self.rows.extend(rows);
                (!more).then(|| {
                    self.registry = std::mem::take(&mut self.rows).into_iter().collect();
                    RegistryUpdate::Replaced
                })
            }
        }
    }
}
