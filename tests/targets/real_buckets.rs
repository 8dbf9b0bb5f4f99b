//! The life of a bucket mirror in real stores, and the conditions that they honour.

use std::collections::BTreeMap;
use std::process::Command;

use filegrid_harness::process::{assert_success, run};
use filegrid_harness::{Server, directory, poll, poll_eq, random_bytes};
use filegrid_targets::{BucketAbilities, ErrorCause};
use object_store::path::Path;
use object_store::{Attribute, Attributes, ObjectStoreExt as _};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use crate::targets::faults::block_on;
use crate::targets::mirrors::{
    assert_objects, at_target, create_mirror, get, move_entry, wait_until_current,
};
use crate::targets::servers::{BUCKET, TargetServer};
use crate::targets::stores::open;

/// Checks that no request changes an object that has changed since it was seen.
pub(crate) fn check_conditions(target: &Value) -> BucketAbilities {
    let target = open(&[], target, &json!({"prefix": "conditions"})).unwrap();
    let (bucket, store, none) = (target.guarded().unwrap(), &target.store, Attributes::new);
    let (key, copy) = (&Path::parse("a +%ü").unwrap(), &Path::from("copy"));
    let mark = Attribute::Metadata("filegrid-version".into());
    let marked = |version: &'static str| Attributes::from_iter([(mark.clone(), version)]);
    block_on(async {
        let abilities = bucket.probe().await.unwrap();
        bucket.put(key, "old".into(), none(), None).await.unwrap();
        let old = store.head(key).await.unwrap();
        bucket
            .put(key, "new".into(), marked("1"), Some(&old))
            .await
            .unwrap();
        let new = store.head(key).await.unwrap();
        let etag = bucket.copy(&new, copy, marked("2"), None).await.unwrap();
        let copied = store.get(copy).await.unwrap();
        assert_eq!(
            etag.trim_matches('"'),
            copied.meta.e_tag.as_ref().unwrap().trim_matches('"')
        );
        assert_eq!(copied.attributes.get(&mark), Some(&"2".into()));
        let id = target.parts.create_multipart(key).await.unwrap();
        let parts = vec![target.parts.put_part(key, &id, 0, "parts".into()).await.unwrap()];
        for (name, error) in [
            (
                "put",
                bucket.put(key, "lost".into(), none(), Some(&old)).await.err(),
            ),
            (
                "complete",
                bucket.complete(key, &id, parts.clone(), None).await.err(),
            ),
            (
                "copy to",
                bucket.copy(&copied.meta, key, none(), Some(&old)).await.err(),
            ),
            (
                "copy from",
                bucket.copy(&old, &"free".into(), none(), None).await.err(),
            ),
            ("delete", bucket.delete(&old).await.err()),
        ] {
            assert!(
                error
                    .as_ref()
                    .is_some_and(|error| error.cause == ErrorCause::Changed && error.has_no_effect()),
                "{name}: {error:?}"
            );
        }
        bucket.complete(key, &id, parts, Some(&new)).await.unwrap();
        for object in [&store.head(key).await.unwrap(), &copied.meta, &copied.meta] {
            bucket.delete(object).await.unwrap();
        }
        abilities
    })
}

/// Starts a node that evicts all content: its low-water mark is above a third of the free space.
fn evicting_node() -> Server {
    let mut node = Server::start_with(&[("target_networks", "127.0.0.1")]);
    let disk = rustix::fs::statvfs(node.data()).unwrap();
    node.set(
        "low_water_mib",
        &(((disk.f_bavail * disk.f_frsize) >> 20) * 45 / 100).to_string(),
    );
    node.stop_and_restart();
    node
}

/// Lets another program compare the objects with files, by their sizes and checksums.
fn check_with_rclone(node: &Server, target: &Value, files: &BTreeMap<String, Vec<u8>>) {
    let local = directory(node, "expected");
    for (name, bytes) in files {
        std::fs::create_dir_all(local.join(name).parent().unwrap()).unwrap();
        std::fs::write(local.join(name), bytes).unwrap();
    }
    let mut rclone = Command::new("rclone");
    rclone.env_remove("AWS_CA_BUNDLE").args([
        "check",
        "--config=",
        "--s3-provider=Other",
        "--exclude=/.filegrid/**",
    ]);
    for (flag, field) in [
        ("endpoint", "endpoint"),
        ("access-key-id", "accessKeyId"),
        ("secret-access-key", "secretAccessKey"),
    ] {
        rclone.arg(format!("--s3-{flag}={}", target[field].as_str().unwrap()));
    }
    assert_success(&run(rclone.arg(local).arg(format!(":s3:{BUCKET}"))));
}

