//! TLS for all protocols: certificates, session resumption, handshakes and the record layer.
//!
//! Handshakes for TLS 1.2 and 1.3 come from rustls with aws-lc-rs. Sessions resume by tickets, or by a cache for
//! clients that support only session IDs; all shards share both. Only the certificate modules do I/O.

mod acme_challenge;
mod buffer;
mod certificates;
mod error;
mod handshake;
mod mutual_tls;
mod record;
mod role;
mod self_signed;
mod session;
mod tickets;

use std::path::Path;
use std::sync::Arc;

use rustls::crypto::aws_lc_rs::{Ticketer, default_provider};
use rustls::server::{ProducesTickets, ServerConfig, ServerSessionMemoryCache, StoresServerSessions};
use rustls::{CipherSuite, NamedGroup, SupportedCipherSuite};

use self::acme_challenge::ACME_PROTOCOL;
use self::tickets::BoundTickets;
use crate::limits::TLS_SESSIONS_MAX_COUNT;

pub use self::acme_challenge::AcmeChallenges;
pub use self::certificates::{CertificateFiles, Certificates};
pub use self::error::TlsError;
pub use self::handshake::Handshake;
pub use self::mutual_tls::{NodeTls, is_node};
pub use self::role::TlsRole;
pub use self::self_signed::{create_self_signed, new_server_key};
pub use self::session::Session;

/// First byte of a TLS connection: a handshake record.
pub const FIRST_BYTE: u8 = 0x16;

/// Number of tickets that a control connection sends. Some clients use each ticket only once.
const CONTROL_TICKETS_COUNT: usize = 4;

/// TLS configuration of the servers, shared by all shards.
pub struct Tls {
    certificates: Arc<Certificates>,
    http: Arc<ServerConfig>,
    ftp: Arc<ServerConfig>,
    tickets: Arc<dyn ProducesTickets>,
    sessions: Arc<dyn StoresServerSessions>,
    self_made: bool,
}

/// TLS configurations of one FTP control connection and its data connections.
pub struct FtpTlsConfigs {
    /// For the control connection. Data connections resume only its session.
    pub control: Arc<ServerConfig>,
    /// For data connections over which clients upload.
    ///
    /// They send no tickets: many clients close without reading, and unread data makes their system reset the
    /// connection and drop what it has not sent yet.
    pub upload: Arc<ServerConfig>,
    /// For data connections over which clients download.
    pub download: Arc<ServerConfig>,
}

impl Tls {
    /// Loads the certificates and watches their files. Without files, uses a self-signed one from `data`.
    ///
    /// # Errors
    ///
    /// Returns a message with the file and the cause.
    pub fn open(files: &[CertificateFiles], data: &Path) -> Result<Arc<Self>, String> {
        let self_made = files.is_empty();
        let files = if self_made {
            vec![self_signed::ensure(data)?]
        } else {
            files.to_vec()
        };
        Self::create(files, None, self_made)
    }

    /// Loads the certificate that an ACME authority has issued, and watches its file.
    ///
    /// The file also has the key. While it does not exist, uses a self-signed certificate from `data`.
    ///
    /// # Errors
    ///
    /// Returns a message with the file and the cause.
    pub fn open_issued(issued: &Path, data: &Path) -> Result<Arc<Self>, String> {
        let files = CertificateFiles {
            chain: issued.to_owned(),
            key: issued.to_owned(),
        };
        Self::create(vec![files], Some(self_signed::ensure(data)?), false)
    }

    /// `fallback` is set if an ACME authority issues the certificate, which checks names over HTTPS.
    fn create(
        files: Vec<CertificateFiles>,
        fallback: Option<CertificateFiles>,
        self_made: bool,
    ) -> Result<Arc<Self>, String> {
        let mut provider = default_provider();
        // The server would prefer this group. It is slow, and clients that use it need another round trip, in which
        // those in Go before 1.20 fail to resume a session.
        provider
            .kx_groups
            .retain(|group| group.name() != NamedGroup::secp384r1);
        // Processors compute SHA-256 in hardware, but few SHA-384.
        let is_slower = |suite: &SupportedCipherSuite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256;
        provider.cipher_suites.sort_by_key(is_slower);
        let provider = Arc::new(provider);
        let is_issued = fallback.is_some();
        let certificates = Certificates::open(files, fallback, Arc::clone(&provider))?;
        certificates
            .watch()
            .map_err(|error| format!("cannot watch the certificate files: {error}"))?;
        let mut ftp = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .with_no_client_auth()
            .with_cert_resolver(Arc::clone(&certificates) as _);
        let tickets = Ticketer::new().map_err(|error| error.to_string())?;
        let sessions = ServerSessionMemoryCache::new(TLS_SESSIONS_MAX_COUNT);
        ftp.ticketer = Arc::clone(&tickets);
        ftp.session_storage = Arc::clone(&sessions) as _;
        // `record` replaces the record layer of rustls and needs the keys.
        ftp.enable_secret_extraction = true;
        let mut http = ftp.clone();
        // FTP has a handshake for each file. Browsers know best which cipher their device is fast at.
        ftp.ignore_client_order = true;
        http.alpn_protocols = vec![b"http/1.1".to_vec()];
        if is_issued {
            http.alpn_protocols.push(ACME_PROTOCOL.to_vec());
        }
        Ok(Arc::new(Self {
            certificates,
            http: Arc::new(http),
            ftp: Arc::new(ftp),
            tickets,
            sessions,
            self_made,
        }))
    }

    /// Returns the configuration for HTTPS.
    #[must_use]
    pub fn http(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.http)
    }

    /// Returns the configurations for an FTP control connection and its data connections.
    ///
    /// # Errors
    ///
    /// Fails if the system has no random numbers.
    pub fn ftp(&self) -> Result<FtpTlsConfigs, TlsError> {
        let mut id = [0; 16];
        aws_lc_rs::rand::fill(&mut id).map_err(|_| TlsError::Unexpected)?;
        let config = |any, tickets| {
            let bound = Arc::new(BoundTickets {
                id,
                any,
                tickets: Arc::clone(&self.tickets),
                sessions: Arc::clone(&self.sessions),
            });
            let mut config = ServerConfig::clone(&self.ftp);
            config.ticketer = Arc::clone(&bound) as _;
            config.session_storage = bound as _;
            config.send_tls13_tickets = tickets;
            Arc::new(config)
        };
        Ok(FtpTlsConfigs {
            control: config(true, CONTROL_TICKETS_COUNT),
            upload: config(false, 0),
            download: config(false, 1),
        })
    }

    /// Returns the certificates.
    #[must_use]
    pub fn certificates(&self) -> &Certificates {
        &self.certificates
    }

    /// Returns true if the certificate is self-signed, because none is configured.
    #[must_use]
    pub fn is_self_signed(&self) -> bool {
        self.self_made
    }
}

#[cfg(test)]
mod tests;
