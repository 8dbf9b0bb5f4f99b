//! Background job that computes the SHA-256 of files that got none during the upload.
//!
//! SHA-256 is slower than ingest, so it must not delay uploads. Files without a checksum are an index of the
//! tree, which this job works off in small slices. Many results make one change, which applies only to the
//! versions that were read. Large blobs are read with direct I/O, so that they do not push files in use out of
//! the page cache.

use std::collections::HashMap;
use std::ops::ControlFlow;

use aws_lc_rs::digest;
use filegrid_base::limits::BLOCK_BYTES;
use filegrid_base::uring::AlignedBuf;
use filegrid_tree::{AssociationId, Command, DirId, FileChecksum, FileRow, Protocol, Row, keys};

use super::{FileChunk, Store, StoreError};
use crate::limits::{
    CHECKSUM_SEARCH_MAX_COUNT, CHECKSUM_SLICE_BYTES, CHECKSUMS_PER_CHANGE_MAX_BYTES,
    CHECKSUMS_PER_CHANGE_MAX_COUNT,
};

/// Returns the SHA-256 of bytes.
#[must_use]
pub(crate) fn sha256_of(bytes: &[u8]) -> [u8; 32] {
    let mut sum = [0; 32];
    sum.copy_from_slice(digest::digest(&digest::SHA256, bytes).as_ref());
    sum
}

/// Position of the job in the index of files without a checksum.
///
/// The job walks the index in rounds, so it finds skipped entries and those added behind it in the next one.
#[derive(Debug, Default)]
pub struct ChecksumCursor {
    after: Option<Vec<u8>>,
    /// Number of files added to the index before this round began.
    began_at: u64,
    /// True if this round has found a file.
    met: bool,
    /// Number of files added before a round that found none. Until it rises, there is nothing to do.
    done_at: Option<u64>,
}

/// A file without a checksum.
struct UnhashedFile {
    directory: DirId,
    name: String,
    version: u64,
    association: AssociationId,
}

impl Store {
    /// Hashes some files whose committers run on this shard, and returns how many it found.
    ///
    /// Returns 0 at the end of the index.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read, or a log is fenced. Damaged files are reported and skipped.
    pub async fn hash_some_files(&self, cursor: &mut ChecksumCursor) -> Result<usize, StoreError> {
        let waiting = self.find_unhashed(cursor)?;
        let found = waiting.len();
        let mut sums: HashMap<AssociationId, Vec<FileChecksum>> = HashMap::new();
        let mut summed_bytes = 0;
        for file in waiting {
            let association = file.association;
            if let Some((sum, bytes)) = self.hash_file(file).await? {
                sums.entry(association).or_default().push(sum);
                summed_bytes += bytes;
            }
            if summed_bytes >= CHECKSUMS_PER_CHANGE_MAX_BYTES {
                summed_bytes = 0;
                self.note_sums(std::mem::take(&mut sums)).await?;
            }
        }
        self.note_sums(sums).await?;
        Ok(found)
    }

    async fn note_sums(&self, sums: HashMap<AssociationId, Vec<FileChecksum>>) -> Result<(), StoreError> {
        for (association, sums) in sums {
            let command = Command::SetSha256 { sums };
            self.commit(association, Protocol::Api, command, Vec::new(), Vec::new())
                .await?;
        }
        Ok(())
    }

