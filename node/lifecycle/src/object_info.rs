//! Metadata of objects, by which a copy is recognized and files are recovered.

use std::fmt::{self, Write as _};

use filegrid_base::clock;
use filegrid_targets::{MTIME_ATTRIBUTE, OpenTarget, TargetError};
use filegrid_tree::{AssociationId, FileRow};
use object_store::path::Path;
use object_store::{Attribute, AttributeValue, Attributes, GetOptions, ObjectMeta};
use uuid::Uuid;

/// Version of the file.
const VERSION: &str = "filegrid-version";
/// CRC32 of the content, as eight hexadecimal digits.
const CRC32: &str = "filegrid-crc32";
/// SHA-256 of the content in hexadecimal, if it was known at the upload.
const SHA256: &str = "filegrid-sha256";
/// Times of the first write and of the last replacement, in Unix milliseconds.
const CREATED: &str = "filegrid-created";
const UPDATED: &str = "filegrid-updated";

/// The [`ObjectOwner`].
const OWNER: &str = "filegrid-owner";
/// Time at which the upload of the object began, in Unix milliseconds by the clock of the node.
const COPIED: &str = "filegrid-copied";
/// CRC32 of the key for which a bucket mirror has written the object.
///
/// A copy by another program keeps all metadata.
const KEY: &str = "filegrid-key";
/// Largest difference of modification times that are the same.
///
/// SFTP servers store seconds, and FAT every second one.
const MTIME_PRECISION_MS: u64 = 2000;

/// Writer of an object.
///
/// It names no cluster: an AssociationKey belongs to one, and a cluster that is restored must find its objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObjectOwner {
    /// AssociationKey.
    pub association: AssociationId,
    /// ID of the mirror; `None` for the archive.
    pub mirror: Option<Uuid>,
}

impl ObjectOwner {
    /// Parses the text of [`fmt::Display`]. Any other text names an owner that nobody is.
    fn parse(text: &str) -> Self {
        let (association, role) = text.split_once('/').unwrap_or_default();
        Self {
            association: association.parse().unwrap_or_default(),
            mirror: role
                .strip_prefix("mirror/")
                .and_then(|id| Uuid::try_parse(id).ok()),
        }
    }
}

impl fmt::Display for ObjectOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.mirror {
            Some(mirror) => write!(f, "{}/mirror/{mirror}", self.association),
            None => write!(f, "{}/archive", self.association),
        }
    }
}

/// Returns the metadata of the object of a file, whose upload begins now.
pub(crate) fn attributes_of(row: &FileRow, owner: ObjectOwner) -> Attributes {
    let mut attributes = Attributes::with_capacity(8);
    let mut add = |name: &'static str, value: String| {
        attributes.insert(Attribute::Metadata(name.into()), value.into());
    };
    add(VERSION, row.version.to_string());
    add(OWNER, owner.to_string());
    add(COPIED, clock::now_ms().to_string());
    add(MTIME_ATTRIBUTE, row.mtime.to_string());
    add(CREATED, row.created_at.to_string());
    if let Some(updated_at) = row.updated_at {
        add(UPDATED, updated_at.to_string());
    }
    if row.has_crc32() {
        add(CRC32, format!("{:08x}", row.crc32));
    }
    if let Some(sha256) = &row.sha256 {
        let mut hex = String::with_capacity(64);
        for byte in sha256 {
            // Writing into memory does not fail.
            let _ = write!(hex, "{byte:02x}");
        }
        add(SHA256, hex);
    }
    attributes
}

/// Returns the media type for the object of a key, if its extension is known.
///
/// Documents that can run scripts are binary, because a bucket serves them without a sandbox policy.
pub(crate) fn media_type_of(key: &str) -> Option<&'static str> {
    let known = mime_guess::from_path(key).first_raw()?;
    let is_active = ["html", "xml", "xsl", "javascript"]
        .iter()
        .any(|end| known.ends_with(end));
    Some(if is_active {
        "application/octet-stream"
    } else {
        known
    })
}

