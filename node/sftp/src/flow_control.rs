//! Flow control: limits queued requests and unsent replies of a connection.
//!
//! A connection is read while less than [`SFTP_REQUESTS_MAX_BYTES`] of its requests are queued. The requests of a
//! session that waits for the client to read replies do not count: the client's window adjustment may lie behind
//! further requests. Such a session gets nearly no window for more, and a client that sends too many is
//! disconnected.
//!
//! A distant client needs a window that is larger than the queue. The window costs no memory while reading
//! can stop, because TCP holds the rest back. Requests that the node has to read beyond
//! [`SFTP_REQUESTS_FREE_BYTES`] count against the buffer memory of the association.
//!
//! Flow control has to stop reading, because russh grants window automatically. A relayed session and `sftp-stdio` have
//! no window on the home node, which stops reading at 6 MiB.
//!
//! The first window of a channel is 2 MiB, because Paramiko requests all parts of a download at once, and would fill a
//! larger one whether or not the buffers have room. During a rekeying, russh accepts the bytes of all granted windows
//! only from version 0.67 on.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use filegrid_base::open_sessions::OpenSession;
use filegrid_base::{clock, core_sharing};
use filegrid_files::BufferMemory;
use filegrid_files::limits::BUFFER_MIN_BYTES;
use futures::StreamExt as _;
use futures::channel::mpsc;
use futures::task::AtomicWaker;
use parking_lot::Mutex;

use crate::limits::{
    SFTP_REPLIES_JOINED_BYTES, SFTP_REPLIES_MAX_BYTES, SFTP_REQUESTS_CUT_OFF_BYTES, SFTP_REQUESTS_FREE_BYTES,
    SFTP_REQUESTS_MAX_BYTES, SFTP_STREAM_STALLED_MAX_BYTES, SFTP_TIGHT_WINDOW_BYTES, SFTP_TURN_MAX_BYTES,
    SFTP_WIDE_WINDOW_BYTES, SFTP_WIDE_WINDOW_ROOM_BYTES, SFTP_WINDOW_BYTES, SSH_UNANSWERED_MAX_COUNT,
};

/// Buffers that russh fills for each message: one for its length, and one for the rest.
const READS_PER_MESSAGE: usize = 2;

/// Replaces a reservation of memory and returns its size, as [`BufferMemory::fit`] does.
type Reserve = Box<dyn FnMut(usize) -> usize + Send>;

/// State of a connection that its threads share.
pub(super) struct Flow {
    /// False for a plain stream, which has one session and no windows.
    is_ssh: bool,
    /// Start of the connection.
    since: Instant,
    /// Time of the last request or reply, in milliseconds since the start.
    active_ms: AtomicU64,
    /// Bytes received, including those before login.
    heard: AtomicUsize,
    /// Bytes of queued and running requests.
    queued: AtomicUsize,
    /// Reads since the last write, except those of data and window adjustments.
    unanswered_reads: AtomicUsize,
    /// Budget for the queue; `None` before the first session.
    budget: Mutex<Option<Reserve>>,
    /// Sessions that wait for the client to read replies.
    blocked: Mutex<Vec<Arc<Backlog>>>,
    /// Has a further reference for each task that keeps the connection busy without moving bytes.
    busy: Arc<()>,
    cut: AtomicBool,
    reader: AtomicWaker,
    writer: AtomicWaker,
    /// Entry in the operator's list of sessions.
    listed: OnceLock<Arc<OpenSession>>,
}

impl Flow {
    /// Creates the state of an SSH connection.
    pub(super) fn of_ssh() -> Self {
        Self::new(true)
    }

    /// Creates the state of a plain stream.
    pub(super) fn of_stream() -> Self {
        Self::new(false)
    }

