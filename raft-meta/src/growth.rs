//! Steps by which a cluster grows without an operator: a new member joins, and groups begin.

use std::time::Duration;

use filegrid_common::registry::{RegistryCommand, Replication};
use filegrid_common::rpc::{Destination, Dialer, Identity};
use tokio::time::sleep;

use crate::cluster_state::StoreCommand;
use crate::node_api::{NodeService, member_without_groups};
use crate::raft::{Client, Member, MemberStatus, MembersChange, Status};

/// Pause before each step. A failed step is repeated after it.
const PAUSE: Duration = Duration::from_millis(500);

/// Number of pauses for which a learner lets each earlier one take a free vote.
///
/// Two of them would make four voters.
const TURN_COUNT: usize = 10;

/// Adds a new member to a cluster, and returns once it votes.
///
/// Until a vote is free, the member is a spare.
pub(crate) async fn join(member: Member, address: String, dialer: Dialer, configured: Vec<Destination>) {
    let (mut reported, mut waited) = (String::new(), 0);
    loop {
        let status = member.status();
        if status.voters().any(|id| id == status.id) {
            return;
        }
        waited = if status.voters().count() == 2 {
            waited + 1
        } else {
            0
        };
        let is_listed = status.members.iter().any(|one| one.id == status.id);
        // The configured members may all be gone by the time at which a spare is needed.
        let members = if is_listed {
            status.destinations()
        } else {
            configured.clone()
        };
        let cluster = Client::new(dialer.clone(), members);
        if let Some(change) = next_change(&status, &address, waited)
            && let Err(error) = cluster.change(change).await
            && std::mem::replace(&mut reported, error.to_string()) != reported
        {
            tracing::warn!(%error, "cannot join the cluster yet; trying again");
        }
        sleep(PAUSE).await;
    }
}

/// Returns the change that a member without a vote requests.
///
/// Two voters stop when either fails, so the second member waits for the third one. `waited` is the number of pauses
/// since the cluster has two voters.
fn next_change(own: &Status, address: &str, waited: usize) -> Option<MembersChange> {
    if !own.members.iter().any(|one| one.id == own.id) {
        // A member with entries is catching up, or was removed.
        return (own.entries == 0).then(|| MembersChange::AddLearner(own.id, address.to_owned()));
    }
    let is_earlier = |one: &&MemberStatus| !one.voter && one.id < own.id;
    match own.voters().count() {
        1 => own
            .members
            .iter()
            .find(is_earlier)
            .map(|one| MembersChange::Promote(one.id)),
        2 if waited >= TURN_COUNT * own.members.iter().filter(is_earlier).count() => {
            Some(MembersChange::Promote(own.id))
        }
        _ => None,
    }
}

/// Enables groups once the cluster has two nodes, and all its programs know groups.
pub(crate) async fn enable_groups(nodes: NodeService, dialer: Dialer, replicas: u8) {
    let client = Client::new(dialer, Vec::new());
    while nodes.store().registry().replication().is_none() {
        sleep(PAUSE).await;
        let status = nodes.member().status();
        // Only the leader has an overview.
        let Ok(overview) = nodes.overview(&Identity::member(status.id), &[]).await else {
            continue;
        };
        let mut others = status.destinations();
        others.retain(|one| one.member != status.id);
        let is_ready =
            overview.replication.is_none() && overview.nodes.len() > 1 && overview.missing_node().is_none();
        let settings = Replication {
            replicas,
            ..Replication::default()
        };
        if is_ready
            && member_without_groups(&client, &others).await.is_none()
            && let Ok(command) = StoreCommand::Registry(RegistryCommand::SetReplication(settings)).encode()
            && nodes.member().propose(&command).await.is_ok()
        {
            tracing::info!(replicas, "enabled groups: each file gets copies on other nodes");
        }
    }
}
