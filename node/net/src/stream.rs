//! Plain or TLS connection behind one interface.
//!
//! Its calls never wait; callers wait by a [`super::ConnectionTimer`]. A plain connection copies bytes between the
//! socket and the caller's buffers, and a TLS connection decrypts records into them and encrypts records from them.

use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::net::{Shutdown, SocketAddr};
use std::os::fd::BorrowedFd;
use std::rc::Rc;

use filegrid_base::uring::Socket;
use rustix::net::sockopt::socket_send_buffer_size;

use crate::tls::{Session, TlsError};

/// Maximum number of bytes that one call receives beyond twice the size of the caller's buffer.
const RECEIVE_EXTRA_BYTES: usize = 64 << 10;
/// Maximum total length of buffers that are copied together and encrypted as one record.
const SHARED_RECORD_MAX_BYTES: usize = 16 << 10;

/// Plain or TLS connection.
pub struct Stream {
    socket: Rc<Socket>,
    session: Option<RefCell<Box<Session>>>,
}

impl Stream {
    /// Creates a connection, which uses TLS if there is a session.
    #[must_use]
    pub fn new(socket: Rc<Socket>, session: Option<Box<Session>>) -> Rc<Self> {
        Rc::new(Self {
            socket,
            session: session.map(RefCell::new),
        })
    }

    /// Returns the socket and the TLS session, to continue the connection on another shard.
    #[must_use]
    pub fn into_parts(self) -> (Rc<Socket>, Option<Box<Session>>) {
        (self.socket, self.session.map(RefCell::into_inner))
    }

    /// Returns true if the connection uses TLS.
    #[must_use]
    pub fn is_tls(&self) -> bool {
        self.session.is_some()
    }

    /// Returns the address of the peer.
    #[must_use]
    pub fn peer(&self) -> SocketAddr {
        self.socket.peer()
    }

    /// Returns the socket.
    #[must_use]
    pub fn socket(&self) -> &Rc<Socket> {
        &self.socket
    }

    /// Receives available bytes: `None` if there are none yet, `Some(0)` if the peer has finished sending.
    ///
    /// If it returns less than `out` holds, the socket is empty and wakes the caller when more arrives, unless
    /// [`Stream::is_closed`].
    ///
    /// # Errors
    ///
    /// - [`io::ErrorKind::UnexpectedEof`]: a TLS peer disconnected between two records without `close_notify`. This
    ///   cannot be told from a connection that was cut.
    /// - [`io::ErrorKind::ConnectionAborted`]: the connection was cut within a record.
    /// - [`io::ErrorKind::InvalidData`]: the peer violated the TLS protocol.
    /// - Others: the connection is lost.
    pub fn try_recv(&self, out: &mut [u8]) -> io::Result<Option<usize>> {
        let Some(session) = &self.session else {
            return self.socket.try_recv(out);
        };
        receive(&self.socket, &mut session.borrow_mut(), out)
    }

