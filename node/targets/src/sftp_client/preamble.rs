//! Drops the lines that an SSH server may send before its version (RFC 4253, section 4.2).
//!
//! russh accepts only a few short ones, but some servers send their terms of use there.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};

/// Beginning of the line with the version.
const VERSION_START: &[u8] = b"SSH-";
/// Bytes that are dropped at most: many pages of text. russh receives the rest, and refuses it.
const PREAMBLE_MAX_BYTES: usize = 64 << 10;

/// Stream that begins at the server's version.
///
/// It drops lines only when russh reads, because some servers wait for the client's version.
pub(super) struct WithoutPreamble<S> {
    /// Must be buffered, since the preamble is read byte by byte.
    stream: S,
    /// Bytes that may still be dropped; 0 once the version has begun.
    left_bytes: usize,
    /// The part of the current line that was read and not passed on.
    line: Vec<u8>,
}

impl<S> WithoutPreamble<S> {
    pub(super) fn new(stream: S) -> Self {
        Self {
            stream,
            left_bytes: PREAMBLE_MAX_BYTES,
            line: Vec::new(),
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WithoutPreamble<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.left_bytes > 0 {
            let mut byte = [0];
            let mut next = ReadBuf::new(&mut byte);
            ready!(Pin::new(&mut self.stream).poll_read(context, &mut next))?;
            match next.filled() {
                [] => return Poll::Ready(Ok(())),
                b"\n" => self.line.clear(),
                other => self.line.extend_from_slice(other),
            }
            self.left_bytes = if self.line == VERSION_START {
                0
            } else {
                self.left_bytes - 1
            };
        }
        if self.line.is_empty() {
            return Pin::new(&mut self.stream).poll_read(context, out);
        }
        let length = self.line.len().min(out.remaining());
        out.put_slice(self.line.drain(..length).as_slice());
        Poll::Ready(Ok(()))
    }
}
