//! Client of the metadata cluster for nodes and operators.
//!
//! A silent member is abandoned, since its system may still acknowledge packets: after 4 seconds if it replies to no
//! ping and there are others, otherwise after 12. The last request may have been executed, so only messages with a
//! sequence are repeated.
//!
//! Another member forwards requests to a silent leader, so a node works as long as it reaches one member of the
//! majority.

use std::time::Duration;

use bytes::Bytes;
use filegrid_common::rpc::{CallError, Destination, Dialer, ItemStream, Method, RpcError, Transport};
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, timeout};

use super::forwarding::{self, Wrapped};
use super::known_members::{KnownMembers, Route};
use super::membership::{MembersChange, MembersError};
use super::proposer::{Batch, ProposalResult, ProposeError};
use super::retry::{AttemptError, retry};
use super::status::Status;
use super::type_config::Commands;
use crate::limits::{
    COMMAND_MAX_BYTES, MEMBERS_CHANGE_TIMEOUT_S, OTHER_ADDRESS_TIMEOUT, PING_AFTER_S, PING_TIMEOUT_S,
    REPLY_TIMEOUT_S,
};

const ANSWER_MAX: Duration = Duration::from_secs(REPLY_TIMEOUT_S);
/// Timeout for changes of members: a new member has to catch up first.
const CHANGE_MAX: Duration = Duration::from_secs(MEMBERS_CHANGE_TIMEOUT_S);
const PING_MAX: Duration = Duration::from_secs(PING_TIMEOUT_S);

/// Interval at which [`Client::learn_members`] requests the list of members.
const LEARN_INTERVAL: Duration = Duration::from_secs(2);

/// Sends requests to any reachable member, or to the leader if needed.
pub struct Client<C = Dialer> {
    carrier: C,
    known: KnownMembers,
}

fn no_member() -> CallError {
    CallError::Unreachable("no member of the metadata cluster is configured".to_owned())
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
                self.known.note_silence(&member);
                Err(error)
            }
        }
    }
}

impl<C: Transport> Client<C> {
    /// Creates a client for a list of members. It stays with the first one that replies.
    #[must_use]
    pub fn new(carrier: C, members: impl Into<KnownMembers>) -> Self {
        let known = members.into();
        Self { carrier, known }
    }

    /// Returns the transport, for requests to one particular member.
    pub(crate) fn transport(&self) -> &C {
        &self.carrier
    }

    /// Returns the members as the cluster has last named them, or else the configured ones.
    pub fn members(&self) -> Vec<Destination> {
        self.known.present()
    }

    /// Asks all known members at once, learns the present ones, and prefers the first that replies.
    ///
    /// Returns the first status that names a leader, or else any status.
    pub async fn find_members(&self) -> Option<Status> {
        let all = self.known.all();
        let ask = |member: Destination| async move {
            let status = self.ping(&member).await;
            (member, status)
        };
        let (mut replies, mut any) = (all.into_iter().map(ask).collect::<FuturesUnordered<_>>(), None);
        let (member, status) = loop {
            match replies.next().await {
                Some((member, Some(status))) if status.leader.is_some() => break (member, status),
                Some((_, status)) => any = any.or(status.filter(|status| !status.members.is_empty())),
                None => return any,
            }
        };
        self.known.learn(&member, &status);
        let proven = async { while !self.known.unproven().is_empty() && replies.next().await.is_some() {} };
        let _ = timeout(OTHER_ADDRESS_TIMEOUT, proven).await;
        for silent in self.known.unproven() {
            self.known.note_silence(&silent);
        }
        self.known.learn(&member, &status);
        self.known.prefer(&member);
        self.known.store().await;
        Some(status)
    }

    /// Keeps learning the present members, and the return of silent ones. Never returns.
    pub async fn learn_members(&self) {
        loop {
            sleep(LEARN_INTERVAL).await;
            let (doubtful, Ok(member)) = (self.known.doubtful(), self.any()) else {
                continue;
            };
            let learn = async {
                if let Some(status) = self.ping(&member).await {
                    self.known.learn(&member, &status);
                    self.known.store().await;
                }
            };
            tokio::join!(biased; learn, join_all(doubtful.iter().map(|member| self.ping(member))));
        }
    }

    /// Returns the status of a member, and notes if it has replied.
    async fn ping(&self, member: &Destination) -> Option<Status> {
        let begun = Instant::now();
        let status = timeout(PING_MAX, self.status(member)).await;
        let status = status.ok().and_then(Result::ok);
        if status.is_some() {
            self.known.note_reply(member);
        } else if !self.known.has_replied_since(member, begun) {
            self.known.note_silence(member);
        }
        status
    }

    /// Waits until a member replies to nothing, while there are others to turn to.
    ///
    /// On a slow link the ping waits behind other requests, whose replies then count.
    async fn wait_for_silence(&self, member: &Destination) {
        loop {
            let begun = Instant::now();
            sleep(Duration::from_secs(PING_AFTER_S)).await;
            let has_replied = || self.known.count() < 2 || self.known.has_replied_since(member, begun);
            if !has_replied() && self.ping(member).await.is_none() && !has_replied() {
                return;
            }
        }
    }

    /// Returns the member for requests that any member can serve.
    fn any(&self) -> Result<Destination, CallError> {
        self.known.any().ok_or_else(no_member)
    }

    /// Makes further requests avoid a member whose stream ended.
    pub fn avoid_member(&self, member: &Destination) {
        self.known.avoid(member);
    }

