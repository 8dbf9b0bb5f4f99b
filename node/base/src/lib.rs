//! Parts that every crate of the node uses: errors, clocks, metrics and the runtime of shards.
//!
//! It must not know files, users or a server of any protocol. A change here rebuilds the whole node.

pub mod access_log;
pub mod budget;
pub mod clock;
pub mod error;
pub mod fair_queue;
pub mod limits;
pub mod mailbox;
pub mod metrics;
pub mod network;
pub mod open_sessions;
pub mod page;
pub mod rate_limit;
pub mod runtime_thread;
pub mod ssh_packets;
pub mod stop_signal;
pub mod uring;
