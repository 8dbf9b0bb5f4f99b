//! SFTP and SCP server: russh implements SSH, the layers above it are our own.
//!
//! It must not know HTTP or FTP, and decides no rights.
//!
//! | module | contents |
//! |---|---|
//! | `packet`, `attributes`, `reply` | pure parsers and formatters |
//! | `host_keys`, `server`, `connection`, `channel_output`, `throttled_stream`, `open_connections` | SSH |
//! | `login_turns` | limits and queues of connections before login |
//! | `unix_socket`, `raw_session` | SFTP without SSH, for `filegrid sftp-stdio` |
//! | `relay`, `reply_timeout` | sessions that run on the home node, and the timeout for its replies |
//! | `session_input`, `queued_request`, `flow_control` | received bytes to queued requests, within limits |
//! | `reply_buffers` | reused memory of large replies |
//! | `service`, `session`, `pending_changes` | sessions, and the choice of their shards |
//! | `path_requests`, `handle_requests` | requests by path and by handle |
//! | `handles`, `read_handle`, `dir_handle`, `write_handle` | open files and directories |
//! | `scp` | the original SCP protocol (`scp -O`) |
//! | `checksum_command` | `md5sum`, `sha1sum` and `sha256sum` |
//!
//! A connection stays on its SSH thread. Only whole requests and whole replies cross to the shard and back.

pub mod attributes;
mod certificate;
mod channel_output;
mod checksum_command;
mod connection;
mod dir_handle;
mod flow_control;
mod handle_requests;
mod handles;
mod host_keys;
mod limits;
mod login_turns;
mod open_connections;
pub mod packet;
mod path_requests;
mod pending_changes;
mod queued_request;
mod raw_session;
mod read_handle;
mod relay;
mod reply;
mod reply_buffers;
mod reply_timeout;
pub mod scp;
mod server;
mod service;
mod session;
mod session_input;
mod throttled_stream;
mod unix_socket;
mod write_handle;

pub use filegrid_base::ssh_packets::{field_reader, packet_reader};

pub use self::host_keys::HostKeys;
pub use self::server::{Server, ServerParts, SftpSettings};
pub use self::service::{SeatedSession, SessionQueues, SftpService};
pub use self::unix_socket::{Hello, connect};
