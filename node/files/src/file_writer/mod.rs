//! Content of a file in writing, and its conversion into extents.
//!
//! All written bytes go into one stream, in the order in which they arrive, and from there to a blob like any
//! upload. An extent map records which range of the file lies where in the stream. When the client closes the
//! file, its content consists of these ranges and ranges of the old content. It is copied into one blob only
//! if there are too many ranges or ranges that nobody has written, or if most bytes of its blobs would be unused.

mod extent_map;
mod write_queue;

use std::ops::Range;
use std::rc::Rc;

use filegrid_base::error::Error;
use filegrid_base::limits::COLD_READ_BYTES;
use filegrid_base::uring;
use filegrid_common::registry::Right;
use filegrid_store::limits::FILE_EXTENTS_MAX_COUNT;
use filegrid_store::{FileReader, InlineBlob, OpenFile};
use filegrid_tree::TreePath;
use filegrid_tree::{Extent, FileContent};
use futures::channel::oneshot;

use self::extent_map::MappedRange;
pub use self::extent_map::{ByteSource, ExtentMap};
use self::write_queue::{WriteQueue, WriteQueueReader};
use crate::limits::{
    HOLE_MAX_BYTES, OVERWRITTEN_MAX_BYTES, WRITTEN_PIECES_MAX_COUNT, WRITTEN_STREAMS_MAX_COUNT,
};
use crate::receive_file::receive;
use crate::{
    Ahead, BufferMemory, NewContent, ReceivedFile, Source, StoredFile, UserFiles, content_of_extents, copy,
};

/// Content of a file in writing. `P` is a received packet, which is dropped when its bytes are stored.
pub struct FileWriter<P: AsRef<[u8]>> {
    /// Memory of the inline streams.
    memory: BufferMemory,
    files: UserFiles,
    old: Option<OpenFile>,
    /// Path at which `old` was opened, whose rights decide if the client may read it.
    old_path: TreePath,
    pieces: ExtentMap,
    streams: Vec<Stream>,
    running: Option<WriteStream<P>>,
    changed: bool,
    /// True if written bytes are lost. The file can then no longer be published.
    failed: bool,
}

/// A finished stream.
struct Stream {
    stored: StoredFile,
    bytes: Bytes,
}

/// Location of a stream's bytes.
enum Bytes {
    /// In memory: the bytes go into the log with the change.
    Inline(bytes::Bytes),
    /// In a blob file.
    Large(FileReader),
}

/// The stream that receives writes.
struct WriteStream<P: AsRef<[u8]>> {
    feed: Rc<WriteQueue<P>>,
    arrived: oneshot::Receiver<Result<ReceivedFile, Error>>,
    length: u64,
}

