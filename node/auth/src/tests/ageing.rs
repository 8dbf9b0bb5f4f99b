//! Rights that lapse with the age of a login.

use filegrid_base::clock;
use filegrid_common::registry::{
    AccountLogins, AppPassword, LoginChange, ProviderIdentity, Resource, ResourceKind,
};
use uuid::Uuid;

use super::*;

const HOUR_MS: i64 = 3_600_000;

/// Creates `joe` as the account of a provider with a period of two days.
fn person_of(world: &World, provider: Uuid) {
    let association = world.keys.association;
    let resource = Resource {
        association,
        id: provider,
        kind: ResourceKind::Provider,
        settings: r#"{"recheckDays":2}"#.to_owned(),
        sealed: String::new(),
        uses: Vec::new(),
        enabled: true,
        disabled_reason: String::new(),
        root: "/".to_owned(),
        created_by: world.keys.access_key.clone(),
        account: None,
        created_at: 1,
        revision: 0,
    };
    world.apply(&RegistryCommand::CreateResource { resource });
    let identity = ProviderIdentity {
        provider,
        issuer: "https://id.example".to_owned(),
        subject: "7".to_owned(),
        confirmed_at: Some(1),
        groups: None,
        directory_name: None,
        granted: None,
    };
    let account = NewAccount {
        password_hash: None,
        logins: AccountLogins {
            identity: Some(Box::new(identity)),
            ..AccountLogins::default()
        },
        ..new_account("joe", None)
    };
    world.apply(&RegistryCommand::CreateAccount { association, account });
}

#[test]
fn app_passwords_lapse_when_the_provider_has_not_confirmed_their_owner_for_its_period() {
    let (world, provider) = (world(900), Uuid::new_v4());
    person_of(&world, provider);
    let password = AppPassword {
        id: Uuid::new_v4(),
        name: "laptop".to_owned(),
        hash: credentials::hash_key("app_1"),
        created_at: 1,
        expires_at: None,
        last_used_at: None,
    };
    world.change_account(LoginChange::AddPassword(password).into());
    for (hours, is_admitted) in [(49, false), (47, true)] {
        let confirmed_at = clock::now_ms() - hours * HOUR_MS;
        world.change_account(LoginChange::Confirm(provider, Some(confirmed_at)).into());
        assert_eq!(world.log_in("joe", "app_1").is_ok(), is_admitted, "{hours} hours");
    }
}

#[test]
fn a_login_is_fresh_for_five_minutes_and_a_renewal_is_none() {
    let world = world(900);
    world.account("joe", None);
    let (registry, authenticator) = (
        world.registry.current(),
        Authenticator::new(Arc::clone(&world.registry)),
    );
    let owner = principal::TokenOwner::account_with_id(&registry, world.keys.association, 1).unwrap();
    for (age_s, is_fresh) in [(200, true), (301, false)] {
        let token = jwt::sign(
            &registry,
            &world.login.secrets,
            (owner, None),
            clock::now_s() - age_s,
            900,
        );
        let old = authenticator
            .authenticate_token(token.unwrap().as_bytes())
            .unwrap();
        let token = world.login.renew(&old).unwrap().token;
        let renewed = authenticator.authenticate_token(token.as_bytes()).unwrap();
        assert_eq!(renewed.require_fresh_login().is_ok(), is_fresh, "{age_s} s");
    }
}
