//! Parts that every crate of the node uses: errors, clocks, metrics and the runtime of shards.
//!
//! It must not know files, users or a server of any protocol. A change here rebuilds the whole node.
//!
//! | module | contents |
//! |---|---|
//! | `uring`, `mailbox` | the runtime of shards, with sockets and files; channels between threads |
//! | `shard_load` | the load of each shard, by which connections move |
//! | `runtime_thread`, `stop_signal`, `clock` | threads with tokio; the signal that stops them; the time |
//! | `core_sharing` | threads that move to the core of a shard |
//! | `trusted_clock` | the time for everything that removes by age |
//! | `primary` | the right to serve a group that has other replicas |
//! | `error`, `error_code` | the error of a request; its code for programs |
//! | `access_log`, `metrics`, `open_sessions` | reports for the operator |
//! | `history` | stored form of events; the buffer of those that change no file |
//! | `fair_queue`, `budget`, `rate_limit` | fair shares of time, memory and bandwidth |
//! | `client_network` | the network by which a client is counted |
//! | `ssh_packets` | packets of SFTP, for the server and for storage targets |

pub mod access_log;
pub mod budget;
pub mod client_network;
pub mod clock;
pub mod core_sharing;
pub mod error;
pub mod error_code;
pub mod fair_queue;
pub mod history;
pub mod limits;
pub mod local_groups;
pub mod mailbox;
pub mod metrics;
pub mod open_sessions;
pub mod page;
pub mod primary;
pub mod rate_limit;
pub mod runtime_thread;
pub mod shard_load;
pub mod ssh_packets;
pub mod stop_signal;
pub mod trusted_clock;
pub mod uring;
