//! Tests of the operator's REST API.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::MetadataExt as _;
use std::time::{Duration, UNIX_EPOCH};

use filegrid_harness::{Response, Server, poll, until};
use filegridctl::admin_client::AdminClient;
use filegridctl::settings::AdminSettings;
use serde_json::{Value, json};
use uuid::Uuid;

/// Sends a request to the operator's API.
pub(crate) fn admin(server: &Server, method: &str, path: &str, body: &Value) -> Response {
    admin_as(server, server.operator_token(), method, path, body)
}

fn admin_as(server: &Server, token: &str, method: &str, path: &str, body: &Value) -> Response {
    server.ask_admin(token, method, &format!("/admin/associations{path}"), body)
}

#[track_caller]
pub(crate) fn good(reply: &Response) -> Value {
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json()
}

/// Creates an object, and returns it.
#[track_caller]
pub(crate) fn create(server: &Server, path: &str, body: &Value) -> Value {
    let reply = admin(server, "POST", path, body);
    assert_eq!(reply.status, 201, "{}", reply.text());
    reply.json()
}

#[track_caller]
pub(crate) fn delete(server: &Server, path: &str) {
    let reply = admin(server, "DELETE", path, &Value::Null);
    assert_eq!(reply.status, 204, "{}", reply.text());
}

/// Logs in with an API user's keys. Returns the token, or `None` if the keys are rejected.
pub(crate) fn log_in(server: &Server, keys: &Value) -> Option<String> {
    let body = json!({
        "AssociationKey": keys["associationKey"], "AccessKey": keys["accessKey"], "SecretKey": keys["secretKey"],
    });
    let reply = server.json("", "/apiaccess/auth", &body);
    (reply.status == 200).then(|| reply.json()["token"].as_str().unwrap().to_owned())
}

fn list(server: &Server, token: &str) -> Response {
    server.json(token, "/api/list/tree", &json!({}))
}

#[test]
#[ignore = "slow"]
fn a_tenant_is_made_used_disabled_and_deleted() {
    let server = Server::start();
    let made = create(&server, "", &json!({"Name": "Acme"}));
    let key = made["associationKey"].as_str().unwrap();
    assert!(made["createdAt"].is_u64(), "{made}");
    assert_eq!(
        made,
        json!({
            "id": key, "associationKey": key, "name": "Acme", "enabled": true, "isBeingDeleted": false,
            "handle": null, "bareNames": false, "corsOrigins": [], "home": made["home"], "apiUsers": 0,
            "copies": 1, "wantedCopies": 1,
            "ftpAccounts": 0, "createdAt": made["createdAt"], "createdBy": "operator", "maxBytes": null,
            "maxFiles": null, "maxSessions": null, "allowedNetworks": [], "uploadBytesPerSecond": null,
            "downloadBytesPerSecond": null, "binDays": 7, "keepReplaced": false, "sharing": true,
            "historyDays": 90, "historyMaxBytes": 10_u64 << 30, "minPasswordLength": null,
            "usage": {"bytes": 0, "files": 0, "archivedBytes": 0, "uploadBytes": 0, "binBytes": 0},
        })
    );
    let wanted = json!({"Scopes": "file.create file.list file.read", "Root": "/", "Description": "the shop"});
    let keys = create(&server, &format!("/{key}/users"), &wanted);
    assert!(keys["accessKey"].as_str().unwrap().starts_with("AK_"));
    let token = log_in(&server, &keys).unwrap();
    assert_eq!(
        list(&server, &token).json()[0]["path"],
        "/",
        "a new association must have a root directory"
    );
    assert_eq!(
        server.upload_as(&token, &[("f", "theirs", b"1")], None).status,
        200
    );
    assert_eq!(server.tree(), ["/"], "other associations must not see the file");
    let shown = good(&admin(&server, "GET", &format!("/{key}"), &Value::Null));
    assert_eq!(shown["apiUsers"], 1);
    // A response can be sent back.
    let mut same = good(&admin(&server, "PATCH", &format!("/{key}"), &shown));
    assert_eq!(same.as_object_mut().unwrap().remove("rslt"), Some(json!("OK")));
    assert_eq!(same, shown);
    let ready = good(&admin(&server, "GET", &format!("/{key}?wait=10"), &Value::Null));
    assert_eq!(ready["isReady"], true);
    let all = good(&admin(&server, "GET", "", &Value::Null));
    let all = all["items"].as_array().unwrap();
    assert_eq!(all.len(), 2);
    let first = good(&admin(&server, "GET", "?limit=1", &Value::Null));
    let next = format!("?limit=1&cursor={}", first["cursor"].as_str().unwrap());
    let last = good(&admin(&server, "GET", &next, &Value::Null));
    assert_eq!((&first["items"][0], &last["items"][0]), (&all[0], &all[1]));
    assert_eq!(last["cursor"], Value::Null);

    admin(&server, "DELETE", &format!("/{key}"), &Value::Null).is_problem(409);
    good(&admin(
        &server,
        "PATCH",
        &format!("/{key}"),
        &json!({"Name": "Acme Ltd", "Enabled": false}),
    ));
    list(&server, &token).is_problem(401);
    assert_eq!(log_in(&server, &keys), None);
    good(&admin(
        &server,
        "PATCH",
        &format!("/{key}"),
        &json!({"Enabled": true}),
    ));
    assert_eq!(list(&server, &token).status, 200);
    good(&admin(
        &server,
        "PATCH",
        &format!("/{key}"),
        &json!({"Enabled": false}),
    ));
    delete(&server, &format!("/{key}"));
    list(&server, &token).is_problem(401);
    admin(&server, "GET", &format!("/{key}"), &Value::Null).is_problem(404);
    admin(&server, "DELETE", &format!("/{key}"), &Value::Null).is_problem(404);
}

