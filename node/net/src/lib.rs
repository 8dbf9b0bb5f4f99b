//! Connections of a shard: accepting, limits, TLS, timeouts, reading and writing.
//!
//! It must not know users, files or the protocol that a connection carries.

mod accept;
mod buffer_pool;
mod connection;
mod connection_limit;
mod drain;
mod group_preface;
pub mod limits;
pub mod relay_frames;
mod relay_header;
mod stream;
mod stream_reader;
mod stream_writer;
mod timeouts;
pub mod tls;
mod tls_connection;
mod trusted_proxies;

pub use accept::{Acceptor, Handoff, ShardSenders};
pub use connection::Connection;
pub use connection_limit::{ConnectionLimiter, ConnectionPermit};
pub use drain::Drain;
pub use group_preface::GroupPreface;
pub use relay_header::{AccountRef, BadRelayHeader, RelayHeader, RelayPayload};
pub use stream::Stream;
pub use stream_reader::StreamReader;
pub use stream_writer::StreamWriter;
pub use timeouts::{ConnectionTimer, LastReply, Phase, TimeoutError, TimeoutSweeper, Timeouts};
pub use tls_connection::{HandshakeError, HandshakeLimiter, accept_tls, run_handshake};
pub use trusted_proxies::{Parsed, parse as parse_proxy_header, parse_networks};
pub use trusted_proxies::{Proxies, names_https};

#[cfg(test)]
mod tests;
