//! Commands that change the registry.

use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::limits::is_default;
use super::{
    Access, AccountLogins, FileRights, FileRightsChange, Guards, Limits, LimitsChange, LoginChange,
    MoveCommand, NamedOperator, NotedLogin, Resource, ResourceChange, Restrictions, RestrictionsChange, Row,
    Scopes, SigningKey, Webhook, WebhookChange,
};
use crate::cluster_version::Level;

/// A requested change of the registry. It carries everything that is random or read from a clock.
///
/// [`RegistryCommand::min_level`] tells which processes understand it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegistryCommand {
    /// Creates an association.
    CreateAssociation {
        /// AssociationKey, newly generated.
        key: AssociationId,
        /// Name that the operator uses.
        name: String,
        /// Home node.
        #[serde(default)]
        node: Option<u64>,
        /// Present time in Unix milliseconds.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        created_at: Option<i64>,
        /// Operator who has created it; `None` for [`FIRST_OPERATOR`](super::FIRST_OPERATOR).
        #[serde(default, skip_serializing_if = "Option::is_none")]
        created_by: Option<String>,
    },
    /// Changes name or state of an association. Only in old Raft logs.
    ///
    /// [`RegistryCommand::ChangeAssociation`] has replaced it.
    UpdateAssociation {
        /// AssociationKey.
        key: AssociationId,
        /// New name.
        name: Option<String>,
        /// False refuses all its users and accounts.
        enabled: Option<bool>,
    },
    /// Changes an association.
    ChangeAssociation {
        /// AssociationKey.
        key: AssociationId,
        /// New values.
        change: AssociationChange,
    },
    /// Starts the deletion of an association: its home node deletes its files, then the association.
    RetireAssociation {
        /// AssociationKey.
        key: AssociationId,
    },
    /// Removes an association with its API users, FTP accounts, webhooks and resources, but not its files.
    DeleteAssociation {
        /// AssociationKey.
        key: AssociationId,
    },
    /// Assigns a home node to an association.
    Place {
        /// AssociationKey.
        key: AssociationId,
        /// ID of the node.
        node: u64,
        /// Expected generation of the present home node, 0 for none. Another one is a conflict.
        from: u64,
    },
    /// Begins, advances or ends the move of an association with its files. Needs groups.
    Move {
        /// AssociationKey.
        key: AssociationId,
        /// The step.
        command: MoveCommand,
    },
    /// Creates an API user.
    CreateUser {
        /// AssociationKey.
        association: AssociationId,
        /// The new user.
        user: NewUser,
    },
    /// Changes an API user.
    UpdateUser {
        /// AssociationKey.
        association: AssociationId,
        /// AccessKey.
        access_key: String,
        /// New values.
        change: UserChange,
    },
    /// Removes an API user.
    DeleteUser {
        /// AssociationKey.
        association: AssociationId,
        /// AccessKey.
        access_key: String,
    },
    /// Creates an FTP account. The outcome contains its ID.
    CreateAccount {
        /// AssociationKey.
        association: AssociationId,
        /// The new account.
        account: NewAccount,
    },
    /// Changes an FTP account.
    UpdateAccount {
        /// AssociationKey.
        association: AssociationId,
        /// ID of the account.
        id: u64,
        /// New values.
        change: AccountChange,
    },
    /// Replaces the hash of a password that stays the same. Sessions and tokens of the account continue.
    ///
    /// Does nothing if the account has another hash by now.
    ReplacePasswordHash {
        /// AssociationKey.
        association: AssociationId,
        /// ID of the account.
        id: u64,
        /// Hash by another server.
        old: String,
        /// Argon2 hash of the same password.
        new: String,
    },
    /// Stores the times of logins. Sessions continue, and missing accounts are ignored.
    NoteLogins {
        /// The logins, of any associations.
        logins: Vec<NotedLogin>,
    },
    /// Uses up a code of an account's second factor. A used one is a conflict.
    UseCode {
        /// AssociationKey.
        association: AssociationId,
        /// ID of the account.
        id: u64,
        /// The code.
        code: super::OneTimeCode,
    },
    /// Removes an FTP account.
    DeleteAccount {
        /// AssociationKey.
        association: AssociationId,
        /// ID of the account.
        id: u64,
    },
    /// Creates a webhook.
    CreateWebhook {
        /// The new webhook.
        webhook: Webhook,
    },
    /// Changes a webhook.
    UpdateWebhook {
        /// AssociationKey.
        association: AssociationId,
        /// ID of the webhook.
        id: Uuid,
        /// New values.
        change: WebhookChange,
    },
    /// Removes a webhook.
    DeleteWebhook {
        /// AssociationKey.
        association: AssociationId,
        /// ID of the webhook.
        id: Uuid,
    },
    /// Creates a storage target, mirror, retention rule or share link.
    CreateResource {
        /// The new resource.
        resource: Resource,
    },
    /// Changes a storage target, mirror, retention rule or share link.
    UpdateResource {
        /// See [`Resource::association`].
        association: AssociationId,
        /// ID of the resource.
        id: Uuid,
        /// New values.
        change: ResourceChange,
    },
    /// Removes a storage target, mirror, retention rule or share link.
    ///
    /// Refused while another resource uses it.
    DeleteResource {
        /// See [`Resource::association`].
        association: AssociationId,
        /// ID of the resource.
        id: Uuid,
    },
    /// Requests anti-entropy from a node. The outcome contains the number of the request.
    Compare {
        /// ID of the node.
        node: u64,
    },
    /// Sets the token of the operator API; the previous one becomes invalid.
    SetOperator {
        /// SHA-256 of the token, in hexadecimal.
        sha256: String,
    },
    /// Creates an operator with a name.
    CreateOperator {
        /// The new operator.
        operator: NamedOperator,
    },
    /// Removes an operator with a name; its token becomes invalid.
    DeleteOperator {
        /// See [`NamedOperator::name`].
        name: String,
    },
    /// Publishes a signing key before its first use.
    PublishKey {
        /// The key.
        key: SigningKey,
        /// Current time, in Unix seconds.
        now_s: u64,
    },
    /// Removes signing keys that no unexpired token can refer to.
    ForgetKeys {
        /// Current time, in Unix seconds.
        now_s: u64,
        /// Lifetime of tokens, in seconds.
        token_s: u64,
    },
    /// Sets the addresses of a node.
    Announce {
        /// ID of the node.
        node: u64,
        /// See [`Node::relay`](super::Node::relay).
        relay: String,
        /// See [`Node::public_url`](super::Node::public_url).
        public_url: String,
    },
    /// Starts or ends draining a node: balancers and new associations avoid it.
    Drain {
        /// ID of the node.
        node: u64,
        /// See [`Node::drained`](super::Node::drained).
        drained: bool,
    },
    /// Sets the name of a node.
    NameNode {
        /// ID of the node.
        node: u64,
        /// See [`Node::name`](super::Node::name).
        name: String,
    },
    /// Drains a node, and moves its replicas to other nodes. Ending the drain ends this too.
    RemoveNode {
        /// ID of the node.
        node: u64,
    },
    /// Enables groups, or changes their settings.
    SetReplication(super::Replication),
    /// Changes the configuration of a group.
    ChangeGroup {
        /// ID of the group.
        id: u64,
        /// The change.
        change: super::GroupChange,
    },
    /// Imports rows of a node's own registry that the cluster lacks, when the node joins the cluster.
    ///
    /// Does nothing for a node whose import is complete.
    TakeOver {
        /// ID of the node. It becomes the home node of associations without one.
        node: u64,
        /// Part of its rows, in the order of [`Registry::rows`](super::Registry::rows).
        rows: Vec<Row>,
        /// True in the last command of the import, which completes it.
        is_all: bool,
        /// True if the rows were generated by a first start: imports none if an association or operator exists.
        ///
        /// So only one of several simultaneous first starts creates the first association.
        #[serde(default)]
        if_empty: bool,
    },
    /// Changes an object, and keeps an [`AuditEntry`](super::AuditEntry).
    Audited {
        /// Sender and time.
        author: super::Author,
        /// The change.
        command: Box<RegistryCommand>,
    },
    /// Removes entries that their histories have.
    ForgetAudit {
        /// Associations, each with the revision of its last such entry.
        until: Vec<(AssociationId, u64)>,
    },
    /// Changes a configuration and its objects together.
    Configure(Box<super::ConfigurationChange>),
    /// Notes the secrets keys that a node has.
    AnnounceSecretsKeys {
        /// ID of the node.
        node: u64,
        /// IDs of the keys in its file.
        ids: Vec<String>,
    },
    /// Sets the secrets key with which nodes seal.
    ChooseSecretsKey {
        /// Key of the choice on which this one is based. Another one is a conflict.
        expected: Option<String>,
        /// The new choice.
        choice: super::SecretsKeyChoice,
    },
    /// Replaces sealed texts, without an event in a history.
    Reseal {
        /// The texts. Those that have changed meanwhile are skipped.
        texts: Vec<super::ResealedText>,
    },
    /// Raises the cluster version; does nothing if it is that high. The proposer has checked all processes.
    RaiseVersion {
        /// New version.
        #[serde(deserialize_with = "Level::deserialize_required")]
        level: Level,
    },
    /// Raises the epoch of the installation; does nothing if it is that high.
    RaiseEpoch {
        /// New epoch.
        epoch: u64,
    },
}

