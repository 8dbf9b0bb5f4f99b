//! Tests of tokens and logins with a registry on disk.

mod ageing;
mod imported;
mod networks;

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use filegrid_base::error::Error;
use filegrid_common::credentials::{self, new_user};
use filegrid_common::registry::{
    AccountChange, Edit, Limits, NewAccount, Outcome, Registry, RegistryCommand, Restrictions, Row,
    RowChange, UserChange,
};
use filegrid_tree::{AssociationId, Protocol};
use futures::executor::block_on;
use futures::future::BoxFuture;

use super::*;

struct World {
    data: tempfile::TempDir,
    registry: Arc<RegistryCache>,
    login: Arc<Login>,
    keys: UserKeys,
}

fn secrets(data: &Path) -> Arc<SecretBox> {
    SecretBox::open(&data.join("secrets.key")).unwrap()
}

fn world(lifetime_s: u64) -> World {
    let data = tempfile::tempdir().unwrap();
    let (registry, keys) = open_registry(data.path(), &secrets(data.path()), 1).unwrap();
    let login = Login::start(Arc::clone(&registry), secrets(data.path()), 2, 8, lifetime_s).unwrap();
    World {
        data,
        registry,
        login,
        keys: keys.unwrap().keys,
    }
}

/// Returns an account with the password `secret`.
fn new_account(username: &str, rsa_key: Option<&str>) -> NewAccount {
    NewAccount {
        role_revision: 0,
        file_rights: Default::default(),
        username: username.to_owned(),
        access: filegrid_common::registry::Access::ReadOnly,
        chroot: "/in".to_owned(),
        password_hash: Some(credentials::hash("secret").unwrap()),
        rsa_key: rsa_key.map(str::to_owned),
        description: String::new(),
        enabled: true,
        publish_unconfirmed: false,
        create_parents: false,
        allow_sha1: false,
        convert_ascii: false,
        trust_close_notify: false,
        restrictions: Restrictions::default(),
        created_at: None,
        created_by: None,
        limits: Limits::default(),
        logins: filegrid_common::registry::AccountLogins::default(),
    }
}

impl World {
    /// Applies a change, as if the cluster had decided it.
    fn apply(&self, command: &RegistryCommand) {
        let mut registry = (*self.registry.current()).clone();
        registry.apply(command).unwrap();
        self.registry.put(Arc::new(registry), None);
    }

    fn try_login(&self, secret: &str) -> Result<String, Error> {
        Ok(self.send_login(secret, [127, 0, 0, 1])?.token)
    }

    fn send_login(&self, secret: &str, peer: [u8; 4]) -> Result<AccessToken, Error> {
        let credentials = Credentials {
            association: self.keys.association.to_string(),
            access_key: self.keys.access_key.clone(),
            secret_key: secret.to_owned(),
        };
        block_on(self.login.login(credentials, peer.into()))
    }

    fn token(&self) -> String {
        self.try_login(&self.keys.secret_key).unwrap()
    }

    fn change_user(&self, change: UserChange) {
        let command = RegistryCommand::UpdateUser {
            association: self.keys.association,
            access_key: self.keys.access_key.clone(),
            change,
        };
        self.apply(&command);
    }

    /// Creates an account with the password `secret`.
    fn account(&self, username: &str, rsa_key: Option<&str>) {
        let account = new_account(username, rsa_key);
        let association = self.keys.association;
        self.apply(&RegistryCommand::CreateAccount { association, account });
    }

    fn change_account(&self, change: AccountChange) {
        let association = self.keys.association;
        let command = RegistryCommand::UpdateAccount {
            association,
            id: 1,
            change,
        };
        self.apply(&command);
    }

    fn log_in(&self, login: &str, password: &str) -> Result<AccountPrincipal, Error> {
        block_on(
            self.login
                .account(login, password.to_owned(), [127, 0, 0, 1].into(), Protocol::Ftp),
        )
    }

    fn disable_association(&self) {
        let disable = RegistryCommand::UpdateAssociation {
            key: self.keys.association,
            name: None,
            enabled: Some(false),
        };
        self.apply(&disable);
    }
}

fn check(authenticator: &Authenticator, token: &str) -> Result<std::rc::Rc<Principal>, Error> {
    authenticator.authenticate(Some(format!("Bearer {token}").as_bytes()))
}

