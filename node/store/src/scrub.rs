//! The scrub reads all large blobs in rounds, and moves damaged ones away.
//!
//! Readers verify only what is read, and nothing that `sendfile` sends. The scrub finds the other damage.
//! A damaged blob that no other replica has is moved to `damaged/`, where the operator can find it.
//! From then on, also after a restart, reading it fails and no wrong byte is served.
//!
//! With replicas it reads the small files too, which repairs them while another copy exists.

use std::collections::HashSet;
use std::ops::ControlFlow;

use filegrid_base::limits::BLOCK_BYTES;
use filegrid_base::metrics;
use filegrid_base::uring::AlignedBuf;
use filegrid_tree::{
    AssociationId, BlobId, FileRow, ROOTS, Row, RowKind, TreeError, TreePath, list_dir, lookup, walk,
};

use super::committer::read_row;
use super::kv::KvBatch;
use super::verifier::StoredBytes;
use super::{FileChunk, FileReader, OpenFile, Store, StoreError, blob, log_directory};
use crate::blob_index::BlobLocation;
use crate::kv::continue_if;
use crate::limits::{
    CHECKSUM_SLICE_BYTES, INLINE_MAX_BYTES, KNOWN_CONTENTS_MAX_COUNT, SCRUB_LOOK_MAX_COUNT, SCRUB_SAVE_BYTES,
    SCRUB_SMALL_FILE_BYTES,
};

/// Result of one step of the scrub.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScrubStep {
    /// Number of bytes read. The round continues.
    Bytes(u64),
    /// The round is complete.
    Round,
}

/// Progress of a shard's scrub. The position is stored, so that a restart continues there.
#[derive(Default)]
pub struct Scrub {
    started: bool,
    /// Association and path of the last file that was checked.
    at: Option<(AssociationId, TreePath)>,
    reading: Option<Reading>,
    /// Small files up to that path that are not read yet.
    small: Vec<(AssociationId, FileRow)>,
    /// True if the round ends with these files.
    has_seen_all: bool,
    unsaved_bytes: u64,
    /// Extents that this round has read. Copies share them, and would delay other associations.
    verified: HashSet<StoredBytes>,
}

/// A file that is being verified.
struct Reading {
    association: AssociationId,
    version: u64,
    content: FileReader,
    /// Number of bytes that were read.
    at: u64,
}

impl Reading {
    /// Returns the extent that is being read, and the offset of its end in the file.
    fn extent(&self) -> Option<(StoredBytes, u64)> {
        let (start, located) = self.content.extent_at(self.at)?;
        let bytes = StoredBytes::of_extent(self.association, &located.extent);
        Some((bytes, start + located.extent.length))
    }
}

impl Store {
    /// Verifies the next slice of the files whose committers run on this shard.
    ///
    /// # Errors
    ///
    /// If the tree or the disk cannot be read. The next step continues after the file.
    pub async fn scrub_step(&self, scrub: &mut Scrub) -> Result<ScrubStep, StoreError> {
        if !std::mem::replace(&mut scrub.started, true) {
            scrub.at = self.saved_position()?;
        }
        if let Some((association, row)) = scrub.small.pop() {
            let bytes = row.size.max(SCRUB_SMALL_FILE_BYTES as u64);
            scrub.unsaved_bytes += bytes;
            self.scrub_small(association, row).await?;
            return Ok(ScrubStep::Bytes(bytes));
        }
        let Some(mut reading) = scrub.reading.take() else {
            return self.next_file(scrub);
        };
        while let Some((_, end)) = reading
            .extent()
            .filter(|(bytes, _)| scrub.verified.contains(bytes))
        {
            reading.at = end;
        }
        // Stop at a deleted file: its pin would keep the space for as long as the read takes.
        if let Some((_, located)) = reading.content.extent_at(reading.at)
            && read_row(self.view().as_ref(), located.extent.blob)?.is_none()
        {
            return Ok(ScrubStep::Bytes(0));
        }
        let version = reading.version;
        let read = self
            .scrub_slice(reading.association, &reading.content, reading.at)
            .await;
        // A damaged blob file is counted when it is quarantined.
        if matches!(read, Err(StoreError::Damaged(_)))
            && !self.is_unreadable(version)
            && let Some((_, located)) = reading.content.extent_at(reading.at)
            && matches!(located.place, BlobLocation::Inline(_))
        {
            metrics::mine().blobs_damaged.add(1);
        }
        let read = self.report_damage(version, scrub.at.as_ref(), read)?.unwrap_or(0);
        if read > 0 {
            if let Some((bytes, _)) = reading.extent().filter(|(_, end)| *end == reading.at + read) {
                if scrub.verified.len() >= KNOWN_CONTENTS_MAX_COUNT {
                    scrub.verified.clear();
                }
                scrub.verified.insert(bytes);
            }
            reading.at += read;
            scrub.unsaved_bytes += read;
            scrub.reading = Some(reading);
        }
        Ok(ScrubStep::Bytes(read))
    }