impl<P: AsRef<[u8]> + 'static> FileWriter<P> {
    /// Starts from the content of `old`, or from an empty file.
    #[must_use]
    pub fn new(files: UserFiles, old: Option<(OpenFile, &TreePath)>) -> Self {
        let (old, old_path) = old.unzip();
        let pieces = old
            .as_ref()
            .map_or_else(ExtentMap::default, |old| ExtentMap::old(old.row.size));
        Self {
            memory: files.buffer_memory(),
            files,
            old,
            old_path: old_path.cloned().unwrap_or_default(),
            pieces,
            streams: Vec::new(),
            running: None,
            changed: false,
            failed: false,
        }
    }

    /// Returns the length of the file.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.pieces.size()
    }

    /// Returns true if the content is neither that of the opened file, nor that of [`Self::note_kept`].
    #[must_use]
    pub fn is_changed(&self) -> bool {
        self.changed
    }

    /// See [`ExtentMap::is_beginning`].
    #[must_use]
    pub fn is_beginning(&self) -> bool {
        self.pieces.is_beginning()
    }

    /// Writes the bytes in a range of a packet at offset `at`.
    ///
    /// # Errors
    ///
    /// The disk has failed, or the gap between the end of the file and `at` exceeds `HOLE_MAX_BYTES`.
    pub async fn write(&mut self, at: u64, packet: P, data: Range<usize>) -> Result<(), Error> {
        let length = data.len() as u64;
        let end = at.checked_add(length).filter(|end| *end <= i64::MAX as u64);
        if length == 0 {
            return Ok(());
        }
        if end.is_none() || at.saturating_sub(self.size()) > HOLE_MAX_BYTES {
            return Err(hole());
        }
        // The quota counts the length of the file, so a client must not fill the disk by overwriting it.
        let is_wasteful = self.written_bytes() / 2 > self.size() + OVERWRITTEN_MAX_BYTES / 2;
        if self.pieces.count() >= WRITTEN_PIECES_MAX_COUNT || is_wasteful {
            self.consolidate().await?;
        }
        let running = self.running.as_ref();
        if self.failed || running.is_some_and(|running| running.feed.is_over()) {
            self.finish().await?;
        }
        let number = self.streams.len();
        let is_first = number == 0 && self.size() == 0;
        let running = self
            .running
            .get_or_insert_with(|| WriteStream::start(&self.files, is_first));
        running.feed.push(packet, data);
        self.pieces
            .put(at, length, ByteSource::New(number), running.length);
        running.length += length;
        self.changed = true;
        Ok(())
    }

    /// Returns the length of all streams.
    fn written_bytes(&self) -> u64 {
        let finished: u64 = self.streams.iter().map(|stream| stream.stored.length()).sum();
        finished + self.running.as_ref().map_or(0, |running| running.length)
    }

    /// Waits until all written bytes have left the queue.
    pub async fn settle(&self) {
        if let Some(running) = &self.running {
            running.feed.settle().await;
        }
    }

    /// Truncates or extends the file to `size` bytes.
    ///
    /// # Errors
    ///
    /// The gap would exceed `HOLE_MAX_BYTES`.
    pub fn resize(&mut self, size: u64) -> Result<(), Error> {
        if size.saturating_sub(self.size()) > HOLE_MAX_BYTES {
            return Err(hole());
        }
        self.changed |= size != self.size();
        self.pieces.resize(size);
        Ok(())
    }

    /// Reads bytes from offset `at` and returns their number; 0 at the end.
    ///
    /// # Errors
    ///
    /// The disk has failed, or a write-only account has opened stored content, which it may only continue.
    pub async fn read(&mut self, at: u64, out: &mut [u8]) -> Result<usize, Error> {
        if self.old.is_some() && self.files.view().is_some() {
            self.files.require_right(Right::Download, &self.old_path)?;
        }
        self.finish().await?;
        self.limit_streams().await?;
        let mut filled = 0;
        while let Some(rest) = out.get_mut(filled..)
            && let Some(piece) = self.pieces.piece(at + filled as u64, rest.len() as u64)
        {
            let read = self.read_piece(&mut Ahead::default(), &piece, rest).await?;
            if read == 0 {
                break;
            }
            filled += read;
        }
        Ok(filled)
    }

    /// Copies the finished streams into one if they are too many, or take too much memory.
    async fn limit_streams(&mut self) -> Result<(), Error> {
        let inline = self.streams.iter().map(|stream| match &stream.bytes {
            Bytes::Inline(bytes) => bytes.len(),
            Bytes::Large(_) => 0,
        });
        let bytes = inline.sum();
        let is_charged = self.memory.fit(bytes) == bytes;
        if self.streams.len() >= WRITTEN_STREAMS_MAX_COUNT || (!is_charged && self.streams.len() > 1) {
            self.consolidate().await?;
        }
        Ok(())
    }

    /// Reads the first bytes of a range. All streams must be finished.
    async fn read_piece(
        &self,
        ahead: &mut Ahead,
        piece: &MappedRange,
        out: &mut [u8],
    ) -> Result<usize, Error> {
        let limit = usize::try_from(piece.length).unwrap_or(usize::MAX).min(out.len());
        let out = out.get_mut(..limit).unwrap_or_default();
        let content = match piece.origin {
            ByteSource::Zero => {
                out.fill(0);
                return Ok(limit);
            }
            ByteSource::Old => self.old.as_ref().map(|old| &old.content),
            ByteSource::New(number) => match self.streams.get(number).map(|stream| &stream.bytes) {
                Some(Bytes::Inline(bytes)) => {
                    let from = usize::try_from(piece.from).unwrap_or(usize::MAX);
                    return Ok(copy(bytes.get(from..).unwrap_or_default(), out));
                }
                Some(Bytes::Large(content)) => Some(content),
                None => None,
            },
        };
        let content = content.ok_or_else(|| {
            Error::Internal("cannot read a file in writing: a range refers to a missing stream".to_owned())
        })?;
        ahead.read(content, piece.from, out).await
    }

    /// Finishes the current stream: all its bytes are on the disk, or in memory if it is small.
    async fn finish(&mut self) -> Result<(), Error> {
        if self.failed {
            let text = "an earlier write to this file has failed: begin anew";
            return Err(Error::Conflict(text.to_owned()));
        }
        let Some(mut running) = self.running.take() else {
            return Ok(());
        };
        running.feed.finish();
        // Set until the stream has succeeded: queued bytes that are lost are part of the file.
        self.failed = true;
        let ReceivedFile { stored, broken } = running.arrived().await?;
        self.keep_stream(stored);
        broken.map_or(Ok(()), Err)?;
        self.failed = false;
        Ok(())
    }

    fn keep_stream(&mut self, stored: StoredFile) {
        let files = &self.files;
        let inline = stored.inline_blobs.first().map(|blob| blob.bytes().clone());
        let bytes = inline.map_or_else(
            || {
                Bytes::Large(
                    files
                        .store()
                        .read_unpublished(files.association(), &stored.content),
                )
            },
            Bytes::Inline,
        );
        self.streams.push(Stream { stored, bytes });
    }

    /// Aborts the current stream and keeps the bytes that it has received.
    ///
    /// # Errors
    ///
    /// The disk has failed.
    pub async fn abort(&mut self) -> Result<(), Error> {
        let Some(mut running) = self.running.take() else {
            return Ok(());
        };
        running.feed.abort();
        // The queue reports its end only after all queued bytes, so none of them is missing.
        let ReceivedFile { stored, .. } = running.arrived().await?;
        self.keep_stream(stored);
        Ok(())
    }

    /// Returns the current content, ready to be published.
    ///
    /// # Errors
    ///
    /// The disk has failed.
    pub async fn build_content(&mut self) -> Result<NewContent, Error> {
        self.finish().await?;
        let few = self.pieces.count() <= FILE_EXTENTS_MAX_COUNT;
        let extents = if few { self.extents().await? } else { None };
        let extents = match extents {
            Some(extents)
                if extents.len() <= FILE_EXTENTS_MAX_COUNT && !self.is_wasteful(&extents).await? =>
            {
                extents
            }
            _ => {
                self.consolidate().await?;
                self.extents().await?.unwrap_or_default()
            }
        };
        let content = self.content(extents);
        let used = |blob: &InlineBlob| content.extents.iter().any(|extent| extent.blob == blob.id);
        let all = self.streams.iter().flat_map(|stream| &stream.stored.inline_blobs);
        let inline_blobs = all.filter(|blob| used(blob)).cloned().collect();
        Ok(NewContent {
            content,
            inline_blobs,
        })
    }

    /// Returns the new bytes if they only follow the old content, together with the old file.
    ///
    /// # Errors
    ///
    /// The disk has failed.
    pub async fn appended(&mut self) -> Result<Option<(NewContent, Option<&OpenFile>)>, Error> {
        self.finish().await?;
        let (old, [Stream { stored, .. }]) = (self.old.as_ref().map(|old| &old.row), self.streams.as_slice())
        else {
            return Ok(None);
        };
        let (old_bytes, new_bytes) = (old.map_or(0, |old| old.size), stored.content.size);
        let whole = [
            (ByteSource::Old, 0, old_bytes),
            (ByteSource::New(0), 0, new_bytes),
        ];
        let whole = whole.into_iter().filter(|(_, _, length)| *length > 0);
        let pieces = self
            .pieces
            .iter()
            .map(|piece| (piece.origin, piece.from, piece.length));
        if !pieces.eq(whole) {
            return Ok(None);
        }
        let new = NewContent {
            content: stored.content.clone(),
            inline_blobs: stored.inline_blobs.clone(),
        };
        Ok(Some((new, self.old.as_ref())))
    }

    /// Returns true if the extents leave most bytes of their blobs unused.
    async fn is_wasteful(&self, extents: &[Extent]) -> Result<bool, Error> {
        let old_bytes = self.old.as_ref().map_or(0, |old| old.row.size);
        let has_dropped_bytes = old_bytes + self.written_bytes() > self.size();
        let (store, association) = (self.files.store(), self.files.association());
        Ok(has_dropped_bytes && store.is_wasteful(association, extents).await?)
    }

    fn content(&self, extents: Vec<Extent>) -> FileContent {
        // The checksums of a single stream were computed on arrival.
        if let [only] = self.streams.as_slice()
            && only.stored.content.extents == extents
        {
            return only.stored.content.clone();
        }
        content_of_extents(extents)
    }

    /// Returns the extents of all ranges; `None` if some have none.
    ///
    /// These were never written, or are at a storage target.
    async fn extents(&self) -> Result<Option<Vec<Extent>>, Error> {
        let mut extents = Vec::new();
        for piece in self.pieces.iter() {
            let of = match piece.origin {
                ByteSource::Zero => return Ok(None),
                ByteSource::Old if self.old.as_ref().is_some_and(|old| old.row.is_remote()) => {
                    return Ok(None);
                }
                ByteSource::Old => self.old.as_ref().map(|old| old.row.extents.as_slice()),
                ByteSource::New(number) => {
                    let stream = self.streams.get(number);
                    stream.map(|stream| stream.stored.content.extents.as_slice())
                }
            };
            self.cut(piece, of.unwrap_or_default(), &mut extents).await?;
        }
        if let Some(old) = &self.old {
            let is_old = |extent: &&Extent| old.row.extents.iter().any(|old| old.blob == extent.blob);
            if extents
                .iter()
                .filter(is_old)
                .any(|extent| !old.row.extents.contains(extent))
            {
                old.content.verify_rest().await?;
            }
        }
        Ok(Some(extents))
    }

    /// Appends the extents of one range. Computes a new CRC32 where the range cuts an extent.
    async fn cut(&self, piece: &MappedRange, of: &[Extent], extents: &mut Vec<Extent>) -> Result<(), Error> {
        let (mut start, end) = (0, piece.from + piece.length);
        for extent in of {
            let (from, to) = (piece.from.max(start), end.min(start + extent.length));
            if from < to {
                let whole = to - from == extent.length;
                let part = MappedRange {
                    at: piece.at + (from - piece.from),
                    length: to - from,
                    origin: piece.origin,
                    from,
                };
                extents.push(Extent {
                    blob: extent.blob,
                    offset: extent.offset + (from - start),
                    length: to - from,
                    crc32: if whole {
                        extent.crc32
                    } else {
                        self.sum(part).await?
                    },
                });
            }
            start += extent.length;
        }
        Ok(())
    }

    async fn sum(&self, mut piece: MappedRange) -> Result<u32, Error> {
        let (mut sum, mut ahead) = (crc32fast::Hasher::new(), Ahead::default());
        let mut buffer = vec![0; COLD_READ_BYTES];
        while piece.length > 0 {
            let read = self.read_piece(&mut ahead, &piece, &mut buffer).await?;
            if read == 0 {
                return Err(Error::Damaged("a blob is shorter than its extent".to_owned()));
            }
            sum.update(buffer.get(..read).unwrap_or_default());
            piece.from += read as u64;
            piece.length -= read as u64;
        }
        Ok(sum.finalize())
    }

    /// Copies the whole content into one stream.
    ///
    /// # Errors
    ///
    /// The disk has failed.
    pub async fn consolidate(&mut self) -> Result<(), Error> {
        self.finish().await?;
        let mut all = All {
            writing: self,
            at: 0,
            ahead: (ByteSource::Zero, Ahead::default()),
        };
        let ReceivedFile { stored, broken } = receive(&mut all, &self.files, true).await?;
        broken.map_or(Ok(()), Err)?;
        if let Some(old) = &self.old {
            old.content.verify_rest().await?;
        }
        self.streams.clear();
        self.pieces = ExtentMap::new(stored.content.size);
        self.changed = true;
        self.keep_stream(stored);
        Ok(())
    }

    /// Notes that a resumable upload has the current `content`, whose inline blobs are in the log.
    pub fn note_kept(&mut self, content: &FileContent) {
        self.changed = false;
        for stream in &mut self.streams {
            let used = |blob: &InlineBlob| content.extents.iter().any(|extent| extent.blob == blob.id);
            stream.stored.inline_blobs.retain(|blob| !used(blob));
        }
    }
}

