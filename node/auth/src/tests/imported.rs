//! Logins to accounts of other servers.

use super::*;

#[test]
fn an_imported_account_gets_a_new_hash_at_its_first_login() {
    let world = world(900);
    world.account("joe", None);
    // The hash of `old password`, as `ftpasswd` makes it.
    world.change_account(AccountChange {
        password_hash: Edit::Set("$1$LFdBbzSY$Gcptb4ralvlKeTobuhvG1/".to_owned()),
        ..AccountChange::default()
    });
    assert!(world.log_in("joe", "secret").is_err());
    assert!(world.login.take_new_hashes().is_empty());
    let session = world.log_in("joe", "old password").unwrap();
    world.log_in("joe", "old password").unwrap();
    let changes = world.login.take_new_hashes();
    assert_eq!(changes.len(), 1, "{changes:?}");
    for change in &changes {
        world.apply(change);
    }
    assert!(session.is_current(&world.registry.current()));
    let found = world.registry.current().lookup("joe").unwrap();
    assert!(!credentials::is_imported(
        found.account.password_hash.as_ref().unwrap()
    ));
    world.log_in("joe", "old password").unwrap();
    assert!(world.login.take_new_hashes().is_empty());
}