/// An object as the target describes it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObjectInfo {
    /// Version of the file; `None` if no mirror has written the object, or if the target keeps no metadata.
    pub version: Option<u64>,
    /// Writer of the object; `None` also if it is of version 0.2.0 or earlier.
    pub owner: Option<ObjectOwner>,
    /// Time at which its upload began, in Unix milliseconds. A copy at the target has that of its original.
    pub copied_ms: Option<i64>,
    /// CRC32 of the content, if it is known.
    pub crc32: Option<u32>,
    /// SHA-256 of the content, if it is known.
    pub sha256: Option<[u8; 32]>,
    /// Time of the first write of the file, in Unix milliseconds.
    pub created_at: Option<i64>,
    /// Time of its last replacement.
    pub updated_at: Option<i64>,
    /// Modification time of the file.
    pub mtime: Option<i64>,
    /// Modification time of the object, in Unix milliseconds. Without metadata it is that of the file.
    pub modified_ms: i64,
    /// Size in bytes.
    pub size: u64,
    /// Entity tag without quotes; empty if the target has none.
    pub etag: String,
}

impl ObjectInfo {
    /// Requests the description of an object; `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// If the target does not respond, or refuses the request.
    pub async fn read(target: &OpenTarget, location: &Path) -> Result<Option<Self>, TargetError> {
        Ok(SeenObject::head(target, location).await?.map(|seen| seen.info))
    }

    /// Returns true if the object surely has the content of a file.
    ///
    /// A node that has lost its files gives their versions to others. The CRC32 tells them apart.
    pub fn is_of(&self, row: &FileRow) -> bool {
        let has_same_crc32 = row.has_crc32() && self.crc32 == Some(row.crc32);
        self.version == Some(row.version) && self.size == row.size && has_same_crc32
    }

    /// Returns true unless size or checksums differ from those of a file.
    ///
    /// One that a side lacks decides nothing.
    #[must_use]
    pub fn may_have_content_of(&self, row: &FileRow) -> bool {
        let has_same_sha256 = self
            .sha256
            .zip(row.sha256)
            .is_none_or(|(own, other)| own == other);
        let has_same_crc32 = self
            .crc32
            .is_none_or(|crc32| !row.has_crc32() || crc32 == row.crc32);
        self.size == row.size && has_same_sha256 && has_same_crc32
    }

    /// Returns true for a copy that has the metadata of its original, but not its content.
    #[must_use]
    pub fn is_unfinished_copy(&self) -> bool {
        self.size == 0 && self.crc32.is_some_and(|crc32| crc32 != 0)
    }

    /// Returns true if a file was replaced, and was first written at the same time as that of the object.
    ///
    /// The time alone does not tell: all files of one request have the same.
    #[must_use]
    pub fn may_be_earlier_version_of(&self, row: &FileRow) -> bool {
        row.updated_at.is_some() && self.created_at == Some(row.created_at)
    }

    /// Returns true if an object without metadata has the modification time of a file.
    #[must_use]
    pub fn has_mtime_of(&self, row: &FileRow) -> bool {
        self.modified_ms.abs_diff(row.mtime) < MTIME_PRECISION_MS
    }

    /// Works like [`ObjectInfo::has_mtime_of`], without a tolerance for targets that round times up.
    #[must_use]
    pub fn has_exact_mtime_of(&self, row: &FileRow) -> bool {
        let (from_ms, to_ms) = self.modification_period();
        (from_ms..=to_ms).contains(&row.mtime)
    }

    /// Returns the first and the last millisecond that the modification time may mean.
    ///
    /// Most targets keep seconds.
    #[must_use]
    pub fn modification_period(&self) -> (i64, i64) {
        let rest = if self.modified_ms % 1000 == 0 { 999 } else { 0 };
        (self.modified_ms, self.modified_ms.saturating_add(rest))
    }
}

/// Reply to a HEAD request, with all that a conditional request or a copy needs.
#[derive(Debug)]
pub(crate) struct SeenObject {
    pub info: ObjectInfo,
    pub meta: ObjectMeta,
    attributes: Attributes,
}

