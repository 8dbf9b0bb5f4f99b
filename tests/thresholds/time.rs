//! Tests of transfers and connections that outlast a token or a timeout.

#![allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]

use std::io::{Read as _, Write as _};
use std::thread::sleep;
use std::time::Duration;

use filegrid_harness::ftp::{self, Ftp};
use filegrid_harness::{Server, random_bytes, request, until};
use serde_json::json;

use super::{UNBUFFERED_BYTES, begin_download, begin_upload, expect_bytes};

const NDJSON: (&str, &str) = ("Accept", "application/x-ndjson");

#[test]
#[ignore = "slow"]
fn an_expired_token_ends_streams_and_further_requests_but_no_transfer() {
    let server = Server::start_with(&[("token_lifetime_s", "8")]);
    let bytes = random_bytes(UNBUFFERED_BYTES, 1);
    server.put("/a", &bytes);
    let token = server.login(server.keys());
    let mut download = begin_download(&server, &token, "a");
    let (mut upload, body) = begin_upload(&server, &token, "b", &bytes);
    let mut stream = server.connect();
    let fields = [NDJSON, ("Connection", "close")];
    stream.send(&request(&token, "GET", "/events?cursor=now", &fields, b""));
    assert_eq!(stream.head().unwrap().status, 200);
    let mut events = String::new();
    stream.read_to_string(&mut events).unwrap();
    assert!(events.ends_with("\r\n0\r\n\r\n"), "{events}");
    until(401, || {
        server.json(&token, "/api/list/files", &json!({"Params": "/"}))
    });
    // After a change of the registry, running requests check their rights again.
    server.user("file.read", "/");
    expect_bytes(&mut download, &bytes);
    upload.send(&body);
    assert_eq!(upload.reply("POST").status, 200);
    for mut connection in [download, upload] {
        connection.send(&request(&token, "GET", "/api/download/single?path=/a", &[], b""));
        connection.reply("GET").is_problem(401);
    }
}

#[test]
#[ignore = "slow"]
fn steady_transfers_outlast_all_timeouts() {
    let timeouts = [
        "idle_timeout_s",
        "head_timeout_s",
        "stall_timeout_s",
        "ftp_idle_timeout_s",
        "ftp_login_timeout_s",
    ];
    let server = ftp::server_with(&timeouts.map(|name| (name, "3")));
    let bytes = random_bytes(UNBUFFERED_BYTES, 2);
    server.put("/a", &bytes);
    let mut session = Ftp::login(&server);
    let mut data = session.begin("STOR b");
    let (mut upload, body) = begin_upload(&server, &server.token, "c", &bytes);
    let mut download = begin_download(&server, &server.token, "a");
    let pieces = bytes.chunks(bytes.len().div_ceil(32));
    for (piece, of_form) in pieces.zip(body.chunks(body.len().div_ceil(32))) {
        sleep(Duration::from_millis(250));
        data.write_all(piece).unwrap();
        upload.send(of_form);
        expect_bytes(&mut download, piece);
    }
    data.end();
    session.expect_reply(226);
    assert_eq!(upload.reply("POST").status, 200);
    // Both are idle from here on.
    assert!(upload.is_closed());
    session.expect_reply(421);
}

#[test]
#[ignore = "slow"]
fn a_silent_stream_sends_its_position_and_a_trickling_json_body_is_refused() {
    let server = Server::start_with(&[("idle_timeout_s", "3"), ("stall_timeout_s", "60")]);
    let mut stream = server.connect();
    stream.send(&request(
        &server.token,
        "GET",
        "/events?cursor=now",
        &[NDJSON],
        b"",
    ));
    assert_eq!(stream.head().unwrap().status, 200);
    let whole = request(&server.token, "POST", "/api/mkdir", &[], &[b' '; 200]);
    let mut trickle = server.connect();
    trickle.send(&whole[..whole.len() - 200]);
    for _ in 0..199 {
        if trickle.has_input() {
            break;
        }
        trickle.send(b" ");
        sleep(Duration::from_millis(200));
    }
    assert!(trickle.has_input());
    trickle.reply("POST").is_problem(408);
    // The first position is sent at once. Each is a chunk: its size, the line, and the end of the chunk.
    let lines = [(); 6].map(|()| stream.line());
    assert!(lines[1].contains("cursor") && lines[4] == lines[1], "{lines:?}");
}
