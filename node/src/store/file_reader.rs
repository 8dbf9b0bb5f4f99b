//! Reads pinned files in chunks, from the log or from blob files.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::ops::Deref;
use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use filegrid_tree::{BlobId, Extent};

use super::StoreError;
use super::blob::blob_path;
use super::blob_index::BlobLocation;
use super::hot_files::{HotFile, NewHotFile};
use super::log::{RECORD_HEADER_BYTES, RecordKind, RecordLocation, segment_name, verify_record};
use super::pins::PinSet;
use super::record_payload::BLOB_ID_BYTES;
use super::remote_content::RemoteReader;
use crate::disk::{Access, Disk, DiskFile, OpenHow};
use crate::limits;
use crate::uring::AlignedBuf;

/// An extent, with the location of its blob.
#[derive(Debug, Clone, Copy)]
pub(super) struct Located {
    pub extent: Extent,
    pub place: BlobLocation,
}

/// Reader of a file's bytes.
pub struct FileReader {
    reader: Rc<Reader>,
    log: u8,
    located: Vec<Located>,
    /// True if reads bypass the page cache.
    direct: bool,
    /// Blob that was read last.
    ///
    /// Chunks of one blob follow each other, and the kernel reads ahead only for a file that stays open.
    last: RefCell<Option<(BlobId, Source)>>,
    /// Pins of the blobs; `None` for a large blob that its writer has pinned.
    pins: Option<Arc<PinSet>>,
    /// Reader of content at a storage target. There are no blobs then.
    remote: Option<Box<RemoteReader>>,
    /// File to keep in memory once its blob is read.
    new_hot_file: Cell<Option<Box<NewHotFile>>>,
    /// The file, if it is in memory.
    hot_file: Option<Rc<HotFile>>,
}

/// A blob that is open.
#[derive(Clone)]
enum Source {
    /// An inline blob, in memory.
    Record(Bytes),
    /// The file of a large blob.
    File(OpenBlob),
}

/// The open file of a large blob.
#[derive(Clone)]
pub struct OpenBlob {
    blob: BlobId,
    file: Rc<dyn DiskFile>,
}

/// Consecutive bytes of a file.
pub enum FileChunk {
    /// Verified bytes of an inline blob, or bytes from a storage target.
    Bytes(Bytes),
    /// Range of a large blob's file, which the caller sends or reads.
    File {
        /// File of the blob.
        file: OpenBlob,
        /// Offset of the first byte in the file.
        offset: u64,
        /// Number of bytes.
        length: u64,
    },
}

impl Deref for OpenBlob {
    type Target = dyn DiskFile;

    fn deref(&self) -> &Self::Target {
        self.file.as_ref()
    }
}

impl OpenBlob {
    /// Fills the whole length of a buffer with the bytes from `offset` on.
    ///
    /// # Errors
    ///
    /// If the disk fails, or the file is too short.
    pub async fn read_exact(&self, buffer: AlignedBuf, offset: u64) -> Result<AlignedBuf, StoreError> {
        let wanted = buffer.len();
        let (read, buffer) = self.read(buffer, offset).await?;
        if read < wanted {
            return Err(StoreError::Damaged(format!(
                "cannot read blob {}: its file is too short",
                self.blob
            )));
        }
        Ok(buffer)
    }

    async fn read(&self, buffer: AlignedBuf, offset: u64) -> Result<(usize, AlignedBuf), StoreError> {
        let (read, buffer) = self.file.read_at(buffer, offset).await;
        let read = read.map_err(|error| cannot_read(self.blob, &error))?;
        Ok((read, buffer))
    }
}

impl FileChunk {
    /// Returns the number of bytes.
    #[must_use]
    pub fn length(&self) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::File { length, .. } => *length,
        }
    }

    /// Reads a chunk of a large blob in whole blocks, for files that bypass the page cache.
    ///
    /// The buffer must have room for one block more than the chunk. Returns the range of the chunk in it, or
    /// `None` if the file is too short.
    pub(crate) async fn read_blocks(
        &self,
        mut buffer: AlignedBuf,
    ) -> Result<(AlignedBuf, Option<std::ops::Range<usize>>), StoreError> {
        let Self::File { file, offset, length } = self else {
            return Ok((buffer, None));
        };
        let skipped = usize::try_from(offset % limits::BLOCK_BYTES as u64).unwrap_or(0);
        let end = skipped.saturating_add(usize::try_from(*length).unwrap_or(usize::MAX));
        buffer.resize_to_fill(end.next_multiple_of(limits::BLOCK_BYTES));
        let (read, buffer) = file.read(buffer, offset - skipped as u64).await?;
        Ok((buffer, (end <= read).then_some(skipped..end)))
    }

    /// Returns the bytes that are in memory; none for a large blob.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::File { .. } => &[],
        }
    }
}

