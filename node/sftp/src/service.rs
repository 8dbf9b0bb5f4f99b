//! State that the SFTP and SCP sessions of a shard share, and the queue by which sessions arrive.

use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use filegrid_auth::AccountPrincipal;
use filegrid_auth::session_log::SessionLog;
use filegrid_base::mailbox::{Mailbox, Sender};
use filegrid_base::uring;
use filegrid_files::{Gate, log_of};
use filegrid_net::Drain;

use super::checksum_command::ChecksumCommand;
use super::flow_control::{Flow, Outlet};
use super::queued_request::RequestReceiver;
use super::scp::command::Scp;
use super::session;

/// Protocol of a session.
pub(super) enum SessionProtocol {
    /// SFTP: each queued item is one packet.
    Sftp,
    /// SCP: queued items are parts of a byte stream.
    Scp(Scp),
    /// Checksum command: queued items are its standard input.
    Checksum(ChecksumCommand),
}

/// Client of a session.
pub(super) struct Client {
    pub(super) account: AccountPrincipal,
    pub(super) log: SessionLog,
    /// True if another node has relayed the session, which must not be relayed again.
    pub(super) is_relayed: bool,
}

/// A new session on its way to its shard.
pub struct SessionStart {
    pub(super) speaks: SessionProtocol,
    pub(super) client: Client,
    pub(super) requests: RequestReceiver,
    pub(super) outlet: Outlet,
    pub(super) flow: Arc<Flow>,
}

/// Queues by which sessions reach the shards of a node.
pub struct SessionQueues {
    /// Queue of each shard.
    pub shards: Vec<Sender<SessionStart>>,
    /// Number of logs, which determines the shard of an association.
    pub logs: u8,
}

impl SessionQueues {
    /// Sends a session to the shard of its association. Returns false if that has stopped.
    pub(super) fn send(&self, start: SessionStart) -> bool {
        let log = usize::from(log_of(start.client.account.association, self.logs));
        let shard = self.shards.get(log % self.shards.len().max(1));
        shard.is_some_and(|shard| shard.send(start).is_ok())
    }
}

/// State that the SFTP and SCP sessions of a shard share.
pub struct SftpService {
    /// The only way to files.
    pub gate: Gate,
    /// Signal for a shutdown.
    pub drain: Rc<Drain>,
    /// Time that running transfers get during a shutdown, once that has begun.
    pub drain_time: Arc<OnceLock<Duration>>,
    /// True if interrupted uploads are kept to be resumed.
    pub keeps_partials: bool,
}

impl SftpService {
    pub(super) fn drain_time(&self) -> Duration {
        self.drain_time.get().copied().unwrap_or_default()
    }

    /// Starts a task that serves arriving sessions until all senders are dropped.
    pub fn spawn(self: Rc<Self>, mut starts: Mailbox<SessionStart>) {
        uring::spawn(async move {
            while let Some(start) = starts.next().await {
                uring::spawn(session::serve(Rc::clone(&self), start));
            }
        });
    }
}
