//! Stream to a server, with or without TLS.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use hyper::Request;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

/// Bytes of a TCP or TLS connection.
trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// Stream to a server.
pub struct OutboundStream {
    bytes: TokioIo<Box<dyn ByteStream>>,
    /// True if an HTTP proxy reads the requests, which then need the whole URL.
    is_proxied: bool,
}

impl OutboundStream {
    pub(super) fn new(bytes: impl AsyncRead + AsyncWrite + Send + Unpin + 'static, is_proxied: bool) -> Self {
        Self {
            bytes: TokioIo::new(Box::new(bytes)),
            is_proxied,
        }
    }
}

/// Mark of a kept connection, which each response and error of it carries.
#[derive(Debug, Clone, Default)]
pub struct ReuseMark(Arc<AtomicBool>);

impl ReuseMark {
    /// Notes that the server has answered a request on this connection.
    pub fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// Returns true if an error concerns a connection on which the server has answered an earlier request.
    ///
    /// The server may have closed it just when the next request arrived.
    #[must_use]
    pub fn is_in(error: &legacy::Error) -> bool {
        let Some(connection) = error.connect_info() else {
            return false;
        };
        let mut marks = Request::new(());
        connection.get_extras(marks.extensions_mut());
        let mark = marks.extensions().get::<Self>();
        mark.is_some_and(|mark| mark.0.load(Ordering::Relaxed))
    }
}

impl Connection for OutboundStream {
    fn connected(&self) -> Connected {
        Connected::new()
            .proxy(self.is_proxied)
            .extra(ReuseMark::default())
    }
}

impl Read for OutboundStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Read::poll_read(Pin::new(&mut self.bytes), context, buffer)
    }
}

impl Write for OutboundStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Write::poll_write(Pin::new(&mut self.bytes), context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Write::poll_flush(Pin::new(&mut self.bytes), context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Write::poll_shutdown(Pin::new(&mut self.bytes), context)
    }

    fn is_write_vectored(&self) -> bool {
        Write::is_write_vectored(&self.bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Write::poll_write_vectored(Pin::new(&mut self.bytes), context, parts)
    }
}
