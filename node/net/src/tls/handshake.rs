//! TLS handshake of a server or client as a state machine without I/O.

use std::sync::Arc;

use rustls::HandshakeKind;
use rustls::pki_types::CertificateDer;
use rustls::server::{ServerConfig, UnbufferedServerConnection};
use rustls::unbuffered::{ConnectionState, EncodeError, EncodeTlsData, UnbufferedStatus};

use super::TlsError;
use super::acme_challenge::ACME_PROTOCOL;
use super::buffer::Buffer;
use super::record::{HEADER_BYTES, PAYLOAD_MAX_BYTES, payload_length};
use super::role::TlsRole;
use super::session::Session;
use crate::limits::TLS_HANDSHAKE_MAX_BYTES;

/// Initial size of the receive buffer in bytes, enough for a client hello.
const ROOM_BYTES: usize = 4 << 10;

/// Handshake in progress.
pub struct Handshake<S = UnbufferedServerConnection> {
    tls: S,
    incoming: Buffer,
    /// Length of the complete records at the front of `incoming` that rustls may process.
    ///
    /// It grows by one record when rustls needs more, so that rustls never decrypts records after the handshake.
    shown: usize,
    begun: bool,
    outgoing: Vec<u8>,
}

impl Handshake {
    /// Creates a handshake of a server. `early` contains bytes that have already been received.
    ///
    /// # Errors
    ///
    /// Fails if the configuration is unusable.
    pub fn new(config: Arc<ServerConfig>, early: &[u8]) -> Result<Self, TlsError> {
        let mut incoming = Buffer::default();
        if !early.is_empty() {
            let room = incoming.room(early.len(), early.len());
            if let Some(room) = room.get_mut(..early.len()) {
                room.copy_from_slice(early);
            }
            incoming.fill(early.len());
        }
        let tls = UnbufferedServerConnection::new(config).map_err(TlsError::Handshake)?;
        Ok(Self {
            incoming,
            ..Self::of(tls)
        })
    }
}

impl<S: TlsRole> Handshake<S> {
    /// Creates a handshake that has sent and received nothing.
    pub(super) fn of(tls: S) -> Self {
        Self {
            tls,
            incoming: Buffer::default(),
            shown: 0,
            begun: false,
            outgoing: Vec::new(),
        }
    }

    /// Returns free space for received bytes. The caller reports their number by [`Handshake::received`].
    pub fn room(&mut self) -> &mut [u8] {
        self.incoming.room(ROOM_BYTES, TLS_HANDSHAKE_MAX_BYTES)
    }

    /// Adds `n` bytes that the caller has written to the free space.
    pub fn received(&mut self, n: usize) {
        self.incoming.fill(n);
    }

    /// Returns true if a complete record has been received.
    #[must_use]
    pub(crate) fn has_begun(&self) -> bool {
        self.begun
    }

    /// Returns the received bytes that are not processed yet.
    #[must_use]
    pub fn unread(&self) -> &[u8] {
        self.incoming.bytes()
    }

    /// Removes and returns the bytes that must be sent now.
    #[must_use]
    pub fn take_outgoing(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.outgoing)
    }

    /// Returns true if the peer has resumed an earlier session.
    #[must_use]
    pub(crate) fn is_resumed(&self) -> bool {
        self.tls.handshake_kind() == Some(HandshakeKind::Resumed)
    }

    /// Returns the certificate of the peer, if one was requested and sent.
    #[must_use]
    pub fn certificate(&self) -> Option<CertificateDer<'static>> {
        self.tls.peer_certificates()?.first().cloned()
    }

    /// Returns true if an ACME authority has only checked a name.
    ///
    /// The connection must then end (RFC 8737, section 3).
    #[must_use]
    pub fn is_acme_challenge(&self) -> bool {
        self.tls.alpn_protocol() == Some(ACME_PROTOCOL)
    }

    /// Processes the received bytes. Returns true if the handshake is complete, false if it needs more.
    ///
    /// In both cases there may be bytes to send.
    ///
    /// # Errors
    ///
    /// Fails if the handshake failed. The bytes to send then contain an alert, unless a record exceeded its limit.
    pub fn advance(&mut self) -> Result<bool, TlsError> {
        loop {
            let bytes = self.incoming.bytes_mut();
            let shown = bytes.get_mut(..self.shown).unwrap_or_default();
            let UnbufferedStatus { discard, state } = self.tls.process(shown);
            let mut blocked = false;
            let mut failed = None;
            match state {
                Ok(ConnectionState::EncodeTlsData(data)) => encode(data, &mut self.outgoing),
                Ok(ConnectionState::TransmitTlsData(data)) => data.done(),
                Ok(ConnectionState::BlockedHandshake | ConnectionState::WriteTraffic(_)) => blocked = true,
                // Early data is not offered, and rustls gets no records after the handshake.
                Ok(_) => failed = Some(TlsError::Unexpected),
                Err(error) => failed = Some(TlsError::Handshake(error)),
            }
            self.incoming.consume(discard);
            self.shown = self.shown.saturating_sub(discard);
            if let Some(error) = failed {
                self.alerts();
                return Err(error);
            }
            if !blocked {
                continue;
            }
            if !self.tls.is_handshaking() {
                return Ok(true);
            }
            if !self.show_next()? {
                return Ok(false);
            }
        }
    }

    /// Releases one more complete record to rustls. Returns false if none is complete.
    fn show_next(&mut self) -> Result<bool, TlsError> {
        let hidden = self.incoming.bytes().get(self.shown..).unwrap_or_default();
        match payload_length(hidden, PAYLOAD_MAX_BYTES)? {
            Some(payload) if hidden.len() >= HEADER_BYTES + payload => {
                self.shown += HEADER_BYTES + payload;
                self.begun = true;
                Ok(true)
            }
            _ if self.incoming.bytes().len() >= TLS_HANDSHAKE_MAX_BYTES => {
                Err(TlsError::HandshakeTooLong(TLS_HANDSHAKE_MAX_BYTES))
            }
            _ => Ok(false),
        }
    }

    /// Collects the alerts for a failure.
    ///
    /// rustls needs the same input as before, since it keeps offsets into it.
    fn alerts(&mut self) {
        loop {
            let bytes = self.incoming.bytes_mut();
            let shown = bytes.get_mut(..self.shown).unwrap_or_default();
            let UnbufferedStatus { discard, state } = self.tls.process(shown);
            let Ok(ConnectionState::EncodeTlsData(data)) = state else {
                return;
            };
            encode(data, &mut self.outgoing);
            self.incoming.consume(discard);
            self.shown = self.shown.saturating_sub(discard);
        }
    }

    /// Returns the session of a complete handshake.
    ///
    /// # Errors
    ///
    /// Fails if the handshake is not complete.
    pub fn finish(self) -> Result<Session, TlsError> {
        let (secrets, kernel) = self.tls.into_kernel().map_err(TlsError::Handshake)?;
        Session::new(secrets, kernel, self.incoming)
    }
}

fn encode<Data>(mut data: EncodeTlsData<'_, Data>, out: &mut Vec<u8>) {
    let start = out.len();
    let mut room = 0;
    loop {
        out.resize(start + room, 0);
        match data.encode(out.get_mut(start..).unwrap_or_default()) {
            Ok(n) => return out.truncate(start + n),
            Err(EncodeError::InsufficientSize(needed)) if needed.required_size > room => {
                room = needed.required_size;
            }
            Err(_) => return out.truncate(start),
        }
    }
}
