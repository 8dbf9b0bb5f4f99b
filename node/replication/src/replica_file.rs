//! The file `replica`: ID of a replica, and the newest configuration of its group that it has obeyed.

use std::io;
use std::path::{Path, PathBuf};

use filegrid_common::registry::Group;
use serde::{Deserialize, Serialize};

use crate::file_ops::create_directories;
use crate::system::{fs, new_replica_id};

/// Contents of the file, as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplicaFile {
    /// Random ID, so that an empty disk never counts for the one that it replaces.
    pub id: u64,
    pub group: Option<Group>,
}

impl ReplicaFile {
    pub(crate) fn path(directory: &Path) -> PathBuf {
        directory.join("replica")
    }

    /// Returns a replica that nobody knows.
    pub(crate) fn fresh() -> io::Result<Self> {
        let id = new_replica_id()?;
        Ok(Self { id, group: None })
    }

    /// Reads the file; `None` if it is missing. Blocks.
    pub(crate) fn read(directory: &Path) -> io::Result<Option<Self>> {
        match fs::read(Self::path(directory)) {
            Ok(json) => Ok(Some(serde_json::from_slice(&json)?)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Creates or replaces the file durably. Blocks.
    pub(crate) fn write(&self, directory: &Path) -> io::Result<()> {
        create_directories(directory)?;
        fs::require_version(directory)?;
        fs::replace(&Self::path(directory), &serde_json::to_vec(self)?)
    }

    /// Returns true if the group has other replicas, so that only the cluster knows which one is primary.
    pub(crate) fn has_others(&self) -> bool {
        self.group.as_ref().is_some_and(|group| !group.is_alone())
    }
}
