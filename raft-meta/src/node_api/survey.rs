//! State of the whole cluster at one moment: its groups, its nodes and its members.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use filegrid_common::registry::Group;
use filegrid_common::rpc::{Destination, Method, Transport};
use futures::future::join_all;
use tokio::time::timeout;

use super::{GROUPS, Overview, READ_OVERVIEW};
use crate::limits::{MEMBER_LAG_MAX_COUNT, SURVEY_TIMEOUT};
use crate::raft::{Client, Member, Status};

/// Reason why a partial overview allows no conclusion.
pub(super) const NEW_LEADER: &str = "the new leader of the members has not heard of all nodes yet";

/// What a member does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Activity {
    /// It follows the leader, or leads.
    Current,
    /// It replies, but knows no leader or lacks many entries.
    Behind,
    /// It does not reply.
    Silent,
}

/// A member of the metadata cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberState {
    /// ID of the member.
    pub id: u64,
    /// Host and port.
    pub address: String,
    /// What it does.
    pub activity: Activity,
    /// What is wrong with its disk.
    pub disk_fault: Option<String>,
}

/// State of the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Survey {
    /// Groups and nodes, or the reason why they are unknown.
    pub overview: Result<Overview, String>,
    /// Voters and learners. A single server has none.
    pub members: Vec<MemberState>,
    /// IDs of the voters. While they change there are two lists, and each needs its majority.
    pub voters: Vec<BTreeSet<u64>>,
}

impl Survey {
    /// Returns a survey without members.
    #[must_use]
    pub fn of(overview: Result<Overview, String>) -> Self {
        Self {
            overview,
            members: Vec::new(),
            voters: Vec::new(),
        }
    }

    /// Asks all members for their status, and the leader for the overview. Changes nothing.
    pub async fn read<C: Transport>(client: &Client<C>) -> Self {
        Self::read_from(client.transport(), client.members()).await
    }

    /// Works like [`Self::read`], for a member.
    pub(crate) async fn read_as(member: &Member) -> Self {
        Self::read_from(member.transport(), member.status().destinations()).await
    }

    async fn read_from(transport: &dyn Transport, known: Vec<Destination>) -> Self {
        let mut replies = request_statuses(transport, &known).await;
        let mut others = best_informed(&replies)
            .map(Status::destinations)
            .unwrap_or_default();
        others.retain(|other| !known.contains(other) && !replies.contains_key(&other.member));
        replies.extend(request_statuses(transport, &others).await);
        let Some(view) = best_informed(&replies) else {
            return Self::of(Err("no member replies".to_owned()));
        };
        let overview = match view.leader.and_then(|leader| replies.get(&leader)) {
            Some((leader, _)) => request_overview(transport, leader).await,
            None => Err("the members have no leader".to_owned()),
        };
        let activity = |id| match replies.get(&id) {
            Some((_, own)) if own.leader.is_some() && own.applied + MEMBER_LAG_MAX_COUNT >= view.applied => {
                Activity::Current
            }
            Some(_) => Activity::Behind,
            None => Activity::Silent,
        };
        let members = view.members.iter().map(|member| MemberState {
            id: member.id,
            address: member.address.clone(),
            activity: activity(member.id),
            disk_fault: replies
                .get(&member.id)
                .and_then(|(_, own)| own.disk_fault.clone()),
        });
        let voters = view.members.iter().filter(|member| member.voter);
        Self {
            overview,
            members: members.collect(),
            voters: match view.joint.clone() {
                Some(joint) => vec![BTreeSet::from_iter(joint.old), BTreeSet::from_iter(joint.new)],
                None => vec![voters.map(|member| member.id).collect()],
            },
        }
    }

    /// Returns a sentence for each replica of a node that catches up from a running primary.
    ///
    /// A replica without such a primary is left out: its primary may start only after this node counts as started.
    #[must_use]
    pub fn awaited_catch_ups(&self, node: u64) -> Vec<String> {
        let overview = match &self.overview {
            Ok(overview) if overview.is_partial => return vec![NEW_LEADER.to_owned()],
            Ok(overview) => overview,
            Err(cause) => return vec![format!("the state of the replicas is unknown, because {cause}")],
        };
        let is_awaited = |group: &&Group| group.learners.contains(&node) && overview.has_primary(group);
        let describe = |group: &Group| {
            let progress = overview.catch_up(group, node);
            format!(
                "the replica of group {:016x} is not in sync: {progress}",
                group.id
            )
        };
        overview
            .groups
            .values()
            .filter(is_awaited)
            .map(describe)
            .collect()
    }
}

/// Status of each member that has replied, with the address at which it has.
type Replies = BTreeMap<u64, (Destination, Status)>;

async fn request_statuses(transport: &dyn Transport, members: &[Destination]) -> Replies {
    let requests = members.iter().map(|member| async move {
        let reply = timeout(
            SURVEY_TIMEOUT,
            transport.call(member, Method::STATUS, Bytes::new()),
        )
        .await;
        Some((member.member, (member.clone(), Status::read(reply.ok()?.ok()?)?)))
    });
    join_all(requests).await.into_iter().flatten().collect()
}

/// Returns the status with the newest list of members.
///
/// A removed member knows no leader, and raises its term.
fn best_informed(replies: &Replies) -> Option<&Status> {
    let statuses = replies.values().map(|(_, status)| status);
    statuses.max_by_key(|status| {
        (
            status.leader.is_some(),
            status.term,
            status.leader == Some(status.id),
        )
    })
}

async fn request_overview(transport: &dyn Transport, leader: &Destination) -> Result<Overview, String> {
    let request = transport.call(leader, GROUPS, Bytes::from_static(READ_OVERVIEW));
    let reply = timeout(SURVEY_TIMEOUT, request).await;
    let reply = reply.map_err(|_| "the leader of the members does not reply".to_owned())?;
    let reply = reply.map_err(|error| format!("the leader of the members has failed ({error})"))?;
    serde_json::from_slice(&reply).map_err(|error| format!("the reply of the leader is malformed ({error})"))
}
