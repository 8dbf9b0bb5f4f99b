//! Configurations: the objects that one document of a client manages.
//!
//! The objects are ordinary rows that do not know their configuration. It only lists them.

use std::collections::BTreeMap;
use std::sync::Arc;

use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Author, Registry, RegistryCommand, Row, RowKey};

/// ID of an object of an association.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ObjectId {
    /// An FTP account.
    Account(u64),
    /// A webhook.
    Webhook(Uuid),
    /// A target, mirror or other resource.
    Resource(Uuid),
}

impl ObjectId {
    /// Stands for an account that the same command creates: only the registry can choose its ID.
    pub const NEW_ACCOUNT: Self = Self::Account(0);
}

/// Object that a configuration manages. Another route may have deleted it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagedObject {
    /// ID of the object.
    pub id: ObjectId,
    /// Section of the document, such as `targets`.
    pub section: String,
    /// Name in that section.
    pub name: String,
    /// Keyed digests of the secrets that were applied last, by field.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub digests: BTreeMap<String, String>,
}

/// List of the objects that a document manages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    /// AssociationKey.
    pub association: AssociationId,
    /// Unique in the association.
    pub name: String,
    /// Root directory of its first creator, at which all paths of the document begin.
    pub root: String,
    /// Key of the digests, encrypted with the secrets key of the nodes.
    pub sealed: String,
    /// Objects. The registry sorts them by ID.
    pub objects: Vec<ManagedObject>,
    /// Revision of the registry at the last change. The registry sets it.
    pub revision: u64,
}

impl Configuration {
    /// Returns true if the stored configuration lists an object.
    #[must_use]
    pub fn manages(&self, id: ObjectId) -> bool {
        self.objects.binary_search_by_key(&id, |object| object.id).is_ok()
    }
}

/// Change of a configuration and of its objects, which has its whole effect or none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigurationChange {
    /// Sender and time, for the history of each object.
    pub author: Author,
    /// AssociationKey.
    pub association: AssociationId,
    /// See [`Configuration::name`].
    pub name: String,
    /// Revision on which the change is based; `None` for a new configuration. Another one is a conflict.
    pub expected_revision: Option<u64>,
    /// Changes of accounts, webhooks and resources, in the order in which they apply.
    pub commands: Vec<RegistryCommand>,
    /// Configuration afterwards; `None` removes it. Its new accounts are in the order of their commands.
    pub result: Option<Configuration>,
}

impl RegistryCommand {
    /// Returns a command that has the effect of all these changes of an association's objects, or of none.
    ///
    /// It removes a configuration without a name, which cannot exist. So every cluster version accepts it.
    #[must_use]
    pub fn batch(author: Author, association: AssociationId, commands: Vec<Self>) -> Self {
        Self::Configure(Box::new(ConfigurationChange {
            author,
            association,
            name: String::new(),
            expected_revision: None,
            commands,
            result: None,
        }))
    }
}

impl Registry {
    /// Returns the configurations of an association, sorted by name.
    pub fn configurations_of(&self, association: AssociationId) -> impl Iterator<Item = &Arc<Configuration>> {
        let all = self.configurations.range((association, String::new())..);
        all.map(|(_, row)| row)
            .take_while(move |row| row.association == association)
    }

    /// Returns the configurations of all associations.
    pub fn configurations(&self) -> impl Iterator<Item = &Arc<Configuration>> {
        self.configurations.values()
    }

    /// Returns a configuration.
    #[must_use]
    pub fn configuration(&self, association: AssociationId, name: &str) -> Option<&Arc<Configuration>> {
        self.configurations.get(&(association, name.to_owned()))
    }

    /// Returns the row of an object.
    #[must_use]
    pub fn object(&self, association: AssociationId, id: ObjectId) -> Option<Row> {
        self.object_row(&match id {
            ObjectId::Account(id) => RowKey::Account(association, id),
            ObjectId::Webhook(id) => RowKey::Webhook(association, id),
            ObjectId::Resource(id) => RowKey::Resource(association, id),
        })
    }

    /// Returns the name of the configuration that manages an object.
    #[must_use]
    pub fn manager_of(&self, association: AssociationId, id: ObjectId) -> Option<&str> {
        let manager = self.configurations_of(association).find(|row| row.manages(id));
        manager.map(|row| row.name.as_str())
    }
}
