//! Timeouts of connections, enforced by one task per shard that checks all of them four times a second.
//!
//! It shuts down an expired connection, which wakes the task that waits for it. So no io_uring operation is ever
//! cancelled and no request needs a timer. Only time spent waiting for the peer counts, not the node's own work.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io::IoSlice;
use std::net::Shutdown;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use filegrid_base::access_log::RequestId;
use filegrid_base::clock;
use filegrid_base::limits::RELAY_SILENCE_MAX;
use filegrid_base::open_sessions::{OpenSession, Revocable};
use filegrid_base::uring::{self, Socket};
use futures::future::{Either, select};

use crate::Stream;
use crate::buffer_pool;
use crate::limits::{
    FIRST_REQUEST_GRACE, RUN_MAX_BYTES, SESSION_QUIET, SPARE_BUFFERS_SWEEPS_COUNT, SWEEP_INTERVAL_MS,
};

/// Number of checks without data after which a peer has paused: a quarter to half a second.
const QUIET_TICKS: u32 = 2;

/// Maximum times that a connection may wait for its peer.
///
/// For clients, these times are settings: see `Config::timeouts` and `Config::ftp_timeouts`.
#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// Between two requests.
    pub idle: Duration,
    /// For a whole TLS handshake.
    pub handshake: Duration,
    /// For a whole request head.
    pub head: Duration,
    /// Interval in which [`Timeouts::stall_min_bytes`] of a body must be transferred.
    pub stall: Duration,
    /// Minimum number of body bytes per interval, in either direction.
    pub stall_min_bytes: u64,
}

/// Phase of a connection, which selects its timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Between two requests.
    Idle,
    /// During a TLS handshake.
    Handshake,
    /// From connecting to the login, in protocols that have one.
    Login,
    /// Between two commands, in protocols that send a reply on timeout.
    Command,
    /// During other work, without a timeout.
    Busy,
    /// Receiving a request head.
    Head,
    /// Receiving a request body.
    Body,
    /// Sending a response.
    Reply,
}

/// Phase in which the peer exceeded its timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeoutError(pub Phase);

/// Reply for a request that the deadline of a shutdown cuts off before its own reply has begun.
pub struct LastReply {
    /// Connection of the request.
    pub stream: Weak<Stream>,
    /// ID of the request.
    pub request_id: RequestId,
    /// Returns the bytes of the reply.
    pub encode: fn(RequestId) -> Vec<u8>,
}

/// Timeout state of one connection.
pub struct ConnectionTimer {
    socket: Rc<Socket>,
    phase: Cell<Phase>,
    waiting: Cell<bool>,
    /// Number of checks in this phase during which the connection was waiting.
    waited_ticks: Cell<u32>,
    /// Number of checks during the current wait.
    quiet_ticks: Cell<u32>,
    /// Task to wake when the peer has paused.
    waker: Cell<Option<Waker>>,
    /// Task that has seen the pause, and that only data or [`TimeoutSweeper::nudge_idle`] wakes.
    sleeper: Cell<Option<Waker>>,
    is_nudged: Cell<bool>,
    moved_bytes: Cell<u64>,
    /// Value of `unacknowledged_now` at the start of the current interval.
    unacknowledged: Cell<i128>,
    /// Number of bytes transferred since the task last yielded.
    run_bytes: Cell<u64>,
    expired: Cell<Option<TimeoutError>>,
    /// Session that closes the connection if the operator ends it.
    session: RefCell<Option<Arc<OpenSession>>>,
    /// Right whose end interrupts a transfer.
    grant: RefCell<Option<Rc<dyn Revocable>>>,
    /// True until the first request or command begins.
    is_new: Cell<bool>,
    is_draining: Cell<bool>,
    last_reply: Cell<Option<LastReply>>,
    has_sent_last_reply: Cell<bool>,
    /// True if the peer is a node, which reads at the pace of a client.
    is_relay: Cell<bool>,
}

/// Wait for the peer, which ends when this is dropped.
struct Waiting<'a>(&'a ConnectionTimer);

impl<'a> Waiting<'a> {
    fn begin(watch: &'a ConnectionTimer) -> Self {
        watch.waiting.set(true);
        watch.quiet_ticks.set(0);
        watch.run_bytes.set(0);
        Self(watch)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiting.set(false);
        self.0.waker.set(None);
        self.0.sleeper.set(None);
        self.0.is_nudged.set(false);
    }
}

/// Checks the timeouts of all connections of a shard.
pub struct TimeoutSweeper {
    timeouts: Timeouts,
    watches: RefCell<Vec<Weak<ConnectionTimer>>>,
    is_draining: Cell<bool>,
}

