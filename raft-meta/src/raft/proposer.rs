//! Collects queued commands into entries of the log and proposes them.
//!
//! Raft's task waits for the sync of each write to the log, and each entry has a cost of its own on every member. So
//! commands that are queued while an entry is in flight join the next one. No timer delays a lone command.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use filegrid_common::rpc::{CallError, Destination, Method, RpcError, Transport};
use filegrid_common::tasks;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::errors::{ClientWriteError, ForwardToLeader};
use openraft::impls::ProgressResponder;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};

use super::leadership;
use super::retry::{AttemptError, retry};
use super::type_config::{Answers, Commands, Raft, Types};
use crate::limits::{
    COMMAND_MAX_BYTES, COMMANDS_QUEUED_MAX_BYTES, COMMANDS_QUEUED_MAX_COUNT, ENTRIES_IN_FLIGHT_MAX_COUNT,
    ENTRY_COMMANDS_MAX_COUNT, ENTRY_TARGET_BYTES,
};

/// Result of an accepted command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProposalResult {
    /// Index of its entry. A member that has applied it has the result of the command.
    pub index: u64,
    /// Reply of the state machine.
    pub answer: Vec<u8>,
}

/// Reason why a command has no reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The command is longer than [`COMMAND_MAX_BYTES`]. It was not applied.
    #[error("cannot propose a command of {0} bytes: it is too long")]
    TooLong(usize),
    /// There is no reachable leader. The command was not applied and can be retried.
    #[error("the metadata cluster is not available: {0}")]
    Unavailable(String),
    /// The command may have been applied or not.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
}

/// Replies to the commands of an entry, and its index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Batch {
    pub(super) index: u64,
    pub(super) answers: Answers,
}

impl Batch {
    /// Encodes index and replies.
    ///
    /// # Layout
    ///
    /// Index (8), replies.
    pub(super) fn write(&self) -> Bytes {
        let mut to = BytesMut::new();
        to.put_u64_le(self.index);
        self.answers.write(&mut to);
        to.freeze()
    }

    /// Returns the result of a lone command; `None` if there is no reply.
    pub(super) fn into_result(mut self) -> Option<ProposalResult> {
        let (index, answer) = (self.index, self.answers.0.pop()?);
        Some(ProposalResult { index, answer })
    }

    pub(super) fn read(mut from: Bytes) -> Option<Self> {
        let index = from.try_get_u64_le().ok()?;
        let answers = Answers::read(from)?;
        Some(Self { index, answers })
    }
}

type Outcome = Result<Batch, ProposeError>;

struct Proposal {
    commands: Commands,
    answer: oneshot::Sender<Outcome>,
    /// True if the command may be forwarded to another member. False if it came from one.
    forward: bool,
    _room: OwnedSemaphorePermit,
}

/// Queue for commands.
#[derive(Clone)]
pub(super) struct Proposer {
    queue: mpsc::Sender<Proposal>,
    room: Arc<Semaphore>,
}

/// Proposes entries here or at the leader.
#[derive(Clone)]
pub(super) struct EntryProposer {
    pub(super) raft: Raft,
    pub(super) carrier: Arc<dyn Transport>,
    /// True while this member must not propose, because it transfers its leadership.
    pub(super) paused: watch::Receiver<bool>,
}

impl Proposer {
    pub(super) fn start(way: EntryProposer) -> Self {
        let (queue, proposals) = mpsc::channel(COMMANDS_QUEUED_MAX_COUNT);
        tasks::spawn(run(way, proposals));
        Self {
            queue,
            room: Arc::new(Semaphore::new(COMMANDS_QUEUED_MAX_BYTES)),
        }
    }

    pub(super) async fn propose(&self, commands: Commands, forward: bool) -> Outcome {
        let bytes = commands.0.len();
        if bytes > COMMAND_MAX_BYTES + 16 {
            return Err(ProposeError::TooLong(bytes));
        }
        let stopped = || ProposeError::Unavailable("the member is stopping".to_owned());
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
        let room = Arc::clone(&self.room).acquire_many_owned(permits).await;
        let (answer, outcome) = oneshot::channel();
        let proposal = Proposal {
            commands,
            answer,
            forward,
            _room: room.map_err(|_| stopped())?,
        };
        self.queue.send(proposal).await.map_err(|_| stopped())?;
        let lost = || ProposeError::Unknown("the member is stopping".to_owned());
        outcome.await.unwrap_or_else(|_| Err(lost()))
    }
}

/// Joins queued commands into entries and proposes them.
async fn run(way: EntryProposer, mut proposals: mpsc::Receiver<Proposal>) {
    let mut waiting = Vec::new();
    let mut flights = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(()) = flights.next() => {}
            count = proposals.recv_many(&mut waiting, ENTRY_COMMANDS_MAX_COUNT),
                if flights.len() < ENTRIES_IN_FLIGHT_MAX_COUNT => {
                if count == 0 {
                    break;
                }
                for lot in split_into_groups(&mut waiting) {
                    flights.push(propose_group(way.clone(), lot));
                }
            }
        }
    }
    while flights.next().await.is_some() {}
}

