//! Changes of the tree, as resolved row operations.

use rkyv::rancor::Error as ArchiveError;
use rkyv::with::Skip;
use rkyv::{Archive, Deserialize, Serialize, access, from_bytes, to_bytes};

use crate::{AssociationId, BlobId, ChangeEvents, DirId, Fields, Origin, Protocol, Row, TreeError};

/// An entry that a purge step removes.
#[derive(Debug, Clone, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub enum PurgedEntry {
    /// A file.
    File {
        /// Name in the directory.
        name: String,
        /// Blobs that the file referred to.
        released: Vec<BlobId>,
    },
    /// A directory, whose own entries are purged later.
    Dir {
        /// Name in the directory.
        name: String,
        /// ID of the directory.
        id: DirId,
    },
}

impl PurgedEntry {
    /// Returns an upper estimate of the encoded size in bytes.
    pub(crate) fn weight(&self) -> usize {
        match self {
            Self::File { name, released } => 48 + name.len() + released.len() * size_of::<BlobId>(),
            Self::Dir { name, .. } => 48 + name.len(),
        }
    }
}

/// A row operation.
#[derive(Debug, Clone, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub enum Op {
    /// Inserts or replaces a row.
    Put {
        /// ID of the directory that contains the row.
        directory: DirId,
        /// Name in the directory.
        name: String,
        /// The new row.
        row: Row,
        /// Blobs that only the replaced row refers to.
        released: Vec<BlobId>,
        /// Blobs that only the new row refers to.
        linked: Vec<BlobId>,
        /// True if the replaced row was a file without a SHA-256.
        was_unsummed: bool,
    },
    /// Removes a file.
    Remove {
        /// ID of the directory that contains the file.
        directory: DirId,
        /// Name in the directory.
        name: String,
        /// Blobs that the file referred to.
        released: Vec<BlobId>,
    },
    /// Moves a row. Only its optional fields may change.
    Rename {
        /// ID of the old directory.
        from_directory: DirId,
        /// Old name.
        from_name: String,
        /// ID of the new directory.
        to_directory: DirId,
        /// New name.
        to_name: String,
        /// The moved row.
        row: Row,
    },
    /// Removes a directory from the tree. Its contents are purged later.
    Detach {
        /// ID of the directory that contained it.
        directory: DirId,
        /// Name in that directory.
        name: String,
        /// ID of the detached directory.
        id: DirId,
    },
    /// Removes entries of a detached directory.
    Purge {
        /// ID of the detached directory.
        directory: DirId,
        /// The removed entries.
        entries: Vec<PurgedEntry>,
        /// True if these were the last entries. The directory is removed too.
        done: bool,
    },
}

impl Op {
    /// Returns an upper estimate of the encoded size in bytes.
    pub(crate) fn weight(&self) -> usize {
        // The archive of an operation has 137 bytes, and the optional fields of its row 8 more.
        const OP_BYTES: usize = 160;
        let blobs = |blobs: &Vec<BlobId>| blobs.len() * 16;
        let row = |row: &Row| {
            let extents = match row {
                Row::File(file) => file.extents.len() * 40,
                Row::Dir(_) => 0,
            };
            extents + row.fields().encoded_bytes()
        };
        let variable = match self {
            Self::Put {
                name,
                row: put,
                released,
                linked,
                ..
            } => name.len() + row(put) + blobs(released) + blobs(linked),
            Self::Remove { name, released, .. } => name.len() + blobs(released),
            Self::Rename {
                from_name,
                to_name,
                row: moved,
                ..
            } => from_name.len() + to_name.len() + row(moved),
            Self::Detach { name, .. } => name.len(),
            Self::Purge { entries, .. } => entries.iter().map(PurgedEntry::weight).sum(),
        };
        OP_BYTES + variable
    }

    /// Creates a `Put` without references to blobs.
    ///
    /// For directories, and for rows that are copied without the log that holds their blobs.
    #[must_use]
    pub fn put(directory: DirId, name: &str, row: Row) -> Self {
        Self::Put {
            directory,
            name: name.to_owned(),
            row,
            released: Vec::new(),
            linked: Vec::new(),
            was_unsummed: false,
        }
    }

