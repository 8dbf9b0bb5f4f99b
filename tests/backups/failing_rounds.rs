//! Restores below cluster version 0.6, after rounds have failed while member backups went on.

use std::sync::Arc;

use filegrid_harness::ftp::{Ftp, PASSWORD};
use filegrid_harness::{Patience, Server, poll, poll_eq};
use serde_json::json;

use super::bucket::{Bucket, Saved};
use super::kit::{RecoveryKit, SETTINGS};
use super::requests::{
    archive, assert_present, create, download, entries, get, items, lost, protect, put, rename, send,
    undelete, wait_until_saved,
};

/// Starts a protected server with a file in its bin and the account `bob`, and then refuses its rounds.
fn start() -> (Server, Arc<Bucket>) {
    let (bucket, mut node) = (Bucket::start(), Server::start_with(&SETTINGS));
    node.begin_at_version_0_5();
    node.allow_log("backup");
    put(&node, &["/team/board/minutes", "/deleted"]);
    node.add_account("bob", PASSWORD, "/team", "RO");
    protect(&node, &bucket);
    node.call("/api/delete", json!({"Filelist": ["/deleted"]}));
    wait_until_saved(&node);
    bucket.refuse(|key, _| key.starts_with(".filegrid/state/"));
    (node, bucket)
}

/// Restarts a server, and loses it when the backup of the member has arrived that follows each start.
fn lose_after_restart(mut node: Server, bucket: &Arc<Bucket>) -> RecoveryKit {
    let count = |node: &Server| node.log().matches("wrote an encrypted cluster backup").count();
    node.terminate();
    assert!(node.wait_for_end().success());
    let before = count(&node);
    node.start_again();
    poll(|| count(&node) > before);
    RecoveryKit::new(&node, bucket)
}

#[test]
#[ignore = "slow"]
fn the_bin_of_the_rounds_returns_with_the_newer_accounts() {
    let (node, bucket) = start();
    let closed = json!({"Id": 1, "Folders": [{"name": "board", "rights": []}]});
    send(&node, "PATCH", "/ftpaccounts", &closed);
    let node = lose_after_restart(node, &bucket).recover();
    undelete(&node, "/deleted");
    assert_present(&node, &["/team/board/minutes", "/deleted"]);
    // The account is newer than the files.
    assert_eq!(get(&node, "/ftpaccounts/id/1")["enabled"], false);
    send(&node, "PATCH", "/ftpaccounts", &json!({"Id": 1, "Enabled": true}));
    Ftp::login_as(&node, "bob").expect("SIZE /board/minutes", 550);
}

/// Uploads a file, and waits until the bucket has its content.
fn put_saved(node: &Server, bucket: &Bucket, path: &str) {
    put(node, &[path]);
    poll(|| {
        bucket
            .uploads_of(path)
            .iter()
            .any(|key| bucket.store.content(key).is_some())
    });
}

#[test]
#[ignore = "slow"]
fn later_changes_of_files_return_together_with_the_bin() {
    let (node, bucket) = start();
    bucket.refuse(|key, body| key.starts_with(".filegrid/state/") || body == b"unsent");
    put_saved(&node, &bucket, "/new/a");
    put_saved(&node, &bucket, "/new/deleted");
    node.call("/api/delete", json!({"Filelist": ["/new/deleted"]}));
    rename(&node, "/team/board", "/team/council");
    node.put("/team/council/minutes", b"unsent");
    let kit = lose_after_restart(node, &bucket);
    assert!(
        kit.check(1)
            .contains("its history and the memory of its flows are as of")
    );
    let node = kit.recover();
    poll_eq!(lost(&node), ["/team/council/minutes"]);
    assert_eq!(node.get("/team/board/minutes").status, 404);
    for path in ["/deleted", "/new/deleted", "/team/council/minutes"] {
        undelete(&node, path);
    }
    assert_present(&node, &["/deleted", "/new/a", "/new/deleted"]);
    let earlier = download(&node, &node.token, "/team/council/minutes");
    assert_eq!(earlier, "/team/board/minutes");
}

