//! Sends openraft's messages to other members over a [`Transport`].
//!
//! openraft waits one heartbeat interval for the reply to an append and then repeats it. It sends no heartbeats to a
//! member while entries or a snapshot are on their way. On a slow link the member would thus never catch up, and
//! would stand for election. So a repeated append waits for the first one, and this module sends the heartbeats.
//!
//! These heartbeats are empty appends, which members of every version accept. They end when the leader is deposed or
//! hangs, so they cannot prevent an election.

use std::future::Future;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::{Buf, Bytes};
use filegrid_common::chunk::Chunk;
use filegrid_common::rpc::{CallError, Destination, Method, RpcError, Transport};
use futures::future::BoxFuture;
use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, OptionalSend, ServerState, Snapshot, StorageIOError, Vote};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use super::codec;
use super::member::Inner;
use super::snapshot::SnapshotData;
use super::type_config::{Id, Mark, MemberAddress, Types};
use crate::blocking::spawn_blocking;
use crate::limits::{SNAPSHOT_CHUNK_MAX_BYTES, SNAPSHOT_STEP_TIMEOUT_S};
use crate::state_machine::{MachineError, MachineSnapshot};

type Failed = RPCError<u64, MemberAddress, RaftError<u64>>;

/// Creates a [`MemberClient`] for each member.
#[derive(Clone)]
pub(super) struct Network {
    pub(super) carrier: Arc<dyn Transport>,
    /// Set when another member replies that the cluster has removed this one.
    pub(super) removed: watch::Sender<bool>,
    /// This member, once it has started.
    pub(super) member: Arc<OnceLock<Weak<Inner>>>,
    pub(super) heartbeat_interval: Duration,
}

/// Connection to one member.
pub(super) struct MemberClient {
    network: Network,
    to: Destination,
    /// The last append with entries, until openraft has its reply. The mutex only makes this type `Sync`.
    pending: Mutex<Option<PendingAppend>>,
}

/// An append that continues when openraft stops waiting for it.
struct PendingAppend {
    vote: Vote<u64>,
    previous: Option<Id>,
    last: Id,
    reply: BoxFuture<'static, Result<Bytes, CallError>>,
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
            pending: Mutex::new(None),
        }
    }
}

impl Network {
    /// Returns true if this member leads with `vote`.
    ///
    /// Asks Raft's task instead of reading its last report, so it waits while that task hangs in a disk write.
    async fn is_leading(&self, vote: Vote<u64>) -> bool {
        let member = self.member.get().and_then(Weak::upgrade);
        let Some(raft) = member.map(|member| member.raft.clone()) else {
            return false;
        };
        let is_leading = raft.with_raft_state(move |state| {
            state.server_state == ServerState::Leader && *state.vote_ref() == vote
        });
        is_leading.await.unwrap_or(false)
    }
}

/// Encodes an append that only restarts the election timer. It matches every log, and commits nothing.
fn write_heartbeat(vote: Vote<u64>) -> Bytes {
    codec::write_append(AppendEntriesRequest {
        vote,
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    })
}

fn undecodable() -> CallError {
    CallError::Lost("cannot decode the reply".to_owned())
}

impl MemberClient {
    async fn call<T>(
        &self,
        method: Method,
        body: Bytes,
        read: impl FnOnce(Bytes) -> Option<T>,
    ) -> Result<T, CallError> {
        let answer = self.network.carrier.call(&self.to, method, body).await?;
        read(answer).ok_or_else(undecodable)
    }

    /// Sends the entries up to `last`, or waits for an earlier call that sends from the same position.
    ///
    /// The call has no timeout of its own: its connection ends if the member acknowledges no data.
    async fn send_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        last: Id,
    ) -> Result<AppendEntriesResponse<u64>, CallError> {
        let (vote, previous) = (request.vote, request.prev_log_id);
        let (carrier, to, slot) = (&self.network.carrier, &self.to, self.pending.get_mut());
        slot.take_if(|pending| (pending.vote, pending.previous) != (vote, previous));
        let is_repeated = slot.is_some();
        let pending = slot.get_or_insert_with(|| PendingAppend {
            vote,
            previous,
            last,
            reply: carrier.call(to, Method::APPEND, codec::write_append(request)),
        });
        let sent = pending.last;
        let heartbeat = async {
            let reply = carrier.call(to, Method::APPEND, write_heartbeat(vote)).await;
            codec::read_append_answer(reply.ok()?)
        };
        let reply = tokio::select! {
            biased;
            reply = &mut pending.reply => {
                reply.and_then(|reply| codec::read_append_answer(reply).ok_or_else(undecodable))
            }
            Some(refusal @ AppendEntriesResponse::HigherVote(_)) = heartbeat, if is_repeated => Ok(refusal),
        };
        *slot = None;
        Ok(match reply? {
            // The log has grown since the first attempt.
            AppendEntriesResponse::Success if sent < last => {
                AppendEntriesResponse::PartialSuccess(Some(sent))
            }
            reply => reply,
        })
    }

    /// Sends heartbeats until the member replies with a higher vote, and returns that vote.
    ///
    /// A snapshot continues after its sender has lost the leadership, or hangs. Heartbeats must not, because their
    /// receiver grants no vote to another member.
    async fn send_heartbeats(&self, vote: Vote<u64>) -> Vote<u64> {
        let interval = self.network.heartbeat_interval;
        loop {
            let next = Instant::now() + interval;
            if self.network.is_leading(vote).await {
                let reply = self.call(Method::APPEND, write_heartbeat(vote), codec::read_append_answer);
                if let Ok(Ok(AppendEntriesResponse::HigherVote(higher))) = timeout(interval, reply).await {
                    return higher;
                }
            }
            sleep_until(next).await;
        }
    }

    /// Sends a message of a snapshot. Its timeout allows for a slow disk of the receiver.
    async fn step<T>(
        &self,
        method: Method,
        body: Bytes,
        read: impl FnOnce(Bytes) -> Option<T>,
    ) -> Result<T, Broken> {
        let limit = Duration::from_secs(SNAPSHOT_STEP_TIMEOUT_S);
        match timeout(limit, self.call(method, body, read)).await {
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
        // A member with a higher vote refuses the snapshot without naming that vote, so the leader would try for ever.
        let heartbeat = self.step(Method::APPEND, write_heartbeat(*vote), codec::read_append_answer);
        if let AppendEntriesResponse::HigherVote(higher) = heartbeat.await? {
            return Ok(higher);
        }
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
        let reply = match request.entries.last().map(|entry| entry.log_id) {
            Some(last) => self.send_entries(request, last).await,
            // The reply to an earlier heartbeat would not prove that this member still leads.
            None => {
                let body = codec::write_append(request);
                self.call(Method::APPEND, body, codec::read_append_answer).await
            }
        };
        reply.map_err(failed)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        _option: RPCOption,
    ) -> Result<VoteResponse<u64>, Failed> {
        let body = codec::write_vote_request(&request);
        let answer = self.call(Method::VOTE, body, codec::read_vote_answer).await;
        if answer == Err(CallError::Refused(RpcError::Removed)) {
            self.network.removed.send_replace(true);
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
            higher = self.send_heartbeats(vote) => Ok(higher),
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