    fn new(is_ssh: bool) -> Self {
        Self {
            is_ssh,
            since: clock::monotonic(),
            active_ms: AtomicU64::default(),
            heard: AtomicUsize::default(),
            queued: AtomicUsize::default(),
            unanswered_reads: AtomicUsize::default(),
            budget: Mutex::default(),
            blocked: Mutex::default(),
            busy: Arc::default(),
            cut: AtomicBool::default(),
            reader: AtomicWaker::default(),
            writer: AtomicWaker::default(),
            listed: OnceLock::new(),
        }
    }

    /// Delays the idle timeout, and the stop of the process, until the result is dropped.
    pub(super) fn keep_busy(&self) -> Arc<()> {
        Arc::clone(&self.busy)
    }

    /// Returns true if the connection has work, however long it has been silent.
    pub(super) fn has_work(&self) -> bool {
        self.is_busy() || self.queued() > 0
    }

    fn is_busy(&self) -> bool {
        Arc::strong_count(&self.busy) > 1
    }

    /// Returns the time since the last request or reply.
    pub(super) fn idle_time(&self) -> Duration {
        let active = Duration::from_millis(self.active_ms.load(Ordering::Relaxed));
        clock::monotonic()
            .duration_since(self.since)
            .saturating_sub(active)
    }

    /// Resolves after `timeout` without a request or reply.
    ///
    /// Keep-alive messages count only while a file is open. A plain stream has none: the node or the `sshd` at its
    /// other end watches the client.
    pub(super) async fn idle(&self, timeout: Duration) {
        loop {
            while let Some(rest) = timeout.checked_sub(self.idle_time()) {
                tokio::time::sleep(rest + Duration::from_millis(1)).await;
            }
            if !self.is_busy() {
                return;
            }
            let heard_before = self.heard();
            tokio::time::sleep(timeout).await;
            if self.is_ssh && self.heard() == heard_before && self.idle_time() >= timeout {
                return;
            }
        }
    }

    /// Runs `work` to its end, and aborts the connection if `expired` resolves before that.
    pub(super) async fn cut_when<T>(&self, expired: impl Future, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        tokio::select! {
            done = &mut work => return done,
            _ = expired => self.cut(),
        }
        work.await
    }

