//! Client for operator requests to the metadata cluster, with retries.

use std::time::Duration;

use filegrid_common::authority_directory::OPERATOR;
use filegrid_common::registry::{Outcome, RegistryCommand, RegistryError};
use filegrid_common::rpc::{CallError, Dialer, Identity, Method, RpcError};
use filegrid_meta::cluster_state::Reply;
use filegrid_meta::operator_api::{PRODUCERS, Producers, REGISTER};
use filegrid_meta::raft::{Client, KnownMembers, Status};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::settings::Settings;

/// Maximum time for a request and its retries, in seconds. Covers several elections.
pub(crate) const TIMEOUT_S: u64 = 15;
/// Pause between retries, in milliseconds.
pub(crate) const RETRY_PAUSE_MS: u64 = 200;

/// Client that sends an operator's requests to the members.
pub struct OperatorClient {
    pub(crate) client: Client,
    /// The configuration, with the present members if one has named them.
    pub(crate) settings: Settings,
    /// Status of the member that has replied first.
    pub(crate) first_status: Option<Status>,
}

impl OperatorClient {
    /// Creates a client for the members that are configured, or that an earlier command has found.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        let identity = Identity::operator(OPERATOR);
        let dialer = Dialer::new(&settings.cluster, identity, settings.security.clone());
        let known = match settings.member_list.clone() {
            Some(path) => KnownMembers::remembered(settings.members.clone(), &settings.cluster, path),
            None => settings.members.clone().into(),
        };
        Self {
            client: Client::new(dialer, known),
            settings,
            first_status: None,
        }
    }

    /// Creates a client, and asks for the present members.
    pub async fn connect(settings: Settings) -> Self {
        let Self {
            client, mut settings, ..
        } = Self::new(settings);
        let first_status = client.find_members().await;
        let mut members = client.members();
        // Without a leader, nobody has confirmed the remembered members.
        if first_status.as_ref().is_none_or(|status| status.leader.is_none()) {
            settings.members.retain(|one| !members.contains(one));
            members.append(&mut settings.members);
        }
        members.sort_by_key(|one| Some(one.member) != first_status.as_ref().map(|status| status.id));
        settings.members = members;
        Self {
            client,
            settings,
            first_status,
        }
    }

    /// Sends a request to any member that can reply. May send it twice, so the request must be idempotent.
    pub(crate) async fn request<T: DeserializeOwned>(
        &self,
        method: Method,
        body: Vec<u8>,
    ) -> Result<T, String> {
        let answer = self.retry(method, body).await?;
        serde_json::from_slice(&answer).map_err(|error| unreadable(&error))
    }

    /// Returns the shipping status of all logs.
    pub(crate) async fn producers(&self) -> Result<Producers, String> {
        self.request(PRODUCERS, b"null".to_vec()).await
    }

    /// Proposes a change of the registry. Does not repeat it after an attempt with an unknown outcome.
    ///
    /// The inner error is a refusal of the registry.
    pub(crate) async fn propose(
        &self,
        command: &RegistryCommand,
    ) -> Result<Result<Outcome, RegistryError>, String> {
        self.check_level(command).await?;
        let body = serde_json::to_vec(command).map_err(|error| error.to_string())?;
        let answer = self.retry(REGISTER, body).await?;
        match Reply::decode(&answer).map_err(|error| unreadable(&error))? {
            Reply::Registry(done) => Ok(done.map(|done| done.outcome)),
            other => Err(format!("unexpected reply of a member: {other:?}")),
        }
    }

    /// Sends a request to one member after the other until one replies.
    ///
    /// A change of the registry is sent again only if the earlier attempts certainly had no effect.
    pub(crate) async fn retry(&self, method: Method, body: Vec<u8>) -> Result<Vec<u8>, String> {
        // True if an attempt without a reply may have been carried out.
        let mut may_be_done = false;
        let pause = Duration::from_millis(RETRY_PAUSE_MS);
        let deadline = Instant::now() + Duration::from_secs(TIMEOUT_S);
        loop {
            let why = match tokio::time::timeout_at(deadline, self.call(method, &body)).await {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(CallError::Refused(RpcError::BadRequest(why) | RpcError::Forbidden(why)))) => {
                    return Err(why);
                }
                Ok(Err(error)) => {
                    let undone = matches!(
                        error,
                        CallError::Unreachable(_)
                            | CallError::Refused(RpcError::NotNow(_) | RpcError::NotLeader(_))
                    );
                    may_be_done |= !undone;
                    error.to_string()
                }
                Err(_) => {
                    may_be_done = true;
                    "no member replies".to_owned()
                }
            };
            // An attempt at the deadline would hide this cause behind a timeout.
            let is_late = Instant::now() + 2 * pause >= deadline;
            if is_late || (may_be_done && method == REGISTER) {
                return Err(if may_be_done {
                    format!("{why}; the outcome is unknown, check the state before a retry")
                } else {
                    format!("{why}; nothing was changed, try again")
                });
            }
            self.client.use_next_member();
            tokio::time::sleep(pause).await;
        }
    }

    /// Sends a request to a member, or to the leader that it names. The configuration may lack that one.
    async fn call(&self, method: Method, body: &[u8]) -> Result<Vec<u8>, CallError> {
        let reply = match self.client.call(method, body.to_vec().into()).await {
            Err(CallError::Refused(RpcError::NotLeader(Some(_)))) => {
                self.client.call_leader(method, body.to_vec().into()).await
            }
            reply => reply,
        };
        reply.map(Vec::from)
    }
}

pub(crate) fn unreadable(error: &dyn std::fmt::Display) -> String {
    format!("cannot read the reply of a member: {error}")
}

/// Waits for the reply of one member, at most for `timeout_s`.
pub(crate) async fn reply_within<T>(
    timeout_s: u64,
    call: impl Future<Output = Result<T, CallError>>,
) -> Result<T, String> {
    let reply = tokio::time::timeout(Duration::from_secs(timeout_s), call).await;
    reply
        .map_err(|_| "no reply in time")?
        .map_err(|error| error.to_string())
}
