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
use futures::FutureExt as _;

use super::checksum_command::ChecksumCommand;
use super::flow_control::{Flow, Outlet};
use super::queued_request::RequestReceiver;
use super::scp::command::Scp;
use super::session;
use crate::limits::SESSIONS_SURPLUS_MAX_COUNT;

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
pub(super) struct SessionStart {
    pub(super) speaks: SessionProtocol,
    pub(super) client: Client,
    pub(super) requests: RequestReceiver,
    pub(super) outlet: Outlet,
    pub(super) flow: Arc<Flow>,
}

/// A new session, which counts as one of its shard until this is dropped.
pub struct SeatedSession {
    start: SessionStart,
    seat: Arc<()>,
}

/// Queues by which sessions reach the shards of a node.
pub struct SessionQueues {
    /// Queue of each shard, and a value to which each session of the shard has a reference.
    shards: Vec<(Sender<SeatedSession>, Arc<()>)>,
    /// Number of logs, which determines the shard that commits the changes of an association.
    logs: u8,
}

impl SessionQueues {
    /// Combines the queues of the shards of a node with so many logs.
    #[must_use]
    pub fn new(shards: Vec<Sender<SeatedSession>>, logs: u8) -> Self {
        let shards = shards.into_iter().map(|queue| (queue, Arc::default())).collect();
        Self { shards, logs }
    }

    pub(super) fn shards_count(&self) -> usize {
        self.shards.len()
    }

    /// Sends a session to a shard. Returns false if that has stopped.
    pub(super) fn send(&self, start: SessionStart) -> bool {
        let log = usize::from(log_of(start.client.account.association, self.logs));
        let counts = Vec::from_iter(self.shards.iter().map(|(_, seats)| Arc::strong_count(seats)));
        let shard = self.shards.get(choose_shard(&counts, log % counts.len().max(1)));
        shard.is_some_and(|(queue, seats)| {
            queue
                .send(SeatedSession {
                    start,
                    seat: Arc::clone(seats),
                })
                .is_ok()
        })
    }
}

/// Returns the shard for a new session, from the numbers of sessions that the shards have.
///
/// On the shard of its committer, a change needs no message between threads. A session cannot move later, and the load
/// at its login says nothing: many senders log in before any of them sends.
fn choose_shard(counts: &[usize], committer: usize) -> usize {
    let cost = |shard: &usize| {
        let count = counts.get(*shard).copied().unwrap_or(0);
        if *shard == committer {
            (count, 0)
        } else {
            (count + SESSIONS_SURPLUS_MAX_COUNT, 1)
        }
    };
    (0..counts.len()).min_by_key(cost).unwrap_or(committer)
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
    pub fn spawn(self: Rc<Self>, mut starts: Mailbox<SeatedSession>) {
        uring::spawn(async move {
            while let Some(SeatedSession { start, seat }) = starts.next().await {
                uring::spawn(session::serve(Rc::clone(&self), start).map(move |()| drop(seat)));
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_sessions_stay_with_their_committer_and_many_spread_evenly() {
        let mut counts = [0; 8];
        for number in 1..=64 {
            counts[choose_shard(&counts, 5)] += 1;
            if number == 2 {
                assert_eq!(counts, [0, 0, 0, 0, 0, 2, 0, 0]);
            }
        }
        assert!(counts.iter().all(|count| (7..=9).contains(count)), "{counts:?}");
    }
}
