//! Failures of outbound connections, in words for people.

use std::error::Error as StdError;
use std::io::{self, ErrorKind};

use rustls::{CertificateError, InvalidMessage};

const CLOSED: &str = "the server closed the connection";

/// Failure of a connection or request to another server.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct OutboundError {
    /// Says who has refused what. It has no address, which would reveal the operator's network.
    pub text: String,
    /// True if a retry does not help until someone changes the settings or the server.
    pub is_permanent: bool,
    /// How far an HTTP request has come; `None` for other failures.
    pub stage: Option<RequestStage>,
}

/// Point at which an HTTP request has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestStage {
    /// There was no connection, so the server has received nothing.
    Connecting,
    /// The request used a kept connection, which the server may have closed just then.
    OnKeptConnection,
    /// The request was the first of its connection.
    OnNewConnection,
}

impl OutboundError {
    pub(super) fn temporary(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            is_permanent: false,
            stage: None,
        }
    }

    pub(super) fn permanent(text: impl Into<String>) -> Self {
        Self {
            is_permanent: true,
            ..Self::temporary(text)
        }
    }

    /// Describes the error of a library by its cause. The errors above that name only layers of a client.
    #[must_use]
    pub fn of(error: &(dyn StdError + 'static)) -> Self {
        if let Some(error) = error.downcast_ref::<Self>() {
            return error.clone();
        }
        if let Some(error) = error.downcast_ref() {
            return Self::of_io(error);
        }
        if let Some(error) = error.downcast_ref() {
            return Self::of_tls(error);
        }
        match (error.source(), error.downcast_ref::<hyper::Error>()) {
            (_, Some(http)) if http.is_parse() => {
                Self::temporary(format!("the reply of the server is not valid HTTP/1.1: {http}"))
            }
            (Some(cause), _) => Self::of(cause),
            (None, Some(http)) if !http.is_user() => {
                Self::temporary(format!("{CLOSED} without a complete response"))
            }
            (None, _) => Self::temporary(error.to_string()),
        }
    }

    fn of_io(error: &io::Error) -> Self {
        if let Some(error) = filegrid_trust::tls_error(error) {
            return Self::of_tls(error);
        }
        Self::temporary(match error.kind() {
            ErrorKind::ConnectionRefused => "no server accepts connections at this host and port",
            ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => "no route leads to the host",
            ErrorKind::TimedOut if error.get_ref().is_none() => "the server does not respond in time",
            ErrorKind::ConnectionReset
            | ErrorKind::ConnectionAborted
            | ErrorKind::BrokenPipe
            | ErrorKind::UnexpectedEof => CLOSED,
            _ => return Self::temporary(error.to_string()),
        })
    }

    fn of_tls(error: &rustls::Error) -> Self {
        let advice = match error {
            rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
                "; the operator can add it with outbound_ca"
            }
            rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
                "; it may expect an unencrypted start"
            }
            _ => "",
        };
        Self::permanent(filegrid_trust::describe(error) + advice)
    }
}

impl From<io::Error> for OutboundError {
    fn from(error: io::Error) -> Self {
        Self::of_io(&error)
    }
}
