//! Keeps a catch-up from replacing intact bytes by damaged ones of the primary. Everything here blocks.
//!
//! The rows of the primary decide what is intact: those of the learner may lack its last files.
//!
//! The learner verifies its own bytes against the new rows, and keeps those that match, inside the copied file. It also
//! keeps the files that rows refer to and the primary lacks. A block that the primary's disk cannot read is copied as
//! zeros, which the checksums mark: all other files get their copy.

use std::io;
use std::path::Path;

use filegrid_base::limits::BLOCK_BYTES;
use filegrid_store::limits::BATCH_TARGET_BYTES;
use filegrid_store::{Fingerprint, Fingerprints, InlineRecord, blob_named, extents_of};
use filegrid_tree::{Extent, View};

use crate::file_ops::{Files, read_past_bad_blocks, sync_parent};
use crate::frame::is_zeros;
use crate::limits::CHUNK_BYTES;
use crate::system::fs::{self, File};

/// Returns true if a file is a large blob with a fingerprint, and is whole and durable.
pub(crate) fn is_intact_blob(view: &dyn View, directory: &Path, name: &str, wanted: Fingerprint) -> bool {
    let Some(extents) = blob_named(name).and_then(|blob| extents_of(view, blob)) else {
        return false;
    };
    let fingerprints = Fingerprints::new(view, &Files, directory);
    fingerprints.is_ok_and(|all| all.of(name) == Some(wanted))
        && verify_and_sync(&directory.join(name), &extents).unwrap_or(false)
}

/// Returns false unless the extents match, and leave out no bytes that another file might use.
fn verify_and_sync(path: &Path, extents: &[Extent]) -> io::Result<bool> {
    let (file, mut end) = (File::open_to_write(path)?, 0);
    for extent in extents {
        if extent.offset != end || !has_extent(path, extent) {
            return Ok(false);
        }
        end += extent.length;
    }
    file.sync()?;
    sync_parent(path)?;
    Ok(file.size()? <= end.next_multiple_of(BLOCK_BYTES as u64))
}

/// Passes the bytes of an extent to a function, in chunks with their offsets.
fn read_extent(
    path: &Path,
    extent: &Extent,
    mut take: impl FnMut(u64, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let (file, end, mut buffer) = (File::open(path)?, extent.offset + extent.length, Vec::new());
    for offset in (extent.offset..end).step_by(CHUNK_BYTES) {
        let length = usize::try_from(end - offset).map_or(CHUNK_BYTES, |rest| rest.min(CHUNK_BYTES));
        buffer.resize(length, 0);
        let read = file.read_at(&mut buffer, offset)?;
        take(offset, buffer.get(..read).unwrap_or_default())?;
    }
    Ok(())
}

pub(crate) fn has_extent(path: &Path, extent: &Extent) -> bool {
    let mut sum = crc32fast::Hasher::new();
    let read = read_extent(path, extent, |_, bytes| {
        sum.update(bytes);
        Ok(())
    });
    read.is_ok() && sum.finalize() == extent.crc32
}

/// Copies each extent that only the old file of a large blob has intact to the staged one, durably.
pub(crate) fn rescue_extents(view: &dyn View, old: &Path, staged: &Path) -> io::Result<()> {
    let blob = old.file_name().and_then(|name| blob_named(name.to_str()?));
    for extent in blob.and_then(|blob| extents_of(view, blob)).unwrap_or_default() {
        if !has_extent(staged, &extent) && has_extent(old, &extent) {
            read_extent(old, &extent, |offset, bytes| {
                fs::write(staged, offset, bytes, true)
            })?;
        }
    }
    Ok(())
}

/// Copies each record that only an old segment has intact to the staged one.
///
/// Returns true if there is such a record.
///
/// `staged` is `None` if the primary lacks the segment.
pub(crate) fn rescue_records(view: &dyn View, old: &Path, staged: Option<&Path>) -> io::Result<bool> {
    let Ok((size, old)) = File::open(old).and_then(|file| Ok((file.size()?, file))) else {
        return Ok(false);
    };
    let (new, mut is_needed) = (staged.map(File::open).transpose()?, false);
    for start in (0..size).step_by(CHUNK_BYTES) {
        // The window has the end of each record that begins in its chunk.
        let length = usize::try_from(size - start)
            .unwrap_or(usize::MAX)
            .min(CHUNK_BYTES + BATCH_TARGET_BYTES);
        let Ok((old_bytes, _)) = read_past_bad_blocks(&old, start, length) else {
            continue;
        };
        let mut new_bytes = vec![0; length];
        new.iter()
            .try_for_each(|file| file.read_at(&mut new_bytes, start).map(drop))?;
        let blocks = old_bytes.chunks(BLOCK_BYTES).zip(new_bytes.chunks(BLOCK_BYTES));
        let equal_bytes = BLOCK_BYTES * blocks.take_while(|(old, new)| old == new).count();
        if equal_bytes >= length || is_zeros(&old_bytes) {
            continue;
        }
        for at in (0..length.min(CHUNK_BYTES)).step_by(8) {
            let end = old_bytes
                .get(at..)
                .and_then(InlineRecord::length_at)
                .map(|length| at + length);
            let Some(bytes) = end
                .filter(|end| *end > equal_bytes)
                .and_then(|end| old_bytes.get(at..end))
            else {
                continue;
            };
            let offset = start + at as u64;
            if InlineRecord::of(view, bytes, offset).is_some()
                && new_bytes.get(at..at + bytes.len()) != Some(bytes)
            {
                is_needed = true;
                staged.map_or(Ok(()), |staged| fs::write(staged, offset, bytes, true))?;
            }
        }
    }
    Ok(is_needed)
}
