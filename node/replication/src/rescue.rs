//! Keeps a catch-up from replacing intact bytes by damaged ones of the primary. Everything here blocks.
//!
//! The rows of the primary decide what is intact: those of the learner may lack its last files.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use filegrid_base::limits::BLOCK_BYTES;
use filegrid_store::{
    Fingerprint, Fingerprints, StoredBlob, blob_named, blobs_after, extents_of, generation_of,
};
use filegrid_tree::{Extent, Id, View};

use crate::file_ops::{Files, sync_parent};
use crate::limits::{CHUNK_BYTES, SCRUB_STEP_COUNT};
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

fn has_extent(path: &Path, extent: &Extent) -> bool {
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

/// Segment of the old state that the switch would replace or remove.
pub(crate) struct OldSegment {
    pub path: PathBuf,
    /// File that replaces it; `None` if the primary lacks the segment.
    pub staged: Option<PathBuf>,
}

/// Copies each record that only an old segment has intact to the staged one.
///
/// Returns the segments without a staged one that have such a record.
pub(crate) fn rescue_records<'s>(
    view: &dyn View,
    segments: &'s [OldSegment],
) -> io::Result<BTreeSet<&'s Path>> {
    let (mut by_name, mut needed) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
    for segment in segments {
        let name = segment.path.file_name().unwrap_or_default().to_string_lossy();
        if fs::exists(&segment.path).unwrap_or(false) {
            let generations =
                [Some(&segment.path), segment.staged.as_ref()].map(|path| generation_of(&Files, path?));
            by_name
                .entry(name.into_owned())
                .or_default()
                .push((segment, generations));
        }
    }
    let mut next = (!by_name.is_empty()).then_some(Id([0; 16]));
    while let Some(after) = next {
        let blobs;
        (blobs, next) = blobs_after(view, after, SCRUB_STEP_COUNT).map_err(io::Error::other)?;
        for blob in blobs {
            let StoredBlob::Inline(record) = blob else {
                continue;
            };
            for (OldSegment { path, staged }, generations) in
                by_name.get(&record.segment()).into_iter().flatten()
            {
                // All logs use the same names. One first batch may be damaged or outdated, so both must disagree.
                if generations
                    .iter()
                    .all(|one| one.is_some_and(|one| one != record.generation()))
                {
                    continue;
                }
                if staged
                    .as_ref()
                    .is_none_or(|staged| record.read(&Files, staged).is_err())
                    && let Ok(bytes) = record.read(&Files, path)
                {
                    match staged {
                        Some(staged) => fs::write(staged, record.offset(), &bytes, true)?,
                        None => drop(needed.insert(path.as_path())),
                    }
                }
            }
        }
    }
    Ok(needed)
}
