//! State that all jobs with storage targets share.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use filegrid_auth::RegistryWriter;
use filegrid_base::metrics::Health;
use filegrid_cluster::metadata::MetadataClient;
use filegrid_files::Senders;
use filegrid_flows::{DataAge, FlowContext};
use filegrid_jobs::{JobKind, Supervisor};
use filegrid_steps::StepRunner;
use filegrid_store::{CachedContent, EventLog, StoreClient, StoreError, log_of};
use filegrid_targets::{FileAccess, Targets};
use filegrid_tree::AssociationId;
use tokio::sync::mpsc;

use crate::mirrors::{Mirrors, awaited_mirrors, older_data_reason};
use crate::saved_rounds::SavedRounds;
use crate::target_work::TargetWork;

/// Everything that mirrors, retention, backups and recovery need. Cheap to clone.
#[derive(Clone)]
pub struct LifecycleContext {
    /// Registry, which has the mirrors and retention rules.
    pub registrar: Arc<RegistryWriter>,
    /// Events, and the rows with the state of their consumers.
    pub events: EventLog,
    /// Reads and changes files.
    pub client: StoreClient,
    /// Readers of remote content, and the space of its cache.
    pub cache: CachedContent,
    /// Requests the content of files.
    pub(crate) accesses: mpsc::UnboundedSender<FileAccess>,
    /// Files that clients may not have finished. The gate of the node marks them.
    pub senders: Arc<Senders>,
    /// Storage targets.
    pub targets: Arc<Targets>,
    /// Runs the steps of flows.
    pub steps: Arc<StepRunner>,
    /// Running work that depends on them.
    pub work: Arc<TargetWork>,
    /// Rounds of the backups, which set this before any job runs.
    pub rounds: Arc<OnceLock<Box<dyn SavedRounds>>>,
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
}

impl LifecycleContext {
    /// Creates the supervisor of a kind of job.
    pub fn supervise<K: JobKind>(&self, kind: K) -> Arc<Supervisor<K>> {
        Supervisor::new(kind, self.registrar.registry(), &self.events, self.node)
    }

    /// Returns the parts that flows use.
    pub(crate) fn for_flows(&self, mirrors: &Mirrors) -> FlowContext {
        let context = self.clone();
        let data_age = move |association| {
            // A comparison that ends between the two reads must not hide its result.
            let awaited = awaited_mirrors(&context, association);
            Ok(match older_data_reason(&context, association)? {
                Some(reason) => DataAge::Older(reason),
                None if awaited.is_empty() => DataAge::Current,
                None => DataAge::Unchecked(awaited.iter().map(|key| key.id).collect()),
            })
        };
        let mirrors = mirrors.clone();
        let is_mirror_failing = move |association, id| {
            let status = mirrors.status(association, id);
            status.is_ok_and(|status| status.last_error.is_some())
        };
        FlowContext {
            registrar: Arc::clone(&self.registrar),
            events: self.events.clone(),
            client: self.client.clone(),
            senders: Arc::clone(&self.senders),
            targets: Arc::clone(&self.targets),
            steps: Arc::clone(&self.steps),
            health: Arc::clone(&self.health),
            data_age: Box::new(data_age),
            is_mirror_failing: Box::new(is_mirror_failing),
        }
    }

    /// Waits until the metadata cluster has all changes of an association that this node has now.
    ///
    /// # Errors
    ///
    /// If the log is fenced.
    pub async fn wait_until_shipped(&self, association: AssociationId) -> Result<(), StoreError> {
        self.client.wait_for_log(association).await?;
        self.cluster.wait_shipped(log_of(association, self.logs)).await;
        Ok(())
    }
}
