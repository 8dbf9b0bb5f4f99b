//! Facts that a node sends with each request for the overview. No member stores them.

use std::collections::BTreeMap;
use std::fmt;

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
