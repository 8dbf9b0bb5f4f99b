//! Tests that every limit is enforced.

use super::*;
use crate::limits::{
    ACCOUNTS_MAX_COUNT, ASSOCIATIONS_MAX_COUNT, KEYS_MAX_COUNT, MIRRORS_MAX_COUNT, RETENTION_RULES_MAX_COUNT,
    TARGETS_MAX_COUNT, USERS_MAX_COUNT, WEBHOOKS_MAX_COUNT,
};

#[test]
#[ignore = "slow"]
fn an_association_has_so_many_accounts_and_no_more() {
    let mut registry = registry(1);
    for number in 0..ACCOUNTS_MAX_COUNT {
        registry.apply(&create(1, account(&number.to_string()))).unwrap();
    }
    conflict(&mut registry, &create(1, account("one more")));
}

#[test]
fn an_association_has_so_many_users_and_no_more() {
    let mut registry = registry(1);
    let create = |number: usize| RegistryCommand::CreateUser {
        association: key(1),
        user: NewUser {
            guards: None,
            access_key: format!("AK_{number}"),
            secret_hash: HASH.to_owned(),
            scopes: Scopes::all(),
            root: "/".to_owned(),
            description: String::new(),
            expires_at: None,
            created_at: None,
            created_by: None,
        },
    };
    for number in 0..USERS_MAX_COUNT {
        registry.apply(&create(number)).unwrap();
    }
    conflict(&mut registry, &create(USERS_MAX_COUNT));
}

#[test]
fn an_association_has_so_many_webhooks_and_no_more() {
    let mut registry = registry(2);
    let most = WEBHOOKS_MAX_COUNT as u128;
    for number in 0..most {
        registry.apply(&create_webhook(webhook(1, number))).unwrap();
    }
    conflict(&mut registry, &create_webhook(webhook(1, most)));
    registry.apply(&create_webhook(webhook(2, most))).unwrap();
    registry.apply(&delete_webhook(1, 0)).unwrap();
    registry.apply(&create_webhook(webhook(1, most))).unwrap();
}

#[test]
fn an_association_has_so_many_resources_of_each_kind_and_no_more() {
    let mut registry = registry(2);
    let mut next = 0;
    for (kind, max_count) in [
        (ResourceKind::Target, TARGETS_MAX_COUNT),
        (ResourceKind::Mirror, MIRRORS_MAX_COUNT),
        (ResourceKind::Retention, RETENTION_RULES_MAX_COUNT),
    ] {
        for owner in [0, 1] {
            let first = next;
            for _ in 0..max_count {
                registry
                    .apply(&create_resource(resource(owner, next, kind)))
                    .unwrap();
                next += 1;
            }
            let one_more = create_resource(resource(owner, next, kind));
            conflict(&mut registry, &one_more);
            registry.apply(&delete_resource(owner, first)).unwrap();
            registry.apply(&one_more).unwrap();
            next += 1;
        }
        registry.apply(&create_resource(resource(2, next, kind))).unwrap();
        next += 1;
    }
}

#[test]
#[ignore = "slow"]
fn a_cluster_has_so_many_associations_and_no_more() {
    let most = ASSOCIATIONS_MAX_COUNT as u128;
    let mut registry = registry(most);
    let create = RegistryCommand::CreateAssociation {
        key: key(most + 1),
        name: String::new(),
        node: None,
        created_at: None,
        created_by: None,
    };
    conflict(&mut registry, &create);
}

#[test]
fn a_cluster_has_so_many_signing_keys_and_no_more() {
    let mut registry = Registry::default();
    let publish = |registry: &Registry, number: usize| RegistryCommand::PublishKey {
        key: SigningKey {
            kid: number.to_string(),
            public: String::new(),
            pkcs8: String::new(),
            signs_from: registry.next_key_signs_from(0),
        },
        now_s: 0,
    };
    for number in 0..KEYS_MAX_COUNT {
        let publish = publish(&registry, number);
        registry.apply(&publish).unwrap();
    }
    let publish = publish(&registry, KEYS_MAX_COUNT);
    conflict(&mut registry, &publish);
}
