//! Stream of a connection that is read only while flow control allows it.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::flow_control::Flow;

/// A stream whose [`Flow`] decides when it is read.
pub(super) struct ThrottledStream<S> {
    stream: S,
    flow: Arc<Flow>,
}

impl<S> ThrottledStream<S> {
    pub(super) fn new(stream: S, flow: Arc<Flow>) -> Self {
        Self { stream, flow }
    }

    fn check(&self) -> io::Result<()> {
        if self.flow.is_cut() {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ThrottledStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.flow.poll_open(cx).is_pending() {
            return Poll::Pending;
        }
        self.check()?;
        let before = out.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, out);
        self.flow.hear(out.filled().len() - before);
        if read.is_ready() && out.remaining() == 0 && !self.flow.admit_read() {
            let reason = "the client sends messages but does not complete the key exchange";
            return Poll::Ready(Err(io::Error::other(reason)));
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ThrottledStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.flow.watch_writing(cx);
        self.check()?;
        self.flow.note_write();
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