    /// Creates a `Put` that refers to all blobs of its row, and releases none.
    pub(crate) fn put_linked(directory: DirId, name: &str, row: Row) -> Self {
        Self::Put {
            directory,
            name: name.to_owned(),
            released: Vec::new(),
            linked: row.blobs(),
            row,
            was_unsummed: false,
        }
    }

    /// Creates the operation that removes an entry for good.
    pub(crate) fn removal(directory: DirId, name: &str, row: &Row) -> Self {
        let name = name.to_owned();
        match row {
            Row::Dir(row) => Self::Detach {
                directory,
                name,
                id: row.id,
            },
            Row::File(_) => Self::Remove {
                directory,
                name,
                released: row.blobs(),
            },
        }
    }

    /// Returns the row that the operation sets.
    fn row(&self) -> Option<&Row> {
        match self {
            Self::Put { row, .. } | Self::Rename { row, .. } => Some(row),
            Self::Remove { .. } | Self::Detach { .. } | Self::Purge { .. } => None,
        }
    }

    fn row_mut(&mut self) -> Option<&mut Row> {
        match self {
            Self::Put { row, .. } | Self::Rename { row, .. } => Some(row),
            Self::Remove { .. } | Self::Detach { .. } | Self::Purge { .. } => None,
        }
    }
}

/// Numbers of a change's optional fields.
mod field {
    pub(super) const ORIGIN: u16 = 1;
    /// Sequence of the first event (8 bytes), then one byte for each operation: 0 or the kind of its event.
    pub(super) const EVENTS: u16 = 2;
    /// Optional fields of rows.
    ///
    /// For each operation with such fields: its index (4 bytes), their length (4) and the fields.
    pub(super) const ROWS: u16 = 3;
    /// Present if the events of the association are stored from this change on.
    pub(super) const STORE_EVENTS: u16 = 4;
    /// See [`super::Change::version`].
    pub(super) const VERSION: u16 = 5;
    /// See [`Origin::reference`](super::Origin::reference).
    pub(super) const REFERENCE: u16 = 6;
}

/// Last byte of a change with optional fields.
///
/// The last byte of an archive is 0, because an archive ends with the number of operations.
const HAS_FIELDS: u8 = 1;
/// Bytes behind the optional fields: their length and [`HAS_FIELDS`].
const TRAILER_BYTES: usize = 5;

/// An atomic change of an association's tree.
///
/// # Layout
///
/// An rkyv archive, little endian and unaligned, without the optional fields. If there are some, they follow it
/// with their length (4 bytes) and the byte 1.
#[derive(Debug, Clone, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct Change {
    /// Association whose tree changes.
    pub association: AssociationId,
    /// Time in Unix milliseconds, set once by the committer.
    pub time: i64,
    /// Protocol of the client.
    pub protocol: Protocol,
    /// Operations in the order in which they apply.
    pub ops: Vec<Op>,
    /// Optional fields.
    #[rkyv(with = Skip)]
    pub fields: Fields,
}

impl Change {
    /// Returns who caused the change.
    #[must_use]
    pub fn origin(&self) -> Origin {
        let origin = self.fields.get(field::ORIGIN).and_then(Origin::decode);
        let reference = self.fields.get(field::REFERENCE).unwrap_or_default();
        Origin {
            reference: String::from_utf8_lossy(reference).into_owned(),
            ..origin.unwrap_or_default()
        }
    }

    /// Sets who causes the change.
    pub fn set_origin(&mut self, origin: &Origin) {
        self.fields.set(field::ORIGIN, Some(origin.encode()));
        let reference = Some(origin.reference.clone().into_bytes());
        self.fields
            .set(field::REFERENCE, reference.filter(|text| !text.is_empty()));
    }

