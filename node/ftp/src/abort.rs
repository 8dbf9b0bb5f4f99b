//! Early end of a transfer, caused by ABOR, a lost control connection, or a changed account.

use std::cell::{Cell, RefCell};
use std::net::Shutdown;
use std::rc::Rc;
use std::time::{Duration, Instant};

use filegrid_auth::AccountPrincipal;
use filegrid_base::clock;
use filegrid_base::uring::{self, Socket};
use futures::channel::oneshot;
use rustix::io::ioctl_fionread;
use rustix::net::sockopt::set_socket_linger;

use crate::data_connection::{TransferDirection, UploadEnd};
use crate::limits::{FTP_CLIENT_DEATH_MAX, FTP_ORPHAN_POLL, FTP_ORPHAN_SILENCE_MAX};

/// Flag that aborts a transfer by shutting its sockets down.
///
/// It is raised once, which also wakes all waiters. The transfer's task is not cancelled: it fails at the
/// closed socket.
#[derive(Default)]
pub(super) struct Abort {
    is_upload: bool,
    /// True if a client that leaves before the reply still means its transfer: `PublishUnconfirmed`.
    may_leave: bool,
    /// True if it may leave after `close_notify`: `TrustCloseNotify`.
    pub(super) trusts_close_notify: bool,
    raised_at: Cell<Option<Instant>>,
    /// Earliest time at which the control connection may have ended without QUIT.
    lost_at: Cell<Option<Instant>>,
    /// Time after which the end of an upload comes too late to publish it.
    given_up_at: Cell<Option<Instant>>,
    /// End of a relayed upload, as the client's node has seen it.
    pub(super) relayed_end: Cell<Option<UploadEnd>>,
    /// True once the account may not transfer any more.
    is_revoked: Cell<bool>,
    /// True if the client had sent all of its file long before the control connection ended.
    is_complete: Cell<bool>,
    /// True if the client has asked for its next data connection before the reply.
    pub(super) has_moved_on: Cell<bool>,
    /// True if the client has sent QUIT before the reply.
    pub(super) has_quit: Cell<bool>,
    sockets: RefCell<Vec<Rc<Socket>>>,
    waiters: RefCell<Vec<oneshot::Sender<()>>>,
}

impl Abort {
    pub(super) fn new(way: TransferDirection, account: Option<&AccountPrincipal>) -> Self {
        Self {
            may_leave: account.is_some_and(|account| account.publish_unconfirmed),
            trusts_close_notify: account.is_some_and(|account| account.trusts_close_notify),
            is_upload: matches!(way, TransferDirection::In { .. }),
            ..Self::default()
        }
    }

    fn cut(&self, socket: &Socket) {
        // After the shutdown Linux never reopens a full window, so a sender would notice nothing for a minute. This
        // option resets the connection when the socket closes. It fails only if the connection has ended.
        if self.is_upload {
            let _ = set_socket_linger(socket, Some(Duration::ZERO));
        }
        socket.shutdown(Shutdown::Both);
    }

    /// Aborts the transfer.
    pub(super) fn raise(&self) {
        self.raised_at
            .set(self.raised_at.get().or_else(|| Some(clock::monotonic())));
        for socket in self.sockets.borrow_mut().drain(..) {
            self.cut(&socket);
        }
        for waiter in self.waiters.borrow_mut().drain(..) {
            // The receiver may have been dropped.
            let _ = waiter.send(());
        }
    }

    /// Aborts the transfer because the account has changed.
    ///
    /// Nothing is published after this, even if the whole file has arrived.
    pub(super) fn revoke(&self) {
        self.is_revoked.set(true);
        self.raise();
    }

    /// Notes the end of the control connection. Returns true if the transfer survives it.
    ///
    /// This tells a client that does not wait for the reply from one that was killed. The times are those at
    /// which the kernel received the packets, so a busy shard does not distort them.
    pub(super) fn note_loss(&self, control: &Socket) -> bool {
        let packet = control.last_packet();
        let age = packet.map_or(Duration::ZERO, |packet| packet.age);
        let now = clock::monotonic();
        let lost_at = now.checked_sub(age + uring::tick()).unwrap_or(now);
        self.lost_at.set(self.lost_at.get().or(Some(lost_at)));
        let least = age + FTP_CLIENT_DEATH_MAX + 2 * uring::tick();
        let is_sent = |data: &Rc<Socket>| {
            let last = data.last_packet();
            last.is_some_and(|last| last.is_end && last.age > least)
        };
        let is_complete = packet.is_some() && self.sockets.borrow().iter().any(is_sent);
        self.is_complete.set(self.is_complete.get() || is_complete);
        self.survives_loss()
    }

    /// Returns true if the client may leave, or had sent all of its file long before it did.
    pub(super) fn survives_loss(&self) -> bool {
        self.may_leave || self.is_complete.get()
    }

    /// Returns true if the client no longer wants this transfer.
    pub(super) fn is_abandoned(&self) -> bool {
        let has_left = self.has_quit.get() || self.was_lost_by(clock::monotonic());
        self.is_raised() || self.has_moved_on.get() || (has_left && !self.may_leave)
    }

    /// Notes that the client is gone: an upload that ends later is not published.
    pub(super) fn give_up(&self) {
        self.given_up_at.set(Some(clock::monotonic()));
    }

    /// Returns true if [`Abort::give_up`] was called at or before `time`.
    pub(super) fn was_given_up_by(&self, time: Instant) -> bool {
        self.given_up_at.get().is_some_and(|at| at <= time)
    }

    /// Waits until no more bytes of an upload arrive. Returns at once for other transfers.
    pub(super) async fn wait_for_silence(&self) {
        let mut active_at = clock::monotonic();
        while let Some(is_active) = self.is_upload_active() {
            let now = clock::monotonic();
            if is_active {
                active_at = now;
            } else if now.duration_since(active_at) >= FTP_ORPHAN_SILENCE_MAX {
                return;
            }
            uring::sleep(FTP_ORPHAN_POLL).await;
        }
    }

    /// Returns true if bytes of an upload arrive or are unread; `None` without an upload over TCP.
    fn is_upload_active(&self) -> Option<bool> {
        let sockets = self.sockets.borrow();
        let data: &Socket = sockets.first().filter(|_| self.is_upload)?;
        let last = data.last_packet()?;
        let has_unread = ioctl_fionread(data).is_ok_and(|bytes| bytes > 0);
        Some(has_unread || last.is_end || last.data_age <= FTP_ORPHAN_POLL)
    }

    pub(super) fn is_raised(&self) -> bool {
        self.raised_at.get().is_some()
    }

    pub(super) fn is_revoked(&self) -> bool {
        self.is_revoked.get()
    }

    /// Returns true if the transfer was aborted at or before `time`.
    pub(super) fn was_raised_by(&self, time: Instant) -> bool {
        self.raised_at.get().is_some_and(|at| at <= time)
    }

    /// Returns true if the control connection ended at or before `time`.
    pub(super) fn was_lost_by(&self, time: Instant) -> bool {
        self.lost_at.get().is_some_and(|at| at <= time)
    }

    /// Adds a socket to shut down when the transfer is aborted.
    pub(super) fn attach(&self, socket: &Rc<Socket>) {
        if self.is_raised() {
            self.cut(socket);
        } else {
            self.sockets.borrow_mut().push(Rc::clone(socket));
        }
    }

    /// Waits until the transfer is aborted.
    pub(super) async fn raised(&self) {
        if self.is_raised() {
            return;
        }
        let (sender, raised) = oneshot::channel();
        self.waiters.borrow_mut().push(sender);
        let _ = raised.await;
    }
}
