//! Appends received bytes to the content of an upload resource.
//!
//! Large parts go to a blob file, which the next request continues, so nothing that is stored is copied. The file gets
//! whole blocks only, because stored bytes are never written again: the rest of a block goes to the log, and so do
//! small parts. These bytes move to the file with the next large part, or once there are many of them.
//!
//! With a file for each request, an upload in thousands of chunks would have to be copied at its end. After a failed
//! write the next request begins another file, because that write may still reach the disk.

use std::time::Instant;

use filegrid_base::error::Error;
use filegrid_base::limits::{BLOCK_BYTES, TRANSFER_BUFFER_MAX_BYTES};
use filegrid_base::uring::AlignedBuf;
use filegrid_base::{clock, metrics};
use filegrid_store::limits::{FILE_EXTENTS_MAX_COUNT, INLINE_MAX_BYTES};
use filegrid_store::{BlobWriter, OpenUpload};
use filegrid_tree::{Extent, FileContent};

use super::read_ahead::Ahead;
use super::receive_file::{SLOW_AFTER, Source, StoredFile, content_of_extents};
use crate::gate::MIDDLE_BYTES;
use crate::limits::{BUFFER_MIN_BYTES, UPLOAD_CHECKPOINT_BYTES};
use crate::{BufferMemory, UserFiles};

/// Parts at the end of an upload that are in the log, before they are joined or move to the blob file.
///
/// Each request writes the list of extents again.
const LOGGED_MAX_COUNT: usize = 64;

/// Reason why [`UploadAppender::receive`] has returned.
pub(super) enum Received {
    /// The source has ended.
    All,
    /// A checkpoint is due.
    Part,
    /// The source has failed.
    Broken(Error),
}

/// Appends the bytes of one request to an upload.
pub(super) struct UploadAppender<'a> {
    files: &'a UserFiles,
    /// The upload before the request; `None` for a new one.
    before: Option<&'a OpenUpload>,
    /// Number of its extents that stay as they are. The others are in the log.
    kept: usize,
    writer: Option<BlobWriter>,
    /// Received bytes that are not written yet.
    buffer: AlignedBuf,
    memory: BufferMemory,
    /// Time at which the buffer was empty.
    since: Instant,
    /// Number of bytes that are still to come; `u64::MAX` if it is unknown.
    remaining: u64,
    /// Length of the written bytes at the last checkpoint.
    saved: u64,
}

impl<'a> UploadAppender<'a> {
    /// Creates an appender for a request with `announced` bytes, or an unknown number of them.
    pub(super) fn new(files: &'a UserFiles, before: Option<&'a OpenUpload>, announced: Option<u64>) -> Self {
        let kept = before.map_or(0, |before| {
            before.resource.row.extents.len() - before.logged_extents
        });
        let remaining = announced.unwrap_or(u64::MAX);
        Self {
            files,
            before,
            // An extent is added for each blob file that could not be continued. In the end all are copied into one.
            kept: if kept < FILE_EXTENTS_MAX_COUNT / 2 {
                kept
            } else {
                0
            },
            writer: None,
            buffer: AlignedBuf::with_capacity(BUFFER_MIN_BYTES),
            memory: files.buffer_memory(),
            since: clock::monotonic(),
            remaining,
            saved: 0,
        }
    }

