//! Garbage collection: removes files of unused large blobs, and recycles segments without live bytes.
//!
//! Once a second, `Committer::reclaim` selects free segments without pinned blobs, and `compact` copies the last blobs
//! out of others. The committer then syncs the local tree, which could need the records until then. `Log::release`
//! keeps the file with its old batches, until the log overwrites it under a new generation.

use std::rc::Rc;
use std::time::Duration;

use filegrid_base::clock;
use foldhash::HashMap;

use super::Committer;
use super::apply::{note, read_row};
use crate::StoreError;
use crate::blob::{blob_path, directory_of};
use crate::kv::{KvBatch, KvError};
use crate::limits::BATCH_TARGET_BYTES;
use crate::log::{SegmentInfo, WritePriority};

/// Reported as the bytes kept for the tree's copy when the disk is nearly full.
///
/// Higher than the size of any copy, so that the copy is written anew at once, which frees these segments.
const HELD_URGENT_BYTES: u64 = 1 << 50;
/// Number of checks, one per second, after which compaction copies pinned blobs of a segment too.
const PINNED_LOOKS_MAX: u32 = 10;
/// Maximum time for removing files in one call.
const REMOVING_MAX: Duration = Duration::from_millis(200);
/// Maximum number of segments compacted in one call while most of a log is garbage.
///
/// Overwrites produce garbage faster than one segment per second.
const COMPACTED_MAX_COUNT: usize = 32;
/// Divisor for the part of a segment that must be garbage for a compaction while space is short.
///
/// While uploads are refused or wait, any gain is worth its copies.
const GAIN_MIN_PART: u64 = 8;
/// Purge steps of one run. Clients' changes are committed in between.
const PURGE_STEPS_MAX_COUNT: usize = 8;
/// Number of runs after which segments are recycled: once a second.
const RECYCLE_EVERY: u64 = 4;

/// Removes unused blobs of a log, purges deleted directories, and recycles segments.
///
/// `run` counts the calls: only every fourth one recycles segments.
///
/// # Errors
///
/// If the tree cannot be read or the log is fenced. A full disk is no error.
pub async fn collect_garbage(committer: &Rc<Committer>, run: u64) -> Result<(), StoreError> {
    committer.remove_dead_blobs().await;
    for _ in 0..PURGE_STEPS_MAX_COUNT {
        match committer.purge().await {
            Ok(true) => {}
            // The record of a step may need space that only recycled segments provide.
            Ok(false) | Err(StoreError::Full) => break,
            Err(error) => return Err(error),
        }
    }
    if !run.is_multiple_of(RECYCLE_EVERY) {
        return Ok(());
    }
    committer.retry_segments();
    match committer.reclaim().await {
        Err(StoreError::Full) => {
            committer.space.has_garbage.set(false);
            Ok(())
        }
        done => done,
    }
}

/// Returns the garbage below which a segment of `bytes` is never compacted.
fn gain_min_bytes(bytes: u64) -> u64 {
    // Copies leave padding and the end of their segment unused, so a smaller gain would repeat for ever.
    (2 * BATCH_TARGET_BYTES as u64).min(bytes / 2)
}

