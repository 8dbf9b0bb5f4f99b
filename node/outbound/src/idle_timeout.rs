//! Timeout of a connection on which nothing moves.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

/// Stream that fails if no byte was read or written for some time.
///
/// A server that is gone without a word would otherwise keep a transfer waiting forever.
pub(super) struct IdleTimeout<S> {
    stream: S,
    timeout: Duration,
    /// Time of the last byte.
    active_at: Instant,
    timer: Pin<Box<Sleep>>,
}

impl<S> IdleTimeout<S> {
    pub(super) fn new(stream: S, timeout: Duration) -> Self {
        let active_at = Instant::now();
        Self {
            stream,
            timeout,
            active_at,
            timer: Box::pin(sleep_until(active_at + timeout)),
        }
    }

    /// Notes the progress of a read or write, or returns an error if it has waited for too long.
    fn check<T>(&mut self, context: &mut Context<'_>, result: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if result.is_ready() {
            self.active_at = Instant::now();
            return result;
        }
        loop {
            ready!(self.timer.as_mut().poll(context));
            let deadline = self.active_at + self.timeout;
            if deadline <= Instant::now() {
                return Poll::Ready(Err(io::Error::new(
                    ErrorKind::TimedOut,
                    "the server has stopped responding",
                )));
            }
            // Setting the timer at each byte would cost more than this.
            self.timer.as_mut().reset(deadline);
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for IdleTimeout<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.stream).poll_read(context, buffer);
        self.check(context, result)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for IdleTimeout<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.check(context, result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write_vectored(context, parts);
        self.check(context, result)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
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
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
    use tokio::time::sleep;

    use super::*;
    use crate::limits::OUTBOUND_IDLE_TIMEOUT;

    #[tokio::test(start_paused = true)]
    async fn only_a_silent_connection_ends() {
        let (ours, mut theirs) = duplex(64);
        let mut stream = IdleTimeout::new(ours, OUTBOUND_IDLE_TIMEOUT);
        let talk = async {
            for _ in 0..5 {
                sleep(OUTBOUND_IDLE_TIMEOUT - Duration::from_secs(1)).await;
                theirs.write_all(b"a").await.unwrap();
            }
            theirs
        };
        let read = async {
            let mut bytes = [0; 5];
            stream.read_exact(&mut bytes).await.unwrap();
            stream
        };
        let (_theirs, mut stream) = tokio::join!(talk, read);
        let error = stream.read_u8().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
    }
}
