//! Client of the metadata cluster for nodes and operators.

use std::time::Duration;

use bytes::Bytes;
use filegrid_common::rpc::{CallError, Destination, Dialer, ItemStream, Method, RpcError, Transport};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::membership::{MembersChange, MembersError};
use super::proposer::{Batch, ProposalResult, ProposeError};
use super::retry::{AttemptError, retry};
use super::status::Status;
use super::type_config::Commands;
use crate::limits::{COMMAND_MAX_BYTES, MEMBERS_CHANGE_TIMEOUT_S, REPLY_TIMEOUT_S};

const ANSWER_MAX: Duration = Duration::from_secs(REPLY_TIMEOUT_S);
/// Timeout for changes of members: a new member has to catch up first.
const CHANGE_MAX: Duration = Duration::from_secs(MEMBERS_CHANGE_TIMEOUT_S);

/// Interval at which [`Client::learn_members`] requests the list of members.
const LEARN_INTERVAL: Duration = Duration::from_secs(2);

/// Sends requests to any reachable member, or to the leader if needed.
pub struct Client<C = Dialer> {
    carrier: C,
    known: Mutex<Known>,
}

struct Known {
    /// The configured members, then those that the cluster has named.
    members: Vec<Destination>,
    configured_count: usize,
    /// Counter that selects the member for the next request.
    next: usize,
    leader: Option<Destination>,
}

impl Client {
    /// Opens a stream from the member that [`Self::call`] uses, and returns it with that member.
    ///
    /// # Errors
    ///
    /// As for [`Self::call`]. The next request goes to another member.
    pub async fn watch(&self, method: Method, body: Bytes) -> Result<(ItemStream, Destination), CallError> {
        let member = self.any()?;
        match self.carrier.watch(&member, method, body).await {
            Ok(watch) => Ok((watch, member)),
            Err(error) => {
                self.avoid_member(&member);
                Err(error)
            }
        }
    }
}

impl<C: Transport> Client<C> {
    /// Creates a client for a list of members. It stays with the first one that replies.
    #[must_use]
    pub fn new(carrier: C, members: Vec<Destination>) -> Self {
        Self {
            carrier,
            known: Mutex::new(Known {
                configured_count: members.len(),
                members,
                next: 0,
                leader: None,
            }),
        }
    }

    /// Keeps learning the members that are not configured, so that those may fail. Never returns.
    pub async fn learn_members(&self) {
        loop {
            tokio::time::sleep(LEARN_INTERVAL).await;
            let Ok(member) = self.any() else { continue };
            if let Ok(Ok(status)) = timeout(ANSWER_MAX, self.status(&member)).await {
                let mut known = self.known.lock();
                let (count, mut others) = (known.configured_count, status.destinations());
                let before = known.members.split_off(count);
                others.retain(|other| known.members.iter().all(|one| one.member != other.member));
                let has_changed = others != before;
                known.members.extend(others);
                if has_changed {
                    known.next = known.members.iter().position(|one| *one == member).unwrap_or(0);
                }
            }
        }
    }

    /// Returns the leader that has replied last, unless it has failed since.
    #[must_use]
    pub fn leader(&self) -> Option<Destination> {
        self.known.lock().leader.clone()
    }

    /// Returns the member for requests that any member can serve.
    fn any(&self) -> Result<Destination, CallError> {
        let known = self.known.lock();
        let member = known.members.get(known.next % known.members.len().max(1));
        member.cloned().ok_or_else(|| {
            CallError::Unreachable("no member of the metadata cluster is configured".to_owned())
        })
    }

    /// Makes further requests avoid a member whose stream ended or that is unreachable.
    pub fn avoid_member(&self, member: &Destination) {
        let mut known = self.known.lock();
        known.leader.take_if(|leader| leader == member);
        if known.members.get(known.next % known.members.len().max(1)) == Some(member) {
            known.next += 1;
        }
    }

