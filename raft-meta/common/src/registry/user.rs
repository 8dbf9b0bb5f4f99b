//! API users, which log in to the REST API by keys.

use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};

use super::{Guards, Scopes};

/// An API user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiUser {
    /// AssociationKey.
    pub association: AssociationId,
    /// AccessKey, `AK_…`.
    pub access_key: String,
    /// Hash of the SecretKey.
    pub secret_hash: String,
    /// Increases when the SecretKey changes, which invalidates older tokens.
    pub secret_version: u32,
    /// Rights.
    pub scopes: Scopes,
    /// Root directory of the user, in the form that [`filegrid_tree::TreePath`] displays.
    pub root: String,
    /// Free text of the operator.
    pub description: String,
    /// False refuses all requests.
    pub enabled: bool,
    /// Unix time in milliseconds at which the user loses all rights; `None` if never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<i64>,
    /// Time of the creation in Unix milliseconds; `None` in rows that are older than this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_at: Option<i64>,
    /// Operator who has created it; `None` for [`FIRST_OPERATOR`](super::FIRST_OPERATOR).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_by: Option<String>,
    /// Guards of the accounts that received its SecretKey. They limit the managers that it sets up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guards: Option<Box<Guards>>,
    /// ID of the account that has created it, which outlasts a rename; `None` before cluster version 0.4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub creator_account: Option<u64>,
}

impl ApiUser {
    /// Returns true if the user has its rights at a time, in Unix milliseconds.
    #[must_use]
    pub fn is_active(&self, now_ms: i64) -> bool {
        self.enabled && self.expires_at.is_none_or(|expires_at| now_ms < expires_at)
    }
}
