//! A restore from a damaged bucket gives a clear error, or an older state that it names.

use filegrid_harness::{Server, poll, poll_eq};
use serde_json::json;

use super::bucket::Bucket;
use super::kit::{RecoveryKit, SETTINGS};
use super::requests::{
    assert_present, create, items, lost, protect, put, wait_until_mirrored, wait_until_saved,
};

/// Files of the older series, and of three rounds of the newer one.
const FILES: [&str; 4] = ["/older", "/full", "/middle", "/last"];

/// Flips a bit of an object. A second call repairs the object.
fn flip_bit(bucket: &Bucket, key: &str) {
    let mut content = bucket.store.content(key).unwrap();
    let middle = content.len() / 2;
    content[middle] ^= 1;
    bucket.store.insert(key, &content).unwrap();
}

/// Asserts that both forms of the command name a round, and that only the first `count` files return.
#[track_caller]
fn assert_skipped(kit: &RecoveryKit, round: &str, count: usize) {
    let (restored, series) = (kit.restore(&[]), round.rsplit('/').nth(1).unwrap());
    for text in [kit.check(1), restored.text()] {
        assert!(
            text.lines()
                .any(|line| line.starts_with("Skipped") && line.contains(series)),
            "{round}: {text}"
        );
    }
    let node = kit.start(restored, &["--passive"]);
    assert_present(&node, &FILES[..count]);
    for path in &FILES[count..] {
        assert_eq!(node.get(path).status, 404, "{path}");
    }
}

#[test]
#[ignore = "slow"]
fn a_damaged_or_missing_round_gives_the_state_before_it() {
    let bucket = Bucket::start();
    let mut node = Server::start();
    node.allow_log("backup");
    put(&node, &FILES[..1]);
    protect(&node, &bucket);
    bucket.refuse(|_, _| true);
    put(&node, &FILES[1..2]);
    Server::kill_together([&mut node]);
    let older = bucket.rounds(node.association());
    bucket.refuse(|_, _| false);
    node.start_again();
    let newer = || {
        let mut rounds = bucket.rounds(node.association());
        rounds.retain(|round| !older.contains(round));
        rounds
    };
    poll(|| !newer().is_empty());
    let full = newer().remove(0);
    let [middle, last] = [FILES[2], FILES[3]].map(|path| {
        let count = newer().len();
        put(&node, &[path]);
        poll(|| newer().len() > count);
        wait_until_saved(&node);
        newer().remove(count)
    });
    let kit = RecoveryKit::new(&node, &bucket);
    drop(node);
    bucket.remove_all(".filegrid/backups/");
    assert!(!kit.check(0).contains("Skipped"));

    flip_bit(&bucket, &last);
    assert_skipped(&kit, &last, 3);
    flip_bit(&bucket, &last);
    bucket.store.remove(&middle).unwrap();
    assert_skipped(&kit, &middle, 2);
    flip_bit(&bucket, &full);
    assert_skipped(&kit, &full, 1);
    older.iter().for_each(|round| flip_bit(&bucket, round));
    let text = kit.check(1);
    assert!(text.contains("damaged"), "{text}");
}

#[test]
#[ignore = "slow"]
fn a_missing_content_and_a_wrong_key_are_named() {
    let (bucket, node) = (Bucket::start(), Server::start());
    put(&node, &["/kept", "/missing"]);
    protect(&node, &bucket);
    let mut kit = RecoveryKit::new(&node, &bucket);
    drop(node);
    bucket.store.remove(&bucket.uploads_of("/missing")[0]).unwrap();
    let restored = kit.restore(&[]);
    // The content of so young a file might be on its way, so the check passes.
    for text in [kit.check(0), restored.text()] {
        assert!(text.contains("/missing") && !text.contains("/kept"), "{text}");
    }
    let node = kit.start(restored, &[]);
    assert_present(&node, &["/kept"]);
    poll_eq!(lost(&node), ["/missing"]);
    assert_eq!(node.get("/missing").status, 404);

    kit.secrets_key = RecoveryKit::new(&Server::start(), &bucket).secrets_key;
    let refused = kit.restore(&[]);
    assert!(!refused.output.status.success() && !refused.has_data());
    for text in [kit.check(1), refused.text()] {
        assert!(text.contains("secrets key"), "{text}");
    }
}

#[test]
#[ignore = "slow"]
fn a_backup_of_the_earlier_kind_is_restored_by_its_name_or_without_rounds() {
    let bucket = Bucket::start();
    let mut node = Server::start_with(&SETTINGS);
    node.begin_at_version_0_5();
    put(&node, &["/in/a"]);
    create(
        &node,
        "/mirrors",
        &json!({"target": create(&node, "/targets", &bucket.target())}),
    );
    wait_until_mirrored(&node);
    poll(|| bucket.store.count_objects(".filegrid/backups/") > 0);
    let kit = RecoveryKit::new(&node, &bucket);
    drop(node);
    let backup = bucket.store.keys(".filegrid/backups/").pop().unwrap();
    let named = kit.restore(&["--backup", backup.rsplit('/').next().unwrap()]);
    bucket.remove_all(".filegrid/state/");
    for restored in [named, kit.restore(&[])] {
        assert_present(&kit.start(restored, &[]), &["/in/a"]);
    }
}

#[test]
#[ignore = "slow"]
fn a_check_fails_for_an_association_without_rounds() {
    let bucket = Bucket::start();
    let mut node = Server::start();
    node.begin_at_version_0_5();
    put(&node, &["/a"]);
    protect(&node, &bucket);
    let (kit, rounds) = (
        RecoveryKit::new(&node, &bucket),
        format!(".filegrid/state/{}/", node.association()),
    );
    drop(node);
    bucket.remove_all(&rounds);
    assert!(kit.check(1).contains("the memory of its flows are lost"));
    let copy = kit.start(kit.restore(&[]), &["--passive"]);
    assert_present(&copy, &["/a"]);
    bucket.remove_all(".filegrid/backups/");
    assert!(kit.check(1).contains("has no saved state"));
}

#[test]
#[ignore = "slow"]
fn a_copy_of_an_emptied_bucket_takes_its_place() {
    let (bucket, copy, node) = (Bucket::start(), Bucket::start(), Server::start());
    put(&node, &["/a"]);
    protect(&node, &bucket);
    let kit = RecoveryKit::new(&node, &copy);
    drop(node);
    for key in bucket.store.keys("") {
        copy.store
            .insert(&key, &bucket.store.content(&key).unwrap())
            .unwrap();
        bucket.store.remove(&key).unwrap();
    }
    let restored = kit.restore(&[]);
    assert!(
        restored.text().contains("gives the target the address"),
        "{}",
        restored.text()
    );
    let node = kit.start(restored, &[]);
    assert_present(&node, &["/a"]);
    assert_eq!(
        items(&node, "/admin/targets")[0]["endpoint"],
        copy.target()["endpoint"]
    );
    poll(|| !copy.claims().is_empty());
    assert_eq!(bucket.store.keys(""), [""; 0]);
    node.wait_for_log("the content of all recovered files is on this node again");
    poll(|| {
        items(&node, "/admin/jobs")
            .iter()
            .all(|job| job["kind"] != "recovery")
    });
}
