//! State that all tasks of the storage thread share.

use std::path::PathBuf;
use std::sync::Arc;

use filegrid_auth::RegistryWriter;
use filegrid_base::metrics::Health;
use filegrid_cluster::metadata::MetadataClient;
use filegrid_store::{EventLog, RemoteFile, StoreClient, StoreError, log_of};
use filegrid_targets::Targets;
use filegrid_tree::{AssociationId, TreePath};
use tokio::sync::{mpsc, watch};

use crate::mirrors::TargetJobs;

/// Everything that mirrors, retention and recovery need. Cheap to clone.
#[derive(Clone)]
pub struct StorageContext {
    /// Registry, which has the mirrors and retention rules.
    pub registrar: Arc<RegistryWriter>,
    /// Events, and the rows with the state of their consumers.
    pub events: EventLog,
    /// Reads and changes files.
    pub client: StoreClient,
    /// Storage targets.
    pub targets: Arc<Targets>,
    /// Running jobs that depend on them.
    pub jobs: Arc<TargetJobs>,
    /// Client of the metadata cluster.
    pub cluster: Arc<MetadataClient>,
    /// Receives the state for the metrics.
    pub health: Arc<Health>,
    /// Directory of the node.
    pub data: PathBuf,
    /// ID of this node.
    pub node: u64,
    /// Number of its logs.
    pub logs: u8,
    /// Receives files whose content has to come back from a target, in the background.
    pub recalls: mpsc::Sender<RemoteFile>,
}

impl StorageContext {
    /// Returns true if this node has the files of an association, and may change them.
    #[must_use]
    pub fn is_home(&self, association: AssociationId) -> bool {
        let registry = self.registrar.registry();
        registry.current().is_home_node(association, self.node) && !registry.is_cut_off()
    }

    /// Waits until the log of an association serves requests, and has counted the changes that are visible.
    ///
    /// # Errors
    ///
    /// If the log is fenced.
    pub async fn wait_for_log(&self, association: AssociationId) -> Result<(), StoreError> {
        let root = TreePath::root();
        self.client.read(association, &root, 0, 0..0).await.map(drop)
    }

    /// Waits until the metadata cluster has all changes of an association that this node has now.
    ///
    /// # Errors
    ///
    /// If the log is fenced.
    pub async fn wait_until_shipped(&self, association: AssociationId) -> Result<(), StoreError> {
        self.wait_for_log(association).await?;
        self.cluster.wait_shipped(log_of(association, self.logs)).await;
        Ok(())
    }
}

/// Stops the tasks that have its [`StopSignal`]. Dropping it stops them too.
#[derive(Debug)]
pub struct StopSender(watch::Sender<bool>);

impl StopSender {
    /// Stops the tasks.
    pub fn stop(&self) {
        self.0.send_replace(true);
    }
}

/// Tells a task that it must end.
#[derive(Debug, Clone)]
pub struct StopSignal(watch::Receiver<bool>);

impl StopSignal {
    /// Creates a signal and its sender.
    #[must_use]
    pub fn channel() -> (StopSender, Self) {
        let (sender, receiver) = watch::channel(false);
        (StopSender(sender), Self(receiver))
    }

    /// Returns true if the task must end.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        *self.0.borrow() || self.0.has_changed().is_err()
    }

    /// Waits until the task must end.
    pub async fn stopped(&mut self) {
        // An error means that the sender is gone.
        let _ = self.0.wait_for(|is_stopped| *is_stopped).await;
    }
}
