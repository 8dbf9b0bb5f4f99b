//! Sends openraft's messages to other members over a [`Transport`].

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use filegrid_common::chunk::Chunk;
use filegrid_common::rpc::{CallError, Destination, Method, RpcError, Transport};
use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, OptionalSend, Snapshot, StorageIOError, Vote};
use tokio::sync::watch;

use super::codec;
use super::snapshot::SnapshotData;
use super::type_config::{Mark, MemberAddress, Types};
use crate::blocking::spawn_blocking;
use crate::limits::{SNAPSHOT_CHUNK_MAX_BYTES, SNAPSHOT_STEP_TIMEOUT_S};
use crate::state_machine::{MachineError, MachineSnapshot};

type Failed = RPCError<u64, MemberAddress, RaftError<u64>>;

/// Creates a [`MemberClient`] for each member.
pub(super) struct Network {
    pub(super) carrier: Arc<dyn Transport>,
    /// Set when another member replies that the cluster has removed this one.
    pub(super) removed: watch::Sender<bool>,
}

/// Connection to one member.
pub(super) struct MemberClient {
    carrier: Arc<dyn Transport>,
    removed: watch::Sender<bool>,
    to: Destination,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = MemberClient;

    async fn new_client(&mut self, target: u64, node: &MemberAddress) -> MemberClient {
        MemberClient {
            carrier: Arc::clone(&self.carrier),
            removed: self.removed.clone(),
            to: Destination {
                member: target,
                address: node.address.clone(),
            },
        }
    }
}

impl MemberClient {
    async fn call<T>(
        &self,
        method: Method,
        body: Bytes,
        read: impl FnOnce(Bytes) -> Option<T>,
    ) -> Result<T, CallError> {
        let answer = self.carrier.call(&self.to, method, body).await?;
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
        match tokio::time::timeout(limit, self.call(method, body, read)).await {
            Ok(result) => result.map_err(Broken::Way),
            Err(_) => Err(Broken::Way(CallError::Lost("no reply in time".to_owned()))),
        }
    }

    async fn send_snapshot(&self, vote: &Vote<u64>, snapshot: Snapshot<Types>) -> Result<Vote<u64>, Broken> {
        let SnapshotData::Outgoing(mut view) = *snapshot.snapshot else {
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

impl RaftNetwork<Types> for MemberClient {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, Failed> {
        let body = codec::write_append(request);
        self.call(Method::APPEND, body, codec::read_append_answer)
            .await
            .map_err(failed)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        _option: RPCOption,
    ) -> Result<VoteResponse<u64>, Failed> {
        let body = codec::write_vote_request(&request);
        let answer = self.call(Method::VOTE, body, codec::read_vote_answer).await;
        if answer == Err(CallError::Refused(RpcError::Removed)) {
            self.removed.send_replace(true);
        }
        answer.map_err(failed)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote<u64>,
        snapshot: Snapshot<Types>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<Types, Fatal<u64>>> {
        let sent = tokio::select! {
            biased;
            closed = cancel => return Err(closed.into()),
            sent = self.send_snapshot(&vote, snapshot) => sent,
        };
        match sent {
            Ok(vote) => Ok(SnapshotResponse::new(vote)),
            Err(Broken::Way(error)) => Err(Unreachable::new(&error).into()),
            Err(Broken::Rows(error)) => {
                let fault = StorageIOError::read_state_machine(AnyError::new(&error));
                Err(StreamingError::StorageError(fault.into()))
            }
        }
    }

    fn backoff(&self) -> Backoff {
        // A restarted member is back within the time of an election.
        Backoff::new(std::iter::repeat(Duration::from_millis(200)))
    }
}
