//! Options of a member.

use std::collections::BTreeMap;
use std::sync::Arc;

use filegrid_common::rpc::Destination;
use openraft::{Config, SnapshotPolicy, StepDownPolicy};

use crate::log::LogError;
use crate::state_machine::MachineError;

/// Heartbeat interval and election timeouts, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// Interval between the heartbeats of a leader.
    pub heartbeat_ms: u64,
    /// Shortest random time before an election; also the timeout of a heartbeat or a vote request.
    ///
    /// A follower without contact to a leader waits `election_max_ms` and a random time between
    /// `election_min_ms` and `election_max_ms` before it stands for election.
    pub election_min_ms: u64,
    /// Longest random time before an election.
    pub election_max_ms: u64,
}

/// Limits for syncing the state and purging the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// Applied entries after which the state is synced.
    pub persist_after_entries: u64,
    /// Bytes of applied entries after which the state is synced.
    pub persist_after_bytes: u64,
    /// Bytes of the log on the disk after which the state is synced.
    pub disk_target_bytes: u64,
    /// Synced entries that are kept for followers that lag.
    pub keep_entries: u64,
    /// Maximum bytes of these entries.
    pub keep_bytes: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat_ms: 100,
            election_min_ms: 500,
            election_max_ms: 1000,
        }
    }
}

impl Default for Retention {
    fn default() -> Self {
        Self {
            persist_after_entries: 50_000,
            persist_after_bytes: 64 << 20,
            disk_target_bytes: 256 << 20,
            keep_entries: 20_000,
            keep_bytes: 64 << 20,
        }
    }
}

/// Options of a member.
#[derive(Debug, Clone, Default)]
pub struct MemberOptions {
    /// ID of the member, which must never change.
    pub id: u64,
    /// Host and port that others use for this member; empty if nobody has to reach it.
    ///
    /// The member reports a changed address to the cluster.
    pub address: String,
    /// Members of a new cluster with their addresses. A single member may have an empty one.
    ///
    /// Only used if the log is empty. If it is `None`, a member with an empty log waits until a leader adds it.
    pub first_members: Option<BTreeMap<u64, String>>,
    /// Members in the configuration.
    ///
    /// An address at which one of them replies overrides the address in the log.
    pub configured: Vec<Destination>,
    /// Heartbeat interval and election timeouts.
    pub timing: Timing,
    /// Limits for syncing the state and purging the log.
    pub retention: Retention,
}

/// Reason why a member cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// An error of the log.
    #[error(transparent)]
    Log(#[from] LogError),
    /// An error of the state machine.
    #[error(transparent)]
    Machine(#[from] MachineError),
    /// An error of openraft. Contains its message.
    #[error("{0}")]
    Raft(String),
}

/// Returns the configuration for openraft.
pub(super) fn config(options: &MemberOptions) -> Result<Arc<Config>, StartError> {
    let timing = options.timing;
    let config = Config {
        cluster_name: "filegrid".to_owned(),
        heartbeat_interval: timing.heartbeat_ms,
        election_timeout_min: timing.election_min_ms,
        election_timeout_max: timing.election_max_ms,
        // `log_compaction` triggers snapshots and purges instead, because it counts bytes too.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        // A follower may return on an older copy of its disk. The leader would send it the same entries for ever.
        allow_log_reversion: Some(true),
        // Members with openraft 0.9 have no such message.
        enable_pre_vote: Some(false),
        // A leader that was replaced while it was down would depose its successor by an election at its start.
        enable_leader_restore: Some(false),
        // No transfer shortens the election that follows, so a removed leader gains nothing by staying.
        removed_leader_step_down: StepDownPolicy::After(0),
        ..Config::default()
    };
    let sound = config.validate();
    Ok(Arc::new(
        sound.map_err(|error| StartError::Raft(error.to_string()))?,
    ))
}
