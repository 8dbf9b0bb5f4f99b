//! All files of mirrors and archives return after the loss of a disk.

use filegrid_harness::receiver::Receiver;
use filegrid_harness::{Server, failed_start, node_command, poll};
use serde_json::json;

use super::{Office, archive, assert_returns};
use crate::targets::mirrors::{get, wait_until_current};
use crate::targets::recovery::{lose_disk, with_node_of_cluster};
use crate::targets::retention::{create, entry, run_rule};
use crate::targets::servers::TargetServer;

#[test]
#[ignore = "slow"]
fn archived_files_return_without_a_mirror() {
    let mut office = Office::start();
    let target = office.target("");
    let rule = archive(&office.node, &target, "/old/known", "in the backup");
    office.back_up();
    office.node.put("/old/later", b"only in the archive");
    poll(|| entry(&office.node, "/old/later")["checksum"] != "");
    let run = run_rule(&office.node, rule.rsplit('/').next().unwrap());
    assert_eq!(run["files"], 1, "{run}");
    office.lose_and_restore("");
    office.node.start_again();
    assert_returns(&office.node, "/old/known", "in the backup");
    assert_returns(&office.node, "/old/later", "only in the archive");
}

#[test]
#[ignore = "slow"]
fn files_of_a_second_mirror_return_and_keep_their_objects() {
    let mut office = Office::start();
    let target = office.target("");
    office.node.put("/a/file", b"a");
    office.mirror(&target, "/a", "a");
    office.back_up();
    office.node.put("/b/file", b"b");
    let second = office.mirror(&target, "/b", "b");
    office.back_up();
    office.node.put("/b/later", b"later");
    wait_until_current(&office.node, &second);
    office.lose_and_restore("");
    office.node.start_again();
    for (path, content) in [("a/file", "a"), ("b/file", "b"), ("b/later", "later")] {
        assert_returns(&office.node, &format!("/{path}"), content);
        assert_eq!(office.object(path).unwrap(), content);
    }
}

#[test]
#[ignore = "slow"]
fn a_target_that_is_down_delays_only_its_own_files() {
    let (mut office, mut other) = (Office::start(), TargetServer::durable_s3());
    let (near, far) = (office.target(""), create(&office.node, "/targets", &other.target));
    let mirrors = [
        office.mirror(&near, "/near", "n"),
        office.mirror(&far, "/far", "f"),
    ];
    office.back_up();
    office.back_up();
    office.node.put("/near/file", b"near");
    office.node.put("/far/file", b"far");
    for mirror in &mirrors {
        wait_until_current(&office.node, mirror);
    }
    other.kill();
    office.lose_and_restore("");
    office.node.start_again();
    assert_returns(&office.node, "/near/file", "near");
    office.node.put("/near/new", b"new");
    poll(|| office.object("n/new").is_some());
    assert_eq!(office.status(&mirrors[1])["isCurrent"], false);
    // The search that has not ended outlives a restart.
    office.node.kill_and_restart();
    other.start_again();
    assert_returns(&office.node, "/far/file", "far");
    wait_until_current(&office.node, &mirrors[1]);
}

#[test]
#[ignore = "slow"]
fn a_second_loss_during_the_recovery_loses_nothing() {
    let mut office = Office::start();
    let mirror = office.mirror(&office.target(""), "/", "copy");
    office.back_up();
    office.node.put("/later", b"later");
    wait_until_current(&office.node, &mirror);
    office.lose_and_restore("");
    office.node.start_again();
    office.lose_and_restore("");
    office.node.start_again();
    assert_returns(&office.node, "/later", "later");
}

#[test]
#[ignore = "slow"]
fn a_restore_outlasts_failed_starts_and_ends_upload_links() {
    let mut office = Office::start();
    office.node.call("/api/mkdir", json!({"Params": "/empty"}));
    let (mirror, link) = (
        office.mirror(&office.target(""), "/", "copy"),
        office.upload_link(),
    );
    office.back_up();
    assert_eq!(office.visit(&link, "first"), 200);
    wait_until_current(&office.node, &mirror);
    office.lose_and_restore("");
    let data = office.node.data().to_owned();
    for open_files in 12..=20 {
        failed_start(&node_command(&data), &format!("-n {open_files}"));
    }
    std::fs::create_dir_all(data.join("shard-00/log/lost+found")).unwrap();
    office.node.start_again();
    assert_eq!(office.visit(&link, "second"), 410);
    assert_returns(&office.node, "/in/scan", "first");
    office.node.call("/api/list/entries", json!({"path": "/empty"}));
}

#[test]
#[ignore = "slow"]
fn a_backup_remembers_that_a_target_was_not_searched() {
    let (mut office, mut other) = (Office::start(), TargetServer::durable_s3());
    office.mirror(&office.target(""), "/near", "n");
    let far = office.mirror(&create(&office.node, "/targets", &other.target), "/far", "f");
    office.back_up();
    office.node.put("/far/file", b"far");
    wait_until_current(&office.node, &far);
    other.kill();
    office.lose_and_restore("");
    office.node.start_again();
    office.back_up();
    office.lose_and_restore("");
    other.start_again();
    office.node.start_again();
    assert_returns(&office.node, "/far/file", "far");
}

