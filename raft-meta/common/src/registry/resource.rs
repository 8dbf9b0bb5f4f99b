//! Resources: storage targets, mirrors, retention rules, share links, flows, providers and others.
//!
//! The registry stores the settings as text, which only nodes interpret, except for a few keys that this file reads.
//! The text is compact JSON, in which a quote inside a string is escaped, so a search finds only the key itself.

use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::limits::{
    EXPECTATIONS_MAX_COUNT, FLOW_USES_MAX_COUNT, FLOWS_MAX_COUNT, MIRRORS_MAX_COUNT, PGP_KEYS_MAX_COUNT,
    PROVIDERS_MAX_COUNT, RESOURCE_USES_MAX_COUNT, RETENTION_RULES_MAX_COUNT, ROLES_MAX_COUNT,
    SHARES_MAX_COUNT, TARGETS_MAX_COUNT,
};

/// `created_by` of a webhook or resource that belongs to its association, and so outlives every user.
///
/// No user has this name: an AccessKey begins with `AK_`, and the name of an account as a creator contains `#`.
pub const ASSOCIATION_OWNER: &str = "association";

/// Kind of a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ResourceKind {
    /// Storage outside of the cluster.
    Target,
    /// Directory that is copied to a target.
    Mirror,
    /// Rule that deletes, moves or archives old files.
    Retention,
    /// URL that opens paths to people without an account.
    Share,
    /// Files that must arrive, or be fetched, by a deadline.
    Expectation,
    /// Moves each file from one place to another, through steps.
    Flow,
    /// OpenPGP key for the steps of flows.
    Key,
    /// Provider of single sign-on, or LDAP directory.
    Provider,
    /// Name and logo of an association on its pages.
    Brand,
    /// Rights, limits and options that accounts share.
    Role,
}

impl ResourceKind {
    /// Returns the name, the maximum number in an association, and the maximum number of used resources.
    fn rules(self) -> (&'static str, usize, usize) {
        match self {
            // Targets that need each other could never be deleted.
            Self::Target => ("target", TARGETS_MAX_COUNT, 0),
            Self::Mirror => ("mirror", MIRRORS_MAX_COUNT, RESOURCE_USES_MAX_COUNT),
            Self::Retention => (
                "retention rule",
                RETENTION_RULES_MAX_COUNT,
                RESOURCE_USES_MAX_COUNT,
            ),
            Self::Share => ("share link", SHARES_MAX_COUNT, 0),
            Self::Expectation => ("expectation", EXPECTATIONS_MAX_COUNT, 0),
            Self::Flow => ("flow", FLOWS_MAX_COUNT, FLOW_USES_MAX_COUNT),
            Self::Key => ("key", PGP_KEYS_MAX_COUNT, 0),
            Self::Provider => ("provider", PROVIDERS_MAX_COUNT, 0),
            Self::Brand => ("brand", 1, 0),
            Self::Role => ("role", ROLES_MAX_COUNT, 0),
        }
    }

    /// Returns the name for messages. An `s` makes it plural.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.rules().0
    }

    /// Returns the number of such resources that an association may have.
    #[must_use]
    pub fn max_count(self) -> usize {
        self.rules().1
    }

    /// Returns the number of targets and keys that such a resource may use.
    pub(super) fn uses_max_count(self) -> usize {
        self.rules().2
    }
}

/// A storage target, mirror, retention rule or share link.
///
/// Paths in its settings are relative to its root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resource {
    /// AssociationKey; nil for a resource of the operator, which all associations may use.
    pub association: AssociationId,
    /// ID, newly generated.
    pub id: Uuid,
    /// Kind, which never changes.
    pub kind: ResourceKind,
    /// Settings as JSON.
    pub settings: String,
    /// Credentials as JSON, encrypted with the secrets key of the nodes; empty if there are none.
    pub sealed: String,
    /// Targets and keys that it needs. They cannot be deleted while it exists.
    pub uses: Vec<Uuid>,
    /// False stops it.
    pub enabled: bool,
    /// Reason why the server has disabled it; empty if it has not.
    pub disabled_reason: String,
    /// Root directory of its creator.
    pub root: String,
    /// AccessKey of its creator, or `Username` of an account.
    pub created_by: String,
    /// ID of the account that has created it; `None` for an API user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<u64>,
    /// Time of the creation in Unix milliseconds.
    pub created_at: i64,
    /// Number of changes, from 1. The registry counts them.
    pub revision: u64,
}

impl Resource {
    /// Returns the association for which the operator has reserved a target.
    #[must_use]
    pub fn reserved_for(&self) -> Option<AssociationId> {
        if self.kind != ResourceKind::Target || !self.association.is_nil() {
            return None;
        }
        // The settings are compact JSON. A quote inside a text is escaped, so only the key matches.
        let (_, value) = self.settings.split_once("\"association\":\"")?;
        value.split('"').next()?.parse().ok()
    }

    /// Returns true for a target that receives the backups and contents of all associations.
    ///
    /// The target may be disabled.
    #[must_use]
    pub fn protects(&self) -> bool {
        self.kind == ResourceKind::Target
            && self.association.is_nil()
            && self.settings.contains("\"protects\":true")
            && self.reserved_for().is_none()
    }

    /// Returns true for a mirror with the mode `bucket`.
    #[must_use]
    pub fn is_bucket_mirror(&self) -> bool {
        self.kind == ResourceKind::Mirror && has_bucket_mode(&self.settings)
    }

    /// Returns true for a provider of the kind `ldap`.
    #[must_use]
    pub fn is_directory(&self) -> bool {
        self.kind == ResourceKind::Provider && has_directory_kind(&self.settings)
    }

    /// Returns true if an association owns the resource, or the operator offers it to that association.
    #[must_use]
    pub fn is_usable_by(&self, association: AssociationId) -> bool {
        self.association == association
            || (self.association.is_nil() && self.reserved_for().is_none_or(|only| only == association))
    }
}

/// Returns true if settings in compact JSON have the mode `bucket`. A quote inside a text is escaped.
pub(super) fn has_bucket_mode(settings: &str) -> bool {
    settings.contains(r#""mode":"bucket""#)
}

/// Returns true if settings in compact JSON have the kind `ldap`.
pub(super) fn has_directory_kind(settings: &str) -> bool {
    settings.contains(r#""kind":"ldap""#)
}

/// New values of a resource; `None` keeps the old one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceChange {
    /// See [`Resource::settings`].
    pub settings: Option<String>,
    /// See [`Resource::sealed`].
    pub sealed: Option<String>,
    /// See [`Resource::uses`].
    pub uses: Option<Vec<Uuid>>,
    /// See [`Resource::enabled`]. Enabling also clears the reason.
    pub enabled: Option<bool>,
    /// See [`Resource::disabled_reason`].
    pub disabled_reason: Option<String>,
    /// New root, when another user takes the resource over.
    pub root: Option<String>,
    /// New creator, when another user takes the resource over.
    pub created_by: Option<String>,
    /// Revision on which the new values are based. Another one is a conflict.
    pub expected_revision: Option<u64>,
}