    /// Makes [`Self::call`] use the next member, for example if the current one cannot serve the request.
    pub fn use_next_member(&self) {
        let mut known = self.known.lock();
        known.next = known.next.wrapping_add(1);
    }

    /// Sends a request to any member, and tries the next one if a member is unreachable.
    ///
    /// Does not retry if the request may have been executed.
    ///
    /// # Errors
    ///
    /// The error of the last attempt.
    pub async fn call(&self, method: Method, body: Bytes) -> Result<Bytes, CallError> {
        let attempts = self.known.lock().members.len().max(1);
        let mut last = CallError::Unreachable("no member of the metadata cluster is configured".to_owned());
        for _ in 0..attempts {
            let member = self.any()?;
            match self
                .call_with_timeout(&member, method, body.clone(), ANSWER_MAX)
                .await
            {
                Err(error @ CallError::Unreachable(_)) => {
                    self.avoid_member(&member);
                    last = error;
                }
                other => return other,
            }
        }
        Err(last)
    }

    /// Sends a request to one member, with a timeout.
    ///
    /// A member that hangs still acknowledges data on the TCP level, so the connection seems healthy. After a
    /// timeout the next request goes to another member.
    async fn call_with_timeout(
        &self,
        member: &Destination,
        method: Method,
        body: Bytes,
        answer_max: Duration,
    ) -> Result<Bytes, CallError> {
        let answer = timeout(answer_max, self.carrier.call(member, method, body)).await;
        answer.unwrap_or_else(|_| {
            self.avoid_member(member);
            Err(CallError::Lost(format!(
                "member {} does not reply",
                member.member
            )))
        })
    }

    /// Sends a request to the leader. Retries during an election, for a few seconds.
    ///
    /// # Errors
    ///
    /// [`CallError::Unreachable`] if no leader was found in time, so that nothing was executed. Otherwise the
    /// error of the leader, or an unknown outcome.
    pub async fn call_leader(&self, method: Method, body: Bytes) -> Result<Bytes, CallError> {
        self.call_leader_with_timeout(method, body, ANSWER_MAX).await
    }

    /// Like [`Self::call_leader`], with a given timeout for the reply.
    ///
    /// # Errors
    ///
    /// As for [`Self::call_leader`].
    pub async fn call_leader_with_timeout(
        &self,
        method: Method,
        body: Bytes,
        answer_max: Duration,
    ) -> Result<Bytes, CallError> {
        retry(CallError::Unreachable, || {
            self.try_leader(method, body.clone(), answer_max)
        })
        .await
    }

    /// Sends a request to the last known leader, or to any member if none is known.
    async fn try_leader(
        &self,
        method: Method,
        body: Bytes,
        answer_max: Duration,
    ) -> Result<Bytes, AttemptError<CallError>> {
        let leader = self.known.lock().leader.clone();
        let member = leader.map_or_else(|| self.any(), Ok);
        let member = member.map_err(AttemptError::Final)?;
        let why = match self.call_with_timeout(&member, method, body, answer_max).await {
            Ok(answer) => {
                self.known.lock().leader = Some(member);
                return Ok(answer);
            }
            Err(CallError::Refused(RpcError::NotLeader(Some(leader)))) => {
                let why = format!("member {} should lead but does not", leader.member);
                self.known.lock().leader = Some(leader);
                return Err(AttemptError::NotNow(why));
            }
            Err(CallError::Refused(RpcError::NotLeader(None))) => "no member leads".to_owned(),
            Err(CallError::Unreachable(why) | CallError::Refused(RpcError::NotNow(why))) => why,
            Err(error) => return Err(AttemptError::Final(error)),
        };
        self.avoid_member(&member);
        Err(AttemptError::NotNow(why))
    }