    /// Records a request or reply.
    pub(super) fn touch(&self) {
        let now = clock::monotonic().duration_since(self.since).as_millis();
        self.active_ms
            .store(u64::try_from(now).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Counts received bytes.
    pub(super) fn hear(&self, bytes: usize) {
        self.heard.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Returns the number of received bytes.
    pub(super) fn heard(&self) -> usize {
        self.heard.load(Ordering::Relaxed)
    }

    /// Counts a read that has filled its buffer. Returns false if too many messages wait for a reply.
    ///
    /// russh does not tell its handler about a key exchange, nor about all messages. So they are counted here.
    pub(super) fn admit_read(&self) -> bool {
        !self.is_ssh
            || self.unanswered_reads.fetch_add(1, Ordering::Relaxed)
                < SSH_UNANSWERED_MAX_COUNT * READS_PER_MESSAGE
    }

    /// Records that the last message needs no reply from russh.
    pub(super) fn note_answered(&self) {
        // Only the task of the connection changes this number.
        let reads = self.unanswered_reads.load(Ordering::Relaxed);
        self.unanswered_reads
            .store(reads.saturating_sub(READS_PER_MESSAGE), Ordering::Relaxed);
    }

    /// Records a write, which contains all replies that russh may send.
    pub(super) fn note_write(&self) {
        self.unanswered_reads.store(0, Ordering::Relaxed);
    }

    /// Sets the budget for the queue, unless an earlier session has done so.
    pub(super) fn set_budget(&self, reserve: impl FnMut(usize) -> usize + Send + 'static) {
        self.budget.lock().get_or_insert_with(|| Box::new(reserve));
    }

    /// Returns true if the node may keep all queued requests, and reserves memory for them.
    pub(super) fn admit_queue(&self) -> bool {
        let queued = self.queued();
        queued <= SFTP_REQUESTS_FREE_BYTES || (queued <= SFTP_REQUESTS_CUT_OFF_BYTES && self.reserve_queue())
    }

    /// Fits the reservation to the queue. Returns false if the budget has no room.
    fn reserve_queue(&self) -> bool {
        let mut budget = self.budget.lock();
        // Read under the lock, so that the last of two racing threads sees the final size.
        let excess = self.queued().saturating_sub(SFTP_REQUESTS_FREE_BYTES);
        budget.as_mut().map_or(0, |reserve| reserve(excess)) >= excess
    }

    /// Returns true if the queue needs no budget, and the budget has room for a wide window.
    fn has_room_for_wide_window(&self) -> bool {
        self.queued() <= SFTP_REQUESTS_FREE_BYTES
            && self.budget.lock().as_mut().is_some_and(|reserve| {
                let has_room = reserve(SFTP_WIDE_WINDOW_ROOM_BYTES) == SFTP_WIDE_WINDOW_ROOM_BYTES;
                reserve(0);
                has_room
            })
    }

    /// Returns the bytes of queued and running requests.
    pub(super) fn queued(&self) -> usize {
        self.queued.load(Ordering::Acquire)
    }

    /// Returns the window to grant for a session.
    pub(super) fn window(&self, session: &Backlog) -> u32 {
        let is_session = |blocked: &Arc<Backlog>| std::ptr::eq(Arc::as_ptr(blocked), session);
        let is_blocked = self.blocked.lock().iter().any(is_session);
        if session.bytes() >= SFTP_REQUESTS_MAX_BYTES {
            SFTP_TIGHT_WINDOW_BYTES
        } else if !is_blocked && self.has_room_for_wide_window() {
            SFTP_WIDE_WINDOW_BYTES
        } else {
            SFTP_WINDOW_BYTES
        }
    }

    /// Returns the bytes of requests behind unread replies that do not stop reading.
    fn stalled(&self) -> usize {
        let bytes: usize = self.blocked.lock().iter().map(|session| session.bytes()).sum();
        if self.is_ssh {
            bytes
        } else {
            bytes.min(SFTP_STREAM_STALLED_MAX_BYTES)
        }
    }

    /// Lists the connection for the operator, from its first session on.
    pub(super) fn list(&self, list: impl FnOnce() -> Arc<OpenSession>) {
        self.listed.get_or_init(list);
    }

    /// Returns the entry in the operator's list; `None` before the first session.
    pub(super) fn listed(&self) -> Option<&OpenSession> {
        self.listed.get().map(Arc::as_ref)
    }

    /// Counts transferred bytes of files for the operator.
    pub(super) fn count(&self, bytes: usize) {
        if let Some(listed) = self.listed() {
            listed.add_bytes(bytes as u64);
        }
    }

    /// Aborts the connection: nothing more is read or written, and queued requests do not start.
    pub(super) fn cut(&self) {
        self.cut.store(true, Ordering::Release);
        self.reader.wake();
        self.writer.wake();
    }

    /// Returns true if the connection was aborted.
    pub(super) fn is_cut(&self) -> bool {
        self.cut.load(Ordering::Acquire)
    }

    /// Returns `Ready` if the connection may be read, and otherwise wakes the task when it may.
    pub(super) fn poll_open(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.reader.register(cx.waker());
        let excess = self.queued().checked_sub(SFTP_REQUESTS_MAX_BYTES);
        let full = excess.is_some_and(|excess| excess >= self.stalled());
        if full && !self.is_cut() {
            Poll::Pending
        } else {
            Poll::Ready(())
        }
    }

    /// Waits until the connection is aborted. Only the writing task may call this.
    pub(super) async fn wait_for_cut(&self) {
        let poll = |cx: &mut Context<'_>| {
            self.watch_writing(cx);
            if self.is_cut() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        };
        std::future::poll_fn(poll).await;
    }

    /// Wakes the writing task when the connection is aborted.
    pub(super) fn watch_writing(&self, cx: &mut Context<'_>) {
        self.writer.register(cx.waker());
    }
}

/// Queued and running requests of a session, which also count for its connection.
pub(super) struct Backlog {
    bytes: AtomicUsize,
    flow: Arc<Flow>,
}

impl Backlog {
    fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Acquire)
    }

