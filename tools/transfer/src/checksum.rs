//! Checksums of local files.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use aws_lc_rs::digest::{Context, Digest, SHA256, digest};

/// Bytes that are read or written at a time.
pub(crate) const BUFFER_BYTES: usize = 256 << 10;

/// Returns the length of the next piece of a range.
pub(crate) fn piece_bytes(range: &Range<u64>, max_bytes: usize) -> usize {
    usize::try_from(range.end - range.start).map_or(max_bytes, |rest| rest.min(max_bytes))
}

fn read_pieces(file: &File, mut range: Range<u64>, mut add: impl FnMut(&[u8])) -> io::Result<()> {
    let mut buffer = Vec::new();
    while !range.is_empty() {
        buffer.resize(piece_bytes(&range, BUFFER_BYTES), 0);
        file.read_exact_at(&mut buffer, range.start)?;
        add(&buffer);
        range.start += buffer.len() as u64;
    }
    Ok(())
}

pub(crate) fn sha256_of(file: &File, range: Range<u64>) -> io::Result<Digest> {
    let mut context = Context::new(&SHA256);
    read_pieces(file, range, |piece| context.update(piece))?;
    Ok(context.finish())
}

pub(crate) fn crc32_of(file: &File, size: u64) -> io::Result<u32> {
    let mut hasher = crc32fast::Hasher::new();
    read_pieces(file, 0..size, |piece| hasher.update(piece))?;
    Ok(hasher.finalize())
}

/// Returns 32 hexadecimal digits that stand for a text in the name of a file.
pub(crate) fn short_name(text: &[u8]) -> String {
    let mut name = hex::encode(digest(&SHA256, text));
    name.truncate(32);
    name
}
