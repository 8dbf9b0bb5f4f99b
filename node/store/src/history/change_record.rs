//! Records of changes.
//!
//! # Layout
//!
//! The fields of the kind in a [`Record`]: reference, ID of the change, index, count, size; the version, as its zigzag
//! difference from the time in microseconds plus 1, or 0 without one; CRC32, SHA-256 and ID of the directory, each
//! after its length, which is 0 if it is absent.

use std::net::IpAddr;

use filegrid_base::history::{EventClient, Record, RecordFields, put_bytes, put_number};
use filegrid_tree::EventKind;
use serde::Deserialize;

use crate::StoredEvent;

/// Fields that only changes have.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ChangeFields<'a> {
    pub reference: &'a str,
    pub change: &'a str,
    pub index: u32,
    pub count: u32,
    pub size: u64,
    pub version: u64,
    pub crc32: Option<u32>,
    pub sha256: Option<[u8; 32]>,
    pub directory: Option<[u8; 16]>,
}

/// Returns the number near which the versions of a time lie.
fn version_base(time_ms: i64) -> u64 {
    time_ms.cast_unsigned().wrapping_mul(1000)
}

impl ChangeFields<'_> {
    /// Appends the record of a change.
    pub(crate) fn encode(&self, record: &Record<'_>, out: &mut Vec<u8>) {
        record.encode(out, |out| {
            put_bytes(out, self.reference.as_bytes());
            put_bytes(out, self.change.as_bytes());
            let difference = self
                .version
                .wrapping_sub(version_base(record.time_ms))
                .cast_signed();
            let zigzag = ((difference << 1) ^ (difference >> 63)).cast_unsigned();
            let version = if self.version == 0 {
                0
            } else {
                zigzag.wrapping_add(1)
            };
            for number in [self.index.into(), self.count.into(), self.size, version] {
                put_number(out, number);
            }
            put_optional(out, self.crc32.map(u32::to_le_bytes));
            put_optional(out, self.sha256);
            put_optional(out, self.directory);
        });
    }
}

fn put_optional<const N: usize>(out: &mut Vec<u8>, field: Option<[u8; N]>) {
    put_bytes(out, field.as_ref().map_or(&[], |bytes| bytes.as_slice()));
}

impl StoredEvent {
    /// Returns the size of the file in the record of a change, without decoding the rest.
    #[must_use]
    pub fn size_in(record: &Record<'_>) -> Option<u64> {
        let mut fields = RecordFields(record.rest);
        let _ = (
            fields.bytes()?,
            fields.bytes()?,
            fields.number()?,
            fields.number()?,
        );
        fields.number()
    }

    /// Returns the change with a sequence; `None` if the record is an activity, or invalid.
    #[must_use]
    pub fn of(sequence: u64, record: &Record<'_>) -> Option<Self> {
        let (kind, mut fields) = (EventKind::from_number(record.kind)?, RecordFields(record.rest));
        let (reference, change) = (fields.text()?, fields.text()?);
        let (index, count, size) = (fields.number()?, fields.number()?, fields.number()?);
        let version = fields.number()?.checked_sub(1).map_or(0, |zigzag| {
            version_base(record.time_ms).wrapping_add((zigzag >> 1) ^ (zigzag & 1).wrapping_neg())
        });
        let (crc32, sha256, directory) = (fields.bytes()?, fields.bytes()?, fields.bytes()?);
        Some(Self {
            sequence,
            kind,
            path: record.path.to_owned(),
            from: (!record.from.is_empty()).then(|| record.from.to_owned()),
            directory: directory.try_into().ok(),
            version,
            size,
            crc32: crc32.try_into().ok().map(u32::from_le_bytes),
            sha256: sha256.try_into().ok().map(Self::checksum_text),
            time_ms: record.time_ms,
            change: change.to_owned(),
            index: index.try_into().ok()?,
            count: count.try_into().ok()?,
            protocol: record.client.protocol.to_owned(),
            actor: record.client.actor.to_owned(),
            name: record.client.name.to_owned(),
            address: record.client.address,
            request_id: record.client.request_id,
            reference: reference.to_owned(),
        })
    }
}

/// Change as the versions up to 0.2.0 have stored it.
#[derive(Default, Deserialize)]
#[serde(default)]
struct JsonChange {
    kind: u8,
    path: String,
    from: Option<String>,
    directory: Option<[u8; 16]>,
    version: u64,
    size: u64,
    crc32: Option<u32>,
    sha256: Option<String>,
    change: String,
    index: u32,
    count: u32,
    protocol: String,
    actor: String,
    name: String,
    address: Option<IpAddr>,
    request_id: u64,
    reference: String,
}

/// Converts a change of an earlier version to a record; `None` if it is invalid.
pub(super) fn from_json(json: &[u8], time_ms: i64) -> Option<Vec<u8>> {
    let old: JsonChange = serde_json::from_slice(json).ok()?;
    let record = Record {
        kind: old.kind,
        client: EventClient {
            protocol: &old.protocol,
            actor: &old.actor,
            name: &old.name,
            address: old.address,
            request_id: old.request_id,
        },
        path: &old.path,
        from: old.from.as_deref().unwrap_or_default(),
        time_ms,
        rest: &[],
    };
    let fields = ChangeFields {
        reference: &old.reference,
        change: &old.change,
        index: old.index,
        count: old.count,
        size: old.size,
        version: old.version,
        crc32: old.crc32,
        sha256: old
            .sha256
            .and_then(|text| hex::decode(text).ok()?.try_into().ok()),
        directory: old.directory,
    };
    let mut out = Vec::new();
    fields.encode(&record, &mut out);
    Some(out)
}
