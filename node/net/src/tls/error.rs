//! Errors that end a TLS connection.

/// Violation of the protocol by the peer, or another reason to end a TLS connection.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The handshake failed.
    #[error("{0}")]
    Handshake(rustls::Error),
    /// The handshake of the peer exceeds the limit in bytes.
    #[error("the handshake is longer than {0} bytes")]
    HandshakeTooLong(usize),
    /// A record has been altered, or was encrypted with other keys.
    #[error("a record cannot be decrypted")]
    Decrypt,
    /// A record is longer than the protocol allows.
    #[error("a record is too long")]
    TooLong,
    /// Too many consecutive records without data.
    #[error("too many records without data")]
    Empty,
    /// The message is not allowed in this state.
    #[error("unexpected TLS message")]
    Unexpected,
    /// The peer has ended the connection with this alert (RFC 8446 §6).
    #[error("the peer ended the connection with TLS alert {0}")]
    Alert(u8),
    /// The keys have encrypted as many records as is safe, and TLS 1.2 cannot replace them.
    #[error("the connection has reached the limit of its TLS keys")]
    KeysUsedUp,
}

impl TlsError {
    /// Returns the alert that reports the error to the peer (RFC 8446 §6).
    #[must_use]
    pub(crate) fn alert(&self) -> u8 {
        match self {
            Self::Decrypt => 20,
            Self::TooLong => 22,
            Self::Unexpected | Self::Empty => 10,
            Self::HandshakeTooLong(_) => 47,
            Self::Handshake(_) | Self::Alert(_) | Self::KeysUsedUp => 80,
        }
    }
}

impl From<TlsError> for std::io::Error {
    fn from(error: TlsError) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}
