//! Tests of multipart uploads: valid and malformed forms, interrupted uploads, and disk errors.

#![allow(unsafe_code, reason = "sets a limit between fork and exec")]

use std::io::Write;
use std::net::{Shutdown, TcpStream};
use std::os::unix::process::CommandExt;
use std::process::Command;

use filegrid_harness::{Server, blobs, poll_for, random_bytes, request};
use serde_json::json;

const MULTIPART: (&str, &str) = ("Content-Type", "multipart/form-data; boundary=b0");

fn part(disposition: &str, payload: &[u8]) -> Vec<u8> {
    [
        format!("--b0\r\nContent-Disposition: form-data; {disposition}\r\n\r\n").as_bytes(),
        payload,
        b"\r\n",
    ]
    .concat()
}

/// Uploads parts unchanged. Returns status and text of the response.
fn upload(server: &Server, parts: &[Vec<u8>]) -> (u16, String) {
    let body = [parts.concat(), b"--b0--\r\n".to_vec()].concat();
    let reply = server.request(&server.token, "POST", "/api/upload", &[MULTIPART], &body);
    (reply.status, reply.text())
}

/// Waits until `count` files of large blobs remain.
#[track_caller]
fn blobs_come_to(server: &Server, count: usize) {
    poll_for(|| blobs(server.data()), |blobs| blobs.len() == count);
}