#[test]
fn an_api_user_is_made_changed_rotated_and_deleted() {
    let server = Server::start();
    server.put("/box/inside", b"1");
    let users = format!("/{}/users", server.keys()[0]);
    let keys = create(&server, &users, &json!({"Scopes": "file.list"}));
    let user = format!("{users}/{}", keys["accessKey"].as_str().unwrap());
    let token = log_in(&server, &keys).unwrap();
    let known = good(&admin(&server, "GET", &user, &Value::Null));
    assert!(known["createdAt"].is_u64(), "{known}");
    assert_eq!(
        known,
        json!({
            "id": keys["accessKey"], "accessKey": keys["accessKey"], "scopes": "file.list", "root": "/",
            "description": "", "enabled": true, "expiresAt": null, "createdAt": known["createdAt"],
            "createdBy": "operator",
        })
    );
    let all = good(&admin(&server, "GET", &users, &Value::Null));
    assert_eq!(all["items"].as_array().unwrap().len(), 2);
    good(&admin(
        &server,
        "PATCH",
        &user,
        &json!({"Root": "/box", "Description": "x"}),
    ));
    assert_eq!(list(&server, &token).json()[1]["path"], "/inside");
    good(&admin(&server, "PATCH", &user, &json!({"Scopes": ""})));
    list(&server, &token).is_problem(403);
    good(&admin(
        &server,
        "PATCH",
        &user,
        &json!({"Scopes": "file.list", "Enabled": false}),
    ));
    list(&server, &token).is_problem(401);
    good(&admin(&server, "PATCH", &user, &json!({"Enabled": true})));
    let rotated = good(&admin(&server, "POST", &format!("{user}/rotate"), &Value::Null));
    assert_eq!(rotated["accessKey"], keys["accessKey"]);
    list(&server, &token).is_problem(401);
    assert_eq!(log_in(&server, &keys), None);
    let token = log_in(&server, &rotated).unwrap();
    delete(&server, &user);
    list(&server, &token).is_problem(401);
    admin(&server, "DELETE", &user, &Value::Null).is_problem(404);
    admin(&server, "POST", &format!("{user}/rotate"), &Value::Null).is_problem(404);
}

