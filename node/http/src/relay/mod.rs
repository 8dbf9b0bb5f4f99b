//! Relays HTTP requests to other nodes, and serves the connections that other nodes open.

mod query;
mod request;
mod server;
mod tokio_bridge;

pub use self::query::{NodeQuery, NodeResponse};
pub use self::request::{relay_request, remote_home};
pub use self::server::{GroupRouter, MoveHandler, RelayServer};
