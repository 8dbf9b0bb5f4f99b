//! Reasons for which an attempt of a job ends early.

use filegrid_base::error::Error;
use filegrid_steps::StepError;
use filegrid_store::{QuotaLimit, StoreError};
use filegrid_targets::{PartnerError, TargetError};
use filegrid_tree::{TreeError, ViewError};

/// Early end of an attempt.
#[derive(Debug)]
pub(crate) enum Interruption {
    /// The cause may pass.
    Temporary(String),
    /// The quota lacks this number of bytes.
    NoRoom(String, u64),
    /// A retry does not help until someone acts.
    Permanent(String),
    /// A file has this path of a result, and must not be replaced.
    NameTaken(String),
    /// The partner may have a result, or not.
    Uncertain(String),
    /// The partner has refused the credentials, or is not the pinned one.
    Login(String),
    /// The source is not at its path, or has changed.
    Vanished,
    /// Another change came between a check and the commit.
    Raced,
    /// The state of the job is unknown, so the flow must start again.
    Fatal(Error),
}

impl From<StoreError> for Interruption {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Tree(error) => error.into(),
            StoreError::Fenced | StoreError::JobChanged | StoreError::Bug(_) => Self::Fatal(error.into()),
            // Their texts have paths of the node.
            StoreError::Damaged(_) => Self::Permanent("the stored content is damaged".to_owned()),
            StoreError::Disk(_) => Self::Temporary("the disk of the node has failed".to_owned()),
            StoreError::Quota(exceeded) if matches!(exceeded.limit, QuotaLimit::Bytes(_)) => {
                Self::NoRoom(exceeded.to_string(), exceeded.excess)
            }
            other => Self::Temporary(other.to_string()),
        }
    }
}

impl From<TreeError> for Interruption {
    fn from(error: TreeError) -> Self {
        match error {
            TreeError::Stale(_) | TreeError::NotFound(_) | TreeError::Exists(_) => Self::Raced,
            TreeError::NoIds => Self::Temporary(error.to_string()),
            TreeError::Damaged(_) | TreeError::View(_) => Self::Fatal(error.into()),
            other => Self::Permanent(other.to_string()),
        }
    }
}

impl From<ViewError> for Interruption {
    fn from(error: ViewError) -> Self {
        StoreError::from(error).into()
    }
}

impl From<TargetError> for Interruption {
    fn from(error: TargetError) -> Self {
        // A target whose settings are wrong is mended once for all jobs, which wait for that.
        if error.is_permanent() && !error.is_target_wide() {
            Self::Permanent(error.text)
        } else {
            Self::Temporary(error.text)
        }
    }
}

impl From<PartnerError> for Interruption {
    fn from(error: PartnerError) -> Self {
        match error {
            PartnerError::Missing | PartnerError::Exists => Self::Temporary(error.to_string()),
            PartnerError::Login(text) => Self::Login(text),
            PartnerError::NotDone(error) | PartnerError::Failed(error) => error.into(),
        }
    }
}

impl From<StepError> for Interruption {
    fn from(error: StepError) -> Self {
        if error.is_permanent {
            Self::Permanent(error.text)
        } else {
            Self::Temporary(error.text)
        }
    }
}

impl From<Error> for Interruption {
    fn from(error: Error) -> Self {
        Self::Fatal(error)
    }
}

impl From<Interruption> for Error {
    /// Returns the error for a user who waits for the result.
    fn from(interruption: Interruption) -> Self {
        match interruption {
            Interruption::Temporary(text) | Interruption::Login(text) => Self::Gateway(text),
            Interruption::Permanent(text) | Interruption::Uncertain(text) | Interruption::NoRoom(text, _) => {
                Self::Conflict(text)
            }
            Interruption::Vanished | Interruption::Raced => {
                Self::Conflict("the file was changed at the same time; try again".to_owned())
            }
            Interruption::NameTaken(path) => {
                Self::Conflict(format!("{path} exists already, and ifExists is \"fail\""))
            }
            Interruption::Fatal(error) => error,
        }
    }
}

/// Returns the interruption for a marker that would replace a file with content.
pub(crate) fn marker_taken(path: &str) -> Interruption {
    Interruption::Permanent(format!("the marker would replace the file {path}"))
}
