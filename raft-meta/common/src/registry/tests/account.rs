//! FTP accounts and their login names.

use super::ssh_key::NISTP256;
use super::*;

/// Returns association and ID of the account that a login name refers to.
fn found(registry: &Registry, login: &str) -> Option<(u128, u64)> {
    let found = registry.lookup(login)?;
    assert_eq!(found.association.key, found.account.association);
    let association = u128::from_be_bytes(*found.association.key.as_bytes());
    Some((association, found.account.id))
}

#[test]
fn ids_rise_in_each_association_and_are_not_used_twice() {
    let mut registry = registry(2);
    let made = |registry: &mut Registry, association, name| {
        registry
            .apply(&create(association, account(name)))
            .unwrap()
            .outcome
    };
    assert_eq!(made(&mut registry, 1, "a"), Outcome::Account { id: 1 });
    assert_eq!(made(&mut registry, 1, "b"), Outcome::Account { id: 2 });
    assert_eq!(made(&mut registry, 2, "a"), Outcome::Account { id: 1 });
    registry.apply(&delete(1, 2)).unwrap();
    assert_eq!(made(&mut registry, 1, "b"), Outcome::Account { id: 3 });
    missing(&mut registry, &delete(1, 2));
    missing(&mut registry, &create(9, account("a")));
}

fn change(association: u128, change: AssociationChange) -> RegistryCommand {
    RegistryCommand::ChangeAssociation {
        key: key(association),
        change,
    }
}

fn grant(association: u128, granted: bool) -> RegistryCommand {
    let bare_names = Some(granted);
    change(
        association,
        AssociationChange {
            bare_names,
            ..AssociationChange::default()
        },
    )
}

fn name(association: u128, handle: &str) -> RegistryCommand {
    let handle = Some(handle.to_owned());
    change(
        association,
        AssociationChange {
            handle,
            ..AssociationChange::default()
        },
    )
}

#[test]
fn bare_names_lead_to_the_association_that_the_operator_chose() {
    let mut registry = registry(3);
    // The first use of a name gives no right to it.
    registry.apply(&create(2, account("joe"))).unwrap();
    assert_eq!(found(&registry, "joe"), None);
    registry.apply(&create(1, account("joe"))).unwrap();
    assert_eq!(found(&registry, "joe"), Some((1, 1)));
    assert_eq!(found(&registry, &format!("joe@{}", key(2))), Some((2, 1)));
    for login in [
        "",
        "@",
        "joe@",
        "joe@x",
        "Joe",
        "joe@@",
        &format!("joe@{}", key(4)),
    ] {
        assert_eq!(found(&registry, login), None, "{login}");
    }
    conflict(&mut registry, &create(1, account("joe")));
    registry.apply(&grant(2, true)).unwrap();
    assert_eq!(found(&registry, "joe"), Some((2, 1)));
    assert_eq!(registry.login_of(key(2), "joe"), "joe");
    assert_eq!(registry.login_of(key(1), "joe"), format!("joe@{}", key(1)));
    registry.apply(&grant(3, false)).unwrap();
    assert_eq!(registry.bare_name_association(), Some(key(2)));
    let delete = RegistryCommand::DeleteAssociation { key: key(2) };
    registry.apply(&delete).unwrap();
    assert_eq!(
        found(&registry, "joe"),
        None,
        "another association inherited login by Username alone"
    );
}

#[test]
fn a_handle_leads_to_one_association_for_ever() {
    let mut registry = registry(2);
    registry.apply(&create(2, account("joe"))).unwrap();
    registry.apply(&name(2, "acme")).unwrap();
    assert_eq!(found(&registry, "joe@Acme"), Some((2, 1)));
    assert_eq!(registry.login_of(key(2), "joe"), "joe@acme");
    registry.apply(&name(2, "acme-2")).unwrap();
    assert_eq!(
        found(&registry, "joe@acme"),
        Some((2, 1)),
        "a former handle stopped working"
    );
    assert_eq!(registry.login_of(key(2), "joe"), "joe@acme-2");
    conflict(&mut registry, &name(1, "acme"));
    registry
        .apply(&RegistryCommand::DeleteAssociation { key: key(2) })
        .unwrap();
    conflict(&mut registry, &name(1, "acme"));
    assert_eq!(found(&registry, "joe@acme"), None);
    for handle in ["", "a", "Acme", "a_b", "a@b", &"x".repeat(17)] {
        invalid(&mut registry, &name(1, handle), "Handle");
    }
}

/// A registry in the format of older versions.
///
/// `names` are login names without `@`, with the association that used them first.
fn old_registry(associations: u128, names: &[(&str, u128)]) -> Registry {
    let registry = registry(associations);
    let rows = registry.rows().map(|row| match row {
        Row::Association(association) => {
            let mut json = serde_json::to_value(association).unwrap();
            json.as_object_mut().unwrap().remove("bare_names");
            Row::Association(serde_json::from_value(json).unwrap())
        }
        other => other,
    });
    let names = names.iter().map(|(name, association)| Row::BareName {
        name: (*name).to_owned(),
        association: key(*association),
    });
    rows.chain(names).collect()
}

