//! Describes the replicas in a `DATA` for a person who is about to rely on them.

use std::fmt;
use std::path::{Path, PathBuf};

use filegrid_meta::node_api::StoredCopy;

use crate::placement::directories;
use crate::position::read_copy;
use crate::replica_file::ReplicaFile;

/// A replica as its own files describe it. Its group may have changed while its node was off.
pub struct StoredReplica {
    /// ID of its group.
    pub group: u64,
    /// True if it was in sync when it last stored a configuration.
    pub was_in_sync: bool,
    role: &'static str,
    /// `None` if it cannot be read.
    copy: Option<StoredCopy>,
}

impl fmt::Display for StoredReplica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "group {:016x}: this replica was {}, and ",
            self.group, self.role
        )?;
        match &self.copy {
            Some(copy) => copy.fmt(f),
            None => f.write_str("cannot be read"),
        }
    }
}

/// Returns the replicas in a `DATA` and on the further disks of its node. Blocks, and changes nothing.
#[must_use]
pub fn stored_replicas(data: &Path, more_data: &[PathBuf], node: u64) -> Vec<StoredReplica> {
    let describe = |directory: &Path| {
        let file = ReplicaFile::read(directory).ok()??;
        let group = file.group?;
        let was_in_sync = group.may_lead(node, file.id);
        let role = match was_in_sync {
            true if group.primary == node => "the primary",
            true => "a backup in sync",
            false if group.has_replica(node) => "catching up",
            false => "dropped by its group",
        };
        Some(StoredReplica {
            group: group.id,
            was_in_sync,
            role,
            copy: read_copy(directory).ok(),
        })
    };
    let others = directories(data, more_data).into_iter();
    let others = others.filter_map(|(_, directory)| describe(&directory));
    describe(data).into_iter().chain(others).collect()
}
