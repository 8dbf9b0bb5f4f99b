//! Errors of registry commands. Clients see their texts.

use serde::{Deserialize, Serialize};

/// A rejected command, which has changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum RegistryError {
    /// The value of a field is not allowed.
    #[error("{field}: {reason}")]
    Invalid {
        /// Name of the field in the API.
        field: String,
        /// Reason, which follows the name of the field in the text.
        reason: String,
    },
    /// The object does not exist.
    #[error("{0} does not exist")]
    NotFound(String),
    /// The object exists already, or its state does not allow the command.
    #[error("{0}")]
    Conflict(String),
}

impl RegistryError {
    pub(super) fn invalid(field: &str, reason: impl Into<String>) -> Self {
        Self::Invalid {
            field: field.to_owned(),
            reason: reason.into(),
        }
    }
}
