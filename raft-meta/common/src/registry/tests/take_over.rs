//! Import of a node's own registry into that of its cluster.

use super::*;

const NODE: u64 = 7;

/// A node's own registry: an association with objects of each kind, a key, an operator and its target.
fn own(association: u128) -> Registry {
    let mut own = registry(0);
    let user = NewUser {
        guards: None,
        access_key: "AK_1".to_owned(),
        secret_hash: HASH.to_owned(),
        scopes: Scopes::all(),
        root: "/".to_owned(),
        description: String::new(),
        expires_at: None,
        created_at: None,
        created_by: None,
    };
    let signing = SigningKey {
        kid: format!("of {association}"),
        public: String::new(),
        pkcs8: String::new(),
        signs_from: 1,
    };
    for command in [
        RegistryCommand::CreateAssociation {
            key: key(association),
            name: "mine".to_owned(),
            node: None,
            created_at: None,
            created_by: None,
        },
        RegistryCommand::CreateUser {
            association: key(association),
            user,
        },
        create(association, account("joe")),
        create(association, account("jim")),
        delete(association, 2),
        create_webhook(webhook(association, 5)),
        create_resource(resource(0, association, ResourceKind::Target)),
        create_resource(Resource {
            uses: vec![object_id(association)],
            ..resource(association, 7, ResourceKind::Mirror)
        }),
        RegistryCommand::PublishKey {
            key: signing,
            now_s: 1,
        },
        RegistryCommand::SetOperator {
            sha256: format!("{association:064x}"),
        },
    ] {
        own.apply(&command).unwrap();
    }
    own
}

fn take_over(node: u64, own: &Registry, is_all: bool) -> RegistryCommand {
    RegistryCommand::TakeOver {
        node,
        rows: own.rows().collect(),
        is_all,
        if_empty: false,
    }
}

#[test]
fn of_two_first_starts_one_makes_the_association() {
    let first = |node| {
        let mut command = take_over(u64::from(node), &own(u128::from(node)), true);
        if let RegistryCommand::TakeOver { if_empty, .. } = &mut command {
            *if_empty = true;
        }
        command
    };
    let mut registry = registry(0);
    registry.apply(&first(1_u32)).unwrap();
    let operator = registry.operator_token_hash().map(ToOwned::to_owned);
    registry.apply(&first(2)).unwrap();
    assert_eq!((registry.associations().len(), registry.keys().len()), (1, 1));
    assert!(registry.is_home_node(key(1), 1));
    assert!(registry.is_taken_over(2));
    assert_eq!(registry.operator_token_hash(), operator.as_deref());
}

#[test]
fn all_is_kept_and_is_at_home_on_the_node() {
    let own = own(1);
    let mut registry = registry(0);
    registry.apply(&take_over(NODE, &own, true)).unwrap();
    let tenant = registry.association_state(key(1)).unwrap();
    assert_eq!(
        tenant.association().home,
        Some(Home {
            node: NODE,
            generation: 1
        })
    );
    assert_eq!(tenant.association().next_account, 3);
    assert_eq!(registry.user(key(1), "AK_1"), own.user(key(1), "AK_1"));
    assert_eq!(
        registry.webhook(key(1), object_id(5)),
        own.webhook(key(1), object_id(5))
    );
    assert_eq!(registry.webhooks().count(), 1);
    assert!(registry.resources().eq(own.resources()));
    assert_eq!(registry.resources().count(), 2);
    assert_eq!(
        registry.lookup("joe").unwrap().account,
        own.lookup("joe").unwrap().account
    );
    assert_eq!(registry.bare_name_association(), Some(key(1)));
    assert_eq!(registry.keys(), own.keys());
    assert_eq!(registry.operator_token_hash(), own.operator_token_hash());
    assert!(registry.is_taken_over(NODE) && registry.is_home_node(key(1), NODE));
    assert!(!registry.is_home_node(key(1), NODE + 1) && !registry.is_home_node(key(2), NODE));
    assert!(
        own.is_home_node(key(1), NODE),
        "a node's own registry names another home node"
    );
}

