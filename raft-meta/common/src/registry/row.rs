//! Rows, in which the registry is stored and sent.

use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Account, ApiUser, Association, NamedOperator, Node, Resource, SigningKey, Webhook};
use crate::cluster_version::Level;

/// One item of the registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Row {
    /// Number of commands that have changed anything.
    Revision(u64),
    /// [`RegistryPosition::chain`](super::RegistryPosition::chain) at that revision.
    Chain(u32),
    /// Cluster version, once it is above [`Level::BASE`].
    ClusterVersion(#[serde(deserialize_with = "Level::deserialize_required")] Level),
    /// An association.
    Association(Association),
    /// An API user.
    User(ApiUser),
    /// An FTP account.
    Account(Account),
    /// A webhook. In a box, because it is much larger than the other rows.
    Webhook(Box<Webhook>),
    /// A storage target, mirror, retention rule or share link. In a box for the same reason.
    Resource(Box<Resource>),
    /// A signing key.
    Key(SigningKey),
    /// SHA-256, in hexadecimal, of the operator token.
    Operator(String),
    /// An operator with a name.
    NamedOperator(NamedOperator),
    /// A login name without `@`, and the association that used it first.
    ///
    /// Only registries that are older than [`Association::bare_names`] have such rows.
    BareName {
        /// `Username` of the login.
        name: String,
        /// AssociationKey.
        association: AssociationId,
    },
    /// A handle and its association. It stays reserved when the association is deleted.
    Handle {
        /// See [`Association::handle`].
        handle: String,
        /// AssociationKey.
        association: AssociationId,
    },
    /// A node whose own registry was imported.
    TakenOver(u64),
    /// A storage node.
    Node(Node),
    /// Settings of replication.
    Replication(super::Replication),
    /// Configuration of a group.
    Group(super::Group),
    /// Change of an object that waits for its history.
    Audit(Box<super::AuditEntry>),
    /// Objects that a document manages.
    Configuration(Box<super::Configuration>),
    /// Secrets key that the operator has chosen.
    SecretsKey(super::SecretsKeyChoice),
    /// Secrets keys that a node has.
    NodeKeys {
        /// ID of the node.
        node: u64,
        /// IDs of the keys in its file.
        ids: Vec<String>,
    },
    /// Number of anti-entropy requests to a node.
    Compare {
        /// ID of the node.
        node: u64,
        /// Number of requests so far.
        number: u64,
    },
    /// Roots and folders that an account has lost. Needs the cluster version 0.5.
    FormerDirectories(super::FormerDirectories),
    /// Epoch of the installation, once a restore or a reclaim has raised it. Needs the cluster version 0.5.
    Epoch(u64),
}

/// Key of a row.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RowKey {
    /// The only [`Row::Revision`].
    Revision,
    /// The only [`Row::Chain`].
    Chain,
    /// AssociationKey.
    Association(AssociationId),
    /// AssociationKey and AccessKey.
    User(AssociationId, String),
    /// AssociationKey and ID of the account.
    Account(AssociationId, u64),
    /// AssociationKey and ID of the webhook.
    Webhook(AssociationId, Uuid),
    /// AssociationKey, nil for the operator, and ID of the resource.
    Resource(AssociationId, Uuid),
    /// `kid` of the key.
    Key(String),
    /// `Username` of the login.
    BareName(String),
    /// The handle.
    Handle(String),
    /// The only [`Row::Operator`].
    Operator,
    /// Name of the operator.
    NamedOperator(String),
    /// ID of the node.
    TakenOver(u64),
    /// ID of the node.
    Node(u64),
    /// ID of the node.
    Compare(u64),
    /// The only [`Row::Replication`].
    Replication,
    /// ID of the group.
    Group(u64),
    /// Association and revision.
    Audit(AssociationId, u64),
    /// AssociationKey and name of the configuration.
    Configuration(AssociationId, String),
    /// The only [`Row::SecretsKey`].
    SecretsKey,
    /// ID of the node.
    NodeKeys(u64),
    /// The only [`Row::ClusterVersion`].
    ClusterVersion,
    /// AssociationKey and ID of the account, which may be deleted.
    FormerDirectories(AssociationId, u64),
    /// The only [`Row::Epoch`].
    Epoch,
}

/// The change of one row.
#[allow(clippy::large_enum_variant, reason = "nearly all changes set a row")]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RowChange {
    /// Inserts a row, or replaces the one with the same key.
    Put(Row),
    /// Removes the row with this key.
    Remove(RowKey),
}

impl Row {
    /// Returns the key of the row.
    #[must_use]
    pub fn key(&self) -> RowKey {
        match self {
            Self::Revision(_) => RowKey::Revision,
            Self::Chain(_) => RowKey::Chain,
            Self::ClusterVersion(_) => RowKey::ClusterVersion,
            Self::Epoch(_) => RowKey::Epoch,
            Self::Association(row) => RowKey::Association(row.key),
            Self::User(row) => RowKey::User(row.association, row.access_key.clone()),
            Self::Account(row) => RowKey::Account(row.association, row.id),
            Self::Webhook(row) => RowKey::Webhook(row.association, row.id),
            Self::Resource(row) => RowKey::Resource(row.association, row.id),
            Self::Key(row) => RowKey::Key(row.kid.clone()),
            Self::Operator(_) => RowKey::Operator,
            Self::NamedOperator(row) => RowKey::NamedOperator(row.name.clone()),
            Self::BareName { name, .. } => RowKey::BareName(name.clone()),
            Self::Handle { handle, .. } => RowKey::Handle(handle.clone()),
            Self::TakenOver(node) => RowKey::TakenOver(*node),
            Self::Node(node) => RowKey::Node(node.id),
            Self::Replication(_) => RowKey::Replication,
            Self::Group(group) => RowKey::Group(group.id),
            Self::Audit(entry) => RowKey::Audit(entry.association, entry.revision),
            Self::Configuration(row) => RowKey::Configuration(row.association, row.name.clone()),
            Self::FormerDirectories(row) => RowKey::FormerDirectories(row.association, row.account),
            Self::SecretsKey(_) => RowKey::SecretsKey,
            Self::NodeKeys { node, .. } => RowKey::NodeKeys(*node),
            Self::Compare { node, .. } => RowKey::Compare(*node),
        }
    }
}
