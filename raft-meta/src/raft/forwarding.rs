//! Passes a request on to the leader, for a client that reaches only other members.
//!
//! # Layout
//!
//! 0 from a client, or 1 and the identity of the client from a member; then the method (2, little endian) and the body.
//! So the leader checks the rights of the client, and not those of the member.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use filegrid_common::rpc::{CallError, Destination, Identity, Method, PeerRole, RpcError};

use super::member::Member;

/// Body of [`Method::FORWARD`].
pub(super) struct Wrapped {
    /// `None` until the request has passed a member.
    pub client: Option<Identity>,
    pub method: Method,
    pub body: Bytes,
}

impl Wrapped {
    pub(super) fn write(&self) -> Bytes {
        let mut to = BytesMut::new();
        to.put_u8(self.client.is_some().into());
        self.client.iter().for_each(|client| client.write(&mut to));
        to.put_u16_le(self.method.0);
        to.put_slice(&self.body);
        to.freeze()
    }

    /// Decodes a request. Only a member may name another client.
    pub(super) fn read(from: &Identity, mut body: Bytes) -> Option<Self> {
        let client = match body.try_get_u8().ok()? {
            0 => None,
            1 if from.role == PeerRole::Member => Some(Identity::read(&mut body)?),
            _ => return None,
        };
        let method = Method(body.try_get_u16_le().ok()?);
        (method != Method::FORWARD).then_some(Self { client, method, body })
    }
}

/// Returns true for the refusal of a member before 0.3.0, which does not know [`Method::FORWARD`].
pub(super) fn is_unknown(refusal: &RpcError) -> bool {
    let text = format!("method {}", Method::FORWARD.0);
    matches!(refusal, RpcError::Forbidden(why) | RpcError::BadRequest(why) if why.ends_with(&text))
}

impl Member {
    /// Sends the request of a client to the leader, and returns its reply.
    pub(super) async fn forward(&self, leader: &Destination, request: &Wrapped) -> Result<Bytes, RpcError> {
        // A leader that has lost its machine never replies.
        let mut server = self.inner.raft.server_metrics();
        let replaced = server.wait_for(|server| server.current_leader != Some(leader.member));
        let reply = tokio::select! {
            biased;
            reply = self.inner.carrier.call(leader, Method::FORWARD, request.write()) => reply,
            _ = replaced => Err(CallError::Lost("the leader has changed".to_owned())),
        };
        reply.map_err(|error| match error {
            CallError::Unreachable(why) => RpcError::NotNow(why),
            CallError::Lost(why) => RpcError::Unknown(why),
            CallError::Refused(refusal) => refusal,
        })
    }
}