impl FileReader {
    pub(super) fn new(reader: Rc<Reader>, log: u8, located: Vec<Located>, pins: Option<Arc<PinSet>>) -> Self {
        Self {
            reader,
            log,
            located,
            direct: false,
            last: RefCell::default(),
            pins,
            remote: None,
            new_hot_file: Cell::default(),
            hot_file: None,
        }
    }

    /// Makes the reader return the bytes of a file that is in memory.
    pub(super) fn with_hot_file(mut self, file: Rc<HotFile>) -> Self {
        self.hot_file = Some(file);
        self
    }

    /// Returns a file with the whole verified content, if that is in memory and worth `sendfile`.
    #[must_use]
    pub fn memory_file(&self) -> Option<BorrowedFd<'_>> {
        self.hot_file.as_ref()?.memory_file()
    }

    /// Returns what [`FileReader::set_notes`] has stored for the same state of the file.
    #[must_use]
    pub fn notes<T: 'static>(&self) -> Option<Rc<T>> {
        let notes = self.hot_file.as_ref()?.notes.get()?;
        Rc::clone(notes).downcast().ok()
    }

    /// Stores what a protocol has derived from the row and the content of the file. The first call wins.
    ///
    /// Does nothing unless the file is in memory.
    pub fn set_notes<T: 'static>(&self, notes: &Rc<T>) {
        if let Some(file) = &self.hot_file {
            let notes: Rc<dyn Any> = Rc::<T>::clone(notes);
            let _ = file.notes.set(notes);
        }
    }

    /// Makes the reader keep a file in memory once its blob is read.
    pub(super) fn with_new_hot_file(self, file: Option<NewHotFile>) -> Self {
        self.new_hot_file.set(file.map(Box::new));
        self
    }

    /// Makes the reader return the content at a storage target, if there is some.
    pub(super) fn with_remote(mut self, remote: Option<RemoteReader>) -> Self {
        self.remote = remote.map(Box::new);
        self
    }

    /// Returns true if the content is at a storage target.
    #[must_use]
    pub fn is_remote(&self) -> bool {
        self.remote.is_some()
    }

    /// Opens content at a storage target. Does nothing for a file that the node has.
    ///
    /// Call this before a reply begins: later, an error can only break the connection.
    ///
    /// # Errors
    ///
    /// [`StoreError::Restoring`] or [`StoreError::Unavailable`].
    pub async fn open_at(&self, offset: u64) -> Result<(), StoreError> {
        if let Some(remote) = &self.remote {
            remote.read(offset, 0).await?;
        }
        Ok(())
    }

    /// Makes reads bypass the page cache.
    ///
    /// Chunks of large blobs must then be read in whole blocks of [`limits::BLOCK_BYTES`].
    pub(crate) fn with_direct_io(mut self) -> Self {
        self.direct = true;
        self
    }

    /// Returns the longest chunk within one extent that starts at `offset` and has at most `max` bytes.
    ///
    /// Returns `None` at the end of the file.
    ///
    /// # Errors
    ///
    /// [`StoreError::Damaged`] if an inline blob does not match its checksum or is not at its location. Those of
    /// [`FileReader::open_at`].
    pub async fn read_chunk(&self, offset: u64, max: u64) -> Result<Option<FileChunk>, StoreError> {
        if let Some(remote) = &self.remote {
            return Ok(remote.read(offset, max).await?.map(FileChunk::Bytes));
        }
        let mut start = 0;
        for Located { extent, place } in &self.located {
            if offset >= start + extent.length {
                start += extent.length;
                continue;
            }
            let skip = offset - start;
            let length = (extent.length - skip).min(max);
            let from = extent.offset + skip;
            return Ok(Some(match self.source(extent.blob, place).await? {
                Source::File(file) => FileChunk::File {
                    file,
                    offset: from,
                    length,
                },
                Source::Record(bytes) => FileChunk::Bytes(part_of(extent.blob, &bytes, from, length)?),
            }));
        }
        Ok(None)
    }

    async fn source(&self, blob: BlobId, place: &BlobLocation) -> Result<Source, StoreError> {
        if let Some((known, source)) = &*self.last.borrow()
            && *known == blob
        {
            return Ok(source.clone());
        }
        let source = match place {
            BlobLocation::File => Source::File(OpenBlob {
                blob,
                file: self.reader.blob(self.log, blob, self.direct).await?,
            }),
            BlobLocation::Inline(_) if let Some(file) = &self.hot_file => {
                Source::Record(file.bytes().map_err(|error| cannot_read(blob, &error))?)
            }
            BlobLocation::Inline(place) => {
                let bytes = self.record(blob, *place).await?;
                if let Some(file) = self.new_hot_file.take() {
                    file.keep(&bytes);
                }
                Source::Record(bytes)
            }
        };
        self.last.replace(Some((blob, source.clone())));
        Ok(source)
    }

    /// Reads an inline blob. If compaction has moved its record, reads the copy.
    async fn record(&self, blob: BlobId, mut place: RecordLocation) -> Result<Bytes, StoreError> {
        loop {
            let read = self.reader.record(self.log, blob, &place, self.direct).await;
            let copy = match (&read, &self.pins) {
                (Err(_), Some(pins)) => pins.place(blob).filter(|copy| *copy != place),
                _ => None,
            };
            match copy {
                Some(copy) => place = copy,
                None => return read,
            }
        }
    }
}