#[test]
fn an_only_association_from_before_the_grant_has_bare_names() {
    let mut registry = old_registry(1, &[("joe", 1)]);
    registry.apply(&create(1, account("new"))).unwrap();
    assert_eq!(found(&registry, "new"), Some((1, 1)));
    let second = RegistryCommand::CreateAssociation {
        key: key(2),
        name: String::new(),
        node: None,
        created_at: None,
        created_by: None,
    };
    registry.apply(&second).unwrap();
    assert_eq!(registry.bare_name_association(), Some(key(1)));
}

#[test]
fn several_associations_from_before_the_grant_keep_their_names_until_it() {
    let mut registry = old_registry(3, &[("joe", 1), ("jim", 2)]);
    for association in 1..=3 {
        for name in ["joe", "jim", "new"] {
            registry.apply(&create(association, account(name))).unwrap();
        }
    }
    assert_eq!(found(&registry, "joe"), Some((1, 1)));
    assert_eq!(found(&registry, "jim"), Some((2, 2)));
    assert_eq!(found(&registry, "new"), None);
    registry.apply(&grant(3, true)).unwrap();
    assert_eq!(found(&registry, "joe"), Some((3, 1)));
    registry.apply(&grant(3, false)).unwrap();
    assert_eq!(
        found(&registry, "joe"),
        None,
        "old login names return after a decision"
    );
    let read: Registry = registry.rows().collect();
    assert_eq!(read, registry);
}

#[test]
fn the_oldest_association_from_before_the_grant_gets_the_free_names() {
    let rename = |association, name: &str| RegistryCommand::UpdateAssociation {
        key: key(association),
        name: Some(name.to_owned()),
        enabled: None,
    };
    let mut registry = old_registry(3, &[("jim", 3)]);
    registry.apply(&rename(2, "first")).unwrap();
    for association in 1..=3 {
        for name in ["jim", "new"] {
            registry.apply(&create(association, account(name))).unwrap();
        }
    }
    assert_eq!(registry.bare_name_association(), None);
    assert_eq!(found(&registry, "new"), Some((2, 2)));
    assert_eq!(found(&registry, "jim"), Some((3, 1)));
    assert_eq!(registry.login_of(key(2), "jim"), format!("jim@{}", key(2)));
    // Its first API user identifies it under any name.
    let scopes = crate::registry::Scopes::all();
    let (user, _) =
        crate::credentials::new_user(key(2), scopes, "/", "made at the first start", None).unwrap();
    for command in [user, rename(2, "Acme"), rename(1, "first")] {
        registry.apply(&command).unwrap();
    }
    assert_eq!(found(&registry, "new"), Some((2, 2)));
}

#[test]
fn invalid_fields_of_accounts_are_named() {
    let mut registry = registry(1);
    for name in ["", "a@b", " a", "a ", "a\nb", "a\0", &"x".repeat(129)] {
        invalid(&mut registry, &create(1, account(name)), "Username");
    }
    for chroot in ["/..", "a\\b", "a/\0", &"x".repeat(256)] {
        let wanted = NewAccount {
            chroot: chroot.to_owned(),
            ..account("a")
        };
        invalid(&mut registry, &create(1, wanted), "Chroot");
    }
    let locked = NewAccount {
        password_hash: None,
        ..account("a")
    };
    invalid(&mut registry, &create(1, locked), "Password");
    let plain = NewAccount {
        password_hash: Some("secret".to_owned()),
        ..account("a")
    };
    invalid(&mut registry, &create(1, plain), "Password");
    let keyed = NewAccount {
        rsa_key: Some("ssh-dss AAAA".to_owned()),
        ..account("a")
    };
    invalid(&mut registry, &create(1, keyed), "RsaKey");
    let described = NewAccount {
        description: "x".repeat(1025),
        ..account("a")
    };
    invalid(&mut registry, &create(1, described), "Description");
    registry.apply(&create(1, account(&"x".repeat(128)))).unwrap();
    registry.apply(&create(1, account("Jürgen M."))).unwrap();
}