    fn extents(&self) -> &'a [Extent] {
        let extents = self.before.map(|before| before.resource.row.extents.as_slice());
        extents.unwrap_or_default()
    }

    fn kept_extents(&self) -> &'a [Extent] {
        self.extents().get(..self.kept).unwrap_or_default()
    }

    /// Returns the number of stored bytes behind the extents that stay.
    fn logged_bytes(&self) -> u64 {
        let logged = self.extents().iter().skip(self.kept);
        logged.map(|extent| extent.length).sum()
    }

    /// Returns the length of the upload with all received bytes.
    pub(super) fn length(&self) -> u64 {
        let kept: u64 = self.kept_extents().iter().map(|extent| extent.length).sum();
        let written = self
            .writer
            .as_ref()
            .map_or_else(|| self.logged_bytes(), BlobWriter::length);
        kept + written + self.buffer.len() as u64
    }

    /// Receives bytes until the source ends or fails, or a checkpoint is due.
    ///
    /// # Errors
    ///
    /// Fails if the disk fails. An error of the source is in the result.
    pub(super) async fn receive(&mut self, source: &mut impl Source) -> Result<Received, Error> {
        let mut is_paused = false;
        loop {
            if self.buffer.capacity() - self.buffer.len() < BLOCK_BYTES {
                self.make_room().await?;
                let written = self.writer.as_ref().map_or(0, BlobWriter::length);
                if written - self.saved >= UPLOAD_CHECKPOINT_BYTES {
                    return Ok(Received::Part);
                }
            }
            if let Some(writer) = &mut self.writer
                && (is_paused || clock::monotonic() - self.since > SLOW_AFTER)
            {
                writer.settle().await?;
            }
            let read = source.read_unless_paused(self.buffer.spare_mut()).await;
            is_paused = matches!(read, Ok(None));
            match read {
                Ok(Some(0)) => return Ok(Received::All),
                Ok(Some(n)) => {
                    self.buffer.advance(n);
                    self.remaining = self.remaining.saturating_sub(n as u64);
                    if let Some(via) = source.via() {
                        metrics::mine().via(via).received.add(n as u64);
                    }
                }
                Ok(None) => self.release_memory().await?,
                Err(error) => return Ok(Received::Broken(error)),
            }
        }
    }

    /// Makes room in a full buffer. Small parts stay in memory, unless that is short.
    async fn make_room(&mut self) -> Result<(), Error> {
        if self.writer.is_none()
            && self.buffer.capacity() < MIDDLE_BYTES
            && self.memory.fit(MIDDLE_BYTES) == MIDDLE_BYTES
        {
            self.replace_buffer(MIDDLE_BYTES);
            return Ok(());
        }
        let next = if clock::monotonic() - self.since > SLOW_AFTER {
            BUFFER_MIN_BYTES
        } else if self.remaining <= INLINE_MAX_BYTES as u64 {
            MIDDLE_BYTES
        } else {
            TRANSFER_BUFFER_MAX_BYTES
        };
        self.write_blocks(next).await
    }

    /// Releases memory, because the client has paused.
    async fn release_memory(&mut self) -> Result<(), Error> {
        if self.buffer.capacity() <= BUFFER_MIN_BYTES {
            return Ok(());
        }
        if self.writer.is_some() {
            return self.write_blocks(BUFFER_MIN_BYTES).await;
        }
        if self.buffer.len() + BLOCK_BYTES <= BUFFER_MIN_BYTES {
            self.replace_buffer(BUFFER_MIN_BYTES);
        }
        Ok(())
    }

    fn replace_buffer(&mut self, capacity: usize) {
        let mut other = AlignedBuf::with_capacity(self.memory.fit(capacity));
        other.append(&self.buffer);
        self.buffer = other;
    }

    /// Writes the whole blocks of the buffer to the blob file. The next buffer has `capacity` bytes.
    async fn write_blocks(&mut self, capacity: usize) -> Result<(), Error> {
        let mut writer = match self.writer.take() {
            Some(writer) => writer,
            None => self.open_writer().await?,
        };
        let whole = self.buffer.len() / BLOCK_BYTES * BLOCK_BYTES;
        let blocks = self.buffer.split_front(whole);
        if whole > 0 {
            writer.write(blocks).await?;
        }
        self.replace_buffer(capacity);
        self.writer = Some(writer);
        self.since = clock::monotonic();
        Ok(())
    }

    /// Opens the blob file, and copies to it what the log has of the upload.
    async fn open_writer(&mut self) -> Result<BlobWriter, Error> {
        let mut writer = self.files.blob_writer(self.kept_extents().last()).await?;
        let logged = self.logged_bytes();
        if self.remaining < u64::MAX {
            writer.announce((logged + self.buffer.len() as u64).saturating_add(self.remaining));
        }
        let Some(before) = self.before.filter(|_| logged > 0) else {
            return Ok(writer);
        };
        let end = before.resource.row.size;
        let (mut at, mut ahead) = (end - logged, Ahead::default());
        let mut copied = AlignedBuf::with_capacity(MIDDLE_BYTES);
        while at < end {
            if copied.len() == copied.capacity() {
                writer.write(copied).await?;
                copied = AlignedBuf::with_capacity(MIDDLE_BYTES);
            }
            let rest = usize::try_from(end - at).unwrap_or(usize::MAX);
            let spare = copied.spare_mut();
            let most = rest.min(spare.len());
            let spare = spare.get_mut(..most).unwrap_or_default();
            let read = ahead.read(&before.content, at, spare).await?;
            if read == 0 {
                return Err(too_short());
            }
            copied.advance(read);
            at += read as u64;
        }
        let mut joined = AlignedBuf::with_capacity(copied.len() + self.buffer.len());
        joined.append(&copied);
        joined.append(&self.buffer);
        self.buffer = joined;
        Ok(writer)
    }

    /// Makes the blob file durable, and returns the content up to its end; `None` without such a file.
    ///
    /// # Errors
    ///
    /// Fails if the disk fails.
    pub(super) async fn checkpoint(&mut self) -> Result<Option<FileContent>, Error> {
        let kept = self.kept_extents();
        let Some(writer) = &mut self.writer else {
            return Ok(None);
        };
        let extent = writer.sync().await?;
        self.saved = writer.length();
        Ok(Some(content_of_extents(join(kept, extent))))
    }

    /// Returns the content with all received bytes. It is durable, except for the small blobs.
    ///
    /// `is_complete` is true if the file has no further bytes.
    ///
    /// # Errors
    ///
    /// Fails if the disk fails.
    pub(super) async fn finish(mut self, is_complete: bool) -> Result<StoredFile, Error> {
        if self.writer.is_none() {
            let logged = self.extents().len() - self.kept;
            let moved = self.logged_bytes() + self.buffer.len() as u64;
            let is_small = moved <= INLINE_MAX_BYTES as u64;
            if (moved == 0 && self.kept > 0) || (!is_complete && is_small && logged < LOGGED_MAX_COUNT) {
                return self.append_to_log(self.extents(), self.buffer.to_vec()).await;
            }
            if is_small && (!is_complete || self.kept == 0) {
                let bytes = self.read_logged().await?;
                return self.append_to_log(self.kept_extents(), bytes).await;
            }
        }
        self.write_blocks(BUFFER_MIN_BYTES).await?;
        let Some(mut writer) = self.writer.take() else {
            return Err(Error::Internal(
                "cannot finish an upload: its blob file is not open".to_owned(),
            ));
        };
        let rest = std::mem::replace(&mut self.buffer, AlignedBuf::with_capacity(0));
        if is_complete && !rest.is_empty() {
            writer.write(rest).await?;
            let (extent, pin) = writer.finish().await?;
            let content = content_of_extents(join(self.kept_extents(), extent));
            return Ok(StoredFile::pinned(content, pin));
        }
        let (extent, pin) = writer.finish().await?;
        let extents = join(self.kept_extents(), extent);
        let logged = self.append_to_log(&extents, rest.to_vec()).await?;
        Ok(StoredFile { pin, ..logged })
    }

    /// Returns what the log has of the upload, followed by the received bytes.
    async fn read_logged(&self) -> Result<Vec<u8>, Error> {
        let logged = self.logged_bytes();
        let mut bytes = vec![0; usize::try_from(logged).unwrap_or(0)];
        if let Some(before) = self.before {
            let start = before.resource.row.size - logged;
            let read = Ahead::default().fill(&before.content, start, &mut bytes).await?;
            if read < bytes.len() {
                return Err(too_short());
            }
        }
        bytes.extend_from_slice(&self.buffer);
        Ok(bytes)
    }

    /// Returns the content of some extents followed by bytes that go to the log.
    async fn append_to_log(&self, extents: &[Extent], bytes: Vec<u8>) -> Result<StoredFile, Error> {
        let mut stored = StoredFile::small(self.files.store(), bytes.into()).await?;
        if !extents.is_empty() {
            stored.content = content_of_extents([extents, &stored.content.extents].concat());
        }
        Ok(stored)
    }
}

