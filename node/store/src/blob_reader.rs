//! Opens the files of large blobs, and reads and verifies the records of inline blobs.

use std::cell::RefCell;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use filegrid_base::limits::BLOCK_BYTES;
use filegrid_base::uring::AlignedBuf;
use filegrid_common::limits::REPLICAS_MAX_COUNT;
use filegrid_tree::BlobId;
use futures::lock::Mutex;

use super::blob::blob_path;
use super::log::{RECORD_HEADER_BYTES, RecordKind, RecordLocation, segment_name, verify_record};
use super::record_payload::BLOB_ID_BYTES;
use super::{CommitterRequest, CommitterSender, DamagedContent, Shared, StoreError};
use crate::disk::{Disk, DiskFile, OpenHow};
use crate::limits::{INLINE_MAX_BYTES, OPEN_SEGMENTS_MAX_COUNT, PICTURE_READS_MAX_COUNT};

/// Open segments of a shard, for reading inline blobs.
pub(super) struct Reader {
    pub(super) disk: Rc<dyn Disk>,
    data: PathBuf,
    pub(super) damaged: Arc<DamagedContent>,
    committers: Vec<CommitterSender>,
    segments: RefCell<HashMap<SegmentKey, Rc<dyn DiskFile>>>,
    /// A picture that is not in the page cache is read under one of these locks.
    picture_turns: [Mutex<()>; PICTURE_READS_MAX_COUNT],
}

/// Log, segment number, and true if reads bypass the page cache.
type SegmentKey = (u8, u32, bool);

impl Reader {
    pub(super) fn new(disk: Rc<dyn Disk>, shared: &Shared) -> Self {
        Self {
            disk,
            data: shared.data.clone(),
            damaged: Arc::clone(&shared.damaged),
            committers: shared.committers.clone(),
            segments: RefCell::new(HashMap::new()),
            picture_turns: Default::default(),
        }
    }

    async fn open(&self, path: &Path, direct: bool) -> std::io::Result<Rc<dyn DiskFile>> {
        let how = OpenHow {
            direct,
            ..OpenHow::READ
        };
        self.disk.open(path, how).await
    }

    pub(super) async fn blob(
        &self,
        log: u8,
        blob: BlobId,
        direct: bool,
    ) -> Result<Rc<dyn DiskFile>, StoreError> {
        let path = blob_path(&super::log_directory(&self.data, log).join("blobs"), blob);
        self.open(&path, direct)
            .await
            .map_err(|error| match error.kind() {
                // Nobody removes a pinned blob, but the scrub may have moved a damaged one.
                std::io::ErrorKind::NotFound => {
                    StoreError::Damaged(format!(
                        "cannot read {}: the file is missing; look for it in damaged/, or restore it from a backup",
                        path.display()
                    ))
                }
                _ => StoreError::disk("open", &path, &error),
            })
    }

    fn segment_path(&self, log: u8, segment: u32) -> PathBuf {
        super::log_directory(&self.data, log)
            .join("log")
            .join(segment_name(segment))
    }

    async fn segment(&self, log: u8, segment: u32, direct: bool) -> Result<Rc<dyn DiskFile>, StoreError> {
        if let Some(file) = self.segments.borrow().get(&(log, segment, direct)) {
            return Ok(Rc::clone(file));
        }
        let path = self.segment_path(log, segment);
        let file = self
            .open(&path, direct)
            .await
            .map_err(|error| StoreError::disk("open", &path, &error))?;
        let mut segments = self.segments.borrow_mut();
        if segments.len() >= OPEN_SEGMENTS_MAX_COUNT {
            segments.clear();
        }
        segments.insert((log, segment, direct), Rc::clone(&file));
        Ok(file)
    }

