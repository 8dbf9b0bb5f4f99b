//! Control connection: receives lines and sends replies.

use std::collections::VecDeque;
use std::rc::Rc;

use filegrid_base::error::Error;
use filegrid_base::metrics::{self, ClientProtocol};
use filegrid_base::uring::Socket;
use filegrid_net::{ConnectionTimer, Phase, Stream, StreamReader, StreamWriter};

use super::line_reader::{LineEvent, LineParser};
use super::reply::FtpReply;
use crate::limits::FTP_PIPELINE_MAX_COUNT;

/// Control connection of a session.
pub(super) struct ControlConnection {
    stream: Rc<Stream>,
    watch: Rc<ConnectionTimer>,
    inbound: StreamReader,
    outbound: StreamWriter,
    lines: LineParser,
    /// Lines that were received ahead, each with a repeat count.
    ///
    /// Repeated NOOPs are counted instead of queued, since clients may send hundreds as keepalives during a
    /// transfer.
    queue: VecDeque<(LineEvent, u32)>,
    /// True once the peer has finished sending.
    ended: bool,
    /// True if the client is connected to another node and uses TLS there.
    is_secure_there: bool,
}

impl ControlConnection {
    pub(super) fn new(stream: Rc<Stream>, watch: Rc<ConnectionTimer>) -> Self {
        Self {
            inbound: StreamReader::new(Rc::clone(&stream), Rc::clone(&watch), Vec::new()),
            outbound: StreamWriter::new(Rc::clone(&stream), Rc::clone(&watch)),
            stream,
            watch,
            lines: LineParser::default(),
            queue: VecDeque::new(),
            ended: false,
            is_secure_there: false,
        }
    }

    /// Creates the control connection of a client that is connected to another node.
    pub(super) fn for_relayed_client(
        stream: Rc<Stream>,
        watch: Rc<ConnectionTimer>,
        is_secure_there: bool,
    ) -> Self {
        Self {
            is_secure_there,
            ..Self::new(stream, watch)
        }
    }

    /// Takes the connection apart for a TLS handshake, of which the returned bytes are the beginning.
    ///
    /// The caller must drop `self`, and the queued lines with it: commands that were sent in the clear must
    /// not be executed as if they had come through TLS.
    pub(super) fn parts(&mut self) -> (Rc<Stream>, Rc<ConnectionTimer>, Vec<u8>) {
        let unread = self.inbound.take_unread();
        (Rc::clone(&self.stream), Rc::clone(&self.watch), unread)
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
            self.watch.enter(phase);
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
        self.watch.enter(Phase::Busy);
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
        self.stream.socket()
    }

    /// Returns true if the peer has finished sending.
    pub(super) fn has_ended(&self) -> bool {
        self.ended
    }

    /// Fills the queue with up to `most` lines from the receive buffer; receives first if that is empty.
    async fn receive(&mut self, most: usize) -> Result<(), Error> {
        if self.inbound.bytes().is_empty() && self.inbound.receive(0).await? == 0 {
            self.ended = true;
            return Ok(());
        }
        while self.queue.len() < most && !self.inbound.bytes().is_empty() {
            let (taken, event) = self.lines.take(self.inbound.bytes());
            self.inbound.consume(taken);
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
        self.watch.enter(Phase::Reply);
        let is_secure = self.is_secure_there || self.stream.is_tls();
        let via = if is_secure {
            ClientProtocol::Ftps
        } else {
            ClientProtocol::Ftp
        };
        metrics::answered(via, reply.code());
        reply.write(self.outbound.held());
        self.outbound.send(b"", b"").await
    }

    /// Sends a part of a long reply, in wire format.
    ///
    /// # Errors
    ///
    /// As for [`ControlConnection::reply`].
    pub(super) async fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.watch.enter(Phase::Reply);
        self.outbound.send(bytes, b"").await
    }

    /// Sends what is buffered and closes the connection.
    pub(super) async fn end(&self) {
        self.watch.enter(Phase::Reply);
        self.outbound.end().await;
    }
}
