//! Tests of accounts that log in over HTTP, and of sessions of browsers.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use filegrid_harness::{Response, Server, request, until};
use serde_json::{Value, json};

use crate::rest::forge::{Forge, now_s};

fn log_in(server: &Server, name: &str, session: bool) -> Response {
    let body = json!({"username": name, "password": "secret", "session": session});
    server.json("", "/apiaccess/login", &body)
}

fn token(reply: &Response) -> String {
    assert_eq!(reply.status, 200, "{}", reply.text());
    assert_eq!(reply.json()["expires_in"], 900);
    reply.json()["token"].as_str().unwrap().to_owned()
}

/// Returns the cookie that a response sets, without its attributes.
fn cookie(reply: &Response) -> Option<String> {
    let cookie = reply.field("set-cookie")?;
    assert!(cookie.contains("; HttpOnly; SameSite=Strict"), "{cookie}");
    Some(cookie.split(';').next().unwrap().to_owned())
}

#[test]
#[ignore = "slow"]
fn an_account_has_the_rights_that_it_has_over_ftp() {
    let server = Server::start();
    server.put("/in/f", b"1");
    server.put("/secret", b"2");
    let reader = server.add_account("reader", "secret", "/in", "RO");
    server.add_account("writer", "secret", "/in", "RW");
    let (reading, writing) = ["reader", "writer"]
        .map(|name| token(&log_in(&server, name, false)))
        .into();
    for (token, status) in [(&reading, 403), (&writing, 200)] {
        let listed = server.json(token, "/api/list/entries", &json!({})).json();
        assert_eq!(listed["items"][0]["name"], "f");
        let secret = server.request(token, "GET", "/api/download/single?path=/secret", &[], b"");
        secret.is_problem(404);
        let made = server.json(token, "/api/mkdir", &json!({"Params": "/d"}));
        assert_eq!(made.status, status, "{}", made.text());
        let accounts = server.request(token, "GET", "/ftpaccounts", &[], b"");
        accounts.is_problem(403);
    }
    let wrong = json!({"username": "reader", "password": "guess"});
    server.json("", "/apiaccess/login", &wrong).is_problem(401);
    let closed = json!({"Id": reader, "Enabled": false});
    let fields = [("Content-Type", "application/json")];
    let body = closed.to_string();
    let changed = server.request(&server.token, "PATCH", "/ftpaccounts", &fields, body.as_bytes());
    assert_eq!(changed.status, 200);
    until(401, || server.json(&reading, "/api/list/entries", &json!({})));
    log_in(&server, "reader", false).is_problem(401);
}

#[test]
#[ignore = "slow"]
fn tokens_are_renewed_for_a_day() {
    let server = Server::start();
    let forge = Forge::of(&server);
    let renew = |token: &str| server.request(token, "POST", "/apiaccess/renew", &[], b"");
    renew("").is_problem(401);
    let reader = forge.scoped("file.list");
    let renewed = token(&renew(&reader));
    assert_eq!(server.json(&renewed, "/api/list/entries", &json!({})).status, 200);
    server
        .json(&renewed, "/api/mkdir", &json!({"Params": "/d"}))
        .is_problem(403);
    token(&renew(&renewed));
    let logged_in = |seconds_ago: u64| forge.with(json!({"auth_time": now_s() - seconds_ago}));
    renew(&logged_in(24 * 3600 + 1)).is_problem(401);
    let last = renew(&logged_in(24 * 3600 - 100)).json();
    assert!(last["expires_in"].as_u64().unwrap() <= 100, "{last}");
}

