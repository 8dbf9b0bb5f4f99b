//! Queue of written bytes between a session and the task that stores them in a blob.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;
use std::task::{Poll, Waker};

use filegrid_base::error::Error;
use filegrid_base::metrics::ClientProtocol;

use crate::{Source, copy};

/// Bytes that wait to be stored.
///
/// They count as queued requests of the client until then: a slow disk slows the client down and does not
/// fill the memory.
pub(super) struct WriteQueue<P>(RefCell<State<P>>);

struct State<P> {
    chunks: VecDeque<Chunk<P>>,
    end: Option<End>,
    waker: Option<Waker>,
    /// Woken when the queue is empty.
    settled: Option<Waker>,
}

struct Chunk<P> {
    packet: P,
    data: Range<usize>,
}

#[derive(Clone, Copy)]
enum End {
    /// All bytes are queued.
    Whole,
    /// The upload was aborted.
    Broken,
    /// The reader has stopped.
    Over,
}

impl<P: AsRef<[u8]>> WriteQueue<P> {
    pub(super) fn new() -> Self {
        Self(RefCell::new(State {
            chunks: VecDeque::new(),
            end: None,
            waker: None,
            settled: None,
        }))
    }

    /// Queues the bytes in a range of a packet.
    pub(super) fn push(&self, packet: P, data: Range<usize>) {
        let mut state = self.0.borrow_mut();
        if state.end.is_none() {
            state.chunks.push_back(Chunk { packet, data });
        }
        state.wake();
    }

    /// Marks the queued bytes as complete.
    pub(super) fn finish(&self) {
        self.end(End::Whole);
    }

    /// Marks the upload as aborted: the reader gets an error after the queued bytes.
    pub(super) fn abort(&self) {
        self.end(End::Broken);
    }

    /// Returns true if the reader has stopped, because the disk has failed.
    pub(super) fn is_over(&self) -> bool {
        matches!(self.0.borrow().end, Some(End::Over))
    }

    /// Waits until the queue is empty.
    pub(super) async fn settle(&self) {
        std::future::poll_fn(|cx| {
            let mut state = self.0.borrow_mut();
            if state.chunks.is_empty() {
                return Poll::Ready(());
            }
            state.settled = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    fn end(&self, end: End) {
        let mut state = self.0.borrow_mut();
        state.end = Some(end);
        state.wake();
    }
}

impl<P: AsRef<[u8]>> State<P> {
    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Moves queued bytes to `out` and returns their number.
    fn take(&mut self, out: &mut [u8]) -> usize {
        let mut taken = 0;
        while let (Some(chunk), Some(spare)) = (self.chunks.front_mut(), out.get_mut(taken..)) {
            let bytes = chunk.packet.as_ref().get(chunk.data.clone()).unwrap_or_default();
            let n = copy(bytes, spare);
            taken += n;
            chunk.data.start += n;
            if !chunk.data.is_empty() {
                break;
            }
            self.chunks.pop_front();
        }
        if let Some(settled) = self.settled.take_if(|_| self.chunks.is_empty()) {
            settled.wake();
        }
        taken
    }
}

/// Reading end of a [`WriteQueue`].
pub(super) struct WriteQueueReader<P> {
    feed: Rc<WriteQueue<P>>,
    via: ClientProtocol,
}

impl<P> WriteQueueReader<P> {
    pub(super) fn new(feed: Rc<WriteQueue<P>>, via: ClientProtocol) -> Self {
        Self { feed, via }
    }
}

impl<P: AsRef<[u8]>> Source for WriteQueueReader<P> {
    fn via(&self) -> Option<ClientProtocol> {
        Some(self.via)
    }

    async fn read_unless_paused(&mut self, out: &mut [u8]) -> Result<Option<usize>, Error> {
        std::future::poll_fn(|cx| {
            let mut state = self.feed.0.borrow_mut();
            match (state.take(out), state.end) {
                (0, Some(End::Broken)) => Poll::Ready(Err(Error::Disconnected)),
                (0, None) => {
                    state.waker = Some(cx.waker().clone());
                    Poll::Pending
                }
                (taken, _) => Poll::Ready(Ok(Some(taken))),
            }
        })
        .await
    }
}

impl<P> Drop for WriteQueueReader<P> {
    fn drop(&mut self) {
        let mut state = self.feed.0.borrow_mut();
        if state.end.is_none() {
            state.end = Some(End::Over);
        }
        state.chunks.clear();
        if let Some(settled) = state.settled.take() {
            settled.wake();
        }
    }
}
