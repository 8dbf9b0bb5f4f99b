//! A running member.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Buf, Bytes};
use filegrid_common::cluster_version::Level;
use filegrid_common::rpc::{Destination, Method, Transport};
use filegrid_common::tasks;
use openraft::errors::{Fatal, LinearizableReadError, RaftError};
use openraft::{LinearizerOption, LogIdOptionExt, ReadPolicy};
use tokio::sync::{Mutex, watch};

use super::addresses::AddressBook;
use super::applier::{Applier, OpenraftAdapter};
use super::log_compaction;
use super::log_store::LogStore;
use super::network::Network;
use super::options::{MemberOptions, StartError, config};
use super::proposer::{Batch, EntryProposer, ProposalResult, ProposeError, Proposer, destination};
use super::retry::{AttemptError, retry};
use super::rpc_handler::RaftHandler;
use super::split_transport::SplitTransport;
use super::status::Status;
use super::type_config::{Commands, Raft, first_entry};
use crate::limits::{COMMAND_MAX_BYTES, DISK_FREE_MIN_BYTES, DISK_SPACE_INTERVAL, DISK_STALL_MAX};
use crate::log::Log;
use crate::state_machine::StateMachine;

/// A running member. Clones share it. It runs until [`Self::stop`].
#[derive(Clone)]
pub struct Member {
    pub(super) inner: Arc<Inner>,
}

pub(super) struct Inner {
    pub(super) options: MemberOptions,
    pub(super) raft: Raft,
    log: Log,
    is_low_on_space: AtomicBool,
    proposer: Proposer,
    pub(super) carrier: Arc<dyn Transport>,
    /// The same transport as `carrier`.
    pub(super) addresses: Arc<AddressBook>,
    /// Bound of the numbers that members have had.
    pub(super) highest_number: AtomicU64,
    rpc: RaftHandler,
    /// Locked while a task changes the members, which can take two entries.
    pub(super) changing_members: Mutex<()>,
    /// Becomes true when the cluster has removed this member.
    removed: watch::Receiver<bool>,
    /// True while this member must not propose entries.
    pub(super) paused: watch::Sender<bool>,
    /// Cluster version, which a new member must have reached.
    pub(super) required_level: parking_lot::Mutex<Level>,
}

impl Member {
    /// Starts a member on a log whose writer is running.
    ///
    /// The only member, or the first one of a new cluster, stands for election at once. Each call of
    /// `new_transport` must return a transport with connections of its own.
    ///
    /// # Errors
    ///
    /// If the log, the state machine or the options are invalid.
    pub async fn start(
        options: MemberOptions,
        log: Log,
        machine: Arc<dyn StateMachine>,
        new_transport: impl Fn() -> Arc<dyn Transport>,
    ) -> Result<Self, StartError> {
        let addresses = Arc::new(AddressBook::new(Arc::new(SplitTransport::new(new_transport))));
        let carrier = Arc::clone(&addresses) as Arc<dyn Transport>;
        let config = config(&options)?;
        let applier = Applier::new(machine);
        let failed = |error: &dyn std::error::Error| StartError::Raft(error.to_string());
        let state_machine = OpenraftAdapter::new(Arc::clone(&applier))?;
        let (removed, is_removed) = watch::channel(false);
        let purging = watch::Sender::new(0);
        let network = Network {
            carrier: Arc::clone(&carrier),
            removed,
            purging: purging.subscribe(),
            heartbeat_timeout: Duration::from_millis(options.timing.election_min_ms),
        };
        let mut store = LogStore::new(log.clone(), applier);
        if let Some(applied) = state_machine.applied() {
            store.align_with(applied).await.map_err(|error| failed(&error))?;
        }
        let entries = log.last().map_or(0, |last| last.index + 1);
        let is_unused = entries == 0 && log.state().vote.is_none();
        let first_members = options.first_members.as_ref().filter(|_| is_unused);
        if let Some(members) = first_members {
            if !members.contains_key(&options.id) {
                return Err(StartError::Raft(format!(
                    "cannot create the cluster: member {} is not among its first members",
                    options.id
                )));
            }
            store
                .write([first_entry(members)])
                .await
                .map_err(|error| failed(&error))?;
        }
        let is_new_cluster = first_members.is_some();
        let raft = Raft::new(options.id, config, network, store, state_machine)
            .await
            .map_err(|error| failed(&error))?;
        let (paused, is_paused) = watch::channel(false);
        let proposer = Proposer::start(EntryProposer {
            raft: raft.clone(),
            carrier: Arc::clone(&carrier),
            paused: is_paused,
        });
        let member = Self {
            inner: Arc::new(Inner {
                rpc: RaftHandler::new(raft.clone(), paused.subscribe()),
                options,
                raft,
                log,
                proposer,
                carrier,
                addresses,
                highest_number: entries.into(),
                changing_members: Mutex::new(()),
                removed: is_removed,
                paused,
                required_level: Level::BASE.into(),
                is_low_on_space: AtomicBool::new(false),
            }),
        };
        member.begin_first_election(is_new_cluster).await?;
        let inner = &member.inner;
        tasks::spawn(log_compaction::run(
            inner.raft.clone(),
            inner.log.clone(),
            inner.options.retention,
            purging,
        ));
        tasks::spawn(note_leader_changes(inner.raft.clone()));
        tasks::spawn(member.clone().complete_interrupted_changes());
        if !inner.options.address.is_empty() {
            tasks::spawn(member.clone().announce_address());
        }
        Ok(member)
    }

