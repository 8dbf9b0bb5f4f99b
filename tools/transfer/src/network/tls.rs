//! TLS for ureq, whose own connector accepts no other certificate check.

use std::fmt;
use std::io::{self, Read as _, Write as _};
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, Stream};
use ureq::Error;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, LazyBuffers, NextTimeout, Transport, TransportAdapter,
};

pub(super) struct TlsTransport {
    session: ClientConnection,
    socket: TransportAdapter,
    plaintext: LazyBuffers,
}

impl TlsTransport {
    /// Makes the handshake on an open connection.
    pub(super) fn start(
        plain: Box<dyn Transport>,
        tls: &Arc<ClientConfig>,
        details: &ConnectionDetails<'_>,
    ) -> Result<Self, Error> {
        let (host, config) = (details.uri.host().unwrap_or_default(), details.config);
        let name =
            ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(io::Error::other)?;
        let mut started = Self {
            session: ClientConnection::new(Arc::clone(tls), name).map_err(io::Error::other)?,
            socket: TransportAdapter::new(plain, Arc::clone(&details.current_time)),
            plaintext: LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size()),
        };
        started.socket.set_timeout(details.timeout);
        started.session.complete_io(&mut started.socket)?;
        Ok(started)
    }

    fn split(
        &mut self,
        timeout: NextTimeout,
    ) -> (Stream<'_, ClientConnection, TransportAdapter>, &mut LazyBuffers) {
        self.socket.set_timeout(timeout);
        (
            Stream::new(&mut self.session, &mut self.socket),
            &mut self.plaintext,
        )
    }
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.plaintext
    }

    fn transmit_output(&mut self, length: usize, timeout: NextTimeout) -> Result<(), Error> {
        let (mut stream, plaintext) = self.split(timeout);
        Ok(stream.write_all(plaintext.output().split_at(length).0)?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        let (mut stream, plaintext) = self.split(timeout);
        let length = stream.read(plaintext.input_append_buf())?;
        plaintext.input_appended(length);
        Ok(length != 0)
    }

    fn is_open(&mut self) -> bool {
        self.socket.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}

impl fmt::Debug for TlsTransport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("TlsTransport")
    }
}
