//! Backups upload only what has changed, and what no archive or bucket mirror has.

use std::process::Command;

use filegrid_harness::process::assert_success;
use filegrid_harness::{Server, poll_eq, until};
use serde_json::{Value, json};

use super::bucket::Bucket;
use super::kit::{RecoveryKit, SETTINGS};
use super::requests::{
    archive, assert_present, create, create_tenant, download, get, lost, pause, protect, put, put_many,
    rename, send, undelete, wait_until_mirrored, wait_until_saved,
};

#[test]
#[ignore = "takes minutes"]
fn an_idle_single_server_lets_its_disk_sleep() {
    let node = Server::start();
    put(&node, &["/a"]);
    assert_present(&node, &["/a"]);
    // The hourly sums of these requests are stored after a minute.
    pause(80);
    let marker = tempfile::NamedTempFile::new().unwrap();
    // A group notes each minute that its history is complete.
    pause(70);
    let mut find = Command::new("find");
    find.arg(node.data())
        .args(["-type", "f", "!", "-name", "clock", "-newer"]);
    let changed = find.arg(marker.path()).output().unwrap();
    assert_success(&changed);
    assert_eq!(String::from_utf8(changed.stdout).unwrap(), "");
}

#[test]
#[ignore = "slow"]
fn an_idle_installation_uploads_nothing() {
    let [bucket, served, partner] = [(); 3].map(|()| Bucket::start());
    let node = Server::start_with(&SETTINGS);
    served.store.insert("a", b"/served/a").unwrap();
    partner.store.insert("outbox/a", b"/in/a").unwrap();
    let target = create(&node, "/targets", &served.target());
    let mirror = json!({"path": "/served", "mode": "bucket", "target": target, "refreshSeconds": 1});
    let mirror = format!("/mirrors/{}", create(&node, "/mirrors", &mirror));
    let from = json!({"target": create(&node, "/targets", &partner.target()), "path": "/outbox"});
    let flow = json!({"from": from, "to": {"path": "/in"}, "schedule": "* * * * *", "settleSeconds": 0});
    let run = format!("/flows/{}/run", create(&node, "/flows", &flow));
    send(&node, "POST", &run, &Value::Null);
    assert_present(&node, &["/in/a", "/served/a"]);
    protect(&node, &bucket);
    // The registry is saved some seconds after its last change.
    pause(3);
    wait_until_saved(&node);

    let writes = || [bucket.writes(), served.writes(), partner.writes()];
    let refreshed_at = || get(&node, &mirror)["status"]["refreshedAt"].take();
    let before = (writes(), refreshed_at());
    for _ in 0..4 {
        // The schedule alone polls only once a minute.
        send(&node, "POST", &run, &Value::Null);
        pause(3);
    }
    assert_eq!(writes(), before.0);
    assert_ne!(refreshed_at(), before.1);
}

/// Starts a node that evicts at once: its free space is between two and three times the low-water mark.
fn evicting_node() -> Server {
    let disk = rustix::fs::statvfs(std::env::temp_dir()).unwrap();
    let low_water_mib = ((disk.f_bavail * disk.f_frsize) >> 20) * 41 / 100;
    Server::start_with(&[SETTINGS[0], ("low_water_mib", &low_water_mib.to_string())])
}

#[test]
#[ignore = "slow"]
fn each_content_is_uploaded_once_and_comes_back() {
    let (bucket, own, node) = (Bucket::start(), Bucket::start(), evicting_node());
    let elsewhere = ["/archived/a", "/evicted/a", "/evicted/later"];
    let mirrored = ["/mirrored/a", "/mirrored/later"];
    put(&node, &elsewhere[..2]);
    put(&node, &["/plain/a", "/mirrored/deleted", mirrored[0]]);
    let target = create(&node, "/targets", &own.target());
    create(
        &node,
        "/mirrors",
        &json!({"path": "/mirrored", "prefix": "m", "target": target}),
    );
    let evicting = json!({"path": "/evicted", "prefix": "e", "mode": "bucket", "target": target});
    let evicting = format!("/mirrors/{}", create(&node, "/mirrors", &evicting));
    archive(&node, "/archived", &target);
    wait_until_mirrored(&node);
    poll_eq!(get(&node, &evicting)["status"]["cachedBytes"], 0);
    protect(&node, &bucket);

    put(&node, &[elsewhere[2], mirrored[1]]);
    rename(&node, "/plain/a", "/plain/b");
    rename(&node, "/plain", "/renamed");
    node.call("/api/delete", json!({"Filelist": ["/mirrored/deleted"]}));
    let tenant = create_tenant(&node, &json!({"name": "later"}));
    let token = node.login(&tenant);
    until(200, || {
        node.upload_as(&token, &[("f", "theirs", b"theirs")], None)
    });
    poll_eq!(own.store.keys("m/"), ["m/a", "m/later"]);
    wait_until_mirrored(&node);
    wait_until_saved(&node);
    assert_eq!(get(&node, "/admin/backups")["unprotected"], json!([]));
    for path in elsewhere {
        assert_eq!(
            (own.uploads_of(path).len(), bucket.uploads_of(path).len()),
            (1, 0),
            "{path}"
        );
    }
    let mut copies = bucket.writes();
    copies.retain(|write| write.contains("/.filegrid/contents/"));
    assert_eq!(
        copies.len(),
        ["/plain/a", "/mirrored/deleted", "theirs"].len() + mirrored.len(),
        "{copies:?}"
    );

    let kit = RecoveryKit::new(&node, &bucket);
    drop(node);
    let node = kit.recover();
    assert_present(&node, &elsewhere);
    assert_present(&node, &mirrored);
    assert_eq!(download(&node, &node.token, "/renamed/b"), "/plain/a");
    assert_eq!(download(&node, &node.login(&tenant), "/theirs"), "theirs");
    undelete(&node, "/mirrored/deleted");
    assert_present(&node, &["/mirrored/deleted"]);
    assert_eq!(lost(&node), [""; 0]);
}

#[test]
#[ignore = "slow"]
fn a_change_of_the_registry_does_not_send_a_large_tree_again() {
    let bucket = Bucket::start();
    let mut node = Server::start();
    node.begin_at_version_0_5();
    for batch in 0..6 {
        put_many(&node, &format!("{batch}{}", "n".repeat(240)), 1000, b"");
    }
    protect(&node, &bucket);
    let backups = || bucket.store.keys(".filegrid/backups/");
    let before = backups();
    let tenant = create_tenant(&node, &json!({"name": "later"}));
    wait_until_saved(&node);
    // A backup of the member would follow within two seconds, or ten times the duration of the last one.
    pause(10);
    assert_eq!(backups(), before);

    let kit = RecoveryKit::new(&node, &bucket);
    drop(node);
    kit.recover().login(&tenant);
}
