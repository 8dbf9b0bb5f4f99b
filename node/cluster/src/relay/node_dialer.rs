//! Connections to other nodes for code that runs on tokio.
//!
//! The relaying node requests the TLS name `node.ID.filegrid`, so it never reaches the wrong node.

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::RegistryCache;
use filegrid_base::limits::RELAY_SILENCE_MAX;
use filegrid_base::uring::{allow_pauses, has_lost_peer, notice_loss};
use filegrid_common::rpc::{Identity, Reader, Security, Writer};
use filegrid_net::GroupPreface;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{Route, dial_primary};
use crate::limits::{HOLD_QUERY_TIMEOUT, RELAY_CONNECT_MS};

/// Connection to another node, which may read at any pace.
pub struct NodeLink {
    /// Receiving half.
    pub reader: Reader,
    /// Sending half.
    pub writer: Writer,
    /// The user of the halves must give up when [`PeerWatch::lost`] resolves.
    pub watch: PeerWatch,
}

/// Watch on the machine at the other end of a connection. It keeps the socket open.
pub struct PeerWatch(OwnedFd);

impl PeerWatch {
    /// Resolves when the other machine is gone.
    pub async fn lost(self) {
        while !has_lost_peer(self.0.as_fd(), RELAY_SILENCE_MAX) {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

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
    pub async fn dial(&self, node: u64, first: &[u8]) -> Result<NodeLink, String> {
        let is_held = |address| ask_if_held(address, node);
        dial_primary(&self.registry, node, tokio::time::sleep, is_held, || {
            self.dial_once(node, first)
        })
        .await
    }

    async fn dial_once(&self, home: u64, first: &[u8]) -> Result<NodeLink, String> {
        let Route {
            node,
            address,
            preface,
        } = Route::to(&self.registry, home.into())?;
        let open = async {
            let stream = open_socket(&self.security, &address, &preface).await?;
            allow_pauses(stream.as_fd());
            let watch = PeerWatch(stream.as_fd().try_clone_to_owned()?);
            let (reader, mut writer) = self.security.connect_to(&identity_of(node), stream).await?;
            writer.write_all(first).await?;
            writer.flush().await?;
            Ok::<_, io::Error>(NodeLink {
                reader,
                writer,
                watch,
            })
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
    let stream = open_socket(security, address, preface).await?;
    security.connect_to(&identity_of(node), stream).await
}

/// Returns true if the node at an address holds the clients of a group for a planned change of primary.
pub(crate) async fn ask_if_held(address: String, group: u64) -> bool {
    let ask = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(&GroupPreface::HoldQuery(group).write()).await?;
        stream.read_u8().await
    };
    let reply = tokio::time::timeout(HOLD_QUERY_TIMEOUT, ask).await;
    matches!(reply, Ok(Ok(GroupPreface::HELD)))
}

fn identity_of(node: u64) -> Identity {
    Identity::node(&format!("{node:016x}"))
}

/// Connects to the relay port of a node, and sends `preface`. Has no timeout.
///
/// # Errors
///
/// If the node cannot be reached.
pub async fn open_socket(security: &Security, address: &str, preface: &[u8]) -> io::Result<TcpStream> {
    let addresses: Vec<SocketAddr> = tokio::net::lookup_host(address).await?.collect();
    let allowed = addresses.iter().try_for_each(|address| security.allows(address));
    allowed.map_err(io::Error::other)?;
    let mut stream = TcpStream::connect(&*addresses).await?;
    stream.set_nodelay(true)?;
    notice_loss(stream.as_fd());
    stream.write_all(preface).await?;
    Ok(stream)
}