    /// Proposes a command and waits until the leader has applied it.
    ///
    /// # Errors
    ///
    /// [`ProposeError`] tells whether the command may have been applied.
    pub async fn propose(&self, command: &[u8]) -> Result<ProposalResult, ProposeError> {
        self.propose_with_timeout(command, ANSWER_MAX).await
    }

    /// Like [`Self::propose`], with a given timeout for the reply.
    ///
    /// # Errors
    ///
    /// As for [`Self::propose`].
    pub async fn propose_with_timeout(
        &self,
        command: &[u8],
        answer_max: Duration,
    ) -> Result<ProposalResult, ProposeError> {
        if command.len() > COMMAND_MAX_BYTES {
            return Err(ProposeError::TooLong(command.len()));
        }
        let unknown = |why: &str| ProposeError::Unknown(why.to_owned());
        let call = self.call_leader_with_timeout(Method::PROPOSE, Commands::one(command).0, answer_max);
        match call.await {
            Ok(answer) => {
                let batch = Batch::read(answer).ok_or_else(|| unknown("cannot decode the reply"))?;
                batch.into_result().ok_or_else(|| unknown("the reply is empty"))
            }
            Err(CallError::Unreachable(why)) => Err(ProposeError::Unavailable(why)),
            Err(error) => Err(unknown(&error.to_string())),
        }
    }

    /// Sends a request to one member only.
    ///
    /// # Errors
    ///
    /// If the member is unreachable or refuses the request.
    pub async fn call_member(
        &self,
        member: &Destination,
        method: Method,
        body: Bytes,
    ) -> Result<Bytes, CallError> {
        self.carrier.call(member, method, body).await
    }

    /// Returns the status of a member.
    ///
    /// # Errors
    ///
    /// If the member is unreachable.
    pub async fn status(&self, member: &Destination) -> Result<Status, CallError> {
        let answer = self.carrier.call(member, Method::STATUS, Bytes::new()).await?;
        Status::read(answer).ok_or_else(|| CallError::Lost("cannot decode the status".to_owned()))
    }

    /// Has the leader apply a change of the members.
    ///
    /// # Errors
    ///
    /// [`MembersError`].
    pub async fn change(&self, change: MembersChange) -> Result<(), MembersError> {
        let answer = self
            .call_leader_with_timeout(Method::MEMBERS, change.write(), CHANGE_MAX)
            .await;
        answer.map(drop).map_err(MembersError::from)
    }
}

#[cfg(test)]
mod tests {
    use futures::future::BoxFuture;

    use super::*;

    /// Members, the first of which never replies.
    struct Mute;

    impl Transport for Mute {
        fn call(
            &self,
            to: &Destination,
            method: Method,
            _: Bytes,
        ) -> BoxFuture<'static, Result<Bytes, CallError>> {
            if to.member == 1 {
                return Box::pin(std::future::pending());
            }
            let leads = method != Method::PROPOSE || to.member == 2;
            let elsewhere = RpcError::NotLeader(None);
            Box::pin(async move {
                if leads {
                    Ok(Bytes::new())
                } else {
                    Err(elsewhere.into())
                }
            })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_that_stands_still_is_left() {
        let to = |member| Destination {
            member,
            address: member.to_string(),
        };
        let client = Client::new(Mute, (1..=3).map(to).collect());
        client.known.lock().leader = Some(to(1));
        let lost = client.propose(b"x").await;
        assert!(
            matches!(lost, Err(ProposeError::Unknown(_))),
            "the command may have been applied: {lost:?}"
        );
        let answered = client.call_leader(Method::PROPOSE, Bytes::new()).await;
        assert_eq!(answered, Ok(Bytes::new()));
        let client = Client::new(Mute, (1..=3).map(to).collect());
        let lost = client.call(Method::APPLICATION, Bytes::new()).await;
        assert!(matches!(lost, Err(CallError::Lost(_))), "{lost:?}");
        assert_eq!(
            client.call(Method::APPLICATION, Bytes::new()).await,
            Ok(Bytes::new())
        );
    }
}
