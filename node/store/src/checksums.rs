//! Background job that computes the SHA-256 of files that got none during the upload.
//!
//! These are resumable uploads, and files that were appended to or changed in parts. They are an index of the tree,
//! which this job works off in small slices, on the computing threads. Many results make one change, which applies only
//! to the versions that were read. Large blobs are read with direct I/O, so that they do not push files in use out of
//! the page cache. Bytes that were [hashed during the upload](crate::EarlyChecksums) are not read.
//!
//! Associations take turns of equal bytes, also in the middle of a file. Copies share their extents, so they get
//! the checksum of the first one without a read. After an append, the job continues from the last state that it
//! has kept.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::{ControlFlow, Range};
use std::time::Duration;

use aws_lc_rs::digest;
use filegrid_base::clock;
use filegrid_base::limits::BLOCK_BYTES;
use filegrid_base::uring::{self, AlignedBuf};
use filegrid_tree::{
    AssociationId, Command, DirId, Extent, FileChecksum, FileRow, Protocol, Row, RowKind, keys,
};

use super::early_checksums::PartialSum;
use super::{FileChunk, OpenFile, Store, StoreError};
use crate::limits::{
    CHECKSUM_BEGINNINGS_MAX_COUNT, CHECKSUM_QUEUED_MAX_COUNT, CHECKSUM_SEARCH_MAX_COUNT,
    CHECKSUM_SLICE_BYTES, CHECKSUM_TURN_BYTES, CHECKSUMS_PER_CHANGE_MAX_COUNT, INLINE_MAX_BYTES,
    KNOWN_CONTENTS_MAX_COUNT,
};

/// Bytes as which a file counts at least, so that the checksums of a turn fit into one change.
const FILE_MIN_BYTES: u64 = CHECKSUM_TURN_BYTES / CHECKSUMS_PER_CHANGE_MAX_COUNT as u64;
/// Turns after which new files are searched. A search is slow, as it passes removed rows too.
const SEARCH_INTERVAL_TURNS: usize = 16;

/// Returns the SHA-256 of bytes.
#[must_use]
pub(crate) fn sha256_of(bytes: &[u8]) -> [u8; 32] {
    let mut sum = [0; 32];
    sum.copy_from_slice(digest::digest(&digest::SHA256, bytes).as_ref());
    sum
}

/// State of the job on a shard.
#[derive(Default)]
pub struct ChecksumJob {
    /// Key after which the search continues; `None` between two of its rounds through the index.
    after: Option<Vec<u8>>,
    /// Number of files added to the index before the last round began; `None` if that may have left files.
    searched_at: Option<u64>,
    queues: BTreeMap<AssociationId, AssociationQueue>,
    known: KnownSums,
    /// Time of the searches that have found few files.
    idle_search_time: Duration,
}

impl ChecksumJob {
    /// Returns the time since the last call in which searches have passed little but removed rows.
    ///
    /// Each hashed file leaves such a row until the tree is compacted.
    pub fn take_idle_search_time(&mut self) -> Duration {
        std::mem::take(&mut self.idle_search_time)
    }
}

/// Work that need not be repeated, by the [`content_keys`] of the files.
#[derive(Default)]
struct KnownSums {
    /// Computed checksums.
    whole: HashMap<[u8; 32], [u8; 32]>,
    /// States at the ends of large files, the most recently used one last.
    beginnings: VecDeque<([u8; 32], PartialSum)>,
}

impl KnownSums {
    /// Returns the state after as many extents of a file as possible. `keys` are those of the file.
    fn continue_from(&mut self, row: &FileRow, keys: &[[u8; 32]]) -> Option<PartialSum> {
        let mut longest_first = keys.iter().zip(&row.extents).rev().skip(1);
        let (index, last) = longest_first.find_map(|(key, last)| {
            let index = self.beginnings.iter().position(|(known, _)| known == key)?;
            Some((index, last))
        })?;
        let (key, sum) = self.beginnings.remove(index)?;
        // Short extents get joined, and the state before them then serves again.
        if last.length > INLINE_MAX_BYTES as u64 {
            self.beginnings.push_back((key, sum.clone()));
        }
        Some(sum)
    }

    fn add(&mut self, key: [u8; 32], sum: &PartialSum, sha256: [u8; 32]) {
        if self.whole.len() >= KNOWN_CONTENTS_MAX_COUNT {
            self.whole.clear();
        }
        self.whole.insert(key, sha256);
        if sum.length > INLINE_MAX_BYTES as u64 {
            if self.beginnings.len() >= CHECKSUM_BEGINNINGS_MAX_COUNT {
                self.beginnings.pop_front();
            }
            self.beginnings.push_back((key, sum.clone()));
        }
    }
}

/// Some files of an association that have no checksum.
#[derive(Default)]
struct AssociationQueue {
    /// Directories and names, by the versions of the files.
    files: BTreeMap<u64, (DirId, String)>,
    /// File in which the last turn has ended.
    unfinished: Option<FileSum>,
    /// Number of files that the present call of [`Store::hash_some_files`] still has to finish.
    due: usize,
}

