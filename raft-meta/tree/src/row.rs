//! Rows of the tree: files and directories.
//!
//! # Layout
//!
//! One byte for the kind (1 file, 2 directory), then an rkyv archive of the struct: little endian, unaligned,
//! with the root object at the end. The bytes are validated before each access.
//!
//! A row with [optional fields](Fields) has the kind 3 or 4, then the length of the fields (4 bytes, little endian),
//! the fields and the same archive. A new property of an entry is a new number in `field`, and needs no migration.

use rkyv::rancor::Error as ArchiveError;
use rkyv::with::Skip;
use rkyv::{Archive, Deserialize, Serialize, access, deserialize, to_bytes};

use crate::{
    BlobId, Deletion, DirId, Fields, FileDigests, Origin, PROPERTIES_MAX_BYTES, Properties, PropertyChange,
    RemoteContent, TreeError,
};

/// Protocol of the client that wrote an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Archive, Serialize, Deserialize)]
#[rkyv(derive(Debug, Clone, Copy))]
#[repr(u8)]
pub enum Protocol {
    /// REST API.
    Api = 1,
    /// FTP without TLS.
    Ftp = 2,
    /// FTP over TLS.
    Ftps = 3,
    /// SFTP.
    Sftp = 4,
    /// SCP.
    Scp = 5,
    /// WebDAV.
    WebDav = 6,
    /// Web client.
    Web = 7,
}

impl Protocol {
    /// Returns the name that listings show.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Api => "API",
            Self::Ftp => "FTP",
            Self::Ftps => "FTPS",
            Self::Sftp => "SFTP",
            Self::Scp => "SCP",
            Self::WebDav => "WEBDAV",
            Self::Web => "WEB",
        }
    }
}

/// A range of a blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct Extent {
    /// ID of the blob.
    pub blob: BlobId,
    /// Offset in the blob, in bytes.
    pub offset: u64,
    /// Length in bytes.
    pub length: u64,
    /// CRC32 (IEEE) of these bytes.
    pub crc32: u32,
}

/// A file. Times are in Unix milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct FileRow {
    /// Increases with every new content; unique in the association.
    pub version: u64,
    /// Size in bytes.
    pub size: u64,
    /// CRC32 (IEEE) of the whole content.
    pub crc32: u32,
    /// SHA-256 of the content, once it is computed.
    pub sha256: Option<[u8; 32]>,
    /// Time when a file was first written under this name.
    pub created_at: i64,
    /// Time of the last replacement.
    pub updated_at: Option<i64>,
    /// Modification time: of the last write, or as set by a client.
    pub mtime: i64,
    /// Protocol of the last write.
    pub protocol: Protocol,
    /// Extents that make up the content, in order. None if the content is at a storage target.
    pub extents: Vec<Extent>,
    /// Optional fields, which stay with the file when its content is replaced.
    #[rkyv(with = Skip)]
    pub fields: Fields,
}

/// A directory. Times are in Unix milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct DirRow {
    /// ID of the directory, which is part of its entries' keys.
    pub id: DirId,
    /// Time of the creation.
    pub created_at: i64,
    /// Time of the last replacement by another directory.
    pub updated_at: Option<i64>,
    /// Modification time.
    pub mtime: i64,
    /// Protocol of the client that created it.
    pub protocol: Protocol,
    /// Optional fields.
    #[rkyv(with = Skip)]
    pub fields: Fields,
}

/// An entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub enum Row {
    /// A file.
    File(FileRow),
    /// A directory.
    Dir(DirRow),
}

impl FileRow {
    /// Returns true for a placeholder: an empty file whose client sends the content later.
    #[must_use]
    pub fn is_placeholder(&self) -> bool {
        self.fields.get(field::PLACEHOLDER).is_some()
    }

    /// Returns the origin of the change that has created a placeholder, if it is known.
    #[must_use]
    pub fn placeholder_origin(&self) -> Option<Origin> {
        Origin::decode(self.fields.get(field::PLACEHOLDER)?)
    }

