//! Changes of objects that wait for the history of their association.
//!
//! The registry stores an entry together with its change. The home node copies it to its log, and then removes it.

use std::net::IpAddr;

use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};

use super::{Outcome, RegistryCommand, ResourceKind, Row, RowKey};

/// Sender and time of a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    /// Time in Unix milliseconds.
    pub time_ms: i64,
    /// Name of the protocol.
    pub protocol: String,
    /// Kind of the actor, as in events.
    pub actor: String,
    /// Name of the actor; empty for the server itself.
    pub name: String,
    /// Address of the client.
    pub address: Option<IpAddr>,
    /// ID of the request; 0 if there is none.
    pub request_id: u64,
}

impl Author {
    /// Returns an author without a request: the `system`, or an `operator` at a command line.
    #[must_use]
    pub fn of_kind(actor: &str, time_ms: i64) -> Self {
        Self {
            time_ms,
            protocol: filegrid_tree::Protocol::Api.name().to_owned(),
            actor: actor.to_owned(),
            name: String::new(),
            address: None,
            request_id: 0,
        }
    }
}

/// Change of one object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntry {
    /// Association whose history gets the event; nil for that of the cluster.
    pub association: AssociationId,
    /// Revision of the registry after the change.
    pub revision: u64,
    /// Sender and time.
    pub author: Author,
    /// Object before the change; `None` for a new one.
    pub old: Option<Row>,
    /// Object after the change; `None` for a deleted one.
    pub new: Option<Row>,
    /// True if the entry has filled the queue, so that later changes may have none.
    pub is_last: bool,
}

impl RegistryCommand {
    /// Returns the command with its author, if it changes an object that the history reports.
    #[must_use]
    pub fn by(self, author: Author) -> Self {
        if !self.may_have_author() {
            return self;
        }
        let command = Box::new(self);
        Self::Audited { author, command }
    }

    pub(super) fn may_have_author(&self) -> bool {
        self.object(Outcome::Account { id: 0 }).is_some()
    }

    /// Returns the command without its author, for members and nodes of version 0.2.0.
    #[must_use]
    pub fn without_author(self) -> Self {
        match self {
            Self::Audited { command, .. } => *command,
            other => other,
        }
    }

    /// Returns the key of the object that the command changes; `None` if the history does not report it.
    pub(super) fn object(&self, outcome: Outcome) -> Option<RowKey> {
        Some(match self {
            Self::CreateAssociation { key, .. }
            | Self::ChangeAssociation { key, .. }
            | Self::RetireAssociation { key }
            | Self::DeleteAssociation { key } => RowKey::Association(*key),
            Self::CreateUser { association, user } => RowKey::User(*association, user.access_key.clone()),
            Self::UpdateUser {
                association,
                access_key,
                ..
            }
            | Self::DeleteUser {
                association,
                access_key,
            } => RowKey::User(*association, access_key.clone()),
            Self::CreateAccount { association, .. } => match outcome {
                Outcome::Account { id } => RowKey::Account(*association, id),
                Outcome::Done | Outcome::Compare { .. } => return None,
            },
            Self::UpdateAccount { association, id, .. } | Self::DeleteAccount { association, id } => {
                RowKey::Account(*association, *id)
            }
            Self::CreateWebhook { webhook } => RowKey::Webhook(webhook.association, webhook.id),
            Self::UpdateWebhook { association, id, .. } | Self::DeleteWebhook { association, id } => {
                RowKey::Webhook(*association, *id)
            }
            Self::CreateResource { resource } => RowKey::Resource(resource.association, resource.id),
            Self::UpdateResource { association, id, .. } | Self::DeleteResource { association, id } => {
                RowKey::Resource(*association, *id)
            }
            Self::SetOperator { .. } => RowKey::Operator,
            Self::CreateOperator { operator } => RowKey::NamedOperator(operator.name.clone()),
            Self::DeleteOperator { name } => RowKey::NamedOperator(name.clone()),
            Self::UpdateAssociation { .. }
            | Self::Place { .. }
            | Self::Move { .. }
            | Self::ReplacePasswordHash { .. }
            | Self::NoteLogins { .. }
            | Self::UseCode { .. }
            | Self::NameNode { .. }
            | Self::Compare { .. }
            | Self::PublishKey { .. }
            | Self::ForgetKeys { .. }
            | Self::Announce { .. }
            | Self::Drain { .. }
            | Self::RemoveNode { .. }
            | Self::SetReplication(_)
            | Self::ChangeGroup { .. }
            | Self::TakeOver { .. }
            | Self::Audited { .. }
            | Self::Configure(_)
            | Self::ChooseSecretsKey { .. }
            | Self::AnnounceSecretsKeys { .. }
            | Self::Reseal { .. }
            | Self::RaiseVersion { .. }
            | Self::RaiseEpoch { .. }
            | Self::ForgetAudit { .. } => return None,
        })
    }
}

/// Returns the association whose history a row belongs in; `None` for the resource of a logout.
pub(super) fn history_of(row: &Row) -> Option<AssociationId> {
    Some(match row {
        Row::Association(row) => row.key,
        Row::User(row) => row.association,
        Row::Account(row) => row.association,
        Row::Webhook(row) => row.association,
        Row::Resource(row) if row.association.is_nil() && row.kind == ResourceKind::Share => return None,
        Row::Resource(row) => row.association,
        _ => AssociationId::NIL,
    })
}