#[test]
fn a_token_works_until_its_user_changes() {
    let world = world(900);
    let token = world.token();
    let authenticator = Authenticator::new(Arc::clone(&world.registry));
    let principal = check(&authenticator, &token).unwrap();
    assert!(principal.require(Scope::FileDelete).is_ok());
    world.change_user(UserChange {
        scopes: Some(Scopes::parse("file.read").unwrap()),
        ..UserChange::default()
    });
    let principal = check(&authenticator, &token).unwrap();
    let refused = principal.require(Scope::FileDelete).map_err(Error::into_plain);
    assert!(matches!(refused, Err(Error::Forbidden(text)) if text.contains("file.delete")));
    world.change_user(UserChange {
        enabled: Some(false),
        ..UserChange::default()
    });
    is_refused(check(&authenticator, &token));
    is_refused(world.try_login(&world.keys.secret_key));
    world.change_user(UserChange {
        enabled: Some(true),
        ..UserChange::default()
    });
    check(&authenticator, &token).unwrap();
    world.change_user(UserChange {
        secret_hash: Some(credentials::hash("sk_new").unwrap()),
        ..UserChange::default()
    });
    is_refused(check(&authenticator, &token));
    is_refused(world.try_login(&world.keys.secret_key));
    let token = world.try_login("sk_new").unwrap();
    check(&authenticator, &token).unwrap();
    world.disable_association();
    is_refused(check(&authenticator, &token));
    is_refused(world.try_login("sk_new"));
}

#[test]
fn a_token_ends_with_its_user() {
    let world = world(900);
    let expire_at = |expires_at| {
        world.change_user(UserChange {
            expires_at: Some(expires_at),
            ..UserChange::default()
        });
    };
    let token = world.token();
    let authenticator = Authenticator::new(Arc::clone(&world.registry));
    let usual = check(&authenticator, &token).unwrap().expires_s();
    let end_ms = filegrid_base::clock::now_ms() + 60_000;
    expire_at(end_ms);
    for token in [token.clone(), world.token()] {
        let principal = check(&authenticator, &token).unwrap();
        assert_eq!(i64::try_from(principal.expires_s()).unwrap(), end_ms / 1000);
        assert_eq!(principal.login_ends_s(), principal.expires_s());
    }
    expire_at(1);
    is_refused(check(&authenticator, &token));
    is_refused(world.try_login(&world.keys.secret_key));
    expire_at(0);
    assert_eq!(check(&authenticator, &token).unwrap().expires_s(), usual);
}

#[track_caller]
fn is_refused<T: std::fmt::Debug>(result: Result<T, Error>) {
    assert!(
        matches!(result, Err(Error::Unauthorized(_) | Error::InvalidToken(_))),
        "{result:?}"
    );
}

