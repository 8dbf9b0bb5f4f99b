//! Reading half of a connection, with a buffer from the pool that it holds only while it has data.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::limits::TRANSFER_BUFFER_MAX_BYTES;

use super::buffer_pool;
use super::stream::Stream;
use super::timeouts::{ConnectionTimer, Phase};
use crate::limits::CONNECTION_BUFFER_BYTES;

/// Minimum number of received bytes that wakes the reader of a large body.
const LOW_WATER_BYTES: usize = 128 << 10;
/// Interval for checking if a large body has ended, when its end is too short to wake the reader.
const END_AFTER: Duration = Duration::from_millis(5);

/// Reader of a connection. The unread bytes are `start..end` of its buffer.
pub struct StreamReader {
    stream: Rc<Stream>,
    watch: Rc<ConnectionTimer>,
    buffer: Vec<u8>,
    start: usize,
    end: usize,
    /// The last read emptied the socket, so the next one has to wait.
    exhausted: bool,
    /// The peer has paused: the last wait ended without data.
    quiet: bool,
    low_water: usize,
    cut_off: bool,
}

impl StreamReader {
    /// Creates a reader. `unread` contains bytes that have already been received.
    #[must_use]
    pub fn new(stream: Rc<Stream>, watch: Rc<ConnectionTimer>, unread: Vec<u8>) -> Self {
        let end = unread.len();
        // The session may already hold records, for which the socket reports no data.
        let exhausted = !stream.is_tls();
        Self {
            stream,
            watch,
            buffer: unread,
            start: 0,
            end,
            exhausted,
            quiet: false,
            low_water: 1,
            cut_off: false,
        }
    }

    /// Returns true if a TLS peer has disconnected without `close_notify`, between two records.
    ///
    /// Such an end cannot be told from a connection that was cut.
    #[must_use]
    pub fn was_cut_off(&self) -> bool {
        self.cut_off
    }

