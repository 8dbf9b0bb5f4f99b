//! Sending side of a lane.
//!
//! It encrypts from the caller's buffer, and copies only what the socket cannot take at once.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;

use tokio::sync::Notify;

use crate::frame::Frame;
use crate::system::LaneSocket;

pub(crate) struct Outbox {
    socket: LaneSocket,
    /// Bytes that the socket has not taken. The callers bound them by waiting for replies.
    backlog: RefCell<VecDeque<io::Result<Vec<u8>>>>,
    /// True while [`Self::send_backlog`] has the socket.
    is_behind: Cell<bool>,
    grown: Notify,
}

impl Outbox {
    pub(crate) fn new(socket: LaneSocket) -> Self {
        Self {
            socket,
            backlog: RefCell::default(),
            is_behind: Cell::new(false),
            grown: Notify::new(),
        }
    }

    /// Sends a frame after all earlier ones, without waiting.
    pub(crate) fn push(&self, number: u64, request: &[u8], payload: &[u8]) {
        let head = Frame::head(number, request, payload);
        let mut rest = [head.as_slice(), payload];
        let sent = if self.is_behind.get() {
            Ok(false)
        } else {
            self.socket.try_send(&mut rest)
        };
        if !matches!(sent, Ok(true)) {
            self.backlog.borrow_mut().push_back(sent.map(|_| rest.concat()));
            self.is_behind.set(true);
            self.grown.notify_one();
        }
    }

    /// Sends what [`Self::push`] has left, until the connection fails.
    pub(crate) async fn send_backlog(&self) -> io::Result<Infallible> {
        loop {
            let next = self.backlog.borrow_mut().pop_front();
            match next {
                Some(bytes) => self.socket.send_all(&bytes?).await?,
                None => {
                    self.is_behind.set(false);
                    self.grown.notified().await;
                }
            }
        }
    }

    /// Waits for the next frame of the other side.
    pub(crate) async fn receive(&self) -> io::Result<Frame> {
        Frame::read_with(async |buffer| self.socket.read_exact(buffer).await).await
    }
}
