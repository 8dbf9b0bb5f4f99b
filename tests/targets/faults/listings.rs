//! Keys of other programs that are no paths.

use futures::TryStreamExt as _;
use serde_json::{Value, json};

use super::container::Blob;
use super::{FaultyStore, block_on};
use crate::targets::stores::open;

/// Keys that are paths, in their order.
const PATHS: [&str; 6] = [" a ", "a", "b%01", "c+d e&<", "e\u{fffd}", "z/last"];

/// Returns those keys and foreign ones, which fill whole pages, below a prefix.
fn keys(prefix: &str) -> impl Iterator<Item = String> {
    let foreign = [
        "", "/", "/a", "a/", "./a", "../a", "a/..", "a//b", "b\u{1}", "e\u{1}", "f\n", "z/",
    ];
    let many = (0..2100).map(|number| format!("logs//{number}"));
    let keys = PATHS.into_iter().chain(foreign).map(str::to_owned).chain(many);
    keys.map(move |key| format!("{prefix}{key}"))
}

#[track_caller]
fn assert_lists_paths(target: &Value, prefix: &str) {
    let target = open(&[], target, &json!({"prefix": prefix})).unwrap();
    let listed: Vec<_> = block_on(target.store.list(None).try_collect()).unwrap();
    let names: Vec<_> = listed.iter().map(|object| object.location.as_ref()).collect();
    assert_eq!(names, PATHS);
}

#[test]
#[ignore = "slow"]
fn lists_leave_out_keys_that_are_no_paths() {
    for prefix in ["", "top/"] {
        for server in [FaultyStore::s3(), FaultyStore::google()] {
            keys(prefix).for_each(|key| server.store.insert(&key, b"x").unwrap());
            assert_lists_paths(&server.target, prefix);
        }
        let server = FaultyStore::azure();
        let blobs = keys(prefix).map(|key| (key, Blob::default()));
        server.store.blobs().extend(blobs);
        assert_lists_paths(&server.target, prefix);
    }
}

#[test]
fn a_mirror_works_beside_keys_that_are_no_paths() {
    let server = FaultyStore::s3();
    keys("").for_each(|key| server.store.insert(&key, b"foreign").unwrap());
    let _running = server.mirror(&[("/new", b"content")]);
    assert_eq!(server.store.content("new").unwrap(), b"content");
    assert!(keys("").all(|key| server.store.content(&key).unwrap() == b"foreign"));
}