    /// Marks the file as a placeholder that a change with this origin creates, or removes the mark.
    pub(crate) fn set_placeholder(&mut self, origin: Option<&Origin>) {
        self.fields.set(field::PLACEHOLDER, origin.map(Origin::encode));
    }

    /// Sets the digests of the content, or removes them.
    pub(crate) fn set_digests(&mut self, digests: Option<&FileDigests>) {
        let value = digests.map(|digests| digests.encode(self));
        self.fields.set(field::DIGESTS, value);
    }

    /// Returns the location of content that is at a storage target; `None` if the node has it.
    #[must_use]
    pub fn remote(&self) -> Option<RemoteContent> {
        RemoteContent::decode(self.fields.get(field::REMOTE)?)
    }

    /// Returns true if the content is at a storage target.
    #[must_use]
    pub fn is_remote(&self) -> bool {
        self.fields.get(field::REMOTE).is_some()
    }

    /// Returns true if the content is only in the bucket of a bucket mirror.
    ///
    /// It counts for quotas all the same.
    #[must_use]
    pub fn is_evicted(&self) -> bool {
        self.fields
            .get(field::REMOTE)
            .is_some_and(RemoteContent::has_etag)
    }

    /// Sets the location of content at a storage target, or removes it.
    pub fn set_remote(&mut self, remote: Option<&RemoteContent>) {
        self.fields.set(field::REMOTE, remote.map(RemoteContent::encode));
    }

    /// Returns false for a recovered file whose CRC32 is unknown until its content is back.
    #[must_use]
    pub fn has_crc32(&self) -> bool {
        self.fields.get(field::UNKNOWN_CRC32).is_none()
    }

    /// Returns true if a mirror has found the content in its bucket, where it has been since `mtime`.
    #[must_use]
    pub fn is_adopted(&self) -> bool {
        self.fields.get(field::ADOPTED).is_some()
    }

    pub(crate) fn set_adopted(&mut self, is_adopted: bool) {
        self.fields.set(field::ADOPTED, is_adopted.then(Vec::new));
    }

    /// Sets the CRC32, or notes that it is unknown.
    pub fn set_crc32(&mut self, crc32: Option<u32>) {
        self.crc32 = crc32.unwrap_or(0);
        let is_unknown = crc32.is_none();
        self.fields.set(field::UNKNOWN_CRC32, is_unknown.then(Vec::new));
    }
}

impl DirRow {
    /// Returns true if the server has created the directory in advance, and a client may still create it.
    #[must_use]
    pub fn is_unclaimed(&self) -> bool {
        self.fields.get(field::UNCLAIMED).is_some()
    }

    /// Marks the directory as created in advance, or removes the mark.
    pub(crate) fn set_unclaimed(&mut self, is_unclaimed: bool) {
        self.fields.set(field::UNCLAIMED, is_unclaimed.then(Vec::new));
    }

    /// Returns the position after which the entries of a bin are.
    pub(crate) fn bin_start(&self) -> u128 {
        let start = self.fields.get(field::BIN_START);
        start.map_or(0, |bytes| bytes.try_into().map_or(0, u128::from_le_bytes))
    }

    /// Sets the position after which the entries of a bin are.
    pub(crate) fn set_bin_start(&mut self, position: u128) {
        self.fields
            .set(field::BIN_START, Some(position.to_le_bytes().to_vec()));
    }
}

