//! Receive buffer for the body of an upload, whose size follows the speed of the transfer.

use std::time::{Duration, Instant};

use bytes::Bytes;
use filegrid_base::error::Error;
use filegrid_base::limits::{BLOCK_BYTES, TRANSFER_BUFFER_MAX_BYTES};
use filegrid_base::uring::AlignedBuf;
use filegrid_base::{clock, metrics};
use filegrid_files::limits::BUFFER_MIN_BYTES;
use filegrid_files::{BlobWriter, BufferMemory, UploadBatch, UserFiles};
use filegrid_http::exchange::Exchange;

use super::part::OpenPart;
use crate::limits::TRANSFER_BUFFER_MIN_BYTES;

/// Size for a small body or a slow transfer.
const TINY_BYTES: usize = BUFFER_MIN_BYTES;
/// Size for a transfer whose speed is not known yet.
const FIRST_BYTES: usize = TRANSFER_BUFFER_MIN_BYTES + BLOCK_BYTES;
/// Size for a fast transfer.
const FAST_BYTES: usize = TRANSFER_BUFFER_MAX_BYTES;
/// Number of received bytes after which a transfer can count as fast.
///
/// Earlier bytes may have waited in network buffers.
const FAST_AFTER_BYTES: u64 = 1 << 20;
/// All sizes. There are few, so that released memory can be reused.
const SIZES: [usize; 3] = [TINY_BYTES, FIRST_BYTES, FAST_BYTES];
/// Time in which a buffer must fill up for the next one to be larger.
const GROW_WITHIN: Duration = Duration::from_millis(100);
/// Time after which a buffer that is not full shrinks. A transfer of 1 MiB/s keeps the largest size.
const SHRINK_AFTER: Duration = Duration::from_millis(500);

/// Receive buffer for a body.
///
/// Before `at` lies payload that is not written or taken yet, and after it bytes that are not parsed yet.
pub(super) struct ReceiveBuffer {
    buffer: AlignedBuf,
    memory: BufferMemory,
    at: usize,
    /// Number of body bytes received so far.
    received: u64,
    /// Maximum number of body bytes that are still to come.
    remaining: u64,
    /// Time at which the buffer began to fill.
    since: Instant,
    /// The client has paused.
    quiet: bool,
}

impl ReceiveBuffer {
    /// Creates a buffer that holds the whole body if that fits into the log, and memory is plentiful.
    pub(super) fn new(expected: Option<u64>, batch: &UploadBatch, mut memory: BufferMemory) -> Self {
        let remaining = expected.unwrap_or(u64::MAX);
        let size_for_all = |body: usize| body.next_multiple_of(BLOCK_BYTES) + BLOCK_BYTES;
        let bytes = match usize::try_from(remaining) {
            Ok(..=TINY_BYTES) => TINY_BYTES,
            Ok(body) if body <= batch.logged_max_bytes() && memory.fit_if_plenty(size_for_all(body)) => {
                size_for_all(body)
            }
            _ => FIRST_BYTES,
        };
        Self {
            buffer: AlignedBuf::with_capacity(memory.fit(bytes)),
            memory,
            at: 0,
            received: 0,
            remaining,
            since: clock::monotonic(),
            quiet: false,
        }
    }

    /// Returns the bytes that are not parsed yet.
    pub(super) fn rest(&self) -> &[u8] {
        self.buffer.get(self.at..).unwrap_or_default()
    }

    /// Marks bytes as parsed, and keeps them in the buffer.
    pub(super) fn skip(&mut self, bytes: usize) {
        self.at = (self.at + bytes).min(self.buffer.len());
    }

    /// Marks payload as parsed and returns it.
    pub(super) fn take(&mut self, bytes: usize) -> &[u8] {
        let from = self.at;
        self.skip(bytes);
        self.buffer.get(from..self.at).unwrap_or_default()
    }

    /// Returns the number of parsed bytes that the buffer still holds.
    pub(super) fn kept(&self) -> usize {
        self.at
    }

    /// Returns the length of the unparsed body, if the buffer has room for all of it.
    pub(super) fn whole_rest(&self) -> Option<usize> {
        let remaining = usize::try_from(self.remaining).ok()?;
        (remaining < self.buffer.capacity() - self.buffer.len()).then(|| self.rest().len() + remaining)
    }

    /// Returns the parsed bytes from an offset on.
    pub(super) fn kept_from(&self, start: usize) -> &[u8] {
        self.buffer.get(start..self.at).unwrap_or_default()
    }