/// `honoured` tells if the store honours the conditions of writes, copies and deletes.
fn check_life(server: &TargetServer, honoured: [bool; 3]) {
    let (node, target) = (&evicting_node(), &server.target);
    let write = |key: &str, bytes: &[u8]| {
        at_target(target, async |store| {
            store
                .put(&Path::parse(key).unwrap(), bytes.to_vec().into())
                .await
                .unwrap()
        });
        (key.to_owned(), bytes.to_vec())
    };
    let mut files = BTreeMap::from([
        write("in/a +%ü.txt", b"adopted"),
        write("edited", b"old"),
        write("gone", b"1"),
    ]);
    let mirror = create_mirror(node, target, json!({"path": "/b", "mode": "bucket"}));
    let settle = || {
        wait_until_current(node, &mirror);
        poll_eq!(get(node, &mirror)["status"]["cachedBytes"], 0);
    };
    let assert_equal = |files: &BTreeMap<String, Vec<u8>>| {
        settle();
        assert_objects(node, &mirror, target, files);
        for (name, bytes) in files {
            let found = node.get(&format!("/b/{}", utf8_percent_encode(name, NON_ALPHANUMERIC)));
            assert!(found.body == *bytes, "{name}: {:.300}", found.text());
        }
        settle();
    };
    assert_equal(&files);
    for (name, size) in [
        ("in/small", 100),
        ("in/large", 9 << 20),
        ("in/empty", 0),
        ("edited", 5),
    ] {
        files.insert(name.to_owned(), random_bytes(size, 1));
        node.put(&format!("/b/{name}"), &files[name]);
    }
    settle();
    move_entry(node, "/b/in", "/b/moved");
    files = files
        .into_iter()
        .map(|(name, bytes)| (name.replace("in/", "moved/"), bytes))
        .collect();
    assert_equal(&files);

    assert_eq!(
        node.request(&node.token, "DELETE", "/dav/b/moved/large", &[], b"")
            .status,
        204
    );
    poll(|| {
        at_target(target, async |store| {
            store.head(&"moved/large".into()).await.is_err()
        })
    });
    let bin = get(node, "/bin");
    let entry = bin["items"]
        .as_array()
        .unwrap()
        .iter()
        .find(|entry| entry["path"] == "/b/moved/large");
    node.call(
        &format!("/bin/{}/restore", entry.unwrap()["id"].as_str().unwrap()),
        json!({}),
    );

    files.extend([write("edited", b"by another program"), write("added", b"2")]);
    files.remove("gone");
    at_target(target, async |store| store.delete(&"gone".into()).await.unwrap());
    assert_eq!(
        node.json(&node.token, &format!("{mirror}/refresh"), &json!({}))
            .status,
        204
    );
    poll(|| !node.tree().iter().any(|path| path == "/b/gone"));
    assert_equal(&files);
    if target["kind"] == "s3" {
        check_with_rclone(node, target, &files);
    }
    let test = format!("/targets/{}/test", get(node, &mirror)["target"].as_str().unwrap());
    let ([writes, copies, deletes], tested) = (honoured, node.call(&test, json!({})));
    assert_eq!(
        tested["conditions"],
        json!({"writes": writes, "copies": copies, "deletes": deletes})
    );
}

#[test]
#[ignore = "needs minio, rclone"]
fn minio_holds_a_directory() {
    let server = TargetServer::minio();
    check_life(&server, [true, false, false]);
    check_conditions(&server.target);
}

#[test]
#[ignore = "needs weed, rclone"]
fn seaweedfs_holds_a_directory() {
    let server = TargetServer::seaweedfs();
    check_life(&server, [true; 3]);
    check_conditions(&server.target);
}

#[test]
#[ignore = "takes minutes; needs garage, rclone"]
fn garage_holds_a_directory() {
    let server = TargetServer::garage();
    check_life(&server, [false; 3]);
    check_conditions(&server.target);
}

#[test]
#[ignore = "needs node, npm:azurite"]
fn azurite_holds_a_directory() {
    let server = TargetServer::azure();
    check_life(&server, [true; 3]);
    check_conditions(&server.target_with_signature());
}