impl ConnectionTimer {
    /// Enters a phase and restarts its timeout.
    pub fn enter(&self, phase: Phase) {
        self.is_new
            .set(self.is_new.get() && matches!(phase, Phase::Idle | Phase::Handshake));
        self.phase.set(phase);
        self.waited_ticks.set(0);
        self.moved_bytes.set(0);
    }

    /// Returns the current phase.
    #[must_use]
    pub fn phase(&self) -> Phase {
        self.phase.get()
    }

    /// Counts transferred bytes as progress of the phase.
    ///
    /// Yields after [`RUN_MAX_BYTES`] without a wait: a fast peer would otherwise occupy the shard.
    pub async fn moved(&self, bytes: usize) {
        self.moved_bytes.set(self.moved_bytes.get() + bytes as u64);
        self.run_bytes.set(self.run_bytes.get() + bytes as u64);
        if self.run_bytes.get() >= RUN_MAX_BYTES {
            self.run_bytes.set(0);
            uring::yield_now().await;
        }
    }

    /// Returns true if the connection waits for the peer, and the bytes that it has moved in this phase.
    #[must_use]
    pub fn progress(&self) -> (bool, u64) {
        (self.waiting.get(), self.moved_bytes.get())
    }

    /// Returns the phase in which the peer exceeded its timeout, if it did.
    #[must_use]
    pub fn expired(&self) -> Option<TimeoutError> {
        self.expired.get()
    }

    /// Closes the connection if the operator ends this session; `None` after it.
    pub fn close_with(&self, session: Option<Arc<OpenSession>>) {
        self.session.replace(session);
    }

    /// Interrupts a transfer that waits for the peer if this right is revoked; `None` after the transfer.
    pub fn interrupt_with(&self, grant: Option<Rc<dyn Revocable>>) {
        self.grant.replace(grant);
    }

    /// Lets the peer, another node, read at any pace. The connection closes if its machine is gone.
    ///
    /// A node that waits for a slow client reads in rare, large steps. It enforces the timeouts of that client itself.
    pub fn trust_relay(&self) {
        self.is_relay.set(true);
        self.socket.allow_pauses();
    }

    /// Sets the reply for the case that a shutdown cuts the request off; `None` once its own reply begins.
    pub fn answer_with(&self, reply: Option<LastReply>) {
        self.last_reply.set(reply);
    }

    /// Returns true if a shutdown has sent the reply of [`ConnectionTimer::answer_with`].
    #[must_use]
    pub fn has_sent_last_reply(&self) -> bool {
        self.has_sent_last_reply.get()
    }

