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

use filegrid_auth::RegistryCache;

pub use self::connection_pool::{NodeConnection, NodeConnectionPool};
pub use self::node_dialer::NodeDialer;
pub use self::sessions::{RelayedFtpHandler, RelayedFtpSession, RelayedSshSession};

/// Returns the address of a node's relay, as host and port.
fn relay_address(registry: &RegistryCache, node: u64) -> Result<String, &'static str> {
    let address = registry.current().node(node).map(|node| node.relay.clone());
    address
        .filter(|address| !address.is_empty())
        .ok_or("the node has not announced a relay address; set relay in its configuration")
}