#[test]
#[ignore = "slow"]
fn an_api_user_expires() {
    let server = Server::start();
    let users = format!("/{}/users", server.keys()[0]);
    let now_ms = u64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    let past = json!({"scopes": "file.list", "expiresAt": now_ms - 1000});
    admin(&server, "POST", &users, &past).is_problem(400);
    let tomorrow = now_ms + 24 * 3_600_000;
    let wanted = json!({"scopes": "file.list", "expiresAt": tomorrow});
    let keys = create(&server, &users, &wanted);
    let user = format!("{users}/{}", keys["accessKey"].as_str().unwrap());
    let token = log_in(&server, &keys).unwrap();
    good(&list(&server, &token));
    let known = good(&admin(&server, "GET", &user, &Value::Null));
    assert_eq!(known["expiresAt"], tomorrow);
    good(&admin(
        &server,
        "PATCH",
        &user,
        &json!({"expiresAt": now_ms - 1000}),
    ));
    list(&server, &token).is_problem(401);
    assert_eq!(log_in(&server, &keys), None);
    // A client can send back what it has received.
    let expired = good(&admin(&server, "GET", &user, &Value::Null));
    good(&admin(&server, "PATCH", &user, &expired));
    assert_eq!(log_in(&server, &keys), None);
    good(&admin(&server, "PATCH", &user, &json!({"expiresAt": null})));
    good(&list(&server, &token));
    let known = good(&admin(&server, "GET", &user, &Value::Null));
    assert_eq!(known["expiresAt"], Value::Null);
}

#[test]
#[ignore = "slow"]
fn the_operator_creates_changes_and_deletes_accounts() {
    let server = Server::start();
    let accounts = format!("/{}/accounts", server.association());
    let log_in = |password: &str| {
        let login = json!({"username": "anna", "password": password});
        server.json("", "/apiaccess/login", &login).status
    };
    let wanted = json!({"username": "anna", "accessRights": "RW", "chroot": "/in", "password": "secret"});
    let created = admin(&server, "POST", &accounts, &wanted);
    assert_eq!(created.status, 201, "{}", created.text());
    let account = json!({
        "id": 1, "username": "anna", "login": "anna", "accessRights": "RW", "chroot": "/in", "hasPassword": true,
        "hasKey": false, "description": "", "enabled": true, "rsaKey": null, "publishUnconfirmed": false,
        "createdAt": created.json()["createdAt"], "createdBy": "operator", "maxBytes": null, "maxFiles": null,
        "maxSessions": null, "allowedNetworks": [], "uploadBytesPerSecond": null, "downloadBytesPerSecond": null,
        "usage": {"bytes": 0, "files": 0, "archivedBytes": 0, "uploadBytes": 0},
    });
    assert_eq!(created.json(), account);
    assert!(account["createdAt"].is_u64());
    assert_eq!(log_in("secret"), 200);
    admin(&server, "POST", &accounts, &wanted).is_problem(409);
    let one = format!("{accounts}/1");
    // A response can be sent back.
    assert_eq!(good(&admin(&server, "PATCH", &one, &account)), account);
    let changed = good(&admin(
        &server,
        "PATCH",
        &one,
        &json!({"password": "other", "chroot": "/out"}),
    ));
    assert_eq!((&changed["chroot"], log_in("other")), (&json!("/out"), 200));
    admin(&server, "PATCH", &one, &json!({"password": null})).is_problem(400);
    for (username, hash, status) in [
        ("joe@home", "$1$LFdBbzSY$Gcptb4ralvlKeTobuhvG1/", 400),
        ("joe", "$1$LFdBbzSY$Gcptb4ralvlKeTobuhvG1/", 201),
        ("jim", "sm3XOLdX9Jz4I", 400),
    ] {
        let account =
            json!({"username": username, "accessRights": "RO", "chroot": "/", "passwordHash": hash});
        assert_eq!(
            admin(&server, "POST", &accounts, &account).status,
            status,
            "{username}"
        );
    }
    let found = good(&admin(
        &server,
        "GET",
        &format!("{accounts}?username=joe"),
        &Value::Null,
    ));
    assert_eq!(
        (found["items"].as_array().unwrap().len(), &found["items"][0]["id"]),
        (1, &json!(2))
    );
    assert_eq!(admin(&server, "DELETE", &one, &Value::Null).status, 204);
    assert_eq!(log_in("other"), 401);
    admin(&server, "DELETE", &one, &Value::Null).is_problem(404);
    admin(&server, "GET", &one, &Value::Null).is_problem(404);
}