    /// Returns true if the connection must close after the current reply, because its shard stops.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        self.is_draining.get()
    }

    /// Waits until the peer has sent data. The time counts towards the timeout.
    ///
    /// # Errors
    /// Fails if the kernel rejects the poll.
    pub async fn readable(&self) -> std::io::Result<()> {
        self.wait(self.socket.readable()).await
    }

    /// Works like [`ConnectionTimer::readable`], but returns false after a nudge, or if the peer pauses.
    ///
    /// A caller that `knows_pause` is not woken for it again.
    ///
    /// # Errors
    /// Fails if the kernel rejects the poll.
    pub(crate) async fn readable_unless_paused(&self, knows_pause: bool) -> std::io::Result<bool> {
        let mut readable = pin!(self.socket.readable());
        let either = poll_fn(|context| {
            if let Poll::Ready(result) = readable.as_mut().poll(context) {
                return Poll::Ready(result.map(|()| true));
            }
            if self.is_nudged.get() || (!knows_pause && self.quiet_ticks.get() >= QUIET_TICKS) {
                return Poll::Ready(Ok(false));
            }
            let waker = if knows_pause { &self.sleeper } else { &self.waker };
            waker.set(Some(context.waker().clone()));
            Poll::Pending
        });
        self.wait(either).await
    }

    /// Works like [`ConnectionTimer::readable`], but returns false after `moment`.
    ///
    /// # Errors
    /// Fails if the kernel rejects the poll.
    pub(crate) async fn readable_within(&self, moment: Duration) -> std::io::Result<bool> {
        let (readable, over) = (pin!(self.socket.readable()), pin!(uring::sleep(moment)));
        match self.wait(select(readable, over)).await {
            Either::Left((result, _)) => result.map(|()| true),
            Either::Right(_) => Ok(false),
        }
    }

    /// Waits until the peer accepts data. The time counts towards the timeout.
    ///
    /// # Errors
    /// Fails if the kernel rejects the poll.
    pub async fn writable(&self) -> std::io::Result<()> {
        self.wait(self.socket.writable()).await
    }

    async fn wait<T>(&self, wait: impl Future<Output = T>) -> T {
        let _waiting = Waiting::begin(self);
        wait.await
    }

    /// Shuts down the receiving direction, which wakes the waiting task. A last reply can still be sent.
    pub fn wake(&self) {
        self.socket.shutdown(Shutdown::Read);
    }

    /// Closes the connection.
    ///
    /// Marks it as expired, so that readers do not take this for the end of the data.
    fn close(&self, phase: Phase) {
        self.expired.set(Some(TimeoutError(phase)));
        self.socket.shutdown(Shutdown::Both);
    }

    /// Sends the last reply, if the running request has had no other one.
    ///
    /// Its task is not cancelled, which could leave a change half done. It fails at the closed socket.
    fn send_last_reply(&self) {
        if let Some(reply) = self.last_reply.take()
            && let Some(stream) = reply.stream.upgrade()
        {
            let bytes = (reply.encode)(reply.request_id);
            // A client whose buffers are full does not read.
            let sent = stream.try_send(&[IoSlice::new(&bytes)], false);
            self.has_sent_last_reply.set(matches!(sent, Ok(Some(_))));
            stream.end();
        }
    }

    /// Returns true if a shutdown need not wait for a request on this connection.
    fn is_idle(&self) -> bool {
        let is_expected = self.is_new.get() && self.waited_ticks.get() <= ticks(FIRST_REQUEST_GRACE);
        self.waiting.get() && self.phase.get() == Phase::Idle && !is_expected
    }

    fn tick(&self, timeouts: &Timeouts) {
        let session = self.session.borrow();
        if session.as_ref().is_some_and(|session| session.must_end()) {
            // In this phase readers do not report a timeout.
            return self.close(Phase::Busy);
        }
        drop(session);
        if self.is_relay.get() && self.socket.has_lost_peer(RELAY_SILENCE_MAX) {
            return self.close(Phase::Busy);
        }
        if !self.waiting.get() {
            return;
        }
        if self.is_draining.get() && self.is_idle() {
            self.wake();
        }
        let is_revoked = || {
            self.grant
                .borrow()
                .as_ref()
                .is_some_and(|grant| grant.is_revoked())
        };
        match self.phase.get() {
            // The client can still get the reason.
            Phase::Body if is_revoked() => self.wake(),
            Phase::Reply if is_revoked() => return self.close(Phase::Busy),
            _ => {}
        }
        self.quiet_ticks.set(self.quiet_ticks.get().saturating_add(1));
        if self.quiet_ticks.get() >= QUIET_TICKS
            && let Some(waker) = self.waker.take()
        {
            waker.wake();
        }
        if self.phase.get() == Phase::Busy || (self.phase.get() == Phase::Reply && self.is_relay.get()) {
            return;
        }
        self.waited_ticks.set(self.waited_ticks.get().saturating_add(1));
        let (limit, least) = match self.phase.get() {
            Phase::Idle | Phase::Command | Phase::Busy => (timeouts.idle, u64::MAX),
            Phase::Handshake => (timeouts.handshake, u64::MAX),
            Phase::Head | Phase::Login => (timeouts.head, u64::MAX),
            Phase::Body | Phase::Reply => (timeouts.stall, timeouts.stall_min_bytes),
        };
        if self.phase.get() == Phase::Reply && self.waited_ticks.get() == 1 {
            self.unacknowledged.set(self.unacknowledged_now());
        }
        if self.waited_ticks.get() <= ticks(limit) {
            return;
        }
        // While a slow peer empties a large socket buffer, the kernel accepts no more bytes for a long time.
        let is_received = || {
            let received = self.unacknowledged.get() - self.unacknowledged_now();
            self.phase.get() == Phase::Reply && received >= i128::from(least)
        };
        if self.moved_bytes.get() >= least || is_received() {
            return self.enter(self.phase.get());
        }
        self.expire();
    }

    /// Returns the number of unacknowledged bytes less the bytes transferred in this phase.
    ///
    /// The difference of two such values is the number of bytes that the peer has acknowledged between them.
    fn unacknowledged_now(&self) -> i128 {
        let unacknowledged = self.socket.unacknowledged_bytes().unwrap_or(0);
        i128::from(unacknowledged) - i128::from(self.moved_bytes.get())
    }

    fn expire(&self) {
        let phase = self.phase.get();
        // The socket may still hold a complete request, so the first timeout leaves the sending direction open.
        let again = self.expired.replace(Some(TimeoutError(phase))).is_some();
        // A slow sender can still get an error, and an idle client a last reply.
        let both = again || matches!(phase, Phase::Handshake | Phase::Reply);
        self.socket
            .shutdown(if both { Shutdown::Both } else { Shutdown::Read });
        self.enter(phase);
    }
}