/// Checksums of the beginning of a file.
struct FileSum {
    version: u64,
    sum: PartialSum,
}

/// Result of the work on a file in one turn.
enum FileProgress {
    Unfinished,
    Hashed([u8; 32]),
    /// The file has changed or is damaged.
    Skipped,
}

/// Returns a key for the end of each extent of a file. Files with the same first extents share them.
fn content_keys(row: &FileRow) -> Vec<[u8; 32]> {
    let mut key = [0; 32];
    let after = |extent: &Extent| {
        let (offset, length) = (extent.offset.to_le_bytes(), extent.length.to_le_bytes());
        key = sha256_of(&[key.as_slice(), &extent.blob.0, &offset, &length].concat());
        key
    };
    row.extents.iter().map(after).collect()
}

impl Store {
    /// Hashes some hundred files whose committers run on this shard. Returns false if it has found none.
    ///
    /// Each association that has files at the beginning finishes its part of them. Others join in meanwhile.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read, or a log is fenced. Damaged files are reported and skipped.
    pub async fn hash_some_files(&self, job: &mut ChecksumJob) -> Result<bool, StoreError> {
        self.find_unhashed(job)?;
        if job.queues.is_empty() {
            job.known.whole = HashMap::new();
            return Ok(false);
        }
        let part = CHECKSUMS_PER_CHANGE_MAX_COUNT.div_ceil(job.queues.len());
        for queue in job.queues.values_mut() {
            queue.due = queue.files.len().min(part);
        }
        let mut turns = 0;
        loop {
            let mut failed = Ok(());
            for (association, queue) in &mut job.queues {
                turns += 1;
                failed = failed.and(self.take_turn(*association, queue, &mut job.known).await);
            }
            let count = job.queues.len();
            job.queues.retain(|_, queue| !queue.files.is_empty());
            if job.queues.len() < count {
                // The index has the files for which a queue had no room, and those whose turn has failed.
                job.searched_at = None;
            }
            failed?;
            if job.queues.values().all(|queue| queue.due == 0) {
                return Ok(true);
            }
            if job.after.is_some() || turns >= SEARCH_INTERVAL_TURNS {
                turns = 0;
                self.find_unhashed(job)?;
            }
        }
    }

    /// Adds the files of the next part of the index to the queues, unless the last round has found all.
    fn find_unhashed(&self, job: &mut ChecksumJob) -> Result<(), StoreError> {
        let (mut from, to) = RowKind::MissingSha256.range();
        // After a failure the search begins again.
        let mut searched_at = job.searched_at.take();
        if let Some(after) = job.after.take() {
            from = after;
            from.push(0);
        } else {
            let committers = self.0.committers.borrow();
            let added = Some(
                committers
                    .values()
                    .map(|committer| committer.unhashed_count())
                    .sum(),
            );
            if std::mem::replace(&mut searched_at, added) == added {
                job.searched_at = searched_at;
                return Ok(());
            }
        }
        let (mut looked_at, begun) = (0, clock::monotonic());
        self.view().scan(&from, &to, &mut |key, value| {
            if let (Some((directory, name)), Some((version, association))) =
                (keys::split(key), value.split_first_chunk::<8>())
                && let Some(association) = AssociationId::from_slice(association)
                && self.owns(association)
                && !self.is_unreadable(u64::from_le_bytes(*version))
            {
                let (version, room) = (
                    u64::from_le_bytes(*version),
                    CHECKSUM_QUEUED_MAX_COUNT / job.queues.len().max(1),
                );
                let files = &mut job.queues.entry(association).or_default().files;
                // A file that is in the queue may have been moved.
                if files.len() <= room || files.contains_key(&version) {
                    files.insert(version, (directory, name.to_owned()));
                }
            }
            looked_at += 1;
            if looked_at < CHECKSUM_SEARCH_MAX_COUNT {
                ControlFlow::Continue(())
            } else {
                job.after = Some(key.to_owned());
                ControlFlow::Break(())
            }
        })?;
        if looked_at < CHECKSUMS_PER_CHANGE_MAX_COUNT {
            job.idle_search_time += clock::monotonic() - begun;
        }
        job.searched_at = searched_at;
        Ok(())
    }

    /// Hashes the next bytes of an association, and commits the checksums that are complete.
    async fn take_turn(
        &self,
        association: AssociationId,
        queue: &mut AssociationQueue,
        known: &mut KnownSums,
    ) -> Result<(), StoreError> {
        let (mut sums, mut left, mut failed) = (Vec::new(), CHECKSUM_TURN_BYTES, Ok(()));
        while left > 0 && failed.is_ok() {
            let next = match &queue.unfinished {
                Some(sum) => queue.files.remove_entry(&sum.version),
                None => queue.files.pop_first(),
            };
            let Some((version, (directory, name))) = next else {
                break;
            };
            let mut sum = queue.unfinished.take().unwrap_or_else(|| FileSum {
                version,
                sum: PartialSum::default(),
            });
            let before = sum.sum.length;
            let progress = self
                .hash_file(association, (directory, &name), &mut sum, left, known)
                .await;
            left = left.saturating_sub((sum.sum.length - before).max(FILE_MIN_BYTES));
            match progress {
                Ok(FileProgress::Unfinished) => {
                    queue.files.insert(version, (directory, name));
                    queue.unfinished = Some(sum);
                    break;
                }
                Ok(FileProgress::Hashed(sha256)) => sums.push(FileChecksum {
                    directory,
                    name,
                    version,
                    sha256,
                }),
                Ok(FileProgress::Skipped) => {}
                Err(error) => failed = Err(error),
            }
            queue.due = queue.due.saturating_sub(1);
        }
        if !sums.is_empty() {
            let command = Command::SetSha256 { sums };
            self.commit(association, Protocol::Api, command, Vec::new(), Vec::new())
                .await?;
        }
        failed
    }