#[test]
#[ignore = "slow"]
fn limits_are_shown_with_the_usage_and_can_be_sent_back() {
    let server = Server::start();
    server.put("/in/a", b"12345");
    let own = format!("/{}", server.association());
    let limits = json!({
        "maxBytes": 1_000_000, "maxFiles": 10, "maxSessions": 5, "allowedNetworks": ["127.1.2.3/8", "::1"],
        "uploadBytesPerSecond": 1_000_000, "downloadBytesPerSecond": 2_000_000,
    });
    let mut wanted = limits.clone();
    wanted["accessRights"] = json!("RW");
    wanted["username"] = json!("anna");
    wanted["chroot"] = json!("/in");
    wanted["password"] = json!("secret");
    let account = create(&server, &format!("{own}/accounts"), &wanted);
    let association = good(&admin(&server, "PATCH", &own, &limits));
    for (path, shown, files) in [
        (own.clone(), association, 2),
        (format!("{own}/accounts/1"), account, 1),
    ] {
        assert_eq!(shown["allowedNetworks"], json!(["127.0.0.0/8", "::1/128"]));
        assert_eq!(
            (&shown["maxBytes"], &shown["maxSessions"]),
            (&json!(1_000_000), &json!(5))
        );
        assert_eq!(
            (&shown["usage"]["bytes"], &shown["usage"]["files"]),
            (&json!(5), &json!(files))
        );
        assert_eq!(good(&admin(&server, "PATCH", &path, &shown)), shown);
        let one = json!({"maxFiles": null});
        let changed = good(&admin(&server, "PATCH", &path, &one));
        assert_eq!(
            (&changed["maxFiles"], &changed["maxBytes"]),
            (&Value::Null, &shown["maxBytes"])
        );
        for (field, value) in [("maxBytes", json!(0)), ("allowedNetworks", json!(["here"]))] {
            let refused = admin(&server, "PATCH", &path, &json!({field: value}));
            refused.is_problem(400);
            assert!(refused.text().contains(field), "{}", refused.text());
        }
    }
}

#[test]
#[ignore = "slow"]
fn only_the_operator_gets_in() {
    let mut server = Server::start();
    for token in ["", "garbage", &server.token.clone()] {
        let refused = admin_as(&server, token, "GET", "", &Value::Null);
        refused.is_problem(401);
        assert!(refused.field("www-authenticate").unwrap().starts_with("Bearer"));
    }
    let public = server.request(server.operator_token(), "GET", "/admin/associations", &[], b"");
    public.is_problem(404);
    let storage = server.ask_admin(server.operator_token(), "POST", "/api/list/tree", &json!({}));
    storage.is_problem(404);
    // A new token invalidates the old one at once.
    let old = server.operator_token().to_owned();
    let new = server.new_operator_token();
    until(200, || admin_as(&server, &new, "GET", "", &Value::Null));
    admin_as(&server, &old, "GET", "", &Value::Null).is_problem(401);
    server.stop_and_restart();
    good(&admin_as(&server, &new, "GET", "", &Value::Null));
}

/// `filegridctl` reads the token there.
#[test]
fn the_token_is_in_a_private_file_on_the_machine() {
    let server = Server::start();
    let file = server.data().join("operator.token");
    let token = || std::fs::read_to_string(&file).unwrap().trim_end().to_owned();
    let old = token();
    assert_eq!(old, server.operator_token());
    assert_eq!(std::fs::metadata(&file).unwrap().mode() & 0o7777, 0o600);
    let new = server.new_operator_token();
    assert_eq!(token(), new);
    until(200, || admin_as(&server, &new, "GET", "", &Value::Null));
    let client = AdminClient::new(AdminSettings {
        address: format!("127.0.0.1:{}", server.port_of("admin")),
        tls: None,
        token: old,
        token_file: Some(file.clone()),
    });
    let refused = client.list_sessions().unwrap_err();
    assert!(refused.contains(file.to_str().unwrap()), "{refused}");
}

