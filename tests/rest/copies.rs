//! Tests of `POST /api/copy`.

use std::sync::atomic::{AtomicBool, Ordering};

use filegrid_harness::teardown::SetOnDrop;
use filegrid_harness::{Server, random_bytes};
use serde_json::{Value, json};

use crate::rest::trees::fill;

fn copies(pairs: &[(&str, &str)]) -> Value {
    let pairs: Vec<_> = pairs
        .iter()
        .map(|(from, to)| json!({"from": from, "to": to}))
        .collect();
    json!({"Copylist": pairs})
}

#[test]
#[ignore = "slow"]
fn copies_keep_their_content_when_the_originals_go() {
    let mut server = Server::start();
    let large = random_bytes(300_000, 1);
    server.put("/d/small", b"abc");
    server.put("/d/sub/large", &large);
    server.call("/api/copy", copies(&[("/d", "/e"), ("/d/small", "other")]));
    assert_eq!(
        server.tree(),
        [
            "/",
            "/d",
            "/d/other",
            "/d/small",
            "/d/sub",
            "/d/sub/large",
            "/e",
            "/e/small",
            "/e/sub",
            "/e/sub/large",
        ]
    );
    server.put("/d/small", b"replaced");
    server.call("/api/delete", json!({"Filelist": ["/d"]}));
    for _ in 0..2 {
        assert_eq!(server.get("/e/small").text(), "abc");
        assert!(server.get("/e/sub/large").body == large);
        server.kill_and_restart();
    }
}

#[test]
#[ignore = "slow"]
fn nothing_is_copied_if_one_copy_is_impossible() {
    let server = Server::start();
    server.put("/d/f", b"1");
    server.put("/g", b"2");
    let before = server.tree();
    for (pairs, status) in [
        (vec![("/d", "/e"), ("/none", "/x")], 404),
        (vec![("/d", "/e"), ("/e/f", "/x")], 404),
        (vec![("/d", "/none/e")], 404),
        (vec![("/d", "/e"), ("/g", "/d/f")], 409),
        (vec![("/g", "/e"), ("/g", "/e")], 409),
        (vec![("/d", "/d/e")], 409),
        (vec![("/", "/d/e")], 409),
        (vec![("/d", "/")], 409),
        (vec![("/g", "/g/e")], 409),
    ] {
        let refused = server.json(&server.token, "/api/copy", &copies(&pairs));
        refused.is_problem(status);
    }
    assert_eq!(server.tree(), before);
    for (scopes, status) in [
        ("file.create", 403),
        ("file.read", 403),
        ("file.create file.read", 200),
    ] {
        let token = server.user(scopes, "/d");
        let reply = server.json(&token, "/api/copy", &copies(&[("/f", "/copy")]));
        assert_eq!(reply.status, status, "{scopes}: {}", reply.text());
    }
    assert_eq!(server.get("/d/copy").text(), "1");
}

#[test]
#[ignore = "slow"]
fn a_large_directory_appears_complete() {
    let server = Server::start();
    fill(&server, "/d", 2);
    let is_copied = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let _end = SetOnDrop(&is_copied);
            server.call("/api/copy", copies(&[("/d", "/e")]));
        });
        loop {
            let is_last = is_copied.load(Ordering::SeqCst);
            let body = json!({"path": "/e", "limit": 1});
            let reply = server.json(&server.token, "/api/list/entries", &body);
            if reply.status == 200 {
                assert_eq!(reply.json()["total"], 10_000);
            } else {
                reply.is_problem(404);
                assert!(!is_last);
            }
            if is_last {
                break;
            }
        }
    });
    let tree = server.call("/api/list/tree", json!({"Params": "/e"}));
    assert_eq!(tree.as_array().unwrap().len(), 10_001);
}

#[test]
fn one_request_copies_at_most_a_million_entries() {
    let server = Server::start();
    fill(&server, "/d", 1);
    let targets: Vec<_> = (0..200).map(|number| format!("/{number}")).collect();
    let pairs: Vec<_> = targets.iter().map(|to| ("/d", to.as_str())).collect();
    let refused = server.json(&server.token, "/api/copy", &copies(&pairs));
    refused.is_problem(413);
    assert!(refused.text().contains("1000000 files"), "{}", refused.text());
    assert_eq!(server.tree().len(), 5002);
}
