//! Tests that a manager cannot loosen its own guards, directly or through a further manager.

use filegrid_common::calendar::rfc3339;
use filegrid_common::clock::now_ms;

use super::*;

const MANAGING: &str = "ftpaccount.create ftpaccount.get ftpaccount.update";

fn create(server: &Server, token: &str, name: &str, fields: &Value) -> Response {
    let mut account = json!({"username": name, "password": PASSWORD, "chroot": "/", "accessRights": "RW"});
    account
        .as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    server.ask(token, "POST", "/ftpaccounts/create", &account)
}

fn update(server: &Server, token: &str, id: &Value, mut fields: Value) -> Response {
    fields["id"] = id.clone();
    server.ask(token, "PATCH", "/ftpaccounts", &fields)
}

#[test]
fn a_manager_keeps_its_guards_and_passes_them_on_to_managers_only() {
    let server = Server::start();
    let guards = json!({
        "maxBytes": 1000, "allowedNetworks": ["127.0.0.0/24"], "expiresAt": rfc3339(now_ms() + 86_400_000),
        "protocols": ["sftp", "http"], "allowedNames": ["*.csv"], "deniedNames": ["a*"], "requireKeyAndPassword": true,
    });
    let mut fields = guards.clone();
    fields["scopes"] = MANAGING.into();
    let (own, token) = (anna(&server, &fields), token(&server, PASSWORD));
    let deputy = expect(
        200,
        create(&server, &token, "deputy", &json!({"scopes": MANAGING})),
    );
    let partner = expect(200, create(&server, &token, "partner", &json!({})));
    let looser = json!({
        "maxBytes": 1001, "allowedNetworks": ["127.0.0.0/8"], "expiresAt": "2099-01-01T00:00:00Z",
        "protocols": ["http", "ftp"], "allowedNames": ["*"], "deniedNames": ["b*"], "requireKeyAndPassword": false,
    });
    for (name, value) in looser.as_object().unwrap() {
        assert_eq!((&deputy[name], &partner[name]), (&guards[name], NONE), "{name}");
        let removed = if value.is_boolean() { value } else { NONE };
        for (id, value) in [(&own, value), (&own, removed), (&deputy["id"], value)] {
            let problem = expect(403, update(&server, &token, id, json!({name: value})));
            assert!(text(&problem["field"]).eq_ignore_ascii_case(name), "{problem}");
        }
        expect(200, update(&server, &token, &partner["id"], json!({name: value})));
    }
    expect(
        403,
        create(
            &server,
            &token,
            "other",
            &json!({"scopes": MANAGING, "maxBytes": 1001}),
        ),
    );
    expect(
        403,
        update(&server, &token, &partner["id"], json!({"scopes": MANAGING})),
    );
    let tighter = json!({"maxBytes": 5, "allowedNetworks": ["127.0.0.1"]});
    expect(200, update(&server, &token, &own, tighter));
}

#[test]
fn a_manager_takes_over_no_manager_with_looser_guards_or_further_scopes() {
    let server = Server::start();
    let manager =
        |name, fields: Value| expect(200, create(&server, &server.token, name, &fields))["id"].take();
    let free = manager("free", json!({"scopes": MANAGING}));
    let strong = manager("strong", json!({"scopes": "user.manage", "maxBytes": 10}));
    manager(NAME, json!({"scopes": MANAGING, "maxBytes": 10}));
    let token = token(&server, PASSWORD);
    expect(
        403,
        update(&server, &token, &free, json!({"password": "taken over"})),
    );
    expect(
        403,
        update(&server, &token, &free, json!({"rsaKey": sftp::own_key()})),
    );
    expect(
        403,
        update(
            &server,
            &token,
            &strong,
            json!({"password": "taken over", "scopes": ""}),
        ),
    );
    // These changes gain nothing.
    expect(
        200,
        update(
            &server,
            &token,
            &free,
            json!({"description": "text", "maxBytes": 500}),
        ),
    );
    expect(200, update(&server, &token, &strong, json!({"enabled": false})));
}

#[test]
fn an_api_user_does_not_outlast_its_end_through_an_account() {
    let server = Server::start();
    let end_ms = now_ms() + 86_400_000;
    let scopes = format!("file.read file.list file.create file.rename file.delete user.manage {MANAGING}");
    let wanted = json!({"scopes": scopes, "expiresAt": end_ms});
    let user = expect(201, server.ask(&server.token, "POST", "/users", &wanted));
    let key = server.login(&["associationKey", "accessKey", "secretKey"].map(|name| text(&user[name])));
    let account = expect(
        200,
        create(&server, &key, NAME, &json!({"scopes": "user.manage"})),
    );
    assert_eq!(account["expiresAt"], rfc3339(end_ms));
    let token = token(&server, PASSWORD);
    let further = expect(
        201,
        server.ask(&token, "POST", "/users", &json!({"scopes": "file.read"})),
    );
    assert_eq!(further["expiresAt"], end_ms);
    let route = format!("/users/{}", text(&further["id"]));
    expect(
        403,
        server.ask(&token, "PATCH", &route, &json!({"expiresAt": null})),
    );
}

#[test]
fn a_configuration_keeps_inherited_guards_and_imposes_none_on_an_older_manager() {
    let server = Server::start();
    let scopes = format!("file.read file.list {MANAGING}");
    let wanted = json!({"scopes": scopes, "expiresAt": now_ms() + 86_400_000});
    let user = expect(201, server.ask(&server.token, "POST", "/users", &wanted));
    let key = server.login(&["associationKey", "accessKey", "secretKey"].map(|name| text(&user[name])));
    let apply = |token: &str, name: &str, password: &str| {
        let account = json!({"accessRights": "RO", "chroot": "/", "scopes": MANAGING, "password": password});
        let document = json!({"accounts": {name: account}});
        server
            .ask(token, "PUT", &format!("/configurations/{name}"), &document)
            .status
    };
    assert_eq!(
        [apply(&server.token, "old", "one"), apply(&key, "old", "two")],
        [200, 403]
    );
    assert_eq!([apply(&key, "new", "one"), apply(&key, "new", "two")], [200, 200]);
    let accounts = expect(200, server.ask(&server.token, "GET", "/ftpaccounts", NONE));
    assert_eq!(
        [0, 1].map(|index| accounts[index]["expiresAt"].is_string()),
        [false, true]
    );
}
