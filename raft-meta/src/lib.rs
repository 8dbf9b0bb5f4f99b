//! The metadata cluster of filegrid: the replicated tree of all nodes and the registry.
//!
//! - [`raft`] replicates commands to all members, over [`rpc`] and through the Raft [`log`], and applies them
//!   to a [`state_machine`].
//! - [`store`] is that state machine. It has the tree, the [`registry`] and the shipping progress of each node.
//! - [`node_api`] and [`operator_api`] serve nodes and operators.
//! - [`server`] runs a member with all of these.

pub mod atomic_file;
pub mod backup;
pub mod chunk;
pub mod cli;
mod clock;
pub mod config;
pub mod config_loader;
pub mod credentials;
pub mod data_dir;
pub mod data_version;
pub mod expiry;
pub mod fjall_journal;
pub mod health_server;
pub mod imported_hash;
pub mod key_file;
pub mod limits;
pub mod log;
pub mod log_filter;
pub mod node_api;
pub mod operator_api;
pub mod public_keys;
pub mod raft;
pub mod registry;
pub mod rpc;
pub mod server;
pub mod service_manager;
pub mod state_machine;
pub mod store;
pub mod text_file;
