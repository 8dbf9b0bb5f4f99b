//! The parts of the node that flows use.

use std::sync::Arc;

use filegrid_auth::RegistryWriter;
use filegrid_base::error::Error;
use filegrid_base::metrics::Health;
use filegrid_files::Senders;
use filegrid_steps::StepRunner;
use filegrid_store::{EventLog, StoreClient};
use filegrid_targets::Targets;
use filegrid_tree::AssociationId;
use uuid::Uuid;

/// Answer to the question whether the node has all files and jobs that an association had.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DataAge {
    /// Nothing is missing.
    Current,
    /// These mirrors have not shown yet if the node has started from a backup.
    Unchecked(Vec<Uuid>),
    /// Something is missing, for this reason.
    Older(String),
}

/// The parts of the node that flows use.
pub struct FlowContext {
    /// Registry, which contains the flows.
    pub registrar: Arc<RegistryWriter>,
    /// Events, and the rows of the flows.
    pub events: EventLog,
    /// Reads and changes files.
    pub client: StoreClient,
    /// Files that clients may not have finished.
    pub senders: Arc<Senders>,
    /// Servers of partners.
    pub targets: Arc<Targets>,
    /// Runs the steps.
    pub steps: Arc<StepRunner>,
    /// Receives the state for the metrics.
    pub health: Arc<Health>,
    /// Returns the age of an association's data.
    pub data_age: Box<dyn Fn(AssociationId) -> Result<DataAge, Error> + Send + Sync>,
    /// Returns true if a mirror of an association fails.
    pub is_mirror_failing: Box<dyn Fn(AssociationId, Uuid) -> bool + Send + Sync>,
}
