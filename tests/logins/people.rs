//! Tests of the accounts of a provider when its rules, its issuer or the names of its people change.

use filegrid_harness::identity_provider::{self, SETTINGS, cookie_of};

use super::providers::{accounts, in_page, sign_on};
use super::*;

fn with_rules(rules: &Value) -> (Server, String) {
    let server = Server::start_with(&SETTINGS);
    let created = server.ask(
        &server.token,
        "POST",
        "/providers",
        &identity_provider::settings(rules),
    );
    let id = text(&expect(201, created)["id"]);
    (server, id)
}

fn staff() -> Value {
    json!({"group": "staff", "accessRights": "RW", "chroot": "/home/{name}"})
}

fn change_provider(server: &Server, provider: &str, fields: &Value) {
    expect(
        200,
        server.ask(&server.token, "PATCH", &format!("/providers/{provider}"), fields),
    );
}

fn roots(server: &Server) -> Vec<String> {
    let line = |account: &Value| format!("{} {}", text(&account["username"]), text(&account["chroot"]));
    accounts(server).iter().map(line).collect()
}

#[test]
fn a_changed_rule_reaches_the_accounts_that_it_concerns_before_its_request_ends() {
    let contractors = json!({"group": "contractors", "accessRights": "RW", "chroot": "/finance"});
    let (server, provider) = with_rules(&json!([contractors, staff()]));
    let colleague = sign_on(&server, &provider, "1", "bert", "staff");
    let contractor = sign_on(&server, &provider, "2", NAME, "contractors");
    let password = text(
        &expect(
            201,
            in_page(
                &server,
                &contractor,
                "POST",
                "/me/passwords",
                r#"{"name":"laptop"}"#,
            ),
        )["password"],
    );

    let shared =
        json!({"group": "contractors", "folders": [{"name": "plans", "path": "/plans", "rights": ["list"]}]});
    let narrowed = json!({"group": "contractors", "accessRights": "RO", "chroot": "/finance", "maxBytes": 5});
    change_provider(&server, &provider, &json!({"rules": [narrowed, shared, staff()]}));
    let mut ftp = Ftp::connect(&server);
    assert!(ftp.try_password(NAME, &password));
    assert_eq!(ftp.listing("NLST"), ["plans"]);
    ftp.expect("MKD new", 550);
    assert_eq!(accounts(&server)[1]["maxBytes"], 5);

    change_provider(&server, &provider, &json!({"rules": [contractors, staff()]}));
    assert_eq!(
        (
            &accounts(&server)[1]["maxBytes"],
            &accounts(&server)[1]["folders"]
        ),
        (NONE, NONE)
    );
    change_provider(&server, &provider, &json!({"rules": [shared, staff()]}));
    assert!(!programs_admit(&server, &password));
    expect(200, in_page(&server, &colleague, "GET", "/me", ""));
}

#[test]
fn a_provider_lists_the_jobs_that_its_change_would_stop() {
    let rule = |chroot: &str| json!({"group": "it", "accessRights": "RW", "chroot": chroot, "scopes": "flow.manage"});
    let (server, provider) = with_rules(&json!([rule("/it"), staff()]));
    let login = sign_on(&server, &provider, "1", NAME, "it");
    let flow = r#"{"from":{"path":"/in"},"to":{"path":"/out"}}"#;
    let flow = expect(201, in_page(&server, &login, "POST", "/flows", flow))["id"].take();
    let route = format!("/providers/{provider}/dependents");
    let ids = |method, route: &str, body: &Value| -> Vec<Value> {
        let found = expect(200, server.ask(&server.token, method, route, body));
        let items = found["items"].as_array().unwrap().iter();
        items.map(|item| item["id"].clone()).collect()
    };
    for (change, stops) in [
        (json!({"rules": [staff()]}), true),
        (json!({"rules": [rule("/elsewhere")]}), true),
        (json!({"enabled": false}), true),
        (json!({"rules": [rule("/")]}), false),
        (json!({"recheckDays": 3}), false),
    ] {
        assert_eq!(
            ids("POST", &route, &change),
            Vec::from_iter(stops.then(|| flow.clone())),
            "{change}"
        );
    }
    assert_eq!(ids("GET", &route, NONE), [flow]);
    change_provider(&server, &provider, &json!({"enabled": false}));
    let jobs = server.ask(&server.token, "GET", "/jobs", NONE).text();
    assert!(jobs.contains("waits for a login through its provider"), "{jobs}");
    change_provider(&server, &provider, &json!({"enabled": true}));
    assert!(ids("POST", &format!("{route}/take-over"), &json!({})).is_empty());
    assert!(ids("POST", &route, &json!({"enabled": false})).is_empty());
}