#[test]
fn what_is_wrong_is_named() {
    let server = Server::start();
    let users = format!("/{}/users", server.keys()[0]);
    let unknown = "/11111111-1111-4111-8111-111111111111";
    for (method, path, body, status, named) in [
        ("POST", "", json!({}), 400, "name"),
        ("POST", "", json!({"Name": "a\nb"}), 400, "Name"),
        ("POST", "", json!({"Name": "a", "Colour": 1}), 400, "Colour"),
        ("POST", "", json!({"name": "a", "home": "here"}), 400, "here"),
        (
            "POST",
            "",
            json!({"name": "a", "home": "00000000000000ff"}),
            400,
            "00000000000000ff",
        ),
        ("GET", "?limit=0", Value::Null, 400, "limit"),
        ("GET", "/x", Value::Null, 400, "UUID"),
        ("GET", unknown, Value::Null, 404, "does not exist"),
        (
            "POST",
            &format!("{unknown}/users"),
            json!({"Scopes": ""}),
            404,
            "does not exist",
        ),
        (
            "GET",
            &format!("{unknown}/users"),
            Value::Null,
            404,
            "does not exist",
        ),
        ("POST", &users, json!({}), 400, "scopes"),
        ("POST", &users, json!({"Scopes": "file.fly"}), 400, "file.fly"),
        ("POST", &users, json!({"Scopes": "", "Root": "/.."}), 400, "Root"),
        ("GET", &format!("{users}/AK_x"), Value::Null, 404, "AK_x"),
        ("PATCH", &format!("{users}/AK_x"), json!({}), 404, "AK_x"),
        ("GET", &format!("{users}/AK_x/y"), Value::Null, 404, "no route"),
    ] {
        let refused = admin(&server, method, path, &body);
        refused.is_problem(status);
        assert!(
            refused.text().contains(named),
            "{method} {path}: {}",
            refused.text()
        );
    }
    for (path, allow) in [
        ("", "GET, HEAD, POST"),
        (unknown, "GET, HEAD, PATCH, DELETE"),
        (&users, "GET, HEAD, POST"),
        (&format!("{users}/AK_x"), "GET, HEAD, PATCH, DELETE"),
        (&format!("{users}/AK_x/rotate"), "POST"),
        (&format!("{unknown}/accounts"), "GET, HEAD, POST"),
        (&format!("{unknown}/accounts/1"), "GET, HEAD, PATCH, DELETE"),
    ] {
        let refused = admin(&server, "PUT", path, &Value::Null);
        refused.is_problem(405);
        assert_eq!(refused.field("allow"), Some(allow));
    }
}

#[test]
fn the_operator_sees_webhooks_and_repeats_deliveries() {
    let server = Server::start();
    // The server sends nothing to private addresses.
    let created = server.json(&server.token, "/webhooks", &json!({"url": "http://127.0.0.1:9/"}));
    assert_eq!(created.status, 201, "{}", created.text());
    let id: Uuid = created.json()["id"].as_str().unwrap().parse().unwrap();
    let operator = |token: &str| {
        AdminClient::new(AdminSettings {
            address: format!("127.0.0.1:{}", server.port_of("admin")),
            tls: None,
            token: token.to_owned(),
            token_file: None,
        })
    };
    let ctl = operator(server.operator_token());
    server.put("/a", b"");
    poll(|| {
        let shown = ctl.show_webhook(id, Some("pending")).unwrap().json;
        shown["deliveries"][0]["attempts"][0]["error"].is_string() && shown["status"]["failingSince"].is_i64()
    });
    let shown = ctl.show_webhook(id, None).unwrap();
    assert_eq!(shown.json["associationKey"], server.association());
    assert_eq!(shown.json["deliveries"][0]["path"], "/a");
    assert!(shown.text.contains("private"), "{}", shown.text);
    let listed = ctl.list_webhooks().unwrap();
    assert_eq!(listed.json[0]["node"], shown.json["node"]);
    assert!(listed.text.contains(" failing, "), "{}", listed.text);
    let delivery = shown.json["deliveries"][0]["id"].as_str().unwrap();
    ctl.retry_delivery(id, delivery).unwrap();
    let unknown = ctl.show_webhook(Uuid::nil(), None).unwrap_err();
    assert!(unknown.contains("does not exist"), "{unknown}");
    assert!(operator("garbage").list_webhooks().is_err());
}

/// Returns the sessions in the operator's list.
fn sessions(server: &Server) -> Vec<Value> {
    let listed = server.ask_admin(server.operator_token(), "GET", "/admin/sessions", &Value::Null);
    assert_eq!(good(&listed)["unavailableNodes"], json!([]));
    listed.json()["items"].as_array().unwrap().clone()
}

/// Opens an FTP session, and returns it with its first replies read.
fn ftp_session(server: &Server, name: &str) -> BufReader<TcpStream> {
    let stream = TcpStream::connect(("127.0.0.1", server.port_of("ftp"))).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let mut session = BufReader::new(stream);
    for (command, code) in [
        (String::new(), "220"),
        (format!("USER {name}\r\n"), "331"),
        ("PASS secret\r\n".to_owned(), "230"),
    ] {
        session.get_mut().write_all(command.as_bytes()).unwrap();
        assert_eq!(ftp_reply(&mut session), code);
    }
    session
}

