//! Control connection: receives lines and sends replies.

use std::collections::VecDeque;
use std::rc::Rc;

use filegrid_base::error::Error;
use filegrid_base::metrics::{self, ClientProtocol};
use filegrid_base::uring::Socket;
use filegrid_net::{Connection, ConnectionTimer, Phase};

use super::line_reader::{LineEvent, LineParser};
use super::reply::FtpReply;
use crate::limits::FTP_PIPELINE_MAX_COUNT;

/// Control connection of a session.
pub(super) struct ControlConnection {
    connection: Connection,
    lines: LineParser,
    /// Lines that were received ahead, each with a repeat count.
    ///
    /// Repeated NOOPs are counted instead of queued, since clients may send hundreds as keepalives during a
    /// transfer.
    queue: VecDeque<(LineEvent, u32)>,
    /// True once the peer has finished sending.
    ended: bool,
    /// Protocol that metrics count the replies under.
    via: ClientProtocol,
}

/// Input that a control connection has received ahead, for the shard that continues its session.
pub(super) struct ReceivedLines {
    lines: LineParser,
    queue: VecDeque<(LineEvent, u32)>,
    ended: bool,
}

impl ControlConnection {
    /// Creates a control connection. `is_secure` is true if the client uses TLS, perhaps to another node.
    pub(super) fn new(connection: Connection, is_secure: bool) -> Self {
        Self {
            connection,
            lines: LineParser::default(),
            queue: VecDeque::new(),
            ended: false,
            via: if is_secure {
                ClientProtocol::Ftps
            } else {
                ClientProtocol::Ftp
            },
        }
    }

    /// Takes the connection apart for a TLS handshake, of which the returned bytes are the beginning.
    ///
    /// The caller must drop `self`, and the queued lines with it: commands that were sent in the clear must
    /// not be executed as if they had come through TLS.
    pub(super) fn parts(&mut self) -> (Rc<Socket>, Rc<ConnectionTimer>, Vec<u8>) {
        let Connection { stream, watch, .. } = &self.connection;
        let (socket, watch) = (Rc::clone(stream.socket()), Rc::clone(watch));
        (socket, watch, self.connection.inbound.take_unread())
    }

    /// Takes the connection apart, so that another shard can continue it.
    pub(super) fn into_parts(self) -> (Connection, ReceivedLines) {
        let Self {
            lines, queue, ended, ..
        } = self;
        (self.connection, ReceivedLines { lines, queue, ended })
    }

    /// Continues with the input that another shard has received.
    pub(super) fn continue_with(&mut self, received: ReceivedLines) {
        (self.lines, self.queue, self.ended) = (received.lines, received.queue, received.ended);
    }

    /// Returns the next line; `None` if the peer has finished sending.
    ///
    /// # Errors
    ///
    /// If the peer is gone or too slow.
    pub(super) async fn next(&mut self, phase: Phase) -> Result<Option<LineEvent>, Error> {
        loop {
            if let Some(event) = self.pop() {
                return Ok(Some(event));
            }
            if self.ended {
                return Ok(None);
            }
            self.connection.watch.enter(phase);
            self.receive(1).await?;
        }
    }

    fn pop(&mut self) -> Option<LineEvent> {
        let (event, count) = self.queue.pop_front()?;
        if count > 1 {
            self.queue.push_front((event.clone(), count - 1));
        }
        Some(event)
    }

    /// Queues a line, or counts a repeated NOOP.
    fn push(&mut self, event: LineEvent) {
        let is_noop = matches!(&event, LineEvent::Line(line) if line.eq_ignore_ascii_case(b"NOOP"));
        match self.queue.back_mut() {
            Some((last, count)) if is_noop && *last == event => *count += 1,
            _ => self.queue.push_back((event, 1)),
        }
    }

    /// Receives lines ahead of their turn until there are new ones or the peer has finished sending.
    ///
    /// Never returns if the queue is full or the peer had finished before.
    ///
    /// # Errors
    ///
    /// If the peer is gone.
    pub(super) async fn look_ahead(&mut self) -> Result<(), Error> {
        self.connection.watch.enter(Phase::Busy);
        if self.ended || self.queue.len() >= FTP_PIPELINE_MAX_COUNT {
            // Back-pressure: further lines stay in the socket until the queue has room.
            return std::future::pending().await;
        }
        let known = self.queue.len();
        while !self.ended && self.queue.len() == known {
            self.receive(FTP_PIPELINE_MAX_COUNT).await?;
        }
        Ok(())
    }

    /// Waits until the peer is gone, or has finished sending and left no command to execute.
    pub(super) async fn wait_until_abandoned(&mut self) {
        while !(self.ended && self.queue.is_empty()) && self.look_ahead().await.is_ok() {}
    }

    /// Returns true if a queued line matches.
    pub(super) fn has(&self, wanted: impl Fn(&LineEvent) -> bool) -> bool {
        self.queue.iter().any(|(event, _)| wanted(event))
    }

    /// Removes the first queued line that matches.
    pub(super) fn take(&mut self, wanted: impl Fn(&LineEvent) -> bool) -> Option<LineEvent> {
        let at = self.queue.iter().position(|(event, _)| wanted(event))?;
        self.queue.remove(at).map(|(event, _)| event)
    }

    /// Returns the socket of the connection.
    pub(super) fn socket(&self) -> &Socket {
        self.connection.stream.socket()
    }

    /// Returns true if the peer has finished sending.
    pub(super) fn has_ended(&self) -> bool {
        self.ended
    }

    /// Fills the queue with up to `most` lines from the receive buffer; receives first if that is empty.
    async fn receive(&mut self, most: usize) -> Result<(), Error> {
        if self.connection.inbound.bytes().is_empty() && self.connection.inbound.receive(0).await? == 0 {
            self.ended = true;
            return Ok(());
        }
        while self.queue.len() < most && !self.connection.inbound.bytes().is_empty() {
            let (taken, event) = self.lines.take(self.connection.inbound.bytes());
            self.connection.inbound.consume(taken);
            if let Some(event) = event {
                self.push(event);
            }
        }
        Ok(())
    }

    /// Sends a reply.
    ///
    /// # Errors
    ///
    /// If the peer is gone or does not read the reply.
    pub(super) async fn reply(&mut self, reply: &FtpReply) -> Result<(), Error> {
        self.connection.watch.enter(Phase::Reply);
        metrics::answered(self.via, reply.code());
        reply.write(self.connection.outbound.held());
        self.connection.outbound.send(b"", b"").await
    }

    /// Sends a part of a long reply, in wire format.
    ///
    /// # Errors
    ///
    /// As for [`ControlConnection::reply`].
    pub(super) async fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.connection.watch.enter(Phase::Reply);
        self.connection.outbound.send(bytes, b"").await
    }

    /// Sends what is buffered and closes the connection.
    pub(super) async fn end(&self) {
        self.connection.watch.enter(Phase::Reply);
        self.connection.outbound.end().await;
    }
}
