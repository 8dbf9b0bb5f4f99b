//! Associations and API users.

use super::*;

fn user(access_key: &str) -> NewUser {
    NewUser {
        guards: None,
        access_key: access_key.to_owned(),
        secret_hash: HASH.to_owned(),
        scopes: Scopes::all(),
        root: "/".to_owned(),
        description: String::new(),
        expires_at: None,
        created_at: None,
        created_by: None,
    }
}

fn create(user: NewUser) -> RegistryCommand {
    RegistryCommand::CreateUser {
        association: key(1),
        user,
    }
}

#[test]
fn users_are_made_changed_and_removed() {
    let mut registry = registry(1);
    registry.apply(&create(user("AK_1"))).unwrap();
    conflict(&mut registry, &create(user("AK_1")));
    let change = |change: UserChange| RegistryCommand::UpdateUser {
        association: key(1),
        access_key: "AK_1".to_owned(),
        change,
    };
    let narrowed = UserChange {
        scopes: Some(Scopes::parse("file.read").unwrap()),
        root: Some("in//box/".to_owned()),
        ..UserChange::default()
    };
    registry.apply(&change(narrowed)).unwrap();
    let known = registry.user(key(1), "AK_1").unwrap();
    assert_eq!(
        (
            known.root.as_str(),
            known.scopes.to_string().as_str(),
            known.secret_version
        ),
        ("/in/box", "file.read", 1)
    );
    let rotated = UserChange {
        secret_hash: Some(HASH.to_owned()),
        ..UserChange::default()
    };
    registry.apply(&change(rotated)).unwrap();
    assert_eq!(registry.user(key(1), "AK_1").unwrap().secret_version, 2);
    let delete = RegistryCommand::DeleteUser {
        association: key(1),
        access_key: "AK_1".to_owned(),
    };
    registry.apply(&delete).unwrap();
    missing(&mut registry, &delete);
    missing(&mut registry, &change(UserChange::default()));
}

#[test]
fn users_expire() {
    let mut registry = registry(1);
    let expiring = NewUser {
        expires_at: Some(1000),
        ..user("AK_1")
    };
    registry.apply(&create(expiring)).unwrap();
    let change = |expires_at| RegistryCommand::UpdateUser {
        association: key(1),
        access_key: "AK_1".to_owned(),
        change: UserChange {
            expires_at,
            ..UserChange::default()
        },
    };
    for (expires_at, expected) in [(None, Some(1000)), (Some(2000), Some(2000)), (Some(0), None)] {
        registry.apply(&change(expires_at)).unwrap();
        let known = registry.user(key(1), "AK_1").unwrap();
        assert_eq!(known.expires_at, expected);
        let end = expected.unwrap_or(i64::MAX);
        assert!(known.is_active(end - 1));
        assert!(!known.is_active(end) || expected.is_none());
    }
    invalid(&mut registry, &change(Some(-1)), "expiresAt");
}

#[test]
fn a_stored_user_without_an_expiry_time_never_expires() {
    let mut registry = registry(1);
    registry.apply(&create(user("AK_1"))).unwrap();
    let stored = serde_json::to_string(&**registry.user(key(1), "AK_1").unwrap()).unwrap();
    assert!(!stored.contains("expires"), "older nodes can read it: {stored}");
    let read: ApiUser = serde_json::from_str(&stored).unwrap();
    assert!(read.is_active(i64::MAX));
}

#[test]
fn bad_fields_of_users_are_named() {
    let mut registry = registry(1);
    for name in ["", "ak_1", "AK_ü", "AK_a b", &format!("AK_{}", "x".repeat(62))] {
        invalid(&mut registry, &create(user(name)), "AccessKey");
    }
    let rooted = NewUser {
        root: "/..".to_owned(),
        ..user("AK_1")
    };
    invalid(&mut registry, &create(rooted), "Root");
    let plain = NewUser {
        secret_hash: "sk_x".to_owned(),
        ..user("AK_1")
    };
    invalid(&mut registry, &create(plain), "SecretKey");
}

