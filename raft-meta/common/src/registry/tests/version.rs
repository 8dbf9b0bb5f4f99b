//! Tests of the cluster version, and of the levels of commands.

use super::ssh_key::{NISTP256, NISTP384, NISTP521};
use super::*;
use crate::cluster_version::Level;

const RAISE: RegistryCommand = RegistryCommand::RaiseVersion { level: Level::OWN };

#[test]
fn the_version_is_stored_once_it_is_raised_and_never_falls() {
    let mut registry = registry(1);
    let lower = RegistryCommand::RaiseVersion { level: Level::BASE };
    assert_eq!(registry.apply(&lower).unwrap().rows, []);
    assert_eq!(registry.cluster_version(), Level::BASE);
    assert!(!registry.rows().any(|row| row.key() == RowKey::ClusterVersion));

    registry.apply(&RAISE).unwrap();
    for command in [RAISE, lower] {
        assert_eq!(registry.apply(&command).unwrap().rows, []);
    }
    assert_eq!(registry.cluster_version(), Level::OWN);
    assert_eq!(registry.rows().collect::<Registry>(), registry);
}

#[test]
fn the_epoch_never_falls_and_survives_a_take_over() {
    let (mut single, mut cluster) = (registry(1), Registry::default());
    assert!(!single.rows().any(|row| row.key() == RowKey::Epoch));
    for epoch in [7, 3] {
        single.apply(&RegistryCommand::RaiseEpoch { epoch }).unwrap();
    }
    let take_over = RegistryCommand::TakeOver {
        node: 1,
        rows: single.rows().collect(),
        is_all: true,
        if_empty: false,
    };
    cluster.apply(&take_over).unwrap();
    assert_eq!((single.epoch(), cluster.epoch()), (7, 7));
}

