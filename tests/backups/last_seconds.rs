//! Restores at which a mirror is ahead of the last round, or behind it.

use filegrid_harness::{Server, poll, poll_eq};
use serde_json::{Value, json};

use super::bucket::{Bucket, Saved};
use super::kit::{RecoveryKit, SETTINGS};
use super::requests::{
    archive, assert_present, create, download, get, items, lost, pause, protect, put, rename, send, undelete,
    wait_until_mirrored, wait_until_saved,
};

const BOTH_MODES: &[&str] = &["bucket", "mirror"];

/// Starts a node with a mirror of each mode, whose directory is named after the mode.
///
/// Returns their target too.
fn mirrored_node(bucket: &Bucket, paths: &[&str], modes: &[&str]) -> (Server, String) {
    add_mirrors(Server::start_with(&SETTINGS), bucket, paths, modes)
}

fn add_mirrors(mut node: Server, bucket: &Bucket, paths: &[&str], modes: &[&str]) -> (Server, String) {
    node.allow_log("backup");
    node.allow_log("mirror");
    put(&node, paths);
    let target = create(&node, "/targets", &bucket.target());
    for mode in modes {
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

/// Unlike rounds, a backup of the member does not tell the mirror which objects it had written.
#[test]
#[ignore = "slow"]
fn a_file_that_a_bucket_mirror_has_renamed_after_a_backup_of_the_member_returns_once() {
    let bucket = Bucket::start();
    let mut node = Server::start_with(&SETTINGS);
    node.begin_at_version_0_5();
    let (node, _) = add_mirrors(node, &bucket, &["/bucket/old", "/bucket/unmoved"], &["bucket"]);
    wait_until_saved(&node);
    bucket.refuse(|key, _| Saved::by(key).is_some());
    rename(&node, "/bucket/old", "/bucket/new");
    poll(|| bucket.store.content("bucket/old").is_none() && bucket.store.content("bucket/new").is_some());
    let kit = RecoveryKit::new(&node, &bucket);
    drop(node);
    bucket.refuse(|_, _| false);
    bucket.remove_all(".filegrid/state/");

    let node = kit.recover();
    assert_eq!(download(&node, &node.token, "/bucket/new"), "/bucket/old");
    poll_eq!(node.tree(), ["/", "/bucket", "/bucket/new", "/bucket/unmoved"]);
    poll_eq!(lost(&node), [""; 0]);
}

/// Returns its route.
fn refresh_bucket_mirror(node: &Server) -> String {
    let mirrors = items(node, "/mirrors");
    let mirror = mirrors.iter().find(|mirror| mirror["mode"] == "bucket").unwrap();
    let route = format!("/mirrors/{}", mirror["id"].as_str().unwrap());
    send(node, "POST", &format!("{route}/refresh"), &Value::Null);
    poll(|| get(node, &route)["status"]["refreshedAt"] != mirror["status"]["refreshedAt"]);
    route
}

fn assert_renamed_files_return_once(mode: &str, wait_s: u64) {
    let (bucket, paths) = (
        Bucket::start(),
        ["a", "below/a"].map(|name| format!("/{mode}/old/{name}")),
    );
    let (node, target) = mirrored_node(&bucket, &[&paths[0], &paths[1], "/bucket/unmoved"], BOTH_MODES);
    if mode == "mirror" {
        archive(&node, "/mirror/old/below", &target);
    } else {
        // A bucket mirror holds its removals back unless an object of an earlier refresh remains.
        refresh_bucket_mirror(&node);
        put(&node, &["/bucket/causes a round"]);
        wait_until_mirrored(&node);
    }
    wait_until_saved(&node);
    bucket.refuse(|key, _| Saved::by(key).is_some());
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
    let (bucket, paths) = (Bucket::start(), ["/bucket/a", "/bucket/b", "/mirror/a"]);
    let (node, _) = mirrored_node(&bucket, &paths, BOTH_MODES);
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
    assert_eq!(lost(&node), paths);
    assert_eq!(paths.map(|path| node.get(path).status), [404; 3]);

    let mirror = refresh_bucket_mirror(&node);
    let conflicts = || {
        Vec::from_iter(
            items(&node, &format!("{mirror}/conflicts"))
                .iter()
                .map(|item| json!([item["path"], item["kind"]])),
        )
    };
    assert_eq!(
        conflicts(),
        ["/bucket/a", "/bucket/b"].map(|path| json!([path, "outdated"]))
    );
    node.put("/bucket/a", b"again");
    poll_eq!(bucket.store.content("bucket/a"), Some(b"again".to_vec()));
    poll_eq!(conflicts(), [json!(["/bucket/b", "outdated"])]);
    send(&node, "POST", &format!("{mirror}/recover"), &Value::Null);
    assert_present(&node, &["/bucket/b"]);
    poll_eq!(lost(&node), ["/mirror/a"]);
}

#[test]
#[ignore = "slow"]
fn a_second_restore_revives_no_file_that_the_first_one_found_and_a_user_deleted() {
    let bucket = Bucket::start();
    let (node, target) = mirrored_node(&bucket, &["/mirror/a"], &["mirror"]);
    wait_until_saved(&node);
    bucket.refuse(|key, _| Saved::by(key).is_some());
    put(&node, &["/late/deleted", "/late/kept"]);
    archive(&node, "/late", &target);
    let kit = RecoveryKit::new(&node, &bucket);
    drop(node);
    bucket.refuse(|_, _| false);

    let node = kit.recover();
    assert_present(&node, &["/late/deleted", "/late/kept"]);
    node.call("/api/delete", json!({"Filelist": ["/late/deleted"]}));
    wait_until_saved(&node);
    drop(node);

    let node = kit.recover();
    // The first round follows the search.
    wait_until_saved(&node);
    assert_present(&node, &["/late/kept"]);
    assert_eq!(node.get("/late/deleted").status, 404);
}

#[test]
#[ignore = "slow"]
fn the_saved_version_of_a_file_with_an_unsent_change_returns_in_the_bin() {
    let (bucket, mut node) = (Bucket::start(), Server::start());
    node.allow_log("backup");
    put(&node, &["/in/report", "/moved"]);
    protect(&node, &bucket);
    bucket.refuse(|_, body| body.starts_with(b"unsent"));
    rename(&node, "/moved", "/kept");
    // Each version gets a round, so that the last saved one is not the one before the lost one.
    for content in ["unsent", "unsent too"] {
        let count = bucket.rounds(node.association()).len();
        node.put("/in/report", content.as_bytes());
        node.put("/moved", content.as_bytes());
        poll(|| bucket.rounds(node.association()).len() > count);
    }
    let kit = RecoveryKit::new(&node, &bucket);
    drop(node);

    let node = kit.recover();
    poll_eq!(lost(&node), ["/in/report", "/moved"]);
    assert_eq!(items(&node, "/bin").len(), 1);
    undelete(&node, "/in/report");
    assert_present(&node, &["/in/report"]);
    assert_eq!(download(&node, &node.token, "/kept"), "/moved");
}

#[test]
#[ignore = "slow"]
fn a_file_that_leaves_a_bucket_mirror_while_rounds_fail_keeps_its_held_object() {
    leave_while_rounds_fail(true);
}

#[test]
#[ignore = "slow"]
fn the_rounds_of_an_earlier_start_keep_a_held_object_without_protection() {
    leave_while_rounds_fail(false);
}

/// Moves a file out of a bucket mirror while rounds fail, restarts, and expects it after a restore.
fn leave_while_rounds_fail(is_protected: bool) {
    let (bucket, served, mut node) = (Bucket::start(), Bucket::start(), Server::start_with(&SETTINGS));
    node.allow_log("backup");
    served.store.insert("a", b"/served/a").unwrap();
    let target = create(&node, "/targets", &served.target());
    create(
        &node,
        "/mirrors",
        &json!({"path": "/served", "mode": "bucket", "target": target}),
    );
    wait_until_mirrored(&node);
    if is_protected {
        protect(&node, &bucket);
    }
    wait_until_saved(&node);
    let refusal = |key: &str, _: &[u8]| Saved::by(key).is_some();
    bucket.refuse(refusal);
    served.refuse(refusal);
    rename(&node, "/served/a", "/a");
    poll(|| served.store.content("a").is_none());
    poll(|| !is_protected || !bucket.uploads_of("/served/a").is_empty());
    // The mirror looks at its held objects every three seconds.
    pause(10);
    // After a start, it looks before the backups run.
    node.kill_and_restart();
    pause(10);
    let kit = RecoveryKit::new(&node, if is_protected { &bucket } else { &served });
    drop(node);
    assert_present(&kit.start(kit.restore(&[]), &["--passive"]), &["/served/a"]);
}