    /// Works like [`ReceiveBuffer::kept_from`], and gives away the memory instead of copying the bytes.
    pub(super) fn give_from(&mut self, start: usize, files: &UserFiles) -> Bytes {
        let whole_rest = self.whole_rest().unwrap_or(0);
        let front = self.buffer.split_front(std::mem::take(&mut self.at));
        let memory = std::mem::replace(&mut self.memory, files.buffer_memory());
        self.resize(whole_rest + 1);
        memory.share_filled(front).slice(start..)
    }

    /// Writes the first `bytes`, and moves the rest to a new buffer.
    pub(super) async fn write_front(&mut self, bytes: usize, writer: &mut BlobWriter) -> Result<(), Error> {
        if bytes == 0 {
            return Ok(());
        }
        let (capacity, now) = (self.next_capacity(), clock::monotonic());
        let front = self.buffer.split_front(bytes);
        self.at -= bytes.min(self.at);
        writer.write(front).await?;
        let all = usize::try_from(self.remaining).unwrap_or(usize::MAX);
        self.resize(capacity.min(all.saturating_add(self.buffer.len() + BLOCK_BYTES)));
        // The rest was moved twice.
        metrics::mine().payload_copied.add(2 * self.buffer.len() as u64);
        // A busy disk makes the transfer slow too.
        self.since = now;
        Ok(())
    }

    /// Receives more bytes. Returns false at the end of the body.
    ///
    /// Writes payload of a large part first if the buffer is full, or if the transfer has become slow and its
    /// memory is of more use elsewhere.
    pub(super) async fn receive(
        &mut self,
        exchange: &mut Exchange,
        part: Option<&mut OpenPart>,
    ) -> Result<bool, Error> {
        let must_stay = part.as_deref().is_some_and(OpenPart::is_in_buffer);
        let mut writer = part.and_then(OpenPart::writer);
        loop {
            if let Some(writer) = writer.as_deref_mut() {
                let lags = self.lags();
                if self.is_full() || self.is_slow() {
                    self.write_front(self.at / BLOCK_BYTES * BLOCK_BYTES, writer)
                        .await?;
                }
                if lags {
                    writer.settle().await?;
                }
            } else if !must_stay {
                self.drop_seen();
            }
            if self.is_slow() && !must_stay {
                self.resize(TINY_BYTES);
            } else if self.buffer.capacity() == self.buffer.len() {
                // Only the head of a part can fill a buffer with unparsed bytes, and its length is limited.
                self.resize(2 * self.buffer.capacity());
            }
            let read = exchange.read_into(self.buffer.spare_mut()).await?;
            self.quiet = read.is_none();
            if let Some(read) = read {
                self.buffer.advance(read);
                self.received += read as u64;
                self.remaining = self.remaining.saturating_sub(read as u64);
                return Ok(read > 0);
            }
        }
    }

    /// Discards the parsed bytes, which must be stored elsewhere.
    pub(super) fn drop_seen(&mut self) {
        if self.at > 0 {
            let rest = self.buffer.len() - self.at;
            self.buffer.copy_within(self.at.., 0);
            self.buffer.truncate(rest);
            self.at = 0;
        }
    }

    /// Moves all bytes to a buffer of another size.
    fn resize(&mut self, bytes: usize) {
        let needed = self.buffer.len() + BLOCK_BYTES;
        let mut other = AlignedBuf::with_capacity(self.memory.fit(size_for(bytes.max(needed))).max(needed));
        other.append(&self.buffer);
        self.buffer = other;
        self.since = clock::monotonic();
    }

    fn is_full(&self) -> bool {
        self.buffer.capacity() - self.buffer.len() < BLOCK_BYTES
    }

    /// Returns true if the buffer is larger than the speed of the transfer justifies.
    fn is_slow(&self) -> bool {
        self.buffer.capacity() > TINY_BYTES && self.lags()
    }

    /// Returns true if the buffer fills up too slowly.
    fn lags(&self) -> bool {
        self.quiet || clock::monotonic() - self.since > SHRINK_AFTER
    }

    /// Returns the size of the next buffer, which depends on the time that this one took to fill.
    fn next_capacity(&self) -> usize {
        let capacity = self.buffer.capacity();
        let fast = self.is_full() && clock::monotonic() - self.since < GROW_WITHIN;
        match (self.lags(), fast) {
            (true, _) => TINY_BYTES,
            (false, true) if self.received >= FAST_AFTER_BYTES => FAST_BYTES,
            (false, true) => capacity.max(FIRST_BYTES),
            (false, false) => capacity,
        }
    }
}

/// Returns the smallest size that has room for `bytes`.
fn size_for(bytes: usize) -> usize {
    SIZES.into_iter().find(|size| *size >= bytes).unwrap_or(bytes)
}
