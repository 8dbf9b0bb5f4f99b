//! Adding, promoting and removing members, and transfer of leadership.
//!
//! The leader hands over by an election that it requests, because members with openraft 0.9 have no message for a
//! transfer. It stops proposing, and the chosen member stands for election once it has all entries. Followers grant no
//! vote during their lease, but the leader does, which is a majority of three. With more voters, the leader first sends
//! no heartbeats for a lease.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use filegrid_common::rpc::{CallError, Method, RpcError};
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use openraft::errors::{ChangeMembershipError, ClientWriteError, ForwardReason, RaftError};
use openraft::{ChangeMembers, LogIdOptionExt as _, ServerState};

use super::leadership;
use super::member::{Inner, Member};
use super::retry::{AttemptError, retry};
use super::status::Status;
use super::type_config::MemberAddress;
use crate::limits::{HAND_OVER_LINGER, HAND_OVER_TIMEOUT, PING_TIMEOUT_S};

/// Number of entries that a member may lack, and still count as caught up.
const NEARLY: u64 = 100;

/// Reason why a change of members failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembersError {
    /// The change is not possible. Contains the message.
    #[error("{0}")]
    Refused(String),
    /// The change is not possible now: another one is in progress, or there is no leader.
    #[error("{0}")]
    NotNow(String),
    /// The change may have been applied or not.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
}

impl MembersError {
    /// Returns the refusal to remove a member whose absence is committed.
    ///
    /// Leaders before 0.4.2 send another text.
    pub(super) fn already_absent(id: u64) -> Self {
        Self::Refused(format!("there is no member {id} to remove"))
    }

    fn no_such_member(id: u64) -> Self {
        Self::Refused(format!("there is no member {id}"))
    }

    fn stopping<E>(_: E) -> Self {
        Self::NotNow("the member is stopping".to_owned())
    }
}

impl From<CallError> for MembersError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Refused(RpcError::BadRequest(why) | RpcError::Forbidden(why)) => Self::Refused(why),
            CallError::Unreachable(why) | CallError::Refused(RpcError::NotNow(why)) => Self::NotNow(why),
            CallError::Refused(refusal @ RpcError::NotLeader(_)) => Self::NotNow(refusal.to_string()),
            CallError::Refused(RpcError::Unknown(why)) => Self::Unknown(why),
            error => Self::Unknown(error.to_string()),
        }
    }
}

/// A change of members or of the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembersChange {
    /// Adds a learner, which receives all entries and does not vote.
    AddLearner(u64, String),
    /// Changes the address of a member.
    Readdress(u64, String),
    /// Gives a learner a vote, once it has caught up.
    Promote(u64),
    /// Removes a member.
    Remove(u64),
    /// Makes a voter a learner. Leaders of 0.3.1 refuse it.
    Demote(u64),
    /// Transfers leadership to a member.
    ///
    /// With more than three voters, commands wait for about `election_max_ms` meanwhile: followers grant no vote as
    /// long as they have recently heard from a leader.
    Transfer(u64),
}

impl MembersChange {
    /// Encodes the change.
    ///
    /// # Layout
    ///
    /// Code (1), member (8), address.
    pub(super) fn write(&self) -> Bytes {
        let (code, member, address) = match self {
            Self::AddLearner(member, address) => (1, member, address.as_str()),
            Self::Promote(member) => (2, member, ""),
            Self::Remove(member) => (3, member, ""),
            Self::Transfer(member) => (4, member, ""),
            Self::Readdress(member, address) => (5, member, address.as_str()),
            Self::Demote(member) => (6, member, ""),
        };
        let mut to = BytesMut::new();
        to.put_u8(code);
        to.put_u64_le(*member);
        to.put_slice(address.as_bytes());
        to.freeze()
    }

    pub(super) fn read(mut from: Bytes) -> Option<Self> {
        let (code, member) = (from.try_get_u8().ok()?, from.try_get_u64_le().ok()?);
        Some(match code {
            1 => Self::AddLearner(member, String::from_utf8(from.to_vec()).ok()?),
            2 => Self::Promote(member),
            3 => Self::Remove(member),
            4 => Self::Transfer(member),
            5 => Self::Readdress(member, String::from_utf8(from.to_vec()).ok()?),
            6 => Self::Demote(member),
            _ => return None,
        })
    }
}

