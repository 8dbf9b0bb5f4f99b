//! Restores at which a mirror is ahead of the last round, or behind it.

use filegrid_harness::{Server, poll, poll_eq};
use serde_json::json;

use super::bucket::Bucket;
use super::kit::{RecoveryKit, SETTINGS};
use super::requests::{
    archive, create, download, lost, pause, put, rename, wait_until_mirrored, wait_until_saved,
};

/// Starts a node whose directories `/bucket` and `/mirror` have mirrors of these modes.
///
/// Returns their target too.
fn mirrored_node(bucket: &Bucket, paths: &[&str]) -> (Server, String) {
    let mut node = Server::start_with(&SETTINGS);
    node.allow_log("backup");
    node.allow_log("mirror");
    put(&node, paths);
    let target = create(&node, "/targets", &bucket.target());
    for mode in ["bucket", "mirror"] {
        let mirror = json!({"path": format!("/{mode}"), "prefix": mode, "mode": mode, "target": target});
        create(&node, "/mirrors", &mirror);
    }
    wait_until_mirrored(&node);
    (node, target)
}

#[test]
#[ignore = "slow"]
fn files_that_a_mirror_has_renamed_after_the_last_round_return_once() {
    assert_renamed_files_return_once("mirror", 0);
}

#[test]
#[ignore = "takes minutes"]
fn files_that_a_bucket_mirror_has_renamed_after_the_last_round_return_once() {
    // The first refresh follows the minute of the fence.
    assert_renamed_files_return_once("bucket", 60);
}

fn assert_renamed_files_return_once(mode: &str, wait_s: u64) {
    let (bucket, paths) = (
        Bucket::start(),
        ["a", "below/a"].map(|name| format!("/{mode}/old/{name}")),
    );
    // A bucket mirror holds its removals back if no known object remains.
    let (node, target) = mirrored_node(&bucket, &[&paths[0], &paths[1], "/bucket/unmoved"]);
    if mode == "mirror" {
        archive(&node, "/mirror/old/below", &target);
    }
    wait_until_saved(&node);
    bucket.refuse(|key, _| key.starts_with(".filegrid/state/") || key.starts_with(".filegrid/backups/"));
    rename(&node, &format!("/{mode}/old"), &format!("/{mode}/new"));
    let moved = paths.each_ref().map(|path| path.replace("old", "new"));
    let only_files = |mut paths: Vec<String>| {
        paths.retain(|path| path.ends_with("/a") && !path.contains(".filegrid"));
        paths.sort();
        paths
    };
    poll_eq!(
        only_files(
            bucket
                .store
                .keys("")
                .iter()
                .map(|key| format!("/{key}"))
                .collect()
        ),
        moved
    );
    let kit = RecoveryKit::new(&node, &bucket);
    drop(node);
    bucket.refuse(|_, _| false);

    let node = kit.recover();
    pause(wait_s);
    for (old, new) in paths.iter().zip(&moved) {
        assert_eq!(download(&node, &node.token, new), *old);
        poll_eq!(node.get(old).status, 404);
    }
    poll_eq!(only_files(node.tree()), moved);
    poll_eq!(lost(&node), [""; 0]);
}

#[test]
#[ignore = "takes minutes"]
fn an_unsent_overwrite_does_not_cost_the_older_object() {
    let (bucket, paths) = (Bucket::start(), ["/bucket/a", "/mirror/a"]);
    let (node, _) = mirrored_node(&bucket, &paths);
    bucket.refuse(|_, body| body == b"unsent");
    paths.iter().for_each(|path| node.put(path, b"unsent"));
    // A round records the new versions.
    pause(15);
    let kit = RecoveryKit::new(&node, &bucket);
    drop(node);

    let node = kit.recover();
    put(&node, &["/bucket/later", "/mirror/later"]);
    pause(60);
    poll(|| {
        ["bucket/later", "mirror/later"]
            .iter()
            .all(|key| bucket.store.content(key).is_some())
    });
    pause(10);
    for path in paths {
        assert_eq!(
            bucket.store.content(&path[1..]).as_deref(),
            Some(path.as_bytes()),
            "{path}"
        );
    }
    // Only a bucket mirror serves an object that is older than its lost file.
    assert_eq!(download(&node, &node.token, "/bucket/a"), "/bucket/a");
    poll_eq!(lost(&node), ["/mirror/a"]);
}
