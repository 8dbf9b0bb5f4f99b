//! Content that is stored, and that no file refers to yet.

use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use filegrid_base::limits::{BLOCK_BYTES, TRANSFER_BUFFER_MAX_BYTES};
use filegrid_base::uring::AlignedBuf;
use filegrid_tree::{AssociationId, Extent, FileContent, FileRow, TreePath};
use futures::channel::oneshot;
use futures::future::{Either, select};
use futures::{SinkExt as _, StreamExt as _};

use super::remote_content::RemoteReader;
use super::{
    BlobWriter, Fetch, FileChunk, FileReader, FileSender, FileStream, InlineBlob, PinSet, StagedBlob, Store,
    StoreError, sha256_of,
};
use crate::limits::{INLINE_MAX_BYTES, SEND_SLICE_BYTES};

/// Content for a command of another thread. Its blobs are removed unless a command refers to them.
#[derive(Debug)]
pub struct StagedContent {
    /// Extents and checksums.
    pub content: FileContent,
    /// Small blob, which goes into the log with the command.
    pub(super) inline_blobs: Vec<InlineBlob>,
    /// Keeps a large blob.
    pub(super) pins: PinSet,
}

/// Contents of many files for one command of another thread. They take no memory for their bytes.
#[derive(Debug, Default)]
pub struct StagedFiles {
    pub(super) small: Vec<StagedBlob>,
    pub(super) large: Vec<PinSet>,
}

/// Range of one version of a file.
pub struct VersionRange {
    /// UUID of the association.
    pub association: AssociationId,
    /// The file.
    pub file: WantedFile,
    /// Bytes to read.
    pub range: Range<u64>,
}

/// File whose bytes another thread wants.
pub enum WantedFile {
    /// The file at a path, if it has this version.
    Version(TreePath, u64),
    /// A file with its content at a storage target, or held content. No path may lead to it.
    Remote(Box<FileRow>),
}

/// Returns the content of a file that has one blob.
#[must_use]
pub fn content_of(extent: Extent, sha256: Option<[u8; 32]>) -> FileContent {
    FileContent {
        size: extent.length,
        crc32: extent.crc32,
        sha256,
        extents: vec![extent],
    }
}

impl Store {
    /// Returns content and blob of a file that is small enough for the log. An empty file has no blob.
    ///
    /// The content lacks the SHA-256 of the blob, see [`Store::begin_sha256`].
    ///
    /// # Errors
    ///
    /// If this start has used up its IDs.
    pub fn small_content(
        &self,
        bytes: impl Into<Bytes>,
    ) -> Result<(FileContent, Option<InlineBlob>), StoreError> {
        let bytes: Bytes = bytes.into();
        if bytes.is_empty() {
            let content = FileContent {
                extents: Vec::new(),
                size: 0,
                crc32: 0,
                sha256: Some(sha256_of(&[])),
            };
            return Ok((content, None));
        }
        let blob = InlineBlob::new(self.blob_id()?, bytes);
        Ok((content_of(blob.extent(), None), Some(blob)))
    }

    /// Works like [`Store::small_content`], and waits for the SHA-256.
    ///
    /// # Errors
    ///
    /// If this start has used up its IDs.
    pub async fn hashed_content(
        &self,
        bytes: Bytes,
    ) -> Result<(FileContent, Option<InlineBlob>), StoreError> {
        let (mut content, blob) = self.small_content(bytes)?;
        if let Some(blob) = &blob {
            content.sha256 = self.begin_sha256(blob.bytes().clone()).await.ok();
        }
        Ok((content, blob))
    }

    /// Stores the bytes of another thread, so that a command can refer to them.
    ///
    /// With a relaxed log, small content gets a file too, which is synced. It may have been safe at a storage target
    /// for long, and must not be lost with the last changes.
    pub(super) async fn store_stream(
        &self,
        association: AssociationId,
        mut bytes: FileStream,
        fetch: Option<Arc<Fetch>>,
        is_relaxed: bool,
    ) -> Result<StagedContent, StoreError> {
        if bytes.remaining() == 0 || (!is_relaxed && bytes.remaining() <= INLINE_MAX_BYTES as u64) {
            let mut all = Vec::with_capacity(usize::try_from(bytes.remaining()).unwrap_or(0));
            while let Some(chunk) = bytes.next().await {
                all.extend_from_slice(&chunk?);
            }
            let (content, blob) = self.hashed_content(all.into()).await?;
            return Ok(StagedContent {
                content,
                inline_blobs: blob.into_iter().collect(),
                pins: PinSet::default(),
            });
        }
        let mut writer = self.blob_writer(association).await?;
        writer.announce(bytes.remaining());
        let mut buffer = AlignedBuf::with_capacity(TRANSFER_BUFFER_MAX_BYTES);
        while let Some(mut chunk) = next_chunk(&mut bytes, &mut writer, fetch.as_deref()).await? {
            while !chunk.is_empty() {
                chunk.advance(buffer.append(&chunk));
                if buffer.len() == buffer.capacity() {
                    writer.write(buffer).await?;
                    buffer = AlignedBuf::with_capacity(TRANSFER_BUFFER_MAX_BYTES);
                }
            }
        }
        if !buffer.is_empty() {
            writer.write(buffer).await?;
        }
        let (content, pins) = writer.finish_content().await?;
        Ok(StagedContent {
            content,
            inline_blobs: Vec::new(),
            pins,
        })
    }

