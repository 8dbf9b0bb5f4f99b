//! Ways from the front of the process to the groups behind it.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use filegrid_base::clock;
use filegrid_base::local_groups::{GroupQueues, Hold, LocalGroups};
use filegrid_base::mailbox::Sender;
use filegrid_ftp::FtpHandoff;
use filegrid_http::relay::GroupRouter;
use filegrid_net::{GroupPreface, Handoff};
use filegrid_replication::Arrival;
use filegrid_sftp::SessionQueues;
use parking_lot::Mutex;
use tokio::sync::mpsc::UnboundedSender;

use crate::limits::SUCCESSION_HOLD_MAX;

/// Queues by which clients reach the shards of one node.
#[derive(Clone)]
pub(crate) struct NodeQueues {
    pub http: Arc<Vec<Sender<Handoff>>>,
    pub ftp: Arc<Vec<Sender<FtpHandoff>>>,
    pub ssh: Arc<SessionQueues>,
    /// Connections of other nodes.
    pub relay: Arc<Vec<Sender<Handoff>>>,
}

/// The queues of all nodes of the process, in one table for each protocol.
#[derive(Default)]
pub(crate) struct Doors {
    pub http: Arc<GroupQueues<Handoff>>,
    pub ftp: Arc<GroupQueues<FtpHandoff>>,
    pub ssh: Arc<LocalGroups<SessionQueues>>,
    relay: GroupQueues<Handoff>,
    /// Groups that start here after a planned change, with the time until which their clients should wait.
    starting: Mutex<BTreeMap<u64, Instant>>,
    /// Counts the connections of other nodes, which the shards of a group take in turn.
    turn: AtomicUsize,
}

/// Receivers of the connections to the relay port that are not for clients.
pub(crate) struct OtherServices {
    pub replication: UnboundedSender<Arrival>,
    pub invitation: UnboundedSender<Handoff>,
}

impl Doors {
    /// Lets clients reach a node.
    pub(crate) fn open(&self, id: u64, hold: &Hold, queues: NodeQueues) {
        self.http.add(id, hold, queues.http);
        self.ftp.add(id, hold, queues.ftp);
        self.ssh.add(id, hold, queues.ssh);
        self.relay.add(id, hold, queues.relay);
    }

    /// Makes the front relay the clients of a group.
    pub(crate) fn close(&self, id: u64) {
        self.http.remove(id);
        self.ftp.remove(id);
        self.ssh.remove(id);
        self.relay.remove(id);
    }

    /// Runs the start of a group after a planned change, and tells its clients to keep waiting.
    pub(crate) fn hold_during<T>(&self, group: u64, start: impl FnOnce() -> T) -> T {
        let deadline = clock::monotonic() + SUCCESSION_HOLD_MAX;
        self.starting.lock().insert(group, deadline);
        let started = start();
        self.starting.lock().remove(&group);
        started
    }

    fn is_held(&self, group: u64) -> bool {
        let deadline = self.starting.lock().get(&group).copied();
        deadline.is_some_and(|deadline| clock::monotonic() < deadline)
            || self.relay.get(group).is_some_and(|(hold, _)| hold.is_on())
    }

    /// Returns the router for the relay port of the node `host`.
    ///
    /// It closes a connection that nobody takes: the other node then tries again.
    pub(crate) fn router(self: Arc<Self>, host: u64, others: OtherServices) -> GroupRouter {
        Arc::new(move |preface, connection| {
            match preface {
                // A node without a group has no preface, and neither has a request for the process.
                None => return self.pass(host, connection),
                Some(GroupPreface::Clients(group)) => drop(self.pass(group, connection)),
                Some(GroupPreface::Replication(_)) => {
                    drop(others.replication.send(Arrival::Link(connection)))
                }
                Some(GroupPreface::Lane(session)) => {
                    drop(others.replication.send(Arrival::Lane(session, connection)))
                }
                Some(GroupPreface::Invitation) => drop(others.invitation.send(connection)),
                Some(GroupPreface::HoldQuery(group)) => {
                    if self.is_held(group) {
                        // The buffer of a new connection has room.
                        let _ = std::net::TcpStream::from(connection.fd).write(&[GroupPreface::HELD]);
                    }
                }
            }
            None
        })
    }

    /// Passes the connection of another node to a group, or returns it.
    fn pass(&self, group: u64, connection: Handoff) -> Option<Handoff> {
        let (shards, turn) = (self.relay.open(group), self.turn.fetch_add(1, Ordering::Relaxed));
        let shard = shards
            .as_ref()
            .and_then(|shards| shards.get(turn.checked_rem(shards.len())?));
        match shard {
            Some(shard) => shard.send(connection).err(),
            None => Some(connection),
        }
    }
}
