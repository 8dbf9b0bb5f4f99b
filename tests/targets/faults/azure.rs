//! Pending copies, lost replies and archived blobs of Azure.

use std::io::ErrorKind;
use std::sync::mpsc;

use filegrid_harness::{poll, random_bytes};
use filegrid_test_s3::{refuse, respond};
use object_store::ObjectStoreExt as _;
use object_store::path::Path;
use serde_json::json;

use super::container::{Blob, Container};
use super::{FaultyStore, LARGE_BYTES, block_on};
use crate::targets::mirrors::wait_until_current;
use crate::targets::stores::open;

/// Copies `a` to `b`. The copy is pending for two requests, and has the state `end` afterwards.
///
/// Returns true if the target reports a success, the content of `b`, and true if the copy was aborted.
fn copy_with_end(end: &'static str) -> (bool, Option<Vec<u8>>, bool) {
    let (server, (aborts, aborted)) = (FaultyStore::azure(), mpsc::channel());
    let mut states = ["pending"; 3].into_iter();
    server.fail(move |container: &Container, request, _| {
        let is_copy = request.field("x-ms-copy-source").is_some();
        if is_copy || request.method == "HEAD" {
            let state = states.next().unwrap_or(end);
            let blob = Blob {
                content: container
                    .content("a")
                    .filter(|_| state == "success")
                    .unwrap_or_default(),
                fields: vec![("x-ms-copy-status".to_owned(), state.to_owned())],
                ..Blob::default()
            };
            container.blobs().insert(request.key.clone(), blob);
        } else if request.parameter("copyid") == Some("7") {
            aborts.send(()).unwrap();
        }
        is_copy.then(|| {
            Ok(respond(
                "202 Accepted",
                "x-ms-copy-status: pending\r\nx-ms-copy-id: 7\r\n",
                "",
            ))
        })
    });
    let target = open(&[], &server.target, &json!({})).unwrap();
    let copied = block_on(async {
        target.store.put(&"a".into(), "content".into()).await.unwrap();
        target.store.copy(&"a".into(), &"b".into()).await
    });
    (
        copied.is_ok(),
        server.store.content("b"),
        aborted.try_recv().is_ok(),
    )
}

#[test]
fn a_pending_copy_counts_when_it_has_succeeded() {
    assert_eq!(copy_with_end("success"), (true, Some(b"content".to_vec()), false));
    assert_eq!(copy_with_end("failed"), (false, None, false));
}

#[test]
#[ignore = "slow"]
fn a_copy_without_progress_is_aborted() {
    assert_eq!(copy_with_end("pending"), (false, None, true));
}

#[test]
#[ignore = "slow"]
fn a_large_blob_is_sent_once_although_the_reply_to_its_block_list_is_lost() {
    for class in [None, Some("Archive")] {
        let (mut server, (blocks, sent)) = (FaultyStore::azure(), mpsc::channel());
        server.target["storageClass"] = class.into();
        let mut is_lost = false;
        server.fail(move |container, request, body| {
            match request.parameter("comp") {
                Some("block") if request.key == "large" => blocks.send(()).unwrap(),
                Some("blocklist") if !std::mem::replace(&mut is_lost, true) => {
                    container.respond(request, body);
                    return Some(Err(ErrorKind::ConnectionReset.into()));
                }
                _ => {}
            }
            None
        });
        let large = random_bytes(LARGE_BYTES, 1);
        let _running = server.mirror(&[("/large", &large)]);
        assert!(server.store.content("large") == Some(large), "{class:?}");
        assert_eq!(sent.try_iter().count(), 2, "{class:?}");
    }
}

#[test]
#[ignore = "slow"]
fn an_archived_blob_stays_until_the_container_has_its_replacement() {
    for size in [1000, LARGE_BYTES] {
        let (mut server, (deletes, deleted)) = (FaultyStore::azure(), mpsc::channel());
        server.target["storageClass"] = "Archive".into();
        let (old, new) = (random_bytes(size, 1), random_bytes(size, 2));
        let (node, mirror) = server.mirror(&[("/file", &old)]);
        let (expected, mut refusals) = (new.clone(), 0..2);
        server.fail(move |container, request, body| {
            if request.method == "DELETE" && request.key == "file" {
                let has_new = container.blobs().values().any(|blob| blob.content == expected);
                deletes.send(has_new).unwrap();
            }
            let is_staged = request.key.contains("staging") && !body.is_empty();
            (is_staged && refusals.next().is_some()).then(|| Ok(refuse("503 Busy", "ServerBusy")))
        });
        node.put("/file", &new);
        poll(|| server.store.content("file").as_ref() == Some(&new));
        wait_until_current(&node, &mirror);
        assert_eq!(deleted.try_iter().collect::<Vec<_>>(), [true]);
        poll(|| !server.store.blobs().keys().any(|key| key.contains("staging")));
        let blob = server.store.blobs()["file"].clone();
        assert_eq!(blob.tier, "Archive");
        assert!(
            blob.fields
                .iter()
                .any(|(name, _)| name.ends_with("filegrid_version"))
        );
    }
}

#[test]
fn a_restored_blob_returns_to_the_class_of_its_target() {
    let server = FaultyStore::azure();
    let open = |class: &str| open(&[], &server.target, &json!({"storageClass": class})).unwrap();
    let (name, tier) = (Path::from("cold"), || server.store.blobs()["cold"].tier.clone());
    block_on(async {
        let target = open("Archive");
        target.store.put(&name, "frozen".into()).await.unwrap();
        target.restore(&name).await.unwrap();
        assert_eq!(tier(), "Hot");
        target.return_to_class(&name).await.unwrap();
        assert_eq!(tier(), "Archive");
        // A lifecycle rule may have archived the blob of such a target.
        open("Cool").return_to_class(&name).await.unwrap();
        assert_eq!(tier(), "Archive");
    });
}
