//! Storage node of filegrid.
//!
//! An upload passes the modules `net`, `http`, `api`, `auth`, `multipart`, `files`, `store`, `disk` and `uring`, as
//! `docs/architecture.md` describes. `shipping` sends changes of the `store` to the metadata cluster, whose client is
//! `metadata`.

pub mod access_log;
pub mod acme;
pub mod api;
pub mod archive;
mod atomic_file;
pub mod auth;
mod background;
pub mod budget;
pub mod cli;
pub mod client_limits;
pub mod clock;
pub mod config;
mod context;
pub mod dav;
pub mod disk;
pub mod error;
pub mod events;
pub mod fair_queue;
pub mod files;
pub mod ftp;
pub mod http;
pub mod limits;
pub mod mailbox;
pub mod metadata;
pub mod metrics;
pub mod mirrors;
pub mod multipart;
pub mod net;
pub mod network;
pub mod node;
pub mod open_sessions;
pub mod outbound;
pub mod rate_limit;
pub mod recovery;
pub mod relay;
pub mod retention;
pub mod session_log;
pub mod sftp;
pub mod shard;
pub mod shipping;
mod ssh_packets;
pub mod storage;
pub mod store;
pub mod targets;
pub mod tls;
pub mod uring;
pub mod web;
pub mod webhooks;
