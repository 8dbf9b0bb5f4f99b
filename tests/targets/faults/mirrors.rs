//! Mirrors whose requests the store refuses.

use std::sync::mpsc;

use filegrid_harness::poll;
use filegrid_test_s3::refuse;
use serde_json::json;

use super::FaultyStore;
use crate::targets::mirrors::{create_mirror, get, wait_until_current};
use crate::targets::recovery::{lose_disk, with_node_of_cluster};

#[test]
#[ignore = "slow"]
fn a_moved_file_is_uploaded_if_its_object_cannot_be_copied() {
    for (status, code) in [("200 OK", "Strange"), ("403 Forbidden", "InvalidObjectState")] {
        let (server, (deletes, deleted)) = (FaultyStore::s3(), mpsc::channel());
        let (node, mirror) = server.mirror(&[("/a", b"content")]);
        server.fail(move |store, request, _| {
            if request.method == "DELETE" && request.key == "a" {
                deletes.send(store.content("b")).unwrap();
            }
            request
                .field("x-amz-copy-source")
                .map(|_| Ok(refuse(status, code)))
        });
        node.call("/api/move", json!({"Movelist": [{"from": "/a", "to": "/b"}]}));
        poll(|| server.store.content("a").is_none());
        // The new object was there when the old one was deleted.
        assert_eq!(deleted.recv().unwrap().unwrap(), b"content", "{code}");
        wait_until_current(&node, &mirror);
    }
}

#[test]
fn a_mirror_copies_files_while_its_deletes_are_refused() {
    let server = FaultyStore::s3();
    let (node, mirror) = server.mirror(&[("/old", b"x")]);
    let refusal = refuse("403 Forbidden", "AccessDenied");
    server.reply(usize::MAX, |request| request.method == "DELETE", refusal);
    node.call("/api/delete", json!({"Filelist": ["/old"]}));
    poll(|| {
        let missing = get(&node, &format!("{mirror}/missing"));
        let reason = missing["items"][0]["reason"].as_str();
        reason.is_some_and(|reason| reason.contains("no right"))
    });
    let status = &get(&node, &mirror)["status"];
    assert!(status["failingSince"].is_null(), "{status}");
    node.put("/new", b"x");
    poll(|| server.store.content("new").is_some());
}

#[test]
#[ignore = "slow"]
fn an_unreadable_foreign_object_stops_no_recovery() {
    let server = FaultyStore::s3();
    with_node_of_cluster(|mut node, _| {
        node.set("target_networks", "127.0.0.1");
        node.stop_and_restart();
        node.put("/file", b"content");
        let mirror = create_mirror(&node, &server.target, json!({"path": "/"}));
        wait_until_current(&node, &mirror);
        server.store.insert("foreign", b"x").unwrap();
        let refusal = refuse("403 Forbidden", "AccessDenied");
        server.reply(usize::MAX, |request| request.key == "foreign", refusal);
        lose_disk(&mut node);
        node.expect_log("the recovery leaves out objects");
        node.start_again();
        wait_until_current(&node, &mirror);
        assert_eq!(node.get("/file").text(), "content");
    });
}