fn too_short() -> Error {
    Error::Damaged("an upload is shorter than its row says".to_owned())
}

/// Returns extents followed by another one.
///
/// If that continues the last of them in the same blob, both become one.
fn join(extents: &[Extent], next: Extent) -> Vec<Extent> {
    let mut joined = extents.to_vec();
    match joined.last_mut() {
        Some(last) if last.blob == next.blob && last.offset + last.length == next.offset => {
            last.crc32 = content_of_extents(vec![*last, next]).crc32;
            last.length += next.length;
        }
        _ => joined.push(next),
    }
    joined
}

#[cfg(test)]
mod tests {
    use filegrid_tree::Id;

    use super::*;

    #[test]
    fn extents_that_follow_each_other_in_a_blob_become_one() {
        let extent = |blob, offset, bytes: &[u8]| Extent {
            blob: Id([blob; 16]),
            offset,
            length: bytes.len() as u64,
            crc32: crc32fast::hash(bytes),
        };
        let first = extent(1, 0, b"abcd");
        assert_eq!(join(&[], first), [first]);
        assert_eq!(join(&[first], extent(1, 4, b"ef")), [extent(1, 0, b"abcdef")]);
        for other in [extent(2, 4, b"ef"), extent(1, 8, b"ef")] {
            assert_eq!(join(&[first], other), [first, other]);
        }
    }
}