#[test]
fn meta_may_stand_anywhere_and_maps_all_parts_of_a_field() {
    let server = Server::start();
    let file =
        |field: &str, name: &str| part(&format!("name=\"{field}\"; filename=\"{name}\""), name.as_bytes());
    for (at, place) in ["before", "between", "after"].into_iter().enumerate() {
        let meta =
            json!({"files": [{"field": "a", "path": format!("/{place}/a")}, {"field": "b", "path": place}]});
        let mut parts = vec![file("a", "1"), file("b", "2"), file("a", "3")];
        parts.insert([0, 1, 3][at], part("name=\"meta\"", meta.to_string().as_bytes()));
        assert_eq!(upload(&server, &parts), (200, r#"{"rslt":"OK"}"#.to_owned()));
        for (path, text) in [("a/1", "1"), ("a/3", "3"), ("2", "2")] {
            assert_eq!(server.get(&format!("/{place}/{path}")).text(), text);
        }
    }
    // Of two files for the same path the last one wins, even if their fields differ.
    let meta = json!({"files": [{"field": "a", "path": "/t"}, {"field": "b", "path": "/t/"}]});
    let same = |field: &str, text: &[u8]| part(&format!("name={field}; filename=n"), text);
    let large = random_bytes(600_000, 1);
    let parts = [
        same("b", &large),
        same("a", b"second"),
        part("name=meta", meta.to_string().as_bytes()),
    ];
    assert_eq!(upload(&server, &parts).0, 200);
    assert_eq!(server.get("/t/n").text(), "second");
    blobs_come_to(&server, 0);
}

#[test]
#[ignore = "slow"]
fn meta_sets_names_and_times() {
    let server = Server::start();
    let file = part("name=a; filename=other", b"old");
    // No other part of the form could have this name.
    let name = "C:/\u{1}%22\\ \"é\";.txt";
    let meta = |name: &str| {
        let meta = json!({"files": [{"field": "a", "path": "/in", "Name": name, "modifiedAt": -1_500}]});
        part("name=meta", meta.to_string().as_bytes())
    };
    let (status, text) = upload(&server, &[file.clone(), meta(name)]);
    assert_eq!((status, text.contains("one file")), (400, true), "{text}");
    let name = &name[3..];
    assert_eq!(upload(&server, &[file.clone(), meta(name)]).0, 200);
    let listed = server.call("/api/list/entries", json!({"path": "/in"}));
    let entry = &listed["items"][0];
    assert_eq!(
        (&entry["name"], &entry["modifiedAt"]),
        (&json!(name), &json!(-1_500))
    );
    for wrong in ["", ".", "..", "a/", "a/b"] {
        assert_eq!(upload(&server, &[file.clone(), meta(wrong)]).0, 400, "{wrong}");
    }
}

#[test]
#[ignore = "slow"]
fn a_form_that_does_not_fit_its_meta_stores_nothing() {
    let server = Server::start();
    server.put("/file", b"1");
    server.put("/directory/f", b"1");
    let large = part("name=a; filename=large", &random_bytes(600_000, 1));
    let meta = |text: &str| part("name=meta", text.as_bytes());
    let to_root = r#"{"files":[{"field":"a","path":"/"}]}"#;
    for (parts, status, named) in [
        (
            vec![meta(
                r#"{"files":[{"field":"a","path":"/"},{"field":"c","path":"/"}]}"#,
            )],
            400,
            "c",
        ),
        (vec![meta(r#"{"files":[{"field":"c","path":"/"}]}"#)], 400, "c"),
        (vec![meta(r#"{"files":[]}"#)], 400, "a"),
        (
            vec![meta(
                r#"{"files":[{"field":"a","path":"/"},{"field":"a","path":"/x"}]}"#,
            )],
            400,
            "a",
        ),
        (vec![meta(r#"{"files":[{"field":"a"}]}"#)], 400, "path"),
        (vec![meta("[]")], 400, "meta"),
        (vec![meta("")], 400, "meta"),
        (vec![meta("\u{0}")], 400, "meta"),
        (vec![meta(to_root), meta(to_root)], 400, "twice"),
        (vec![part("name=\"meta[]\"", b"hello")], 400, "meta"),
        (vec![part("name=b; filename=\"\"", b"not empty")], 400, "b"),
        (vec![part("name=b; filename=..", b"1")], 400, "b"),
        (vec![part("name=b; filename=\"/\"", b"1")], 400, "b"),
        (vec![part("name=b; filename=\"a\0b\"", b"1")], 400, ""),
        (
            vec![part(&format!("name=b; filename={}", "n".repeat(256)), b"1")],
            400,
            "255",
        ),
        (
            vec![part(&format!("name={}; filename=n", "f".repeat(256)), b"1")],
            400,
            "255",
        ),
        (vec![part("filename=n", b"1")], 400, "name"),
        (
            vec![b"--b0\r\nContent-Type: text/plain\r\n\r\nx\r\n".to_vec()],
            400,
            "name",
        ),
        (vec![b"--b0\r\n\r\nx\r\n".to_vec()], 400, "name"),
        (vec![b"--b0 x\r\n\r\n".to_vec()], 400, "malformed"),
        (
            vec![meta(r#"{"files":[{"field":"a","path":"/file"}]}"#)],
            409,
            "file",
        ),
        (
            vec![meta(r#"{"files":[{"field":"a","path":"/file/x"}]}"#)],
            409,
            "file",
        ),
        (vec![part("name=b; filename=directory", b"1")], 409, "directory"),
        (vec![b"x".repeat(70_000)], 400, "boundary"),
    ] {
        let parts = [
            if status == 409 || parts[0][0] != b'x' {
                vec![large.clone()]
            } else {
                Vec::new()
            },
            parts,
        ]
        .concat();
        let (got, text) = upload(&server, &parts);
        assert_eq!(got, status, "{text}");
        assert!(text.contains(named), "{named}: {text}");
        assert_eq!(
            server.tree(),
            ["/", "/directory", "/directory/f", "/file"],
            "{named}"
        );
    }
    blobs_come_to(&server, 0);
    // An empty file input is ignored, and a form without files changes nothing.
    assert_eq!(upload(&server, &[part("name=f; filename=\"\"", b"")]).0, 200);
    assert_eq!(upload(&server, &[]).0, 200);
    assert_eq!(server.tree().len(), 4);
}

#[test]
#[ignore = "slow"]
fn an_upload_that_breaks_off_at_any_byte_leaves_nothing() {
    let server = Server::start();
    let meta = part(
        "name=meta",
        br#"{"files":[{"field":"a","path":"/x"},{"field":"b","path":"/x"}]}"#,
    );
    let body = [
        part("name=a; filename=small", b"small"),
        part("name=b; filename=large", &random_bytes(600_000, 1)),
        meta,
        b"--b0--\r\n".to_vec(),
    ]
    .concat();
    let whole = request(&server.token, "POST", "/api/upload", &[MULTIPART], &body);
    let head = whole.len() - body.len();
    let chunked = {
        let kind = format!(
            "Transfer-Encoding: chunked\r\n{}: {}\r\n",
            MULTIPART.0, MULTIPART.1
        );
        let auth = format!("Authorization: Bearer {}\r\n", server.token);
        let mut bytes = format!("POST /api/upload HTTP/1.1\r\nHost: a\r\n{auth}{kind}\r\n").into_bytes();
        for chunk in body.chunks(40_000) {
            bytes.extend(format!("{:x}\r\n", chunk.len()).bytes());
            bytes.extend(chunk);
            bytes.extend(b"\r\n");
        }
        bytes.extend(b"0\r\n\r\n");
        bytes
    };
    // Cut at every byte of the structure, and at some bytes of the payload.
    let ends = (head..head + 160)
        .step_by(3)
        .chain((head + 160..whole.len() - 200).step_by(17_001))
        .chain(whole.len() - 200..whole.len());
    let cut = ends.map(|end| &whole[..end]).chain(
        (head + 100..chunked.len())
            .step_by(11_003)
            .map(|end| &chunked[..end]),
    );
    let last = [&chunked[..chunked.len() - 1], &chunked[..chunked.len() - 5]];
    for (number, bytes) in cut.chain(last).enumerate() {
        let mut stream = TcpStream::connect(("127.0.0.1", server.port)).unwrap();
        stream.write_all(bytes).unwrap();
        if number % 2 == 0 {
            // The client closes only its sending side.
            stream.shutdown(Shutdown::Write).unwrap();
        }
    }
    assert_eq!(server.tree(), ["/"]);
    blobs_come_to(&server, 0);
    // The complete requests must succeed.
    for bytes in [&whole, &chunked] {
        let mut connection = server.connect();
        connection.send(bytes);
        assert_eq!(connection.reply("POST").status, 200);
    }
    assert_eq!(server.tree(), ["/", "/x", "/x/large", "/x/small"]);
    blobs_come_to(&server, 1);
}

#[test]
#[ignore = "slow"]
fn thousands_of_parts_of_all_sizes_come_through() {
    let server = Server::start();
    // More data than the ready segments of the log can hold.
    let sizes = [0, 1, 100, 4096, 20_000, 65_536, 131_072, 131_073, 140_000];
    let size = |number: usize| sizes[number % sizes.len()];
    let names: Vec<_> = (0..700).map(|number| format!("{number:04}")).collect();
    let files: Vec<_> = (0..700)
        .map(|number| random_bytes(size(number), number as u64))
        .collect();
    let parts: Vec<_> = names
        .iter()
        .zip(&files)
        .map(|(name, bytes)| ("f", name.as_str(), bytes.as_slice()))
        .collect();
    let reply = server.upload(&parts, None);
    assert_eq!(reply.status, 200, "{}", reply.text());
    assert_eq!(server.tree().len(), 701);
    let mut connection = server.connect();
    for (name, bytes) in names.iter().zip(&files) {
        connection.send(&request(
            &server.token,
            "GET",
            &format!("/api/download/single?path=/{name}"),
            &[],
            b"",
        ));
        assert!(connection.reply("GET").body == *bytes, "{name}");
    }
}

#[test]
fn an_upload_that_the_disk_has_no_room_for_is_refused_before_it_comes() {
    let mut server = Server::start();
    server.expect_log("refusing uploads");
    let head = |fields: &str| {
        format!(
            "POST /api/upload HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {}\r\n{}: {}\r\n{fields}\r\n",
            server.token, MULTIPART.0, MULTIPART.1
        )
    };
    let begun = [part("name=f; filename=n", &random_bytes(600_000, 1))].concat();
    for fields in [
        "Content-Length: 1125899906842624\r\nExpect: 100-continue\r\n",
        "Content-Length: 18446744073709551615\r\n",
    ] {
        let mut connection = server.connect();
        connection.send(&[head(fields).as_bytes(), &begun].concat());
        connection.reply("POST").is_problem(507);
        assert!(connection.is_closed());
    }
    assert_eq!(server.tree(), ["/"]);
    blobs_come_to(&server, 0);
}

#[test]
#[ignore = "slow"]
fn names_are_stored_as_clients_send_them() {
    let server = Server::start();
    for (sent, path) in [
        ("filename=\"C:\\dir\\plain.txt\"", "/plain.txt"),
        ("filename=\"q%22uote\"", "/q%22uote"),
        ("filename=\"100%.txt\"", "/100%25.txt"),
        ("filename=\"a+b&c=d?e#f\"", "/a%2Bb%26c%3Dd%3Fe%23f"),
        ("filename=\"line%0D%0Abreak\"", "/line%0D%0Abreak"),
        ("filename=\"\u{fc}\"", "/%C3%BC"),
        ("filename=\"x\"; filename*=UTF-8''%e2%82%ac", "/%E2%82%AC"),
        ("filename=\" \"", "/%20"),
        ("filename=\"...\"", "/..."),
    ] {
        let (status, text) = upload(&server, &[part(&format!("name=f; {sent}"), sent.as_bytes())]);
        assert_eq!(status, 200, "{sent}: {text}");
        assert_eq!(server.get(path).text(), sent, "{path}");
    }
    // Names that are not valid UTF-8 are rejected.
    for bad in [
        &b"name=f; filename=\"\xff\""[..],
        b"name=f; filename*=UTF-8''%ff",
        b"name=f; filename*=UTF-8''%c0%af",
    ] {
        let head = [b"--b0\r\nContent-Disposition: form-data; ", bad, b"\r\n\r\nx\r\n"].concat();
        assert_eq!(upload(&server, &[head]).0, 400);
    }
    for bad in ["%FF", "%C0%AF", "%ED%A0%80", "a%00"] {
        server.get(&format!("/{bad}")).is_problem(400);
        let form = [("Content-Type", "application/x-www-form-urlencoded")];
        let body = format!("Params=/{bad}");
        let reply = server.request(&server.token, "POST", "/api/mkdir", &form, body.as_bytes());
        reply.is_problem(400);
    }
}

#[test]
#[ignore = "slow"]
fn every_change_names_its_event() {
    let server = Server::start();
    let mut events = Vec::new();
    let mut event = |reply: filegrid_harness::Response| {
        assert_eq!(reply.status, 200, "{}", reply.text());
        events.push(reply.field("filegrid-event").unwrap().to_owned());
    };
    event(server.upload(&[("f", "n", b"1")], None));
    for (target, body) in [
        ("/api/mkdir", json!({"Params": "/a/b"})),
        ("/api/mkdir", json!({"Params": "/a/b"})),
        ("/api/move", json!({"Movelist": [{"from": "/n", "to": "/a/n"}]})),
        ("/api/delete", json!({"Filelist": ["/a"]})),
        ("/api/delete", json!({"Filelist": ["/a"]})),
    ] {
        event(server.json(&server.token, target, &body));
    }
    for event in &events {
        let reply = server.json(&server.token, "/api/list/tree", &json!({"After": event}));
        assert_eq!((reply.status, reply.field("filegrid-event")), (200, None));
    }
    events.sort();
    events.dedup();
    assert_eq!(events.len(), 6);
}

#[test]
#[ignore = "slow"]
fn a_disk_that_fails_fails_that_upload_alone() {
    // SAFETY: `limit_files` makes only system calls, which are allowed between fork and exec.
    let limited = |command: &mut Command| unsafe {
        command.pre_exec(limit_files);
    };
    let mut server = Server::start_by(&[], limited);
    server.expect_log("request failed");
    server.put("/kept", &random_bytes(600_000, 1));
    let large = random_bytes(84 << 20, 2);
    let reply = server.upload(
        &[("f", "first", &random_bytes(600_000, 3)), ("f", "second", &large)],
        None,
    );
    reply.is_problem(500);
    assert!(!reply.text().contains("blob"), "{}", reply.text());
    assert_eq!(server.tree(), ["/", "/kept"]);
    blobs_come_to(&server, 1);
    server.put("/next", &large[..40 << 20]);
    assert_eq!(server.tree(), ["/", "/kept", "/next"]);
    assert_eq!(blobs(server.data()).len(), 2);
}

/// Simulates a failing disk by a maximum file size of 80 MiB. The journal of the row store has 64 MiB.
fn limit_files() -> std::io::Result<()> {
    let limit = libc::rlimit {
        rlim_cur: 80 << 20,
        rlim_max: 80 << 20,
    };
    // SAFETY: the limit outlives the call, and ignoring the signal needs no handler.
    let done = unsafe {
        libc::signal(libc::SIGXFSZ, libc::SIG_IGN) != libc::SIG_ERR
            && libc::setrlimit(libc::RLIMIT_FSIZE, &raw const limit) == 0
    };
    if done {
        Ok(())
    } else {
        Err(std::io::Error::last_os_error())
    }
}

#[test]
#[ignore = "slow"]
fn connections_that_keep_a_shard_busy_lose_no_request_when_they_move() {
    let mut server = Server::start();
    let (connections, requests) = (8, 150);
    std::thread::scope(|scope| {
        for client in 0..connections {
            let (mut connection, token) = (server.connect(), &server.token);
            scope.spawn(move || {
                // A connection that moves takes the requests along that it has received.
                for first in (0..requests).step_by(3) {
                    let put = |number| {
                        let target = format!("/dav/{client}-{number}");
                        request(token, "PUT", &target, &[], target.as_bytes())
                    };
                    connection.send(&[put(first), put(first + 1), put(first + 2)].concat());
                    (0..3).for_each(|_| assert_eq!(connection.reply("PUT").status, 201));
                }
            });
        }
    });
    server.kill_and_restart();
    let listed = server.call("/api/list/files", json!({"Params": "/"})).to_string();
    for (client, number) in (0..connections).flat_map(|client| (0..requests).map(move |n| (client, n))) {
        assert!(
            listed.contains(&format!("{client}-{number}\"")),
            "{client}-{number}"
        );
    }
    assert_eq!(server.get("/7-149").text(), "/dav/7-149");
}
