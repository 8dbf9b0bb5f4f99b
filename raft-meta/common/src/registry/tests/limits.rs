//! Limits of associations and accounts.

use super::*;
use crate::limits::{BIN_DAYS_MAX, CUSTOMER_LIMIT_MAX};

fn change(limits: LimitsChange) -> RegistryCommand {
    RegistryCommand::ChangeAssociation {
        key: key(1),
        change: AssociationChange {
            limits,
            ..AssociationChange::default()
        },
    }
}

fn max_bytes(max_bytes: Edit<u64>) -> LimitsChange {
    LimitsChange {
        max_bytes,
        ..LimitsChange::default()
    }
}

fn networks(networks: &[&str]) -> LimitsChange {
    LimitsChange {
        allowed_networks: Edit::Set(networks.iter().map(|text| (*text).to_owned()).collect()),
        ..LimitsChange::default()
    }
}

fn limits(registry: &Registry) -> &Limits {
    &registry.association_state(key(1)).unwrap().association().limits
}

#[test]
fn each_limit_is_set_kept_and_removed_alone() {
    let mut registry = registry(1);
    let all = LimitsChange {
        max_bytes: Edit::Set(1),
        max_files: Edit::Set(2),
        max_sessions: Edit::Set(3),
        allowed_networks: Edit::Set(vec!["10.0.0.0/8".to_owned()]),
        upload_bytes_per_second: Edit::Set(4),
        download_bytes_per_second: Edit::Set(CUSTOMER_LIMIT_MAX),
    };
    registry.apply(&change(all)).unwrap();
    registry.apply(&change(max_bytes(Edit::Clear))).unwrap();
    let left = Limits {
        max_bytes: None,
        max_files: Some(2),
        max_sessions: Some(3),
        allowed_networks: vec!["10.0.0.0/8".to_owned()],
        upload_bytes_per_second: Some(4),
        download_bytes_per_second: Some(CUSTOMER_LIMIT_MAX),
    };
    assert_eq!(*limits(&registry), left);
    let clear = LimitsChange {
        max_files: Edit::Clear,
        max_sessions: Edit::Clear,
        allowed_networks: Edit::Clear,
        upload_bytes_per_second: Edit::Clear,
        download_bytes_per_second: Edit::Clear,
        ..LimitsChange::default()
    };
    registry.apply(&change(clear)).unwrap();
    assert_eq!(*limits(&registry), Limits::default());
}

#[test]
fn a_new_account_has_its_limits_at_once() {
    let mut registry = registry(1);
    let limited = |max_files| NewAccount {
        limits: Limits {
            max_files: Some(max_files),
            ..Limits::default()
        },
        ..account("joe")
    };
    invalid(&mut registry, &create(1, limited(0)), "maxFiles");
    registry.apply(&create(1, limited(5))).unwrap();
    assert_eq!(registry.account(key(1), 1).unwrap().limits, limited(5).limits);
}

#[test]
fn networks_are_stored_in_one_form_and_restrict_clients() {
    let mut registry = registry(1);
    assert!(limits(&registry).allows([192, 0, 2, 1].into()));
    let some = ["::ffff:10.1.2.3/104", "::ffff:192.0.2.7", "2001:DB8::/32"];
    registry.apply(&change(networks(&some))).unwrap();
    let stored = ["10.0.0.0/8", "192.0.2.7/32", "2001:db8::/32"];
    assert_eq!(limits(&registry).allowed_networks, stored);
    for (address, is_allowed) in [
        ("10.255.0.1", true),
        ("::ffff:10.255.0.1", true),
        ("192.0.2.7", true),
        ("192.0.2.8", false),
        ("2001:db8::1", true),
        ("::1", false),
    ] {
        assert_eq!(
            limits(&registry).allows(address.parse().unwrap()),
            is_allowed,
            "{address}"
        );
    }
}

#[test]
fn invalid_limits_are_named() {
    let mut registry = registry(1);
    for value in [0, CUSTOMER_LIMIT_MAX + 1] {
        invalid(&mut registry, &change(max_bytes(Edit::Set(value))), "maxBytes");
    }
    for network in ["", "here", "10.0.0.0/33", "10.0.0.0/+8", "10.0.0.0/8 "] {
        invalid(&mut registry, &change(networks(&[network])), "allowedNetworks");
    }
    registry.apply(&change(networks(&["::1"; 64]))).unwrap();
    invalid(&mut registry, &change(networks(&["::1"; 65])), "allowedNetworks");
    let keep = |days| RegistryCommand::ChangeAssociation {
        key: key(1),
        change: AssociationChange {
            bin_days: Edit::Set(days),
            ..AssociationChange::default()
        },
    };
    registry.apply(&keep(0)).unwrap();
    invalid(&mut registry, &keep(BIN_DAYS_MAX + 1), "binDays");
}

/// Members of different versions compute checksums of rows, and replay old commands.
#[test]
fn rows_and_commands_without_limits_have_their_old_form() {
    let mut registry = registry(1);
    registry.apply(&create(1, account("joe"))).unwrap();
    let rows = serde_json::to_string(&registry.rows().collect::<Vec<_>>()).unwrap();
    let commands = [
        create(1, account("joe")),
        update(1, 1, AccountChange::default()),
        change(LimitsChange::default()),
    ];
    let commands = serde_json::to_string(&commands).unwrap();
    for added in ["limits", "bin_days", "keep_replaced", "forbids_sharing"] {
        assert!(!rows.contains(added) && !commands.contains(added), "{added}");
    }
}