#[test]
#[ignore = "slow"]
fn a_file_in_the_place_of_a_directory_returns_elsewhere() {
    let mut office = Office::start();
    office.node.put("/report/page", b"page");
    let mirror = office.mirror(&office.target(""), "/", "copy");
    office.back_up();
    let backups = office.backups();
    office.node.call("/api/delete", json!({"Filelist": ["/report"]}));
    office.node.put("/report", b"report");
    wait_until_current(&office.node, &mirror);
    let key = office.lose();
    office.keep_backups(&backups);
    office.restore(&key, "");
    office.node.start_again();
    poll(|| {
        office
            .node
            .tree()
            .iter()
            .any(|path| path.starts_with("/lost+found/"))
    });
    let found = entry(&office.node, "/lost+found")["name"].clone();
    assert_returns(
        &office.node,
        &format!("/lost%2Bfound/{}", found.as_str().unwrap()),
        "report",
    );
}

#[test]
#[ignore = "slow"]
fn a_revoked_link_stays_ended_and_webhooks_continue() {
    let (mut office, receiver) = (Office::start(), Receiver::start());
    office.node.set("webhook_networks", "127.0.0.1");
    office.node.stop_and_restart();
    create(&office.node, "/webhooks", &json!({"url": receiver.url()}));
    office.node.put("/file", b"secret");
    office.mirror(&office.target(""), "/", "copy");
    let link = |office: &Office| {
        let fields = json!({"method": "download", "paths": ["/file"]});
        let link = office.send("POST", "/api/links", &fields).json();
        let url = link["url"].as_str().unwrap();
        (url[url.find("/l/").unwrap()..].to_owned(), link["id"].clone())
    };
    let (url, id) = link(&office);
    office.back_up();
    let revoked = office.ask("DELETE", &format!("/api/links/{}", id.as_str().unwrap()));
    assert_eq!(revoked.status, 204, "{}", revoked.text());
    office.lose_and_restore("");
    office.node.start_again();
    assert_returns(&office.node, "/file", "secret");
    let download = |url: &str| office.node.request("", "GET", url, &[], b"").status;
    assert_eq!(download(&url), 410);
    assert_eq!(download(&link(&office).0), 200);
    office.node.put("/after", b"1");
    receiver.wait(|attempts| {
        let is_new = attempts.iter().any(|sent| sent.event()["subject"] == "/after");
        is_new.then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn a_node_of_a_cluster_gets_its_archived_files_from_a_directory() {
    with_node_of_cluster(|mut node, directory| {
        let bucket = directory.join("bucket");
        std::fs::create_dir(&bucket).unwrap();
        let target = json!({"name": "archive", "kind": "directory", "path": bucket});
        let target = node.ask_admin(node.operator_token(), "POST", "/admin/targets", &target);
        archive(&node, target.json()["id"].as_str().unwrap(), "/old/file", "old");
        lose_disk(&mut node);
        node.start_again();
        assert_returns(&node, "/old/file", "old");
    });
}

#[test]
#[ignore = "slow"]
fn a_bucket_mirror_does_not_serve_the_earlier_object_of_a_lost_file() {
    with_node_of_cluster(|mut node, _| {
        let bucket = TargetServer::durable_s3();
        let target = node.ask_admin(node.operator_token(), "POST", "/admin/targets", &bucket.target);
        let mirror = json!({"path": "/in", "mode": "bucket", "target": target.json()["id"]});
        let mirror = format!("/mirrors/{}", create(&node, "/mirrors", &mirror));
        for path in ["/in/changed", "/in/kept"] {
            node.put(path, b"sent");
        }
        wait_until_current(&node, &mirror);
        let enable = |node: &Server, is_enabled: bool| {
            let changed = node.ask(&node.token, "PATCH", &mirror, &json!({"enabled": is_enabled}));
            assert_eq!(changed.status, 200, "{}", changed.text());
        };
        enable(&node, false);
        poll(|| !get(&node, &mirror)["status"]["stoppedReason"].is_null());
        node.put("/in/changed", b"never sent");
        poll(|| {
            node.json(&node.token, "/api/list/tree", &json!({"Params": "/in"}))
                .text()
                .contains(r#""size":10"#)
        });
        lose_disk(&mut node);
        node.start_again();
        enable(&node, true);
        assert_returns(&node, "/in/kept", "sent");
        poll(|| !get(&node, &mirror)["status"]["refreshedAt"].is_null());
        assert_eq!(node.get("/in/changed").status, 404);
        let conflicts = get(&node, &format!("{mirror}/conflicts"))["items"].take();
        assert_eq!(conflicts.as_array().unwrap().len(), 1, "{conflicts}");
        assert_eq!(
            [&conflicts[0]["path"], &conflicts[0]["kind"]],
            ["/in/changed", "outdated"]
        );
        let recovered = node.request(&node.token, "POST", &format!("{mirror}/recover"), &[], b"");
        assert_eq!(recovered.status, 204);
        assert_returns(&node, "/in/changed", "sent");
    });
}
