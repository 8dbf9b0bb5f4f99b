//! Tests of the rights to manage: scopes of accounts, API users of an association, and viewers.

use super::*;

#[test]
#[ignore = "slow"]
fn an_account_gets_only_scopes_that_its_creator_has() {
    let server = Server::start();
    let creator = server.user(
        "ftpaccount.create ftpaccount.update file.read file.list history.read",
        "/",
    );
    let create = |scopes| {
        let account = json!({
            "Username": NAME, "Password": PASSWORD, "AccessRights": "RO", "Chroot": "/", "scopes": scopes,
        });
        server.ask(&creator, "POST", "/ftpaccounts/create", &account)
    };
    expect(403, create("webhook.manage"));
    assert!(create("history.read").status < 300);
    expect(
        200,
        server.ask(&token(&server, PASSWORD), "GET", "/history", NONE),
    );

    // Whoever can set the password of an account has its scopes.
    let id = expect(200, as_operator(&server, "GET", "/accounts", NONE))["items"][0]["id"].take();
    expect(
        200,
        as_operator(
            &server,
            "PATCH",
            &format!("/accounts/{id}"),
            &json!({"scopes": "user.manage"}),
        ),
    );
    let change = |body: Value| server.ask(&creator, "PATCH", "/ftpaccounts", &body);
    expect(403, change(json!({"Id": id, "Password": "now it is mine"})));
    expect(403, change(json!({"Id": id, "selfService": true})));
    expect(200, change(json!({"Id": id, "Enabled": false})));
}

#[test]
fn an_account_with_scopes_manages_only_below_its_root() {
    let server = Server::start();
    let outside = server.add_account("outside", PASSWORD, "/other", "RW");
    anna(
        &server,
        &json!({"scopes": "ftpaccount.create ftpaccount.list ftpaccount.update"}),
    );
    let own = token(&server, PASSWORD);
    let account = json!({"Username": "partner", "Password": PASSWORD, "AccessRights": "RW", "Chroot": "/in"});
    assert!(server.ask(&own, "POST", "/ftpaccounts/create", &account).status < 300);
    expect(
        404,
        server.ask(
            &own,
            "PATCH",
            "/ftpaccounts",
            &json!({"Id": outside, "Password": "mine"}),
        ),
    );

    server.put("/home/in/a", b"123");
    server.put("/other/b", b"12345");
    let usage = expect(200, server.ask(&own, "GET", "/ftpaccounts/usage", NONE));
    let items = usage["items"].as_array().unwrap().iter();
    let bytes: Vec<_> = items
        .map(|item| json!([item["username"], item["bytes"]]))
        .collect();
    assert_eq!(bytes, [json!(["anna", 3]), json!(["partner", 3])]);
}

#[test]
#[ignore = "slow"]
fn an_association_manages_api_users_within_the_rights_of_the_caller() {
    let server = Server::start();
    let manager = server.user("user.manage file.list", "/branch");
    let ask = |method, path: &str, body: Value| server.ask(&manager, method, &format!("/users{path}"), &body);
    expect(403, ask("POST", "", json!({"scopes": "file.list file.read"})));
    expect(
        400,
        ask("POST", "", json!({"scopes": "file.list", "root": "/../other"})),
    );
    let created = expect(
        201,
        ask("POST", "", json!({"scopes": "file.list", "root": "/in"})),
    );
    let one = format!("/{}", text(&created["accessKey"]));
    assert_eq!(
        expect(200, as_operator(&server, "GET", &format!("/users{one}"), NONE))["root"],
        "/branch/in"
    );
    let keys = |answer: &Value| ["associationKey", "accessKey", "secretKey"].map(|name| text(&answer[name]));
    let old = server.login(&keys(&created));
    server.login(&keys(&expect(
        200,
        ask("POST", &format!("{one}/rotate"), Value::Null),
    )));
    expect(401, server.ask(&old, "GET", "/me", NONE));
    expect(403, ask("PATCH", &one, json!({"scopes": "file.read"})));

    expect(
        200,
        as_operator(
            &server,
            "PATCH",
            &format!("/users{one}"),
            &json!({"scopes": "file.read"}),
        ),
    );
    expect(403, ask("POST", &format!("{one}/rotate"), Value::Null));
    expect(403, ask("DELETE", &one, Value::Null));
    expect(
        404,
        ask("POST", &format!("/{}/rotate", server.keys()[1]), Value::Null),
    );
    assert_eq!(
        expect(200, ask("GET", "", Value::Null))["items"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
}

#[test]
fn a_viewer_is_refused_at_every_route_that_changes_something() {
    let server = Server::start();
    let viewer = text(
        &server
            .operator_client()
            .create_operator("vera", true)
            .unwrap()
            .json["token"],
    );
    let document = server.ask_admin("", "GET", "/openapi.json", NONE).json();
    let mut refused = 0;
    for (path, item) in document["paths"].as_object().unwrap() {
        let target = path
            .replace("{key}", server.association())
            .replace(['{', '}'], "");
        for method in ["POST", "PUT", "PATCH", "DELETE"] {
            if item[method.to_lowercase()].is_object() {
                let response = server.ask_admin(&viewer, method, &target, &json!({}));
                assert_eq!(response.status, 403, "{method} {path}");
                refused += 1;
            }
        }
    }
    assert!(refused > 20);
    expect(200, server.ask_admin(&viewer, "GET", "/admin/associations", NONE));
}

#[test]
#[ignore = "slow"]
fn the_right_to_own_links_cannot_be_granted_as_that_to_all() {
    let server = Server::start();
    let id = anna(
        &server,
        &json!({"scopes": "user.manage ftpaccount.create ftpaccount.update"}),
    );
    let (own, scopes) = (token(&server, PASSWORD), "share.manage");
    let rule = json!([{"group": "*", "accessRights": "RO", "chroot": "/", "scopes": scopes}]);
    for (method, target, body) in [
        ("POST", "/users", json!({"scopes": scopes})),
        ("PATCH", "/ftpaccounts", json!({"Id": id, "scopes": scopes})),
        (
            "POST",
            "/providers",
            filegrid_harness::identity_provider::settings(&rule),
        ),
    ] {
        expect(403, server.ask(&own, method, target, &body));
    }
}

#[test]
fn an_api_user_with_an_end_gives_out_no_keys_that_last_longer() {
    let server = Server::start();
    let end_ms = filegrid_base::clock::now_ms() + 3_600_000;
    let create = |body: Value| expect(201, as_operator(&server, "POST", "/users", &body));
    let keys = create(json!({"scopes": "user.manage", "expiresAt": end_ms}));
    let own = server.login(&["associationKey", "accessKey", "secretKey"].map(|name| text(&keys[name])));
    let target = format!("/users/{}", text(&keys["accessKey"]));
    for later in [0, end_ms + 1] {
        expect(
            403,
            server.ask(
                &own,
                "POST",
                "/users",
                &json!({"scopes": "user.manage", "expiresAt": later}),
            ),
        );
        expect(
            403,
            server.ask(&own, "PATCH", &target, &json!({"expiresAt": later})),
        );
    }
    let endless = text(&create(json!({"scopes": "user.manage"}))["accessKey"]);
    expect(
        403,
        server.ask(&own, "POST", &format!("/users/{endless}/rotate"), NONE),
    );
    let twin = expect(
        201,
        server.ask(&own, "POST", "/users", &json!({"scopes": "user.manage"})),
    );
    assert_eq!(twin["expiresAt"], end_ms);
    let unchanged = expect(200, server.ask(&own, "GET", &target, NONE));
    expect(200, server.ask(&own, "PATCH", &target, &unchanged));
}
