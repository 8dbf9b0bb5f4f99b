//! Harness of the black-box tests: the node under test, and clients of all its protocols.
//!
//! It runs the node as a process and must not know its inside. A helper that only one folder of tests needs stays in
//! that folder.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

pub mod built_programs;
pub mod certificates;
mod connection;
pub mod contract;
pub mod dav;
pub mod directory;
pub mod example_cluster;
pub mod ftp;
pub mod identity_provider;
pub mod limits;
pub mod long_line;
pub mod machine;
pub mod partner;
mod payload;
pub mod ports;
pub mod process;
pub mod receiver;
pub mod scp;
pub mod scripts;
mod server;
pub mod sftp;
pub mod signal;
pub mod ssh_channels;
pub mod teardown;
pub mod totp;
pub mod tus;
mod wait;
pub mod watchdog;
pub mod wire;

pub use self::connection::{Connection, Response, connect, is_at_end, read_until_closed, with_timeouts};
pub use self::payload::{form, random_below, random_bytes, request};
pub use self::server::{
    Server, blobs, directory, failed_start, files_in, node_command, node_command_with, program,
};
pub use self::wait::{Patience, poll, poll_for, until};
