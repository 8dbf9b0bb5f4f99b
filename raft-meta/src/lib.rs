//! The metadata cluster of filegrid: the replicated tree of all nodes and the registry.
//!
//! - [`raft`] replicates commands to all members, over RPC and through the Raft [`log`], and applies them
//!   to a [`state_machine`].
//! - [`cluster_state`] is that state machine: the tree, the registry and the shipping progress of each node.
//! - [`node_api`] and [`operator_api`] serve nodes and operators.
//! - [`server`] runs a member with all of these.

pub mod backup;
mod blocking;
pub mod cli;
pub mod cluster_state;
pub mod config;
pub mod config_files;
mod growth;
pub mod health_server;
pub mod limits;
pub mod log;
pub mod member_list;
pub mod node_api;
pub mod operator_api;
pub mod raft;
pub mod rescue;
pub mod server;
pub mod state_machine;