impl SeenObject {
    /// Works like [`ObjectInfo::read`], but never takes a missing bucket for a missing object.
    pub(crate) async fn read(target: &OpenTarget, location: &Path) -> Result<Option<Self>, TargetError> {
        let seen = Self::head(target, location).await?;
        if seen.is_none() {
            target.check_present().await?;
        }
        Ok(seen)
    }

    async fn head(target: &OpenTarget, location: &Path) -> Result<Option<Self>, TargetError> {
        let head = GetOptions::new().with_head(true);
        let found = match target.store.get_opts(location, head).await {
            Ok(found) => found,
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let value = |name: &'static str| found.attributes.get(&Attribute::Metadata(name.into()));
        let info = ObjectInfo {
            version: value(VERSION).and_then(|text| text.parse().ok()),
            owner: value(OWNER).map(|text| ObjectOwner::parse(text)),
            copied_ms: value(COPIED).and_then(|text| text.parse().ok()),
            crc32: value(CRC32).and_then(|text| u32::from_str_radix(text, 16).ok()),
            sha256: value(SHA256).and_then(|text| parse_sha256(text)),
            created_at: value(CREATED).and_then(|text| text.parse().ok()),
            updated_at: value(UPDATED).and_then(|text| text.parse().ok()),
            mtime: value(MTIME_ATTRIBUTE).and_then(|text| text.parse().ok()),
            modified_ms: found.meta.last_modified.timestamp_millis(),
            size: found.meta.size,
            etag: plain_etag(found.meta.e_tag.as_deref().unwrap_or_default()).to_owned(),
        };
        Ok(Some(Self {
            info,
            meta: found.meta,
            attributes: found.attributes,
        }))
    }

    /// Returns true if this bucket mirror has written the object under its present key.
    pub(crate) fn is_written_by(&self, owner: ObjectOwner) -> bool {
        let (name, value) = key_mark(self.meta.location.as_ref());
        self.info.owner == Some(owner) && self.attributes.get(&name) == Some(&value)
    }

    /// Returns the metadata of a copy: that of other programs, and `own` in place of that of filegrid.
    pub(crate) fn attributes_with(&self, mut own: Attributes) -> Attributes {
        let replaces = !own.is_empty();
        for (name, value) in &self.attributes {
            let is_own = matches!(name, Attribute::Metadata(name) if name.starts_with("filegrid-"));
            let is_foreign_type = *name == Attribute::ContentType && self.info.owner.is_none();
            if is_foreign_type || (own.get(name).is_none() && !(is_own && replaces)) {
                own.insert(name.clone(), value.clone());
            }
        }
        own
    }
}

/// Returns the metadata by which a bucket mirror recognizes the result of its own request.
pub(crate) fn key_mark(key: &str) -> (Attribute, AttributeValue) {
    (
        Attribute::Metadata(KEY.into()),
        format!("{:08x}", crc32fast::hash(key.as_bytes())).into(),
    )
}

/// Returns an entity tag without quotes, which some responses of a store have and others do not.
pub fn plain_etag(etag: &str) -> &str {
    etag.trim_matches('"')
}

/// Parses a SHA-256 in hexadecimal.
fn parse_sha256(text: &str) -> Option<[u8; 32]> {
    let mut sha256 = [0; 32];
    if text.len() != 64 {
        return None;
    }
    for (byte, at) in sha256.iter_mut().zip((0_usize..).step_by(2)) {
        *byte = u8::from_str_radix(text.get(at..at + 2)?, 16).ok()?;
    }
    Some(sha256)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owners_read_back() {
        for mirror in [None, Some(Uuid::from_u128(2))] {
            let association = AssociationId::from_u128(1);
            let owner = ObjectOwner { association, mirror };
            assert_eq!(ObjectOwner::parse(&owner.to_string()), owner);
        }
        assert!(ObjectOwner::parse("other").association.is_nil());
    }

    #[test]
    fn checksums_are_parsed() {
        assert_eq!(parse_sha256(&"0a".repeat(32)), Some([10; 32]));
        for text in ["", "0a", &"0g".repeat(32), &"é".repeat(32)] {
            assert_eq!(parse_sha256(text), None, "{text}");
        }
    }
}
