//! The cluster version: shows it with the level of each process, and raises it.
//!
//! A cluster is asked through its members. A single server has no listener for that, so its operator's API serves.

use filegrid_common::cluster_version::Level;
use filegrid_common::registry::RegistryCommand;
use filegrid_meta::node_api::{ClusterLevels, check_raise, check_version};
use serde_json::{Value, json};

use crate::admin_client::AdminClient;
use crate::client::OperatorClient;
use crate::output::CommandOutput;

const PATH: &str = "/admin/cluster-version";

impl OperatorClient {
    /// Shows the cluster version, and the level of each member and node.
    ///
    /// # Errors
    ///
    /// Message with the cause, if no member replies.
    pub async fn show_version(&self) -> Result<CommandOutput, String> {
        Ok(show(&ClusterLevels::read(&self.client).await?))
    }

    /// Raises the cluster version to the level of this program.
    ///
    /// # Errors
    ///
    /// Names the members and nodes that are older or do not reply.
    pub async fn raise_version(&self) -> Result<CommandOutput, String> {
        self.change(&RegistryCommand::RaiseVersion { level: Level::OWN })
            .await?;
        self.show_version().await
    }

    /// Checks that each process understands a command.
    ///
    /// An older member would not refuse a field that it lacks.
    pub(crate) async fn check_level(&self, command: &RegistryCommand) -> Result<(), String> {
        match command.min_level() {
            needed if needed <= Level::BASE => Ok(()),
            needed if matches!(command, RegistryCommand::RaiseVersion { .. }) => {
                check_raise(&self.client, needed).await
            }
            needed => check_version(needed, ClusterLevels::read(&self.client).await?.version),
        }
    }
}

impl AdminClient {
    /// Works like [`OperatorClient::show_version`].
    ///
    /// # Errors
    ///
    /// Message with the cause.
    pub fn show_version(&self) -> Result<CommandOutput, String> {
        let reply = self.find(PATH)?;
        show_reply(reply.ok_or("cannot read the cluster version: the node is older than 0.4.0; upgrade it")?)
    }

    /// Raises the cluster version to the level of the node.
    ///
    /// # Errors
    ///
    /// Names the members and nodes that are older or do not reply.
    pub fn raise_version(&self) -> Result<CommandOutput, String> {
        // An older node would only reply that it has no such route.
        self.show_version()?;
        show_reply(self.post(&format!("{PATH}/raise"))?)
    }
}

fn show_reply(reply: Value) -> Result<CommandOutput, String> {
    let levels = serde_json::from_value(reply);
    Ok(show(&levels.map_err(|error| {
        format!("cannot read the reply of the node: {error}")
    })?))
}

fn show(levels: &ClusterLevels) -> CommandOutput {
    let mut lines = vec![format!("cluster version {}\n", levels.version)];
    lines.extend(levels.processes().map(|(kind, process)| match process.level {
        Some(level) => format!("{kind} {}: level {level}\n", process.id),
        None => format!(
            "{kind} {}: unknown level; it is stopped, unreachable or older than 0.4.0\n",
            process.id
        ),
    }));
    let lowest = levels
        .processes()
        .map(|(_, process)| process.level)
        .min()
        .flatten();
    if levels.nodes.is_none() {
        lines.push("the members cannot list the nodes at the moment\n".to_owned());
    } else if lowest > Some(levels.version) {
        lines.push("all processes are upgraded; `cluster raise-version` completes the upgrade\n".to_owned());
    }
    CommandOutput::new(lines.concat(), json!(levels))
}