    /// Logs a damaged file once in each start, and returns `None` for it.
    fn report_damage<T>(
        &self,
        version: u64,
        file: Option<&(AssociationId, TreePath)>,
        read: Result<T, StoreError>,
    ) -> Result<Option<T>, StoreError> {
        let Err(StoreError::Damaged(place)) = read else {
            return read.map(Some);
        };
        if !self.is_unreadable(version) {
            tracing::error!(
                association = file.map(|(association, _)| association.to_string()),
                path = file.map(|(_, path)| path.to_string()),
                place,
                "cannot read a file: its content is damaged; restore it from a backup"
            );
            self.mark_unreadable(version);
        }
        Ok(None)
    }

    /// Reads a small file, unless it was deleted meanwhile.
    async fn scrub_small(&self, association: AssociationId, row: FileRow) -> Result<(), StoreError> {
        let Some(file) = self.pin_row(association, row)? else {
            return Ok(());
        };
        let content = self.read_pinned(association, &file).for_verification();
        let read = self.scrub_content(association, &content).await;
        self.report_damage(file.row.version, None, read).map(drop)
    }

    /// Verifies all large blobs of a reader that was made [for that](FileReader::for_verification).
    pub(super) async fn scrub_content(
        &self,
        association: AssociationId,
        content: &FileReader,
    ) -> Result<(), StoreError> {
        let mut at = 0;
        loop {
            match self.scrub_slice(association, content, at).await? {
                0 => return Ok(()),
                read => at += read,
            }
        }
    }

    /// Finds the next large file. Checks a limited number of entries.
    fn next_file(&self, scrub: &mut Scrub) -> Result<ScrubStep, StoreError> {
        if std::mem::take(&mut scrub.has_seen_all) {
            return Ok(ScrubStep::Round);
        }
        if scrub.unsaved_bytes >= SCRUB_SAVE_BYTES {
            self.save_position(scrub.at.as_ref())?;
            scrub.unsaved_bytes = 0;
        }
        let (association, after) = match scrub.at.take().filter(|(association, _)| self.owns(*association)) {
            Some((association, after)) => (association, Some(after)),
            None => {
                scrub.verified.clear();
                match self.association_after(None)? {
                    Some(first) => (first, None),
                    None => return Ok(ScrubStep::Round),
                }
            }
        };
        let view = self.view();
        let (mut looked_at, mut found, mut last) = (0, None, None);
        let (root, has_replicas) = (TreePath::root(), self.0.disk.has_replicas());
        walk(
            view.as_ref(),
            association,
            &root,
            after.as_ref(),
            &mut |path, row| {
                looked_at += 1;
                let large = row.size() > INLINE_MAX_BYTES as u64 && !row.is_remote();
                if large {
                    found = Some(TreePath::from_walk(path));
                } else if has_replicas
                    && let Ok(Row::File(file)) = row.to_row()
                    && !file.extents.is_empty()
                {
                    scrub.small.push((association, file));
                }
                if large || looked_at >= SCRUB_LOOK_MAX_COUNT {
                    last = Some(TreePath::from_walk(path));
                    return ControlFlow::Break(());
                }
                ControlFlow::Continue(())
            },
        )?;
        if let Some(path) = found {
            scrub.reading = match self.open(association, &path) {
                Ok(OpenFile { row, content }) => Some(Reading {
                    association,
                    version: row.version,
                    content: content.for_verification(),
                    at: 0,
                }),
                Err(StoreError::Tree(TreeError::NotFound(_) | TreeError::IsDirectory(_))) => None,
                Err(error) => {
                    scrub.at = Some((association, path));
                    return Err(error);
                }
            };
        }
        scrub.at = match last {
            Some(path) => Some((association, path)),
            None => self
                .association_after(Some(association))?
                .map(|next| (next, root)),
        };
        if scrub.at.is_none() {
            self.save_position(None)?;
            scrub.has_seen_all = true;
        }
        Ok(ScrubStep::Bytes(0))
    }

