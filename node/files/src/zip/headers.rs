//! Headers of a ZIP archive (APPNOTE 4.3). Only values that need it get a ZIP64 field.

use filegrid_common::calendar::dos_time;

use super::ArchiveEntry;

/// Value of a 32-bit field whose real value is in the ZIP64 field.
const IN_ZIP64: u32 = u32::MAX;
/// Number of entries from which the end record needs ZIP64.
const ENTRIES_ZIP64: u64 = 65_535;
/// General-purpose flag for UTF-8 names.
const UTF8: u16 = 1 << 11;
/// Attributes of a file with mode 0644.
const REGULAR_FILE: u32 = 0o100_644 << 16;
/// Attributes of a directory with mode 0755, for Unix and for DOS.
const DIRECTORY: u32 = 0o040_755 << 16 | 1 << 4;
const LOCAL_BYTES: u64 = 30;
const CENTRAL_BYTES: u64 = 46;
/// Length of the extended timestamp: header, flags and modification time.
const TIME_BYTES: u64 = 9;

fn is_long(value: u64) -> bool {
    value >= u64::from(IN_ZIP64)
}

fn short(value: u64) -> u32 {
    u32::try_from(value).unwrap_or(IN_ZIP64)
}

/// Returns the length of [`local`].
pub(super) fn local_length(entry: &ArchiveEntry) -> u64 {
    LOCAL_BYTES + entry.name.len() as u64 + extra_length(entry, 0)
}

/// Returns the length of [`central`].
pub(super) fn central_length(entry: &ArchiveEntry, offset: u64) -> u64 {
    CENTRAL_BYTES + entry.name.len() as u64 + extra_length(entry, offset)
}

/// Returns the values that need the ZIP64 field. A local header has no offset, which counts as 0.
fn zip64_values(entry: &ArchiveEntry, offset: u64) -> impl Iterator<Item = u64> {
    [entry.size, entry.size, offset]
        .into_iter()
        .filter(|value| is_long(*value))
}

/// Returns the length of the extra fields of a header.
fn extra_length(entry: &ArchiveEntry, offset: u64) -> u64 {
    match zip64_values(entry, offset).count() as u64 {
        0 => TIME_BYTES,
        values => TIME_BYTES + 4 + 8 * values,
    }
}

/// Returns the local header, which precedes the content of a file.
pub(super) fn local(entry: &ArchiveEntry) -> Vec<u8> {
    let mut out = Vec::with_capacity(64 + entry.name.len());
    out.extend_from_slice(b"PK\x03\x04");
    common(&mut out, entry, 0);
    name_and_extra(&mut out, entry, 0);
    out
}

/// Returns the header of a file in the central directory.
pub(super) fn central(entry: &ArchiveEntry, offset: u64) -> Vec<u8> {
    let mut out = Vec::with_capacity(96 + entry.name.len());
    out.extend_from_slice(b"PK\x01\x02");
    // Made by Unix, so that extractors apply the permissions below.
    put16(&mut out, 3 << 8 | 45);
    common(&mut out, entry, offset);
    // Comment, disk, internal attributes: none.
    out.extend_from_slice(&[0; 6]);
    let attributes = if entry.name.ends_with('/') {
        DIRECTORY
    } else {
        REGULAR_FILE
    };
    out.extend_from_slice(&attributes.to_le_bytes());
    out.extend_from_slice(&short(offset).to_le_bytes());
    name_and_extra(&mut out, entry, offset);
    out
}

/// Returns the records behind the central directory, which spans `start..end`.
pub(super) fn end(entries: u64, start: u64, end: u64) -> Vec<u8> {
    let mut out = Vec::with_capacity(98);
    if entries >= ENTRIES_ZIP64 || is_long(start) || is_long(end - start) {
        out.extend_from_slice(b"PK\x06\x06");
        out.extend_from_slice(&44_u64.to_le_bytes());
        put16(&mut out, 3 << 8 | 45);
        put16(&mut out, 45);
        out.extend_from_slice(&[0; 8]);
        for value in [entries, entries, end - start, start] {
            out.extend_from_slice(&value.to_le_bytes());
        }
        out.extend_from_slice(b"PK\x06\x07");
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&end.to_le_bytes());
        out.extend_from_slice(&1_u32.to_le_bytes());
    }
    out.extend_from_slice(b"PK\x05\x06");
    out.extend_from_slice(&[0; 4]);
    put16(&mut out, entries);
    put16(&mut out, entries);
    out.extend_from_slice(&short(end - start).to_le_bytes());
    out.extend_from_slice(&short(start).to_le_bytes());
    put16(&mut out, 0);
    out
}

/// Appends the fields that both headers share: version, flags, method, time, CRC32, sizes and lengths.
fn common(out: &mut Vec<u8>, entry: &ArchiveEntry, offset: u64) {
    let extra_bytes = extra_length(entry, offset);
    put16(out, if extra_bytes > TIME_BYTES { 45 } else { 20 });
    out.extend_from_slice(&UTF8.to_le_bytes());
    put16(out, 0);
    let (time, date) = dos_time(entry.mtime_ms);
    out.extend_from_slice(&time.to_le_bytes());
    out.extend_from_slice(&date.to_le_bytes());
    out.extend_from_slice(&entry.crc32.to_le_bytes());
    out.extend_from_slice(&short(entry.size).to_le_bytes());
    out.extend_from_slice(&short(entry.size).to_le_bytes());
    put16(out, entry.name.len() as u64);
    put16(out, extra_bytes);
}

/// Appends the name, the extended timestamp, and the ZIP64 field if a value needs it.
fn name_and_extra(out: &mut Vec<u8>, entry: &ArchiveEntry, offset: u64) {
    out.extend_from_slice(entry.name.as_bytes());
    // The timestamp is in UTC: the DOS time has no time zone.
    out.extend_from_slice(b"UT");
    put16(out, 5);
    out.push(1);
    let seconds = entry
        .mtime_ms
        .div_euclid(1000)
        .clamp(i64::from(i32::MIN), i64::from(i32::MAX));
    out.extend_from_slice(&i32::try_from(seconds).unwrap_or(0).to_le_bytes());
    let values = zip64_values(entry, offset).count() as u64;
    if values > 0 {
        put16(out, 1);
        put16(out, 8 * values);
        out.extend(zip64_values(entry, offset).flat_map(u64::to_le_bytes));
    }
}

/// Appends a 16-bit value; a larger one is in the ZIP64 record.
fn put16(out: &mut Vec<u8>, value: u64) {
    out.extend_from_slice(&u16::try_from(value).unwrap_or(u16::MAX).to_le_bytes());
}
