//! Identity of a registry's state.

use super::RowChange;

/// Position of a registry in its history. Registries at the same position have the same rows.
///
/// This holds even if the cluster was restored from a backup in between.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RegistryPosition {
    /// Number of commands that have changed anything.
    pub revision: u64,
    /// CRC32 of the previous `chain` and of the row changes of the last such command, as JSON.
    ///
    /// A restored cluster that has since received other commands differs here at the same revision.
    pub chain: u32,
}

impl RegistryPosition {
    /// Returns the position after the row changes of one more command.
    #[must_use]
    pub(super) fn after(self, changes: &[RowChange]) -> Self {
        let mut sum = crc32fast::Hasher::new();
        sum.update(&self.chain.to_le_bytes());
        for change in changes {
            // Rows always serialise to JSON.
            sum.update(&serde_json::to_vec(change).unwrap_or_default());
        }
        Self {
            revision: self.revision + 1,
            chain: sum.finalize(),
        }
    }
}