#[test]
#[ignore = "slow"]
fn archived_files_do_not_return_to_the_paths_that_they_have_left() {
    let ((node, bucket), cold) = (start(), Bucket::start());
    cold.refuse(|key, _| Saved::by(key).is_some());
    put(&node, &["/old/moved", "/old/deleted"]);
    archive(&node, "/old", &create(&node, "/targets", &cold.target()));
    rename(&node, "/old/moved", "/moved");
    node.call("/api/delete", json!({"Filelist": ["/old/deleted"]}));
    let node = lose_after_restart(node, &bucket).recover();
    // The search has ended then.
    node.wait_for_log("this node had lost all files");
    assert_eq!(entries(&node, "/old").len(), 0);
    assert_eq!(download(&node, &node.token, "/moved"), "/old/moved");
}

#[test]
#[ignore = "slow"]
fn a_backup_of_the_member_stands_in_for_damaged_rounds_and_is_named_if_damaged() {
    let (node, bucket) = start();
    bucket.refuse(|_, _| false);
    let (association, kit) = (node.association().to_owned(), RecoveryKit::new(&node, &bucket));
    let older = bucket.rounds(&association);
    put_saved(&node, &bucket, "/new");
    wait_until_saved(&node);
    // A change of accounts makes a backup of the member due.
    node.add_account("eve", PASSWORD, "/team", "RO");
    wait_until_saved(&node);
    drop(node);
    for round in bucket
        .rounds(&association)
        .iter()
        .filter(|round| !older.contains(round))
    {
        bucket.store.insert(round, b"damaged").unwrap();
    }
    assert_present(&kit.start(kit.restore(&[]), &["--passive"]), &["/new"]);
    let newest = bucket.store.keys(".filegrid/backups/").pop().unwrap();
    bucket.store.insert(&newest, b"damaged").unwrap();
    let (text, name) = (kit.check(1), newest.rsplit('/').next().unwrap());
    assert!(text.contains(&format!("Skipped the backup {name}")), "{text}");
}

#[test]
#[ignore = "slow"]
fn the_rounds_of_the_files_return_without_any_round_of_the_accounts() {
    let (node, bucket) = start();
    bucket.refuse(|key, _| Saved::by(key) == Some(Saved::Member));
    let closed = json!({"Id": 1, "Folders": [{"name": "board", "rights": []}]});
    send(&node, "PATCH", "/ftpaccounts", &closed);
    let created = node.operator_client().create_association("later", None, None, 0);
    let later = created.unwrap().json["associationKey"]
        .as_str()
        .unwrap()
        .to_owned();
    put_saved(&node, &bucket, "/team/board/later");
    Patience::CLUSTER.poll(|| bucket.rounds(&later).pop().ok_or("no round"));
    let kit = RecoveryKit::new(&node, &bucket);
    Patience::CLUSTER.poll(|| match kit.restore(&["--backup=state"]).text() {
        text if text.contains("2 files, and 1 in the bin") => Ok(()),
        text => Err(text),
    });
    bucket.refuse(|_, _| true);
    drop(node);

    let assert_restored = |skipped_count: usize| {
        let restored = kit.restore(&[]);
        let text = restored.text();
        assert!(text.contains("No round of the accounts is intact"), "{text}");
        assert_eq!(
            text.matches("Skipped the backup").count(),
            skipped_count,
            "{text}"
        );
        assert!(text.contains(&format!("association {later} is newer")), "{text}");
        assert!(!text.contains("cannot read this bucket"), "{text}");
        let node = kit.start(restored, &["--passive"]);
        assert_present(&node, &["/team/board/minutes", "/team/board/later"]);
        assert_eq!(items(&node, "/bin").len(), 1);
        // The backup has the account from before its folder was closed.
        assert_eq!(get(&node, "/ftpaccounts/id/1")["enabled"], false);
    };
    let mut rounds = bucket.saved_keys(Saved::Registry);
    rounds.retain(|key| key.ends_with("/00000000"));
    for round in &rounds {
        bucket.store.insert(round, b"damaged").unwrap();
    }
    assert_restored(rounds.len());
    for round in bucket.saved_keys(Saved::Registry) {
        bucket.store.remove(&round).unwrap();
    }
    assert_restored(0);

    for round in bucket.saved_keys(Saved::Files) {
        bucket.store.insert(&round, b"damaged").unwrap();
    }
    bucket.refuse(|_, _| false);
    assert_present(&kit.recover(), &["/team/board/minutes"]);
}
