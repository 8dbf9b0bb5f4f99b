//! Buffered stream that keeps reading while a write waits.
//!
//! russh does not read while it writes. With a server that does the same, such as another filegrid, an upload and a
//! download would fill the socket in both directions, and each end would wait for the other.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncBufRead as _, AsyncRead, AsyncWrite, BufReader, ReadBuf};

/// Buffer of the socket. The SSH library reads the length of each message separately.
const READ_BYTES: usize = 64 << 10;

/// Stream whose reads and writes belong to one task.
pub(super) struct ReadAhead<S> {
    stream: BufReader<S>,
    /// Bytes that have arrived while a write waited.
    ahead: VecDeque<u8>,
    ahead_max_bytes: usize,
}

impl<S: AsyncRead> ReadAhead<S> {
    pub(super) fn new(stream: S, ahead_max_bytes: usize) -> Self {
        Self {
            stream: BufReader::with_capacity(READ_BYTES, stream),
            ahead: VecDeque::new(),
            ahead_max_bytes,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadAhead<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.ahead.is_empty() {
            return Pin::new(&mut self.stream).poll_read(context, out);
        }
        let (front, _) = self.ahead.as_slices();
        let length = front.len().min(out.remaining());
        out.put_slice(front.split_at(length).0);
        self.ahead.drain(..length);
        if self.ahead.is_empty() {
            self.ahead.shrink_to_fit();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for ReadAhead<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.stream).poll_write(context, bytes);
        while written.is_pending() && this.ahead.len() < this.ahead_max_bytes {
            let arrived = ready!(Pin::new(&mut this.stream).poll_fill_buf(context))?;
            let length = arrived.len();
            if length == 0 {
                break;
            }
            this.ahead.extend(arrived);
            Pin::new(&mut this.stream).consume(length);
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    /// Writes all its bytes, and only then reads.
    async fn talk(mut stream: impl AsyncRead + AsyncWrite + Unpin, bytes: &[u8]) {
        stream.write_all(bytes).await.unwrap();
        let mut arrived = vec![0; bytes.len()];
        stream.read_exact(&mut arrived).await.unwrap();
        assert_eq!(arrived, bytes);
    }

    #[tokio::test]
    async fn both_ends_may_write_before_they_read_up_to_the_limit() {
        let bytes: Vec<u8> = (0..=250).cycle().take(1000).collect();
        for (limit, seconds, can_finish) in [(1000, 60.0, true), (500, 0.05, false)] {
            let (ours, theirs) = duplex(64);
            let both = futures::future::join(talk(ReadAhead::new(ours, limit), &bytes), talk(theirs, &bytes));
            let finished = tokio::time::timeout(Duration::from_secs_f64(seconds), both).await;
            assert_eq!(finished.is_ok(), can_finish);
        }
    }
}
