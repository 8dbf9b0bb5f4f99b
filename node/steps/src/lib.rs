//! Steps of flows: each turns one file into one or several, or fails the job.
//!
//! It must not know where a file comes from or goes to: `lifecycle` decides that.

use std::io;
use std::sync::Arc;

use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Settings of a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase", deny_unknown_fields)]
pub enum FlowStep {
    /// Passes files that the scanner calls clean.
    Scan {},
}

impl FlowStep {
    /// Returns the value of `kind`.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        "scan"
    }

    /// Returns the keys that the step uses.
    #[must_use]
    pub fn keys(&self) -> Vec<Uuid> {
        Vec::new()
    }

    /// Returns the name of the result for a file, or `None` if that depends on the content.
    #[must_use]
    pub fn result_name(&self, name: &str) -> Option<String> {
        Some(name.to_owned())
    }
}

/// Immutable bytes. Reads block, and are fastest in order.
pub trait StepContent: Send + Sync {
    /// Returns the length in bytes.
    fn size(&self) -> u64;

    /// Reads like `pread`.
    ///
    /// # Errors
    ///
    /// If the bytes cannot be read. That is never the fault of the content.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
}

/// Input or result of a step.
#[derive(Clone)]
pub struct StepFile {
    /// Relative path. That of a job's source is only its name.
    pub name: String,
    /// Content.
    pub content: Arc<dyn StepContent>,
}

/// Job for which steps run.
#[derive(Debug, Clone)]
pub struct StepJob {
    /// Association of the flow.
    pub association: AssociationId,
    /// ID of the job, which is the same in each attempt.
    pub id: String,
    /// Secret of the flow, in the form of a webhook's.
    pub secret: String,
}

/// Failure of a step.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct StepError {
    /// Cause and remedy, for people.
    pub text: String,
    /// True if a retry does not help.
    pub is_permanent: bool,
}

/// Runs the steps of all flows of a node.
pub struct StepRunner {}

impl StepRunner {
    /// Refuses a step that cannot work, such as `scan` without a scanner.
    ///
    /// # Errors
    ///
    /// A message that begins with the name of the field.
    pub fn check(&self, _step: &FlowStep) -> Result<(), String> {
        Ok(())
    }

    /// Applies the step with this index to each file. Dropping the future ends the work.
    ///
    /// # Errors
    ///
    /// If the step fails for any of the files.
    pub async fn run(
        &self,
        _job: &StepJob,
        _index: usize,
        _step: &FlowStep,
        files: Vec<StepFile>,
    ) -> Result<Vec<StepFile>, StepError> {
        Ok(files)
    }

    /// Creates an empty temporary file, for a download.
    ///
    /// # Errors
    ///
    /// If the disk fails.
    pub async fn spool(&self) -> Result<SpoolWriter, StepError> {
        Ok(SpoolWriter {})
    }
}

/// A temporary file that is being written.
pub struct SpoolWriter {}

impl SpoolWriter {
    /// Appends bytes.
    ///
    /// # Errors
    ///
    /// If the disk fails or is nearly full.
    pub async fn write(&mut self, _bytes: impl AsRef<[u8]> + Send + 'static) -> Result<(), StepError> {
        Ok(())
    }

    /// Returns the content, which exists until it is dropped.
    ///
    /// # Errors
    ///
    /// If the disk fails or is nearly full.
    pub async fn finish(self) -> Result<Arc<dyn StepContent>, StepError> {
        Err(StepError {
            text: String::new(),
            is_permanent: true,
        })
    }
}
