//! Tests of single sign-on, with a provider that confirms whatever a test claims.

use filegrid_harness::identity_provider::{self, BegunLogin, CLIENT_SECRET, SETTINGS, cookie_of};
use filegrid_harness::sftp::own_key;

use super::*;

/// Starts a server with a provider, and returns the ID of that.
fn with_provider() -> (Server, String) {
    let server = Server::start_with(&SETTINGS);
    let rules = json!([
        {"group": "admins", "accessRights": "RW", "chroot": "/", "scopes": "ftpaccount.list"},
        {"group": "staff", "accessRights": "RO", "chroot": "/home/{name}"},
    ]);
    let created = server.ask(
        &server.token,
        "POST",
        "/providers",
        &identity_provider::settings(&rules),
    );
    assert!(!created.text().contains(CLIENT_SECRET));
    let id = text(&expect(201, created)["id"]);
    (server, id)
}

pub(super) fn sign_on(server: &Server, provider: &str, subject: &str, name: &str, group: &str) -> Response {
    let claims = json!({"sub": subject, "preferred_username": name, "groups": [group]});
    BegunLogin::at(server, "http", provider).finish(server, &claims)
}

/// Sends a request of a page, with the cookie that a login has set.
pub(super) fn in_page(server: &Server, login: &Response, method: &str, target: &str, body: &str) -> Response {
    let fields = [("Cookie", cookie_of(login)), ("Origin", "http://localhost")];
    server.request("", method, target, &fields, body.as_bytes())
}

pub(super) fn accounts(server: &Server) -> Vec<Value> {
    serde_json::from_value(expect(200, as_operator(server, "GET", "/accounts", NONE))["items"].take())
        .unwrap()
}

#[test]
#[ignore = "slow"]
fn an_account_belongs_to_a_subject_and_follows_the_first_matching_rule() {
    let (server, provider) = with_provider();
    let first = sign_on(&server, &provider, "1", "anna@example.com", "staff");
    let [account] = &accounts(&server)[..] else {
        panic!()
    };
    assert_eq!(
        [&account["username"], &account["chroot"], &account["accessRights"]],
        ["anna", "/home/anna", "RO"]
    );

    // A login that changes nothing disconnects nobody, and the name stays.
    sign_on(&server, &provider, "1", "anna.married", "staff");
    assert_eq!(
        expect(200, in_page(&server, &first, "GET", "/me", ""))["name"],
        "anna"
    );
    expect(403, in_page(&server, &first, "GET", "/ftpaccounts", ""));

    let promoted = sign_on(&server, &provider, "1", "anna", "admins");
    expect(200, in_page(&server, &promoted, "GET", "/ftpaccounts", ""));
    let demoted = sign_on(&server, &provider, "1", "anna", "staff");
    expect(401, in_page(&server, &promoted, "GET", "/ftpaccounts", ""));
    expect(403, in_page(&server, &demoted, "GET", "/ftpaccounts", ""));
    assert_eq!(accounts(&server).len(), 1);
}

#[test]
fn no_name_takes_over_an_account_or_leaves_its_directory() {
    let (server, provider) = with_provider();
    anna(&server, &json!({}));
    cookie_of(&sign_on(&server, &provider, "1", "bert", "staff"));
    let before = accounts(&server);
    for name in ["..", "../bert", "a/b", "", "a\nb"] {
        expect(401, sign_on(&server, &provider, "2", name, "staff"));
    }
    expect(401, sign_on(&server, &provider, "2", "carl", "guests"));
    assert_eq!(accounts(&server), before);
    for (subject, name, given) in [
        ("2", "anna", "anna-2"),
        ("3", "anna@example.com", "anna@example.com"),
        ("4", "bert", "bert-2"),
    ] {
        assert_eq!(
            root_after_sign_on(&server, &provider, subject, name),
            format!("/home/{given}")
        );
    }
}

