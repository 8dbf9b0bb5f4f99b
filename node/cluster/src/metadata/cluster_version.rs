//! The cluster version on a node: checks each command against it before the proposal, and raises it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::trusted_clock;
use filegrid_common::cluster_version::Level;
use filegrid_common::registry::{Registry, RegistryCommand};
use filegrid_meta::cluster_state::{Reply, StoreCommand};
use filegrid_meta::node_api::{ClusterLevels, check_raise, check_version, report_level};

use super::MetadataClient;
use super::backend::MetadataBackend;
use super::session::{Session, unexpected};
use crate::limits::LIST_RETRY_S;

impl MetadataClient {
    /// Returns the cluster version, and the level of each member and node.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] if no member replies.
    pub fn levels(&self) -> impl Future<Output = Result<ClusterLevels, Error>> {
        self.query(|session| async move {
            let registry = &session.context().registry;
            let version = registry.current().cluster_version();
            let MetadataBackend::External(client) = session.backend() else {
                return Ok(ClusterLevels::of_single_server(version, registry.host()));
            };
            ClusterLevels::read(client).await
        })
    }
}

impl MetadataBackend {
    /// Raises the cluster version, if each process has the level.
    pub(super) async fn raise_version(&self, level: Level) -> Result<(), String> {
        if let Self::External(client) = self {
            check_raise(client, level).await?;
        }
        let command = StoreCommand::Registry(RegistryCommand::RaiseVersion { level });
        match self.propose(&command).await? {
            Reply::Registry(Ok(_)) => Ok(()),
            other => Err(unexpected(&other)),
        }
    }
}

impl Session {
    /// Reports the level of this node to external members, and compares their clocks. Never ends.
    pub(super) async fn report_level(self: Arc<Self>) {
        if let MetadataBackend::External(client) = self.backend() {
            report_level(client, trusted_clock::note_members).await;
        }
    }

    /// Returns a command in a form that each process understands, or refuses it.
    ///
    /// Raises the cluster version if the command needs that and [may do it](RegistryCommand::may_raise_version).
    pub(super) async fn for_all_processes(&self, command: RegistryCommand) -> Result<RegistryCommand, Error> {
        let (registry, needed) = (self.context().registry.current(), command.min_level());
        if needed <= Level::BASE {
            return self.for_version_0_2(&registry, command).await;
        }
        if let Err(cause) = check_version(needed, registry.cluster_version()) {
            if !command.may_raise_version() {
                return Err(not_yet(cause));
            }
            // An invalid request must not end the possibility to roll back.
            registry.resolve(&command)?;
            self.backend().raise_version(needed).await.map_err(not_yet)?;
            tracing::info!(version = %needed, "raised the cluster version");
        }
        Ok(command)
    }

    /// Removes the author of a command, or refuses it, while a process runs 0.2.0.
    ///
    /// The registry does not store the step to 0.3, so the processes are probed. One that does not reply is being
    /// upgraded or is gone, and prevents nothing.
    async fn for_version_0_2(
        &self,
        registry: &Registry,
        command: RegistryCommand,
    ) -> Result<RegistryCommand, Error> {
        let is_new = command.min_level() > Level::V0_2;
        let is_upgraded = self.is_upgraded.load(Ordering::Relaxed)
            || registry.cluster_version() > Level::BASE
            || registry.replication().is_some()
            || registry.configurations().next().is_some()
            || registry.announced_secrets_keys().next().is_some();
        if let MetadataBackend::External(client) = self.backend()
            && !is_upgraded
            && (is_new || matches!(command, RegistryCommand::Audited { .. }))
            && let Ok(levels) = ClusterLevels::read_quickly(client).await
        {
            match levels.name_older(Level::V0_3) {
                Some(older) if is_new => {
                    return Err(not_yet(format!(
                        "cannot make this change yet: {older}, or has just stopped; upgrade all members and nodes first"
                    )));
                }
                Some(_) => return Ok(command.without_author()),
                None => {
                    let is_certain =
                        levels.nodes.is_some() && levels.members.iter().all(|one| one.level.is_some());
                    self.is_upgraded.store(is_certain, Ordering::Relaxed);
                }
            }
        }
        Ok(command)
    }
}

/// Returns the error for a change that succeeds once the upgrade is complete.
fn not_yet(detail: String) -> Error {
    Error::Unavailable {
        detail,
        retry_after: Duration::from_secs(LIST_RETRY_S),
    }
}
