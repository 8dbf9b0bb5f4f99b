//! Snapshot of the state machine that is sent to, or received from, another member.
//!
//! The current rows are the snapshot, so creating one only makes them durable.

use crate::state_machine::{MachineError, MachineInstall, MachineSnapshot};

/// A snapshot in transfer.
pub(crate) enum SnapshotData {
    /// Sent to another member: a view of the local rows.
    Outgoing(Box<dyn MachineSnapshot>),
    /// Received from another member: the rows so far.
    Incoming(Box<dyn MachineInstall>),
}

impl std::fmt::Debug for SnapshotData {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Outgoing(_) => "outgoing snapshot",
            Self::Incoming(_) => "incoming snapshot",
        })
    }
}

impl SnapshotData {
    /// Replaces the live rows by those of the snapshot.
    ///
    /// Calls `install` only for an outgoing snapshot, which has to be copied first.
    ///
    /// # Errors
    ///
    /// Errors of the state machine.
    pub(super) fn finish(
        self,
        install: impl FnOnce() -> Result<Box<dyn MachineInstall>, MachineError>,
        mark: &[u8],
    ) -> Result<(), MachineError> {
        let into = match self {
            Self::Incoming(into) => into,
            Self::Outgoing(mut view) => {
                let mut into = install()?;
                while let Some(chunk) = view.next(crate::limits::SNAPSHOT_CHUNK_MAX_BYTES)? {
                    into.put(chunk)?;
                }
                into
            }
        };
        into.finish(mark)
    }
}