/// Open segments of a shard, for reading inline blobs.
pub(super) struct Reader {
    disk: Rc<dyn Disk>,
    data: PathBuf,
    segments: RefCell<HashMap<SegmentKey, Rc<dyn DiskFile>>>,
}

/// Log, segment number, and true if reads bypass the page cache.
type SegmentKey = (u8, u32, bool);

const READ: OpenHow = OpenHow {
    access: Access::Read,
    create_new: false,
    direct: false,
    dsync: false,
};

impl Reader {
    pub(super) fn new(disk: Rc<dyn Disk>, data: PathBuf) -> Self {
        Self {
            disk,
            data,
            segments: RefCell::new(HashMap::new()),
        }
    }

    async fn blob(&self, log: u8, blob: BlobId, direct: bool) -> Result<Rc<dyn DiskFile>, StoreError> {
        let path = blob_path(&super::log_directory(&self.data, log).join("blobs"), blob);
        self.disk
            .open(&path, OpenHow { direct, ..READ })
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

    async fn segment(&self, log: u8, segment: u32, direct: bool) -> Result<Rc<dyn DiskFile>, StoreError> {
        if let Some(file) = self.segments.borrow().get(&(log, segment, direct)) {
            return Ok(Rc::clone(file));
        }
        let path = super::log_directory(&self.data, log)
            .join("log")
            .join(segment_name(segment));
        let file = self
            .disk
            .open(&path, OpenHow { direct, ..READ })
            .await
            .map_err(|error| StoreError::disk("open", &path, &error))?;
        let mut segments = self.segments.borrow_mut();
        if segments.len() >= limits::OPEN_SEGMENTS_MAX_COUNT {
            segments.clear();
        }
        segments.insert((log, segment, direct), Rc::clone(&file));
        Ok(file)
    }

    /// Reads an inline blob, and verifies ID, generation and checksum of its record.
    async fn record(
        &self,
        log: u8,
        blob: BlobId,
        place: &RecordLocation,
        direct: bool,
    ) -> Result<Bytes, StoreError> {
        let file = self.segment(log, place.segment, direct).await?;
        let bytes = RECORD_HEADER_BYTES + place.length as usize;
        let block = limits::BLOCK_BYTES as u64;
        // Direct I/O reads whole blocks.
        let start = if direct {
            u64::from(place.offset) % block
        } else {
            0
        };
        let start = usize::try_from(start).unwrap_or(0);
        let wanted = if direct {
            (start + bytes).next_multiple_of(limits::BLOCK_BYTES)
        } else {
            bytes
        };
        let offset = u64::from(place.offset) - start as u64;
        let mut buffer = AlignedBuf::with_capacity(wanted);
        buffer.resize_to_fill(wanted);
        let buffer = if !direct && file.try_read_cached(&mut buffer, offset) == Some(bytes) {
            buffer
        } else {
            let (read, buffer) = file.read_at(buffer, offset).await;
            let read = read.map_err(|error| cannot_read(blob, &error))?;
            if read < start + bytes {
                return Err(damaged(log, blob, place, "the segment is too short"));
            }
            buffer
        };
        let record = buffer.get(start..).unwrap_or_default();
        // Compaction copies the record under another kind.
        let payload = verify_record(record, place, RecordKind::Blob)
            .or_else(|_| verify_record(record, place, RecordKind::MovedBlob))
            .map_err(|damage| damaged(log, blob, place, &damage.to_string()))?;
        if payload.first_chunk() != Some(&blob.0) {
            return Err(damaged(log, blob, place, "the record holds another blob"));
        }
        let end = start + RECORD_HEADER_BYTES + payload.len();
        let from = start + RECORD_HEADER_BYTES + BLOB_ID_BYTES;
        Ok(Bytes::from_owner(buffer).slice(from..end))
    }
}

/// Returns a range of an inline blob.
fn part_of(blob: BlobId, bytes: &Bytes, from: u64, length: u64) -> Result<Bytes, StoreError> {
    let end = from.saturating_add(length);
    if end > bytes.len() as u64 {
        return Err(StoreError::Damaged(format!(
            "cannot read blob {blob}: it is shorter than its extent"
        )));
    }
    let (from, end) = (usize::try_from(from), usize::try_from(end));
    Ok(bytes.slice(from.unwrap_or(0)..end.unwrap_or(0)))
}

fn cannot_read(blob: BlobId, error: &std::io::Error) -> StoreError {
    StoreError::Disk(format!("cannot read blob {blob}: {error}"))
}

fn damaged(log: u8, blob: BlobId, place: &RecordLocation, why: &str) -> StoreError {
    StoreError::Damaged(format!(
        "cannot read blob {blob} in segment {} of log {log} at byte {}: {why}",
        place.segment, place.offset
    ))
}
