//! Invariants that hold after any commands.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

fn name() -> impl Strategy<Value = String> {
    prop::sample::select(vec!["a", "b", "c", "bad@name"]).prop_map(str::to_owned)
}

fn limits_change() -> impl Strategy<Value = LimitsChange> {
    let max_bytes = prop_oneof![
        Just(Edit::Keep),
        Just(Edit::Clear),
        (0_u64..3).prop_map(Edit::Set)
    ];
    let network = prop::sample::select(vec!["10.1.2.3/8", "::1", "bad"]).prop_map(str::to_owned);
    let networks = prop::collection::vec(network, 0..3).prop_map(Edit::Set);
    let networks = prop_oneof![2 => Just(Edit::Keep), 1 => networks];
    (max_bytes, networks).prop_map(|(max_bytes, allowed_networks)| LimitsChange {
        max_bytes,
        allowed_networks,
        ..LimitsChange::default()
    })
}

fn change() -> impl Strategy<Value = AccountChange> {
    let edit = || {
        prop_oneof![
            Just(Edit::Keep),
            Just(Edit::Clear),
            Just(Edit::Set(HASH.to_owned())),
            Just(Edit::Set(ED25519.to_owned())),
        ]
    };
    let fields = (
        prop::option::of(name()),
        prop::option::of(any::<bool>()),
        edit(),
        edit(),
        limits_change(),
    );
    fields.prop_map(
        |(username, enabled, password_hash, rsa_key, limits)| AccountChange {
            username,
            enabled,
            password_hash,
            rsa_key,
            limits,
            ..AccountChange::default()
        },
    )
}

fn association_change() -> impl Strategy<Value = AssociationChange> {
    let handle = prop::option::of(prop::sample::select(vec!["aa", "bb", "Bad"]));
    let origins = prop::sample::subsequence(vec!["https://a", "https://b"], 0..=2);
    let origins = origins.prop_map(|origins| origins.into_iter().map(str::to_owned).collect::<Vec<_>>());
    let fields = (
        handle,
        prop::option::of(any::<bool>()),
        prop::option::of(origins),
        limits_change(),
    );
    fields.prop_map(|(handle, bare_names, cors_origins, limits)| AssociationChange {
        handle: handle.map(str::to_owned),
        bare_names,
        cors_origins,
        limits,
        ..AssociationChange::default()
    })
}

fn webhook_change() -> impl Strategy<Value = WebhookChange> {
    let url = prop::sample::select(vec!["http://a", "https://b:8443/c", "ftp://bad"]).prop_map(str::to_owned);
    let exclude = prop::collection::vec(name(), 0..3);
    let fields = (
        prop::option::of(url),
        prop::option::of(prop::option::of(exclude)),
        prop::option::of(any::<bool>()),
        prop::option::of(name()),
    );
    fields.prop_map(|(url, exclude, enabled, disabled_reason)| WebhookChange {
        url,
        exclude,
        enabled,
        disabled_reason,
        ..WebhookChange::default()
    })
}

fn resource_kind() -> impl Strategy<Value = ResourceKind> {
    // Most are targets, which the others need.
    prop_oneof![
        2 => Just(ResourceKind::Target),
        1 => Just(ResourceKind::Mirror),
        1 => Just(ResourceKind::Retention),
        1 => Just(ResourceKind::Share),
    ]
}

/// Lists of targets, which may not exist.
fn uses() -> impl Strategy<Value = Vec<Uuid>> {
    prop::collection::vec((1_u128..5).prop_map(object_id), 0..2)
}

fn resource_change() -> impl Strategy<Value = ResourceChange> {
    let fields = (
        prop::option::of(uses()),
        prop::option::of(any::<bool>()),
        prop::option::of(name()),
        prop::option::of(1_u64..4),
    );
    fields.prop_map(
        |(uses, enabled, disabled_reason, expected_revision)| ResourceChange {
            uses,
            enabled,
            disabled_reason,
            expected_revision,
            ..ResourceChange::default()
        },
    )
}

/// Commands for resources. The association 0 is the operator.
fn resource_command() -> impl Strategy<Value = RegistryCommand> {
    let (association, id) = (0_u128..4, 1_u128..5);
    prop_oneof![
        3 => (association.clone(), id.clone(), resource_kind(), uses()).prop_map(|(number, id, kind, uses)| {
            create_resource(Resource { uses, ..resource(number, id, kind) })
        }),
        2 => (association.clone(), id.clone(), resource_change())
            .prop_map(|(number, id, change)| update_resource(number, id, change)),
        1 => (association, id).prop_map(|(number, id)| delete_resource(number, id)),
    ]
}

