//! Open connection with its timer, reader and writer.

use std::rc::Rc;

use filegrid_base::uring::Socket;

use crate::tls::Session;
use crate::{ConnectionPermit, ConnectionTimer, Handoff, Stream, StreamReader, StreamWriter, TimeoutSweeper};

/// Open connection whose two directions share one timer.
pub struct Connection {
    /// Socket with its TLS session.
    pub stream: Rc<Stream>,
    /// Enforces the timeouts.
    pub watch: Rc<ConnectionTimer>,
    /// Receiving direction.
    pub inbound: StreamReader,
    /// Sending direction.
    pub outbound: StreamWriter,
}

impl Connection {
    /// Creates a connection, which uses TLS if there is a session. `unread` has been received already.
    #[must_use]
    pub fn new(
        socket: Rc<Socket>,
        session: Option<Box<Session>>,
        watch: Rc<ConnectionTimer>,
        unread: Vec<u8>,
    ) -> Self {
        let stream = Stream::new(socket, session);
        Self {
            inbound: StreamReader::new(Rc::clone(&stream), Rc::clone(&watch), unread),
            outbound: StreamWriter::new(Rc::clone(&stream), Rc::clone(&watch)),
            stream,
            watch,
        }
    }

    /// Continues a connection from another shard; `None` if this shard cannot poll it.
    #[must_use]
    pub fn resume(handoff: Handoff, sweeper: &TimeoutSweeper) -> Option<(Self, ConnectionPermit)> {
        let socket = Socket::from_fd(handoff.fd, handoff.peer)
            .inspect_err(|error| tracing::debug!(%error, "cannot take over a connection from another shard"));
        let socket = Rc::new(socket.ok()?);
        let watch = sweeper.watch(Rc::clone(&socket));
        Some((
            Self::new(socket, handoff.session, watch, handoff.unread),
            handoff.permit,
        ))
    }

    /// Prepares the connection for another shard, which reads the bytes of `again` before the unread ones.
    ///
    /// Returns `None`, and closes the connection, if something else still refers to its socket.
    #[must_use]
    pub fn into_handoff(mut self, permit: ConnectionPermit, again: &[u8], passes: u8) -> Option<Handoff> {
        let (unread, stream) = (
            [again, &self.inbound.take_unread()].concat(),
            Rc::clone(&self.stream),
        );
        drop(self);
        let (socket, session) = Rc::into_inner(stream)?.into_parts();
        Some(Handoff {
            peer: socket.peer(),
            fd: Rc::into_inner(socket)?.into_fd().ok()?,
            session,
            unread,
            permit,
            clients: None,
            passes,
            is_operator: false,
        })
    }
}
