//! Tests of logins and rights.

use filegrid_harness::dav::{Dav, NAME, PASSWORD, server};
use filegrid_harness::{Server, until};
use serde_json::json;

#[test]
fn a_login_has_the_rights_of_the_account() {
    let server = server();
    server.put("/in/f", b"1");
    server.put("/secret", b"2");
    server.add_account("reader", PASSWORD, "/in", "RO");
    server.add_account("sender", PASSWORD, "/in", "WO");
    let reader = Dav::of(&server, "reader");
    assert_eq!(reader.expect(200, "GET", "/f", &[], b"").body, b"1");
    let missing = reader.expect(404, "GET", "/secret", &[], b"");
    missing.is_problem(404);
    assert!(!missing.text().contains("/in"), "{}", missing.text());
    let listed = reader.expect(207, "PROPFIND", "/", &["Depth: infinity"], b"");
    assert!(
        listed.text().contains("<D:href>/dav/f</D:href>"),
        "{}",
        listed.text()
    );
    assert!(!listed.text().contains("/in"), "{}", listed.text());
    let changes: [(&str, &[&str]); 7] = [
        ("PUT", &[]),
        ("DELETE", &[]),
        ("MKCOL", &[]),
        ("PROPPATCH", &[]),
        ("LOCK", &[]),
        ("MOVE", &["Destination: /dav/g"]),
        ("COPY", &["Destination: /dav/g"]),
    ];
    for (method, fields) in changes {
        reader.expect(403, method, "/f", fields, b"");
    }
    let sender = Dav::of(&server, "sender");
    sender.expect(201, "PUT", "/g", &[], b"3");
    sender.expect(409, "PUT", "/g", &[], b"4");
    sender.expect(403, "GET", "/g", &[], b"");
    let lock = b"<lockinfo xmlns='DAV:'><lockscope><exclusive/></lockscope></lockinfo>";
    for path in ["/", "/f", "/new"] {
        sender.expect(403, "LOCK", path, &[], lock);
    }
    assert_eq!(server.get("/in/g").body, b"3");
}

#[test]
fn clients_log_in_by_token_or_password() {
    let server = server();
    Dav::with_token(&server, &server.token).put("/f", b"1");
    let unknown = server.request("", "GET", "/dav/f", &[], b"");
    unknown.is_problem(401);
    let challenge = unknown.field("www-authenticate").unwrap();
    assert!(challenge.starts_with("Basic realm="), "{challenge}");
    let wrong = server.request("", "GET", "/dav/f", &[("Authorization", "Basic YW5uYTp4")], b"");
    wrong.is_problem(401);
    let anna = Dav::of(&server, NAME);
    anna.expect(200, "GET", "/f", &[], b"");
    // A new password is in effect although the node has just accepted the old one.
    let id = server.add_account("ben", PASSWORD, "/", "RW");
    let ben = Dav::of(&server, "ben");
    ben.expect(200, "GET", "/f", &[], b"");
    let change = json!({"Id": id, "Password": "another one"}).to_string();
    let fields = [("Content-Type", "application/json")];
    let changed = server.request(&server.token, "PATCH", "/ftpaccounts", &fields, change.as_bytes());
    assert_eq!(changed.status, 200, "{}", changed.text());
    until(401, || ben.ask("GET", "/f", &[], b""));
}

#[test]
fn passwords_of_other_machines_need_encryption() {
    let server = Server::start_with(&[("trusted_proxies", "127.0.0.0/8")]);
    server.add_account(NAME, PASSWORD, "/", "RW");
    let (anna, far) = (Dav::of(&server, NAME), "X-Forwarded-For: 192.0.2.7");
    anna.expect(403, "GET", "/f", &[far], b"");
    anna.expect(403, "GET", "/f", &[far, "X-Forwarded-Proto: http"], b"");
    anna.expect(404, "GET", "/f", &[far, "X-Forwarded-Proto: https"], b"");
    // The server does not ask for a password that others could read.
    let asked = server.request("", "GET", "/dav/f", &[("X-Forwarded-For", "192.0.2.7")], b"");
    assert_eq!(asked.field("www-authenticate"), Some("Bearer"));
}