#[test]
#[ignore = "slow"]
fn a_session_works_for_pages_of_this_server_alone() {
    let outside = "https://files.example.com";
    let server = Server::start_with(&[("external_url", outside)]);
    server.add_account("anna", "secret", "/", "RW");
    let reply = log_in(&server, "anna", true);
    let scope = "file.create file.read file.list file.rename file.delete event.read link.create share.manage";
    assert_eq!(reply.json(), json!({"expires_in": 900, "scope": scope}));
    let session = cookie(&reply).unwrap();
    // The tests send this host name.
    let host = "http://localhost";
    let mkdir = |origin: Option<&str>| {
        let mut fields = vec![("Cookie", session.as_str())];
        fields.extend(origin.map(|origin| ("Origin", origin)));
        server.request("", "POST", "/api/mkdir", &fields, br#"{"Params":"/d"}"#)
    };
    mkdir(None).is_problem(403);
    mkdir(Some("https://app.example.com")).is_problem(403);
    // The server cannot see that a proxy has changed the host name.
    assert_eq!(mkdir(Some(outside)).status, 200);
    mkdir(Some("null")).is_problem(403);
    assert_eq!(mkdir(Some(host)).status, 200);
    let fields = [("Cookie", session.as_str())];
    let read = server.request("", "GET", "/events?cursor=now", &fields, b"");
    assert_eq!((read.status, cookie(&read)), (200, None));
    let tree = server.call("/api/list/tree", json!({"Params": "/d"}));
    assert_eq!(tree[0]["protocol"], "WEB");
    let ended = server.request("", "POST", "/apiaccess/logout", &fields, b"");
    assert_eq!(
        (ended.status, cookie(&ended).unwrap()),
        (204, "filegrid_session=".to_owned())
    );
}

#[test]
#[ignore = "slow"]
fn a_session_is_renewed_while_it_is_in_use() {
    let server = Server::start();
    let forge = Forge::of(&server);
    let ask = |claims: Value| {
        let session = format!("filegrid_session={}", forge.with(claims));
        server.request("", "GET", "/events?cursor=now", &[("Cookie", &session)], b"")
    };
    assert_eq!(cookie(&ask(json!({}))), None);
    let renewed = cookie(&ask(json!({"exp": now_s() + 400}))).unwrap();
    let read = server.request("", "GET", "/events?cursor=now", &[("Cookie", &renewed)], b"");
    assert_eq!((read.status, cookie(&read)), (200, None));
    let old = ask(json!({"exp": now_s() + 400, "auth_time": now_s() - 24 * 3600}));
    assert_eq!((old.status, cookie(&old)), (200, None));
}

#[test]
#[ignore = "slow"]
fn a_logout_ends_its_login_with_all_renewals_and_no_other() {
    let mut server = Server::start();
    server.add_account("anna", "secret", "/", "RW");
    let post = |server: &Server, session: &str, target: &str| {
        let fields = [("Cookie", session), ("Origin", "http://localhost")];
        server.request("", "POST", target, &fields, b"")
    };
    let [first, other] = [(); 2].map(|()| cookie(&log_in(&server, "anna", true)).unwrap());
    let [renewed, copy] = [(); 2].map(|()| cookie(&post(&server, &first, "/apiaccess/renew")).unwrap());
    for _ in 0..2 {
        assert_eq!(post(&server, &renewed, "/apiaccess/logout").status, 204);
        for session in [&first, &renewed, &copy] {
            post(&server, session, "/api/list/entries").is_problem(401);
            post(&server, session, "/apiaccess/renew").is_problem(401);
        }
        assert_eq!(post(&server, &other, "/api/list/entries").status, 200);
        server.kill_and_restart();
    }
    let shares = server.request(&server.token, "GET", "/shares", &[], b"");
    assert_eq!(shares.json()["items"], json!([]));
}

#[test]
fn a_logout_ends_running_requests() {
    let server = Server::start();
    let token = server.login(server.keys());
    let mut stream = TcpStream::connect(("127.0.0.1", server.port)).unwrap();
    let fields = [("Accept", "text/event-stream"), ("Connection", "close")];
    stream
        .write_all(&request(&token, "GET", "/events?cursor=now", &fields, b""))
        .unwrap();
    let mut start = [0; 12];
    stream.read_exact(&mut start).unwrap();
    assert_eq!(&start, b"HTTP/1.1 200");
    assert_eq!(
        server
            .request(&token, "POST", "/apiaccess/logout", &[], b"")
            .status,
        204
    );
    // An open stream has a heartbeat every 15 seconds.
    stream.set_read_timeout(Some(Duration::from_secs(14))).unwrap();
    stream.read_to_end(&mut Vec::new()).unwrap();
}

#[test]
#[ignore = "slow"]
fn the_logouts_of_one_user_leave_room_for_others() {
    let server = Server::start();
    let forge = Forge::of(&server);
    let log_out = |token: &str| server.request(token, "POST", "/apiaccess/logout", &[], b"");
    for number in 0..=100 {
        let status = log_out(&forge.with(json!({"jti": number.to_string()}))).status;
        assert_eq!(status, if number < 100 { 204 } else { 429 });
    }
    assert_eq!(log_out(&server.user("file.list", "/")).status, 204);
}

#[test]
#[ignore = "slow"]
fn foreign_pages_neither_begin_nor_end_a_session() {
    let server = Server::start();
    server.add_account("anna", "secret", "/", "RW");
    let session = cookie(&log_in(&server, "anna", true)).unwrap();
    let login = |session| json!({"username": "anna", "password": "secret", "session": session}).to_string();
    for origin in ["https://app.example.com", "null"] {
        let fields = [("Origin", origin), ("Cookie", session.as_str())];
        let post =
            |token, target, body: &str| server.request(token, "POST", target, &fields, body.as_bytes());
        for refused in [
            post("", "/apiaccess/login", &login(true)),
            post("", "/apiaccess/logout", ""),
        ] {
            refused.is_problem(403);
            assert_eq!(cookie(&refused), None);
        }
        let own = token(&post("", "/apiaccess/login", &login(false)));
        let ended = post(&own, "/apiaccess/logout", "");
        assert_eq!((ended.status, cookie(&ended)), (204, None));
        post(&own, "/apiaccess/renew", "").is_problem(401);
    }
    let read = server.request("", "GET", "/events?cursor=now", &[("Cookie", &session)], b"");
    assert_eq!(read.status, 200);
}