    /// Reads an inline blob, and verifies ID, generation and checksum of its record.
    pub(super) async fn record(
        &self,
        log: u8,
        blob: BlobId,
        place: &RecordLocation,
        direct: bool,
    ) -> Result<Bytes, StoreError> {
        let file = self.segment(log, place.segment, direct).await?;
        let bytes = RECORD_HEADER_BYTES + place.length as usize;
        let block = BLOCK_BYTES as u64;
        // Direct I/O reads whole blocks.
        let start = if direct {
            u64::from(place.offset) % block
        } else {
            0
        };
        let start = usize::try_from(start).unwrap_or(0);
        let wanted = if direct {
            (start + bytes).next_multiple_of(BLOCK_BYTES)
        } else {
            bytes
        };
        let offset = u64::from(place.offset) - start as u64;
        let new_buffer = || {
            let mut buffer = AlignedBuf::with_capacity(wanted);
            buffer.resize_to_fill(wanted);
            buffer
        };
        let mut buffer = new_buffer();
        let buffer = if !direct && file.try_read_cached(&mut buffer, offset) == Some(bytes) {
            buffer
        } else {
            drop(buffer);
            let [.., lowest] = blob.0;
            let _turn = match self
                .picture_turns
                .get(usize::from(lowest) % PICTURE_READS_MAX_COUNT)
            {
                Some(turn) if bytes > INLINE_MAX_BYTES => Some(turn.lock().await),
                Some(_) | None => None,
            };
            let (read, buffer) = file.read_at(new_buffer(), offset).await;
            let read = read.map_err(|error| cannot_read(blob, &error))?;
            if read < start + bytes {
                return Err(damaged(log, blob, place, "the segment is too short"));
            }
            buffer
        };
        let record = buffer.get(start..).unwrap_or_default();
        let payload = inline_payload(record, blob, place).map_err(|why| damaged(log, blob, place, &why))?;
        let end = start + RECORD_HEADER_BYTES + payload.len();
        let from = start + RECORD_HEADER_BYTES + BLOB_ID_BYTES;
        Ok(Bytes::from_owner(buffer).slice(from..end))
    }

    /// Reads an inline blob from another replica, and lets the committer write it to the log again.
    pub(super) async fn fetch(&self, log: u8, blob: BlobId, place: RecordLocation) -> Option<Bytes> {
        let (path, start) = (self.segment_path(log, place.segment), u64::from(place.offset));
        let range = start..start + RECORD_HEADER_BYTES as u64 + u64::from(place.length);
        for replica in 0..usize::from(REPLICAS_MAX_COUNT) {
            if let Some(record) = self.disk.read_replica(replica, &path, range.clone()).await
                && let Ok(payload) = inline_payload(&record, blob, &place)
            {
                let repair = CommitterRequest::Repair(blob, place, payload.to_vec());
                // The node is stopping. The next read finds the damage again.
                let _ = self.committers.get(usize::from(log))?.unbounded_send(repair);
                return Some(record.slice(RECORD_HEADER_BYTES + BLOB_ID_BYTES..));
            }
        }
        None
    }
}

/// Verifies the record of an inline blob, and returns its payload, which begins with the ID.
pub(super) fn inline_payload<'r>(
    record: &'r [u8],
    blob: BlobId,
    place: &RecordLocation,
) -> Result<&'r [u8], String> {
    // Compaction copies the record under another kind.
    let payload = verify_record(record, place, RecordKind::Blob)
        .or_else(|_| verify_record(record, place, RecordKind::MovedBlob))
        .map_err(|damage| damage.to_string())?;
    if payload.first_chunk() != Some(&blob.0) {
        return Err("the record holds another blob".to_owned());
    }
    Ok(payload)
}

pub(super) fn cannot_read(blob: BlobId, error: &std::io::Error) -> StoreError {
    StoreError::Disk(format!("cannot read blob {blob}: {error}"))
}

fn damaged(log: u8, blob: BlobId, place: &RecordLocation, why: &str) -> StoreError {
    StoreError::Damaged(format!(
        "cannot read blob {blob} in segment {} of log {log} at byte {}: {why}",
        place.segment, place.offset
    ))
}