#[test]
fn a_deleted_association_takes_along_what_is_its_own() {
    let mut registry = registry(1);
    let before = registry.clone();
    let create_two = RegistryCommand::CreateAssociation {
        key: key(2),
        name: String::new(),
        node: None,
        created_at: None,
        created_by: None,
    };
    registry.apply(&create_two).unwrap();
    registry.apply(&super::create(2, account("joe"))).unwrap();
    let with_user = RegistryCommand::CreateUser {
        association: key(2),
        user: user("AK_1"),
    };
    registry.apply(&with_user).unwrap();
    registry.apply(&create_webhook(webhook(2, 1))).unwrap();
    conflict(&mut registry, &create_two);
    let delete = RegistryCommand::DeleteAssociation { key: key(2) };
    registry.apply(&delete).unwrap();
    assert!(
        registry.rows().skip(2).eq(before.rows().skip(2)),
        "rows remain of a deleted association"
    );
    missing(&mut registry, &delete);
    let nil = RegistryCommand::CreateAssociation {
        key: key(0),
        name: String::new(),
        node: None,
        created_at: None,
        created_by: None,
    };
    invalid(&mut registry, &nil, "AssociationKey");
}

#[test]
fn a_home_changes_only_from_where_it_was_seen() {
    let mut registry = registry(1);
    let place = |node, from| RegistryCommand::Place {
        key: key(1),
        node,
        from,
    };
    registry.apply(&place(7, 0)).unwrap();
    conflict(&mut registry, &place(8, 0));
    assert!(registry.apply(&place(7, 1)).unwrap().rows.is_empty());
    registry.apply(&place(8, 1)).unwrap();
    let home = registry.association_state(key(1)).unwrap().association().home;
    assert_eq!(
        home,
        Some(Home {
            node: 8,
            generation: 2
        })
    );
}

#[test]
fn the_operators_token_is_kept_as_a_hash() {
    let mut registry = registry(0);
    let set = |sha256: &str| RegistryCommand::SetOperator {
        sha256: sha256.to_owned(),
    };
    let hash = "0123456789abcdef".repeat(4);
    invalid(&mut registry, &set("secret"), "OperatorToken");
    invalid(&mut registry, &set(&"x".repeat(64)), "OperatorToken");
    registry.apply(&set(&hash)).unwrap();
    assert!(registry.apply(&set(&hash)).unwrap().rows.is_empty());
    let copy: Registry = registry.rows().collect();
    assert_eq!(copy.operator_token_hash(), Some(hash.as_str()));
}

#[test]
fn scopes_are_kept_by_name() {
    let scopes = Scopes::parse("file.read ftpaccount.get edge").unwrap();
    let text = serde_json::to_string(&scopes).unwrap();
    assert_eq!(text, r#""file.read ftpaccount.get edge""#);
    assert_eq!(serde_json::from_str::<Scopes>(&text).unwrap(), scopes);
    let error = serde_json::from_str::<Scopes>(r#""file.fly""#).unwrap_err();
    assert!(error.to_string().contains("file.fly"), "{error}");
}

#[test]
fn users_of_older_versions_keep_exactly_their_scopes() {
    let stored = "file.create file.read file.list file.rename file.delete ftpaccount.create ftpaccount.get \
                  ftpaccount.list ftpaccount.update ftpaccount.delete";
    let scopes: Scopes = serde_json::from_value(stored.into()).unwrap();
    assert_eq!(scopes.to_string(), stored);
    for newer in [Scope::EventRead, Scope::WebhookManage, Scope::MirrorManage] {
        assert!(!scopes.has(newer), "{newer:?}");
    }
    assert_eq!(
        Scopes::all().to_string(),
        format!(
            "{stored} event.read webhook.manage link.create target.manage mirror.manage retention.manage \
             share.manage history.read expectation.manage flow.manage key.manage user.manage brand.manage"
        )
    );
}