    /// Sends as much of several buffers as fits now, or returns `None` if nothing fits.
    ///
    /// `more` holds back a partial packet, because more bytes follow. Accepted bytes may still wait for
    /// [`Stream::try_flush`].
    ///
    /// # Errors
    ///
    /// Fails if the connection is lost.
    pub fn try_send(&self, parts: &[IoSlice<'_>], more: bool) -> io::Result<Option<usize>> {
        let Some(session) = &self.session else {
            return self.socket.try_send_vectored(parts, more);
        };
        let session = &mut **session.borrow_mut();
        if !flush(&self.socket, session)? {
            return Ok(None);
        }
        let taken = seal(&self.socket, session, parts)?;
        flush(&self.socket, session)?;
        Ok(Some(taken))
    }

    /// Sends as much of `len` bytes of `file` from `offset` as fits now; `Some(0)` if the file ends there.
    ///
    /// # Errors
    ///
    /// Fails if the connection uses TLS or is lost, or if the file cannot be read.
    pub fn try_send_file(&self, file: BorrowedFd<'_>, offset: u64, len: u64) -> io::Result<Option<usize>> {
        if self.is_tls() {
            return Err(io::ErrorKind::Unsupported.into());
        }
        self.socket.try_send_file(file, offset, len)
    }

    /// Sends accepted bytes that are still buffered. Returns false if some remain.
    ///
    /// # Errors
    ///
    /// Fails if the connection is lost.
    pub fn try_flush(&self) -> io::Result<bool> {
        match &self.session {
            None => Ok(true),
            Some(session) => flush(&self.socket, &mut session.borrow_mut()),
        }
    }

    /// Queues the `close_notify` alert of TLS after the accepted bytes.
    ///
    /// # Errors
    ///
    /// Fails if the alert cannot be encrypted.
    pub fn close(&self) -> io::Result<()> {
        match &self.session {
            None => Ok(()),
            Some(session) => Ok(session.borrow_mut().close()?),
        }
    }

    /// Ends the sending direction without waiting.
    ///
    /// [`super::StreamWriter::end`] waits until the peer has room for the last bytes.
    pub fn end(&self) {
        if self.close().is_ok() {
            // The connection closes even if the alert does not fit.
            let _ = self.try_flush();
        }
        self.socket.shutdown(Shutdown::Write);
    }

    /// Returns the number of accepted bytes that are still buffered.
    #[must_use]
    pub fn unsent(&self) -> usize {
        self.session
            .as_ref()
            .map_or(0, |session| session.borrow().outgoing().len())
    }

    /// Returns true if the peer has sent `close_notify`. The socket may never report an end then.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.session
            .as_ref()
            .is_some_and(|session| session.borrow().is_closed())
    }

    /// Returns the number of received bytes that belong to an incomplete record.
    #[must_use]
    pub(crate) fn unopened(&self) -> usize {
        self.session
            .as_ref()
            .map_or(0, |session| session.borrow().unopened())
    }
}

fn receive(socket: &Socket, session: &mut Session, out: &mut [u8]) -> io::Result<Option<usize>> {
    let mut at = 0;
    // The limit gives other connections a turn, even if the peer sends records with almost no payload.
    let mut budget = RECEIVE_EXTRA_BYTES + 2 * out.len();
    loop {
        let read = session.read(out.get_mut(at..).unwrap_or_default());
        at += read.inspect_err(|error| {
            session.fail(error);
            // The connection closes even if the alert cannot be sent.
            let _ = flush(socket, session);
        })?;
        if at == out.len() || session.is_closed() {
            return Ok(Some(at));
        }
        if budget == 0 {
            return Ok((at > 0).then_some(at));
        }
        match socket.try_recv(session.room())? {
            Some(0) if at > 0 => return Ok(Some(at)),
            Some(0) => {
                let kind = if session.unopened() == 0 {
                    io::ErrorKind::UnexpectedEof
                } else {
                    io::ErrorKind::ConnectionAborted
                };
                return Err(kind.into());
            }
            Some(n) => {
                session.received(n);
                budget = budget.saturating_sub(n);
            }
            None => {
                session.rest();
                return Ok((at > 0).then_some(at));
            }
        }
    }
}

/// Encrypts buffers and returns the number of bytes that were accepted. Small buffers share a record.
fn seal(socket: &Socket, session: &mut Session, parts: &[IoSlice<'_>]) -> Result<usize, TlsError> {
    let all: usize = parts.iter().map(|part| part.len()).sum();
    if all <= SHARED_RECORD_MAX_BYTES {
        let mut gathered = Vec::with_capacity(all);
        parts.iter().for_each(|part| gathered.extend_from_slice(part));
        return session.write(&gathered);
    }
    // Records that the socket does not take stay in memory. The kernel sizes its buffer by the speed of the peer,
    // and wakes a writer when a third is free.
    let share = socket_send_buffer_size(socket).map_or(all, |bytes| bytes / 3);
    let most = (share / SHARED_RECORD_MAX_BYTES).max(1) * SHARED_RECORD_MAX_BYTES;
    let mut taken = 0;
    for part in parts {
        let n = session.write(part.get(..most).unwrap_or(part))?;
        taken += n;
        if n < part.len() {
            break;
        }
    }
    Ok(taken)
}

/// Sends encrypted records. Returns true if none remain.
fn flush(socket: &Socket, session: &mut Session) -> io::Result<bool> {
    while !session.outgoing().is_empty() {
        match socket.try_send(session.outgoing(), false)? {
            Some(n) => session.sent(n),
            None => return Ok(false),
        }
    }
    Ok(true)
}
