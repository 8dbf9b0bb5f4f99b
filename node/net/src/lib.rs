//! Connections of a shard: accepting, limits, TLS, timeouts, reading and writing.
//!
//! It must not know users, files or the protocol that a connection carries.

mod accept;
mod buffer_pool;
mod connection;
mod connection_limit;
mod drain;
mod handshake;
pub mod limits;
mod proxies;
mod reader;
pub mod relay_frames;
mod relay_header;
mod stream;
mod timeouts;
pub mod tls;
mod writer;

pub use accept::{Acceptor, Handoff, ShardSenders};
pub use connection::Connection;
pub use connection_limit::{ConnectionLimiter, ConnectionPermit};
pub use drain::Drain;
pub use handshake::{HandshakeError, HandshakeLimiter, accept_tls, run_handshake};
pub use proxies::{Parsed, parse as parse_proxy_header, parse_networks};
pub use proxies::{Proxies, names_https};
pub use reader::StreamReader;
pub use relay_header::{AccountRef, BadRelayHeader, RelayHeader, RelayPayload};
pub use stream::Stream;
pub use timeouts::{ConnectionTimer, Phase, TimeoutError, TimeoutSweeper, Timeouts};
pub use writer::StreamWriter;

#[cfg(test)]
mod tests;
