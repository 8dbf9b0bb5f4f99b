//! Tests of the status codes that a node returns, with their fields.
//!
//! 401, 403 and 405 are in `routes.rs`, those for framing in `framing.rs`, those for ranges and conditions in
//! `files.rs`.

use std::io::{Read, Write};
use std::net::TcpStream;

use filegrid_harness::{
    Connection, Patience, Response, Server, blobs, connect, form, poll, random_bytes, request, until,
};
use serde_json::json;

const MULTIPART: (&str, &str) = ("Content-Type", "multipart/form-data; boundary=b0");

/// Sends an incomplete head with a token.
fn send_head(server: &Server, head: &str) -> Connection {
    let mut connection = server.connect();
    let token = &server.token;
    connection.send(format!("{head}\r\nHost: a\r\nAuthorization: Bearer {token}\r\n").as_bytes());
    connection
}

/// Returns the seconds of the `Retry-After` field.
fn retry_after_s(reply: &Response) -> u64 {
    reply.field("retry-after").unwrap().parse().unwrap()
}

#[test]
fn a_body_needs_a_length_a_bound_and_a_kind() {
    let server = Server::start();
    let mut connection = send_head(&server, "POST /api/upload HTTP/1.1");
    connection.send(format!("{}: {}\r\n\r\n", MULTIPART.0, MULTIPART.1).as_bytes());
    connection.reply("POST").is_problem(411);
    // The server rejects a body above the limit before it arrives, and sends no `100 Continue`.
    for (fields, body) in [
        ("Content-Length: 4194305\r\nExpect: 100-continue\r\n", ""),
        ("Content-Length: 4194305\r\n", ""),
    ] {
        let mut connection = send_head(&server, "POST /api/delete HTTP/1.1");
        connection.send(format!("{fields}\r\n{body}").as_bytes());
        connection.reply("POST").is_problem(413);
    }
    // It rejects a chunked body once it exceeds the limit.
    let mut connection = send_head(&server, "POST /api/delete HTTP/1.1");
    connection.send(b"Transfer-Encoding: chunked\r\n\r\n");
    for _ in 0..65 {
        connection.send(b"10000\r\n");
        connection.send(&[b' '; 0x10000]);
        connection.send(b"\r\n");
    }
    connection.reply("POST").is_problem(413);
    for (target, kind) in [
        ("/api/delete", "text/plain"),
        ("/api/delete", "multipart/form-data; boundary=b0"),
        ("/apiaccess/auth", "text/xml"),
        ("/api/upload", "application/json"),
        ("/api/upload", "multipart/mixed; boundary=b0"),
    ] {
        let reply = server.request(&server.token, "POST", target, &[("Content-Type", kind)], b"{}");
        reply.is_problem(415);
    }
    server
        .request(&server.token, "POST", "/api/upload", &[], b"--b0--")
        .is_problem(415);
    for kind in [
        "multipart/form-data",
        "multipart/form-data; boundary=",
        "multipart/form-data; boundary=\"a\u{e9}\"",
    ] {
        let reply = server.request(
            &server.token,
            "POST",
            "/api/upload",
            &[("Content-Type", kind)],
            b"--b0--",
        );
        reply.is_problem(400);
    }
}

#[test]
#[ignore = "slow"]
fn bounds_of_an_upload_are_413_and_leave_nothing() {
    let server = Server::start();
    let part = b"--b0\r\nContent-Disposition: form-data; name=\"f\"; filename=\"n\"\r\n\r\n\r\n";
    let many = [part.repeat(10_001), b"--b0--\r\n".to_vec()].concat();
    let long_head = form(&[("f", &"n".repeat(17_000), b"1")], None);
    let long_meta = form(&[("f", "n", b"1")], Some(json!("x".repeat(4 << 20))));
    for body in [many, long_head, long_meta] {
        server
            .request(&server.token, "POST", "/api/upload", &[MULTIPART], &body)
            .is_problem(413);
    }
    assert_eq!(server.tree(), ["/"]);
    let as_many_as_may_be = [part.repeat(10_000), b"--b0--\r\n".to_vec()].concat();
    let reply = server.request(
        &server.token,
        "POST",
        "/api/upload",
        &[MULTIPART],
        &as_many_as_may_be,
    );
    assert_eq!(reply.status, 200, "{}", reply.text());
    assert_eq!(server.tree(), ["/", "/n"]);
}

