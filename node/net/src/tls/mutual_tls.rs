//! Mutual TLS between nodes, with certificates of the cluster's certificate authority.

use std::sync::Arc;

use filegrid_common::rpc::{Identity, PeerRole, Security};
use rustls::client::{ClientConfig, Resumption, UnbufferedClientConnection};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ServerConfig;

use super::{Handshake, TlsError};

/// TLS configurations for connections between nodes.
pub struct NodeTls {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

impl NodeTls {
    /// Creates the configurations from the certificates for the metadata cluster.
    ///
    /// Returns `None` if the cluster is reached without TLS.
    #[must_use]
    pub fn of(security: &Security) -> Option<Self> {
        let (server, client) = security.configs()?;
        let (mut server, mut client) = ((**server).clone(), (**client).clone());
        // `record` replaces the record layer of rustls. It needs the keys, and it cannot process tickets.
        server.enable_secret_extraction = true;
        server.send_tls13_tickets = 0;
        client.enable_secret_extraction = true;
        client.resumption = Resumption::disabled();
        Some(Self {
            server: Arc::new(server),
            client: Arc::new(client),
        })
    }

    /// Returns the configuration for connections from other nodes.
    #[must_use]
    pub fn server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.server)
    }

    /// Creates a handshake with a node. The node must present the certificate of its ID.
    ///
    /// # Errors
    ///
    /// Fails if the configuration is unusable.
    pub fn begin_handshake(&self, node: u64) -> Result<Handshake<UnbufferedClientConnection>, TlsError> {
        let name = Identity::node(&format!("{node:016x}")).certificate_names();
        let name = name.into_iter().next().unwrap_or_default();
        let name = ServerName::try_from(name).map_err(|_| TlsError::Unexpected)?;
        let connection = UnbufferedClientConnection::new(Arc::clone(&self.client), name);
        Ok(Handshake::of(connection.map_err(TlsError::Handshake)?))
    }
}

/// Returns true if a certificate belongs to a node. Its signature must already be verified.
#[must_use]
pub fn is_node(certificate: &CertificateDer<'_>) -> bool {
    let named = Identity::of_certificate(certificate);
    named.iter().any(|identity| identity.role == PeerRole::Node)
}
