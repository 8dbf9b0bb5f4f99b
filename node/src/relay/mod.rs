//! Relays requests and sessions to the home node of their association: clients can use any node.
//!
//! | module | contents |
//! |---|---|
//! | `connection_pool` | connections of a shard to other nodes |
//! | `node_dialer` | connections to other nodes for code that runs on tokio |
//! | `http` | relay of an HTTP request and its response |
//! | `query` | requests to other nodes on behalf of a client |
//! | `server` | requests and sessions that other nodes relay to this one |
//! | `tokio_bridge` | connects relayed SFTP and SCP sessions to the runtime that serves them |
//!
//! Nodes authenticate each other by their certificates for the metadata cluster. The home node gets a
//! [`RelayHeader`](crate::net::RelayHeader) first, and checks rights as if the client was connected to it. It never
//! relays a request again: nodes with different registries would form a loop.

mod connection_pool;
mod http;
mod node_dialer;
mod query;
mod server;
mod sessions;
mod tokio_bridge;

use crate::auth::RegistryCache;

pub use self::connection_pool::{NodeConnection, NodeConnectionPool};
pub use self::http::{relay_request, remote_home};
pub use self::node_dialer::NodeDialer;
pub use self::query::{NodeQuery, NodeResponse};
pub use self::server::{RelayHandlers, RelayServer};
pub use self::sessions::{RelayedFtpSession, RelayedSshSession};

/// Returns the address of a node's relay, as host and port.
fn relay_address(registry: &RegistryCache, node: u64) -> Result<String, &'static str> {
    let address = registry.current().node(node).map(|node| node.relay.clone());
    address
        .filter(|address| !address.is_empty())
        .ok_or("the node has not announced a relay address; set relay in its configuration")
}
