//! Tests of the codes, fields and limits in problems, on which the pages and other programs rely.

use filegrid_harness::limits::set_limits;
use filegrid_harness::{Response, Server, until};
use serde_json::{Value, json};

use super::shares::Share;

/// Asserts the status of a problem and all its fields for programs.
#[track_caller]
fn assert_facts(response: &Response, status: u16, expected: &Value) {
    response.is_problem(status);
    let mut facts = response.json();
    let is_fact = |name: &str| ["code", "field", "limit", "scope"].contains(&name);
    facts.as_object_mut().unwrap().retain(|name, _| is_fact(name));
    assert_eq!(&facts, expected, "{}", response.text());
}

fn at(code: &str, field: &str) -> Value {
    json!({"code": code, "field": field})
}

fn range(field: &str, limit: u64) -> Value {
    json!({"code": "out-of-range", "field": field, "limit": limit})
}

fn post(server: &Server, target: &str, body: &Value) -> Response {
    server.json(&server.token, target, body)
}

fn merged(mut object: Value, further: Value) -> Value {
    let further = further.as_object().unwrap().clone();
    object.as_object_mut().unwrap().extend(further);
    object
}

fn flow(from: &str, to: &str) -> Value {
    json!({"from": {"path": from}, "to": {"path": to}, "after": "delete"})
}

#[test]
#[ignore = "slow"]
fn errors_without_a_special_code_have_that_of_their_status() {
    let server = Server::start();
    let (own, none) = (server.token.as_str(), &Value::Null);
    for (token, method, target, status, code) in [
        ("", "GET", "/me", 401, "unauthorized"),
        ("wrong", "GET", "/me", 401, "invalid-token"),
        (own, "GET", "/api/download/single?path=/..", 400, "bad-request"),
        (own, "GET", "/api/download/single?path=/no", 404, "not-found"),
        (own, "GET", "/api/list/files", 405, "method-not-allowed"),
    ] {
        assert_facts(
            &server.ask(token, method, target, none),
            status,
            &json!({"code": code}),
        );
    }
    let unknown = server.ask_admin(server.operator_token(), "GET", "/admin/no", none);
    assert_facts(&unknown, 404, &json!({"code": "not-found"}));
}

#[test]
#[ignore = "slow"]
fn invalid_requests_name_their_field_and_its_limit() {
    let server = Server::start();
    let anna = |further| {
        merged(
            json!({"Username": "anna", "AccessRights": "RW", "Chroot": "/a"}),
            further,
        )
    };
    let with_password = |further| merged(anna(json!({"Password": "secret"})), further);
    let routing = |further| merged(flow("/a", "/b"), further);
    let create = "/ftpaccounts/create";
    let rule = |further| merged(json!({"path": "/", "action": "delete"}), further);
    let unzip = json!({"steps": [{"kind": "unzip", "maxFiles": 0}]});
    for (target, body, expected) in [
        ("/api/mkdir", json!({"Colour": 1}), at("unknown-field", "Colour")),
        ("/flows?colour=1", json!({}), at("unknown-field", "colour")),
        (
            "/flows",
            routing(json!({"colour": 1})),
            at("unknown-field", "colour"),
        ),
        (
            "/flows",
            routing(json!({"ordered": 1})),
            at("invalid-field", "ordered"),
        ),
        ("/flows", flow("/a", "/../b"), at("invalid-field", "to.path")),
        ("/flows", routing(unzip), range("steps[0].maxFiles", 10_000)),
        ("/api/download/single", Value::Null, at("missing-field", "path")),
        ("/mirrors", json!({"path": "/"}), at("missing-field", "target")),
        ("/webhooks", json!({}), at("missing-field", "url")),
        (
            "/retention",
            rule(json!({})),
            at("missing-field", "olderThanDays"),
        ),
        (
            "/retention",
            rule(json!({"olderThanDays": 99_999})),
            range("olderThanDays", 36_500),
        ),
        (
            "/api/list/entries",
            json!({"path": "/", "limit": 0}),
            range("limit", 1000),
        ),
        (
            create,
            json!({"Password": "secret"}),
            at("missing-field", "username"),
        ),
        (create, anna(json!({})), at("missing-field", "password")),
        (
            create,
            with_password(json!({"Username": "a@b"})),
            at("invalid-field", "username"),
        ),
        (
            create,
            with_password(json!({"Username": "a".repeat(200)})),
            range("username", 128),
        ),
        (
            create,
            with_password(json!({"AllowedNetworks": vec!["::1"; 65]})),
            range("allowedNetworks", 64),
        ),
    ] {
        assert_facts(&server.ask(&server.token, "POST", target, &body), 400, &expected);
    }
    let association = format!("/admin/associations/{}", server.association());
    let change = |body| server.ask_admin(server.operator_token(), "PATCH", &association, &body);
    assert_facts(&change(json!({"binDays": 9999})), 400, &range("binDays", 3650));
    assert_eq!(change(json!({"maxFiles": 0})).json()["code"], "out-of-range");
}

