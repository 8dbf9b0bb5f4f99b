//! Decides if the disk of a learner has room for its catch-up. Everything here blocks.
//!
//! The bins of the node's own associations give way shortly above the low-water mark. A catch-up that cannot fit would
//! empty them, attempt after attempt, so it copies no file at all.
//!
//! A learner keeps its old state whole if both states fit. Otherwise it removes as many blobs as it must, of those that
//! only the old rows refer to. Its catch-up has passed the check for newer changes by then.
//!
//! A replica that returns may count the bins of its node as room; a first copy may not.
//!
//! # Crash
//!
//! The file `incomplete` is durable before the first removal, and the switch removes it.

use std::io;
use std::path::{Path, PathBuf};

use filegrid_store::limits::short_space_bytes;
use filegrid_store::{StoredBlob, StoredFiles as _, blobs_after, extents_of, has_blob_row, large_blob_path};
use filegrid_tree::{Id, View};
use parking_lot::Mutex;

use crate::condition::Condition;
use crate::file_ops::{Files, ignore_missing, list};
use crate::inventory::log_directories;
use crate::limits::SCRUB_STEP_COUNT;
use crate::staging::Staging;
use crate::system::fs;

const MARK: &str = "incomplete";

/// Returns true if the replica in a directory has removed blobs of its state.
pub(crate) fn is_marked(root: &Path) -> io::Result<bool> {
    fs::exists(&root.join(MARK))
}

/// Notes that the replica in a directory has another state, or that the operator has chosen it.
pub(crate) fn clear_mark(root: &Path) -> io::Result<()> {
    ignore_missing(fs::remove_file(root.join(MARK)))
}

/// Space for one catch-up.
pub(crate) struct Room {
    low_water_bytes: u64,
    /// Bytes in the bins of the node when the catch-up began.
    bin_bytes: u64,
    condition: Condition,
    /// Set when its first file arrives.
    plan: Mutex<Option<Plan>>,
}

struct Plan {
    fits: bool,
    /// True if the bins make room for it.
    uses_bins: bool,
    /// Blobs that only the old state needs, with their sizes; `None` until space is short.
    released: Option<Vec<(PathBuf, u64)>>,
}

impl Room {
    pub(crate) fn new(low_water_bytes: u64, bin_bytes: u64, condition: Condition) -> Self {
        Self {
            low_water_bytes,
            bin_bytes,
            condition,
            plan: Mutex::default(),
        }
    }

    /// Checks that the replica in `root` may stage a file of `size` bytes, and makes room if it must.
    ///
    /// A first copy never costs a bin. A replica that returns counts more than the bins do.
    pub(crate) fn check(&self, staging: &Staging, root: &Path, size: u64) -> io::Result<()> {
        let (kept_bytes, bin_bytes) = if fs::exists(&root.join("state"))? {
            (self.low_water_bytes, self.bin_bytes)
        } else {
            (short_space_bytes(self.low_water_bytes), 0)
        };
        let mut plan = self.plan.lock();
        let mut free_bytes = fs::free_bytes(root)?;
        let plan = plan.get_or_insert_with(|| self.plan(staging, root, (free_bytes, kept_bytes, bin_bytes)));
        let needed_bytes = kept_bytes.saturating_add(size);
        if plan.fits && !plan.uses_bins && free_bytes < needed_bytes {
            let released = plan
                .released
                .get_or_insert_with(|| released_blobs(staging, root).unwrap_or_default());
            free_bytes += self.remove(root, released, needed_bytes - free_bytes)?;
        }
        if plan.fits && free_bytes >= needed_bytes {
            return Ok(());
        }
        Err(io::Error::new(
            io::ErrorKind::StorageFull,
            "the disk has no room for the replica; free some space, for example in the bins",
        ))
    }

    fn plan(
        &self,
        staging: &Staging,
        root: &Path,
        (free_bytes, kept_bytes, bin_bytes): (u64, u64, u64),
    ) -> Plan {
        // Rows that cannot be read end the catch-up with an error of their own.
        let (bytes, largest_bytes) = missing_bytes(staging, root).unwrap_or_default();
        // An earlier attempt has staged a part of these bytes.
        let lacking_bytes = bytes
            .saturating_add(kept_bytes)
            .saturating_sub(free_bytes.saturating_add(staging.staged_bytes()));
        // The bins return only a part of the mark at a time, and a blob needs its space at once.
        let can_use_bins = largest_bytes <= self.low_water_bytes / filegrid_store::limits::BIN_RESERVE_PART;
        let uses_bins = can_use_bins && bin_bytes > 0 && lacking_bytes <= bin_bytes;
        let released =
            (lacking_bytes > 0 && !uses_bins).then(|| released_blobs(staging, root).unwrap_or_default());
        let released_bytes: u64 = released.iter().flatten().map(|(_, bytes)| bytes).sum();
        Plan {
            fits: uses_bins || lacking_bytes <= released_bytes,
            uses_bins,
            released,
        }
    }

    /// Removes released blobs with `wanted_bytes`, and returns their length.
    ///
    /// Removes none if they have fewer bytes.
    fn remove(&self, root: &Path, released: &mut Vec<(PathBuf, u64)>, wanted_bytes: u64) -> io::Result<u64> {
        let (mut bytes, mut count) = (0, 0);
        for (_, size) in released.iter().rev() {
            if bytes >= wanted_bytes {
                break;
            }
            (bytes, count) = (bytes + size, count + 1);
        }
        if bytes < wanted_bytes {
            return Ok(0);
        }
        if !is_marked(root)? {
            fs::replace(&root.join(MARK), b"")?;
            tracing::info!(path = %root.display(), "a learner removes its outdated files to make room");
        }
        self.condition.forget_files();
        for (path, _) in released.drain(released.len() - count..) {
            ignore_missing(fs::remove_file(path))?;
        }
        Ok(bytes)
    }
}

/// Returns the large blobs of the old state that have no new row, with their sizes.
fn released_blobs(staging: &Staging, root: &Path) -> io::Result<Vec<(PathBuf, u64)>> {
    let (Some(old), new) = (staging.old_view(), staging.new_view()?) else {
        return Ok(Vec::new());
    };
    let (logs, mut released, mut next) = (log_directories(root)?, Vec::new(), Some(Id([0; 16])));
    while let Some(after) = next {
        let blobs;
        (blobs, next) = blobs_after(old.as_ref(), after, SCRUB_STEP_COUNT).map_err(io::Error::other)?;
        for blob in blobs {
            if let StoredBlob::Large(blob) = blob
                && !has_blob_row(new.as_ref(), blob).map_err(io::Error::other)?
            {
                let paths = logs.iter().map(|log| large_blob_path(log, blob));
                released.extend(paths.filter_map(|path| Some((path.clone(), Files.size(&path).ok()?))));
            }
        }
    }
    Ok(released)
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