#[test]
fn the_version_rises_with_what_sessions_depend_on() {
    let mut registry = registry(1);
    registry.apply(&create(1, account("joe"))).unwrap();
    let version = |registry: &Registry| registry.account(key(1), 1).unwrap().version;
    let same = AccountChange {
        username: Some("joe".to_owned()),
        access: Some(Access::ReadWrite),
        chroot: Some("//".to_owned()),
        enabled: Some(true),
        rsa_key: Edit::Clear,
        ..AccountChange::default()
    };
    let applied = registry.apply(&update(1, 1, same)).unwrap();
    assert_eq!((applied.rows.len(), version(&registry)), (0, 1));
    let described = AccountChange {
        description: Some("the scanner".to_owned()),
        ..AccountChange::default()
    };
    registry.apply(&update(1, 1, described)).unwrap();
    let limited = AccountChange {
        limits: LimitsChange {
            max_bytes: Edit::Set(1),
            ..LimitsChange::default()
        },
        ..AccountChange::default()
    };
    registry.apply(&update(1, 1, limited)).unwrap();
    assert_eq!(version(&registry), 1);
    let changes = [
        AccountChange {
            username: Some("jo".to_owned()),
            ..AccountChange::default()
        },
        AccountChange {
            access: Some(Access::ReadOnly),
            ..AccountChange::default()
        },
        AccountChange {
            chroot: Some("/in".to_owned()),
            ..AccountChange::default()
        },
        AccountChange {
            password_hash: Edit::Set(format!("{HASH}2")),
            ..AccountChange::default()
        },
        AccountChange {
            rsa_key: Edit::Set(ED25519.to_owned()),
            ..AccountChange::default()
        },
        AccountChange {
            enabled: Some(false),
            ..AccountChange::default()
        },
        AccountChange {
            create_parents: Some(true),
            ..AccountChange::default()
        },
        AccountChange {
            allow_sha1: Some(true),
            ..AccountChange::default()
        },
        AccountChange {
            convert_ascii: Some(true),
            ..AccountChange::default()
        },
    ];
    for (done, change) in changes.into_iter().enumerate() {
        let revision = registry.revision();
        registry.apply(&update(1, 1, change)).unwrap();
        assert_eq!(version(&registry), done as u64 + 2);
        assert_eq!(registry.revision(), revision + 1);
    }
}

#[test]
fn the_hash_of_an_imported_password_is_replaced_once_and_sessions_continue() {
    const IMPORTED: &str = "$1$LFdBbzSY$Gcptb4ralvlKeTobuhvG1/";
    let mut registry = registry(1);
    let imported = NewAccount {
        password_hash: Some(IMPORTED.to_owned()),
        ..account("anna")
    };
    registry.apply(&create(1, imported)).unwrap();
    let replace = |id, new: &str| RegistryCommand::ReplacePasswordHash {
        association: key(1),
        id,
        old: IMPORTED.to_owned(),
        new: new.to_owned(),
    };
    invalid(&mut registry, &replace(1, IMPORTED), "Password");
    let before = registry.account(key(1), 1).unwrap().version;
    registry.apply(&replace(1, HASH)).unwrap();
    let account = registry.account(key(1), 1).unwrap();
    assert_eq!(account.password_hash.as_deref(), Some(HASH));
    assert_eq!(account.version, before);
    // Another login had the same idea, and the last account is deleted by now.
    for id in [1, 2] {
        let other = format!("{HASH}2");
        assert!(registry.apply(&replace(id, &other)).unwrap().rows.is_empty());
    }
}

#[test]
fn the_last_way_to_log_in_cannot_be_taken_away() {
    let mut registry = registry(1);
    registry.apply(&create(1, account("joe"))).unwrap();
    let no_password = AccountChange {
        password_hash: Edit::Clear,
        ..AccountChange::default()
    };
    invalid(&mut registry, &update(1, 1, no_password.clone()), "Password");
    let keyed = AccountChange {
        rsa_key: Edit::Set(format!("  {ED25519}\n")),
        ..no_password
    };
    registry.apply(&update(1, 1, keyed)).unwrap();
    let account = registry.account(key(1), 1).unwrap();
    assert_eq!(account.rsa_key.as_deref(), Some(ED25519));
    assert!(account.accepts_key(SshKey::parse(ED25519).unwrap().blob()));
    assert!(!account.accepts_key(b""));
}

#[test]
fn an_account_may_have_ten_keys() {
    let mut registry = registry(1);
    registry.apply(&create(1, account("joe"))).unwrap();
    let keys = |lines: &[&str]| AccountChange {
        rsa_key: Edit::Set(lines.join("\r\n")),
        ..AccountChange::default()
    };
    registry
        .apply(&update(1, 1, keys(&[NISTP256, "", ED25519])))
        .unwrap();
    let account = registry.account(key(1), 1).unwrap();
    assert_eq!(account.rsa_key, Some(format!("{NISTP256}\n{ED25519}")));
    for key in [NISTP256, ED25519] {
        assert!(account.accepts_key(SshKey::parse(key).unwrap().blob()));
    }
    registry.apply(&update(1, 1, keys(&[ED25519; 10]))).unwrap();
    for lines in [&[ED25519; 11][..], &[ED25519, "ssh-dss AAAA"], &["", " "]] {
        invalid(&mut registry, &update(1, 1, keys(lines)), "RsaKey");
    }
}

#[test]
fn a_disabled_association_disables_its_accounts() {
    let mut registry = registry(1);
    registry.apply(&create(1, account("joe"))).unwrap();
    assert!(registry.lookup("joe").unwrap().is_active(0));
    let disable = RegistryCommand::UpdateAssociation {
        key: key(1),
        name: None,
        enabled: Some(false),
    };
    registry.apply(&disable).unwrap();
    assert!(!registry.lookup("joe").unwrap().is_active(0));
}