impl Committer {
    /// Removes the files of large blobs that no row refers to and nobody pins.
    ///
    /// The next call retries files that cannot be removed.
    pub async fn remove_dead_blobs(&self) {
        // After a fence the references of the log are unknown.
        if self.fenced.get() {
            return;
        }
        self.offloaded.forget(self.applied.get().sequence, &self.all_pins);
        let _removals = self.all_pins.lock_removals(self.number).await;
        let mut dead = self.dead.take();
        let has_deleted = dead.iter().any(|blob| !self.all_pins.is_pinned(*blob));
        self.space
            .is_removing
            .set(has_deleted && !self.cannot_remove.get());
        dead.extend(self.all_pins.take_written(self.number));
        // Check pins before rows: a change pins its blobs until the tree refers to them.
        let (pinned, free): (Vec<_>, Vec<_>) =
            dead.into_iter().partition(|blob| self.all_pins.is_pinned(*blob));
        self.dead.borrow_mut().extend(pinned);
        let view = self.rows.snapshot();
        let mut garbage = Vec::new();
        for blob in free {
            match read_row(view.as_ref(), blob) {
                Ok(None) => garbage.push(blob),
                Ok(Some(_)) => {}
                Err(_) => self.dead.borrow_mut().push(blob),
            }
        }
        drop(view);
        // After a power cut no row may refer to a removed blob, so the deletes must be durable. Only with
        // relaxed durability they may not be yet.
        if garbage.is_empty() || self.log.sync().await.is_err() {
            return;
        }
        let (mut failed, blobs) = (None, self.blobs_directory());
        let directories = self.all_pins.directories(self.number);
        let end = clock::monotonic() + REMOVING_MAX;
        for blob in garbage {
            // Other background jobs must not wait for a slow disk.
            if clock::monotonic() > end {
                self.dead.borrow_mut().push(blob);
                continue;
            }
            let path = blob_path(&blobs, blob);
            match self.disk.remove(&path).await {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    self.dead.borrow_mut().push(blob);
                    failed = Some((path, error));
                }
                _ => {
                    self.all_pins.forget_writes(blob);
                    directories
                        .remove_if_empty(self.disk.as_ref(), &blobs, directory_of(self.number, blob))
                        .await;
                }
            }
        }
        let had_failed = self.cannot_remove.replace(failed.is_some());
        if let Some((path, error)) = failed.filter(|_| !had_failed) {
            tracing::warn!(path = %path.display(), %error, "cannot remove the blob of a deleted file; retrying");
        }
    }

    /// Recycles segments without live bytes, and compacts a sparse one.
    ///
    /// Does nothing unless a segment may have become free since the last call.
    ///
    /// # Errors
    ///
    /// If the tree cannot be persisted, which fences the log, or the copies cannot be written.
    pub(crate) async fn reclaim(self: &Rc<Self>) -> Result<(), StoreError> {
        self.check_writable(WritePriority::Reclaim)?;
        self.repair_records().await?;
        if !self.recheck_segments.replace(false) {
            self.space.has_garbage.set(false);
            return Ok(());
        }
        // Without changes the stored position does not move, and all segments after it would be kept for the
        // copy of the tree.
        if self.noted.get().generation != self.applied.get().generation {
            self.note_position()?;
        }
        let (free, mut sparse) = self.find_garbage();
        self.space.has_garbage.set(!free.is_empty() || sparse.is_some());
        if !free.is_empty() {
            self.release(&free).await?;
        }
        for _ in 0..COMPACTED_MAX_COUNT {
            let Some(segment) = sparse else { break };
            // There may be more sparse segments, and this one becomes free.
            self.recheck_segments.set(true);
            self.compact(&segment).await?;
            if !self.is_mostly_garbage() && !self.log.is_space_short() {
                break;
            }
            // Copies need room, and on a full disk only recycled segments provide it.
            self.check_writable(WritePriority::Reclaim)?;
            let (free, next) = self.find_garbage();
            sparse = next;
            if sparse.is_some() && !free.is_empty() {
                self.release(&free).await?;
            }
        }
        Ok(())
    }

    /// Returns true if the log is larger than twice its live bytes.
    fn is_mostly_garbage(&self) -> bool {
        let mut all = 0;
        self.log
            .each_sealed(&mut |segment| all += u64::from(segment.bytes));
        all > 2 * self.live.borrow().values().sum::<u64>()
    }

    /// Returns the live bytes below which a segment is compacted: half of it, or most if space is short.
    fn live_max_bytes(&self, segment: &SegmentInfo) -> u64 {
        let bytes = u64::from(segment.bytes);
        // The reserve of the log has room only for copies of half a segment.
        if !self.log.is_space_short() || self.log.ready_bytes() < 2 * bytes {
            return bytes / 2;
        }
        let is_urgent = self.space.is_low.get() || self.space.is_wanted.get();
        let worthwhile_bytes = if is_urgent { 0 } else { bytes / GAIN_MIN_PART };
        bytes - gain_min_bytes(bytes).max(worthwhile_bytes)
    }

    /// Returns the segments that can be recycled, and the one that compaction should empty.
    ///
    /// That one is completely applied and [worth it](Self::live_max_bytes), and has the fewest live bytes.
    fn find_garbage(&self) -> (Vec<SegmentInfo>, Option<SegmentInfo>) {
        let applied = self.applied.get().generation;
        let (needs_from, mut held) = (self.rows.first_needed_generation(self.number), 0);
        let (live, compacted) = (self.live.borrow(), self.compacted.borrow());
        let pinned = self.check_pins();
        let (mut free, mut garbage_bytes) = (Vec::new(), 0);
        let mut sparse: Option<(u64, SegmentInfo)> = None;
        self.log.each_sealed(&mut |segment| {
            let bytes = live.get(&segment.segment).copied().unwrap_or(0);
            let gain = u64::from(segment.bytes).saturating_sub(bytes);
            if gain > gain_min_bytes(segment.bytes.into())
                && segment.generation < applied
                && (bytes == 0 || !compacted.contains(&segment.generation))
                && self.shipping.has(self.log.last_sequence(&segment))
            {
                garbage_bytes += gain;
            }
            let better =
                sparse.is_none_or(|(least, _)| bytes < least) && bytes < self.live_max_bytes(&segment);
            if segment.generation >= applied || !better && bytes > 0 {
                return;
            }
            let pinned = pinned.get(&segment.generation);
            if segment.generation >= needs_from {
                held += u64::from(segment.bytes);
            } else if !self.shipping.has(self.log.last_sequence(&segment)) {
                // Shipping needs it. An acknowledgement sets `recheck_segments`.
            } else if pinned.is_some_and(|looks| *looks < PINNED_LOOKS_MAX) {
                // Most readers finish soon, and then there is less to copy.
                self.recheck_segments.set(true);
            } else if bytes == 0 && pinned.is_none() {
                free.push(segment);
            } else if !compacted.contains(&segment.generation) {
                sparse = Some((bytes, segment));
            }
        });
        self.space.garbage_bytes.set(garbage_bytes);
        if held > 0 {
            self.recheck_segments.set(true);
        }
        // A full disk needs all of this space.
        let is_urgent = held > 0 && (self.space.is_low.get() || self.log.is_space_short());
        self.rows
            .report_held_bytes(self.number, if is_urgent { HELD_URGENT_BYTES } else { held });
        (free, sparse.map(|(_, segment)| segment))
    }

    /// Returns the generations of segments with pinned records.
    ///
    /// The value is the number of checks in a row that found them.
    fn check_pins(&self) -> HashMap<u64, u32> {
        let mut before = self.pinned.borrow_mut();
        let generations = self.all_pins.generations(self.number).into_iter();
        let looks = |generation| (generation, before.get(&generation).map_or(1, |looks| looks + 1));
        let pinned: HashMap<_, _> = generations.map(looks).collect();
        before.clone_from(&pinned);
        pinned
    }

    /// Recycles segments. The tree must be persisted first, since it may need their records until then.
    async fn release(&self, free: &[SegmentInfo]) -> Result<(), StoreError> {
        // After a restart, shipping must not look for recycled changes, so store the acknowledged sequence.
        if self.noted.get() != self.applied.get() || self.shipping.shipped().is_some() {
            self.note_position()?;
        }
        self.log.sync().await?;
        self.rows.persist().await.map_err(|error| self.fenced_by(error))?;
        for segment in free {
            self.compacted.borrow_mut().remove(&segment.generation);
            self.log.release(segment);
            self.space
                .garbage_bytes
                .update(|bytes| bytes.saturating_sub(segment.bytes.into()));
        }
        Ok(())
    }

    /// Stores the applied position of the log.
    fn note_position(&self) -> Result<(), StoreError> {
        let noted = self.applied_state(self.applied.get());
        let mut rows = KvBatch::default();
        note(self.number, &noted, &mut rows)?;
        self.rows.write(rows).map_err(|error| self.fenced_by(error))?;
        self.noted.set(noted.position);
        Ok(())
    }

    /// Fences the log after a failed write to the tree, whose state is unknown then.
    pub(super) fn fenced_by(&self, error: KvError) -> StoreError {
        let error = error.into();
        self.fence(&error);
        error
    }
}