impl TimeoutSweeper {
    /// Creates a sweeper without connections. The caller must spawn [`TimeoutSweeper::run`].
    #[must_use]
    pub fn new(timeouts: Timeouts) -> Rc<Self> {
        Rc::new(Self {
            timeouts,
            watches: RefCell::default(),
            is_draining: Cell::new(false),
        })
    }

    /// Enforces the timeouts of a connection until the returned timer is dropped.
    #[must_use]
    pub fn watch(&self, socket: Rc<Socket>) -> Rc<ConnectionTimer> {
        let watch = Rc::new(ConnectionTimer {
            socket,
            phase: Cell::new(Phase::Idle),
            waiting: Cell::new(false),
            waited_ticks: Cell::new(0),
            quiet_ticks: Cell::new(0),
            waker: Cell::new(None),
            sleeper: Cell::new(None),
            is_nudged: Cell::new(false),
            moved_bytes: Cell::new(0),
            unacknowledged: Cell::new(0),
            run_bytes: Cell::new(0),
            expired: Cell::new(None),
            session: RefCell::default(),
            grant: RefCell::default(),
            is_new: Cell::new(true),
            is_draining: self.is_draining.clone(),
            last_reply: Cell::new(None),
            has_sent_last_reply: Cell::new(false),
            is_relay: Cell::new(false),
        });
        self.watches.borrow_mut().push(Rc::downgrade(&watch));
        watch
    }

    /// Lets the connections between two requests see a pause of their peer now.
    pub fn nudge_idle(&self) {
        self.each(|watch| {
            if watch.phase() == Phase::Idle
                && let Some(waker) = watch.waker.take().or_else(|| watch.sleeper.take())
            {
                watch.is_nudged.set(true);
                waker.wake();
            }
        });
    }

    /// Returns true if a connection works, or has waited for its next command only for a moment.
    #[must_use]
    pub fn has_busy_session(&self) -> bool {
        let mut is_busy = false;
        self.each(|watch| {
            let awaits_command =
                watch.waiting.get() && matches!(watch.phase(), Phase::Login | Phase::Command);
            is_busy |= !awaits_command || watch.waited_ticks.get() <= ticks(SESSION_QUIET);
        });
        is_busy
    }

    /// Closes the connections without a running request. New ones get a moment for their first.
    pub(crate) fn close_idle(&self) {
        self.is_draining.set(true);
        self.each(|watch| {
            watch.is_draining.set(true);
            let awaits_command = matches!(watch.phase(), Phase::Login | Phase::Command);
            if watch.is_idle() || (awaits_command && watch.waiting.get()) {
                // A request that the socket already holds is still read and served.
                watch.wake();
            }
        });
    }

    /// Answers running requests and closes their connections. Returns the number of new ones, which stay.
    pub(crate) fn cut_off(&self) -> usize {
        let mut new = 0;
        self.each(|watch| {
            if watch.is_new.get() {
                new += 1;
            } else {
                watch.send_last_reply();
                watch.close(watch.phase());
            }
        });
        new
    }

    /// Checks timeouts until all other references to the sweeper are dropped.
    pub async fn run(sweeper: Weak<Self>) {
        let interval = Duration::from_millis(SWEEP_INTERVAL_MS);
        let mut pause = interval;
        for sweep in (1..=SPARE_BUFFERS_SWEEPS_COUNT).cycle() {
            uring::sleep(pause).await;
            let Some(sweeper) = sweeper.upgrade() else { return };
            sweeper.each(|watch| watch.tick(&sweeper.timeouts));
            if sweep == SPARE_BUFFERS_SWEEPS_COUNT {
                buffer_pool::free_spare();
            }
            // Connections count the sweeps, so a shorter pause would shorten their timeouts.
            let is_unused = sweeper.watches.borrow().is_empty();
            pause = if is_unused {
                clock::align(interval)
            } else {
                interval
            };
        }
    }

    fn each(&self, mut act: impl FnMut(&ConnectionTimer)) {
        self.watches
            .borrow_mut()
            .retain(|watch| watch.upgrade().inspect(|watch| act(watch)).is_some());
    }
}

fn ticks(limit: Duration) -> u32 {
    u32::try_from(limit.as_millis() / u128::from(SWEEP_INTERVAL_MS)).unwrap_or(u32::MAX)
}
