//! Connects a node to the others: the metadata client, log shipping, and the connections of the relay.
//!
//! It is the lowest crate that knows Raft. It must not know the protocols of clients.

pub mod limits;
pub mod metadata;
pub mod relay;
pub mod shipping;
