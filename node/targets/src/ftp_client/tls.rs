//! TLS of one FTP session: the check of the certificate, and resumption on data connections.

use std::collections::VecDeque;
use std::sync::Arc;

use async_trait::async_trait;
use aws_lc_rs::digest::{SHA256, digest};
use filegrid_outbound::OutboundError;
use parking_lot::Mutex;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ClientSessionStore, Resumption, Tls12ClientSessionValue, Tls13ClientSessionValue};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, NamedGroup, SignatureScheme,
    SupportedProtocolVersion,
};
use suppaftp::tokio::{AsyncRustlsStream, AsyncTlsConnector};
use suppaftp::tokio_rustls::TlsConnector;
use suppaftp::{FtpError, FtpResult};
use tokio::net::TcpStream;

use crate::TargetError;

/// Tickets of TLS 1.3 that a session keeps. Servers send one or two for each connection.
const TICKETS_MAX_COUNT: usize = 8;

/// Cause of a failed connection, which `suppaftp` would reduce to a text.
pub(super) type FailureSlot = Arc<Mutex<Option<TargetError>>>;

/// Returns the SHA-256 fingerprint of a certificate, as OpenSSL prints it.
fn fingerprint(certificate: &[u8]) -> String {
    let hash = digest(&SHA256, certificate);
    let pairs: Vec<_> = hash.as_ref().iter().map(|byte| format!("{byte:02X}")).collect();
    pairs.join(":")
}

/// Converts the setting `certificate`, in PEM or as a fingerprint, to the form of [`fingerprint`].
pub(crate) fn parse_pin(text: &str) -> Option<String> {
    if let Ok(certificate) = CertificateDer::from_pem_slice(text.as_bytes()) {
        return Some(fingerprint(&certificate));
    }
    let digits = text.trim().replace(':', "").to_ascii_uppercase();
    if digits.len() != 64 || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    let pairs: Vec<_> = digits.as_bytes().chunks(2).map(String::from_utf8_lossy).collect();
    Some(pairs.join(":"))
}

/// Accepts exactly the pinned certificate, or without a pin one that the node trusts.
#[derive(Debug)]
struct CertificateCheck {
    pin: Option<String>,
    trusted: Arc<dyn ServerCertVerifier>,
    failure: FailureSlot,
}

impl ServerCertVerifier for CertificateCheck {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let seen = fingerprint(certificate);
        let checked = match &self.pin {
            Some(pin) if *pin == seen => Ok(()),
            Some(_) => Err(CertificateError::ApplicationVerificationFailure.into()),
            None => self
                .trusted
                .verify_server_cert(certificate, chain, name, ocsp_response, now)
                .map(drop),
        };
        let Err(error) = checked else {
            return Ok(ServerCertVerified::assertion());
        };
        *self.failure.lock() = Some(match &self.pin {
            Some(pin) => TargetError::of_login(format!(
                "the server has another certificate than the pinned one: its SHA-256 fingerprint is {seen}, not {pin}"
            )),
            None => TargetError::of_target(format!(
                "{}; to pin it, compare its SHA-256 fingerprint with its operator, then set certificate to {seen}",
                OutboundError::of(&error)
            )),
        });
        Err(error)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.trusted
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.trusted
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trusted.supported_verify_schemes()
    }
}

/// State for the resumption of one control connection.
///
/// A server refuses that of another one on a data connection.
#[derive(Debug, Default)]
struct SessionTickets(Mutex<Tickets>);

#[derive(Debug, Default)]
struct Tickets {
    group: Option<NamedGroup>,
    tls12: Option<Tls12ClientSessionValue>,
    /// `None` until the server sends one.
    tls13: Option<VecDeque<Tls13ClientSessionValue>>,
}

impl ClientSessionStore for SessionTickets {
    fn set_kx_hint(&self, _: ServerName<'static>, group: NamedGroup) {
        self.0.lock().group = Some(group);
    }

    fn kx_hint(&self, _: &ServerName<'_>) -> Option<NamedGroup> {
        self.0.lock().group
    }

    fn set_tls12_session(&self, _: ServerName<'static>, session: Tls12ClientSessionValue) {
        self.0.lock().tls12 = Some(session);
    }

    fn tls12_session(&self, _: &ServerName<'_>) -> Option<Tls12ClientSessionValue> {
        self.0.lock().tls12.clone()
    }

    fn remove_tls12_session(&self, _: &ServerName<'static>) {
        self.0.lock().tls12 = None;
    }

    fn insert_tls13_ticket(&self, _: ServerName<'static>, ticket: Tls13ClientSessionValue) {
        let mut state = self.0.lock();
        let tickets = state.tls13.get_or_insert_default();
        tickets.push_front(ticket);
        tickets.truncate(TICKETS_MAX_COUNT);
    }

    fn take_tls13_ticket(&self, _: &ServerName<'static>) -> Option<Tls13ClientSessionValue> {
        self.0.lock().tls13.as_mut()?.pop_front()
    }
}

/// Makes the handshakes of a control connection and its data connections.
#[derive(Debug, Clone)]
pub(super) struct SessionTls {
    config: Arc<ClientConfig>,
    tickets: Arc<SessionTickets>,
    failure: FailureSlot,
}

impl SessionTls {
    pub(super) fn new(
        pin: Option<String>,
        trusted: Arc<dyn ServerCertVerifier>,
        versions: &[&'static SupportedProtocolVersion],
        failure: &FailureSlot,
    ) -> Result<Self, TargetError> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let check = CertificateCheck {
            pin,
            trusted,
            failure: Arc::clone(failure),
        };
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)
            .map_err(|error| OutboundError::of(&error))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(check))
            .with_no_client_auth();
        let tickets = Arc::new(SessionTickets::default());
        config.resumption = Resumption::store(tickets.clone());
        Ok(Self {
            config: Arc::new(config),
            tickets,
            failure: Arc::clone(failure),
        })
    }

    /// Returns true if the next data connection could not resume the session.
    ///
    /// `rustls` uses each ticket once.
    pub(super) fn is_exhausted(&self) -> bool {
        self.tickets
            .0
            .lock()
            .tls13
            .as_ref()
            .is_some_and(VecDeque::is_empty)
    }
}

#[async_trait]
impl AsyncTlsConnector for SessionTls {
    type Stream = AsyncRustlsStream;

    async fn connect(&self, host: &str, stream: TcpStream) -> FtpResult<AsyncRustlsStream> {
        let name = ServerName::try_from(host.to_owned());
        let name = name.map_err(|error| FtpError::Tls(error.into()))?;
        let connected = TlsConnector::from(Arc::clone(&self.config)).connect(name, stream);
        connected.await.map(Into::into).map_err(|error| {
            let mut cause = TargetError::from(OutboundError::of(&error));
            if cause.is_permanent() {
                cause.text += "; check the fields port and tls";
            }
            self.failure.lock().get_or_insert(cause);
            FtpError::Io(error)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pin_is_a_certificate_or_its_fingerprint() {
        let expected = fingerprint(b"abc");
        assert!(expected.starts_with("BA:78:16:BF:"), "{expected}");
        let pem = "-----BEGIN CERTIFICATE-----\nYWJj\n-----END CERTIFICATE-----\n";
        for text in [pem, &expected, &expected.replace(':', "").to_lowercase()] {
            assert_eq!(parse_pin(text).as_ref(), Some(&expected), "{text}");
        }
        for text in ["", "BA:78", &expected.replace('B', "G")] {
            assert_eq!(parse_pin(text), None, "{text}");
        }
    }
}
