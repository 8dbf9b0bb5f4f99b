//! Opens all connections to servers outside of the cluster, and describes their failures.
//!
//! It must not know files, events or users.
//!
//! Customers choose receivers and targets, and the node may reach services that are closed to them. So [`Connector`]
//! refuses private and other special addresses, unless the operator allows their network.

pub mod acme;
mod address;
mod connector;
mod dial;
mod error;
mod http_client;
mod idle_timeout;
pub mod limits;
mod proxy;
mod response;
mod signature;
mod stream;

pub use self::address::AllowedNetworks;
pub use self::connector::Connector;
pub use self::error::{OutboundError, RequestStage};
pub use self::http_client::{ConnectionPool, OutboundClient};
pub use self::proxy::HttpProxy;
pub use self::response::{describe_status, is_forwarded, next_bytes, read_body, retry_after_ms, shorten};
pub use self::signature::sign;
pub use self::stream::ByteStream;
