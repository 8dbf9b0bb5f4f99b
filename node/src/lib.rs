//! The program `filegrid`: reads the configuration, and starts the other crates on its threads.
//!
//! Only this crate knows the configuration and all protocols. It serves no request itself.
//! `docs/architecture.md` has a picture of the crates.

mod background;
pub mod cli;
mod cluster_health;
pub mod config;
mod context;
mod disk_census;
mod doors;
mod gap;
pub mod host;
mod invitation;
mod limits;
mod node;
mod shard;