#[test]
fn targets_name_the_credential_that_they_lack() {
    let server = Server::start();
    let host = |kind| json!({"kind": kind, "host": "127.0.0.1", "username": "anna"});
    let ftp = |further| merged(host("ftp"), further);
    for (body, expected) in [
        (host("sftp"), at("missing-field", "password")),
        (host("ftp"), at("missing-field", "password")),
        (
            json!({"kind": "s3", "bucket": "files"}),
            at("missing-field", "accessKeyId"),
        ),
        (
            json!({"kind": "azure", "account": "acme", "container": "files"}),
            at("missing-field", "accountKey"),
        ),
        (ftp(json!({"password": "a\nb"})), at("invalid-field", "password")),
        (
            ftp(json!({"password": "a", "maxConnections": 99})),
            range("maxConnections", 16),
        ),
    ] {
        let body = merged(body, json!({"name": "partner"}));
        assert_facts(&post(&server, "/targets", &body), 400, &expected);
    }
}

#[test]
#[ignore = "slow"]
fn names_that_are_in_use_have_one_code() {
    let server = Server::start();
    let exists = json!({"code": "already-exists"});
    server.add_account("anna", "secret", "/a", "RW");
    let anna = json!({"Username": "anna", "Password": "secret", "AccessRights": "RW", "Chroot": "/b"});
    assert_facts(&post(&server, "/ftpaccounts/create", &anna), 409, &exists);
    server.put("/x", b"1");
    server.put("/y", b"2");
    let moves = json!({"Movelist": [{"from": "/x", "to": "/y"}]});
    assert_facts(&post(&server, "/api/move", &moves), 409, &exists);
    let admin = |method, target: &str, body| server.ask_admin(server.operator_token(), method, target, &body);
    let add_olga = || admin("POST", "/admin/operators", json!({"name": "olga"}));
    assert_eq!(add_olga().status, 201);
    assert_facts(&add_olga(), 409, &exists);
    let other = admin("POST", "/admin/associations", json!({"name": "Other"})).json();
    let claim = |key: &str| {
        admin(
            "PATCH",
            &format!("/admin/associations/{key}"),
            json!({"handle": "acme"}),
        )
    };
    assert_eq!(claim(server.association()).status, 200);
    assert_facts(
        &claim(other["id"].as_str().unwrap()),
        409,
        &at("already-exists", "handle"),
    );
}

#[test]
#[ignore = "slow"]
fn refusals_at_a_limit_state_it() {
    let server = Server::start();
    let expectation = json!({"paths": ["/a"], "schedule": "0 6 * * *", "enabled": false});
    let webhook = json!({"url": "https://hooks.invalid/", "enabled": false});
    for (target, body, limit) in [
        ("/brands", json!({"name": "Acme"}), 1),
        ("/expectations", expectation, 100),
        ("/webhooks", webhook, 100),
    ] {
        for _ in 0..limit {
            let created = post(&server, target, &body);
            assert_eq!(created.status, 201, "{}", created.text());
        }
        let expected = json!({"code": "limit-reached", "limit": limit});
        assert_facts(&post(&server, target, &body), 409, &expected);
    }
}

#[test]
fn a_body_that_is_too_long_gets_the_maximum() {
    let server = Server::start();
    let refused = server.request(
        &server.token,
        "POST",
        "/api/delete",
        &[],
        &vec![b' '; (4 << 20) + 1],
    );
    assert_facts(&refused, 413, &json!({"code": "too-large", "limit": 4 << 20}));
}

#[test]
fn a_full_quota_names_its_setting_and_value() {
    let server = Server::start();
    server.put("/first", b"1");
    for (field, limit) in [("maxBytes", 5), ("maxFiles", 1)] {
        let none = json!({"maxBytes": null, "maxFiles": null});
        set_limits(&server, None, &merged(none, json!({field: limit})));
        let refused = server.upload(&[("f", "second", b"0123456789")], None);
        let expected = json!({"code": "quota-exceeded", "field": field, "limit": limit});
        assert_facts(&refused, 507, &expected);
        assert_eq!(refused.json()["type"], "quota-exceeded");
    }
}