/// Lets a new person log in, and returns the root of the account that this creates.
fn root_after_sign_on(server: &Server, provider: &str, subject: &str, name: &str) -> String {
    let count = accounts(server).len();
    cookie_of(&sign_on(server, provider, subject, name, "staff"));
    text(&accounts(server)[count]["chroot"])
}

#[test]
fn the_directory_of_a_renamed_account_does_not_pass_to_the_next_person_with_its_name() {
    let (server, provider) = with_provider();
    assert_eq!(
        root_after_sign_on(&server, &provider, "1", "kim@a.example"),
        "/home/kim"
    );
    let change = json!({"Id": accounts(&server)[0]["id"], "Username": "kim.a"});
    expect(200, server.ask(&server.token, "PATCH", "/ftpaccounts", &change));
    cookie_of(&sign_on(&server, &provider, "1", "kim@a.example", "staff"));
    assert_eq!(accounts(&server)[0]["chroot"], "/home/kim");
    assert_eq!(root_after_sign_on(&server, &provider, "2", "kim"), "/home/kim-2");
}

#[test]
fn the_root_of_a_local_account_does_not_become_a_personal_directory() {
    let (server, provider) = with_provider();
    anna(&server, &json!({"chroot": "/home/sales"}));
    let root = root_after_sign_on(&server, &provider, "1", "sales@guest.example");
    assert_eq!(root, "/home/sales@guest.example");
}

#[test]
fn a_mistyped_placeholder_is_refused_instead_of_giving_everybody_one_directory() {
    let server = Server::start_with(&SETTINGS);
    for (chroot, status) in [
        ("/home/{username}", 400),
        ("/home/{Name}", 400),
        ("/home/${name}", 400),
        ("/home/%u/files", 400),
        ("/100%/of-{name}", 201),
    ] {
        let settings =
            identity_provider::settings(&json!([{"group": "*", "accessRights": "RW", "chroot": chroot}]));
        expect(status, server.ask(&server.token, "POST", "/providers", &settings));
    }
}

