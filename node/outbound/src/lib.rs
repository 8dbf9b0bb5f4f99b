//! Connects to other servers: receivers of webhooks and calls, storage targets, and the ACME authority.
//!
//! It must not know files, events or users.
//!
//! Customers choose receivers and targets, and the node may reach services that are closed to them. So [`Connector`]
//! refuses private and other special addresses, unless the operator allows their network.

pub mod acme;
mod address;
mod connector;
mod idle_timeout;
pub mod limits;
mod proxy;
mod response;
mod signature;
mod stream;

pub use self::address::AllowedNetworks;
pub use self::connector::Connector;
pub use self::proxy::HttpProxy;
pub use self::response::{retry_after_ms, root_cause, shorten};
pub use self::signature::sign;
pub use self::stream::{OutboundStream, ReuseMark};