    /// Counts the bytes of a new request.
    pub(super) fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::AcqRel);
        self.flow.queued.fetch_add(bytes, Ordering::AcqRel);
    }

    /// Counts the bytes of finished requests, and resumes reading if there is room again.
    pub(super) fn release(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::AcqRel);
        let before = self.flow.queued.fetch_sub(bytes, Ordering::AcqRel);
        if before > SFTP_REQUESTS_FREE_BYTES {
            self.flow.reserve_queue();
        }
        if before >= SFTP_REQUESTS_MAX_BYTES {
            self.flow.reader.wake();
        }
    }
}

/// Sending end for the replies of a session.
pub(super) struct Outlet {
    replies: mpsc::UnboundedSender<Vec<u8>>,
    unsent: Arc<Unsent>,
    backlog: Arc<Backlog>,
}

/// State of the unsent replies.
#[derive(Default)]
struct Unsent {
    bytes: AtomicUsize,
    gone: AtomicBool,
    /// True if the session could not do everything that the client requested.
    failed: AtomicBool,
    /// False if the session was dropped, as when its node stops.
    is_finished: AtomicBool,
    /// Reason why the session was refused.
    refusal: OnceLock<String>,
    waker: AtomicWaker,
}

/// Receiving end for the replies of a session. Dropping it tells the session that the client is gone.
pub(super) struct Replies {
    replies: mpsc::UnboundedReceiver<Vec<u8>>,
    unsent: Arc<Unsent>,
}

/// Creates the two ends for the replies of a session.
pub(super) fn outlet(flow: Arc<Flow>) -> (Outlet, Replies) {
    let (sender, replies) = mpsc::unbounded();
    let unsent = Arc::new(Unsent::default());
    let outlet = Outlet {
        replies: sender,
        unsent: Arc::clone(&unsent),
        backlog: Arc::new(Backlog {
            bytes: AtomicUsize::default(),
            flow,
        }),
    };
    (outlet, Replies { replies, unsent })
}

impl Outlet {
    /// Returns the queued and running requests of the session.
    pub(super) fn backlog(&self) -> &Arc<Backlog> {
        &self.backlog
    }

    /// Queues a reply. The caller must have waited for [`Outlet::room`] before the request.
    pub(super) fn send(&self, reply: Vec<u8>) {
        self.unsent.bytes.fetch_add(reply.len(), Ordering::AcqRel);
        // The client may be gone.
        let _ = self.replies.unbounded_send(reply);
    }

    /// Records that the session has come to its end. Without that its exit status is a failure.
    pub(super) fn finish(&self) {
        self.unsent.is_finished.store(true, Ordering::Release);
    }

    /// Records a failure, which the client sees in the exit status.
    pub(super) fn fails(&self) {
        self.unsent.failed.store(true, Ordering::Release);
    }

    /// Refuses the session. The client gets the reason if the connection can carry it.
    pub(super) fn refuse(&self, reason: String) {
        // Only the first reason counts.
        let _ = self.unsent.refusal.set(reason);
        self.fails();
    }

    /// Returns true if the client is gone.
    pub(super) fn is_gone(&self) -> bool {
        self.unsent.gone.load(Ordering::Acquire)
    }

    /// Waits until less than [`SFTP_REPLIES_MAX_BYTES`] are unsent.
    pub(super) async fn room(&self) {
        self.room_below(SFTP_REPLIES_MAX_BYTES).await;
    }

    /// Works like [`Outlet::room`], but allows fewer unsent replies if buffer memory is short.
    pub(super) async fn room_in(&self, memory: &mut BufferMemory) {
        if self.unsent.has_room(BUFFER_MIN_BYTES) {
            memory.fit(0);
        } else {
            self.room_below(memory.fit(SFTP_REPLIES_MAX_BYTES)).await;
        }
    }

