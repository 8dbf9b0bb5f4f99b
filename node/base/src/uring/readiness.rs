//! Descriptors that are only polled; plain system calls move their data.
//!
//! A writer checks each wake-up with `poll`. io_uring completes every poll of a socket whose client has shut down its
//! sending direction, even if the socket is full. The writer then pauses, for up to 100 ms, instead of using a whole
//! core.
#![allow(unsafe_code, reason = "the runtimes use raw descriptors")]

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use monoio::net::TcpStream;
use rustix::event::PollFlags;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::{epoll, runtime};
use crate::limits::FALSE_WAKE_UP_BACKOFF;

/// A non-blocking descriptor that can be polled, which regular files cannot.
pub(super) enum Pollable {
    /// Only the polls of the stream are used, and these work for any descriptor.
    IoUring(TcpStream),
    Epoll(AsyncFd<OwnedFd>),
}

impl Pollable {
    /// Wraps a descriptor, which must be non-blocking.
    pub(super) fn new(fd: OwnedFd) -> io::Result<Self> {
        if runtime::is_on_epoll() {
            // SAFETY: the result owns the descriptor, and never replaces it.
            return Ok(Self::Epoll(unsafe { AsyncFd::register(fd) }?));
        }
        TcpStream::from_std(fd.into()).map(Self::IoUring)
    }

    /// Waits until a read can make progress: data, end or error.
    pub(super) async fn readable(&self) -> io::Result<()> {
        match self {
            Self::IoUring(stream) => stream.readable(false).await,
            Self::Epoll(fd) => epoll::ready(fd, Interest::READABLE, PollFlags::IN).await,
        }
    }

    /// Waits until a write can make progress: space or error.
    pub(super) async fn writable(&self) -> io::Result<()> {
        match self {
            Self::IoUring(stream) => {
                let mut backoff = FALSE_WAKE_UP_BACKOFF;
                loop {
                    stream.writable(false).await?;
                    // io_uring also completes each poll of a socket whose receiving direction has ended.
                    if epoll::is_ready(self.as_fd(), PollFlags::OUT)? {
                        return Ok(());
                    }
                    runtime::sleep(backoff.next_delay()).await;
                }
            }
            Self::Epoll(fd) => epoll::ready(fd, Interest::WRITABLE, PollFlags::OUT).await,
        }
    }
}

impl AsFd for Pollable {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            // SAFETY: the stream closes its descriptor no earlier than its drop; the result borrows `self`.
            Self::IoUring(stream) => unsafe { BorrowedFd::borrow_raw(stream.as_raw_fd()) },
            Self::Epoll(fd) => fd.as_fd(),
        }
    }
}