    /// Continues the checksum of a file, by about `max_bytes` at most.
    ///
    /// It opens the file for each turn, so waiting associations hold neither descriptors nor pins.
    async fn hash_file(
        &self,
        association: AssociationId,
        (directory, name): (DirId, &str),
        sum: &mut FileSum,
        max_bytes: u64,
        known: &mut KnownSums,
    ) -> Result<FileProgress, StoreError> {
        // The content may have moved to a storage target since the search.
        let is_waiting =
            |row: &FileRow| row.version == sum.version && !row.is_remote() && row.sha256.is_none();
        let Some(row) = self.file_at(directory, name)?.filter(is_waiting) else {
            return Ok(FileProgress::Skipped);
        };
        let keys = content_keys(&row);
        let key = keys.last().copied().unwrap_or_default();
        if let Some(sha256) = known.whole.get(&key) {
            return Ok(FileProgress::Hashed(*sha256));
        }
        if sum.sum.length == 0 {
            sum.sum = known.continue_from(&row, &keys).unwrap_or_default();
        }
        let first = row.extents.first().filter(|_| sum.sum.length == 0);
        if let Some(early) = first.and_then(|first| self.0.shared.early_checksums.take(first)) {
            sum.sum = early;
        }
        let hashed = async {
            if let Some(sha256) = sum.sum.finish(row.size, row.crc32) {
                return Ok(FileProgress::Hashed(sha256));
            }
            match self.open_row(association, row)? {
                Some(file) => sum.add(&file, max_bytes).await,
                None => Ok(FileProgress::Skipped),
            }
        };
        match hashed.await {
            Ok(FileProgress::Hashed(sha256)) => {
                known.add(key, &sum.sum, sha256);
                Ok(FileProgress::Hashed(sha256))
            }
            Err(StoreError::Damaged(place)) => {
                tracing::error!(place, name, "cannot hash a file: its content is damaged");
                self.mark_unreadable(sum.version);
                if let Some(row) = self.file_at(directory, name)?
                    && let Some(file) = self.open_row(association, row)?
                {
                    match self.scrub_content(association, &file.content).await {
                        Ok(()) | Err(StoreError::Damaged(_)) => {}
                        Err(error) => return Err(error),
                    }
                }
                Ok(FileProgress::Skipped)
            }
            other => other,
        }
    }

    fn file_at(&self, directory: DirId, name: &str) -> Result<Option<FileRow>, StoreError> {
        let mut row = Ok(None);
        self.view().get(&keys::row(directory, name), &mut |bytes| {
            row = Row::decode(bytes).map(Some);
        })?;
        Ok(match row? {
            Some(Row::File(row)) => Some(row),
            _ => None,
        })
    }
}

impl FileSum {
    /// Adds a range of a buffer on a computing thread, and returns the buffer.
    async fn update<B: AsRef<[u8]> + Send + 'static>(&mut self, range: Range<usize>, buffer: B) -> B {
        let mut sum = self.sum.clone();
        let (sum, buffer) = uring::compute(move || {
            sum.update(buffer.as_ref().get(range).unwrap_or_default());
            (sum, buffer)
        })
        .await;
        self.sum = sum;
        buffer
    }

    /// Reads further slices of the file, until they have `max_bytes` or the file ends.
    async fn add(&mut self, file: &OpenFile, max_bytes: u64) -> Result<FileProgress, StoreError> {
        let (end, mut buffer) = (self.sum.length + max_bytes, None);
        while let Some(piece) = file
            .content
            .read_chunk(self.sum.length, CHECKSUM_SLICE_BYTES as u64)
            .await?
        {
            match piece {
                FileChunk::Bytes(bytes) => drop(self.update(0..bytes.len(), bytes).await),
                FileChunk::File(chunk) => {
                    let new = || AlignedBuf::with_capacity(CHECKSUM_SLICE_BYTES + BLOCK_BYTES);
                    let (filled, range) = chunk.read_blocks(buffer.take().unwrap_or_else(new)).await?;
                    buffer = Some(self.update(range, filled).await);
                }
            }
            if (end..file.row.size).contains(&self.sum.length) {
                return Ok(FileProgress::Unfinished);
            }
        }
        let sha256 = self.sum.finish(file.row.size, file.row.crc32);
        sha256.map(FileProgress::Hashed).ok_or_else(|| {
            StoreError::Damaged(format!(
                "cannot read version {} of a file: it does not match its checksum",
                self.version
            ))
        })
    }
}
