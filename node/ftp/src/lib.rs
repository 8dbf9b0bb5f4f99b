//! FTP and FTPS server on the shards: parses commands, calls `files` and formats replies.
//!
//! It must not know HTTP or SSH, and decides no rights.
//!
//! | modules | contents |
//! |---|---|
//! | `line_reader`, `command`, `session_state` | pure: bytes to lines to commands to decisions |
//! | `data_address`, `reply` | pure: formats of arguments and replies |
//! | `service`, `session`, `control_connection`, `data_connection`, `abort`, `public_address` | connections |
//! | `connection_commands`, `file_commands`, `list_commands`, `transfer_commands` | execution of commands |
//! | `upload` | uploads, and the bytes that they continue |
//! | `ascii` | conversion of line ends |
//! | `relay_client` | sessions whose files are on another node |
//! | `relay_server` | sessions whose client is connected to another node |
//!
//! A session is one task, which also watches the control connection during a transfer. No transfer is ever
//! cancelled: to abort one, its socket is shut down, and the transfer fails by itself.
//!
//! The server is our own, so that it runs on the shards. `libunftp` also has faults in its control connection;
//! `tests/ftp/faults.rs` checks that ours does not.

mod abort;
mod ascii;
pub mod command;
mod connection_commands;
mod control_connection;
pub mod data_address;
mod data_connection;
mod file_commands;
mod last_download;
pub mod limits;
pub mod line_reader;
mod list_commands;
mod passage;
mod public_address;
mod relay_client;
mod relay_server;
mod reply;
mod service;
mod session;
pub mod session_state;
mod transfer_commands;
mod upload;

pub use self::passage::FtpHandoff;
pub use self::public_address::{PublicAddresses, Rule};
pub use self::relay_server::relayed_sessions;
pub use self::service::{FtpService, FtpSettings, Sessions};
