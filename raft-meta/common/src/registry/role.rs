//! Roles: named grants that the accounts of an association follow.
//!
//! An account stores its effective values, so no login or request reads its role.

use aws_lc_rs::digest::{SHA256, digest};
use filegrid_tree::{AssociationId, TreePath};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::limits::is_default;
use super::{
    Access, Account, AccountChange, AccountValues, FieldSet, Folder, Grant, LoginChange, Registry,
    RegistryError, Resource, ResourceKind, Right, Rights, Scope, Scopes,
};

/// Names of the roles that each association has.
const BUILT_IN: [&str; 5] = ["partner", "colleague", "auditor", "administrator", "device"];

/// Scopes of the built-in administrator. An upgrade must not add to them, so they are listed.
const ADMINISTRATOR_SCOPES: &[Scope] = &[
    Scope::HistoryRead,
    Scope::AccountList,
    Scope::AccountGet,
    Scope::AccountCreate,
    Scope::AccountUpdate,
    Scope::AccountDelete,
    Scope::UserManage,
    Scope::WebhookManage,
    Scope::TargetManage,
    Scope::MirrorManage,
    Scope::RetentionManage,
    Scope::FlowManage,
    Scope::KeyManage,
    Scope::ExpectationManage,
    Scope::BrandManage,
    Scope::ShareManage,
];

/// Role, as the settings of its resource store it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    /// Unique in the association, and never changed.
    pub name: String,
    /// Free text of the association.
    #[serde(default)]
    pub description: String,
    /// Values of its accounts. The `chroot` is only proposed to new accounts.
    #[serde(flatten)]
    pub grant: Grant,
    /// Revision of the resource; 0 for a role that is not stored.
    #[serde(skip)]
    pub revision: u64,
}

/// Role of an account, with the account's exceptions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// Name of the role.
    pub role: String,
    /// Text for `{name}` in the role's paths. A rename keeps it, and with it the account's directories.
    pub directory_name: String,
    /// Fields that edits of the role do not change.
    #[serde(default, skip_serializing_if = "is_default")]
    pub overrides: FieldSet,
}

/// Change of a [`Membership`], with what its sender has read.
///
/// The registry refuses it if that is outdated.
///
/// So no account can miss an edit of its role, and an edit cannot undo a new override.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipChange {
    /// Membership that the account must still have.
    pub old: Option<Membership>,
    /// Membership afterwards.
    pub new: Option<Membership>,
    /// Revision that the role of `new` must still have.
    pub role_revision: u64,
}

impl Role {
    /// Returns the ID of the resource of a role. No two roles have one name, in whatever case.
    #[must_use]
    pub fn id_of(association: AssociationId, name: &str) -> Uuid {
        let hash = digest(
            &SHA256,
            format!("role/{association}/{name}")
                .to_ascii_lowercase()
                .as_bytes(),
        );
        let bytes = hash.as_ref().first_chunk().copied().unwrap_or_default();
        uuid::Builder::from_custom_bytes(bytes).into_uuid()
    }

    /// Returns a role as it is until its first edit.
    ///
    /// Accounts follow these values, so they must never change.
    #[must_use]
    pub fn built_in(name: &str) -> Option<Self> {
        let folder = |name: &str, rights: &[Right]| Folder {
            name: name.to_owned(),
            path: None,
            rights: Rights::of(rights),
        };
        let mut grant = match name {
            "partner" => Grant::of(Access::ReadOnly, "/partners/{name}"),
            "colleague" => Grant::of(Access::ReadWrite, "/home/{name}"),
            "auditor" => Grant::of(Access::ReadOnly, "/"),
            "administrator" => Grant::of(Access::ReadWrite, "/"),
            "device" => Grant::of(Access::WriteOnly, "/devices/{name}"),
            _ => return None,
        };
        grant.self_service = (name != "device").then_some(true);
        grant.create_parents = (name == "device").then_some(true);
        if name == "partner" {
            grant.folders = vec![
                folder("in", &[Right::Upload, Right::Mkdir]),
                folder("out", &[Right::List, Right::Download, Right::Delete]),
            ];
            grant.allow_sharing = Some(false);
            grant.allow_purging = Some(false);
        } else if name == "auditor" {
            grant.scopes = Some(Scopes::of(&[
                Scope::HistoryRead,
                Scope::AccountList,
                Scope::AccountGet,
            ]));
        } else if name == "administrator" {
            grant.scopes = Some(Scopes::of(ADMINISTRATOR_SCOPES));
        }
        Some(Self {
            name: name.to_owned(),
            description: String::new(),
            grant,
            revision: 0,
        })
    }

    /// Returns the role that a resource stores; `None` for any other resource.
    #[must_use]
    pub fn of(resource: &Resource) -> Option<Self> {
        if resource.kind != ResourceKind::Role {
            return None;
        }
        Some(Self {
            revision: resource.revision,
            ..serde_json::from_str(&resource.settings).ok()?
        })
    }

    /// Returns the values that the role gives to the account with this text for `{name}`.
    ///
    /// # Errors
    ///
    /// [`RegistryError::Invalid`] if the name makes no directory.
    pub fn values_for(&self, name: &str) -> Result<AccountValues, RegistryError> {
        let values = self.grant.values(&TreePath::root(), name);
        values.map_err(|reason| RegistryError::invalid("Role", reason))
    }

    /// Returns the change by which one of its accounts follows the role; `None` if it does already.
    ///
    /// # Errors
    ///
    /// Those of [`Self::values_for`].
    pub fn correction(&self, account: &Account) -> Result<Option<AccountChange>, RegistryError> {
        let Some(membership) = account.logins.membership.as_deref() else {
            return Ok(None);
        };
        let old = AccountValues::from(account);
        let mut new = old.clone();
        let granted = self.values_for(&membership.directory_name)?;
        new.take(&granted, |field| !membership.overrides.contains(field));
        if new == old {
            return Ok(None);
        }
        let expected = MembershipChange {
            old: Some(membership.clone()),
            new: Some(membership.clone()),
            role_revision: self.revision,
        };
        let mut change = AccountChange {
            logins: vec![
                LoginChange::ExpectVersion(account.version),
                LoginChange::Membership(Box::new(expected)),
            ],
            ..AccountChange::default()
        };
        new.write_change(&old, &mut change);
        Ok(Some(change))
    }
}

impl Account {
    /// Returns the name of the account's role.
    #[must_use]
    pub fn role(&self) -> Option<&str> {
        Some(&self.logins.membership.as_ref()?.role)
    }
}

impl Registry {
    /// Returns a role of an association, stored or built in. The case of the name does not matter.
    #[must_use]
    pub fn role(&self, association: AssociationId, name: &str) -> Option<Role> {
        match self.resource(association, Role::id_of(association, name)) {
            Some(resource) => Role::of(resource),
            None => Role::built_in(&name.to_ascii_lowercase()),
        }
    }

    /// Returns the roles of an association: first the built-in ones, then the others by name.
    #[must_use]
    pub fn roles(&self, association: AssociationId) -> Vec<Role> {
        let stored = self.resources_of(association, ResourceKind::Role);
        let mut own: Vec<_> = stored.filter_map(|resource| Role::of(resource)).collect();
        own.retain(|role| !BUILT_IN.contains(&role.name.as_str()));
        own.sort_by(|first, second| first.name.cmp(&second.name));
        let built_in = BUILT_IN.iter().filter_map(|name| self.role(association, name));
        built_in.chain(own).collect()
    }
}