fn hole() -> Error {
    Error::TooLarge(format!(
        "nothing is written so far behind the end of a file: at most {} MiB",
        HOLE_MAX_BYTES >> 20
    ))
}

impl<P: AsRef<[u8]> + 'static> WriteStream<P> {
    fn start(files: &UserFiles, is_first: bool) -> Self {
        let files = files.clone();
        let feed = Rc::new(WriteQueue::new());
        let (sender, arrived) = oneshot::channel();
        let mut fed = WriteQueueReader::new(Rc::clone(&feed), files.client().protocol.into());
        uring::spawn(async move {
            let arrived = receive(&mut fed, &files, is_first).await;
            // The session may have dropped the file.
            let _ = sender.send(arrived);
        });
        Self {
            feed,
            arrived,
            length: 0,
        }
    }

    async fn arrived(&mut self) -> Result<ReceivedFile, Error> {
        (&mut self.arrived).await.map_err(|_| {
            Error::Internal("cannot store written bytes: their task ended without a result".to_owned())
        })?
    }
}

impl<P: AsRef<[u8]>> Drop for WriteStream<P> {
    fn drop(&mut self) {
        // The receiving task must not take the end of a dropped session for the end of the file.
        self.feed.abort();
    }
}

/// Reads the whole content of a file in writing, in order.
struct All<'a, P: AsRef<[u8]>> {
    writing: &'a FileWriter<P>,
    at: u64,
    /// Bytes that were read ahead, and their source.
    ahead: (ByteSource, Ahead),
}

impl<P: AsRef<[u8]> + 'static> Source for All<'_, P> {
    async fn read_unless_paused(&mut self, out: &mut [u8]) -> Result<Option<usize>, Error> {
        let Some(piece) = self.writing.pieces.piece(self.at, out.len() as u64) else {
            return Ok(Some(0));
        };
        if self.ahead.0 != piece.origin {
            self.ahead = (piece.origin, Ahead::default());
        }
        let read = self.writing.read_piece(&mut self.ahead.1, &piece, out).await?;
        if read == 0 {
            return Err(Error::Damaged("a file is shorter than its row says".to_owned()));
        }
        self.at += read as u64;
        Ok(Some(read))
    }
}