    fn find_unhashed(&self, cursor: &mut ChecksumCursor) -> Result<Vec<UnhashedFile>, StoreError> {
        let committers = self.0.committers.borrow();
        let added = committers
            .values()
            .map(|committer| committer.unhashed_count())
            .sum();
        drop(committers);
        if cursor.done_at == Some(added) {
            return Ok(Vec::new());
        }
        let (mut from, to) = keys::all(b'x');
        if let Some(after) = cursor.after.take() {
            from = after;
            from.push(0);
        } else {
            (cursor.began_at, cursor.met) = (added, false);
        }
        let mut found = Vec::new();
        let mut looked_at = 0;
        self.view().scan(&from, &to, &mut |key, value| {
            if let (Some((directory, name)), Some((version, association))) =
                (keys::split(key), value.split_first_chunk::<8>())
                && let Some(association) = AssociationId::from_slice(association)
                && self.owns(association)
                && !self.is_unreadable(u64::from_le_bytes(*version))
            {
                let version = u64::from_le_bytes(*version);
                found.push(UnhashedFile {
                    directory,
                    name: name.to_owned(),
                    version,
                    association,
                });
            }
            // Limits the time of a scan in which most entries belong to other shards.
            looked_at += 1;
            if found.len() < CHECKSUMS_PER_CHANGE_MAX_COUNT && looked_at < CHECKSUM_SEARCH_MAX_COUNT {
                ControlFlow::Continue(())
            } else {
                cursor.after = Some(key.to_owned());
                ControlFlow::Break(())
            }
        })?;
        cursor.met |= !found.is_empty();
        if cursor.after.is_none() && !cursor.met {
            cursor.done_at = Some(cursor.began_at);
        }
        Ok(found)
    }

    /// Hashes a file; returns its checksum and length, or `None` if there is nothing to store.
    async fn hash_file(&self, file: UnhashedFile) -> Result<Option<(FileChecksum, u64)>, StoreError> {
        let UnhashedFile {
            directory,
            name,
            version,
            association,
        } = file;
        // The content may have moved to a storage target since the search.
        let is_here = |row: &FileRow| row.version == version && !row.is_remote();
        let Some(row) = self.file_at(directory, &name)?.filter(is_here) else {
            return Ok(None);
        };
        let bytes = row.size;
        let sha256 = match self.hash_content(association, row).await {
            Ok(Some(sha256)) => sha256,
            Ok(None) => return Ok(None),
            Err(StoreError::Damaged(place)) => {
                tracing::error!(place, name, "cannot hash a file: its content is damaged");
                self.mark_unreadable(version);
                if let Some(row) = self.file_at(directory, &name)?
                    && let Some(file) = self.open_row(association, row)?
                {
                    match self.scrub_content(association, &file.content).await {
                        Ok(()) | Err(StoreError::Damaged(_)) => {}
                        Err(error) => return Err(error),
                    }
                }
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        let sum = FileChecksum {
            directory,
            name,
            version,
            sha256,
        };
        Ok(Some((sum, bytes)))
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

    /// Returns the SHA-256 of a file's content; `None` if the file was deleted.
    async fn hash_content(
        &self,
        association: AssociationId,
        row: FileRow,
    ) -> Result<Option<[u8; 32]>, StoreError> {
        let Some(opened) = self.open_row(association, row)? else {
            return Ok(None);
        };
        let mut sha256 = digest::Context::new(&digest::SHA256);
        let mut crc32 = crc32fast::Hasher::new();
        let mut at = 0;
        let mut buffer = AlignedBuf::with_capacity(CHECKSUM_SLICE_BYTES + BLOCK_BYTES);
        while let Some(piece) = opened.content.read_chunk(at, CHECKSUM_SLICE_BYTES as u64).await? {
            at += piece.length();
            let bytes: &[u8] = match &piece {
                FileChunk::Bytes(bytes) => bytes,
                FileChunk::File(chunk) => {
                    let range;
                    (buffer, range) = chunk.read_blocks(buffer).await?;
                    buffer.get(range).unwrap_or_default()
                }
            };
            sha256.update(bytes);
            crc32.update(bytes);
        }
        if at != opened.row.size || crc32.finalize() != opened.row.crc32 {
            return Err(StoreError::Damaged(format!(
                "cannot read version {} of a file: it does not match its checksum",
                opened.row.version
            )));
        }
        let sum = sha256.finish();
        Ok(sum.as_ref().try_into().ok())
    }
}
