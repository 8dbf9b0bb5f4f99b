//! Facts that a node sends with each request for the overview. No member stores them.

use std::collections::BTreeMap;
use std::fmt;

use filegrid_common::calendar;
use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};

/// Learners of a node by group, each with the Unix time in milliseconds of its last change, if any.
pub type LearnerTimes = BTreeMap<u64, Option<i64>>;

/// Request of a node for the overview.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    /// Its zone and host.
    pub site: Site,
    /// Sites of other nodes that its last overview lacked.
    ///
    /// So a new leader learns those of nodes that are down.
    pub other_sites: BTreeMap<u64, Site>,
    /// Bytes that a new replica may take; `None` if no disk has replied.
    pub room_bytes: Option<u64>,
    /// Its learners.
    pub learners: LearnerTimes,
    /// Reason why each of them has ended its last catch-up, by group.
    pub refusals: BTreeMap<u64, Obstacle>,
    /// Groups whose primary it is.
    pub served: BTreeMap<u64, ServedGroup>,
    /// Its replicas, by group. A node of version 0.4 sends none.
    pub replicas: BTreeMap<u64, ReplicaReport>,
}

/// What a replica knows of itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicaReport {
    /// True if it serves the clients of its group.
    pub is_serving: bool,
    /// Reason why it could not serve as primary; `None` once it serves or is in sync again.
    pub failure: Option<String>,
    /// True if that reason is that all replicas in sync lack changes which the members have.
    pub has_lost: bool,
    /// Its state; `None` while it gets each change, and before it has read its logs.
    pub copy: Option<StoredCopy>,
    /// Number of large files that its rows refer to and its disk lacks; `None` before it has searched.
    pub missing_files: Option<u64>,
    /// True if it has searched, and no other replica in sync has one of those files.
    pub is_whole: bool,
    /// True if its disk does not work, or has made it give way a short time ago.
    pub has_sick_disk: bool,
}

/// State of a replica that gets no changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredCopy {
    /// False if it has never completed a catch-up, or has removed files to make room for one.
    pub is_complete: bool,
    /// Its position: the number of changes in all its logs.
    pub changes: u64,
    /// Time that its last change contains, in Unix milliseconds.
    pub changed_ms: Option<i64>,
}

impl fmt::Display for StoredCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.is_complete {
            return f.write_str("has no complete copy");
        }
        if let Some(time_ms) = self.changed_ms {
            write!(f, "has no changes after {}, and ", calendar::in_seconds(time_ms))?;
        }
        write!(f, "is at position {}", self.changes)
    }
}

impl ReplicaReport {
    /// Returns true if it is known to have no usable copy.
    #[must_use]
    pub fn is_partial(&self) -> bool {
        self.copy.is_some_and(|copy| !copy.is_complete)
    }

    /// Returns a predicate for each fact that an operator should know, such as `lacks 2 large files`.
    #[must_use]
    pub fn remarks(&self) -> Vec<String> {
        let files = match self.missing_files {
            Some(count @ 1..) if self.is_whole => {
                Some(format!("lacks {count} large files that no replica in sync has"))
            }
            Some(count @ 1..) => Some(format!("lacks {count} large files")),
            None if self.copy.is_none() => Some("has not checked yet if it has all files".to_owned()),
            Some(0) | None => None,
        };
        let remarks = [
            self.copy.map(|copy| copy.to_string()),
            files,
            self.has_sick_disk
                .then(|| "has a disk that has stalled or failed".to_owned()),
            self.failure
                .as_ref()
                .map(|cause| format!("cannot serve: {cause}")),
        ];
        remarks.into_iter().flatten().collect()
    }
}

/// Failure domains of a node. One that is empty is unknown, and is shared with no other node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Site {
    /// The setting `zone`.
    pub zone: String,
    /// ID of the running kernel, which the containers of a machine share.
    pub host: String,
}

/// A group as its primary reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServedGroup {
    /// Bytes of its files and bins; `None` until they are measured.
    pub bytes: Option<u64>,
    /// Bytes of its largest associations.
    pub largest: BTreeMap<AssociationId, u64>,
    /// Replicas that are not current, by node.
    pub catch_ups: BTreeMap<u64, CatchUp>,
}

