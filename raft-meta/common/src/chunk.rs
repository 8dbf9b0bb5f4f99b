//! Encodes and decodes rows of a snapshot. Pure.
//!
//! # Layout
//!
//! Little endian: number of rows (4), each: length (4), key, length (4), value.

use bytes::{Buf, BufMut, Bytes};

/// Rows of a snapshot, in the order of their keys.
pub type Chunk = Vec<(Vec<u8>, Vec<u8>)>;

/// Returns the encoded length of rows.
#[must_use]
pub fn length_of(rows: &Chunk) -> usize {
    let rows = rows.iter();
    4 + rows
        .map(|(key, value)| key.len() + value.len() + 8)
        .sum::<usize>()
}

/// Encodes rows.
pub fn put(to: &mut impl BufMut, rows: &Chunk) {
    to.put_u32_le(u32::try_from(rows.len()).unwrap_or(u32::MAX));
    for (key, value) in rows {
        for part in [key, value] {
            to.put_u32_le(u32::try_from(part.len()).unwrap_or(u32::MAX));
            to.put_slice(part);
        }
    }
}

/// Decodes rows and leaves the bytes after them. Returns `None` if the bytes are malformed.
#[must_use]
pub fn get(from: &mut Bytes) -> Option<Chunk> {
    let count = from.try_get_u32_le().ok()? as usize;
    // A row takes at least eight bytes. Without this check, a wrong count could reserve any amount of memory.
    if count > from.len() / 8 {
        return None;
    }
    let mut rows = Vec::with_capacity(count);
    for _ in 0..count {
        rows.push((get_part(from)?, get_part(from)?));
    }
    Some(rows)
}

fn get_part(from: &mut Bytes) -> Option<Vec<u8>> {
    let length = from.try_get_u32_le().ok()? as usize;
    (length <= from.len()).then(|| from.split_to(length).to_vec())
}
