//! Connection from the source of a move to the relay port of its destination.

use std::net::Ipv4Addr;
use std::rc::Weak;
use std::sync::atomic::Ordering;

use filegrid_base::access_log::RequestId;
use filegrid_base::error::Error;
use filegrid_base::rate_limit::RateLimit;
use filegrid_base::{clock, uring};
use filegrid_cluster::relay::{NodeConnection, NodeConnectionPool};
use filegrid_common::registry::{Association, AssociationMove, MoveCommand, MovePhase};
use filegrid_net::relay_frames::{FrameKind, consume_frame, next_frame, payload, send_frames};
use filegrid_net::{Connection, Phase, RelayHeader, RelayPayload, StreamReader, StreamWriter};
use filegrid_store::limits::MOVE_MESSAGE_MAX_BYTES;
use filegrid_store::{MoveLink, Residence, ResidenceState, StoreError, failure_reply};
use filegrid_tree::AssociationId;

use crate::background::Background;

/// The source's end of the connection.
pub(super) struct Destination {
    connection: NodeConnection,
    /// `None` while clients wait.
    pub rate: Option<RateLimit>,
}

impl Destination {
    pub(super) async fn connect(
        links: &NodeConnectionPool,
        association: AssociationId,
        moving: &AssociationMove,
        bytes_per_s: u64,
    ) -> Result<Self, Error> {
        let mut connection = links.connect(moving.to).await.map_err(|_| no_destination())?;
        let header = RelayHeader {
            peer: (Ipv4Addr::UNSPECIFIED, 0).into(),
            request_id: RequestId::default(),
            what: RelayPayload::Move {
                association,
                version: moving.version,
            },
        };
        connection
            .outbound
            .held()
            .extend(header.write().unwrap_or_default());
        // A request may erase many rows, or verify a large file. A failover or a lost machine ends the connection.
        connection.receiving.enter(Phase::Busy);
        Ok(Self {
            connection,
            rate: Some(RateLimit::new(bytes_per_s, clock::monotonic())),
        })
    }
}

impl MoveLink for Destination {
    async fn call(&mut self, request: &[u8]) -> Result<Vec<u8>, StoreError> {
        let now = clock::monotonic();
        let due = self
            .rate
            .as_ref()
            .map_or(now, |rate| rate.reserve(request.len() as u64, now));
        if due > now {
            uring::sleep(due - now).await;
        }
        send(&mut self.connection.outbound, request)
            .await
            .map_err(|_| no_destination())?;
        receive(&mut self.connection.inbound)
            .await
            .ok_or_else(no_destination)
    }
}

fn no_destination() -> StoreError {
    StoreError::Unavailable("the destination does not respond".to_owned())
}

/// Returns the residence of a copy that begins at this state of the registry.
pub(super) fn residence_of(association: &Association) -> Residence {
    Residence {
        state: ResidenceState::Arriving,
        generation: association.home.map_or(0, |home| home.generation),
        created_at: association.created_at,
        attempt: association.moving.as_ref().map_or(0, |moving| moving.version),
        latest_version: 0,
    }
}

/// Executes the requests of a source, if the registry has this version of its move.
pub(super) async fn serve(
    shard: Weak<Background>,
    key: AssociationId,
    version: u64,
    mut connection: Connection,
) {
    let Some(shard) = shard.upgrade() else { return };
    connection.watch.enter(Phase::Busy);
    let expected = (shard.context.cluster.node(), version, MovePhase::Copying);
    let is_expected = |moving: &AssociationMove| (moving.to, moving.version, moving.phase) == expected;
    let association = shard.change_move(key, MoveCommand::Confirm).await.ok().flatten();
    let Some(association) = association.filter(|row| row.moving.as_ref().is_some_and(is_expected)) else {
        return;
    };
    while let Some(request) = receive(&mut connection.inbound).await {
        let reply = shard
            .store
            .receive_move(key, residence_of(&association), request)
            .await;
        let reply = reply.unwrap_or_else(|error| match error {
            StoreError::Moving => failure_reply("it is busy with an earlier copy".to_owned()),
            other => failure_reply(other.to_string()),
        });
        if send(&mut connection.outbound, &reply).await.is_err() || shard.context.stop.load(Ordering::Acquire)
        {
            return;
        }
    }
}

async fn send(outbound: &mut StreamWriter, message: &[u8]) -> Result<(), Error> {
    send_frames(outbound, FrameKind::Data, message).await?;
    send_frames(outbound, FrameKind::End, b"").await
}

async fn receive(inbound: &mut StreamReader) -> Option<Vec<u8>> {
    let mut message = Vec::new();
    while message.len() <= MOVE_MESSAGE_MAX_BYTES {
        let (kind, length) = next_frame(inbound).await.ok()??;
        message.extend_from_slice(payload(inbound, length));
        consume_frame(inbound, length);
        if kind == FrameKind::End {
            return Some(message);
        }
    }
    None
}