#[test]
fn a_later_cluster_version_cannot_be_decoded() {
    let row = serde_json::from_str::<Row>(r#"{"ClusterVersion":"99.0"}"#);
    let command = serde_json::from_str::<RegistryCommand>(r#"{"RaiseVersion":{"level":"99.0"}}"#);
    for error in [row.unwrap_err(), command.unwrap_err()] {
        assert!(error.to_string().contains("cluster version is 99.0"), "{error}");
    }
}

#[test]
fn a_command_needs_the_highest_level_of_its_parts() {
    let author = || Author::of_kind("operator", 1);
    let plain = create(1, account("anna"));
    assert_eq!(plain.clone().by(author()).min_level(), Level::V0_2);
    let mut guarded = account("anna");
    guarded.logins.require_totp = true;
    assert_eq!(create(1, guarded).by(author()).min_level(), Level::V0_3);
    let configure = |commands| {
        RegistryCommand::Configure(Box::new(ConfigurationChange {
            author: author(),
            association: key(1),
            name: "main".to_owned(),
            expected_revision: None,
            commands,
            result: None,
        }))
    };
    assert_eq!(configure(vec![plain.clone()]).min_level(), Level::V0_3);
    assert_eq!(configure(vec![plain, RAISE]).min_level(), Level::OWN);
}

#[test]
fn client_options_need_their_level_only_if_they_are_on() {
    for name in ["create_parents", "allow_sha1", "convert_ascii"] {
        let mut new = serde_json::to_value(account("anna")).unwrap();
        let mut change = serde_json::to_value(AccountChange::default()).unwrap();
        assert!(new.get(name).is_none() && change.get(name).is_none(), "{name}");
        for (is_on, level) in [(false, Level::V0_2), (true, Level::V0_4)] {
            new[name] = is_on.into();
            change[name] = is_on.into();
            let creation = create(1, serde_json::from_value(new.clone()).unwrap());
            let change = update(1, 1, serde_json::from_value(change.clone()).unwrap());
            assert_eq!([creation.min_level(), change.min_level()], [level; 2], "{name}");
        }
    }
}

#[test]
fn restrictions_need_their_level_only_if_they_are_set() {
    let level_of = |restrictions: Restrictions| {
        let mut new = account("anna");
        new.restrictions = restrictions.clone();
        let change = AccountChange {
            restrictions: restrictions.into(),
            ..AccountChange::default()
        };
        [create(1, new).min_level(), update(1, 1, change).min_level()]
    };
    assert_eq!(level_of(Restrictions::default()), [Level::V0_2; 2]);
    for json in [
        r#"{"expires_at":1}"#,
        r#"{"protocols":["sftp"]}"#,
        r#"{"allowed_names":["*"]}"#,
        r#"{"denied_names":["*"]}"#,
        r#"{"require_key_and_password":true}"#,
    ] {
        assert_eq!(
            level_of(serde_json::from_str(json).unwrap()),
            [Level::V0_4; 2],
            "{json}"
        );
    }
}

#[test]
fn keys_of_large_curves_need_their_level() {
    for (keys, level) in [
        (
            format!("{ED25519}\n{NISTP256} not ecdsa-sha2-nistp384"),
            Level::V0_2,
        ),
        (format!("cert-authority {NISTP256}"), Level::V0_3),
        (format!("{ED25519}\n\u{a0} {NISTP384}"), Level::V0_4),
        (NISTP521.to_owned(), Level::V0_4),
        (format!("cert-authority\t {NISTP521}"), Level::V0_4),
    ] {
        let mut new = account("anna");
        new.rsa_key = Some(keys.clone());
        let change = AccountChange {
            rsa_key: Edit::Set(keys.clone()),
            ..AccountChange::default()
        };
        let mut registry = registry(1);
        for command in [create(1, new), update(1, 1, change)] {
            assert_eq!(command.min_level(), level, "{keys}");
            registry.apply(&command).unwrap();
        }
    }
}

#[test]
fn new_steps_and_passwords_need_their_level() {
    use crate::registry::{Resource, ResourceChange, ResourceKind, samples};

    for (settings, is_new) in [
        (r#"{"steps":[{"kind":"unzip"}]}"#, false),
        (r#"{"steps":[{"kind":"decrypt","keys":["a"]}]}"#, false),
        (r#"{"purposes":["sign","verify"]}"#, false),
        (r#"{"steps":[{"kind":"scan"},{"kind":"sign"}]}"#, true),
        (r#"{"steps":[{"kind":"verify"}]}"#, true),
        (r#"{"steps":[{"kind":"unzip","keys":["a"]}]}"#, true),
        (r#"{"steps":[{"kind":"decrypt","allowSigningKeys":true}]}"#, true),
        (r#"{"steps":[{"kind":"call","failIfEmpty":true}]}"#, true),
        (r#"{"purposes":["unzip"]}"#, true),
    ] {
        let resource = Resource {
            settings: settings.to_owned(),
            ..samples::resource(1, 1, ResourceKind::Flow)
        };
        let update = RegistryCommand::UpdateResource {
            association: resource.association,
            id: resource.id,
            change: ResourceChange {
                settings: Some(settings.to_owned()),
                ..ResourceChange::default()
            },
        };
        for command in [samples::create_resource(resource), update] {
            assert_eq!(command.min_level() == Level::V0_4, is_new, "{settings}");
        }
    }
}

#[test]
fn an_import_needs_the_version_of_its_registry_and_does_not_raise_it() {
    let mut own = registry(1);
    own.apply(&RAISE).unwrap();
    // The first piece of a large registry has the version too.
    let import = RegistryCommand::TakeOver {
        node: 7,
        rows: own.rows().take(3).collect(),
        is_all: false,
        if_empty: false,
    };
    assert_eq!(import.min_level(), Level::OWN);
    let mut cluster = Registry::default();
    cluster.apply(&import).unwrap();
    assert_eq!(cluster.cluster_version(), Level::BASE);
}

#[test]
fn changes_of_the_server_itself_may_not_raise_the_version() {
    let by = |actor| delete(1, 1).by(Author::of_kind(actor, 1));
    assert!(RAISE.may_raise_version() && by("operator").may_raise_version());
    assert!(!by("system").may_raise_version() && !delete(1, 1).may_raise_version());
}

#[test]
fn a_new_setting_of_a_resource_needs_its_level() {
    let level = |settings: &str| {
        let change = crate::registry::ResourceChange {
            settings: Some(settings.to_owned()),
            ..Default::default()
        };
        let command = RegistryCommand::UpdateResource {
            association: filegrid_tree::AssociationId::NIL,
            id: uuid::Uuid::nil(),
            change,
        };
        command.min_level()
    };
    assert_eq!(level(r#"{"oldAlgorithms":true}"#), Level::V0_4);
    assert_eq!(level(r#"{"everyVersion":true}"#), Level::V0_5);
    assert_eq!(level(r#"{"mode":"bucket"}"#), Level::V0_5);
    assert_eq!(level(r#"{"refreshSeconds":null}"#), Level::V0_5);
    assert_eq!(level(r#"{"prefix":"bucket","mode":"copy"}"#), Level::V0_2);
    assert!(level(r#"{"name":"\"oldAlgorithms\":"}"#) <= Level::BASE);
}

#[test]
fn a_webhook_with_a_new_event_type_needs_its_level() {
    for (name, level) in [
        ("flow.failed", Level::V0_2),
        ("flow.decided", Level::V0_5),
        ("flow.superseded", Level::V0_5),
        ("job.reminder", Level::V0_5),
    ] {
        let command = RegistryCommand::UpdateWebhook {
            association: filegrid_tree::AssociationId::NIL,
            id: uuid::Uuid::nil(),
            change: crate::registry::WebhookChange {
                types: Some(vec![name.to_owned()]),
                ..Default::default()
            },
        };
        assert_eq!(command.min_level(), level, "{name}");
    }
}

#[test]
fn only_accounts_from_the_cluster_version_0_6_on_distrust_close_notify() {
    let mut registry = registry(1);
    let creation = create(1, account("old"));
    assert_eq!(creation.min_level(), Level::V0_2);
    registry.apply(&creation).unwrap();
    registry.apply(&RAISE).unwrap();
    registry.apply(&create(1, account("new"))).unwrap();
    let trusts = |registry: &Registry, id| registry.account(key(1), id).unwrap().trust_close_notify;
    assert_eq!([1, 2].map(|id| trusts(&registry, id)), [None, Some(false)]);
    let change = AccountChange {
        trust_close_notify: Some(false),
        ..AccountChange::default()
    };
    let change = update(1, 1, change);
    assert_eq!(change.min_level(), Level::V0_6);
    registry.apply(&change).unwrap();
    assert_eq!(trusts(&registry, 1), Some(false));
}