    /// Makes [`Self::call`] use the next member, for example if the current one cannot serve the request.
    pub fn use_next_member(&self) {
        self.known.any().inspect(|member| self.known.avoid(member));
    }

    /// Sends a request to any member, and tries the next one if a member is unreachable.
    ///
    /// Does not retry if the request may have been executed.
    ///
    /// # Errors
    ///
    /// The error of the last attempt.
    pub async fn call(&self, method: Method, body: Bytes) -> Result<Bytes, CallError> {
        let mut last = no_member();
        for _ in 0..self.known.count() {
            let member = self.any()?;
            match self
                .call_with_timeout(&member, method, body.clone(), ANSWER_MAX)
                .await
            {
                Err(error @ CallError::Unreachable(_)) => last = error,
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
        let answer = tokio::select! {
            biased;
            answer = timeout(answer_max, self.carrier.call(member, method, body)) => answer.ok(),
            () = self.wait_for_silence(member) => None,
        };
        let silent = || CallError::Lost(format!("member {} does not reply", member.member));
        let answer = answer.unwrap_or_else(|| Err(silent()));
        match answer {
            Ok(_) | Err(CallError::Refused(_)) => self.known.note_reply(member),
            Err(CallError::Unreachable(_) | CallError::Lost(_)) => self.known.note_silence(member),
        }
        answer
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
        let route = self.known.route_to_leader();
        let (member, method, body) = match route.ok_or_else(|| AttemptError::Final(no_member()))? {
            Route::Direct(member) => (member, method, body),
            Route::Through(member) => {
                let client = None;
                (member, Method::FORWARD, Wrapped { client, method, body }.write())
            }
        };
        let why = match self.call_with_timeout(&member, method, body, answer_max).await {
            Ok(answer) => {
                if method != Method::FORWARD {
                    self.known.set_leader(member);
                }
                return Ok(answer);
            }
            Err(CallError::Refused(RpcError::NotLeader(Some(leader)))) => {
                let why = format!("member {} should lead but does not", leader.member);
                self.known.set_leader(leader);
                return Err(AttemptError::NotNow(why));
            }
            Err(CallError::Refused(refusal)) if forwarding::is_unknown(&refusal) => {
                self.known.retry_leader();
                return Err(AttemptError::NotNow("the leader does not reply".to_owned()));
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
    /// A removal with an unknown outcome is repeated once, since the next leader either makes it or finds it done.
    ///
    /// # Errors
    ///
    /// [`MembersError`].
    pub async fn change(&self, change: MembersChange) -> Result<(), MembersError> {
        let outcome = self.request_change(&change).await;
        let (MembersChange::Remove(id), Err(MembersError::Unknown(_))) = (&change, &outcome) else {
            return outcome;
        };
        match self.request_change(&change).await {
            Err(error) if error != MembersError::already_absent(*id) => outcome,
            _ => Ok(()),
        }
    }

    async fn request_change(&self, change: &MembersChange) -> Result<(), MembersError> {
        let answer = self
            .call_leader_with_timeout(Method::MEMBERS, change.write(), CHANGE_MAX)
            .await;
        answer.map(drop).map_err(MembersError::from)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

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

    /// Members of 0.2.0, the first of which leads and is unreachable once.
    struct Old(AtomicBool);

    impl Transport for Old {
        fn call(
            &self,
            to: &Destination,
            method: Method,
            _: Bytes,
        ) -> BoxFuture<'static, Result<Bytes, CallError>> {
            let reply = match (to.member, method) {
                (1, _) if !self.0.swap(true, Ordering::Relaxed) => Err(CallError::Unreachable(String::new())),
                (1, _) => Ok(Bytes::new()),
                (2, Method::FORWARD) => Err(RpcError::BadRequest("unknown method 19".to_owned()).into()),
                (_, Method::FORWARD) => Err(RpcError::Forbidden(
                    "the role of the caller does not permit method 19".to_owned(),
                )
                .into()),
                _ => Err(RpcError::NotLeader(Some(destination(1))).into()),
            };
            Box::pin(std::future::ready(reply))
        }
    }

    fn destination(member: u64) -> Destination {
        let address = member.to_string();
        Destination { member, address }
    }

    #[tokio::test(start_paused = true)]
    async fn members_that_cannot_forward_cause_no_error() {
        for other in [2, 3] {
            let client = Client::new(Old(false.into()), vec![destination(1), destination(other)]);
            assert_eq!(
                client.call_leader(Method::PROPOSE, Bytes::new()).await,
                Ok(Bytes::new())
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_that_stands_still_is_left() {
        let client = Client::new(Mute, (1..=3).map(destination).collect::<Vec<_>>());
        client.known.set_leader(destination(1));
        let lost = client.propose(b"x").await;
        assert!(
            matches!(lost, Err(ProposeError::Unknown(_))),
            "the command may have been applied: {lost:?}"
        );
        let answered = client.call_leader(Method::PROPOSE, Bytes::new()).await;
        assert_eq!(answered, Ok(Bytes::new()));
        let client = Client::new(Mute, (1..=3).map(destination).collect::<Vec<_>>());
        let lost = client.call(Method::APPLICATION, Bytes::new()).await;
        assert!(matches!(lost, Err(CallError::Lost(_))), "{lost:?}");
        assert_eq!(
            client.call(Method::APPLICATION, Bytes::new()).await,
            Ok(Bytes::new())
        );
    }
}