impl Member {
    /// Applies a change, or forwards it to the leader.
    ///
    /// # Errors
    ///
    /// [`MembersError`].
    pub async fn change(&self, change: MembersChange) -> Result<(), MembersError> {
        let leader = match self.check_leader() {
            Ok(()) => return self.change_here(change).await,
            Err(leader) => leader,
        };
        let leader = leader.ok_or_else(|| MembersError::NotNow("no member leads".to_owned()))?;
        let answer = self
            .inner
            .carrier
            .call(&leader, Method::MEMBERS, change.write())
            .await;
        answer.map(drop).map_err(MembersError::from)
    }

    pub(super) async fn change_here(&self, change: MembersChange) -> Result<(), MembersError> {
        match change {
            MembersChange::AddLearner(id, address) => {
                self.check_level(id, Some(&address)).await?;
                let peer = MemberAddress { address };
                self.set_members(ChangeMembers::AddNodes([(id, peer)].into()))
                    .await
            }
            MembersChange::Readdress(id, address) => {
                if !self.status().members.iter().any(|member| member.id == id) {
                    return Err(MembersError::no_such_member(id));
                }
                // A wrong address does no harm: the hello verifies the ID of the member.
                let peer = MemberAddress { address };
                self.set_members(ChangeMembers::SetNodes([(id, peer)].into()))
                    .await
            }
            MembersChange::Promote(id) => {
                self.wait_caught_up(id).await?;
                self.check_level(id, None).await?;
                // A learner that has stopped a moment ago looks current. No change could commit with its vote.
                if !self.replies(id).await {
                    return Err(MembersError::Refused(format!(
                        "cannot give member {id} a vote: it does not reply; start it"
                    )));
                }
                self.set_members(ChangeMembers::AddVoterIds([id].into())).await
            }
            MembersChange::Remove(id) => {
                let status = self.status();
                let member = status.members.iter().find(|member| member.id == id);
                match member.map(|member| member.voter) {
                    Some(true) => {
                        self.check_majority_without(id).await?;
                        self.set_members(ChangeMembers::RemoveVoters([id].into())).await
                    }
                    Some(false) => self.set_members(ChangeMembers::RemoveNodes([id].into())).await,
                    None => Err(self.confirm_absence(id).await),
                }
            }
            MembersChange::Demote(id) => {
                if self.destination(id).is_none() {
                    return Err(MembersError::no_such_member(id));
                }
                self.check_majority_without(id).await?;
                let change = ChangeMembers::RemoveVoters([id].into());
                retry(MembersError::NotNow, || {
                    self.try_set_members(change.clone(), true)
                })
                .await
            }
            MembersChange::Transfer(id) => self.transfer_here(id).await,
        }
    }

    /// Returns the reply to the removal of a member that the log of this leader lacks.
    ///
    /// A client that repeats its removal takes the refusal for success, so no later leader may have the member.
    async fn confirm_absence(&self, id: u64) -> MembersError {
        if let Err((why, _)) = self.read_index().await {
            return MembersError::NotNow(why);
        }
        let receiver = self.inner.raft.metrics();
        let metrics = receiver.borrow();
        let members = &metrics.membership_config;
        if members.membership().get_node(&id).is_none() && *members.log_id() <= metrics.last_applied {
            MembersError::already_absent(id)
        } else {
            MembersError::NotNow("another change of the members is in progress".to_owned())
        }
    }

    /// Checks that most of the other voters reply.
    ///
    /// A removal counts as soon as it is in the log, so without them the cluster would stop and could not undo it.
    async fn check_majority_without(&self, id: u64) -> Result<(), MembersError> {
        let status = self.status();
        let others = status.members.iter().filter(|one| one.voter && one.id != id);
        let pings = others.map(async |one| (!self.replies(one.id).await).then_some(one.id));
        let all = join_all(pings).await;
        let silent: Vec<_> = all.iter().flatten().collect();
        match silent.first() {
            Some(other) if 2 * silent.len() >= all.len() => Err(MembersError::Refused(format!(
                "cannot remove member {id}: the others would have no majority; start or remove member {other} first"
            ))),
            _ => Ok(()),
        }
    }

    /// Returns true if a member replies now.
    async fn replies(&self, id: u64) -> bool {
        let Some(to) = self.destination(id).filter(|_| id != self.status().id) else {
            return id == self.status().id;
        };
        let ping = self.inner.carrier.call(&to, Method::STATUS, Bytes::new());
        let ping = tokio::time::timeout(Duration::from_secs(PING_TIMEOUT_S), ping);
        matches!(ping.await, Ok(Ok(_)))
    }

