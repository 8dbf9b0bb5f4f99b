//! Relays requests and sessions to the home node of their association: clients can use any node.
//!
//! This module has the connections to other nodes. Each protocol has a module of its own that relays over them.
//!
//! Nodes authenticate each other by their certificates for the metadata cluster. The home node gets a
//! [`RelayHeader`](filegrid_net::RelayHeader) first, and checks rights as if the client was connected to it. It never
//! relays a request again: nodes with different registries would form a loop.

mod connection_pool;
mod node_dialer;
mod sessions;

use std::pin::pin;
use std::time::Duration;

use filegrid_auth::RegistryCache;
use filegrid_base::clock;
use filegrid_net::GroupPreface;
use futures::future::{Either, select};

use crate::limits::{FAILOVER_POLL, FAILOVER_WAIT, HOLD_QUERY_INTERVAL};

pub use self::connection_pool::{NodeConnection, NodeConnectionPool};
pub(crate) use self::node_dialer::ask_if_held;
pub use self::node_dialer::{NodeDialer, NodeLink, PeerWatch, connect_to_node, open_socket};
pub use self::sessions::{RelayedFtpHandler, RelayedFtpSession, RelayedSshSession};

/// Destination of a connection to another node. The ID of a home node converts to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Peer {
    /// The node that serves the files of this home node, which is another one after a failover.
    Home(u64),
    /// The process of this node itself, even if it serves no files.
    Process(u64),
}

impl Peer {
    /// Returns the ID of the node.
    #[must_use]
    pub fn id(self) -> u64 {
        let (Self::Home(id) | Self::Process(id)) = self;
        id
    }
}

impl From<u64> for Peer {
    fn from(home: u64) -> Self {
        Self::Home(home)
    }
}

/// Way to the files of a home node, or to a process.
struct Route {
    /// Node that serves them.
    node: u64,
    /// Host and port of its relay.
    address: String,
    /// Bytes that come before the handshake; none if the home node has no group.
    preface: Vec<u8>,
}

impl Route {
    fn to(cache: &RegistryCache, peer: Peer) -> Result<Self, &'static str> {
        let registry = cache.current();
        let (node, group) = match peer {
            Peer::Home(home) => (registry.serving_node(home), registry.group(home)),
            Peer::Process(node) => (node, None),
        };
        let address = cache.relay_of(node);
        let address =
            address.ok_or("the node has not announced a relay address; set relay in its configuration")?;
        let preface = group.map(|group| GroupPreface::Clients(group.id).write());
        Ok(Self {
            node,
            address,
            preface: preface.unwrap_or_default(),
        })
    }
}

/// Returns true if the files of a home node have other replicas, which may serve them soon.
fn may_fail_over(registry: &RegistryCache, home: u64) -> bool {
    let registry = registry.current();
    registry.group(home).is_some_and(|group| !group.is_alone())
}

/// Repeats `dial` while the group of a home node may be changing its primary.
///
/// `is_held` asks the node at an address if it holds the group for a planned change, which may take longer.
async fn dial_primary<T, P: Future, H: Future<Output = bool>, D: Future<Output = Result<T, String>>>(
    registry: &RegistryCache,
    home: u64,
    pause: impl Fn(Duration) -> P,
    is_held: impl Fn(String) -> H,
    dial: impl Fn() -> D,
) -> Result<T, String> {
    let begun = clock::monotonic();
    let (mut deadline, mut next_query) = (begun + FAILOVER_WAIT, begun + HOLD_QUERY_INTERVAL);
    loop {
        let node = registry.current().serving_node(home);
        // A lost machine does not refuse connections.
        let has_changed = || async {
            while registry.current().serving_node(home) == node {
                pause(FAILOVER_POLL).await;
            }
        };
        match select(pin!(dial()), pin!(has_changed())).await {
            Either::Left((Err(_), _)) if may_fail_over(registry, home) && clock::monotonic() < deadline => {}
            Either::Left((dialed, _)) => return dialed,
            Either::Right(_) => continue,
        }
        if let Some(address) = registry
            .relay_of(node)
            .filter(|_| clock::monotonic() >= next_query)
        {
            next_query = clock::monotonic() + HOLD_QUERY_INTERVAL;
            if let Either::Left((true, _)) = select(pin!(is_held(address)), pin!(has_changed())).await {
                deadline = clock::monotonic() + FAILOVER_WAIT;
            }
        }
        pause(FAILOVER_POLL).await;
    }
}
