//! Sends bytes of files over any protocol.
//!
//! A download of a file in the log verifies the whole record before it sends a byte, and the record counts as a
//! transfer buffer. Without room in that budget, the download keeps one piece, and reads the record again for the next
//! piece.

use std::future::Future;
use std::ops::Range;
use std::os::fd::BorrowedFd;

use bytes::Bytes;
use filegrid_auth::client_limits::Direction;
use filegrid_base::error::Error;
use filegrid_base::limits::COLD_READ_BYTES;
use filegrid_base::metrics::{self, ClientProtocol};
use filegrid_base::uring::{self, AlignedBuf};
use filegrid_store::limits::SEND_SLICE_BYTES;
use filegrid_store::{BlobRange, FileChunk, FileReader};

use crate::limits::BUFFER_MIN_BYTES;
use crate::{BufferMemory, UserFiles};

/// Receiver of file bytes, such as a connection.
pub trait Sink {
    /// Returns the protocol whose sent bytes are counted; `None` if no client receives them.
    fn via(&self) -> Option<ClientProtocol> {
        None
    }

    /// Returns true if [`Sink::send_file`] can be used. It cannot encrypt.
    fn takes_files(&self) -> bool;

    /// Sends bytes.
    fn write(&mut self, bytes: &[u8]) -> impl Future<Output = Result<(), Error>>;

    /// Sends `length` bytes of a file from `offset`, without copying them to user space.
    fn send_file(
        &mut self,
        file: BorrowedFd<'_>,
        offset: u64,
        length: u64,
    ) -> impl Future<Output = Result<(), Error>>;
}

/// Sends a range of a file to `user`, or to the node itself. `note_sent` gets each part afterwards.
///
/// `sendfile` is used only for bytes in the page cache, since it would block the shard while it reads from the
/// disk. Other bytes are read through io_uring, and only those are verified.
///
/// # Errors
///
/// Fails if the peer is gone or too slow, the disk fails, or the file is damaged.
pub(crate) async fn send(
    user: Option<&UserFiles>,
    sink: &mut impl Sink,
    content: &FileReader,
    range: Range<u64>,
    note_sent: impl Fn(Range<u64>),
) -> Result<(), Error> {
    let mut at = range.start;
    let mut buffer = None;
    let mut memory = DownloadMemory {
        user,
        accounts: None,
        is_copied: !sink.takes_files(),
    };
    while at < range.end {
        let mut slice_bytes = (range.end - at).min(SEND_SLICE_BYTES);
        if let Some(user) = user {
            // The wait for bandwidth may be long, and the protocol may have read the first bytes.
            memory.limit_held(content);
            slice_bytes = user.admit(Direction::Download, slice_bytes).await?;
        }
        if sink.takes_files()
            && let Some((fd, offset)) = content.memory_file(at..at + slice_bytes)
        {
            count(user, sink, slice_bytes);
            sink.send_file(fd, offset, slice_bytes).await?;
            note_sent(at..at + slice_bytes);
            at += slice_bytes;
            continue;
        }
        let chunk = content.read_chunk(at, slice_bytes).await?;
        let mut chunk =
            chunk.ok_or_else(|| Error::Damaged("a file is shorter than its row says".to_owned()))?;
        if let FileChunk::Bytes(bytes) = &mut chunk {
            buffer = None;
            if let Some(piece_bytes) = memory.limit_held(content) {
                *bytes = Bytes::copy_from_slice(bytes.get(..piece_bytes).unwrap_or(bytes));
            }
        }
        count(user, sink, chunk.length());
        match &chunk {
            FileChunk::Bytes(bytes) => {
                for piece in bytes.chunks(COLD_READ_BYTES) {
                    sink.write(piece).await?;
                }
            }
            FileChunk::File(range) => match range.descriptor().filter(|_| sink.takes_files()) {
                Some((fd, offset)) if uring::is_cached(fd, offset, chunk.length()) => {
                    sink.send_file(fd, offset, chunk.length()).await?;
                }
                _ => {
                    let held = buffer.as_ref().map_or(0, AlignedBuf::capacity);
                    let wanted = range.length().min(COLD_READ_BYTES).max(held);
                    let piece_bytes = memory.fit(wanted);
                    if piece_bytes < held {
                        buffer = None;
                    }
                    send_read(sink, range, piece_bytes, &mut buffer).await?;
                }
            },
        }
        note_sent(at..at + chunk.length());
        at += chunk.length();
    }
    Ok(())
}

/// Memory of a download, from the budget of its association.
struct DownloadMemory<'a> {
    /// `None` for the node itself, which has no budget.
    user: Option<&'a UserFiles>,
    /// Accounts of the bytes that were read, and of their copy. Small downloads need none.
    accounts: Option<[BufferMemory; 2]>,
    /// True if the sink holds an encrypted copy.
    is_copied: bool,
}

impl DownloadMemory<'_> {
    /// Returns the size of a piece for which the budget has room.
    fn fit(&mut self, wanted: usize) -> usize {
        let Some(user) = self.user else { return wanted };
        let [read, copy] = self
            .accounts
            .get_or_insert_with(|| [user.buffer_memory(), user.buffer_memory()]);
        let bytes = read.fit_download(wanted);
        if self.is_copied {
            read.fit_download(copy.fit_download(bytes))
        } else {
            bytes
        }
    }

    /// Charges the inline blob that a reader holds. Without room, frees it and returns the size of a piece.
    fn limit_held(&mut self, content: &FileReader) -> Option<usize> {
        let held = Some(content.held_bytes()).filter(|held| *held > BUFFER_MIN_BYTES)?;
        let piece_bytes = Some(self.fit(held)).filter(|bytes| *bytes < held)?;
        content.release_held_bytes();
        Some(piece_bytes)
    }
}

/// Counts bytes for the bandwidth limit and the metrics of a receiver.
fn count(user: Option<&UserFiles>, sink: &impl Sink, bytes: u64) {
    if let Some(user) = user {
        user.count(Direction::Download, bytes);
    }
    if let Some(via) = sink.via() {
        metrics::mine().via(via).sent.add(bytes);
    }
}

/// Reads bytes of a large blob and sends them in pieces. `buffer` is kept for the next call.
async fn send_read(
    sink: &mut impl Sink,
    range: &BlobRange,
    piece_bytes: usize,
    buffer: &mut Option<AlignedBuf>,
) -> Result<(), Error> {
    for sent in (0..range.length()).step_by(piece_bytes.max(1)) {
        let mut bytes = buffer
            .take()
            .filter(|bytes| bytes.capacity() >= piece_bytes)
            .unwrap_or_else(|| AlignedBuf::with_capacity(piece_bytes));
        bytes.resize_to_fill((range.length() - sent).min(piece_bytes));
        if !range.try_read_cached(&mut bytes, sent)? {
            bytes = range.read_exact(bytes, sent).await?;
        }
        sink.write(&bytes).await?;
        *buffer = Some(bytes);
    }
    Ok(())
}