#[test]
fn an_old_session_at_the_provider_opens_files_but_adds_no_app_password() {
    let (server, provider) = with_provider();
    let now_s = filegrid_base::clock::now_s();
    for (query, auth_time, status) in [
        ("", Some(now_s), 201),
        ("", Some(now_s - 200_000), 403),
        ("", None, 403),
        ("?fresh=true", Some(now_s - 400), 403),
        ("?fresh=true", None, 201),
    ] {
        let begun = BegunLogin::at(&server, "http", &format!("{provider}{query}"));
        assert_eq!(begun.asks_again, !query.is_empty());
        let claims =
            json!({"sub": "1", "preferred_username": NAME, "groups": ["staff"], "auth_time": auth_time});
        let login = begun.finish(&server, &claims);
        expect(200, in_page(&server, &login, "GET", "/me", ""));
        let created = in_page(&server, &login, "POST", "/me/passwords", r#"{"name":"laptop"}"#);
        assert_eq!(created.status, status, "{query} {auth_time:?}");
    }
}

#[test]
fn the_operator_finds_the_reason_of_a_refused_login() {
    let (server, provider) = with_provider();
    for (claims, reason) in [
        (json!({"sub": "1", "exp": 1}), "compare the clocks"),
        (json!({"sub": "1", "preferred_username": NAME}), "groupsClaim"),
    ] {
        expect(
            401,
            BegunLogin::at(&server, "http", &provider).finish(&server, &claims),
        );
        filegrid_harness::poll(|| {
            let failures = server.ask_admin(server.operator_token(), "GET", "/admin/failures", NONE);
            failures.text().contains(reason)
        });
    }
}

#[test]
fn a_login_ends_only_in_the_browser_that_has_begun_it() {
    let (server, provider) = with_provider();
    let claims = json!({"sub": "1", "preferred_username": "anna", "groups": ["staff"]});
    let other = BegunLogin::at(&server, "http", &provider);
    let changes: [fn(&mut BegunLogin, &BegunLogin); 3] = [
        |login, _| login.cookie.clear(),
        |login, other| login.state.clone_from(&other.state),
        // The nonce differs then.
        |login, other| (login.state, login.cookie) = (other.state.clone(), other.cookie.clone()),
    ];
    for change in changes {
        let mut login = BegunLogin::at(&server, "http", &provider);
        change(&mut login, &other);
        expect(401, login.finish(&server, &claims));
    }
    assert!(accounts(&server).is_empty());
}

#[test]
#[ignore = "slow"]
fn keys_and_app_passwords_end_with_the_group_the_period_or_the_provider() {
    let (server, provider) = with_provider();
    let login = sign_on(&server, &provider, "1", NAME, "staff");
    let created = in_page(&server, &login, "POST", "/me/passwords", r#"{"name":"laptop"}"#);
    let password = text(&expect(201, created)["password"]);
    expect(
        200,
        in_page(
            &server,
            &login,
            "PATCH",
            "/me",
            &json!({"rsaKey": own_key()}).to_string(),
        ),
    );
    let admitted = || [Secret::OwnKey, Secret::Password(&password)].map(|secret| ssh_admits(&server, secret));
    assert_eq!(admitted(), [true; 2]);
    server.put("/home/anna/a", b"1");
    let login = sign_on(&server, &provider, "1", NAME, "staff");
    let url = text(
        &expect(
            201,
            in_page(&server, &login, "POST", "/shares", r#"{"paths":["/a"]}"#),
        )["url"],
    );
    let download = || {
        server
            .ask("", "GET", url.trim_start_matches("http://localhost"), NONE)
            .status
    };
    assert_eq!(download(), 200);

    expect(401, sign_on(&server, &provider, "1", NAME, "former staff"));
    assert_eq!(admitted(), [false; 2]);
    assert_ne!(download(), 200);
    cookie_of(&sign_on(&server, &provider, "1", NAME, "staff"));
    assert_eq!(admitted(), [true; 2]);

    let target = format!("/providers/{provider}");
    for (change, is_admitted) in [
        (json!({"recheckDays": 0}), false),
        (json!({"recheckDays": 1}), true),
        (json!({"enabled": false}), false),
    ] {
        expect(200, server.ask(&server.token, "PATCH", &target, &change));
        assert_eq!(admitted(), [is_admitted; 2], "{change}");
    }
}

#[test]
#[ignore = "slow"]
fn a_provider_grants_no_more_than_its_creator_has() {
    let server = Server::start_with(&SETTINGS);
    let creator = server.user(
        "ftpaccount.create ftpaccount.update file.read file.list",
        "/branch",
    );
    let create = |rule: Value| {
        server.ask(
            &creator,
            "POST",
            "/providers",
            &identity_provider::settings(&json!([rule])),
        )
    };
    expect(
        403,
        create(json!({"group": "*", "accessRights": "RW", "chroot": "/"})),
    );
    expect(
        403,
        create(json!({"group": "*", "accessRights": "RO", "chroot": "/", "scopes": "user.manage"})),
    );
    expect(
        400,
        create(json!({"group": "*", "accessRights": "RO", "chroot": "/../other"})),
    );
    expect(400, create(json!({"group": "*", "role": "operator"})));
    let provider = text(
        &expect(
            201,
            create(json!({"group": "*", "accessRights": "RO", "chroot": "/"})),
        )["id"],
    );
    cookie_of(&sign_on(&server, &provider, "1", NAME, "any"));
    assert_eq!(accounts(&server)[0]["chroot"], "/branch");
    assert_eq!(
        expect(200, server.ask("", "GET", "/apiaccess/oidc", NONE))["items"],
        json!([])
    );
    // A provider of an association is none of the console.
    expect(
        404,
        server.ask_admin("", "GET", &format!("/admin/oidc/{provider}"), NONE),
    );
}

#[test]
fn a_provider_in_a_private_network_needs_the_setting_and_hinders_no_local_login() {
    let mut server = Server::start_with(&SETTINGS[..1]);
    server.allow_log("provider");
    anna(&server, &json!({}));
    let settings = identity_provider::settings(&json!([{"group": "*", "accessRights": "RO", "chroot": "/"}]));
    let id = text(&expect(201, server.ask(&server.token, "POST", "/providers", &settings))["id"]);
    let test = expect(
        200,
        server.ask(&server.token, "POST", &format!("/providers/{id}/test"), NONE),
    );
    assert!(
        test["ok"] == false && test.to_string().contains("provider_networks"),
        "{test}"
    );
    expect(503, server.ask("", "GET", &format!("/apiaccess/oidc/{id}"), NONE));
    assert!(programs_admit(&server, PASSWORD));
}

#[test]
fn people_of_the_console_get_the_role_of_their_group_until_the_provider_changes() {
    let server = Server::start_with(&SETTINGS);
    let rules = json!([{"group": "ops", "role": "operator"}, {"group": "support", "role": "viewer"}]);
    let mut settings = identity_provider::settings(&rules);
    settings["consoleUrl"] = "http://localhost".into();
    let created = server.ask_admin(server.operator_token(), "POST", "/admin/providers", &settings);
    let provider = text(&expect(201, created)["id"]);
    let sign_on = |group| {
        let claims = json!({"sub": "1", "preferred_username": "olga", "groups": [group]});
        BegunLogin::at(&server, "admin", &provider).finish(&server, &claims)
    };
    expect(401, sign_on("sales"));
    let token_of = |group| sign_on(group).field("location").unwrap().replace("/#token=", "");
    let (operator, viewer) = (token_of("ops"), token_of("support"));
    let me = expect(200, server.ask_admin(&viewer, "GET", "/admin/me", NONE));
    assert_eq!([&me["name"], &me["role"]], ["sso:olga", "viewer"]);
    let create = |token| server.ask_admin(token, "POST", "/admin/associations", &json!({"name": "new"}));
    expect(403, create(&viewer));
    expect(201, create(&operator));
    expect(401, server.ask(&operator, "GET", "/me", NONE));

    let (target, change) = (
        format!("/admin/providers/{provider}"),
        json!({"rules": [rules[1]]}),
    );
    expect(
        200,
        server.ask_admin(server.operator_token(), "PATCH", &target, &change),
    );
    expect(401, create(&operator));
}

#[test]
fn the_logout_returns_the_id_token_to_its_provider() {
    let (server, provider) = with_provider();
    let route = format!("/apiaccess/oidc/{provider}/logout");
    let log_in = |filler_bytes| {
        let claims =
            json!({"sub": "1", "preferred_username": "anna", "groups": ["staff", "x".repeat(filler_bytes)]});
        let fields = BegunLogin::at(&server, "http", &provider)
            .finish(&server, &claims)
            .fields;
        // Proxies refuse longer heads.
        let head_bytes: usize = fields
            .iter()
            .map(|(name, value)| name.len() + value.len() + 4)
            .sum();
        assert!(head_bytes < 4000, "{head_bytes}");
        let (_, cookie) = fields.iter().find(|(_, value)| value.contains(&route)).unwrap();
        cookie.split(';').next().unwrap().to_owned()
    };
    let has_hint = |cookie: &str| {
        let logout = server.request("", "GET", &route, &[("Cookie", cookie)], b"");
        assert_eq!(cookie_of(&logout), "filegrid_oidc_logout=");
        logout.field("location").unwrap().contains("&id_token_hint=eyJ")
    };
    let cookie = log_in(1140);
    assert!(has_hint(&cookie));
    assert!(!has_hint(&format!("{cookie}x")));
    assert!(!has_hint(&log_in(3000)));
    let other = json!({"clientId": "other", "clientSecret": CLIENT_SECRET});
    expect(
        200,
        server.ask(&server.token, "PATCH", &format!("/providers/{provider}"), &other),
    );
    assert!(!has_hint(&cookie));
}
