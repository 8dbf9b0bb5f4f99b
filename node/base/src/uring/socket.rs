//! TCP streams: plain system calls move the data, and the runtime polls.
//!
//! A `recv` that finds data waits for nothing, and a cancelled poll loses nothing.
//!
//! Multishot receives with provided buffers would need a second code path beside that for epoll. In a minimal server
//! they save about 1 µs of a request, and sends through the ring save nothing more. Busy polling would take CPU time
//! from clients and the member.

use std::io::{self, IoSlice};
use std::net::{IpAddr, Shutdown, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::{
    AddressFamily, RecvFlags, SendAncillaryBuffer, SendFlags, SocketFlags, SocketType, recv, send, sendmsg,
    shutdown, sockopt,
};

use super::readiness::Pollable;
use super::sockopt::LastPacket;
use crate::limits::{
    RELAY_KEEPALIVE_EACH_S, RELAY_KEEPALIVE_S, RELAY_KEEPALIVES_MAX_COUNT, RELAY_SILENCE_MAX,
};

/// A connected, non-blocking TCP socket of this thread.
pub struct Socket {
    poll: Pollable,
    peer: SocketAddr,
}

impl Socket {
    pub(super) fn new(fd: OwnedFd, peer: SocketAddr) -> io::Result<Self> {
        // Replies are sent in one write, so Nagle's algorithm would only delay them.
        sockopt::set_tcp_nodelay(&fd, true)?;
        Ok(Self {
            poll: Pollable::new(fd)?,
            peer,
        })
    }

    /// Takes ownership of a connected TCP socket, for instance from another shard.
    ///
    /// `peer` is the client's address, which can differ from the socket's behind a proxy.
    ///
    /// # Errors
    /// The socket is not connected or not TCP.
    pub fn from_fd(fd: OwnedFd, peer: SocketAddr) -> io::Result<Self> {
        rustix::io::ioctl_fionbio(&fd, true)?;
        Self::new(fd, peer)
    }

    /// Connects from `local` to `peer`. Cancelling it closes the socket.
    ///
    /// # Errors
    /// The peer refuses or cannot be reached, or descriptors ran out.
    pub async fn connect(local: IpAddr, peer: SocketAddr) -> io::Result<Self> {
        let fd = super::listener::socket_for(peer)?;
        rustix::net::bind(&fd, &SocketAddr::new(local, 0))?;
        match rustix::net::connect(&fd, &peer) {
            Ok(()) => Self::new(fd, peer),
            Err(Errno::INPROGRESS) => {
                let socket = Self::new(fd, peer)?;
                socket.writable().await?;
                sockopt::socket_error(socket.poll.as_fd())??;
                Ok(socket)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Creates two connected sockets within this process. Both report `peer` as their peer.
    ///
    /// # Errors
    /// Descriptors ran out.
    pub fn pair(peer: SocketAddr) -> io::Result<(Self, Self)> {
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let (one, other) = rustix::net::socketpair(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
        let socket = |fd| {
            Ok::<_, io::Error>(Self {
                poll: Pollable::new(fd)?,
                peer,
            })
        };
        Ok((socket(one)?, socket(other)?))
    }

    /// Returns the local address.
    ///
    /// # Errors
    /// The socket has none.
    pub fn local(&self) -> io::Result<SocketAddr> {
        Ok(rustix::net::getsockname(self.poll.as_fd())?.try_into()?)
    }

    /// Prepares a control connection: urgent bytes stay in the stream, and keep-alive is on.
    ///
    /// Ignores errors, which mean that the connection is already closed.
    pub fn keep_for_long(&self) {
        let _ = sockopt::set_socket_oobinline(self.poll.as_fd(), true);
        let _ = sockopt::set_socket_keepalive(self.poll.as_fd(), true);
    }

    /// Detects within half a minute that the other machine is gone, see [`notice_loss`].
    pub fn notice_loss(&self) {
        notice_loss(self.poll.as_fd());
    }

    /// Keeps the connection while the peer reads nothing, see [`allow_pauses`].
    pub fn allow_pauses(&self) {
        allow_pauses(self.poll.as_fd());
    }

    /// Returns true if the other machine owes an acknowledgement, and has sent none for `silence`.
    #[must_use]
    pub fn has_lost_peer(&self, silence: Duration) -> bool {
        super::sockopt::has_lost_peer(self.poll.as_fd(), silence)
    }

    /// Returns the descriptor, for instance for another shard.
    ///
    /// # Errors
    /// Descriptors ran out.
    pub fn into_fd(self) -> io::Result<OwnedFd> {
        // A duplicate, since a cancelled operation may hold the original for another moment.
        Ok(rustix::io::fcntl_dupfd_cloexec(self.poll.as_fd(), 0)?)
    }

    /// Returns the address of the peer.
    #[must_use]
    pub fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// Sets the address of the client behind a proxy.
    pub fn set_peer(&mut self, peer: SocketAddr) {
        self.peer = peer;
    }

    /// Waits until a read can make progress: data, end or error.
    ///
    /// # Errors
    /// The kernel refuses the poll.
    pub async fn readable(&self) -> io::Result<()> {
        self.poll.readable().await
    }

    /// Waits until a write can make progress: space or error.
    ///
    /// # Errors
    /// The kernel refuses the poll.
    pub async fn writable(&self) -> io::Result<()> {
        self.poll.writable().await
    }

    /// Reads available bytes. `None` means none yet, `Some(0)` that the peer has finished sending.
    ///
    /// # Errors
    /// The connection is broken.
    pub fn try_recv(&self, buf: &mut [u8]) -> io::Result<Option<usize>> {
        would_block(retry(|| {
            recv(self.poll.as_fd(), &mut *buf, RecvFlags::empty()).map(|(_, n)| n)
        }))
    }

    /// Reads like [`Socket::try_recv`], but leaves the bytes for the next read.
    ///
    /// # Errors
    /// The connection is broken.
    pub fn try_peek(&self, buf: &mut [u8]) -> io::Result<Option<usize>> {
        would_block(retry(|| {
            recv(self.poll.as_fd(), &mut *buf, RecvFlags::PEEK).map(|(_, n)| n)
        }))
    }

    /// Waits for data and reads it; 0 means that the peer has finished sending.
    ///
    /// # Errors
    /// The connection is broken.
    pub async fn recv(&self, buf: &mut [u8]) -> io::Result<usize> {
        loop {
            if let Some(n) = self.try_recv(buf)? {
                return Ok(n);
            }
            self.readable().await?;
        }
    }

    /// Sends what fits into the socket's buffer; `None` if nothing does.
    ///
    /// With `more` the kernel holds back a partial packet, since further bytes follow.
    ///
    /// # Errors
    /// The connection is broken.
    pub fn try_send(&self, bytes: &[u8], more: bool) -> io::Result<Option<usize>> {
        would_block(retry(|| send(self.poll.as_fd(), bytes, flags(more))))
    }

    /// Sends what fits of several buffers, see [`Socket::try_send`].
    ///
    /// # Errors
    /// The connection is broken.
    pub fn try_send_vectored(&self, parts: &[IoSlice<'_>], more: bool) -> io::Result<Option<usize>> {
        let fd = self.poll.as_fd();
        would_block(retry(|| {
            sendmsg(fd, parts, &mut SendAncillaryBuffer::default(), flags(more))
        }))
    }

    /// Sends what fits of `len` bytes of `file` from `offset`; `Some(0)` at the end of the file.
    ///
    /// # Errors
    /// The connection is broken or the file cannot be read.
    pub fn try_send_file(&self, file: BorrowedFd<'_>, offset: u64, len: u64) -> io::Result<Option<usize>> {
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        let mut offset = offset;
        would_block(retry(|| {
            rustix::fs::sendfile(self.poll.as_fd(), file, Some(&mut offset), len)
        }))
    }

    /// Sends all of `bytes`.
    ///
    /// # Errors
    /// The connection is broken.
    pub async fn send_all(&self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            match self.try_send(bytes, false)? {
                Some(n) => bytes = bytes.get(n..).unwrap_or_default(),
                None => self.writable().await?,
            }
        }
        Ok(())
    }

    /// Sends `len` bytes of a file by `sendfile` and returns their number, lower only at its end.
    ///
    /// # Errors
    /// The connection is broken or the file cannot be read.
    pub async fn send_file(&self, file: BorrowedFd<'_>, offset: u64, len: u64) -> io::Result<u64> {
        let mut sent = 0;
        while sent < len {
            match self.try_send_file(file, offset + sent, len - sent)? {
                Some(0) => break,
                Some(n) => sent += n as u64,
                None => self.writable().await?,
            }
        }
        Ok(sent)
    }

    /// Wakes readers only when this many bytes are available (`SO_RCVLOWAT`); the default is 1.
    pub fn set_low_water(&self, bytes: usize) {
        super::sockopt::set_receive_low_water(self.poll.as_fd(), bytes);
    }

    /// Returns the number of sent bytes that the peer has not acknowledged.
    ///
    /// # Errors
    /// The connection is closed.
    pub fn unacknowledged_bytes(&self) -> io::Result<u64> {
        super::sockopt::unacknowledged_bytes(self.poll.as_fd())
    }

    /// Returns the last received packet; `None` if this is not a TCP connection.
    pub fn last_packet(&self) -> Option<LastPacket> {
        super::sockopt::last_packet(self.poll.as_fd())
    }

    /// Closes one or both directions and wakes tasks that wait on the socket.
    ///
    /// Ignores errors, which mean that the connection is already closed.
    pub fn shutdown(&self, how: Shutdown) {
        let how = match how {
            Shutdown::Read => rustix::net::Shutdown::Read,
            Shutdown::Write => rustix::net::Shutdown::Write,
            Shutdown::Both => rustix::net::Shutdown::Both,
        };
        let _ = shutdown(self.poll.as_fd(), how);
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.poll.as_fd()
    }
}

/// Sets keep-alive and timeouts so that the loss of the other machine is detected in half a minute.
///
/// Ignores errors, which mean that the connection is already closed.
pub fn notice_loss(fd: BorrowedFd<'_>) {
    let _ = sockopt::set_socket_keepalive(fd, true);
    let _ = sockopt::set_tcp_keepidle(fd, Duration::from_secs(RELAY_KEEPALIVE_S));
    let _ = sockopt::set_tcp_keepintvl(fd, Duration::from_secs(RELAY_KEEPALIVE_EACH_S));
    let _ = sockopt::set_tcp_keepcnt(fd, RELAY_KEEPALIVES_MAX_COUNT);
    let timeout_ms = u32::try_from(RELAY_SILENCE_MAX.as_millis()).unwrap_or(u32::MAX);
    let _ = sockopt::set_tcp_user_timeout(fd, timeout_ms);
}

/// Keeps a connection while the peer reads nothing. The caller checks [`super::has_lost_peer`].
///
/// The timeout of [`notice_loss`] also ends a connection whose peer answers, but has no room for more bytes.
pub fn allow_pauses(fd: BorrowedFd<'_>) {
    // An error means that the connection is closed, or is not TCP.
    let _ = sockopt::set_tcp_user_timeout(fd, 0);
}

fn flags(more: bool) -> SendFlags {
    if more {
        SendFlags::NOSIGNAL | SendFlags::MORE
    } else {
        SendFlags::NOSIGNAL
    }
}

fn retry<T>(mut call: impl FnMut() -> Result<T, Errno>) -> Result<T, Errno> {
    loop {
        match call() {
            Err(Errno::INTR) => {}
            other => return other,
        }
    }
}

fn would_block(result: Result<usize, Errno>) -> io::Result<Option<usize>> {
    match result {
        Ok(n) => Ok(Some(n)),
        Err(Errno::AGAIN) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