impl RegistryCommand {
    /// Returns true if no node may send the command: it decides which disks keep the files of others.
    #[must_use]
    pub fn is_for_operators_only(&self) -> bool {
        match self {
            Self::ChangeGroup { change, .. } => !matches!(change, super::GroupChange::Replica { .. }),
            Self::Move { command, .. } => matches!(command, MoveCommand::Begin { .. }),
            other => matches!(other, Self::RemoveNode { .. } | Self::SetReplication(_)),
        }
    }
}

/// New values of an association; `None` keeps the old one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssociationChange {
    /// Name that the operator uses.
    pub name: Option<String>,
    /// False refuses all its users and accounts.
    pub enabled: Option<bool>,
    /// Short name in logins: 2 to 16 of `a-z`, `0-9` and `-`. Earlier ones keep working.
    pub handle: Option<String>,
    /// True lets its accounts, and those of no other association, log in by `Username` alone.
    pub bare_names: Option<bool>,
    /// Origins of web pages that may call the API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cors_origins: Option<Vec<String>>,
    /// New limits.
    #[serde(default, skip_serializing_if = "is_default")]
    pub limits: LimitsChange,
    /// See [`Association::bin_days`](super::Association::bin_days).
    #[serde(default, skip_serializing_if = "is_default")]
    pub bin_days: Edit<u32>,
    /// See [`Association::keep_replaced`](super::Association::keep_replaced).
    #[serde(default, skip_serializing_if = "is_default")]
    pub keep_replaced: Option<bool>,
    /// See [`Association::forbids_sharing`](super::Association::forbids_sharing).
    #[serde(default, skip_serializing_if = "is_default")]
    pub forbids_sharing: Option<bool>,
    /// See [`Association::history_days`](super::Association::history_days).
    #[serde(default, skip_serializing_if = "is_default")]
    pub history_days: Edit<u32>,
    /// See [`Association::history_max_bytes`](super::Association::history_max_bytes).
    #[serde(default, skip_serializing_if = "is_default")]
    pub history_max_bytes: Edit<u64>,
    /// See [`Association::min_password_length`](super::Association::min_password_length).
    #[serde(default, skip_serializing_if = "is_default")]
    pub min_password_length: Edit<u32>,
}

