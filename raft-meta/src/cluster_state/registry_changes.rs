//! Recent changes of the registry, for nodes that follow it.

use std::collections::VecDeque;

use filegrid_common::registry::{RegistryPosition, RowChange};

use crate::limits::REGISTRY_HISTORY_MAX_BYTES;

/// Changes of one command.
struct Step {
    before: RegistryPosition,
    changes: Vec<RowChange>,
    bytes: usize,
}

/// Recent changes up to a size limit. They are only kept in memory.
///
/// A follower whose position is not among them receives the whole registry.
#[derive(Default)]
pub(super) struct History {
    steps: VecDeque<Step>,
    bytes: usize,
}

impl History {
    /// Adds the changes of a command, and removes the oldest ones over the limit.
    pub(super) fn push(&mut self, before: RegistryPosition, changes: Vec<RowChange>, bytes: usize) {
        self.bytes += bytes;
        self.steps.push_back(Step {
            before,
            changes,
            bytes,
        });
        while self.bytes > REGISTRY_HISTORY_MAX_BYTES
            && let Some(oldest) = self.steps.pop_front()
        {
            self.bytes -= oldest.bytes;
        }
    }

    /// Returns the changes since a position, or `None` if they are no longer known.
    pub(super) fn since(&self, position: RegistryPosition) -> Option<Vec<RowChange>> {
        let from = self.steps.iter().position(|step| step.before == position)?;
        let steps = self.steps.iter().skip(from);
        Some(steps.flat_map(|step| step.changes.iter().cloned()).collect())
    }
}