    /// Returns the events of the change; `None` if clients do not see it, or if it is older than events.
    #[must_use]
    pub fn events(&self) -> Option<ChangeEvents<'_>> {
        ChangeEvents::decode(self.fields.get(field::EVENTS)?)
    }

    /// Sets the events of the change.
    pub fn set_events(&mut self, events: &ChangeEvents<'_>) {
        self.fields.set(field::EVENTS, Some(events.encode()));
    }

    /// Returns true if the events of the association are stored from this change on.
    #[must_use]
    pub fn stores_events(&self) -> bool {
        self.fields.get(field::STORE_EVENTS).is_some()
    }

    pub(crate) fn set_stores_events(&mut self) {
        self.fields.set(field::STORE_EVENTS, Some(Vec::new()));
    }

    /// Returns a version above those of all earlier uploads, and not above those of later ones.
    ///
    /// Only changes that move or copy directories have it, for consumers that read their files later. 0 otherwise.
    #[must_use]
    pub fn version(&self) -> u64 {
        let version = self.fields.get(field::VERSION);
        version.map_or(0, |bytes| bytes.try_into().map_or(0, u64::from_le_bytes))
    }

    pub(crate) fn set_version(&mut self, version: u64) {
        self.fields
            .set(field::VERSION, Some(version.to_le_bytes().to_vec()));
    }

    /// Encodes the change.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        // Writing into memory does not fail. If it did, readers would reject the empty archive.
        let archive = to_bytes::<ArchiveError>(self).unwrap_or_default();
        let mut out = Vec::with_capacity(archive.len() + self.fields.encoded_bytes() + TRAILER_BYTES);
        out.extend_from_slice(&archive);
        let mut rows = Vec::new();
        for (index, op) in self.ops.iter().enumerate() {
            if let Some(fields) = op.row().map(Row::fields).filter(|fields| !fields.is_empty()) {
                rows.extend_from_slice(&u32::try_from(index).unwrap_or(u32::MAX).to_le_bytes());
                rows.extend_from_slice(
                    &u32::try_from(fields.encoded_bytes())
                        .unwrap_or(u32::MAX)
                        .to_le_bytes(),
                );
                fields.encode(&mut rows);
            }
        }
        if self.fields.is_empty() && rows.is_empty() {
            return out;
        }
        if rows.is_empty() {
            self.fields.encode(&mut out);
        } else {
            let mut fields = self.fields.clone();
            fields.set(field::ROWS, Some(rows));
            fields.encode(&mut out);
        }
        let length = u32::try_from(out.len() - archive.len()).unwrap_or(u32::MAX);
        out.extend_from_slice(&length.to_le_bytes());
        out.push(HAS_FIELDS);
        out
    }

    /// Decodes a change.
    ///
    /// # Errors
    ///
    /// [`TreeError::Damaged`] if the bytes are not a valid change.
    pub fn decode(bytes: &[u8]) -> Result<Self, TreeError> {
        Self::read(bytes).ok_or_else(|| TreeError::Damaged("cannot parse a change".to_owned()))
    }

    /// Returns the association of an encoded change without decoding the rest.
    #[must_use]
    pub fn association_of(bytes: &[u8]) -> Option<AssociationId> {
        let (archive, _) = split(bytes)?;
        let change = access::<ArchivedChange, ArchiveError>(archive).ok()?;
        Some(AssociationId::from(&change.association))
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let (archive, fields) = split(bytes)?;
        let mut change = from_bytes::<Self, ArchiveError>(archive).ok()?;
        if fields.is_empty() {
            return Some(change);
        }
        change.fields = Fields::decode(fields)?;
        let rows = change.fields.get(field::ROWS).map(<[u8]>::to_vec);
        change.fields.set(field::ROWS, None);
        let mut rows = rows.as_deref().unwrap_or_default();
        while !rows.is_empty() {
            let (index, rest) = rows.split_first_chunk()?;
            let (length, rest) = rest.split_first_chunk()?;
            let (fields, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            let op = change.ops.get_mut(u32::from_le_bytes(*index) as usize)?;
            *op.row_mut()?.fields_mut() = Fields::decode(fields)?;
            rows = rest;
        }
        Some(change)
    }

    /// Returns an upper estimate of the encoded size in bytes, without encoding.
    #[must_use]
    pub fn weight(&self) -> usize {
        const CHANGE_BYTES: usize = 256;
        let ops = self.ops.iter().map(Op::weight);
        CHANGE_BYTES + self.fields.encoded_bytes() + ops.sum::<usize>()
    }
}

/// Splits an encoded change into its archive and its optional fields.
fn split(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    if *bytes.last()? != HAS_FIELDS {
        return Some((bytes, &[]));
    }
    let (rest, trailer) = bytes.split_at_checked(bytes.len().checked_sub(TRAILER_BYTES)?)?;
    let length = u32::from_le_bytes(*trailer.first_chunk()?) as usize;
    rest.split_at_checked(rest.len().checked_sub(length)?)
}