/// Numbers of the optional fields of rows.
///
/// To add a field:
///
/// 1. Add its number here. Never use a number for two fields, even if one is gone.
/// 2. Add a method to [`Row`] or [`FileRow`] that reads it, and one that sets it for `resolve/`. The field stays
///    when the entry moves or gets new content, unless `resolve/` removes it.
/// 3. If listings need it, add a method to [`RowRef`], which reads it in place with [`RowRef::field`].
mod field {
    /// Properties that WebDAV clients have set, as [`Properties`](crate::Properties).
    pub(super) const PROPERTIES: u16 = 1;
    /// Present for a placeholder, whose client sends the content later.
    ///
    /// The value is the [`Origin`](crate::Origin), or empty.
    pub(super) const PLACEHOLDER: u16 = 2;
    /// Location of the content at a storage target, as [`RemoteContent`](crate::RemoteContent).
    pub(super) const REMOTE: u16 = 3;
    /// Present if the CRC32 of content at a storage target is unknown.
    pub(super) const UNKNOWN_CRC32: u16 = 4;
    /// Details of an entry in the bin, as [`Deletion`](crate::Deletion).
    pub(super) const DELETION: u16 = 5;
    /// For the directory of a bin: position (16, little endian) after which its entries are.
    pub(super) const BIN_START: u16 = 6;
    /// MD5 and SHA-1 of the content, as [`FileDigests`](crate::FileDigests).
    ///
    /// The field is ignored unless its size and CRC32 are the row's.
    pub(super) const DIGESTS: u16 = 7;
    /// Present for a directory that the server has created in advance, until a client creates or moves it.
    pub(super) const UNCLAIMED: u16 = 8;
    /// Present if a mirror has found the content in its bucket.
    pub(super) const ADOPTED: u16 = 9;
}

const FILE: u8 = 1;
const DIRECTORY: u8 = 2;
const FILE_WITH_FIELDS: u8 = 3;
const DIRECTORY_WITH_FIELDS: u8 = 4;

impl Row {
    /// Encodes the row.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let (kind, archive) = match self {
            Self::File(row) if row.fields.is_empty() => (FILE, to_bytes::<ArchiveError>(row)),
            Self::File(row) => (FILE_WITH_FIELDS, to_bytes::<ArchiveError>(row)),
            Self::Dir(row) if row.fields.is_empty() => (DIRECTORY, to_bytes::<ArchiveError>(row)),
            Self::Dir(row) => (DIRECTORY_WITH_FIELDS, to_bytes::<ArchiveError>(row)),
        };
        // Writing into memory does not fail. If it did, readers would reject the empty archive.
        let archive = archive.unwrap_or_default();
        let fields = self.fields();
        let mut out = Vec::with_capacity(5 + fields.encoded_bytes() + archive.len());
        out.push(kind);
        if !fields.is_empty() {
            let length = u32::try_from(fields.encoded_bytes()).unwrap_or(u32::MAX);
            out.extend_from_slice(&length.to_le_bytes());
            fields.encode(&mut out);
        }
        out.extend_from_slice(&archive);
        out
    }

    /// Decodes a row.
    ///
    /// # Errors
    ///
    /// [`TreeError::Damaged`] if the bytes are not a valid row.
    pub fn decode(bytes: &[u8]) -> Result<Self, TreeError> {
        RowRef::new(bytes)?.to_row()
    }

    /// Returns the modification time in Unix milliseconds.
    #[must_use]
    pub fn mtime(&self) -> i64 {
        match self {
            Self::File(row) => row.mtime,
            Self::Dir(row) => row.mtime,
        }
    }

    /// Returns the time of creation in Unix milliseconds. New content does not change it.
    #[must_use]
    pub fn created_at(&self) -> i64 {
        match self {
            Self::File(row) => row.created_at,
            Self::Dir(row) => row.created_at,
        }
    }

    /// Returns the optional fields.
    #[must_use]
    pub fn fields(&self) -> &Fields {
        match self {
            Self::File(row) => &row.fields,
            Self::Dir(row) => &row.fields,
        }
    }

    /// Returns the optional fields, to be changed.
    pub fn fields_mut(&mut self) -> &mut Fields {
        match self {
            Self::File(row) => &mut row.fields,
            Self::Dir(row) => &mut row.fields,
        }
    }

    /// Returns the properties that WebDAV clients have set.
    #[must_use]
    pub fn properties(&self) -> Properties<'_> {
        Properties(self.fields().get(field::PROPERTIES).unwrap_or_default())
    }

    /// Changes the properties that WebDAV clients set. Returns false if they would be too long.
    pub(crate) fn change_properties(&mut self, changes: &[PropertyChange]) -> bool {
        let changed = self.properties().with(changes);
        let is_accepted = changed.len() <= PROPERTIES_MAX_BYTES;
        if is_accepted {
            let value = Some(changed).filter(|changed| !changed.is_empty());
            self.fields_mut().set(field::PROPERTIES, value);
        }
        is_accepted
    }

    /// Returns the details of an entry in the bin; `None` for one that is not there.
    #[must_use]
    pub fn deletion(&self) -> Option<Deletion> {
        Deletion::decode(self.fields().get(field::DELETION)?)
    }

    /// Sets the details of an entry in the bin, or removes them.
    pub fn set_deletion(&mut self, deletion: Option<&Deletion>) {
        self.fields_mut()
            .set(field::DELETION, deletion.map(Deletion::encode));
    }

    /// Returns the blobs that the row refers to, sorted and without duplicates.
    #[must_use]
    pub fn blobs(&self) -> Vec<BlobId> {
        let Self::File(file) = self else { return Vec::new() };
        let mut blobs: Vec<_> = file.extents.iter().map(|extent| extent.blob).collect();
        blobs.sort_unstable();
        blobs.dedup();
        blobs
    }
}

