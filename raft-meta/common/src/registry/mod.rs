//! Replicated registry: associations with their users, accounts and mirrors, signing keys, and nodes.
//!
//! The registry is a pure state machine without I/O, clock or randomness. [`Registry::resolve`] checks a
//! [`RegistryCommand`] against the rules, which are the same for every protocol, and returns the [`Row`]s to
//! set or remove, or a [`RegistryError`]. Copies that apply the same rows in the same order are equal.
//!
//! Every member and node holds the whole registry in memory. Rows are what is stored and sent.
//!
//! An account takes some 500 bytes. Commands contain all random values and times. Rows and commands are JSON, because
//! other versions must read them.

mod account;
mod account_values;
mod association;
mod association_state;
mod audit;
mod command;
mod configuration;
pub mod decode;
mod error;
mod file_rights;
mod former_directories;
mod grant;
mod grant_starts;
mod group;
mod guards;
mod key;
mod limits;
mod logins;
mod lookup;
mod min_level;
mod moves;
mod node;
mod operator;
mod position;
mod resolve;
mod resource;
mod restrictions;
mod role;
mod row;
#[cfg(any(test, feature = "simulation"))]
pub mod samples;
mod scope;
mod secrets_key;
mod ssh_key;
mod state;
mod user;
mod view;
mod webhook;

#[cfg(test)]
mod tests;

pub use self::account::{Access, Account};
use self::account_values::ClientOptions;
pub use self::account_values::{AccountValues, FOLDER_FIELD, FieldSet};
pub use self::association::{Association, HistoryLimits, Home, is_origin};
pub use self::association_state::AssociationState;
pub use self::audit::{AuditEntry, Author};
pub use self::command::{
    AccountChange, AssociationChange, Edit, NewAccount, NewUser, RegistryCommand, UserChange,
};
pub use self::configuration::{Configuration, ConfigurationChange, ManagedObject, ObjectId};
pub use self::error::RegistryError;
pub use self::file_rights::{FileRights, FileRightsChange, Folder, Right, Rights};
pub use self::former_directories::FormerDirectories;
pub use self::grant::{Grant, NAME_PLACEHOLDER, path_for};
pub use self::grant_starts::{GrantStart, GrantStarts};
pub use self::group::{ANY_REPLICA, Group, GroupChange, ReplicaCommand, ReplicaMove, Replication};
pub use self::guards::Guards;
pub use self::key::SigningKey;
pub use self::limits::{Limits, LimitsChange, parse_network};
pub use self::logins::{
    AccountLogins, AppPassword, DIRECTORY_ISSUER, Invitation, Issuer, IssuerId, LoginChange, NotedLogin,
    OneTimeCode, ProviderIdentity, Totp,
};
pub use self::lookup::{FoundAccount, is_mail_name};
pub use self::moves::{AssociationMove, MoveCommand, MovePhase};
pub use self::node::{NO_NODE, Node};
pub use self::operator::{ConsoleRole, FIRST_OPERATOR, NamedOperator, stored_creator};
pub use self::position::RegistryPosition;
pub use self::resolve::{Outcome, ResolvedCommand, check_http_url, is_mail_address};
pub use self::resource::{ASSOCIATION_OWNER, Resource, ResourceChange, ResourceKind};
pub use self::restrictions::{AccountProtocol, Restrictions, RestrictionsChange};
pub use self::role::{Membership, MembershipChange, Role};
pub use self::row::{Row, RowChange, RowKey};
pub use self::scope::{Scope, Scopes};
pub use self::secrets_key::{ReplacedKey, ResealedText, SecretsKeyChoice};
pub use self::ssh_key::SshKey;
pub use self::state::Registry;
pub use self::user::ApiUser;
pub use self::view::{AccountView, Place};
pub use self::webhook::{Webhook, WebhookChange, WebhookFormat, WebhookSecret, mail_recipients};