#[test]
fn invitations_end_with_the_provider_of_their_issuer() {
    let desk = json!({"group": "desk", "accessRights": "RW", "chroot": "/", "scopes": "ftpaccount.update"});
    let (server, provider) = with_rules(&json!([desk]));
    let login = sign_on(&server, &provider, "1", "bert", "desk");
    let id = anna(&server, &json!({}));
    let route = format!("/ftpaccounts/id/{id}/invitation");
    let url = text(&expect(201, in_page(&server, &login, "POST", &route, "{}"))["url"]);
    let link = json!({"token": url.split_once("#invitation=").unwrap().1});
    for (status, change) in [
        (200, json!({"recheckDays": 3})),
        (410, json!({"enabled": false})),
        (410, json!({"enabled": true})),
    ] {
        change_provider(&server, &provider, &change);
        expect(status, server.ask("", "POST", "/apiaccess/password", &link));
    }
}

#[test]
fn namesakes_and_successors_get_directories_of_their_own() {
    let (server, provider) = with_rules(&json!([staff()]));
    sign_on(&server, &provider, "1", "info@acme.example", "staff");
    expect(
        200,
        as_operator(&server, "PATCH", "/accounts/1", &json!({"username": "former"})),
    );
    for (subject, name) in [
        ("1", "info@acme.example"),
        ("2", "info@beta.example"),
        ("3", "info"),
    ] {
        cookie_of(&sign_on(&server, &provider, subject, name, "staff"));
    }
    assert_eq!(
        roots(&server),
        [
            "former /home/info",
            "info@beta.example /home/info@beta.example",
            "info-2 /home/info-2"
        ]
    );
}