/// A new API user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewUser {
    /// AccessKey, newly generated.
    pub access_key: String,
    /// Hash of the SecretKey.
    pub secret_hash: String,
    /// Rights.
    pub scopes: Scopes,
    /// Root directory of the user.
    pub root: String,
    /// Free text of the operator.
    pub description: String,
    /// Unix time in milliseconds at which the user loses all rights; `None` if never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<i64>,
    /// Present time in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_at: Option<i64>,
    /// Operator who has created it; `None` for [`FIRST_OPERATOR`](super::FIRST_OPERATOR).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_by: Option<String>,
    /// See [`ApiUser::guards`](super::ApiUser::guards).
    #[serde(default, skip_serializing_if = "is_default")]
    pub guards: Option<Box<Guards>>,
}

/// New values of an API user; `None` keeps the old one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserChange {
    /// Hash of a new SecretKey, which invalidates the tokens of the old one.
    pub secret_hash: Option<String>,
    /// New rights.
    pub scopes: Option<Scopes>,
    /// New root directory.
    pub root: Option<String>,
    /// New description.
    pub description: Option<String>,
    /// False refuses all requests.
    pub enabled: Option<bool>,
    /// New time at which the user loses all rights, in Unix milliseconds; 0 for never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<i64>,
    /// New [`ApiUser::guards`](super::ApiUser::guards).
    #[serde(default, skip_serializing_if = "is_default")]
    pub guards: Option<Box<Guards>>,
}