    /// Stands for election at once if the cluster is new. openraft does that itself for an only voter.
    async fn begin_first_election(&self, is_new_cluster: bool) -> Result<(), StartError> {
        // The reply also shows that Raft's task has made its first report, which `status` reads.
        let raft = &self.inner.raft;
        let voters = raft
            .with_raft_state(|state| state.membership_state.effective().voter_ids().count())
            .await
            .map_err(|error| StartError::Raft(error.to_string()))?;
        if is_new_cluster && voters > 1 {
            self.elect().await.map_err(StartError::Raft)?;
        }
        Ok(())
    }

    /// Proposes a command and waits until the leader has applied it, be it this member or another.
    ///
    /// # Errors
    ///
    /// [`ProposeError`] tells whether the command may have been applied. If the caller drops the future, the
    /// outcome is unknown too.
    pub async fn propose(&self, command: &[u8]) -> Result<ProposalResult, ProposeError> {
        if command.len() > COMMAND_MAX_BYTES {
            return Err(ProposeError::TooLong(command.len()));
        }
        let batch = self.inner.proposer.propose(Commands::one(command), true).await?;
        let none = || ProposeError::Unknown("the state machine returned no reply".to_owned());
        batch.into_result().ok_or_else(none)
    }

    /// Proposes commands for another member. Does not forward them if this member is not the leader.
    pub(super) async fn propose_here(&self, commands: Commands) -> Result<Batch, ProposeError> {
        self.inner.proposer.propose(commands, false).await
    }

    /// Checks that this member leads, as far as it knows.
    ///
    /// # Errors
    ///
    /// The leader, if it is known.
    pub fn check_leader(&self) -> Result<(), Option<Destination>> {
        let status = self.status();
        if status.leader == Some(status.id) {
            return Ok(());
        }
        Err(status.leader.and_then(|leader| self.destination(leader)))
    }

    pub(super) fn destination(&self, member: u64) -> Option<Destination> {
        let members = self.status().members;
        let found = members.into_iter().find(|of| of.id == member)?;
        Some(Destination {
            member,
            address: found.address,
        })
    }

    /// Waits until this member has applied everything that was committed before the call.
    ///
    /// Reads of the state afterwards are linearisable. Returns the number of applied entries.
    ///
    /// # Errors
    ///
    /// [`ProposeError::Unavailable`].
    pub async fn read_barrier(&self) -> Result<u64, ProposeError> {
        let entries = retry(ProposeError::Unavailable, || self.try_read_index()).await?;
        self.wait_applied(entries).await
    }

    /// Requests the read index from the leader, be it this member or another. Does not retry.
    async fn try_read_index(&self) -> Result<u64, AttemptError<ProposeError>> {
        let leader = match self.read_index().await {
            Ok(entries) => return Ok(entries),
            Err((_, Some(leader))) => leader,
            Err((why, None)) => return Err(AttemptError::NotNow(why)),
        };
        // Reads have no effect, so they can be repeated after any error.
        let answer = self.inner.carrier.call(&leader, Method::READ_INDEX, Bytes::new());
        let mut answer = answer
            .await
            .map_err(|error| AttemptError::NotNow(error.to_string()))?;
        answer
            .try_get_u64_le()
            .map_err(|error| AttemptError::NotNow(error.to_string()))
    }

    /// Returns the number of entries that must be applied before a read, if this member leads.
    pub(super) async fn read_index(&self) -> Result<u64, (String, Option<Destination>)> {
        // The heartbeat that confirms the read may have to wait for the reply to the previous heartbeat.
        let limit = 2 * Duration::from_millis(self.inner.options.timing.heartbeat_ms);
        let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(limit);
        match self.inner.raft.get_read_linearizer(option).await {
            Ok(confirmed) => Ok(confirmed.read_log_id().index() + 1),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => {
                Err(("no member leads".to_owned(), destination(to)))
            }
            Err(error) => Err((error.to_string(), None)),
        }
    }

    /// Waits until this member has applied `entries` entries: the index of the needed entry plus 1.
    ///
    /// # Errors
    ///
    /// [`ProposeError::Unavailable`] if the member stops. The caller sets a timeout.
    pub async fn wait_applied(&self, entries: u64) -> Result<u64, ProposeError> {
        // openraft publishes its partial reports earlier than this one, which `status` reads.
        let mut metrics = self.inner.raft.metrics();
        let stopped = |_| ProposeError::Unavailable("the member is stopping".to_owned());
        let enough = metrics
            .wait_for(|data| data.last_applied.next_index() >= entries)
            .await
            .map_err(stopped)?;
        Ok(enough.last_applied.next_index())
    }

