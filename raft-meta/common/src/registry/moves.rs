//! Moves of associations from one home node to another.

use serde::{Deserialize, Serialize};

/// Unfinished move of an association.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssociationMove {
    /// Home node at its beginning: the source.
    pub from: u64,
    /// Home node at its end: the destination.
    pub to: u64,
    /// Begins at the revision of the registry, and rises with each step but the switch. Commands name it.
    pub version: u64,
    /// Present phase.
    pub phase: MovePhase,
    /// True if it may break running transfers.
    pub interrupts: bool,
    /// Reason why it does not proceed, for the operator; empty if there is none.
    pub obstacle: String,
}

/// Phase of a move, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MovePhase {
    /// The source copies, and serves clients as usual.
    Copying,
    /// New requests wait on all nodes, and running ones finish.
    Draining,
    /// The source serves nobody, and copies the rest.
    Frozen,
    /// The destination is the home node, and has not opened the association yet.
    Switched,
}

/// Command for the move of an association.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveCommand {
    /// Begins or changes a move. One to its source cancels it.
    Begin {
        /// The destination.
        to: u64,
        /// True if it may break running transfers.
        interrupts: bool,
    },
    /// Sets the phase, for the source. Its earlier commands have no effect afterwards.
    Advance {
        /// Version that the source knows.
        version: u64,
        /// The phase, which may be the same or an earlier one.
        phase: MovePhase,
        /// Reason why the move does not proceed.
        obstacle: String,
    },
    /// Ends a switched move with this version: the destination serves, and the source may erase its copy.
    Finish(u64),
    /// Undoes the switch with this version, because the destination has lost its copy.
    Return(u64),
    /// Corrects a cluster that was restored to a time before a move.
    Reclaim {
        /// Node that has the files.
        node: u64,
        /// Generation in which it has got them.
        generation: u64,
    },
    /// Changes nothing. The sender has the current registry afterwards.
    Confirm,
}

impl MoveCommand {
    /// Returns the group whose primary alone may send the command during a move.
    #[must_use]
    pub fn sender(&self, moving: Option<&AssociationMove>) -> Option<u64> {
        match self {
            Self::Begin { .. } | Self::Confirm => None,
            Self::Advance { .. } => moving.map(|moving| moving.from),
            Self::Finish(_) | Self::Return(_) => moving.map(|moving| moving.to),
            Self::Reclaim { node, .. } => Some(*node),
        }
    }
}
