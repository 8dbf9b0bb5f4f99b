//! Finds the chunks in which the files of two replicas differ, so that a catch-up sends only those.
//!
//! # Layout
//!
//! The reply to [`Request::Sums`] has the size of the file (8), 1 if it is staged or else 0 (1), and the fingerprint of
//! each chunk in a window (16 each). It is empty if the learner lacks the file, or cannot read it.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes};
use filegrid_store::{Fingerprint, fingerprint_of};

use crate::connection::LinkRef;
use crate::file_ops::sync_parent;
use crate::frame::{Request, is_zeros};
use crate::limits::{CHUNK_BYTES, SUMMED_CHUNK_BYTES, SUMMED_WINDOW_BYTES};
use crate::staging::Staging;
use crate::system::blocking;
use crate::system::fs::File;

/// Returns the fingerprints of the chunks in the window at an offset. Blocks.
///
/// A chunk that cannot be read has `None`.
fn sums_of(file: &File, offset: u64, size: u64) -> Vec<Option<Fingerprint>> {
    let (mut sums, mut buffer) = (Vec::new(), Vec::new());
    let end = size.min(offset.saturating_add(SUMMED_WINDOW_BYTES));
    for at in (offset..end).step_by(CHUNK_BYTES) {
        buffer.resize(
            usize::try_from(end - at).map_or(CHUNK_BYTES, |rest| rest.min(CHUNK_BYTES)),
            0,
        );
        let is_read = file
            .read_at(&mut buffer, at)
            .is_ok_and(|read| read == buffer.len());
        // Most of a new segment is zeros.
        let sum = |chunk: &[u8]| match chunk.len() == SUMMED_CHUNK_BYTES && is_zeros(chunk) {
            true => Fingerprint::default(),
            false => fingerprint_of(chunk),
        };
        sums.extend(
            buffer
                .chunks(SUMMED_CHUNK_BYTES)
                .map(|chunk| is_read.then(|| sum(chunk))),
        );
    }
    sums
}

/// Executes [`Request::Sums`]. Blocks.
pub(crate) fn reply(staging: &Staging, path: &Path, offset: u64) -> io::Result<Vec<u8>> {
    let Some((base, is_staged)) = staging.claim_base(path)? else {
        return Ok(Vec::new());
    };
    let read = || {
        let readable = File::open(&base).ok()?;
        let size = readable.size().ok()?;
        if offset == 0 {
            // An equal file stays as it is, so the writes of a killed process must have ended, and be durable.
            let file = File::open_to_write(&base).ok()?;
            let _ = file.allocate(0, size);
            file.sync().and_then(|()| sync_parent(&base)).ok()?;
        }
        let mut reply = size.to_le_bytes().to_vec();
        reply.put_u8(is_staged.into());
        for sum in sums_of(&readable, offset, size) {
            reply.put_slice(&sum?);
        }
        Some(reply)
    };
    Ok(read().unwrap_or_default())
}

/// Result of the comparison of a file.
pub(crate) enum Difference {
    /// The learner's own file is equal, and durable.
    None,
    /// It has a file that differs only in its size and in these ranges.
    In(Vec<Range<u64>>),
    /// It has no bytes of use.
    All,
}

/// Compares the first `size` bytes of a file with the learner's.
pub(crate) async fn compare(
    link: &LinkRef,
    path: &Path,
    file: &Arc<File>,
    size: u64,
) -> io::Result<Difference> {
    let (mut ranges, mut offset) = (Vec::<Range<u64>>::new(), 0);
    loop {
        let path = path.to_owned();
        let reply = link.call(&Request::Sums { path, offset }, Bytes::new()).await?;
        let mut reply = reply.as_ref();
        let (Ok(their_size), Ok(is_staged)) = (reply.try_get_u64_le(), reply.try_get_u8()) else {
            return Ok(Difference::All);
        };
        let (file, mut theirs) = (Arc::clone(file), reply.chunks(size_of::<Fingerprint>()));
        for own in blocking(move || Ok(sums_of(&file, offset, size))).await? {
            let end = size.min(offset + SUMMED_CHUNK_BYTES as u64);
            if theirs.next().zip(own).is_none_or(|(theirs, own)| theirs != own) {
                match ranges.last_mut().filter(|last| last.end == offset) {
                    Some(last) => last.end = end,
                    None => ranges.push(offset..end),
                }
            }
            offset = end;
        }
        if offset >= size {
            return Ok(match ranges.as_slice() {
                [] if their_size == size && is_staged == 0 => Difference::None,
                [all] if *all == (0..size) => Difference::All,
                _ => Difference::In(ranges),
            });
        }
    }
}