#[test]
fn tokens_that_are_not_ours_are_refused() {
    let world = world(900);
    let token = world.token();
    let authenticator = Authenticator::new(Arc::clone(&world.registry));
    let parts: Vec<_> = token.split('.').collect();
    let header = |json: &str| URL_SAFE_NO_PAD.encode(json);
    let forged = [
        format!("{}.{}.", header(r#"{"alg":"none","typ":"JWT"}"#), parts[1]),
        format!(
            "{}.{}.{}",
            header(r#"{"alg":"HS256","typ":"JWT"}"#),
            parts[1],
            parts[2]
        ),
        format!(
            "{}.{}.{}",
            parts[0],
            URL_SAFE_NO_PAD.encode(r#"{"sub":"x"}"#),
            parts[2]
        ),
        format!("{}.{}", parts[0], parts[1]),
        format!("{}x", &token[..token.len() - 1]),
        String::new(),
    ];
    for token in forged {
        assert!(
            matches!(check(&authenticator, &token), Err(Error::InvalidToken(_))),
            "{token}"
        );
    }
    assert!(authenticator.authenticate(None).is_err());
    assert!(authenticator.authenticate(Some(b"Basic abc")).is_err());
}

#[test]
fn an_expired_token_is_refused() {
    let world = world(0);
    let authenticator = Authenticator::new(Arc::clone(&world.registry));
    assert!(
        matches!(check(&authenticator, &world.token()), Err(Error::InvalidToken(text)) if text.contains("expired"))
    );
}

#[test]
fn guessing_is_slowed_for_the_guesser_alone() {
    let world = world(900);
    for _ in 0..6 {
        assert!(matches!(world.try_login("sk_wrong"), Err(Error::Unauthorized(_))));
    }
    assert!(matches!(
        world.try_login("sk_wrong"),
        Err(Error::TooManyRequests { .. })
    ));
    // A SecretKey cannot be guessed, so a correct one is accepted from a throttled address, too.
    assert!(world.try_login(&world.keys.secret_key).is_ok());
    is_refused(world.send_login("sk_wrong", [127, 0, 0, 2]));
}

/// Backend that applies changes directly, without a cluster.
struct Here(Arc<RegistryCache>);

impl RegistryBackend for Here {
    fn register(&self, command: RegistryCommand) -> BoxFuture<'_, Result<Outcome, Error>> {
        let mut registry = (*self.0.current()).clone();
        let done = registry.apply(&command).map(|applied| applied.outcome);
        self.0.put(Arc::new(registry), None);
        Box::pin(std::future::ready(done.map_err(Error::from)))
    }
}

#[test]
fn keys_rotate_without_ending_tokens() {
    let world = world(900);
    let token = world.token();
    let authenticator = Authenticator::new(Arc::clone(&world.registry));
    let registry = Arc::clone(&world.registry);
    let (backend, secrets) = (Arc::new(Here(Arc::clone(&registry))), secrets(world.data.path()));
    let registrar = RegistryWriter::start(registry, backend, secrets).unwrap();
    let day = 86_400;
    let tend = |now_s| {
        block_on(registrar.rotate_keys(now_s, day, 900)).unwrap();
        registrar.current()
    };
    // The first key signs from second 1 on.
    assert_eq!(tend(day).keys().len(), 1, "not due yet");
    let registry = tend(day + 1);
    assert_eq!(registry.keys().len(), 2, "a new key is published");
    let signs = |now_s| registry.signing_key(now_s).unwrap().kid.clone();
    let from = registry.keys()[1].signs_from;
    assert!(from > day + 1);
    assert_eq!(signs(from - 1), registry.keys()[0].kid, "not used yet");
    assert_eq!(signs(from), registry.keys()[1].kid);
    check(&authenticator, &token).unwrap();
    assert_eq!(
        tend(from + 900).keys().len(),
        2,
        "a token of the old key may still be valid"
    );
    assert_eq!(
        tend(from + 2000).keys().len(),
        1,
        "all tokens of the old key have expired"
    );
    is_refused(check(&authenticator, &token));
}

/// Signs a token with the keys of a registry for its first user, and verifies it.
fn check_token(registry: &Registry, keys: &UserKeys, secrets: &SecretBox) {
    let user = registry.user(keys.association, &keys.access_key).unwrap();
    let token = jwt::sign(
        registry,
        secrets,
        (principal::TokenOwner::User(user), None),
        10,
        900,
    )
    .unwrap();
    jwt::verify(registry, token.as_bytes()).unwrap();
}

#[test]
fn signing_keys_of_earlier_versions_work_until_the_next_rotation() {
    let data = tempfile::tempdir().unwrap();
    let secrets = secrets(data.path());
    let (mut registry, first) = first_registry(&secrets, 1).unwrap();
    let mut key = (*registry.keys()[0]).clone();
    assert!(secret_box::is_sealed(&key.pkcs8));
    let context = format!("signing-key/{}", key.kid);
    key.pkcs8 = STANDARD.encode(secrets.unseal(&context, &key.pkcs8).unwrap());
    registry.put(RowChange::Put(Row::Key(key)));
    let other = SecretBox::open(&data.path().join("other.key")).unwrap();
    check_signing(&registry, &other, 10).unwrap();
    check_token(&registry, &first.keys, &other);
    let due = |now_s| signing_keys::due(&registry, &secrets, now_s, 86_400, 900).unwrap();
    assert!(due(10).is_empty());
    let commands = due(86_401);
    let [RegistryCommand::PublishKey { key, .. }] = &commands[..] else {
        panic!("{commands:?}");
    };
    assert!(secret_box::is_sealed(&key.pkcs8));
}

#[test]
fn a_node_without_the_secrets_key_is_refused_or_replaces_the_signing_key() {
    let data = tempfile::tempdir().unwrap();
    let (mut registry, first) = first_registry(&secrets(data.path()), 1).unwrap();
    let other = SecretBox::open(&data.path().join("other.key")).unwrap();
    check_signing(&Registry::default(), &other, 10).unwrap();
    let refused = check_signing(&registry, &other, 10).unwrap_err();
    assert!(
        refused.contains("other.key") && refused.contains("secrets_key"),
        "{refused}"
    );
    for command in signing_keys::due(&registry, &other, 10, 86_400, 900).unwrap() {
        registry.apply(&command).unwrap();
    }
    check_signing(&registry, &other, 10).unwrap();
    check_token(&registry, &first.keys, &other);
    let due = signing_keys::due(&registry, &other, 10, 86_400, 900).unwrap();
    assert!(due.is_empty(), "{due:?}");
}

#[test]
fn accounts_log_in_by_both_names_with_password_or_key() {
    const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJAjRd3RacziVnVOz9qHDDRQKnsxTc4KFNulJRaqEcJM";
    let world = world(900);
    world.account("joe", Some(KEY));
    let full = format!("joe@{}", world.keys.association);
    for login in ["joe", &full] {
        let principal = world.log_in(login, "secret").unwrap();
        assert_eq!(principal.association, world.keys.association);
        assert_eq!((principal.id, principal.username.as_str()), (1, "joe"));
        assert_eq!(
            (principal.root.to_string().as_str(), principal.may_write),
            ("/in", false)
        );
        is_refused(world.log_in(login, "wrong"));
    }
    for login in ["", "jo", "joe@", &format!("joe@{}", AssociationId::random())] {
        is_refused(world.log_in(login, "secret"));
    }
    let key = filegrid_common::registry::SshKey::parse(KEY).unwrap();
    let log_in = |name: &str, blob: &[u8]| world.login.account_with_key(name, blob, [127, 0, 0, 1].into());
    assert_eq!(log_in("joe", key.blob()).unwrap().id, 1);
    is_refused(log_in("joe", &key.blob()[1..]));
    is_refused(log_in("jo", key.blob()));
    world.change_account(AccountChange {
        password_hash: Edit::Clear,
        ..AccountChange::default()
    });
    is_refused(world.log_in("joe", "secret"));
}

#[test]
fn a_session_ends_with_what_it_was_opened_with() {
    let world = world(900);
    world.account("joe", None);
    let may_go_on = |principal: &AccountPrincipal| principal.is_current(&world.registry.current());
    let first = world.log_in("joe", "secret").unwrap();
    world.change_account(AccountChange {
        description: Some("the scanner".to_owned()),
        ..AccountChange::default()
    });
    assert!(may_go_on(&first));
    world.change_account(AccountChange {
        password_hash: Edit::Set(credentials::hash("other").unwrap()),
        ..AccountChange::default()
    });
    assert!(!may_go_on(&first));
    is_refused(world.log_in("joe", "secret"));
    let second = world.log_in("joe", "other").unwrap();
    assert!(may_go_on(&second));
    world.disable_association();
    assert!(!may_go_on(&second));
    is_refused(world.log_in("joe", "other"));
    assert!(!second.is_current(&Registry::default()));
}

#[test]
fn guessing_passwords_is_slowed_whatever_name_is_used() {
    let world = world(900);
    world.account("joe", None);
    let full = format!("joe@{}", world.keys.association);
    for attempt in 0..6 {
        let login = if attempt % 2 == 0 { "joe" } else { &full };
        is_refused(world.log_in(login, "wrong"));
    }
    for login in ["joe", &full] {
        let answer = world.log_in(login, "secret");
        assert!(matches!(answer, Err(Error::TooManyRequests { .. })), "{answer:?}");
    }
    world.account("jim", None);
    world.log_in("jim", "secret").unwrap();
}

#[test]
fn a_password_that_is_too_long_is_wrong() {
    let world = world(900);
    world.account("joe", None);
    let long = |length| "x".repeat(length);
    let most = crate::limits::PASSWORD_MAX_BYTES;
    world.change_account(AccountChange {
        password_hash: Edit::Set(credentials::hash(&long(most)).unwrap()),
        ..AccountChange::default()
    });
    world.log_in("joe", &long(most)).unwrap();
    world.change_account(AccountChange {
        password_hash: Edit::Set(credentials::hash(&long(most + 1)).unwrap()),
        ..AccountChange::default()
    });
    is_refused(world.log_in("joe", &long(most + 1)));
}

#[test]
fn the_copy_on_the_disk_follows() {
    let world = world(900);
    let version = world.registry.version();
    world.account("joe", None);
    assert!(world.registry.version() > version);
    world.registry.save().unwrap();
    let registry = world.registry.current();
    assert!(registry.lookup("joe").is_some());
    assert_eq!(read_data(world.data.path()).unwrap(), *registry);
    let (again, keys) = open_registry(world.data.path(), &secrets(world.data.path()), 1).unwrap();
    assert_eq!(*again.current(), *registry);
    assert!(keys.is_none());
    // An equal registry is no change.
    let version = world.registry.version();
    world.registry.put(Arc::new((*registry).clone()), None);
    assert_eq!(world.registry.version(), version);
}

#[test]
fn what_the_command_line_asks_for_waits_in_order() {
    let world = world(900);
    let (association, data) = (world.keys.association, world.data.path());
    assert!(waiting_changes(data).is_empty());
    let (first, keys) = new_user(association, Scopes::all(), "/", "", None).unwrap();
    let second = RegistryCommand::SetOperator {
        sha256: "0".repeat(64),
    };
    assert_eq!(request_change(data, &first).unwrap(), RequestState::Waits);
    registry_inbox::leave(data, &second).unwrap();
    std::fs::write(data.join("registry.inbox/unfinished.new"), "{").unwrap();
    std::fs::write(data.join("registry.inbox/z.json"), "{").unwrap();
    let [one, two, three] = <[_; 3]>::try_from(waiting_changes(data)).ok().unwrap();
    assert_eq!(
        (one.command.clone().unwrap(), two.command.clone().unwrap()),
        (first, second)
    );
    assert!(three.command.is_err());
    world.apply(&one.command.clone().unwrap());
    assert!(
        world
            .registry
            .current()
            .user(association, &keys.access_key)
            .is_some()
    );
    [one, two, three]
        .into_iter()
        .for_each(registry_inbox::InboxEntry::finish);
    assert!(waiting_changes(data).is_empty());
    // A change that the registry refuses does not reach the inbox.
    let (nobody, _) = new_user(AssociationId::random(), Scopes::all(), "/", "", None).unwrap();
    assert!(matches!(request_change(data, &nobody), Err(Error::NotFound(_))));
}

#[test]
fn a_node_that_is_cut_off_lets_nobody_in() {
    let world = world(900);
    world.account("joe", None);
    let token = world.token();
    let (long, none) = (Some(Duration::from_secs(600)), Some(Duration::ZERO));
    world.registry.set_node(1, long);
    world.log_in("joe", "secret").unwrap();
    world.registry.set_node(1, none);
    assert!(world.registry.is_cut_off());
    assert!(matches!(
        world.log_in("joe", "secret"),
        Err(Error::Unavailable { .. })
    ));
    assert!(matches!(
        world.login.account_with_key("joe", b"", [127, 0, 0, 1].into()),
        Err(Error::Unavailable { .. })
    ));
    assert!(matches!(
        world.try_login(&world.keys.secret_key),
        Err(Error::Unavailable { .. })
    ));
    // Existing tokens can still be used to read files.
    let authenticator = Authenticator::new(Arc::clone(&world.registry));
    check(&authenticator, &token).unwrap();
    world.registry.set_node(1, long);
    world.registry.confirm();
    world.log_in("joe", "secret").unwrap();
    // The time of the last contact survives a restart.
    world.registry.save().unwrap();
    let hour_ago = std::time::SystemTime::UNIX_EPOCH
        + Duration::from_millis(u64::try_from(filegrid_base::clock::now_ms()).unwrap() - 3_600_000);
    let file = std::fs::File::options()
        .write(true)
        .open(world.data.path().join("registry.json"));
    file.unwrap().set_modified(hour_ago).unwrap();
    let (again, _) = open_registry(world.data.path(), &secrets(world.data.path()), 1).unwrap();
    assert!(!again.is_cut_off());
    again.set_node(1, long);
    assert!(again.is_cut_off());
    again.confirm();
    assert!(!again.is_cut_off());
}

#[test]
fn what_is_at_home_elsewhere_is_refused_by_name() {
    let world = world(900);
    let association = world.keys.association;
    world.registry.check_home(association).unwrap();
    world.apply(&RegistryCommand::Place {
        key: world.keys.association,
        node: 0xc0ffee,
        from: 0,
    });
    let refused = world.registry.check_home(association);
    assert!(
        matches!(&refused, Err(Error::Conflict(text)) if text.contains("0000000000c0ffee")),
        "{refused:?}"
    );
    world.registry.set_node(0xc0ffee, None);
    world.registry.check_home(association).unwrap();
}

#[test]
fn a_registry_of_another_format_is_refused() {
    let data = tempfile::tempdir().unwrap();
    std::fs::write(data.path().join("registry.json"), r#"{"format":2,"rows":[]}"#).unwrap();
    let error = open_registry(data.path(), &secrets(data.path()), 1)
        .err()
        .unwrap();
    assert!(error.contains("format 2"), "{error}");
}
