//! Tests of the registry's rules, by example and by property.

mod account;
mod association;
mod bounds;
mod configuration;
mod group;
mod key;
mod limits;
mod node;
mod operator;
mod property;
mod resource;
mod ssh_key;
mod take_over;
mod user;
mod version;
mod webhook;

use filegrid_tree::AssociationId;
use uuid::Uuid;

use super::samples::{create_resource, create_webhook, resource, webhook};
use super::*;

pub(super) const HASH: &str = "$argon2id$v=19$m=19456,t=2,p=1$c2FsdHNhbHQ$aGFzaA";
pub(super) const ED25519: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJAjRd3RacziVnVOz9qHDDRQKnsxTc4KFNulJRaqEcJM me@host";

pub(super) fn key(number: u128) -> AssociationId {
    AssociationId::from_u128(number)
}

/// Returns the ID of a webhook or resource.
pub(super) fn object_id(number: u128) -> Uuid {
    Uuid::from_u128(number)
}

/// A registry with associations 1 to `count`.
pub(super) fn registry(count: u128) -> Registry {
    let mut registry = Registry::default();
    for number in 1..=count {
        let create = RegistryCommand::CreateAssociation {
            key: key(number),
            name: format!("tenant {number}"),
            node: None,
            created_at: None,
            created_by: None,
        };
        registry.apply(&create).unwrap();
    }
    registry
}

pub(super) fn account(username: &str) -> NewAccount {
    NewAccount {
        role_revision: 0,
        file_rights: Default::default(),
        username: username.to_owned(),
        access: Access::ReadWrite,
        chroot: "/".to_owned(),
        password_hash: Some(HASH.to_owned()),
        rsa_key: None,
        description: String::new(),
        enabled: true,
        publish_unconfirmed: false,
        create_parents: false,
        allow_sha1: false,
        convert_ascii: false,
        trust_close_notify: false,
        restrictions: Restrictions::default(),
        created_at: None,
        created_by: None,
        limits: Limits::default(),
        logins: AccountLogins::default(),
    }
}

pub(super) fn create(association: u128, account: NewAccount) -> RegistryCommand {
    RegistryCommand::CreateAccount {
        association: key(association),
        account,
    }
}

pub(super) fn update(association: u128, id: u64, change: AccountChange) -> RegistryCommand {
    RegistryCommand::UpdateAccount {
        association: key(association),
        id,
        change,
    }
}

pub(super) fn delete(association: u128, id: u64) -> RegistryCommand {
    RegistryCommand::DeleteAccount {
        association: key(association),
        id,
    }
}

pub(super) fn update_webhook(association: u128, id: u128, change: WebhookChange) -> RegistryCommand {
    RegistryCommand::UpdateWebhook {
        association: key(association),
        id: object_id(id),
        change,
    }
}

pub(super) fn delete_webhook(association: u128, id: u128) -> RegistryCommand {
    RegistryCommand::DeleteWebhook {
        association: key(association),
        id: object_id(id),
    }
}

pub(super) fn update_resource(association: u128, id: u128, change: ResourceChange) -> RegistryCommand {
    RegistryCommand::UpdateResource {
        association: key(association),
        id: object_id(id),
        change,
    }
}

pub(super) fn delete_resource(association: u128, id: u128) -> RegistryCommand {
    RegistryCommand::DeleteResource {
        association: key(association),
        id: object_id(id),
    }
}

/// Asserts that a command is rejected for a field and changes nothing.
#[track_caller]
pub(super) fn invalid(registry: &mut Registry, command: &RegistryCommand, wanted: &str) {
    let before = registry.clone();
    match registry.apply(command) {
        Err(RegistryError::Invalid { field, .. }) if field == wanted => assert_eq!(*registry, before),
        other => panic!("{other:?}"),
    }
}

#[track_caller]
pub(super) fn conflict(registry: &mut Registry, command: &RegistryCommand) {
    let before = registry.clone();
    match registry.apply(command) {
        Err(RegistryError::Conflict(_)) => assert_eq!(*registry, before),
        other => panic!("{other:?}"),
    }
}

#[track_caller]
pub(super) fn missing(registry: &mut Registry, command: &RegistryCommand) {
    assert!(matches!(registry.apply(command), Err(RegistryError::NotFound(_))));
}