/// Splits the queued commands into one group per entry.
fn split_into_groups(waiting: &mut Vec<Proposal>) -> Vec<Vec<Proposal>> {
    let mut lots = vec![Vec::new()];
    let mut bytes = 0;
    for proposal in waiting.drain(..) {
        let more = proposal.commands.0.len();
        let other = |last: &Vec<Proposal>| {
            last.first()
                .is_some_and(|first| first.forward != proposal.forward)
        };
        if bytes > 0 && (bytes + more > ENTRY_TARGET_BYTES || lots.last().is_some_and(other)) {
            lots.push(Vec::new());
            bytes = 0;
        }
        bytes += more;
        if let Some(last) = lots.last_mut() {
            last.push(proposal);
        }
    }
    lots
}

/// Proposes a group as one entry, here or at the leader, and sends each command its replies.
async fn propose_group(way: EntryProposer, lot: Vec<Proposal>) {
    let forward = lot.first().is_some_and(|first| first.forward);
    let commands = match &lot[..] {
        [only] => only.commands.clone(),
        many => Commands::join(many.iter().map(|proposal| &proposal.commands)),
    };
    let mut outcome = retry(ProposeError::Unavailable, || {
        way.try_propose(commands.clone(), forward)
    })
    .await;
    for proposal in lot {
        let count = proposal.commands.count() as usize;
        let own = outcome.as_mut().map_err(|error| error.clone()).map(|batch| {
            let answers = &mut batch.answers.0;
            Batch {
                index: batch.index,
                answers: Answers(answers.drain(..count.min(answers.len())).collect()),
            }
        });
        // An error means that the caller has stopped waiting.
        let _ = proposal.answer.send(own);
    }
}

impl EntryProposer {
    /// Proposes commands once: to the local Raft or, if `forward` is true, to the member that leads.
    async fn try_propose(
        &self,
        commands: Commands,
        forward: bool,
    ) -> Result<Batch, AttemptError<ProposeError>> {
        let leader = match self.propose_locally(commands.clone()).await {
            Ok(outcome) => return outcome.map_err(AttemptError::Final),
            Err(leader) => leader,
        };
        if !forward {
            let why = ProposeError::Unavailable("another member leads".to_owned());
            return Err(AttemptError::Final(why));
        }
        let no_leader = || AttemptError::NotNow("no member leads".to_owned());
        let leader = leader.ok_or_else(no_leader)?;
        match self.carrier.call(&leader, Method::PROPOSE, commands.0).await {
            Ok(answer) => Batch::read(answer).ok_or_else(|| {
                AttemptError::Final(ProposeError::Unknown("cannot decode the reply".to_owned()))
            }),
            Err(CallError::Refused(RpcError::NotLeader(_))) => Err(no_leader()),
            Err(CallError::Unreachable(why) | CallError::Refused(RpcError::NotNow(why))) => {
                Err(AttemptError::NotNow(why))
            }
            Err(error) => Err(AttemptError::Final(ProposeError::Unknown(error.to_string()))),
        }
    }

    /// Proposes commands to the local Raft.
    ///
    /// # Errors
    ///
    /// The leader, if it is known, because this member does not lead or no majority has replied to it lately.
    /// Nothing was proposed then.
    async fn propose_locally(&self, commands: Commands) -> Result<Outcome, Option<Destination>> {
        let unknown = |why: &str| Ok(Err(ProposeError::Unknown(why.to_owned())));
        // An error means that the member has stopped, which the next call reports.
        let _ = self.paused.clone().wait_for(|paused| !paused).await;
        leadership::check(&self.raft)?;
        let (responder, receiver) = ProgressResponder::complete_only();
        if self
            .raft
            .client_write_ff(commands, Some(responder))
            .await
            .is_err()
        {
            return unknown("the member has failed");
        }
        match leadership::wait_for_reply(&self.raft, receiver).await {
            Some(Ok(Ok(response))) => Ok(Ok(Batch {
                index: response.log_id.index,
                answers: response.data,
            })),
            Some(Ok(Err(ClientWriteError::ForwardToLeader(to)))) => Err(destination(to)),
            // A later leader may still commit another member's copy of the entry.
            Some(Ok(Err(ClientWriteError::LogEntryDiscarded(_)))) | None => unknown("the leader has changed"),
            Some(Ok(Err(error))) => unknown(&error.to_string()),
            Some(Err(_)) => unknown("the member is stopping"),
        }
    }
}

/// Returns the leader from openraft's redirect, if it is known.
pub(super) fn destination(to: ForwardToLeader<Types>) -> Option<Destination> {
    Some(Destination {
        member: to.leader_id?,
        address: to.leader_node?.address,
    })
}
