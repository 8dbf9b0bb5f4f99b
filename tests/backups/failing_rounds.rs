//! Restores after the rounds have failed while the backups of the member went on.

use std::sync::Arc;

use filegrid_harness::ftp::{Ftp, PASSWORD};
use filegrid_harness::{Server, poll};
use serde_json::json;

use super::bucket::Bucket;
use super::kit::RecoveryKit;
use super::requests::{assert_present, get, protect, put, send, undelete, wait_until_saved};

/// Starts a protected server with a file in its bin and the account `bob`, and then refuses its rounds.
fn start() -> (Server, Arc<Bucket>) {
    let (bucket, mut node) = (Bucket::start(), Server::start());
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

#[test]
#[ignore = "slow"]
fn newer_files_count_more_than_the_bin() {
    let (node, bucket) = start();
    put(&node, &["/newer"]);
    poll(|| {
        bucket
            .uploads_of("/newer")
            .iter()
            .any(|key| bucket.store.content(key).is_some())
    });
    let kit = lose_after_restart(node, &bucket);
    let restored = kit.restore(&[]);
    let text = restored.text();
    let is_cause = |line: &str| line.starts_with("Skipped") && line.contains("/newer");
    assert!(text.lines().any(is_cause), "{text}");
    let copy = kit.start(kit.restore(&["--backup", "state"]), &["--passive"]);
    undelete(&copy, "/deleted");
    assert_present(&copy, &["/deleted"]);
    assert_present(&kit.start(restored, &[]), &["/team/board/minutes", "/newer"]);
}