/// Splits a row into its kind, its encoded optional fields and its archive.
fn split(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (kind, rest) = bytes.split_first()?;
    if matches!(*kind, FILE | DIRECTORY) {
        return Some((*kind, &[], rest));
    }
    let (length, rest) = rest.split_first_chunk()?;
    let (fields, archive) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    Some((*kind, fields, archive))
}

fn damaged() -> TreeError {
    TreeError::Damaged("cannot parse a row".to_owned())
}

/// A row that is read in place, without decoding.
pub enum RowRef<'a> {
    /// A file, and its encoded optional fields.
    File(&'a ArchivedFileRow, &'a [u8]),
    /// A directory, and its encoded optional fields.
    Dir(&'a ArchivedDirRow, &'a [u8]),
}

impl<'a> RowRef<'a> {
    /// Validates the bytes of a row.
    ///
    /// # Errors
    ///
    /// [`TreeError::Damaged`] if the bytes are not a valid row.
    pub fn new(bytes: &'a [u8]) -> Result<Self, TreeError> {
        let (kind, fields, archive) = split(bytes).ok_or_else(damaged)?;
        match kind {
            FILE | FILE_WITH_FIELDS => access::<ArchivedFileRow, ArchiveError>(archive)
                .map(|row| Self::File(row, fields))
                .map_err(|_| damaged()),
            DIRECTORY | DIRECTORY_WITH_FIELDS => access::<ArchivedDirRow, ArchiveError>(archive)
                .map(|row| Self::Dir(row, fields))
                .map_err(|_| damaged()),
            _ => Err(damaged()),
        }
    }

    /// Decodes the row.
    ///
    /// # Errors
    ///
    /// [`TreeError::Damaged`] if the row cannot be decoded.
    pub fn to_row(&self) -> Result<Row, TreeError> {
        let row = match self {
            Self::File(row, _) => deserialize::<FileRow, ArchiveError>(*row).map(Row::File),
            Self::Dir(row, _) => deserialize::<DirRow, ArchiveError>(*row).map(Row::Dir),
        };
        let mut row = row.map_err(|_| damaged())?;
        let (Self::File(_, fields) | Self::Dir(_, fields)) = self;
        *row.fields_mut() = Fields::decode(fields).ok_or_else(damaged)?;
        Ok(row)
    }

