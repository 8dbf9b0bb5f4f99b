//! Lets the member of the last machine found a new cluster, as `filegrid rescue` has requested.
//!
//! The member begins empty, and the node of its machine sends it accounts, groups and tree. The member then makes the
//! replicas of that node primary.
//!
//! The old state is not used, because the state of a learner may be much older than the copy of the node.
//!
//! # Crash
//!
//! The request stays in the data directory until the last step is done, and each step can be repeated. The old state of
//! the member is moved to `before-NAME` in that directory, and never deleted.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use filegrid_common::atomic_file::sync_parent;
use filegrid_common::registry::{Group, GroupChange, Registry, RegistryCommand};
use filegrid_common::text_file;
use serde::{Deserialize, Serialize};

use crate::cluster_state::StoreCommand;
use crate::node_api::NodeService;

/// Pause before each look at the registry.
const PAUSE: Duration = Duration::from_millis(250);
/// Number of looks without work after which the rescue ends.
///
/// A replica may report a group that the registry lacked.
const QUIET_COUNT: u32 = 20;

/// Request for a rescue, as JSON in the data directory of the member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RescueRequest {
    /// Name of the new cluster. The request has no effect until the configuration has this name.
    pub cluster: String,
    /// ID of the node on this machine.
    pub node: u64,
    /// IDs of the nodes that are lost.
    pub lost: Vec<u64>,
}

impl RescueRequest {
    /// Returns the path of the request in a data directory.
    #[must_use]
    pub fn path(data: &Path) -> PathBuf {
        data.join("rescue.json")
    }

    /// Reads the request in a data directory, if there is one.
    ///
    /// # Errors
    ///
    /// A message that names the file and the cause.
    pub fn read(data: &Path) -> Result<Option<Self>, String> {
        let path = Self::path(data);
        let request = match text_file::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            text => text.and_then(|text| Ok(serde_json::from_str(&text)?)),
        };
        request.map_err(|error| format!("cannot read {}: {error}", path.display()))
    }

    /// Moves the state of the old cluster aside, unless that is done.
    ///
    /// Needs the lock of the directory. Blocks.
    pub(crate) fn set_old_state_aside(&self, data: &Path) -> Result<(), String> {
        let name = self
            .cluster
            .replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
        let aside = data.join(format!("before-{name}"));
        let unfinished = aside.with_extension("unfinished");
        let set_aside = || {
            if aside.try_exists()? {
                return Ok(());
            }
            std::fs::create_dir_all(&unfinished)?;
            for name in ["log", "rows"] {
                if data.join(name).try_exists()? {
                    std::fs::rename(data.join(name), unfinished.join(name))?;
                }
            }
            sync_parent(&unfinished.join("log"))?;
            sync_parent(&unfinished)?;
            std::fs::rename(&unfinished, &aside)?;
            sync_parent(&aside)
        };
        set_aside().map_err(|error| format!("cannot move the old state to {}: {error}", aside.display()))
    }

    /// Makes the replicas of the node primary, removes the lost nodes, and then deletes the request.
    pub(crate) async fn complete(self, nodes: NodeService, data: PathBuf) {
        let mut quiet = 0;
        while quiet < QUIET_COUNT {
            tokio::time::sleep(PAUSE).await;
            let registry = nodes.store().registry();
            let commands = self.next_commands(&registry);
            let is_waiting = registry.groups().any(|group| self.is_waiting(group));
            let is_done = registry.is_taken_over(self.node) && commands.is_empty() && !is_waiting;
            quiet = if is_done { quiet + 1 } else { 0 };
            for command in commands {
                if let Ok(command) = StoreCommand::Registry(command).encode() {
                    // The next look shows what is left to do.
                    let _ = nodes.member().propose(&command).await;
                }
            }
        }
        let path = Self::path(&data);
        match std::fs::remove_file(&path).and_then(|()| sync_parent(&path)) {
            Ok(()) => tracing::info!("the rescue is complete"),
            Err(error) => tracing::warn!(%error, "cannot delete the request of the completed rescue"),
        }
    }

    /// Returns true if a group with a replica on the node waits for the reports of lost nodes.
    fn is_waiting(&self, group: &Group) -> bool {
        !group.is_confirmed() && group.has_replica(self.node)
    }

    fn next_commands(&self, registry: &Registry) -> Vec<RegistryCommand> {
        // The replica may know a newer configuration of its group than the node's copy of the registry had.
        let has_reported = |group: &Group| group.reported.iter().any(|nodes| nodes.contains(&self.node));
        let groups = registry
            .groups()
            .filter(|group| self.is_waiting(group) && has_reported(group));
        let forced = groups.map(|group| RegistryCommand::ChangeGroup {
            id: group.id,
            change: GroupChange::ForcePrimary(self.node),
        });
        let is_listed = |id: &&u64| registry.node(**id).is_some_and(|node| !node.is_leaving);
        let lost = self.lost.iter().filter(is_listed);
        forced
            .chain(lost.map(|id| RegistryCommand::RemoveNode { node: *id }))
            .collect()
    }
}