    /// Changes the members. Waits for another change that is in progress.
    async fn set_members(&self, change: ChangeMembers<u64, MemberAddress>) -> Result<(), MembersError> {
        retry(MembersError::NotNow, || {
            self.try_set_members(change.clone(), false)
        })
        .await
    }

    /// With `is_retained`, a member that loses its vote stays a learner.
    async fn try_set_members(
        &self,
        change: ChangeMembers<u64, MemberAddress>,
        is_retained: bool,
    ) -> Result<(), AttemptError<MembersError>> {
        let in_progress = || AttemptError::NotNow("another change of the members is in progress".to_owned());
        let no_majority = || AttemptError::NotNow("no majority replies to the leader".to_owned());
        let _changing = self
            .inner
            .changing_members
            .try_lock()
            .map_err(|_| in_progress())?;
        let is_removal = !is_retained
            && matches!(
                change,
                ChangeMembers::RemoveVoters(_) | ChangeMembers::RemoveNodes(_)
            );
        let raft = &self.inner.raft;
        let error = match leadership::wait_for_reply(raft, raft.change_membership(change, is_retained)).await
        {
            Some(Ok(reply)) => {
                // The reply can precede the status, on which the next change relies. A stop does not undo the change.
                let _ = self.wait_applied(reply.log_id.index() + 1).await;
                return Ok(());
            }
            Some(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error)))) => match error {
                ChangeMembershipError::InProgress(_) => return Err(in_progress()),
                ChangeMembershipError::UncommittedLeaderLog(_) => return Err(no_majority()),
                error => MembersError::Refused(error.to_string()),
            },
            // Without a joint configuration, openraft has refused the first entry of the change.
            Some(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))))
                if to.reason == ForwardReason::LeaseExpired && self.status().joint.is_none() =>
            {
                return Err(no_majority());
            }
            // The next leader may complete the change. It would then refuse a repeated removal, whereas the
            // repetition of any other change succeeds without effect.
            Some(Err(RaftError::APIError(
                ClientWriteError::ForwardToLeader(_)
                | ClientWriteError::LogEntryDiscarded(_)
                | ClientWriteError::PreconditionFailed(_),
            )))
            | None => {
                if is_removal {
                    MembersError::Unknown("the leader has changed; check cluster status".to_owned())
                } else {
                    MembersError::NotNow("another member leads".to_owned())
                }
            }
            Some(Err(RaftError::Fatal(error))) => MembersError::Unknown(error.to_string()),
        };
        Err(AttemptError::Final(error))
    }

    /// Ends each joint configuration that this member leads and that no request is about to end.
    ///
    /// openraft proposes the second entry of a change only from the future that proposed the first. That future
    /// ends with its leader, and with the connection of its client. Runs until the member stops.
    pub(super) async fn complete_interrupted_changes(self) {
        let pause = Duration::from_millis(self.inner.options.timing.heartbeat_ms);
        let mut server = self.inner.raft.server_metrics();
        loop {
            let joint = server.wait_for(|server| {
                let configurations = server.membership_config.membership().get_joint_config();
                server.state == ServerState::Leader && configurations.len() > 1
            });
            let has_stopped = joint.await.is_err();
            // The last report of a stopped member can still show it as the leader of a joint configuration.
            if has_stopped || server.has_changed().is_err() {
                return;
            }
            // openraft applies a change to the new voters, so an empty change leaves just them.
            let completion = ChangeMembers::AddVoterIds(BTreeSet::new());
            if self.try_set_members(completion, false).await.is_ok() {
                tracing::info!("completed an interrupted change of the members");
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Waits until a member lacks only a few entries. The caller sets a timeout.
    async fn wait_caught_up(&self, id: u64) -> Result<(), MembersError> {
        let mut metrics = self.inner.raft.metrics();
        loop {
            let status = Status::of(&metrics.borrow_and_update());
            let Some(member) = status.members.iter().find(|member| member.id == id) else {
                return Err(MembersError::no_such_member(id));
            };
            if status.leader != Some(status.id) {
                return Err(MembersError::NotNow("another member leads".to_owned()));
            }
            // A member that never started has no entries. Its vote would cost the others their majority.
            let entries = member.entries.filter(|entries| *entries > 0);
            if id == status.id || entries.is_some_and(|entries| entries + NEARLY >= status.entries) {
                return Ok(());
            }
            metrics.changed().await.map_err(MembersError::stopping)?;
        }
    }

    /// Passes the leadership on before this member stops, so that nobody waits for an election.
    ///
    /// Does nothing if the other voters would be no majority.
    pub async fn hand_over(&self) {
        let status = self.status();
        if status.leader != Some(status.id) || status.voters().count() < 3 {
            return;
        }
        let transfer = async {
            let successor = self.find_successor(&status).await?;
            self.transfer_here(successor).await.ok().map(|()| successor)
        };
        if let Ok(Some(leader)) = tokio::time::timeout(HAND_OVER_TIMEOUT, transfer).await {
            tracing::info!(leader, "passed the leadership on");
            tokio::time::sleep(HAND_OVER_LINGER).await;
        }
    }

    /// Returns the first other voter that replies, and has caught up.
    async fn find_successor(&self, own: &Status) -> Option<u64> {
        let others = own.voters().filter(|id| *id != own.id);
        let mut replies: FuturesUnordered<_> = others
            .filter_map(|id| self.destination(id))
            .map(|to| self.inner.carrier.call(&to, Method::STATUS, Bytes::new()))
            .collect();
        while let Some(reply) = replies.next().await {
            if let Some(other) = reply.ok().and_then(Status::read)
                && other.leader == Some(own.id)
                && other.entries + NEARLY >= own.entries
            {
                return Some(other.id);
            }
        }
        None
    }

    async fn transfer_here(&self, id: u64) -> Result<(), MembersError> {
        let status = self.status();
        if id == status.id {
            return Ok(());
        }
        let member = status
            .members
            .iter()
            .find(|member| member.id == id && member.voter);
        if member.is_none() {
            return Err(MembersError::Refused(format!("member {id} has no vote")));
        }
        let to = self
            .destination(id)
            .ok_or_else(|| MembersError::no_such_member(id))?;
        self.wait_caught_up(id).await?;
        let lease = Duration::from_millis(self.inner.options.timing.election_max_ms);
        // Without heartbeats the others may grant a vote. The guard resumes the heartbeats on every path.
        let _silence = Silence::begin(&self.inner);
        // Up to three voters, the vote of this member is enough. Followers wait until their lease has ended.
        if status.voters().count() > 3 {
            tokio::time::sleep(lease).await;
        }
        // The metrics lack an entry that Raft is still writing to the disk. This request waits behind that write.
        let raft = &self.inner.raft;
        let entries = raft.with_raft_state(|state| state.log_ids.last().next_index());
        let entries = entries.await.map_err(MembersError::stopping)?;
        // Nobody votes for a member that lacks an entry, and the outcome of an entry in flight would be unknown.
        let mut metrics = raft.metrics();
        let settled = metrics.wait_for(|metrics| {
            let status = Status::of(metrics);
            let mut members = status.members.iter();
            status.entries >= entries
                && status.applied == status.entries
                && members.any(|one| one.id == id && one.entries == Some(status.entries))
        });
        let _ = tokio::time::timeout(lease, settled).await;
        for _ in 0..6 {
            // Ignore the reply: a successful election shows in the status.
            let _ = self.inner.carrier.call(&to, Method::ELECT, Bytes::new()).await;
            let elected = metrics.wait_for(|metrics| metrics.current_leader == Some(id));
            if let Ok(elected) = tokio::time::timeout(lease / 2, elected).await {
                return elected.map(drop).map_err(MembersError::stopping);
            }
        }
        Err(MembersError::NotNow(format!("member {id} was not elected")))
    }
}

/// Suspends heartbeats, proposals and elections of a leader until it is dropped.
struct Silence<'a>(&'a Inner);

impl<'a> Silence<'a> {
    fn begin(inner: &'a Inner) -> Self {
        inner.paused.send_replace(true);
        inner.raft.runtime_config().heartbeat(false);
        inner.raft.runtime_config().elect(false);
        Self(inner)
    }
}

impl Drop for Silence<'_> {
    fn drop(&mut self) {
        self.0.raft.runtime_config().heartbeat(true);
        self.0.raft.runtime_config().elect(true);
        self.0.paused.send_replace(false);
    }
}
