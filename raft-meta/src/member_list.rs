//! File in which a node, a member or `filegridctl` remembers the members of its cluster.
//!
//! A remembered list of members ends with a change of the configuration. After a restore or a rescue, the remembered
//! members may still run the old cluster.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use filegrid_common::atomic_file::sync_parent;
use filegrid_common::rpc::Destination;
use filegrid_common::text_file;
use serde::{Deserialize, Serialize};

use crate::config;
use crate::config_files::listed;

/// Contents of the file, as JSON. Members are written as in a configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberList {
    /// Name of the cluster.
    pub cluster: String,
    /// Members in the configuration of the process that has written the file.
    pub configured: Vec<String>,
    /// Members that the cluster had at that time.
    pub members: Vec<String>,
    /// Numbers of the voters. Only a member records them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub voters: Vec<u64>,
    /// Number that no present or former member exceeds. Only a member records it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub highest: Option<u64>,
}

impl MemberList {
    /// Returns the path of the file in the data directory of a node or a member.
    #[must_use]
    pub fn in_data(data: &Path) -> PathBuf {
        data.join("members.json")
    }

    /// Returns the path of the file for a configuration of `filegridctl`.
    #[must_use]
    pub fn beside(configuration: &Path) -> PathBuf {
        configuration.with_extension("members.json")
    }

    pub(crate) fn new(cluster: &str, configured: &[Destination], members: &[Destination]) -> Self {
        Self {
            cluster: cluster.to_owned(),
            configured: configured.iter().map(listed).collect(),
            members: members.iter().map(listed).collect(),
            ..Self::default()
        }
    }

    /// Reads the file.
    ///
    /// Returns `None` if it is missing, unreadable or damaged: the configuration then applies.
    #[must_use]
    pub fn read(path: &Path) -> Option<Self> {
        serde_json::from_str(&text_file::read(path).ok()?).ok()
    }

    /// Returns the members, unless the configuration has changed since the file was written.
    ///
    /// An operator who names another cluster or other members knows better than the file.
    #[must_use]
    pub fn members_for(&self, cluster: &str, configured: &[Destination]) -> Option<Vec<Destination>> {
        let is_same =
            self.cluster == cluster && configured.iter().map(listed).eq(self.configured.iter().cloned());
        let members = config::members(&self.members).ok();
        members.filter(|members| is_same && !members.is_empty())
    }

    /// Replaces the file atomically. Blocks.
    pub(crate) fn write(&self, path: &Path) -> io::Result<()> {
        // Root may run `filegridctl` in the directory of another user, who must not redirect it by a link.
        let fresh = path.with_extension("new");
        let _ = std::fs::remove_file(&fresh);
        let mut options = File::options();
        let mut file = options.write(true).create_new(true).mode(0o600).open(&fresh)?;
        file.write_all(&serde_json::to_vec(self)?)?;
        file.sync_all()?;
        std::fs::rename(fresh, path)?;
        sync_parent(path)
    }
}