/// Progress or obstacle of a learner.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CatchUp {
    /// Bytes of the primary's files that this attempt has copied, or has found to be equal.
    pub done_bytes: u64,
    /// Bytes of all these files; `None` until they are measured.
    pub total_bytes: Option<u64>,
    /// Estimate from the rate of the last minute, in seconds.
    pub remaining_s: Option<u64>,
    /// Reason why it does not get further.
    pub obstacle: Option<Obstacle>,
}

/// Reason why a learner does not catch up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "code", rename_all = "kebab-case")]
pub enum Obstacle {
    /// Its node does not run, or does not reach the members.
    NodeDown,
    /// The same holds for the node of the primary.
    NoPrimary,
    /// The primary cannot connect to it.
    CannotConnect {
        /// Address of its relay.
        address: String,
        /// Error of the last attempt.
        cause: String,
    },
    /// Its disk is too full.
    NoRoom,
    /// It keeps confirmed changes that the primary lacks.
    NewerChanges,
    /// The last catch-up has ended with another error.
    Failed {
        /// That error.
        cause: String,
    },
    /// An obstacle that only a later version knows.
    #[serde(other)]
    Unknown,
}

impl Obstacle {
    /// Returns its stable name for programs.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::NodeDown => "node-down",
            Self::NoPrimary => "no-primary",
            Self::CannotConnect { .. } => "cannot-connect",
            Self::NoRoom => "no-room",
            Self::NewerChanges => "newer-changes",
            Self::Failed { .. } => "failed",
            Self::Unknown => "unknown",
        }
    }

    /// Returns true if the learner refuses the catch-up on purpose.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::NoRoom | Self::NewerChanges)
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NodeDown => f.write_str("its node is down"),
            Self::NoPrimary => f.write_str("no primary runs"),
            Self::CannotConnect { address, cause } => write!(f, "cannot connect to {address}: {cause}"),
            Self::NoRoom => f.write_str("its disk has no room for the replica"),
            Self::NewerChanges => f.write_str("it refuses to give up newer changes that the primary lacks"),
            Self::Failed { cause } => write!(f, "the last catch-up has failed: {cause}"),
            Self::Unknown => f.write_str("the log of its node has the reason"),
        }
    }
}

impl From<Obstacle> for CatchUp {
    fn from(obstacle: Obstacle) -> Self {
        Self {
            obstacle: Some(obstacle),
            ..Self::default()
        }
    }
}

impl fmt::Display for CatchUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.obstacle, self.total_bytes) {
            (Some(obstacle), _) => return obstacle.fmt(f),
            (None, None) => return f.write_str("catching up"),
            (None, Some(total_bytes)) => {
                // The changes of the meantime follow the last file.
                let percent = u128::from(self.done_bytes) * 100 / u128::from(total_bytes.max(1));
                write!(f, "catching up, {} % done", percent.min(99))?;
            }
        }
        match self.remaining_s {
            None => Ok(()),
            Some(seconds @ ..120) => write!(f, ", about {seconds} s left"),
            Some(seconds @ ..7200) => write!(f, ", about {} min left", seconds / 60),
            Some(seconds) => write!(f, ", about {} h left", seconds / 3600),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn obstacles_of_later_versions_are_read() {
        let read = |text: &str| serde_json::from_str::<Obstacle>(text).unwrap();
        assert_eq!(read(r#"{"code":"no-room"}"#), Obstacle::NoRoom);
        assert_eq!(read(r#"{"code":"flood","depth":3}"#), Obstacle::Unknown);
    }

    #[test]
    fn progress_has_a_share_and_a_time() {
        let shown = |done_bytes, remaining_s| {
            let catch_up = CatchUp {
                done_bytes,
                total_bytes: Some(200),
                remaining_s,
                obstacle: None,
            };
            catch_up.to_string()
        };
        assert_eq!(shown(0, None), "catching up, 0 % done");
        assert_eq!(shown(50, Some(600)), "catching up, 25 % done, about 10 min left");
        assert_eq!(shown(u64::MAX, Some(0)), "catching up, 99 % done, about 0 s left");
    }
}
