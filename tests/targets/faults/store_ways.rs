//! Ways of single stores: changed names, directory blobs, missing conditions, and unpacked objects.

use filegrid_harness::{poll, poll_eq, until};
use filegrid_test_s3::refuse;
use object_store::ObjectStoreExt as _;
use object_store::path::Path;
use serde_json::json;

use super::container::Blob;
use super::{FaultyStore, LARGE_BYTES, archive, block_on};
use crate::targets::mirrors::{at_target, create_mirror, get, node, wait_until_current};
use crate::targets::partners::{open, read, write};

/// Names that Azure would store under another key, perhaps outside the prefix.
const CHANGED_NAMES: [&str; 4] = ["Acme Inc./a", "in\\a", "..\\a", "a."];

#[test]
fn no_request_for_a_name_that_azure_changes_is_sent() {
    let server = FaultyStore::azure();
    server.fail(|_, request, _| {
        let is_read = matches!(&*request.method, "GET" | "HEAD") && !request.key.contains("..");
        (!is_read).then(|| Ok(refuse("400 Bad Request", "WasSent")))
    });
    for name in CHANGED_NAMES {
        let key = Path::parse(name).unwrap();
        let mut errors = at_target(&server.target, async |store| {
            let results = [
                store.put(&key, "1".into()).await.map(drop),
                store.put_multipart(&key).await.map(drop),
                store.copy(&"a".into(), &key).await,
                store.delete(&key).await,
            ];
            Vec::from(results.map(|result| result.unwrap_err().to_string()))
        });
        let partner = open(&server.target, &json!({}));
        errors.push(
            block_on(write(&*partner, name, b"1", true))
                .unwrap_err()
                .to_string(),
        );
        if name.contains("..") {
            errors.push(block_on(read(&*partner, name)).unwrap_err().to_string());
        }
        assert!(
            errors.iter().all(|error| error.contains("cannot use the name")),
            "{errors:?}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_mirror_reports_such_names_and_an_archive_leaves_them_out_of_its_key() {
    let server = FaultyStore::azure();
    let (node, mirror) = server.mirror(&[("/in/a", b"1")]);
    node.put("/Acme Inc./a", b"2");
    node.put("/in/b", b"3");
    poll(|| {
        get(&node, &format!("{mirror}/missing"))
            .to_string()
            .contains("end with a dot")
    });
    poll(|| server.store.content("in/b").is_some());
    assert!(server.store.blobs().keys().all(|key| !key.contains("Acme")));

    let other = FaultyStore::azure();
    node.put("/old/Inc./a", b"4");
    archive(&node, &other.target, b"5");
    assert!(other.store.blobs().keys().all(|key| !key.contains("Inc")));
    assert!(other.store.blobs().values().any(|blob| blob.content == b"4"));
}

#[test]
#[ignore = "slow"]
fn directory_blobs_hide_no_files_and_revive_no_directory() {
    let server = FaultyStore::azure();
    let add_directory = |key: &str| {
        let fields = vec![("x-ms-meta-hdi_isfolder".to_owned(), "true".to_owned())];
        server.store.blobs().insert(
            key.to_owned(),
            Blob {
                fields,
                ..Blob::default()
            },
        );
    };
    let add_file = |key: &str| {
        let content = b"1".to_vec();
        server.store.blobs().insert(
            key.to_owned(),
            Blob {
                content,
                ..Blob::default()
            },
        );
    };
    add_directory("p/acme");
    add_file("p/acme/prices.csv");
    let mut node = node();
    node.allow_log("backup");
    let settings = json!({"path": "/b", "prefix": "p", "mode": "bucket"});
    let mirror = create_mirror(&node, &server.target, settings);
    wait_until_current(&node, &mirror);
    assert_eq!(node.get("/b/acme/prices.csv").text(), "1");

    node.put("/b/incoming/a.csv", b"2");
    wait_until_current(&node, &mirror);
    // A hierarchical namespace has created this directory for the upload.
    add_directory("p/incoming");
    node.call("/api/delete", json!({"Filelist": ["/b/incoming"]}));
    poll_eq!(server.store.content("p/incoming/a.csv"), None);
    add_file("p/later.csv");
    node.json(&node.token, &format!("{mirror}/refresh"), &json!({}));
    until(200, || node.get("/b/later.csv"));
    assert!(!node.tree().iter().any(|path| path.contains("incoming")));
}

#[test]
fn a_flow_delivers_to_a_store_without_conditions_and_still_replaces_nothing() {
    let server = FaultyStore::s3();
    server.fail(|_, request, _| {
        let refusal = refuse("501 Not Implemented", "NotImplemented");
        request.field("if-none-match").map(|_| Ok(refusal))
    });
    for (name, size) in [("small", 1), ("large", LARGE_BYTES)] {
        let bytes = vec![7; size];
        block_on(async {
            let partner = open(&server.target, &json!({}));
            write(&*partner, name, &bytes, false).await.unwrap();
            write(&*partner, name, b"other", false).await.unwrap_err();
        });
        assert!(server.store.content(name) == Some(bytes), "{name}");
    }
}

#[test]
fn an_unpacked_object_is_read_as_it_is_stored_and_an_unusable_one_fails_alone() {
    let server = FaultyStore::s3();
    server.fail(|_, request, _| {
        let head = "HTTP/1.1 200 OK\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n";
        let rest = if request.key == "packed" && request.field("accept-encoding") == Some("gzip") {
            "ETag: \"1\"\r\nContent-Encoding: gzip\r\nContent-Length: 6\r\n\r\npacked"
        } else {
            "ETag: W/\"1\"\r\nTransfer-Encoding: chunked\r\n\r\n8\r\nunpacked\r\n0\r\n\r\n"
        };
        Some(Ok([head, rest].concat().into_bytes()))
    });
    at_target(&server.target, async |store| {
        let packed = store.get(&"packed".into()).await.unwrap();
        assert_eq!(packed.bytes().await.unwrap(), "packed");
        let error = filegrid_targets::TargetError::from(store.get(&"unusable".into()).await.unwrap_err());
        assert!(!error.is_target_wide(), "{error}");
    });
}

#[test]
fn a_delete_at_s3_spares_an_object_that_was_written_again_with_equal_bytes() {
    let server = FaultyStore::s3();
    server.store.insert("pay.done", b"").unwrap();
    let target = crate::targets::stores::open(&[], &server.target, &json!({})).unwrap();
    block_on(async {
        let bucket = target.guarded().unwrap();
        bucket.probe().await.unwrap();
        let mut seen = target.store.head(&"pay.done".into()).await.unwrap();
        seen.last_modified -= std::time::Duration::from_secs(1);
        assert!(bucket.delete(&seen).await.unwrap_err().has_no_effect());
    });
    assert!(server.store.content("pay.done").is_some());
}
