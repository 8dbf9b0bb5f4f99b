//! Connections to other nodes for code that runs on tokio.

use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::RegistryCache;
use filegrid_base::uring::notice_loss;
use filegrid_common::rpc::{Identity, Reader, Security, Writer};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use super::relay_address;
use crate::limits::RELAY_CONNECT_MS;

/// Dialer for connections to other nodes.
pub struct NodeDialer {
    registry: Arc<RegistryCache>,
    security: Security,
}

impl NodeDialer {
    /// Creates a dialer that uses the certificate for the members, and the addresses in the registry.
    #[must_use]
    pub fn new(security: Security, registry: Arc<RegistryCache>) -> Arc<Self> {
        Arc::new(Self { registry, security })
    }

    /// Connects to a node and sends `first`.
    ///
    /// # Errors
    ///
    /// Returns a message with the cause.
    pub async fn dial(&self, node: u64, first: &[u8]) -> Result<(Reader, Writer), String> {
        let address = relay_address(&self.registry, node)?;
        let dialed = tokio::time::timeout(
            Duration::from_millis(RELAY_CONNECT_MS),
            self.open(node, &address, first),
        );
        match dialed.await {
            Ok(dialed) => dialed.map_err(|error| format!("{address}: {error}")),
            Err(_) => Err(format!("{address}: the connection timed out")),
        }
    }

    async fn open(&self, node: u64, address: &str, first: &[u8]) -> Result<(Reader, Writer), String> {
        let failed = |error: std::io::Error| error.to_string();
        let addresses: Vec<SocketAddr> = tokio::net::lookup_host(address).await.map_err(failed)?.collect();
        addresses
            .iter()
            .try_for_each(|address| self.security.allows(address))?;
        let stream = TcpStream::connect(&*addresses).await.map_err(failed)?;
        stream.set_nodelay(true).map_err(failed)?;
        notice_loss(stream.as_fd());
        let node = Identity::node(&format!("{node:016x}"));
        let (reader, mut writer) = self.security.connect_to(&node, stream).await.map_err(failed)?;
        writer.write_all(first).await.map_err(failed)?;
        writer.flush().await.map_err(failed)?;
        Ok((reader, writer))
    }
}