#[test]
fn an_administrator_binds_a_local_account_to_a_person_and_releases_it() {
    let (server, provider) = with_rules(&json!([staff()]));
    let id = anna(
        &server,
        &json!({"chroot": "/home/anna", "email": "anna@acme.example"}),
    );
    let bind = |token: &str, provider: Value| {
        server.ask(
            token,
            "PATCH",
            "/ftpaccounts",
            &json!({"Id": id, "Provider": provider}),
        )
    };
    expect(
        403,
        bind(
            &server.user("ftpaccount.update ftpaccount.create", "/"),
            json!(provider),
        ),
    );
    expect(200, bind(&server.token, json!(provider)));
    assert!(!programs_admit(&server, PASSWORD));
    sign_on(&server, &provider, "guest", "anna@guest.example", "staff");
    let login = sign_on(&server, &provider, "7", "Anna@acme.example", "staff");
    assert_eq!(
        expect(200, in_page(&server, &login, "GET", "/me", ""))["name"],
        NAME
    );
    assert_eq!(
        roots(&server),
        ["anna /home/anna", "anna@guest.example /home/anna@guest.example"]
    );

    let password = text(
        &expect(
            201,
            in_page(&server, &login, "POST", "/me/passwords", r#"{"name":"laptop"}"#),
        )["password"],
    );
    expect(200, bind(&server.token, json!("")));
    expect(401, in_page(&server, &login, "GET", "/me", ""));
    assert!(!programs_admit(&server, &password) && accounts(&server)[0]["provider"].is_null());
}

#[test]
fn people_keep_their_accounts_at_a_new_issuer_only_after_a_confirmation() {
    let (server, provider) = with_rules(&json!([staff()]));
    let present = identity_provider::settings(&json!([staff()]));
    change_provider(&server, &provider, &json!({"issuer": "https://former.example"}));
    let id = anna(&server, &json!({"chroot": "/home/anna"}));
    expect(
        200,
        server.ask(
            &server.token,
            "PATCH",
            "/ftpaccounts",
            &json!({"Id": id, "Provider": provider, "Subject": "7"}),
        ),
    );
    change_provider(&server, &provider, &present);
    assert!(
        sign_on(&server, &provider, "7", NAME, "staff")
            .text()
            .contains("issuer of the provider has changed")
    );
    let kept = server.ask(
        &server.token,
        "POST",
        &format!("/providers/{provider}/keep-accounts"),
        NONE,
    );
    assert_eq!(expect(200, kept)["accounts"], 1);
    cookie_of(&sign_on(&server, &provider, "7", NAME, "staff"));
    assert_eq!(roots(&server), ["anna /home/anna"]);
}

fn change_account(server: &Server, token: &str, id: &Value, mut fields: Value) -> Response {
    fields["Id"] = id.clone();
    server.ask(token, "PATCH", "/ftpaccounts", &fields)
}

#[test]
fn a_binding_gives_no_stranger_an_account_and_no_manager_more_rights() {
    let (server, provider) = with_rules(&json!([staff()]));
    let id = anna(&server, &json!({"chroot": "/home/ceo", "accessRights": "RO"}));
    let reader = server.user("ftpaccount.create ftpaccount.update file.read file.list", "/");
    expect(
        403,
        change_account(
            &server,
            &reader,
            &id,
            json!({"Provider": provider, "Subject": "1"}),
        ),
    );
    expect(
        400,
        as_operator(
            &server,
            "PATCH",
            &format!("/accounts/{id}"),
            &json!({"provider": provider}),
        ),
    );
    expect(
        200,
        change_account(&server, &server.token, &id, json!({"Provider": provider})),
    );
    sign_on(&server, &provider, "guest", "anna@guest.example", "staff");
    let login = sign_on(&server, &provider, "7", NAME, "staff");
    assert_eq!(
        roots(&server),
        ["anna /home/ceo", "anna@guest.example /home/anna@guest.example"]
    );

    expect(
        400,
        change_account(&server, &server.token, &id, json!({"MustChangePassword": true})),
    );
    let body = json!({"rsaKey": sftp::own_key()}).to_string();
    expect(200, in_page(&server, &login, "PATCH", "/me", &body));
    // Clients send null for the fields that they do not change.
    expect(
        200,
        change_account(&server, &server.token, &id, json!({"Provider": null})),
    );
    assert!(ssh_admits(&server, Secret::OwnKey));
    expect(
        200,
        change_account(&server, &server.token, &id, json!({"Provider": ""})),
    );
    assert!(!ssh_admits(&server, Secret::OwnKey));
}

#[test]
fn a_personal_folder_is_not_the_root_of_a_local_account() {
    let folders = json!([{"name": "home", "path": "/home/{name}", "rights": ["list"]}]);
    let rule = json!({"group": "*", "accessRights": "RO", "chroot": "/company", "folders": folders});
    let (server, provider) = with_rules(&json!([rule]));
    anna(&server, &json!({"chroot": "/home/sales"}));
    sign_on(&server, &provider, "1", "sales@guest.example", "guests");
    assert_eq!(
        accounts(&server)[1]["folders"][0]["path"],
        "/home/sales@guest.example"
    );
}

#[test]
fn a_manager_does_not_shed_its_guards_by_a_new_account_but_can_remove_a_rule() {
    let scopes = "ftpaccount.create ftpaccount.update ftpaccount.delete user.manage";
    let admins = json!({"group": "admins", "accessRights": "RW", "chroot": "/", "scopes": scopes});
    let (server, provider) = with_rules(&json!([admins, staff()]));
    sign_on(&server, &provider, "1", NAME, "admins");
    let id = accounts(&server)[0]["id"].take();
    expect(
        200,
        change_account(&server, &server.token, &id, json!({"MaxSessions": 9})),
    );
    let login = sign_on(&server, &provider, "1", NAME, "admins");
    let ask = |method, target: &str, body: Value| in_page(&server, &login, method, target, &body.to_string());
    expect(403, ask("DELETE", &format!("/ftpaccounts/id/{id}"), json!({})));
    expect(
        403,
        ask("PATCH", "/ftpaccounts", json!({"Id": id, "Provider": ""})),
    );
    let route = format!("/providers/{provider}");
    expect(403, ask("PATCH", &route, json!({"groupsClaim": "nickname"})));
    expect(
        200,
        ask("PATCH", &route, json!({"rules": [admins], "recheckDays": 5})),
    );

    // Her key names its guards until another person replaces its secret, and stays hers under a new name.
    let key = expect(201, ask("POST", "/users", json!({"scopes": "user.manage"})));
    assert_eq!(key["guards"], json!(["MaxSessions"]));
    let route = format!("/users/{}", text(&key["accessKey"]));
    expect(
        200,
        server.ask(&server.token, "POST", &format!("{route}/rotate"), NONE),
    );
    assert!(expect(200, server.ask(&server.token, "GET", &route, NONE))["guards"].is_null());
    expect(
        200,
        change_account(&server, &server.token, &id, json!({"Username": "anna.berg"})),
    );
    let dependents = server.ask(
        &server.token,
        "GET",
        &format!("/ftpaccounts/id/{id}/dependents"),
        NONE,
    );
    assert!(dependents.text().contains(&text(&key["accessKey"])));
}
