//! Connections to other nodes for code that runs on tokio.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::RegistryCache;
use filegrid_base::uring::notice_loss;
use filegrid_common::rpc::{Identity, Reader, Security, Writer};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use super::{Route, dial_primary};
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
        dial_primary(&self.registry, node, tokio::time::sleep, || {
            self.dial_once(node, first)
        })
        .await
    }

    async fn dial_once(&self, home: u64, first: &[u8]) -> Result<(Reader, Writer), String> {
        let Route {
            node,
            address,
            preface,
        } = Route::to(&self.registry, home.into())?;
        let open = async {
            let (reader, mut writer) = connect_to_node(&self.security, node, &address, &preface).await?;
            writer.write_all(first).await?;
            writer.flush().await?;
            Ok::<_, io::Error>((reader, writer))
        };
        match tokio::time::timeout(Duration::from_millis(RELAY_CONNECT_MS), open).await {
            Ok(dialed) => dialed.map_err(|error| format!("{address}: {error}")),
            Err(_) => Err(format!("{address}: the connection timed out")),
        }
    }
}

/// Connects to the relay port of a node, sends `preface`, and does the handshake. Has no timeout.
///
/// # Errors
///
/// If the node cannot be reached, or has another certificate.
pub async fn connect_to_node(
    security: &Security,
    node: u64,
    address: &str,
    preface: &[u8],
) -> io::Result<(Reader, Writer)> {
    let addresses: Vec<SocketAddr> = tokio::net::lookup_host(address).await?.collect();
    let allowed = addresses.iter().try_for_each(|address| security.allows(address));
    allowed.map_err(io::Error::other)?;
    let mut stream = TcpStream::connect(&*addresses).await?;
    stream.set_nodelay(true)?;
    notice_loss(stream.as_fd());
    stream.write_all(preface).await?;
    security
        .connect_to(&Identity::node(&format!("{node:016x}")), stream)
        .await
}
