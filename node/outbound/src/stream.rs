//! Stream to a server, with or without TLS.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

/// Bytes of a TCP or TLS connection.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> ByteStream for T {}

/// Stream to a server.
pub(super) struct OutboundStream {
    bytes: TokioIo<Box<dyn ByteStream>>,
    /// True if an HTTP proxy reads the requests, which then need the whole URL.
    is_proxied: bool,
}

impl OutboundStream {
    pub(super) fn new(bytes: impl ByteStream + 'static, is_proxied: bool) -> Self {
        Self {
            bytes: TokioIo::new(Box::new(bytes)),
            is_proxied,
        }
    }
}

/// Facts about a connection, which each of its responses and errors carries.
#[derive(Debug, Clone)]
pub(super) struct ConnectionFacts {
    pub(super) is_proxied: bool,
    has_responded: Arc<AtomicBool>,
}

impl ConnectionFacts {
    pub(super) fn note_response(&self) {
        self.has_responded.store(true, Ordering::Relaxed);
    }

    /// Returns true if the server has answered an earlier request on this connection.
    pub(super) fn has_responded(&self) -> bool {
        self.has_responded.load(Ordering::Relaxed)
    }
}

impl Connection for OutboundStream {
    fn connected(&self) -> Connected {
        let connected = Connected::new().proxy(self.is_proxied).extra(ConnectionFacts {
            is_proxied: self.is_proxied,
            has_responded: Arc::default(),
        });
        if self.is_proxied {
            // Never reused: tinyproxy reads only the first request, and passes on later ones with the proxy's password.
            connected.poison();
        }
        connected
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