/// Returns the code of the next FTP reply.
fn ftp_reply(session: &mut BufReader<TcpStream>) -> String {
    let mut line = String::new();
    session.read_line(&mut line).unwrap();
    line.chars().take(3).collect()
}

#[test]
fn the_operator_lists_and_ends_sessions() {
    let server = Server::start();
    server.add_account("anna", "secret", "/", "RW");
    assert!(sessions(&server).is_empty());
    let mut ftp = ftp_session(&server, "anna");
    // A large upload that stops after its first bytes.
    let mut upload = server.connect();
    let part = "--b0\r\nContent-Disposition: form-data; name=\"f\"; filename=\"large.bin\"\r\n\r\n";
    upload.send(
        format!(
            "POST /api/upload HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {}\r\nContent-Length: 9000000\r\n\
             Content-Type: multipart/form-data; boundary=b0\r\n\r\n{part}{}",
            server.token,
            "x".repeat(100_000)
        )
        .as_bytes(),
    );
    poll(|| {
        let all = sessions(&server);
        all.len() == 2 && all.iter().any(|session| session["path"] == "large.bin")
    });
    let all = sessions(&server);
    let find = |protocol: &str| {
        all.iter()
            .find(|session| session["protocol"] == protocol)
            .unwrap()
    };
    let (account, request) = (find("FTP"), find("HTTP"));
    assert_eq!(
        (&account["user"], &account["operation"]),
        (&json!("anna"), &Value::Null)
    );
    assert_eq!(account["associationKey"], server.association());
    assert_eq!(account["clientAddress"], "127.0.0.1");
    assert_eq!(
        (&request["user"], &request["operation"]),
        (&json!(server.keys()[1]), &json!("upload"))
    );
    assert!(request["bytes"].as_u64().unwrap() > 0);
    assert!(request["startedAt"].as_u64().unwrap() > 0);

    let ctl = server.operator_client();
    let text = ctl.list_sessions().unwrap().text;
    assert!(
        text.contains(" upload large.bin\n") && text.contains(" idle\n"),
        "{text}"
    );
    for session in [account, request] {
        ctl.end_session(session["id"].as_str().unwrap()).unwrap();
    }
    assert_eq!(ftp_reply(&mut ftp), "421");
    assert!(upload.is_closed());
    poll(|| sessions(&server).is_empty());
    assert_eq!(server.tree(), ["/"], "the upload was published");
    for missing in ["00000000000000ab", "x"] {
        let refused = ctl.end_session(missing).unwrap_err();
        assert!(refused.contains("there is no session"), "{refused}");
    }
}

#[test]
fn the_operator_sees_failures() {
    let server = Server::start();
    server.add_account("anna", "secret", "/", "RO");
    let wrong = json!({"username": "anna", "password": "guess"});
    server.json("", "/apiaccess/login", &wrong).is_problem(401);
    server
        .json(
            &server.token,
            "/api/move",
            &json!({"Movelist": [{"from": "/a", "to": "/b"}]}),
        )
        .is_problem(404);
    // Requests without a user are only in the access log.
    server
        .json("garbage", "/api/list/files", &json!({}))
        .is_problem(401);
    let listed = server.ask_admin(server.operator_token(), "GET", "/admin/failures", &Value::Null);
    let failures = good(&listed)["items"].clone();
    let facts: Vec<_> = failures
        .as_array()
        .unwrap()
        .iter()
        .map(|failure| {
            assert!(failure["failedAt"].is_u64() && !failure["reason"].as_str().unwrap().is_empty());
            json!([
                failure["operation"],
                failure["user"],
                failure["path"],
                failure["status"]
            ])
        })
        .collect();
    assert_eq!(facts.len(), 2, "{failures}");
    assert!(facts.contains(&json!(["login", "anna", "", 401])), "{failures}");
    assert!(
        facts.contains(&json!(["move", server.keys()[1], "/a", 404])),
        "{failures}"
    );
    let text = server.operator_client().list_failures().unwrap().text;
    assert!(text.contains(" HTTP move /a by AK_"), "{text}");
}
