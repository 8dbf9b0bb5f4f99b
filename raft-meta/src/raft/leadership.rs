//! Checks around a write to the local Raft, which can lose its leadership at any moment.

use std::time::Duration;

use filegrid_common::rpc::Destination;
use openraft::ServerState;

use super::type_config::Raft;
use crate::limits::LEADER_TIMEOUT_S;

/// Checks that this member leads, by Raft's last report.
///
/// A follower thus forwards a command without waiting for Raft's task, which may be writing to the disk.
///
/// # Errors
///
/// The other member that leads, if it is known.
pub(super) fn check(raft: &Raft) -> Result<(), Option<Destination>> {
    let receiver = raft.metrics();
    let metrics = receiver.borrow();
    if metrics.state == ServerState::Leader {
        return Ok(());
    }
    let leader = metrics.current_leader.filter(|leader| *leader != metrics.id);
    Err(leader.and_then(|member| {
        let node = metrics.membership_config.membership().get_node(&member)?;
        let address = node.address.clone();
        Some(Destination { member, address })
    }))
}

/// Waits for the reply to a write.
///
/// Returns `None` if it is still missing some seconds after the leadership ended.
///
/// The next leader usually commits or replaces the entry in that time. But openraft does not reply as long as no
/// leader reaches this member.
pub(super) async fn wait_for_reply<T>(raft: &Raft, reply: impl Future<Output = T>) -> Option<T> {
    let mut server = raft.server_metrics();
    let abandoned = async {
        // An error means that the member has stopped, which also ends `reply`.
        let _ = server
            .wait_for(|server| server.state != ServerState::Leader)
            .await;
        tokio::time::sleep(Duration::from_secs(LEADER_TIMEOUT_S)).await;
    };
    tokio::select! {
        biased;
        reply = reply => Some(reply),
        () = abandoned => None,
    }
}
