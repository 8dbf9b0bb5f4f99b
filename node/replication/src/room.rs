//! Decides if the disk of a learner has room for its catch-up. Everything here blocks.
//!
//! The bins of the node's own associations give way shortly above the low-water mark. A catch-up that cannot fit would
//! empty them, attempt after attempt, so it copies no file at all.

use std::io;
use std::path::Path;
use std::sync::OnceLock;

use filegrid_store::limits::short_space_bytes;
use filegrid_store::{StoredBlob, blobs_after, extents_of, large_blob_path};
use filegrid_tree::{Id, View};

use crate::file_ops::list;
use crate::limits::SCRUB_STEP_COUNT;
use crate::staging::Staging;
use crate::system::fs;

/// Space for one catch-up.
pub(crate) struct Room {
    low_water_bytes: u64,
    /// Bytes in the bins of the node when the catch-up began.
    bin_bytes: u64,
    /// True if the catch-up fits, once its first file has arrived.
    fits: OnceLock<bool>,
}

impl Room {
    pub(crate) fn new(low_water_bytes: u64, bin_bytes: u64) -> Self {
        Self {
            low_water_bytes,
            bin_bytes,
            fits: OnceLock::new(),
        }
    }

    /// Checks that the replica in `root` may stage a file of `size` bytes.
    ///
    /// A first copy never costs a bin. A replica that returns counts more than the bins do.
    pub(crate) fn check(&self, staging: &Staging, root: &Path, size: u64) -> io::Result<()> {
        let (kept_bytes, bin_bytes) = if fs::exists(&root.join("state"))? {
            (self.low_water_bytes, self.bin_bytes)
        } else {
            (short_space_bytes(self.low_water_bytes), 0)
        };
        let room = fs::free_bytes(root)?
            .checked_sub(kept_bytes)
            .filter(|room| *room >= size);
        // Rows that cannot be read end the catch-up with an error of their own.
        let fits = |room: u64| {
            missing_bytes(staging, root)
                .ok()
                .is_none_or(|(bytes, largest_bytes)| {
                    // The bins return only a part of the mark at a time, and a blob needs its space at once.
                    let can_use_bins =
                        largest_bytes <= self.low_water_bytes / filegrid_store::limits::BIN_RESERVE_PART;
                    // An earlier attempt has staged a part of these bytes.
                    let room = room.saturating_add(staging.staged_bytes());
                    bytes <= room.saturating_add(if can_use_bins { bin_bytes } else { 0 })
                })
        };
        if room.is_some_and(|room| *self.fits.get_or_init(|| fits(room))) {
            return Ok(());
        }
        Err(io::Error::new(
            io::ErrorKind::StorageFull,
            "the disk has no room for the replica; free some space, for example in the bins",
        ))
    }
}

/// Returns the bytes of all blobs that the new rows need and the disk lacks, and of the largest.
fn missing_bytes(staging: &Staging, root: &Path) -> io::Result<(u64, u64)> {
    let (old, new) = (staging.old_view(), staging.new_view()?);
    let (new, mut logs): (&dyn View, _) = (new.as_ref(), list(root)?.1);
    logs.retain(|name| name.starts_with("shard-"));
    let (mut bytes, mut largest_bytes, mut next) = (0_u64, 0, Some(Id([0; 16])));
    while let Some(after) = next {
        let blobs;
        (blobs, next) = blobs_after(new, after, SCRUB_STEP_COUNT).map_err(io::Error::other)?;
        for blob in blobs {
            match blob {
                StoredBlob::Large(blob) => {
                    let exists = |log| fs::exists(&large_blob_path(&root.join(log), blob)).unwrap_or(false);
                    let extents = (!logs.iter().any(exists))
                        .then(|| extents_of(new, blob))
                        .flatten();
                    let ends = extents
                        .iter()
                        .flatten()
                        .map(|extent| extent.offset + extent.length);
                    let length = ends.max().unwrap_or(0);
                    (bytes, largest_bytes) = (bytes + length, length.max(largest_bytes));
                }
                StoredBlob::Inline(record)
                    if old.as_ref().is_some_and(|old| record.is_current(old.as_ref())) => {}
                StoredBlob::Inline(record) => bytes += record.length() as u64,
            }
        }
    }
    Ok((bytes, largest_bytes))
}