#[test]
#[ignore = "slow"]
fn slow_clients_are_told_408() {
    let server = Server::start_with(&[("head_timeout_s", "1"), ("stall_timeout_s", "1")]);
    let mut head = send_head(&server, "POST /api/upload HTTP/1.1");
    let mut small = send_head(&server, "POST /api/mkdir HTTP/1.1");
    small.send(b"Content-Length: 20\r\n\r\n{\"Params\":");
    let mut upload = send_head(&server, "POST /api/upload HTTP/1.1");
    let body = form(&[("f", "slow", &random_bytes(300_000, 1))], None);
    upload.send(
        format!(
            "{}: {}\r\nContent-Length: {}\r\n\r\n",
            MULTIPART.0,
            MULTIPART.1,
            body.len()
        )
        .as_bytes(),
    );
    upload.send(&body[..200_000]);
    for connection in [&mut head, &mut small, &mut upload] {
        connection.reply("POST").is_problem(408);
        assert!(connection.is_closed());
    }
    assert_eq!(server.tree(), ["/"]);
}

#[test]
#[ignore = "slow"]
fn guessing_is_answered_with_429() {
    let server = Server::start();
    let [association, access, secret] = server.keys() else {
        panic!()
    };
    let login = |access: &str, secret: &str| {
        let body = json!({"AssociationKey": association, "AccessKey": access, "SecretKey": secret});
        server.json("", "/apiaccess/auth", &body)
    };
    let mut failures = 0;
    let refused = until(429, || {
        failures += 1;
        login(access, "sk_guess")
    });
    refused.is_problem(429);
    assert!((1..=300).contains(&retry_after_s(&refused)));
    assert!((6..=8).contains(&failures), "{failures}");
    // Another key is not blocked, and the right secret is accepted.
    login("AK_other", secret).is_problem(401);
    assert_eq!(login(access, secret).status, 200);
}

#[test]
#[ignore = "slow"]
fn passwords_beyond_those_that_may_wait_are_answered_with_503() {
    let server = Server::start();
    let mut connections: Vec<_> = (0..100).map(|_| server.connect()).collect();
    for (number, connection) in connections.iter_mut().enumerate() {
        let account = json!({
            "Username": number.to_string(), "Password": "secret", "Chroot": "/", "AccessRights": "RO",
        });
        let fields = [("Content-Type", "application/json")];
        let body = account.to_string();
        connection.send(&request(
            &server.token,
            "POST",
            "/ftpaccounts/create",
            &fields,
            body.as_bytes(),
        ));
    }
    let mut statuses = Vec::new();
    for connection in &mut connections {
        let reply = connection.reply("POST");
        if reply.status == 503 {
            reply.is_problem(503);
            assert!(retry_after_s(&reply) >= 1);
        }
        statuses.push(reply.status);
    }
    assert!(statuses.contains(&200) && statuses.contains(&503), "{statuses:?}");
    assert!(
        statuses.iter().all(|status| matches!(status, 200 | 503)),
        "{statuses:?}"
    );
}

