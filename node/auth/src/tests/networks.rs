//! Logins from networks that are not allowed.

use filegrid_common::registry::{AssociationChange, LimitsChange};

use super::*;

const OFFICE: [u8; 4] = [10, 0, 0, 1];
const HOTEL: [u8; 4] = [192, 0, 2, 1];

fn log_in(world: &World, password: &str, client: [u8; 4]) -> Result<AccountPrincipal, Error> {
    block_on(
        world
            .login
            .account("joe", password.to_owned(), client.into(), Protocol::Ftp),
    )
}

fn networks(networks: &[&str]) -> LimitsChange {
    LimitsChange {
        allowed_networks: Edit::Set(networks.iter().map(|network| (*network).to_owned()).collect()),
        ..LimitsChange::default()
    }
}

fn allow(world: &World, allowed: &[&str]) {
    world.change_account(AccountChange {
        limits: networks(allowed),
        ..AccountChange::default()
    });
}

#[test]
fn the_right_password_is_wrong_in_a_forbidden_network() {
    let world = world(900);
    world.account("joe", None);
    allow(&world, &["10.0.0.0/8"]);
    let wrong = log_in(&world, "guess", OFFICE).unwrap_err().to_string();
    for _ in 0..6 {
        assert_eq!(log_in(&world, "secret", HOTEL).unwrap_err().to_string(), wrong);
    }
    assert!(
        matches!(
            log_in(&world, "secret", HOTEL),
            Err(Error::TooManyRequests { .. })
        ),
        "a stranger could tell a right password, because it is not delayed"
    );
    let session = log_in(&world, "secret", OFFICE).unwrap();
    assert!(session.is_current(&world.registry.current()));
    allow(&world, &["192.0.2.0/24"]);
    assert!(!session.is_current(&world.registry.current()));
    is_refused(log_in(&world, "secret", OFFICE));
    log_in(&world, "secret", HOTEL).unwrap();
}

#[test]
fn networks_of_an_association_apply_to_all_its_users() {
    let world = world(900);
    world.account("joe", None);
    let change = AssociationChange {
        limits: networks(&["10.0.0.0/8"]),
        ..AssociationChange::default()
    };
    let key = world.keys.association;
    world.apply(&RegistryCommand::ChangeAssociation { key, change });
    is_refused(world.send_login(&world.keys.secret_key, HOTEL));
    is_refused(log_in(&world, "secret", HOTEL));
    world.send_login(&world.keys.secret_key, OFFICE).unwrap();
    // An account needs the permission of both lists.
    allow(&world, &["192.0.2.0/24"]);
    is_refused(log_in(&world, "secret", HOTEL));
    is_refused(log_in(&world, "secret", OFFICE));
}
