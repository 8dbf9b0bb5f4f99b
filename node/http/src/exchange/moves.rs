//! Moves of a connection between two requests: to the shard of its committer, and to another group.

use filegrid_base::mailbox::Sender;
use filegrid_net::{Connection, ConnectionPermit, Handoff};

use super::Service;
use crate::limits::HANDOFF_AFTER_COUNT;

/// Sent on an idle connection of another node, which then opens a new one for its next request.
///
/// Closing the connection would lose a request that is on its way. Such a request skips this interim response.
pub(super) const GO_AWAY: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

/// Counts consecutive requests whose changes the same shard has committed.
#[derive(Default)]
pub(super) struct Changes {
    committer: Option<usize>,
    count: u32,
}

impl Changes {
    /// Counts a request. Returns the shard of the committer if the requests are enough to consider a move.
    pub(super) fn count(&mut self, committer: Option<usize>) -> Option<usize> {
        let is_same = std::mem::replace(&mut self.committer, committer) == committer;
        self.count = if is_same { self.count.saturating_add(1) } else { 1 };
        committer.filter(|_| self.count >= HANDOFF_AFTER_COUNT)
    }
}

/// Moves a connection to the front or a group, which reads `head` again. It closes if that has stopped.
pub(super) fn pass<S: Service>(
    connection: Connection,
    permit: ConnectionPermit,
    to: Option<Sender<Handoff>>,
    head: &[u8],
    passes: u8,
) {
    if let Some((to, mut handoff)) = to.zip(connection.into_handoff(permit, head, passes.saturating_add(1))) {
        handoff.is_operator = S::IS_FOR_OPERATORS;
        drop(to.send(handoff));
    }
}
