//! Listening sockets: the runtime polls them, and a plain `accept4` accepts.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};

use rustix::io::Errno;
use rustix::net::{
    AddressFamily, SocketFlags, SocketType, acceptfrom_with, bind, listen, socket_with, sockopt,
};

use super::readiness::Pollable;
use super::socket::Socket;

/// Connections that the kernel queues while the shard is busy, at most `somaxconn`.
const BACKLOG: i32 = 4096;

/// Backlog of a socket for one expected connection, before which unrelated ones may arrive.
const ALONE_BACKLOG: i32 = 8;

/// A listening TCP socket. Each shard has its own for the same address (`SO_REUSEPORT`).
pub struct Listener {
    poll: Pollable,
    local: SocketAddr,
}

impl Listener {
    /// Listens on `address`; port 0 chooses a free port.
    ///
    /// # Errors
    /// As for [`listen_first`].
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        Self::of(listen_first(address)?.1)
    }

    /// Lets the runtime of this thread poll a socket of [`listen_first`] or [`listen_beside`].
    ///
    /// # Errors
    /// Descriptors or memory ran out.
    pub fn of(fd: OwnedFd) -> io::Result<Self> {
        let local = rustix::net::getsockname(&fd)?.try_into()?;
        Ok(Self {
            poll: Pollable::new(fd)?,
            local,
        })
    }

    /// Listens on the first free one of `ports` without sharing it, for a data connection of FTP.
    ///
    /// # Errors
    /// All ports are in use, or descriptors ran out.
    pub fn bind_alone(address: IpAddr, ports: impl Iterator<Item = u16>) -> io::Result<Self> {
        let mut fd = unbound(SocketAddr::new(address, 0))?;
        let mut failed = Errno::ADDRINUSE;
        for local in ports.map(|port| SocketAddr::new(address, port)) {
            if let Err(error) = bind(&fd, &local) {
                failed = error;
            } else if listen(&fd, ALONE_BACKLOG).is_ok() {
                let poll = Pollable::new(fd)?;
                return Ok(Self { poll, local });
            } else {
                // Another shard has taken the port at the same moment.
                fd = unbound(local)?;
            }
        }
        Err(failed.into())
    }

    /// Returns the address of the socket.
    #[must_use]
    pub fn local(&self) -> SocketAddr {
        self.local
    }

    /// Accepts a waiting connection; `None` if there is none. Skips connections that are already broken.
    ///
    /// # Errors
    /// Descriptors or memory ran out.
    pub fn try_accept(&self) -> io::Result<Option<Socket>> {
        loop {
            match self.accept_now() {
                Ok((fd, Some(peer))) => return Socket::new(fd, peer).map(Some),
                Ok((_, None)) | Err(Errno::CONNABORTED | Errno::INTR | Errno::PROTO) => {}
                Err(Errno::AGAIN) => return Ok(None),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Waits until [`Listener::try_accept`] has a connection to accept. Cancelling it loses nothing.
    ///
    /// # Errors
    /// The kernel refuses the poll.
    pub async fn readable(&self) -> io::Result<()> {
        self.poll.readable().await
    }

    /// Refuses further connections at once.
    ///
    /// Closing the socket takes effect only when the kernel has ended its poll.
    pub fn refuse_more(&self) {
        let _ = rustix::net::shutdown(self.poll.as_fd(), rustix::net::Shutdown::Read);
    }

    fn accept_now(&self) -> Result<(OwnedFd, Option<SocketAddr>), Errno> {
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let (fd, peer) = acceptfrom_with(self.poll.as_fd(), flags)?;
        Ok((fd, peer.and_then(|peer| peer.try_into().ok())))
    }
}

/// Checks that this process can listen on an address, without accepting a connection.
///
/// # Errors
/// As for [`listen_first`].
pub fn check_free(address: SocketAddr) -> io::Result<()> {
    Ok(bind(unbound(address)?, &address)?)
}

/// Creates the first listening socket of an address. Also returns the address with its port.
///
/// Listeners of one user share their address, so a second node could share it silently. This socket does not share when
/// it begins to listen, which the kernel allows for one socket only, and only if nobody listens yet. Afterwards it
/// shares with those of [`listen_beside`].
///
/// # Errors
/// Another process listens there, this machine does not have the address, or descriptors ran out.
pub fn listen_first(address: SocketAddr) -> io::Result<(SocketAddr, OwnedFd)> {
    let fd = unbound(address)?;
    bind(&fd, &address)?;
    listen(&fd, BACKLOG)?;
    sockopt::set_socket_reuseport(&fd, true)?;
    let local = rustix::net::getsockname(&fd)?.try_into()?;
    Ok((local, fd))
}

/// Creates another listening socket for the address of [`listen_first`].
///
/// # Errors
/// Descriptors ran out.
pub fn listen_beside(address: SocketAddr) -> io::Result<OwnedFd> {
    let fd = unbound(address)?;
    sockopt::set_socket_reuseport(&fd, true)?;
    bind(&fd, &address)?;
    listen(&fd, BACKLOG)?;
    Ok(fd)
}

/// Creates a socket that can bind although closed connections still occupy the address.
fn unbound(address: SocketAddr) -> io::Result<OwnedFd> {
    let fd = socket_for(address)?;
    sockopt::set_socket_reuseaddr(&fd, true)?;
    Ok(fd)
}

/// Creates a non-blocking TCP socket of an address's family.
pub(super) fn socket_for(address: SocketAddr) -> rustix::io::Result<OwnedFd> {
    let family = if address.is_ipv4() {
        AddressFamily::INET
    } else {
        AddressFamily::INET6
    };
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    socket_with(family, SocketType::STREAM, flags, None)
}
