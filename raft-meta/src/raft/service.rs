//! Serves the requests that a member receives over the network.

use std::sync::Arc;

use bytes::Bytes;
use filegrid_common::rpc::{Identity, ItemSender, Method, PeerRole, RpcError, Service};
use futures::future::BoxFuture;

use super::forwarding::Wrapped;
use super::member::Member;
use super::membership::{MembersChange, MembersError};
use super::proposer::ProposeError;
use super::status::MemberStatus;
use super::type_config::Commands;

/// Serves members, nodes and operators: Raft methods itself, all others through the application.
pub struct MemberService {
    member: Member,
    application: Arc<dyn Service>,
}

impl MemberService {
    /// Creates the service of a member. `application` serves the methods from [`Method::APPLICATION`] on.
    #[must_use]
    pub fn new(member: Member, application: Arc<dyn Service>) -> Self {
        Self { member, application }
    }

    /// Decodes commands and checks that the caller may propose them.
    ///
    /// Commands from a member are not checked again: that member has done it.
    fn authorized(&self, from: &Identity, body: &Bytes) -> Result<Commands, RpcError> {
        let commands = Commands(body.clone());
        let all = commands.split().filter(|all| !all.is_empty());
        let all = all.ok_or_else(|| RpcError::BadRequest("the request contains no commands".to_owned()))?;
        if from.role != PeerRole::Member {
            all.iter().try_for_each(|command| self.authorize(from, command))?;
        }
        Ok(commands)
    }

    /// Serves [`Method::FORWARD`]. A request passes at most one member.
    fn forward(&self, from: &Identity, body: Bytes) -> BoxFuture<'static, Result<Bytes, RpcError>> {
        let member = self.member.clone();
        let refusal = match (Wrapped::read(from, body), member.check_leader()) {
            (None, _) => RpcError::BadRequest("cannot decode the forwarded request".to_owned()),
            (Some(Wrapped { client, method, body }), Ok(())) => {
                return self.call(client.as_ref().unwrap_or(from), method, body);
            }
            (Some(mut request @ Wrapped { client: None, .. }), Err(Some(leader))) => {
                request.client = Some(from.clone());
                return Box::pin(async move { member.forward(&leader, &request).await });
            }
            (Some(_), Err(leader)) => RpcError::NotLeader(leader),
        };
        Box::pin(std::future::ready(Err(refusal)))
    }
}

/// Returns true if the role of a caller permits the method.
fn may(from: &Identity, method: Method) -> bool {
    match method {
        Method::STATUS | Method::READ_INDEX | Method::HIGHEST_MEMBER => true,
        // The application decides which commands a node may propose.
        Method::PROPOSE => matches!(from.role, PeerRole::Member | PeerRole::Node),
        Method::MEMBERS => matches!(from.role, PeerRole::Member | PeerRole::Operator),
        _ => from.role == PeerRole::Member,
    }
}

impl Service for MemberService {
    fn call(
        &self,
        from: &Identity,
        method: Method,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, RpcError>> {
        if method >= Method::APPLICATION {
            return self.application.call(from, method, body);
        }
        if method == Method::FORWARD {
            return self.forward(from, body);
        }
        let allowed = may(from, method);
        let authorized = match method {
            Method::PROPOSE => self.authorized(from, &body),
            _ => Ok(Commands(Bytes::new())),
        };
        let (member, from) = (self.member.clone(), from.clone());
        Box::pin(async move {
            if !allowed {
                return Err(RpcError::Forbidden(format!(
                    "the role of the caller does not permit method {}",
                    method.0
                )));
            }
            match method {
                Method::PROPOSE => propose(&member, authorized?).await,
                Method::STATUS => Ok(member.status().write()),
                Method::READ_INDEX => read_index(&member, &from).await,
                Method::MEMBERS => change(&member, body).await,
                Method::HIGHEST_MEMBER => Ok(Bytes::copy_from_slice(&member.highest_number().to_le_bytes())),
                Method::ANNOUNCE => member.note_announcement(&from, &body),
                Method::ELECT => member
                    .elect()
                    .await
                    .map(|()| Bytes::new())
                    .map_err(RpcError::Failed),
                raft => member.rpc().call(raft, body).await,
            }
        })
    }

    fn authorize(&self, from: &Identity, command: &[u8]) -> Result<(), RpcError> {
        self.application.authorize(from, command)
    }

    fn watch(
        &self,
        from: &Identity,
        method: Method,
        body: Bytes,
        to: ItemSender,
    ) -> BoxFuture<'static, Result<(), RpcError>> {
        if method >= Method::APPLICATION {
            return self.application.watch(from, method, body, to);
        }
        Box::pin(async move {
            Err(RpcError::BadRequest(format!(
                "method {} does not return a stream",
                method.0
            )))
        })
    }
}

async fn propose(member: &Member, commands: Commands) -> Result<Bytes, RpcError> {
    member.check_leader().map_err(RpcError::NotLeader)?;
    match member.propose_here(commands).await {
        Ok(batch) => Ok(batch.write()),
        Err(error @ ProposeError::TooLong(_)) => Err(RpcError::BadRequest(error.to_string())),
        Err(ProposeError::Unavailable(_)) => Err(RpcError::NotLeader(member.check_leader().err().flatten())),
        Err(ProposeError::Unknown(why)) => Err(RpcError::Unknown(why)),
    }
}

async fn read_index(member: &Member, from: &Identity) -> Result<Bytes, RpcError> {
    let is_caller = |one: &MemberStatus| Identity::member(one.id) == *from;
    match member.read_index().await {
        // It may have the longer log of an earlier cluster, and would take its old rows for current.
        Ok(_) if from.role == PeerRole::Member && !member.status().members.iter().any(is_caller) => {
            Err(RpcError::NotNow(format!("{from} is no member of this cluster")))
        }
        Ok(entries) => Ok(Bytes::copy_from_slice(&entries.to_le_bytes())),
        Err((_, Some(leader))) => Err(RpcError::NotLeader(Some(leader))),
        Err((why, None)) => Err(RpcError::NotNow(why)),
    }
}

async fn change(member: &Member, body: Bytes) -> Result<Bytes, RpcError> {
    let unreadable = || RpcError::BadRequest("cannot decode the change of members".to_owned());
    let change = MembersChange::read(body).ok_or_else(unreadable)?;
    member.check_leader().map_err(RpcError::NotLeader)?;
    match member.change_here(change).await {
        Ok(()) => Ok(Bytes::new()),
        Err(MembersError::Refused(why)) => Err(RpcError::BadRequest(why)),
        Err(MembersError::NotNow(why)) => Err(RpcError::NotNow(why)),
        Err(MembersError::Unknown(why)) => Err(RpcError::Unknown(why)),
    }
}
