//! Library of `filegridctl`, the operator's command line.

pub mod account;
pub mod admin_client;
pub mod association;
pub mod backup;
pub mod bin;
pub mod cli;
pub mod client;
pub mod cluster;
pub mod fsck;
mod groups;
mod history;
pub mod import;
pub mod init;
mod limits;
pub mod lost;
mod member_api;
pub mod mirror;
mod moves;
pub mod named_operator;
pub mod nodes;
pub mod output;
mod pgp_keys;
pub mod session;
pub mod settings;
mod tls;
pub mod user;
pub mod webhook;
