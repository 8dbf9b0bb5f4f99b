//! Tests of named operators, and of the connections that the operator's API accepts.

use std::net::TcpStream;

use filegrid_harness::wire::Wire;
use filegrid_harness::{Connection, Response, Server, poll};
use serde_json::{Value, json};

/// Requests the list of operators with the token of the first one, and these fields.
fn list_by(server: &Server, wire: impl FnOnce(TcpStream) -> Wire, fields: &str) -> Response {
    let stream = TcpStream::connect(("127.0.0.1", server.port_of("admin"))).unwrap();
    let mut connection = Connection::new(wire(stream));
    let token = server.operator_token();
    let head = format!("GET /admin/operators HTTP/1.1\r\nAuthorization: Bearer {token}\r\n{fields}\r\n\r\n");
    connection.send(head.as_bytes());
    connection.reply("GET")
}

#[test]
#[ignore = "slow"]
fn changes_are_logged_and_stored_with_the_name_of_their_operator() {
    let mut server = Server::start();
    let first = server.operator_client();
    let created = first.create_operator("maria@example.com", false).unwrap().json;
    let token = created["token"].as_str().unwrap();
    assert!(
        first
            .create_operator("maria@example.com", false)
            .unwrap_err()
            .contains("exists already")
    );
    server.kill_and_restart();
    let create = |path: &str, body: Value| {
        let reply = server.ask_admin(token, "POST", path, &body);
        assert_eq!(reply.status, 201, "{}", reply.text());
        assert_eq!(reply.json()["createdBy"], "maria@example.com", "{path}");
        reply.json()
    };
    let association = create("/admin/associations", json!({"name": "Acme"}));
    let association = format!("/admin/associations/{}", association["id"].as_str().unwrap());
    create(&format!("{association}/users"), json!({"scopes": "file.list"}));
    let account = json!({"username": "a", "password": "correct horse", "accessRights": "RO", "chroot": "/"});
    create(&format!("{association}/accounts"), account);
    create(
        "/admin/targets",
        json!({"name": "cloud", "kind": "s3", "bucket": "files"}),
    );
    create("/admin/operators", json!({"name": "otto"}));
    let is_logged = |line: &str| line.contains("maria@example.com") && line.contains("/admin/operators/otto");
    poll(|| server.log().lines().any(is_logged));
    assert!(!server.log().contains(token));

    let first = server.operator_client();
    assert_eq!(
        first.list_operators().unwrap().text,
        "operator (you): created by the first start\nmaria@example.com: created by operator\n\
         otto: created by maria@example.com\n"
    );
    assert!(
        first
            .delete_operator("operator")
            .unwrap_err()
            .contains("operator-token")
    );
    first.delete_operator("maria@example.com").unwrap();
    server
        .ask_admin(token, "GET", "/admin/operators", &Value::Null)
        .is_problem(401);
}

#[test]
#[ignore = "slow"]
fn other_host_names_need_tls() {
    let server = Server::start();
    let certificate = server.data().join("tls/self-made.pem");
    let secure = |stream| Wire::secure(stream, &certificate);
    assert_eq!(list_by(&server, Wire::Plain, "Host: 127.0.0.1:8081").status, 200);
    list_by(&server, Wire::Plain, "Host: rebound.example:8081").is_problem(403);
    // Nobody has made the client a trusted proxy.
    let claimed = "Host: rebound.example\r\nX-Forwarded-Proto: https";
    list_by(&server, Wire::Plain, claimed).is_problem(403);
    assert_eq!(list_by(&server, secure, "Host: files.example.com").status, 200);
}

#[test]
fn clients_behind_a_proxy_need_tls() {
    let server = Server::start_with(&[("TRUSTED_PROXIES", "127.0.0.1")]);
    let remote = "Host: localhost\r\nX-Forwarded-For: 192.0.2.7";
    list_by(&server, Wire::Plain, remote).is_problem(403);
    let secure = format!("{remote}\r\nX-Forwarded-Proto: https");
    assert_eq!(list_by(&server, Wire::Plain, &secure).status, 200);
}

#[test]
#[ignore = "slow"]
fn no_cache_may_store_the_json_of_the_operator() {
    let server = Server::start();
    for (method, body, status) in [
        ("POST", json!({"name": "maria"}), 201),
        ("GET", Value::Null, 200),
        ("PUT", Value::Null, 405),
    ] {
        let reply = server.ask_admin(server.operator_token(), method, "/admin/operators", &body);
        assert_eq!(
            (reply.status, reply.field("cache-control")),
            (status, Some("no-store"))
        );
    }
}
