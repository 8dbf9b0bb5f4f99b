//! Sends openraft's messages to other members over a [`Transport`].
//!
//! openraft sends one append at a time to a member, and heartbeats independently of appends and snapshots. It cancels
//! no request, so this module sets the timeouts. Pre-vote and leadership transfer have no message here.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use filegrid_common::chunk::Chunk;
use filegrid_common::rpc::{CallError, Destination, Method, RpcError, Transport};
use openraft::errors::{
    ErrorSource as _, NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::impls::BoxedErrorSource;
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::{OptionalSend, StorageError};
use tokio::sync::watch;
use tokio::time::timeout;

use super::codec;
use super::snapshot::SnapshotData;
use super::type_config::{Mark, MemberAddress, Snapshot, Types, Vote};
use crate::blocking::spawn_blocking;
use crate::limits::{SNAPSHOT_CHUNK_MAX_BYTES, SNAPSHOT_STEP_TIMEOUT_S};
use crate::state_machine::{MachineError, MachineSnapshot};

type Failed = RPCError<Types>;

/// Creates a [`MemberClient`] for each member.
#[derive(Clone)]
pub(super) struct Network {
    pub(super) carrier: Arc<dyn Transport>,
    /// Set when another member replies that the cluster has removed this one.
    pub(super) removed: watch::Sender<bool>,
    /// Number of entries that log compaction has asked to purge. Closed once this member has stopped.
    pub(super) purging: watch::Receiver<u64>,
    /// Timeout of an append without entries. The next heartbeat waits for the previous one.
    pub(super) heartbeat_timeout: Duration,
}

/// Connection to one member.
pub(super) struct MemberClient {
    network: Network,
    to: Destination,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = MemberClient;

    async fn new_client(&mut self, target: u64, node: &MemberAddress) -> MemberClient {
        MemberClient {
            network: self.clone(),
            to: Destination {
                member: target,
                address: node.address.clone(),
            },
        }
    }
}

async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, CallError>>,
) -> Result<T, CallError> {
    let late = |_| CallError::Lost("no reply in time".to_owned());
    timeout(limit, call).await.map_err(late)?
}

impl MemberClient {
    async fn call<T>(
        &self,
        method: Method,
        body: Bytes,
        read: impl FnOnce(Bytes) -> Option<T>,
    ) -> Result<T, CallError> {
        let answer = self.network.carrier.call(&self.to, method, body).await?;
        read(answer).ok_or_else(|| CallError::Lost("cannot decode the reply".to_owned()))
    }

    /// Sends a message of a snapshot. Its timeout allows for a slow disk of the receiver.
    async fn step<T>(
        &self,
        method: Method,
        body: Bytes,
        read: impl FnOnce(Bytes) -> Option<T>,
    ) -> Result<T, Broken> {
        let limit = Duration::from_secs(SNAPSHOT_STEP_TIMEOUT_S);
        within(limit, self.call(method, body, read))
            .await
            .map_err(Broken::Way)
    }

    async fn send_snapshot(&self, vote: &Vote, snapshot: Snapshot) -> Result<Vote, Broken> {
        let SnapshotData::Outgoing(mut view) = snapshot.snapshot else {
            let wrong = "cannot send a snapshot that is still being received".to_owned();
            return Err(Broken::Rows(MachineError::Damaged(wrong)));
        };
        let mark = Mark {
            applied: snapshot.meta.last_log_id,
            members: snapshot.meta.last_membership,
        };
        let begin = codec::write_snapshot_begin(vote, &mark);
        let number = self
            .step(Method::SNAPSHOT_BEGIN, begin, |mut answer| {
                answer.try_get_u64_le().ok()
            })
            .await?;
        let mut chunks = 0;
        loop {
            let (back, rows) = next_rows(view).await?;
            view = back;
            let Some(rows) = rows else { break };
            let body = codec::write_rows(number, chunks, &rows);
            self.step(Method::SNAPSHOT_ROWS, body, |_| Some(())).await?;
            chunks += 1;
        }
        let end = codec::write_snapshot_end(number, chunks);
        self.step(Method::SNAPSHOT_END, end, codec::read_vote).await
    }
}

/// Reason why sending a snapshot failed.
enum Broken {
    Way(CallError),
    Rows(MachineError),
}

/// Reads the next rows on a thread that may block.
async fn next_rows(
    mut view: Box<dyn MachineSnapshot>,
) -> Result<(Box<dyn MachineSnapshot>, Option<Chunk>), Broken> {
    let read = spawn_blocking(move || {
        let rows = view.next(SNAPSHOT_CHUNK_MAX_BYTES)?;
        Ok((view, rows))
    });
    let ended = |error: tokio::task::JoinError| Broken::Rows(MachineError::Disk(error.to_string()));
    read.await.map_err(ended)?.map_err(Broken::Rows)
}

fn failed(error: CallError) -> Failed {
    match error {
        CallError::Unreachable(_) => RPCError::Unreachable(Unreachable::new(&error)),
        CallError::Lost(_) | CallError::Refused(_) => RPCError::Network(NetworkError::new(&error)),
    }
}

impl RaftNetworkV2<Types> for MemberClient {
    type SnapshotData = SnapshotData;

    /// openraft confirms reads with these replies, so each one must be the reply to this very request.
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendResult<Types>, Failed> {
        let previous = request.prev_log_id;
        let last = request.last_log_id();
        let first = request.entries.first().map(|entry| entry.log_id.index);
        let read = |answer| codec::read_append_answer(answer, previous, last);
        let call = self.call(Method::APPEND, codec::write_append(request), read);
        let Some(first) = first else {
            return within(self.network.heartbeat_timeout, call).await.map_err(failed);
        };
        // Entries have no timeout, so that a slow link suffices: the connection ends if the member acknowledges no
        // data. But openraft purges nothing that a member lacks until an append to it fails, so a member that is slow
        // or hangs would let the log grow without limit.
        let mut purging = self.network.purging.clone();
        let reply = tokio::select! {
            biased;
            _ = purging.wait_for(|entries| *entries > first) => {
                Err(CallError::Lost("the entries are being purged, or this member has stopped".to_owned()))
            }
            reply = call => reply,
        };
        reply.map_err(failed)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, Failed> {
        let body = codec::write_vote_request(&request);
        let answer = within(
            option.hard_ttl(),
            self.call(Method::VOTE, body, codec::read_vote_answer),
        )
        .await;
        if answer == Err(CallError::Refused(RpcError::Removed)) {
            self.network.removed.send_replace(true);
        }
        answer.map_err(failed)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let sent = tokio::select! {
            biased;
            closed = cancel => return Err(closed.into()),
            sent = self.send_snapshot(&vote, snapshot) => sent,
        };
        match sent {
            Ok(vote) => Ok(SnapshotResponse::new(vote)),
            Err(Broken::Way(error)) => Err(Unreachable::new(&error).into()),
            Err(Broken::Rows(error)) => {
                let fault = StorageError::read_state_machine(BoxedErrorSource::from_error(&error));
                Err(StreamingError::StorageError(fault))
            }
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        // A restarted member is back within the time of an election.
        Some(Backoff::new(std::iter::repeat(Duration::from_millis(200))))
    }
}
