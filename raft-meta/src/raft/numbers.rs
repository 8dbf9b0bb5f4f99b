//! Gives out numbers for new members.
//!
//! No number is used twice: its former holder still has a valid certificate.
//!
//! Each member records the highest number that it has seen. A new machine takes a higher one, and reserves it by
//! adding a learner, which members of every release can do.
//!
//! Adding a learner keeps the address of an existing one, so of two machines with the same number only one finds its
//! own address in the result. The other takes the next number. A counter in the registry would be a command that 0.3.1
//! cannot read.

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use filegrid_common::rpc::{Destination, Method};
use futures::future::join_all;
use tokio::time::timeout;

use super::client::Client;
use super::member::Member;
use super::membership::{MembersChange, MembersError};
use super::retry::{AttemptError, retry};
use super::status::Status;
use crate::blocking::spawn_blocking;
use crate::limits::{MEMBER_LIST_RETRY, PING_TIMEOUT_S};
use crate::member_list::MemberList;

impl Member {
    /// Returns a number that no present or former member exceeds, as far as this member knows.
    pub(super) fn highest_number(&self) -> u64 {
        let present = self.status().members.iter().map(|one| one.id).max();
        let present = present.unwrap_or(0).max(self.inner.options.id);
        let recorded = self.inner.highest_number.fetch_max(present, Ordering::Relaxed);
        recorded.max(present)
    }

    /// Keeps the members and the highest number in a file. The future ends with the member.
    ///
    /// Without a record of earlier numbers, the length of the log is their bound: each member has cost an entry.
    pub(crate) fn remember_members(self, path: PathBuf, cluster: String) -> impl Future<Output = ()> {
        let mut stored = MemberList::read(&path).unwrap_or_default();
        if let Some(highest) = stored.highest {
            self.inner.highest_number.store(highest, Ordering::Relaxed);
        }
        async move {
            let mut server = self.inner.raft.server_metrics();
            loop {
                server.mark_unchanged();
                let status = self.status();
                let list = MemberList {
                    voters: status.voters().collect(),
                    highest: Some(self.highest_number()),
                    ..MemberList::new(&cluster, &self.inner.options.configured, &status.destinations())
                };
                if list != stored {
                    let path = path.clone();
                    match spawn_blocking(move || list.write(&path).map(|()| list)).await {
                        Ok(Ok(list)) => stored = list,
                        // A disk that fails for longer also stops the log, which reports that.
                        Ok(Err(error)) => tracing::debug!(%error, "cannot store the list of members"),
                        Err(_) => return,
                    }
                }
                if let Ok(Err(_)) = timeout(MEMBER_LIST_RETRY, server.changed()).await {
                    return;
                }
            }
        }
    }
}

/// State of the members, for a machine that may get one.
#[derive(Debug, Clone)]
pub struct MemberSurvey {
    /// Addresses of all members.
    pub members: Vec<Destination>,
    /// Number of members, without voters that do not reply. A learner may not have started yet.
    pub living_count: usize,
    /// Lowest number that no member has or had.
    pub next_number: u64,
}

impl Client {
    /// Asks all members for their state. Returns `None` if none replies.
    pub async fn survey(&self) -> Option<MemberSurvey> {
        let view = self.find_members().await?;
        let members = view
            .leader
            .map_or_else(|| view.destinations(), |_| self.members());
        let patience = Duration::from_secs(PING_TIMEOUT_S);
        let replies = members.iter().map(async |member| {
            let highest = timeout(patience, self.highest_number(member)).await.ok()??;
            Some((member.member, highest))
        });
        let replies: Vec<_> = join_all(replies).await.into_iter().flatten().collect();
        let has_replied = |id| replies.iter().any(|reply| reply.0 == id);
        let numbers = view.members.iter().map(|one| one.id);
        let highest = numbers.chain(replies.iter().map(|reply| reply.1)).max()?;
        let living = view
            .members
            .iter()
            .filter(|one| !one.voter || has_replied(one.id));
        Some(MemberSurvey {
            living_count: living.count(),
            next_number: highest.saturating_add(1),
            members,
        })
    }

    async fn highest_number(&self, member: &Destination) -> Option<u64> {
        let entries = self.status(member).await.ok()?.entries;
        let reply = self
            .call_member(member, Method::HIGHEST_MEMBER, Bytes::new())
            .await;
        // A member of 0.3.1 has no record.
        Some(
            reply
                .ok()
                .and_then(|mut reply| reply.try_get_u64_le().ok())
                .unwrap_or(entries),
        )
    }

    /// Adds a learner with an address, and returns its number: the first free one from `lowest` on.
    ///
    /// # Errors
    ///
    /// [`MembersError`].
    pub async fn reserve_number(&self, lowest: u64, address: &str) -> Result<u64, MembersError> {
        for id in lowest..=u64::MAX {
            // This keeps the address of a learner that another machine has added a moment earlier.
            self.change(MembersChange::AddLearner(id, address.to_owned()))
                .await?;
            if retry(MembersError::Unknown, || self.stored_address(id)).await? == address {
                return Ok(id);
            }
        }
        Err(MembersError::Refused("no number is left".to_owned()))
    }

    async fn stored_address(&self, id: u64) -> Result<String, AttemptError<MembersError>> {
        let reply = self.call_leader(Method::STATUS, Bytes::new()).await;
        let members = reply.ok().and_then(Status::read).unwrap_or_default().members;
        let found = members.into_iter().find(|one| one.id == id);
        let unlisted = || AttemptError::NotNow(format!("the leader does not list member {id}"));
        found.map(|one| one.address).ok_or_else(unlisted)
    }
}
