//! Backup of the whole cluster in one file: registry, tree, and shipping progress of all nodes.
//!
//! # Layout
//!
//! Numbers are little endian.
//!
//! | part | bytes |
//! |---|---|
//! | header | `FGBACKUP` (8), version, 1 (4), length of the JSON (4), a [`Header`] as JSON, CRC32 of all before (4) |
//! | frame, any number | length of the rows (4), rows as in [`chunk`](filegrid_common::chunk) |
//! | end | zero (4), number of rows (8), CRC32 of all before (4) |
//!
//! Rows are ordered by their keys, and no key occurs twice. No bytes follow the end.

mod read;
mod restore;
mod single_server;
#[cfg(test)]
mod tests;
mod write;

use filegrid_common::clock;
use serde::{Deserialize, Serialize};

use crate::raft::applied_of;
use crate::state_machine::{MachineError, MachineSnapshot};

pub use self::read::BackupReader;
pub use self::restore::restore;
pub use self::single_server::{SingleServer, create_member};
pub use self::write::{BackupWriter, applied_entries, write_store};

const MAGIC: &[u8; 8] = b"FGBACKUP";
/// Version of the format. Other versions are refused.
pub const FORMAT: u32 = 1;

/// Header of a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// Name of the cluster.
    pub cluster: String,
    /// Number of entries applied since the cluster was created. The state is that after the last one.
    pub applied: u64,
    /// Time when the backup began, in Unix milliseconds by the clock of the member.
    pub taken_ms: i64,
}

impl Header {
    /// Returns the header for a backup of a snapshot that begins now; `None` if its mark is invalid.
    pub(crate) fn of(cluster: &str, rows: &dyn MachineSnapshot) -> Option<Self> {
        Some(Self {
            cluster: cluster.to_owned(),
            applied: applied_of(rows.mark())?,
            taken_ms: clock::now_ms(),
        })
    }
}

/// Reason why a backup cannot be written, read or restored.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// An I/O error.
    #[error("{0}")]
    Disk(#[from] std::io::Error),
    /// The file is no backup, or an incomplete or damaged one.
    #[error("not a complete backup: {0}")]
    Damaged(String),
    /// The backup cannot be restored there. Contains the message.
    #[error("{0}")]
    Refused(String),
}

impl From<MachineError> for BackupError {
    fn from(error: MachineError) -> Self {
        match error {
            MachineError::Disk(why) => Self::Disk(std::io::Error::other(why)),
            MachineError::Damaged(why) => Self::Damaged(why),
        }
    }
}