    async fn room_below(&self, max_bytes: usize) {
        if self.unsent.has_room(max_bytes) {
            return;
        }
        let blocked = Blocked::new(&self.backlog);
        std::future::poll_fn(|cx| {
            self.unsent.waker.register(cx.waker());
            if self.unsent.has_room(max_bytes) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
        drop(blocked);
    }
}

impl Unsent {
    fn has_room(&self, max_bytes: usize) -> bool {
        self.bytes.load(Ordering::Acquire) < max_bytes || self.gone.load(Ordering::Acquire)
    }
}

/// Counts a session as waiting for its client until dropped.
struct Blocked<'a>(&'a Arc<Backlog>);

impl<'a> Blocked<'a> {
    fn new(session: &'a Arc<Backlog>) -> Self {
        session.flow.blocked.lock().push(Arc::clone(session));
        session.flow.reader.wake();
        Self(session)
    }
}

impl Drop for Blocked<'_> {
    fn drop(&mut self) {
        let mut blocked = self.0.flow.blocked.lock();
        blocked.retain(|session| !Arc::ptr_eq(session, self.0));
    }
}

impl Replies {
    /// Returns the next reply, joined with queued ones while it is small; `None` at the end of the session.
    pub(super) async fn next(&mut self) -> Option<Vec<u8>> {
        let mut reply = self.replies.next().await?;
        while reply.len() < SFTP_REPLIES_JOINED_BYTES
            && let Ok(next) = self.replies.try_recv()
        {
            reply.extend_from_slice(&next);
        }
        Some(reply)
    }

    /// Returns the exit status of the session: 0 if it did everything that the client requested.
    pub(super) fn exit_status(&self) -> u32 {
        u32::from(
            self.unsent.failed.load(Ordering::Acquire) || !self.unsent.is_finished.load(Ordering::Acquire),
        )
    }

    /// Returns the reason if the session was refused.
    pub(super) fn refusal(&self) -> Option<&str> {
        self.unsent.refusal.get().map(String::as_str)
    }

    /// Counts bytes of replies as sent.
    pub(super) fn taken(&self, bytes: usize) {
        if bytes > SFTP_TURN_MAX_BYTES {
            core_sharing::leave();
        }
        self.unsent.bytes.fetch_sub(bytes, Ordering::AcqRel);
        self.unsent.waker.wake();
    }
}

