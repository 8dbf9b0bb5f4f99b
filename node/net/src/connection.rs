//! Open connection with its timer, reader and writer.

use std::rc::Rc;

use filegrid_base::uring::Socket;

use crate::tls::Session;
use crate::{ConnectionTimer, Stream, StreamReader, StreamWriter};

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
}