/// A new FTP account. It needs a password or a key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewAccount {
    /// Unique in the association, without `@`.
    pub username: String,
    /// Permission on files.
    pub access: Access,
    /// Root directory of the account.
    pub chroot: String,
    /// See [`Account::password_hash`](super::Account::password_hash).
    pub password_hash: Option<String>,
    /// OpenSSH public keys, one a line.
    pub rsa_key: Option<String>,
    /// Free text of the association.
    pub description: String,
    /// False refuses logins.
    pub enabled: bool,
    /// See [`Account::publish_unconfirmed`](super::Account::publish_unconfirmed).
    #[serde(default)]
    pub publish_unconfirmed: bool,
    /// See [`Account::create_parents`](super::Account::create_parents).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub create_parents: bool,
    /// See [`Account::allow_sha1`](super::Account::allow_sha1).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_sha1: bool,
    /// See [`Account::convert_ascii`](super::Account::convert_ascii).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub convert_ascii: bool,
    /// See [`Account::trust_close_notify`](super::Account::trust_close_notify).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub trust_close_notify: bool,
    /// Present time in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_at: Option<i64>,
    /// See [`Account::created_by`](super::Account::created_by).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_by: Option<String>,
    /// See [`Account::limits`](super::Account::limits).
    #[serde(default, skip_serializing_if = "is_default")]
    pub limits: Limits,
    /// See [`Account::restrictions`](super::Account::restrictions).
    #[serde(default, skip_serializing_if = "is_default")]
    pub restrictions: Restrictions,
    /// See [`Account::file_rights`](super::Account::file_rights).
    #[serde(default, skip_serializing_if = "is_default")]
    pub file_rights: FileRights,
    /// See [`Account::logins`](super::Account::logins).
    #[serde(default, skip_serializing_if = "is_default")]
    pub logins: AccountLogins,
    /// Revision of the role in `logins` from which the values were computed. Another one is a conflict.
    #[serde(default, skip_serializing_if = "is_default")]
    pub role_revision: u64,
}

/// A change of an optional value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Edit<T = String> {
    /// Keeps the value.
    #[default]
    Keep,
    /// Removes the value.
    Clear,
    /// Sets a new value.
    Set(T),
}

impl<T: Clone> Edit<T> {
    /// Returns the value after the change.
    #[must_use]
    pub fn apply_to(&self, old: Option<&T>) -> Option<T> {
        match self {
            Self::Keep => old.cloned(),
            Self::Clear => None,
            Self::Set(value) => Some(value.clone()),
        }
    }
}

/// New values of an FTP account; `None` keeps the old one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountChange {
    /// New login name.
    pub username: Option<String>,
    /// New permission.
    pub access: Option<Access>,
    /// New root directory.
    pub chroot: Option<String>,
    /// Hash of a new password.
    pub password_hash: Edit,
    /// New keys, which replace all old ones.
    pub rsa_key: Edit,
    /// New description.
    pub description: Option<String>,
    /// False refuses logins.
    pub enabled: Option<bool>,
    /// See [`Account::publish_unconfirmed`](super::Account::publish_unconfirmed).
    #[serde(default)]
    pub publish_unconfirmed: Option<bool>,
    /// See [`Account::create_parents`](super::Account::create_parents).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub create_parents: Option<bool>,
    /// See [`Account::allow_sha1`](super::Account::allow_sha1).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_sha1: Option<bool>,
    /// See [`Account::convert_ascii`](super::Account::convert_ascii).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub convert_ascii: Option<bool>,
    /// See [`Account::trust_close_notify`](super::Account::trust_close_notify).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trust_close_notify: Option<bool>,
    /// New limits.
    #[serde(default, skip_serializing_if = "is_default")]
    pub limits: LimitsChange,
    /// New restrictions.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restrictions: RestrictionsChange,
    /// New rights and folders.
    #[serde(default, skip_serializing_if = "is_default")]
    pub file_rights: FileRightsChange,
    /// Changes of [`Account::logins`](super::Account::logins), in their order.
    #[serde(default, skip_serializing_if = "is_default")]
    pub logins: Vec<LoginChange>,
}