    /// Waits until this member knows a leader, and returns its ID.
    ///
    /// # Errors
    ///
    /// [`ProposeError::Unavailable`] if the member stops. The caller sets a timeout.
    pub async fn wait_leader(&self) -> Result<u64, ProposeError> {
        let mut metrics = self.inner.raft.metrics();
        let stopped = || ProposeError::Unavailable("the member is stopping".to_owned());
        let found = metrics.wait_for(|server| server.current_leader.is_some()).await;
        found.map_err(|_| stopped())?.current_leader.ok_or_else(stopped)
    }

    /// Returns the status of this member.
    #[must_use]
    pub fn status(&self) -> Status {
        let is_stalled = self.inner.log.wait_time() >= DISK_STALL_MAX;
        let faults = [
            (is_stalled, "completes no write"),
            (
                self.inner.is_low_on_space.load(Ordering::Relaxed),
                "is nearly full",
            ),
        ];
        Status {
            disk_fault: faults
                .into_iter()
                .find_map(|(holds, text)| holds.then(|| text.to_owned())),
            ..Status::of(&self.inner.raft.metrics().borrow())
        }
    }

    /// Keeps measuring the free space of the disk with a directory, for the status.
    pub(crate) async fn watch_space(self, data: PathBuf) {
        loop {
            let path = data.clone();
            if let Ok(Ok(disk)) =
                filegrid_common::tasks::spawn_blocking(move || rustix::fs::statvfs(path)).await
            {
                let is_low = disk.f_bavail.saturating_mul(disk.f_frsize) < DISK_FREE_MIN_BYTES;
                self.inner.is_low_on_space.store(is_low, Ordering::Relaxed);
            }
            tokio::time::sleep(DISK_SPACE_INTERVAL).await;
        }
    }

    /// Returns the connections to the other members.
    pub(crate) fn transport(&self) -> &dyn Transport {
        &*self.inner.carrier
    }

    /// Waits until the member has stopped or failed.
    pub(super) async fn ended(&self) {
        let mut metrics = self.inner.raft.metrics();
        // An error means the same.
        let _ = metrics.wait_for(|now| now.running_state.is_err()).await;
    }

    /// Waits until the member fails or is removed from the cluster, and returns the reason.
    ///
    /// Never returns if the member is stopped by [`Self::stop`].
    pub async fn failed(&self) -> String {
        let mut removed = self.inner.removed.clone();
        tokio::select! {
            why = self.broken() => why,
            Ok(_) = removed.wait_for(|removed| *removed) => format!(
                "member {} was removed from the cluster; a new member needs a new number and an empty directory",
                self.inner.options.id
            ),
        }
    }

    async fn broken(&self) -> String {
        let mut metrics = self.inner.raft.metrics();
        let failed = metrics.wait_for(|now| {
            let stopped = Err(Fatal::Stopped);
            now.running_state.is_err() && now.running_state != stopped
        });
        if let Ok(now) = failed.await
            && let Err(error) = &now.running_state
        {
            return error.to_string();
        }
        std::future::pending().await
    }

    /// Stands for election.
    pub(super) async fn elect(&self) -> Result<(), String> {
        let elected = self.inner.raft.trigger().elect(false).await;
        elected.map_err(|error| error.to_string())
    }

    /// Returns the number of purged entries.
    #[cfg(test)]
    pub(super) fn purged(&self) -> u64 {
        self.inner.raft.metrics().borrow().purged.next_index()
    }

    pub(super) fn rpc(&self) -> &RaftHandler {
        &self.inner.rpc
    }

    /// Stops the member. It serves no more requests. The log closes when its last handle is dropped.
    pub async fn stop(&self) {
        // It stops in any case. `failed` reports an earlier failure.
        let _ = self.inner.raft.shutdown().await;
    }
}

/// Logs each new leader, and stops the heartbeat timer while this member is the only one.
async fn note_leader_changes(raft: Raft) {
    let mut server = raft.server_metrics();
    let mut last = None;
    loop {
        let report = server.borrow_and_update().clone();
        let has_others = report.membership_config.membership().nodes().count() > 1;
        let is_alone = report.current_leader == Some(report.id) && !has_others;
        // A follower reports after each heartbeat, and setting the switch wakes Raft's task.
        if raft.runtime_config().is_tick_enabled() == is_alone {
            raft.runtime_config().tick(!is_alone);
        }
        // The reported vote is the synced one, which can lag behind the leader.
        let vote = report.vote;
        let is_current = vote.committed && report.current_leader == Some(vote.leader_id.node_id);
        if is_current && last != Some(vote) {
            let leader = vote.leader_id.node_id;
            tracing::info!(
                leader,
                term = vote.leader_id.term,
                "the metadata cluster has a leader"
            );
            last = Some(vote);
        }
        if server.changed().await.is_err() {
            return;
        }
    }
}
