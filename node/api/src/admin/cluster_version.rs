//! `/admin/cluster-version`: the cluster version, and the protocol level of each process.

use filegrid_base::error::Error;
use filegrid_common::cluster_version::Level;
use filegrid_common::registry::RegistryCommand;
use filegrid_http::exchange::Exchange;

use super::Admin;

impl Admin {
    pub(super) async fn read_cluster_version(&self, exchange: &mut Exchange) -> Result<(), Error> {
        self.json_of(exchange, &self.cluster.levels().await?).await
    }

    /// Raises the cluster version to the level of this node.
    pub(super) async fn raise_cluster_version(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let level = Level::OWN;
        self.registrar
            .submit(RegistryCommand::RaiseVersion { level })
            .await?;
        self.read_cluster_version(exchange).await
    }
}
