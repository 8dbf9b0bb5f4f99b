//! File attributes (draft-ietf-secsh-filexfer-02 §5).
//!
//! Clients that may write see the modes 0644 and 0755, because some refuse to write to files that look read-only.

use filegrid_files::list_format::Attrs;

use super::field_reader::{FieldReader, TruncatedPacket, put_u32, put_u64};

const SIZE: u32 = 1;
const OWNER: u32 = 2;
const PERMISSIONS: u32 = 4;
const TIMES: u32 = 8;
const EXTENDED: u32 = 0x8000_0000;
const KNOWN: u32 = SIZE | OWNER | PERMISSIONS | TIMES | EXTENDED;

/// User ID and group ID of every file: files have no owners here.
pub(crate) const OWNER_ID: u32 = 1000;

/// Attributes that a client wants to set. Modes and owners are ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AttrChanges {
    /// Length in bytes.
    pub size: Option<u64>,
    /// Modification time in Unix seconds.
    pub mtime: Option<u32>,
}

impl AttrChanges {
    /// Reads attributes from a packet.
    ///
    /// # Errors
    ///
    /// The packet is too short, or has a flag that version 3 does not define, so that the length is unknown.
    pub fn read(fields: &mut FieldReader<'_>) -> Result<Self, TruncatedPacket> {
        let flags = fields.u32()?;
        if flags & !KNOWN != 0 {
            return Err(TruncatedPacket);
        }
        let mut changes = Self::default();
        if flags & SIZE != 0 {
            changes.size = Some(fields.u64()?);
        }
        if flags & OWNER != 0 {
            fields.u64()?;
        }
        if flags & PERMISSIONS != 0 {
            fields.u32()?;
        }
        if flags & TIMES != 0 {
            fields.u32()?;
            changes.mtime = Some(fields.u32()?);
        }
        if flags & EXTENDED != 0 {
            for _ in 0..fields.u32()? {
                fields.string()?;
                fields.string()?;
            }
        }
        Ok(changes)
    }

    /// Returns the modification time in Unix milliseconds.
    #[must_use]
    pub fn mtime_ms(&self) -> Option<i64> {
        self.mtime.map(|seconds| i64::from(seconds) * 1000)
    }
}

/// Appends size, owner, permissions and times to a packet.
pub(super) fn put_attrs(out: &mut Vec<u8>, attrs: &Attrs, writable: bool) {
    put_u32(out, SIZE | OWNER | PERMISSIONS | TIMES);
    put_u64(out, attrs.size);
    put_u32(out, OWNER_ID);
    put_u32(out, OWNER_ID);
    let mode = match (attrs.directory, writable) {
        (true, true) => 0o040_755,
        (true, false) => 0o040_555,
        (false, true) => 0o100_644,
        (false, false) => 0o100_444,
    };
    put_u32(out, mode);
    let seconds = u32::try_from(attrs.modified.div_euclid(1000).clamp(0, i64::from(u32::MAX)));
    let seconds = seconds.unwrap_or(0);
    put_u32(out, seconds);
    put_u32(out, seconds);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn what_is_told_is_read() {
        for directory in [true, false] {
            let attrs = Attrs {
                directory,
                size: 1 << 40,
                modified: 1_700_000_000_999,
                created: 0,
            };
            let mut out = Vec::new();
            put_attrs(&mut out, &attrs, true);
            let mut fields = FieldReader::new(&out);
            let read = AttrChanges::read(&mut fields).unwrap();
            assert_eq!(read.size, Some(1 << 40));
            assert_eq!(read.mtime_ms(), Some(1_700_000_000_000));
            assert!(fields.is_empty());
        }
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..60)) {
            let _ = AttrChanges::read(&mut FieldReader::new(&bytes));
        }
    }
}