impl Drop for Replies {
    fn drop(&mut self) {
        self.unsent.gone.store(true, Ordering::Release);
        self.unsent.waker.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use filegrid_base::limits::SFTP_PACKET_MAX_BYTES;

    use super::*;

    fn is_open(flow: &Flow) -> bool {
        flow.poll_open(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn only_a_finished_session_has_succeeded() {
        for (is_finished, status) in [(true, 0), (false, 1)] {
            let (outlet, replies) = outlet(Arc::new(Flow::of_ssh()));
            if is_finished {
                outlet.finish();
            }
            drop(outlet);
            assert_eq!(replies.exit_status(), status);
        }
    }

    fn session_of(flow: &Arc<Flow>) -> Arc<Backlog> {
        outlet(Arc::clone(flow)).0.backlog
    }

    #[test]
    fn a_full_queue_stops_reading_unless_the_client_has_replies_to_take() {
        let flow = Arc::new(Flow::of_ssh());
        let (outlet, replies) = outlet(Arc::clone(&flow));
        let session = outlet.backlog();
        assert_eq!(flow.window(session), SFTP_WINDOW_BYTES);
        session.add(SFTP_REQUESTS_MAX_BYTES);
        assert!(!is_open(&flow));
        assert_eq!(flow.window(session), SFTP_TIGHT_WINDOW_BYTES);
        outlet.send(vec![0; SFTP_REPLIES_MAX_BYTES]);
        let mut room = Box::pin(outlet.room());
        let mut cx = Context::from_waker(Waker::noop());
        assert!(room.as_mut().poll(&mut cx).is_pending());
        assert!(
            is_open(&flow),
            "reading stopped although the window adjustment may lie behind requests"
        );
        replies.taken(1);
        assert!(room.as_mut().poll(&mut cx).is_ready());
        assert!(!is_open(&flow));
        session.release(1);
        assert!(is_open(&flow));
        session.add(1);
        flow.cut();
        assert!(is_open(&flow), "an aborted connection was not read to its end");
    }

    #[test]
    fn a_blocked_session_changes_nothing_for_the_others() {
        let (flow, _) = with_budget(usize::MAX);
        let (paused, upload) = (session_of(&flow), session_of(&flow));
        let _blocked = Blocked::new(&paused);
        paused.add(SFTP_REQUESTS_MAX_BYTES);
        assert_eq!(flow.window(&upload), SFTP_WIDE_WINDOW_BYTES);
        upload.add(SFTP_REQUESTS_MAX_BYTES - 1);
        assert!(is_open(&flow));
        upload.add(1);
        assert!(!is_open(&flow));
    }

    #[test]
    fn reading_a_plain_stream_stops_before_it_needs_a_budget() {
        let flow = Arc::new(Flow::of_stream());
        let session = session_of(&flow);
        let _blocked = Blocked::new(&session);
        session.add(SFTP_STREAM_STALLED_MAX_BYTES);
        assert!(is_open(&flow));
        session.add(SFTP_REQUESTS_MAX_BYTES);
        assert!(!is_open(&flow));
        session.add(SFTP_PACKET_MAX_BYTES);
        assert!(flow.admit_queue());
    }

    /// Returns a flow with a budget of `max_bytes`, and the bytes that it has reserved.
    fn with_budget(max_bytes: usize) -> (Arc<Flow>, Arc<AtomicUsize>) {
        let (flow, reserved) = (Arc::new(Flow::of_ssh()), Arc::new(AtomicUsize::new(0)));
        let shared = Arc::clone(&reserved);
        flow.set_budget(move |wanted| {
            let granted = if wanted <= max_bytes { wanted } else { 0 };
            shared.store(granted, Ordering::Relaxed);
            granted
        });
        (flow, reserved)
    }

    #[test]
    fn the_window_is_wide_while_the_budget_has_room_and_replies_are_read() {
        let (flow, reserved) = with_budget(usize::MAX);
        let session = session_of(&flow);
        assert_eq!(flow.window(&session), SFTP_WIDE_WINDOW_BYTES);
        assert_eq!(reserved.load(Ordering::Relaxed), 0);
        let _blocked = Blocked::new(&session);
        assert_eq!(flow.window(&session), SFTP_WINDOW_BYTES);
        let (short, _) = with_budget(1 << 20);
        assert_eq!(short.window(&session_of(&short)), SFTP_WINDOW_BYTES);
    }

    #[test]
    fn a_long_queue_counts_against_the_budget() {
        let (flow, reserved) = with_budget(1000);
        let session = session_of(&flow);
        session.add(SFTP_REQUESTS_FREE_BYTES + 1000);
        assert!(flow.admit_queue());
        assert_eq!(reserved.load(Ordering::Relaxed), 1000);
        session.release(1000);
        assert_eq!(reserved.load(Ordering::Relaxed), 0);
        session.add(1001);
        assert!(!flow.admit_queue());
    }

    #[test]
    fn no_budget_admits_a_flood() {
        let (flow, _) = with_budget(usize::MAX);
        session_of(&flow).add(SFTP_REQUESTS_CUT_OFF_BYTES + 1);
        assert!(!flow.admit_queue());
    }

    #[test]
    fn nobody_waits_for_a_client_that_has_gone() {
        let (outlet, replies) = outlet(Arc::new(Flow::of_ssh()));
        outlet.send(vec![0; SFTP_REPLIES_MAX_BYTES]);
        drop(replies);
        futures::executor::block_on(outlet.room());
    }
}
