//! Relays HTTP requests to other nodes, and serves the connections that other nodes open.
//!
//! HTTP is relayed by message. One client connection can address several home nodes, and the relay writes the framing
//! again, so that the nodes cannot disagree about where a body ends.

mod query;
mod request;
mod server;
mod tokio_bridge;

pub use self::query::{NodeQuery, NodeResponse};
pub use self::request::{relay_request, remote_home};
pub use self::server::{GroupRouter, MoveHandler, RelayServer};
