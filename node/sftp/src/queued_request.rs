//! Requests on their way from a connection to the shard that executes them.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use filegrid_base::core_sharing::{self, Partner};
use futures::Stream;
use futures::task::AtomicWaker;
use parking_lot::Mutex;

use super::flow_control::Backlog;
use crate::limits::{SFTP_REQUEST_PACKED_MAX_BYTES, SFTP_TURN_MAX_BYTES};

/// Length in [`Waiting::packed`] that stands for the next of the large requests.
const LARGE: u16 = 0;

/// Received bytes, which count as queued requests of their session until they are dropped.
pub(super) struct QueuedRequest {
    bytes: Vec<u8>,
    backlog: Arc<Backlog>,
}

impl QueuedRequest {
    pub(super) fn new(bytes: Vec<u8>, backlog: &Arc<Backlog>) -> Self {
        backlog.add(bytes.len());
        Self {
            bytes,
            backlog: Arc::clone(backlog),
        }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl AsRef<[u8]> for QueuedRequest {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for QueuedRequest {
    fn drop(&mut self) {
        self.backlog.release(self.bytes.len());
    }
}

/// Requests that the session has not taken yet, in about as much memory as they had on the wire.
///
/// Paramiko requests all parts of a file at once, so a window can contain a million requests.
#[derive(Default)]
struct Waiting {
    /// All requests in their order: a length of two bytes and as many bytes, or only [`LARGE`].
    packed: VecDeque<u8>,
    large: VecDeque<Vec<u8>>,
    /// True after either end was dropped.
    is_closed: bool,
    /// Core that the session's shard has offered at the last request.
    core: Option<usize>,
}

impl Waiting {
    fn push(&mut self, request: Vec<u8>) {
        match u16::try_from(request.len()) {
            Ok(length @ 1..=SFTP_REQUEST_PACKED_MAX_BYTES) => {
                self.packed.extend(length.to_le_bytes());
                self.packed.extend(&request);
            }
            _ => {
                self.packed.extend(LARGE.to_le_bytes());
                self.large.push_back(request);
            }
        }
    }

    fn pop(&mut self) -> Option<Vec<u8>> {
        let request = match u16::from_le_bytes([self.packed.pop_front()?, self.packed.pop_front()?]) {
            LARGE => self.large.pop_front()?,
            length => self.packed.drain(..usize::from(length)).collect(),
        };
        // The budget counts only the requests that are left.
        let needed = self.packed.len().max(SFTP_REQUEST_PACKED_MAX_BYTES.into());
        if self.packed.capacity() > 4 * needed {
            self.packed.shrink_to(2 * needed);
        }
        Some(request)
    }
}

struct Queue {
    waiting: Mutex<Waiting>,
    receiver: AtomicWaker,
    backlog: Arc<Backlog>,
}

/// Sending end for the requests of a session. Dropping it ends the session after the queued requests.
pub(super) struct RequestSender(Arc<Queue>);

/// Receiving end for the requests of a session. Dropping it discards queued and further requests.
pub(super) struct RequestReceiver(Arc<Queue>);

/// Creates the two ends for the requests of a session.
pub(super) fn request_queue(backlog: &Arc<Backlog>) -> (RequestSender, RequestReceiver) {
    let queue = Arc::new(Queue {
        waiting: Mutex::default(),
        receiver: AtomicWaker::new(),
        backlog: Arc::clone(backlog),
    });
    (RequestSender(Arc::clone(&queue)), RequestReceiver(queue))
}

impl RequestSender {
    /// Queues a request, unless the session has ended. Skips an empty one, which no limit would count.
    pub(super) fn send(&self, request: Vec<u8>) {
        let mut waiting = self.0.waiting.lock();
        if waiting.is_closed || request.is_empty() {
            return;
        }
        self.0.backlog.add(request.len());
        let is_turn = waiting.packed.is_empty() && request.len() <= SFTP_TURN_MAX_BYTES;
        let (core, session) = (waiting.core.filter(|_| is_turn), Arc::as_ptr(&self.0).addr());
        waiting.push(request);
        drop(waiting);
        match core {
            Some(core) => core_sharing::take_turn(Partner { session, core }),
            None => core_sharing::leave(),
        }
        self.0.receiver.wake();
    }
}

impl Drop for RequestSender {
    fn drop(&mut self) {
        core_sharing::leave();
        self.0.waiting.lock().is_closed = true;
        self.0.receiver.wake();
    }
}

impl Stream for RequestReceiver {
    type Item = QueuedRequest;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<QueuedRequest>> {
        let mut waiting = self.0.waiting.lock();
        waiting.core = core_sharing::offered_core();
        match waiting.pop() {
            // The backlog contains these bytes already.
            Some(bytes) => Poll::Ready(Some(QueuedRequest {
                bytes,
                backlog: Arc::clone(&self.0.backlog),
            })),
            None if waiting.is_closed => Poll::Ready(None),
            None => {
                self.0.receiver.register(cx.waker());
                Poll::Pending
            }
        }
    }
}

impl Drop for RequestReceiver {
    fn drop(&mut self) {
        let closed = Waiting {
            is_closed: true,
            ..Waiting::default()
        };
        let mut rest = std::mem::replace(&mut *self.0.waiting.lock(), closed);
        let lengths = std::iter::from_fn(|| rest.pop()).map(|request| request.len());
        self.0.backlog.release(lengths.sum());
    }
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on_stream;
    use proptest::prelude::*;

    use super::super::flow_control::{Flow, outlet};
    use super::*;

    proptest! {
        #[test]
        #[ignore = "slow"]
        fn requests_keep_their_order_and_count_until_they_are_dropped(
            requests in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 1..2000), 0..20),
            taken_count in 0..25_usize,
        ) {
            let flow = Arc::new(Flow::of_ssh());
            let (sender, receiver) = request_queue(outlet(Arc::clone(&flow)).0.backlog());
            requests.iter().for_each(|request| sender.send(request.clone()));
            prop_assert_eq!(flow.queued(), requests.concat().len());
            drop(sender);
            let taken: Vec<_> = block_on_stream(receiver).take(taken_count).collect();
            let expected = &requests[..taken_count.min(requests.len())];
            prop_assert!(taken.iter().map(QueuedRequest::bytes).eq(expected));
            prop_assert_eq!(flow.queued(), expected.concat().len());
            drop(taken);
            prop_assert_eq!(flow.queued(), 0);
        }
    }

    #[test]
    fn empty_requests_and_those_of_an_ended_session_are_discarded() {
        let flow = Arc::new(Flow::of_ssh());
        let (sender, receiver) = request_queue(outlet(Arc::clone(&flow)).0.backlog());
        sender.send(Vec::new());
        assert!(sender.0.waiting.lock().packed.is_empty());
        drop(receiver);
        sender.send(vec![1]);
        assert_eq!(flow.queued(), 0);
    }
}
