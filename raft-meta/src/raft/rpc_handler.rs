//! Handles Raft requests of other members.

use bytes::Bytes;
use filegrid_common::chunk::Chunk;
use filegrid_common::rpc::{Method, RpcError};
use openraft::raft::VoteRequest;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::codec;
use super::snapshot::SnapshotData;
use super::type_config::{Mark, Raft, Snapshot, Types, Vote};
use crate::blocking::blocking;
use crate::state_machine::MachineInstall;

/// Handler of Raft requests.
pub(super) struct RaftHandler {
    raft: Raft,
    /// True while this member transfers its leadership.
    paused: watch::Receiver<bool>,
    receiving: Mutex<Receiving>,
}

/// The snapshot that is being received. A new one replaces one that stalled.
#[derive(Default)]
struct Receiving {
    last_number: u64,
    current: Option<IncomingSnapshot>,
}

struct IncomingSnapshot {
    number: u64,
    next_chunk: u32,
    vote: Vote,
    mark: Mark,
    install: Box<dyn MachineInstall>,
}

fn unreadable() -> RpcError {
    RpcError::BadRequest("cannot decode the message".to_owned())
}

impl RaftHandler {
    pub(super) fn new(raft: Raft, paused: watch::Receiver<bool>) -> Self {
        Self {
            raft,
            paused,
            receiving: Mutex::default(),
        }
    }

    pub(super) async fn call(&self, method: Method, body: Bytes) -> Result<Bytes, RpcError> {
        match method {
            Method::VOTE => {
                let mut request = codec::read_vote_request(body).ok_or_else(unreadable)?;
                if self.is_removed(&request).await? {
                    return Err(RpcError::Removed);
                }
                request.leadership_transfer_from = self.vote_to_give_up();
                let answer = self.raft.vote(request).await.map_err(stopped)?;
                Ok(codec::write_vote_answer(&answer))
            }
            Method::APPEND => {
                let request = codec::read_append(body).ok_or_else(unreadable)?;
                let answer = self.raft.append_entries(request).await.map_err(stopped)?;
                Ok(codec::write_append_answer(&answer))
            }
            Method::SNAPSHOT_BEGIN => {
                let (vote, mark) = codec::read_snapshot_begin(body).ok_or_else(unreadable)?;
                self.begin(vote, mark).await
            }
            Method::SNAPSHOT_ROWS => {
                let (number, chunk, rows) = codec::read_rows(body).ok_or_else(unreadable)?;
                self.rows(number, chunk, rows).await
            }
            Method::SNAPSHOT_END => {
                let (number, chunks) = codec::read_snapshot_end(body).ok_or_else(unreadable)?;
                self.end(number, chunks).await
            }
            Method(other) => Err(RpcError::BadRequest(format!("unknown method {other}"))),
        }
    }

    /// Returns the vote with which this member leads, while it transfers its leadership.
    ///
    /// A leader to which a majority replies grants only a request that names this vote, and the message has no field
    /// for it.
    fn vote_to_give_up(&self) -> Option<Vote> {
        let receiver = self.raft.server_metrics();
        let server = receiver.borrow();
        (*self.paused.borrow() && server.vote.leader_id.node_id == server.id).then_some(server.vote)
    }

    /// Returns true if the cluster has removed the candidate.
    ///
    /// A removed member does not receive the entry that removes it, so it has to learn it here. If its log is
    /// newer than the membership known here, it may have been added again, and the result is false.
    async fn is_removed(&self, request: &VoteRequest<Types>) -> Result<bool, RpcError> {
        let (candidate, last) = (request.vote.leader_id.node_id, request.last_log_id);
        let removed = self.raft.with_raft_state(move |state| {
            let known = state.membership_state.committed();
            known.membership().get_node(&candidate).is_none() && *known.log_id() > last
        });
        removed.await.map_err(stopped)
    }

    async fn begin(&self, vote: Vote, mark: Mark) -> Result<Bytes, RpcError> {
        let mine = self
            .raft
            .with_raft_state(|state| *state.vote_ref())
            .await
            .map_err(stopped)?;
        if vote < mine {
            return Err(RpcError::NotNow(
                "the snapshot comes from an earlier leader".to_owned(),
            ));
        }
        // The task of the state machine first completes the installation of an earlier snapshot.
        let install = self
            .raft
            .with_state_machine(|machine| Box::pin(machine.begin_receiving_snapshot()));
        let install = install.await.map_err(stopped)?.map_err(stopped)?;
        let mut receiving = self.receiving.lock();
        receiving.last_number += 1;
        let number = receiving.last_number;
        receiving.current = Some(IncomingSnapshot {
            number,
            next_chunk: 0,
            vote,
            mark,
            install,
        });
        Ok(Bytes::copy_from_slice(&number.to_le_bytes()))
    }

    /// Takes the snapshot out of the slot if its number and next chunk match.
    fn take(&self, number: u64, chunk: u32) -> Result<IncomingSnapshot, RpcError> {
        self.receiving
            .lock()
            .current
            .take_if(|taking| taking.number == number && taking.next_chunk == chunk)
            .ok_or_else(|| {
                RpcError::NotNow("this snapshot was replaced, or a chunk is out of order".to_owned())
            })
    }

    async fn rows(&self, number: u64, chunk: u32, rows: Chunk) -> Result<Bytes, RpcError> {
        let mut taking = self.take(number, chunk)?;
        let put = blocking(move || taking.install.put(rows).map(|()| taking));
        let mut taking = put.await?;
        taking.next_chunk += 1;
        let mut receiving = self.receiving.lock();
        // Another snapshot may have begun meanwhile.
        if receiving.last_number == number {
            receiving.current = Some(taking);
        }
        Ok(Bytes::new())
    }

    async fn end(&self, number: u64, chunks: u32) -> Result<Bytes, RpcError> {
        let taking = self.take(number, chunks)?;
        let snapshot = Snapshot {
            meta: taking.mark.into(),
            snapshot: SnapshotData::Incoming(taking.install),
        };
        let answer = self
            .raft
            .install_full_snapshot(taking.vote, snapshot)
            .await
            .map_err(stopped)?;
        Ok(codec::write_vote(&answer.vote))
    }
}

fn stopped(error: impl std::error::Error) -> RpcError {
    RpcError::Failed(error.to_string())
}