    /// Reads the slice of a file at an offset, and returns its length: 0 at the end, and after damage.
    async fn scrub_slice(
        &self,
        association: AssociationId,
        content: &FileReader,
        at: u64,
    ) -> Result<u64, StoreError> {
        // The file may have been archived since it was found.
        if content.is_remote() {
            return Ok(0);
        }
        let Some(chunk) = content.read_chunk(at, CHECKSUM_SLICE_BYTES as u64).await? else {
            return Ok(0);
        };
        if let FileChunk::File(range) = &chunk {
            let buffer = AlignedBuf::with_capacity(CHECKSUM_SLICE_BYTES + BLOCK_BYTES);
            let read = range.read_blocks(buffer).await;
            if read.is_err()
                && let Some((_, located)) = content.extent_at(at)
                && self.repair(association, &located.extent).await
            {
                return Ok(0);
            }
            match read {
                Err(StoreError::Damaged(_)) => {
                    // A replica that is away may have the right bytes, which its catch-up would discard with the file.
                    if let Some((_, located)) = content.extent_at(at).filter(|_| self.0.disk.has_replicas()) {
                        let cause = "a blob is damaged, and no backup has the right bytes";
                        metrics::mine().blobs_damaged.add(1);
                        self.0
                            .shared
                            .damaged
                            .add(&StoredBytes::of_extent(association, &located.extent), cause);
                        return Err(StoreError::Unavailable(cause.to_owned()));
                    }
                    return self.quarantine(association, range.blob()).await.map(|()| 0);
                }
                read => drop(read?),
            }
        }
        metrics::mine().scrubbed.add(chunk.length());
        Ok(chunk.length())
    }

    /// Moves a blob that does not match its checksum to `damaged/`.
    async fn quarantine(&self, association: AssociationId, blob: BlobId) -> Result<(), StoreError> {
        let directory = log_directory(&self.0.shared.data, self.log_of(association));
        let (from, damaged) = (
            blob::blob_path(&directory.join("blobs"), blob),
            directory.join("damaged"),
        );
        let to = damaged.join(blob.to_string());
        tracing::error!(
            %blob,
            moved_to = %to.display(),
            "a blob does not match its checksum: its files cannot be read; restore them from a backup"
        );
        metrics::mine().blobs_damaged.add(1);
        let disk = &self.0.disk;
        let failed = |error: std::io::Error| StoreError::disk("quarantine", &from, &error);
        disk.create_dir(&damaged).await.map_err(failed)?;
        disk.sync_dir(&directory).await.map_err(failed)?;
        match disk.rename(&from, &to).await {
            // Another job has found the same damage, or the file was deleted.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            renamed => renamed.map_err(failed)?,
        }
        disk.sync_dir(&damaged).await.map_err(failed)?;
        let parent = from.parent().unwrap_or(&directory);
        disk.sync_dir(parent).await.map_err(failed)
    }

    /// Returns the next association of this shard, in the order of the root names.
    fn association_after(&self, after: Option<AssociationId>) -> Result<Option<AssociationId>, StoreError> {
        let after = after.map(filegrid_tree::root_name);
        let mut next = None;
        list_dir(self.view().as_ref(), ROOTS, after.as_deref(), &mut |name, _| {
            next = name.parse().ok().filter(|association| self.owns(*association));
            continue_if(next.is_none())
        })?;
        Ok(next)
    }

    /// Returns the key of the stored position: `v`, then the lowest log of this shard.
    ///
    /// The value is the association and the path, or empty at the end of a round.
    fn position_key(&self) -> Option<Vec<u8>> {
        let log = self.0.committers.borrow().keys().min().copied()?;
        Some(vec![RowKind::ScrubPosition.byte(), log])
    }

    fn saved_position(&self) -> Result<Option<(AssociationId, TreePath)>, StoreError> {
        let Some(key) = self.position_key() else {
            return Ok(None);
        };
        let mut found = None;
        let view = self.view();
        view.get(&key, &mut |value| {
            found = AssociationId::split_from(value).and_then(|(association, path)| {
                let path = TreePath::from_walk(std::str::from_utf8(path).ok()?);
                Some((association, path))
            });
        })?;
        // Ignore an association that was deleted or belongs to another shard now.
        let usable = |(association, _): &(AssociationId, TreePath)| {
            let root = lookup(view.as_ref(), *association, &TreePath::root());
            self.owns(*association) && matches!(root, Ok(Some(Row::Dir(_))))
        };
        Ok(found.filter(usable))
    }

    fn save_position(&self, at: Option<&(AssociationId, TreePath)>) -> Result<(), StoreError> {
        let Some(key) = self.position_key() else {
            return Ok(());
        };
        let mut value = Vec::new();
        if let Some((association, path)) = at {
            value.extend_from_slice(association.as_bytes());
            value.extend_from_slice(path.to_string().as_bytes());
        }
        let mut batch = KvBatch::default();
        batch.put(key, value);
        Ok(self.0.shared.rows.write(batch)?)
    }
}
