//! Sessions that another node has authenticated and relays to this one.

use filegrid_auth::session_log::SessionLog;
use filegrid_net::{AccountRef, Connection};
use futures::future::LocalBoxFuture;
use tokio::io::DuplexStream;
use tokio::sync::oneshot;

/// FTP session that another node relays.
#[derive(Debug, Clone, Copy)]
pub struct RelayedFtpSession {
    /// Account that has logged in on the other node.
    pub account: AccountRef,
    /// Session ID and address of the client.
    pub log: SessionLog,
    /// True if the client's control connection uses TLS.
    pub is_secure: bool,
}

/// Serves an FTP session to its end. The client is already admitted and counted.
pub type RelayedFtpHandler = Box<dyn Fn(RelayedFtpSession, Connection) -> LocalBoxFuture<'static, ()>>;

/// SFTP or SCP session that another node relays.
pub struct RelayedSshSession {
    /// Account that has logged in on the other node.
    pub account: AccountRef,
    /// Session ID and address of the client.
    pub log: SessionLog,
    /// Command line of SCP; `None` for SFTP.
    pub scp: Option<String>,
    /// Byte stream to the client's node.
    pub stream: DuplexStream,
    /// Receives the exit status.
    pub ended: oneshot::Sender<u8>,
}