#[test]
#[ignore = "slow"]
fn missing_rights_are_named() {
    let server = Server::start();
    let token = server.user("brand.manage", "/a");
    let expected = json!({"code": "missing-scope", "scope": "flow.manage"});
    let refused = server.json(&token, "/flows", &flow("/a", "/b"));
    assert_facts(&refused, 403, &expected);
    assert_eq!(
        refused.field("www-authenticate"),
        Some("Bearer error=\"insufficient_scope\"")
    );
    let document = json!({"flows": {"one": flow("/a", "/b")}});
    assert_facts(
        &server.ask(&token, "PUT", "/configurations/c", &document),
        403,
        &expected,
    );
    let refused = server.json(&token, "/brands", &json!({"name": "Acme"}));
    assert_facts(&refused, 403, &json!({"code": "root-restricted"}));
}

#[test]
#[ignore = "slow"]
fn flows_that_disturb_each_other_name_the_side() {
    let server = Server::start();
    assert_eq!(post(&server, "/flows", &flow("/in", "/out")).status, 201);
    for (body, expected) in [
        (flow("/a", "/a/b"), at("flow-loop", "to")),
        (flow("/out", "/in"), at("flow-loop", "to")),
        (flow("/in", "/b"), at("flow-overlap", "from")),
    ] {
        assert_facts(&post(&server, "/flows", &body), 409, &expected);
    }
    // A configuration lists such a conflict among its faults.
    let document = json!({"flows": {"one": flow("/a", "/a/b")}});
    let refused = server.ask(&server.token, "PUT", "/configurations/c", &document);
    assert_facts(&refused, 409, &json!({"code": "conflict"}));
    assert_eq!(refused.json()["errors"][0]["pointer"], "/flows/one/to");
}

#[test]
fn wrong_proofs_of_an_account_name_their_field() {
    let server = Server::start();
    let login = json!({"username": "anna", "password": "secret"});
    let rights = json!({"accessRights": "RW", "chroot": "/a", "selfService": true});
    server.call("/ftpaccounts/create", merged(login.clone(), rights));
    let token = server.json("", "/apiaccess/login", &login).json();
    let ask = |method, target, body| server.ask(token["token"].as_str().unwrap(), method, target, &body);
    let refused = ask(
        "PATCH",
        "/me",
        json!({"password": "a long new one", "currentPassword": "a guess"}),
    );
    assert_facts(&refused, 400, &at("invalid-field", "currentPassword"));
    let begun = ask("POST", "/me/totp", Value::Null).json();
    for (enrolment, field) in [(&begun["enrolment"], "code"), (&json!("stale"), "enrolment")] {
        let refused = ask(
            "POST",
            "/me/totp/confirm",
            json!({"enrolment": enrolment, "code": "wrong"}),
        );
        assert_facts(&refused, 400, &at("invalid-field", field));
    }
}

#[test]
#[ignore = "slow"]
fn visitor_and_owner_get_the_same_code_for_an_ended_link() {
    let server = Server::start();
    let id = server.add_account("anna", "secret", "/a", "RW");
    let token = server.json(
        "",
        "/apiaccess/login",
        &json!({"username": "anna", "password": "secret"}),
    );
    let token = token.json()["token"].as_str().unwrap().to_owned();
    let link = |name: &str, further| {
        server.put(&format!("/a/{name}"), b"1");
        Share::create_as(&server, &token, &merged(json!({"paths": [name]}), further))
    };
    let assert_ended = |share: &Share, code: &str| {
        until(410, || share.get(&server, "/info"));
        assert_facts(&share.get(&server, "/info"), 410, &json!({"code": code}));
        assert_eq!(share.status(&server)["endedCode"], code);
    };
    assert_ended(
        &link("old", json!({"expiresAt": 1_500_000_000_000_u64})),
        "link-expired",
    );
    assert_ended(&link("off", json!({"enabled": false})), "link-disabled");
    let once = link("once", json!({"maxDownloads": 1}));
    assert_eq!(once.get(&server, "").text(), "1");
    assert_ended(&once, "link-used-up");
    let [deleted, moved, kept] = ["deleted", "moved", "kept"].map(|name| link(name, json!({})));
    server.call("/api/delete", json!({"Filelist": ["/a/deleted"]}));
    assert_ended(&deleted, "link-entry-deleted");
    server.call(
        "/api/move",
        json!({"Movelist": [{"from": "/a/moved", "to": "/moved"}]}),
    );
    assert_ended(&moved, "link-entry-moved");
    assert_eq!(kept.status(&server).get("endedCode"), Some(&Value::Null));
    server.delete_account(id);
    assert_ended(&kept, "link-rights-lost");
}