    /// Returns the received bytes that are not consumed yet.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        self.buffer.get(self.start..self.end).unwrap_or_default()
    }

    /// Removes the first `n` of [`StreamReader::bytes`].
    pub fn consume(&mut self, n: usize) {
        self.start = self.start.saturating_add(n).min(self.end);
    }

    /// Returns the size of the buffer.
    #[cfg(test)]
    pub(crate) fn buffer_bytes(&self) -> usize {
        self.buffer.capacity()
    }

    /// Releases the buffer if it is empty.
    pub fn rest(&mut self) {
        if self.start == self.end {
            self.release();
        }
    }

    /// Waits for the first byte of the next request without holding a buffer.
    ///
    /// Returns false if the peer has closed the connection.
    ///
    /// # Errors
    ///
    /// Fails if the connection is lost or the peer is too slow.
    pub async fn wait_for_request(&mut self) -> Result<bool, Error> {
        Ok(self.wait_for_request_unless(|| false).await? == Some(true))
    }

    /// Works like [`Self::wait_for_request`], but returns `None` as soon as `is_over` holds.
    ///
    /// It checks that at first, when the peer pauses, and after [`crate::TimeoutSweeper::nudge_idle`].
    ///
    /// # Errors
    ///
    /// Fails if the connection is lost or the peer is too slow.
    pub async fn wait_for_request_unless(
        &mut self,
        is_over: impl Fn() -> bool,
    ) -> Result<Option<bool>, Error> {
        while !is_over() {
            if self.start < self.end {
                return Ok(Some(true));
            }
            self.release();
            if let Some(n) = self.receive_unless_paused(0).await? {
                return Ok(Some(n > 0));
            }
        }
        Ok(None)
    }

    /// Receives more bytes into the buffer and returns their number; 0 if the peer has finished sending.
    ///
    /// `expected` is the number of bytes that are known to follow, or 0.
    ///
    /// # Errors
    ///
    /// Fails if the connection is lost or the peer is too slow.
    pub async fn receive(&mut self, expected: u64) -> Result<usize, Error> {
        loop {
            if let Some(n) = self.receive_unless_paused(expected).await? {
                return Ok(n);
            }
        }
    }

    /// Works like [`StreamReader::receive`], but returns `None` if the peer has paused.
    ///
    /// # Errors
    ///
    /// Fails if the connection is lost or the peer is too slow.
    pub async fn receive_unless_paused(&mut self, expected: u64) -> Result<Option<usize>, Error> {
        loop {
            if self.exhausted && !self.wait(1).await? {
                self.shrink();
                return Ok(None);
            }
            self.make_room(expected);
            let Some(room) = self.buffer.get_mut(self.end..) else {
                return Ok(Some(0));
            };
            let room_bytes = room.len();
            let received = match self.stream.try_recv(room) {
                Ok(received) => received,
                Err(error) => return Err(self.broken(&error)),
            };
            self.exhausted = received.is_none_or(|n| n < room_bytes) && !self.stream.is_closed();
            match received {
                Some(0) => return self.ended().map(Some),
                Some(n) => {
                    self.end += n;
                    self.watch.moved(n).await;
                    return Ok(Some(n));
                }
                None if self.start == self.end => self.release(),
                None => {}
            }
        }
    }

    /// Receives bytes directly into `dst`. The buffer must be empty.
    ///
    /// Returns 0 if the peer has finished sending, and `None` if it has paused. `remaining` is the number of
    /// bytes that the body still has, or `u64::MAX` if it ends with the connection.
    ///
    /// # Errors
    ///
    /// Fails if the connection is lost or the peer is too slow.
    pub async fn receive_into(&mut self, dst: &mut [u8], remaining: u64) -> Result<Option<usize>, Error> {
        let most = usize::try_from(remaining).unwrap_or(usize::MAX).min(dst.len());
        let Some(dst) = dst.get_mut(..most) else {
            return Ok(Some(0));
        };
        self.release();
        loop {
            let large = most >= LOW_WATER_BYTES + self.stream.unopened();
            let worth_waking = if large { LOW_WATER_BYTES } else { 1 };
            // The `close_notify` of TLS is shorter than the low-water mark, so it does not wake the reader.
            let ends_unseen = large && remaining == u64::MAX && self.stream.is_tls();
            if self.exhausted && !self.quiet && ends_unseen {
                self.want(worth_waking);
                let came = self.watch.readable_within(END_AFTER).await;
                if !came.map_err(|_| Error::Disconnected)? {
                    self.be_quiet();
                    continue;
                }
            } else if self.exhausted && !self.wait(worth_waking).await? {
                return Ok(None);
            }
            let received = match self.stream.try_recv(dst) {
                Ok(received) => received,
                Err(error) => return Err(self.broken(&error)),
            };
            self.exhausted = received.is_none_or(|n| n < most) && !self.stream.is_closed();
            match received {
                Some(0) => return self.ended().map(Some),
                Some(n) => {
                    self.watch.moved(n).await;
                    return Ok(Some(n));
                }
                None => {}
            }
        }
    }

    /// Removes and returns the unread bytes, for the shard that takes over the connection.
    #[must_use]
    pub fn take_unread(&mut self) -> Vec<u8> {
        let unread = self.bytes().to_vec();
        self.start = self.end;
        self.want(1);
        unread
    }

    /// Returns the buffer to the pool and discards its content.
    fn release(&mut self) {
        if !self.buffer.is_empty() {
            buffer_pool::give(std::mem::take(&mut self.buffer));
        }
        (self.start, self.end) = (0, 0);
    }

    fn make_room(&mut self, expected: u64) {
        if self.buffer.is_empty() {
            self.buffer = buffer_pool::take();
        } else if self.start == self.end {
            let was_full = self.end == self.buffer.len();
            (self.start, self.end) = (0, 0);
            if was_full && expected > self.buffer.len() as u64 {
                // The buffer fills up with each read, so fewer and larger reads are cheaper.
                self.grow(TRANSFER_BUFFER_MAX_BYTES);
            }
        } else if self.end == self.buffer.len() {
            self.buffer.copy_within(self.start..self.end, 0);
            (self.start, self.end) = (0, self.end - self.start);
            if self.end == self.buffer.len() {
                self.grow(usize::MAX);
            }
        }
    }

    fn grow(&mut self, most: usize) {
        let len = self
            .buffer
            .len()
            .saturating_mul(4)
            .min(most)
            .max(self.buffer.len());
        self.buffer.resize(len, 0);
    }

    fn ended(&self) -> Result<usize, Error> {
        self.too_slow().map_or(Ok(0), Err)
    }

    fn broken(&mut self, error: &io::Error) -> Error {
        self.cut_off = error.kind() == io::ErrorKind::UnexpectedEof;
        self.too_slow().unwrap_or(Error::Disconnected)
    }

    /// Returns the error for a peer that exceeded a timeout; the sweeper has shut down the connection.
    fn too_slow(&self) -> Option<Error> {
        Some(match self.watch.expired()?.0 {
            Phase::Head | Phase::Body | Phase::Login | Phase::Command => {
                Error::Timeout("the request arrived too slowly")
            }
            _ => Error::Disconnected,
        })
    }

    /// Replaces a grown buffer by a small one, if the unread bytes fit.
    fn shrink(&mut self) {
        let held = self.end - self.start;
        if self.buffer.len() > CONNECTION_BUFFER_BYTES && held < CONNECTION_BUFFER_BYTES {
            let mut small = buffer_pool::take();
            if let (Some(to), Some(from)) = (small.get_mut(..held), self.buffer.get(self.start..self.end)) {
                to.copy_from_slice(from);
            }
            self.buffer = small;
            (self.start, self.end) = (0, held);
        }
    }

    /// Waits for at least this many bytes, or returns false if the peer has paused.
    ///
    /// After a pause any byte ends the next wait.
    async fn wait(&mut self, bytes: usize) -> Result<bool, Error> {
        if !self.quiet {
            self.want(bytes);
        }
        let came = self.watch.readable_unless_paused(self.quiet).await;
        let came = came.map_err(|_| Error::Disconnected)?;
        self.quiet = false;
        if !came {
            self.be_quiet();
        }
        Ok(came)
    }

    /// Records that the peer has paused, so that any byte ends the next wait.
    fn be_quiet(&mut self) {
        self.quiet = true;
        self.want(1);
    }

    fn want(&mut self, bytes: usize) {
        if self.low_water != bytes {
            self.low_water = bytes;
            self.stream.socket().set_low_water(bytes);
        }
    }
}

impl Drop for StreamReader {
    fn drop(&mut self) {
        self.release();
    }
}