    /// Returns the value of an optional field; `None` if the row does not have it.
    #[must_use]
    pub fn field(&self, number: u16) -> Option<&'a [u8]> {
        let (Self::File(_, fields) | Self::Dir(_, fields)) = self;
        Fields::find(fields, number)
    }

    /// Returns the properties that WebDAV clients have set.
    #[must_use]
    pub fn properties(&self) -> Properties<'a> {
        Properties(self.field(field::PROPERTIES).unwrap_or_default())
    }

    /// Returns true for a placeholder: an empty file whose client sends the content later.
    #[must_use]
    pub fn is_placeholder(&self) -> bool {
        self.field(field::PLACEHOLDER).is_some()
    }

    /// Returns the location of content that is at a storage target; `None` if the node has it.
    #[must_use]
    pub fn remote(&self) -> Option<RemoteContent> {
        RemoteContent::decode(self.field(field::REMOTE)?)
    }

    /// Works like [`RowRef::is_placeholder`] on the bytes of a row, without validating the rest of it.
    #[must_use]
    pub fn marks_placeholder(bytes: &[u8]) -> bool {
        split(bytes).is_some_and(|(_, fields, _)| Fields::find(fields, field::PLACEHOLDER).is_some())
    }

    /// Returns the MD5 and SHA-1 of a file, if its upload has computed them.
    #[must_use]
    pub fn digests(&self) -> Option<FileDigests> {
        let Self::File(row, _) = self else { return None };
        FileDigests::decode(
            self.field(field::DIGESTS)?,
            row.size.to_native(),
            row.crc32.to_native(),
        )
    }

    /// Works like [`RowRef::remote`] on the bytes of a row, without validating the rest of it.
    #[must_use]
    pub fn remote_of(bytes: &[u8]) -> Option<RemoteContent> {
        let (_, fields, _) = split(bytes)?;
        RemoteContent::decode(Fields::find(fields, field::REMOTE)?)
    }

    /// Returns true if the content is at a storage target.
    #[must_use]
    pub fn is_remote(&self) -> bool {
        self.field(field::REMOTE).is_some()
    }

    /// See [`FileRow::is_evicted`].
    #[must_use]
    pub fn is_evicted(&self) -> bool {
        self.field(field::REMOTE).is_some_and(RemoteContent::has_etag)
    }

    /// Returns true for a directory.
    #[must_use]
    pub fn is_dir(&self) -> bool {
        matches!(self, Self::Dir(..))
    }

    /// Returns the ID of a directory; `None` for a file.
    #[must_use]
    pub fn directory(&self) -> Option<DirId> {
        match self {
            Self::Dir(row, _) => Some(crate::Id(row.id.0)),
            Self::File(..) => None,
        }
    }

    /// Returns the version of a file; `None` for a directory.
    #[must_use]
    pub fn version(&self) -> Option<u64> {
        match self {
            Self::File(row, _) => Some(row.version.to_native()),
            Self::Dir(..) => None,
        }
    }

    /// Returns the size of a file in bytes; 0 for a directory.
    #[must_use]
    pub fn size(&self) -> u64 {
        match self {
            Self::File(row, _) => row.size.to_native(),
            Self::Dir(..) => 0,
        }
    }

    /// Returns the SHA-256 of a file, once it is computed.
    #[must_use]
    pub fn sha256(&self) -> Option<&[u8; 32]> {
        match self {
            Self::File(row, _) => row.sha256.as_ref(),
            Self::Dir(..) => None,
        }
    }

    /// Returns the modification time in Unix milliseconds.
    #[must_use]
    pub fn mtime(&self) -> i64 {
        match self {
            Self::File(row, _) => row.mtime.to_native(),
            Self::Dir(row, _) => row.mtime.to_native(),
        }
    }

    /// Returns the time of creation in Unix milliseconds.
    #[must_use]
    pub fn created_at(&self) -> i64 {
        match self {
            Self::File(row, _) => row.created_at.to_native(),
            Self::Dir(row, _) => row.created_at.to_native(),
        }
    }

    /// Returns the time of the last replacement in Unix milliseconds.
    #[must_use]
    pub fn updated_at(&self) -> Option<i64> {
        match self {
            Self::File(row, _) => row.updated_at.as_ref().map(|at| at.to_native()),
            Self::Dir(row, _) => row.updated_at.as_ref().map(|at| at.to_native()),
        }
    }

    /// Returns the protocol of the last write.
    #[must_use]
    pub fn protocol(&self) -> Protocol {
        let protocol = match self {
            Self::File(row, _) => row.protocol,
            Self::Dir(row, _) => row.protocol,
        };
        match protocol {
            ArchivedProtocol::Api => Protocol::Api,
            ArchivedProtocol::Ftp => Protocol::Ftp,
            ArchivedProtocol::Ftps => Protocol::Ftps,
            ArchivedProtocol::Sftp => Protocol::Sftp,
            ArchivedProtocol::Scp => Protocol::Scp,
            ArchivedProtocol::WebDav => Protocol::WebDav,
            ArchivedProtocol::Web => Protocol::Web,
        }
    }
}