fn command() -> impl Strategy<Value = RegistryCommand> {
    let association = 1_u128..4;
    prop_oneof![
        2 => (association.clone(), association_change())
            .prop_map(|(number, change)| RegistryCommand::ChangeAssociation { key: key(number), change }),
        1 => association.clone().prop_map(|number| RegistryCommand::CreateAssociation {
            key: key(number),
            name: String::new(),
            node: None,
            created_at: None,
            created_by: None,
        }),
        1 => association.clone().prop_map(|number| RegistryCommand::DeleteAssociation { key: key(number) }),
        6 => (association.clone(), name()).prop_map(|(number, name)| create(number, account(&name))),
        4 => (association.clone(), 1_u64..6, change())
            .prop_map(|(number, id, change)| update(number, id, change)),
        3 => (association.clone(), 1_u64..6).prop_map(|(number, id)| delete(number, id)),
        3 => (association.clone(), 1_u128..5).prop_map(|(number, id)| create_webhook(webhook(number, id))),
        2 => (association.clone(), 1_u128..5, webhook_change())
            .prop_map(|(number, id, change)| update_webhook(number, id, change)),
        1 => (association, 1_u128..5).prop_map(|(number, id)| delete_webhook(number, id)),
        8 => resource_command(),
    ]
}

fn check(registry: &Registry) {
    for tenant in registry.associations() {
        let association = tenant.association();
        let names: BTreeSet<_> = tenant.accounts().map(|account| &account.username).collect();
        assert_eq!(names.len(), tenant.accounts().len(), "two accounts have one name");
        for account in tenant.accounts() {
            assert!(account.id < association.next_account);
            assert!(account.password_hash.is_some() || account.rsa_key.is_some());
            let full = registry.lookup(&format!("{}@{}", account.username, association.key));
            assert_eq!(full.unwrap().account, *account);
            let bare = registry.lookup(&account.username).map(|found| found.account);
            let holds = association.bare_names == Some(true);
            assert_eq!(bare.as_ref() == Some(account), holds);
            let login = registry.login_of(association.key, &account.username);
            assert_eq!(registry.lookup(&login).unwrap().account, *account);
        }
        for webhook in tenant.webhooks() {
            assert_eq!(webhook.association, association.key);
            assert_eq!(registry.webhook(association.key, webhook.id), Some(webhook));
            assert!(webhook.url.starts_with("http"), "{}", webhook.url);
        }
    }
    for resource in registry.resources() {
        let (owner, id) = (resource.association, resource.id);
        assert_eq!(registry.resource(owner, id), Some(resource));
        assert!(
            registry
                .resources_of(owner, resource.kind)
                .any(|other| other == resource)
        );
        if resource.kind == ResourceKind::Share {
            assert_eq!(registry.share(id).unwrap().id, id);
        }
        for id in &resource.uses {
            let used = registry.usable_resource(owner, *id).unwrap();
            assert_eq!(used.kind, ResourceKind::Target);
        }
    }
}

proptest! {
    #[test]
    #[ignore = "slow"]
    fn names_ids_and_copies_agree(commands in prop::collection::vec(command(), 0..60)) {
        let mut registry = registry(2);
        let mut copy: Registry = registry.rows().collect();
        let mut made = BTreeSet::new();
        for wanted in &commands {
            let (before, revision) = (registry.clone(), registry.revision());
            // The command as read back from the Raft log.
            let command: RegistryCommand =
                serde_json::from_str(&serde_json::to_string(wanted).unwrap()).unwrap();
            prop_assert_eq!(&command, wanted);
            match registry.apply(&command) {
                Err(_) => prop_assert_eq!(&registry, &before),
                Ok(applied) => {
                    prop_assert_eq!(&copy.resolve(&command).unwrap(), &applied, "copies resolve a command differently");
                    prop_assert_eq!(registry.revision(), revision + u64::from(!applied.rows.is_empty()));
                    for row in applied.rows {
                        copy.put(row);
                    }
                    if let RegistryCommand::DeleteAssociation { key } = &command {
                        made.retain(|(association, _)| association != key);
                    }
                    if let (RegistryCommand::CreateAccount { association, .. }, Outcome::Account { id }) =
                        (&command, applied.outcome)
                    {
                        prop_assert!(made.insert((*association, id)), "an account ID was reused");
                    }
                }
            }
            prop_assert_eq!(&copy, &registry);
            check(&registry);
        }
        let read: Registry = registry.rows().collect();
        prop_assert_eq!(&read, &registry, "the registry differs from a copy made of its rows");
    }
}