#[test]
fn connections_beyond_the_limit_are_answered_with_503() {
    let server = Server::start_with(&[("connections_per_address_max", "2")]);
    let listed = request(&server.token, "POST", "/api/list/files", &[], b"{}");
    // The server notices closed connections with a delay. A connection may be rejected while it sends, so
    // that it cannot read the response.
    let admitted = || {
        Patience::USUAL.poll(|| {
            let (mut stream, mut answer) = (connect(server.port), [0; 12]);
            let answered = stream
                .write_all(&listed)
                .and_then(|()| stream.read_exact(&mut answer));
            match answered {
                Ok(()) if answer == *b"HTTP/1.1 200" => Ok(stream),
                other => Err(format!("{other:?}: {}", answer.escape_ascii())),
            }
        })
    };
    let held = [admitted(), admitted()];
    let mut beyond = server.connect();
    let refused = beyond.reply("GET");
    refused.is_problem(503);
    assert!(retry_after_s(&refused) >= 1);
    assert!(beyond.is_closed());
    drop(held);
    admitted();
}

#[test]
#[ignore = "slow"]
fn a_request_that_begins_while_the_node_stops_is_answered_with_503() {
    let mut server = Server::start();
    let mut connection = server.connect();
    let mut two = request(
        &server.token,
        "POST",
        "/api/mkdir",
        &[],
        br#"{"Params":"/before"}"#,
    );
    let late = request(&server.token, "POST", "/api/mkdir", &[], br#"{"Params":"/late"}"#);
    two.extend_from_slice(&late[..40]);
    connection.send(&two);
    // The response shows that the server has the beginning of the second request too.
    assert_eq!(connection.reply("POST").status, 200);
    server.terminate();
    poll(|| TcpStream::connect(("127.0.0.1", server.port)).is_err());
    connection.send(&late[40..]);
    let refused = connection.reply("POST");
    refused.is_problem(503);
    assert!(retry_after_s(&refused) >= 1);
    assert_eq!(refused.field("connection"), Some("close"));
    assert!(connection.is_closed());
    drop(connection);
    assert!(server.wait_for_end().success());
    server.start_again();
    assert_eq!(server.tree(), ["/", "/before"]);
}

#[test]
#[ignore = "slow"]
fn a_full_disk_is_507_and_can_be_cured() {
    let mut server = Server::start();
    server.put("/d/small", b"1");
    server.put("/d/large", &random_bytes(600_000, 1));
    // Simulates a full disk with a very high low-water mark.
    server.set("low_water_mib", "1000000000");
    server.expect_log("refusing uploads");
    server.stop_and_restart();
    // The server must check the free space before its first request.
    server.upload(&[("f", "early", b"1")], None).is_problem(507);
    server
        .upload(&[("f", "new", &random_bytes(600_000, 2))], None)
        .is_problem(507);
    server
        .json(&server.token, "/api/mkdir", &json!({"Params": "/new"}))
        .is_problem(507);
    // Reads and changes that free space continue.
    assert_eq!(server.get("/d/small").text(), "1");
    server.call(
        "/api/move",
        json!({"Movelist": [{"from": "/d/small", "to": "moved"}]}),
    );
    server.call("/api/delete", json!({"Filelist": ["/d/large"]}));
    assert_eq!(server.tree(), ["/", "/d", "/d/moved"]);
}

#[test]
fn damage_is_500_and_says_nothing_of_the_inside() {
    let mut server = Server::start();
    server.put("/large", &random_bytes(600_000, 1));
    let data = server.data().to_owned();
    let blobs = blobs(&data);
    let [blob] = blobs.as_slice() else {
        panic!("{blobs:?}")
    };
    server.expect_log("request failed");
    // The checksum job may find it first.
    server.allow_log("cannot hash a file");
    std::fs::remove_file(blob).unwrap();
    let refused = server.get("/large");
    refused.is_problem(500);
    let inside = [
        blob.file_name().unwrap().to_str().unwrap(),
        "blob",
        "No such file",
        data.to_str().unwrap(),
        ".rs",
    ];
    for text in inside {
        assert!(!refused.text().contains(text), "{}", refused.text());
    }
    server.wait_for_log("the file is missing");
    assert_eq!(server.tree(), ["/", "/large"], "other requests must work");
}
