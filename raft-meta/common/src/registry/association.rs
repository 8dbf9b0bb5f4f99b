//! Associations, the customers of the cluster.

use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};

use super::limits::is_default;
use super::{AssociationMove, Limits};
use crate::limits::{CORS_ORIGIN_MAX_BYTES, HISTORY_DAYS_DEFAULT, HISTORY_DEFAULT_BYTES};

/// A customer: one file tree, its API users and FTP accounts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Association {
    /// AssociationKey.
    pub key: AssociationId,
    /// Name that the operator uses.
    pub name: String,
    /// False refuses all its users and accounts.
    pub enabled: bool,
    /// True while the association is being deleted.
    ///
    /// Its home node deletes its files first, then the association.
    #[serde(default)]
    pub retired: bool,
    /// `Id` of the next FTP account; counts from 1 and is never reused.
    pub next_account: u64,
    /// Home node; `None` until one is assigned.
    pub home: Option<Home>,
    /// Short name of the association in logins, as in `anna@acme`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handle: Option<String>,
    /// True if its accounts log in by `Username` alone, which at most one association may allow.
    ///
    /// `None` in rows that are older than this field; see
    /// [`Registry::bare_name_association`](super::Registry::bare_name_association).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bare_names: Option<bool>,
    /// Origins of web pages that may call the API for this association, such as `https://app.example.com`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cors_origins: Vec<String>,
    /// Time of the creation in Unix milliseconds; `None` in rows that are older than this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_at: Option<i64>,
    /// Operator who has created it; `None` for [`FIRST_OPERATOR`](super::FIRST_OPERATOR).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_by: Option<String>,
    /// Limits of all its users and accounts together.
    #[serde(default, skip_serializing_if = "is_default")]
    pub limits: Limits,
    /// Days for which its bin keeps deleted files, 0 for no bin.
    ///
    /// `None` for [`BIN_DAYS_DEFAULT`](crate::limits::BIN_DAYS_DEFAULT).
    #[serde(default, skip_serializing_if = "is_default")]
    pub bin_days: Option<u32>,
    /// True if the bin also keeps the old versions of replaced files.
    #[serde(default, skip_serializing_if = "is_default")]
    pub keep_replaced: bool,
    /// True if its accounts may not create share links.
    #[serde(default, skip_serializing_if = "is_default")]
    pub forbids_sharing: bool,
    /// Days for which its history keeps events; `None` for the default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub history_days: Option<u32>,
    /// Bytes beyond which its history drops the oldest events; `None` for the default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub history_max_bytes: Option<u64>,
    /// Characters that each new password of an account must have; `None` for no minimum.
    #[serde(default, skip_serializing_if = "is_default")]
    pub min_password_length: Option<u32>,
    /// Unfinished move to another home node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving: Option<AssociationMove>,
}

/// Limits of a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HistoryLimits {
    /// Days for which it keeps events.
    pub days: u32,
    /// Bytes beyond which it drops the oldest events.
    pub max_bytes: u64,
}

impl super::Registry {
    /// Returns the limits of an association's history; the defaults for that of the cluster.
    #[must_use]
    pub fn history_limits(&self, association: AssociationId) -> HistoryLimits {
        let row = self
            .association_state(association)
            .map(|state| state.association());
        HistoryLimits {
            days: row
                .and_then(|row| row.history_days)
                .unwrap_or(HISTORY_DAYS_DEFAULT),
            max_bytes: row
                .and_then(|row| row.history_max_bytes)
                .unwrap_or(HISTORY_DEFAULT_BYTES),
        }
    }
}

/// Home node of an association.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Home {
    /// ID of the node.
    pub node: u64,
    /// Increases with every move, which distinguishes the present home node from earlier ones.
    pub generation: u64,
}

/// Returns true for a scheme and a host, perhaps with a port, in the form that browsers use.
#[must_use]
pub fn is_origin(origin: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let Some((scheme, host)) = origin.split_once("://") else {
        return false;
    };
    // Browsers leave out the usual port.
    let usual_port = match scheme {
        "https" => ":443",
        "http" => ":80",
        _ => "",
    };
    origin.len() <= CORS_ORIGIN_MAX_BYTES
        && !scheme.is_empty()
        && scheme
            .bytes()
            .all(|byte| is_plain(byte) || b"+-.".contains(&byte))
        && !host.is_empty()
        && host
            .bytes()
            .all(|byte| is_plain(byte) || b"-._:[]".contains(&byte))
        && (usual_port.is_empty() || !host.ends_with(usual_port))
}