    /// Sends a range of a file to another thread.
    ///
    /// The reply is `None` if the path has another version or no file now.
    pub(super) async fn stream_file(
        &self,
        wanted: VersionRange,
        reply: oneshot::Sender<Result<Option<FileStream>, StoreError>>,
    ) {
        let opened = self.open_version(&wanted);
        let (content, range) = match opened {
            Ok(Some(opened)) => opened,
            // The receiver may be gone.
            Ok(None) => return drop(reply.send(Ok(None))),
            Err(error) => return drop(reply.send(Err(error))),
        };
        let first = match read_slice(&content, &range).await {
            Ok(first) => first,
            Err(error) => return drop(reply.send(Err(error))),
        };
        let (mut chunks, stream) = FileStream::channel(range.end - range.start);
        let rest = range.start + first.len() as u64..range.end;
        // Most files have one chunk. It is in the stream before the other thread wakes, which so wakes only once.
        let _ = chunks.try_send(Ok(first));
        if reply.send(Ok(Some(stream))).is_ok() {
            send_rest(&content, rest, chunks).await;
        }
    }

    /// Opens a version of a file; `None` if the path has another one.
    fn open_version(&self, wanted: &VersionRange) -> Result<Option<(FileReader, Range<u64>)>, StoreError> {
        let file = match &wanted.file {
            WantedFile::Version(path, version) => self.pin_version(wanted.association, path, *version)?,
            WantedFile::Remote(row) => self.pin_row(wanted.association, (**row).clone())?,
        };
        let Some(file) = file else { return Ok(None) };
        let end = wanted.range.end.min(file.row.size);
        let content = self.read_extents(wanted.association, &file).with_direct_io();
        let content = content.with_remote(RemoteReader::new(self, wanted.association, &file.row, false));
        Ok(Some((content, wanted.range.start.min(end)..end)))
    }
}

/// Returns the next chunk for a blob, and meanwhile shows the readers of a fetch what is written.
///
/// They get the last bytes only after the commit has compared the checksums.
async fn next_chunk(
    bytes: &mut FileStream,
    writer: &mut BlobWriter,
    fetch: Option<&Fetch>,
) -> Result<Option<Bytes>, StoreError> {
    let Some(fetch) = fetch.filter(|_| bytes.remaining() > 0) else {
        return bytes.next().await.transpose();
    };
    let early = match select(bytes.next(), pin!(writer.wait_for_disk())).await {
        Either::Left((chunk, _)) => chunk,
        Either::Right((written, _)) => written.map(|()| None)?,
    };
    let (blob, written) = writer.written(TRANSFER_BUFFER_MAX_BYTES);
    fetch.note_written(blob, written);
    match early {
        Some(chunk) => chunk.map(Some),
        None => bytes.next().await.transpose(),
    }
}

/// Reads the first bytes of a range; none if it is empty.
pub(super) async fn read_slice(content: &FileReader, range: &Range<u64>) -> Result<Bytes, StoreError> {
    let wanted = (range.end - range.start).min(SEND_SLICE_BYTES);
    if wanted == 0 {
        return Ok(Bytes::new());
    }
    let too_short = || StoreError::Damaged("a file is shorter than its row says".to_owned());
    let chunk = content.read_chunk(range.start, wanted).await?;
    let chunk = match chunk.ok_or_else(too_short)? {
        FileChunk::Bytes(bytes) => return Ok(bytes),
        FileChunk::File(chunk) => chunk,
    };
    let buffer = AlignedBuf::with_capacity(chunk.length() + BLOCK_BYTES);
    let (buffer, range) = chunk.read_blocks(buffer).await?;
    Ok(Bytes::from_owner(buffer).slice(range))
}

/// Sends the chunks of a range, until the receiver is gone or the file cannot be read.
async fn send_rest(content: &FileReader, mut range: Range<u64>, mut chunks: FileSender) {
    while range.start < range.end {
        let chunk = read_slice(content, &range).await;
        let read = chunk.as_ref().map_or(0, |chunk| chunk.len() as u64);
        if chunks.feed(chunk).await.is_err() || read == 0 {
            return;
        }
        range.start += read;
    }
}