#[test]
fn a_node_is_imported_only_once() {
    let own = own(1);
    let mut registry = registry(0);
    // In several commands, some of them repeated.
    let rows: Vec<_> = own.rows().collect();
    for (piece, is_all) in [(0..4, false), (0..4, false), (4..rows.len(), true)] {
        let rows = rows[piece].to_vec();
        let command = RegistryCommand::TakeOver {
            node: NODE,
            rows,
            is_all,
            if_empty: false,
        };
        registry.apply(&command).unwrap();
    }
    let mut at_once = super::registry(0);
    at_once.apply(&take_over(NODE, &own, true)).unwrap();
    assert!(registry.rows().skip(2).eq(at_once.rows().skip(2)));
    registry.apply(&delete(1, 1)).unwrap();
    let disable = RegistryCommand::UpdateAssociation {
        key: key(1),
        name: None,
        enabled: Some(false),
    };
    registry.apply(&disable).unwrap();
    let before = registry.clone();
    assert!(
        registry
            .apply(&take_over(NODE, &own, true))
            .unwrap()
            .rows
            .is_empty()
    );
    assert_eq!(registry, before);
}

#[test]
fn a_second_node_adds_and_takes_nothing_away() {
    let (first, second) = (own(1), own(2));
    let mut registry = registry(0);
    registry.apply(&take_over(NODE, &first, true)).unwrap();
    registry.apply(&take_over(NODE + 1, &second, true)).unwrap();
    assert_eq!(registry.operator_token_hash(), first.operator_token_hash());
    assert_eq!(registry.keys().len(), 2);
    assert_eq!(registry.bare_name_association(), Some(key(1)));
    assert!(registry.lookup(&format!("joe@{}", key(2))).is_some());
    assert!(registry.is_home_node(key(2), NODE + 1));
    // A node that lists the same association does not become its home node.
    registry.apply(&take_over(NODE + 2, &first, true)).unwrap();
    assert!(registry.is_home_node(key(1), NODE));
}

#[test]
fn an_association_without_accounts_is_completed() {
    let own = own(1);
    let mut registry = registry(1);
    let place = RegistryCommand::Place {
        key: key(1),
        node: NODE,
        from: 0,
    };
    registry.apply(&place).unwrap();
    registry.apply(&take_over(NODE, &own, true)).unwrap();
    let tenant = registry.association_state(key(1)).unwrap();
    assert_eq!(
        (
            tenant.association().name.as_str(),
            tenant.association().next_account
        ),
        ("mine", 3)
    );
    assert_eq!((tenant.users().len(), tenant.accounts().len()), (1, 1));
}

#[test]
fn a_copy_brings_the_nodes_that_it_knows_with_it() {
    let mut lost = registry(0);
    lost.apply(&take_over(NODE, &own(1), true)).unwrap();
    lost.apply(&take_over(NODE + 1, &own(2), true)).unwrap();
    let mut registry = registry(0);
    registry.apply(&take_over(NODE, &lost, true)).unwrap();
    // Only the order of the keys may differ.
    assert!(registry.rows().skip(2).eq(lost.rows().skip(2)));
    assert_ne!(registry.position(), lost.position());
}

#[test]
fn positions_tell_other_ways_to_the_same_revision_apart() {
    let (mut one, mut other) = (registry(1), registry(1));
    assert_eq!(one.position(), other.position());
    one.apply(&create(1, account("joe"))).unwrap();
    other.apply(&create(1, account("jim"))).unwrap();
    assert_eq!(one.revision(), other.revision());
    assert_ne!(one.position(), other.position());
    for registry in [&mut one, &mut other] {
        let disable = RegistryCommand::UpdateAssociation {
            key: key(1),
            name: None,
            enabled: Some(false),
        };
        registry.apply(&disable).unwrap();
    }
    assert_ne!(one.position(), other.position());
}
