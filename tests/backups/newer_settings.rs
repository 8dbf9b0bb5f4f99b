//! Restores at which the settings are newer than the files.

use std::sync::Arc;

use filegrid_harness::ftp::PASSWORD;
use filegrid_harness::{Server, poll};
use serde_json::{Value, json};

use super::bucket::{Bucket, Saved};
use super::kit::{RecoveryKit, SETTINGS};
use super::requests::{assert_present, create, get, moment, protect, put, send, wait_until_saved};

fn protected_node() -> (Server, Arc<Bucket>) {
    let settings = [SETTINGS[0], ("webhook_networks", "127.0.0.1")];
    let (bucket, mut node) = (Bucket::start(), Server::start_with(&settings));
    node.allow_log("backup");
    put(&node, &["/videos/legal/a"]);
    protect(&node, &bucket);
    (node, bucket)
}

/// Creates an object, and returns its route.
fn add(node: &Server, route: &str, fields: &Value) -> String {
    format!("{route}/{}", create(node, route, fields))
}

/// Restores a server of whose last change the bucket has only the registry.
fn restore_after(node: Server, bucket: &Arc<Bucket>, change: impl FnOnce(&Server)) -> Server {
    wait_until_saved(&node);
    bucket.refuse(|key, _| Saved::by(key) != Some(Saved::Registry));
    let count = bucket.registry_rounds();
    change(&node);
    poll(|| bucket.registry_rounds() > count);
    let kit = RecoveryKit::new(&node, bucket);
    drop(node);
    let restored = kit.restore(&[]);
    bucket.refuse(|_, _| false);
    kit.start(restored, &[])
}

fn is_enabled(node: &Server, route: &str) -> bool {
    get(node, route)["enabled"].as_bool().unwrap()
}

/// Creates a rule that deletes all videos except `legal`, and the rule for that exception.
fn add_rules(node: &Server, exception: &Value) -> [String; 2] {
    let deleting = json!({"path": "/videos", "action": "delete", "olderThanDays": 0});
    [exception, &deleting].map(|rule| add(node, "/retention", rule))
}

#[test]
#[ignore = "slow"]
fn a_changed_keep_rule_stays_and_the_rule_above_it_stops() {
    let (node, bucket) = protected_node();
    let [keeping, deleting] = add_rules(&node, &json!({"path": "/videos/legal", "action": "keep"}));
    let node = restore_after(node, &bucket, |node| {
        send(node, "PATCH", &keeping, &json!({"match": "*"}));
    });
    assert!(is_enabled(&node, &keeping) && !is_enabled(&node, &deleting));
    assert_present(&node, &["/videos/legal/a"]);
}

#[test]
#[ignore = "slow"]
fn the_rule_above_a_deleted_rule_stops() {
    let (node, bucket) = protected_node();
    let longer = json!({"path": "/videos/legal", "action": "delete", "olderThanDays": 3650});
    let [longer, deleting] = add_rules(&node, &longer);
    let node = restore_after(node, &bucket, |node| {
        send(node, "DELETE", &longer, &Value::Null);
    });
    assert!(!is_enabled(&node, &deleting));
}

#[test]
#[ignore = "slow"]
fn the_rule_above_an_archive_with_a_changed_target_stops() {
    let (node, bucket) = protected_node();
    let store = Bucket::start();
    let id = create(&node, "/targets", &store.target());
    let archive = json!({"path": "/videos/legal", "action": "archive", "target": id, "olderThanDays": 3650});
    let [archive, deleting] = add_rules(&node, &archive);
    let target = format!("/targets/{id}");
    let node = restore_after(node, &bucket, |node| {
        send(node, "PATCH", &target, &json!({"name": "changed"}));
    });
    assert!(!is_enabled(&node, &archive) && !is_enabled(&node, &deleting));
}

#[test]
#[ignore = "slow"]
fn a_new_mirror_does_not_export_the_files_of_an_emptied_directory() {
    let ((node, bucket), partner) = (protected_node(), Bucket::start());
    let target = create(&node, "/targets", &partner.target());
    let [_, deleting] = add_rules(&node, &json!({"path": "/videos/legal", "action": "keep"}));
    let mut mirror = String::new();
    let node = restore_after(node, &bucket, |node| {
        node.call("/api/delete", json!({"Filelist": ["/videos/legal/a"]}));
        let fields = json!({"path": "/videos", "mode": "copy", "target": target});
        mirror = add(node, "/mirrors", &fields);
    });
    assert!(!is_enabled(&node, &mirror) && is_enabled(&node, &deleting));
    assert_present(&node, &["/videos/legal/a"]);
}

#[test]
#[ignore = "slow"]
fn the_mirror_of_a_changed_target_stops() {
    let ((node, bucket), partner) = (protected_node(), Bucket::start());
    let id = create(&node, "/targets", &partner.target());
    let mirror = add(&node, "/mirrors", &json!({"path": "/videos", "target": id}));
    let target = format!("/targets/{id}");
    let node = restore_after(node, &bucket, |node| {
        send(node, "PATCH", &target, &json!({"name": "changed"}));
    });
    assert!(!is_enabled(&node, &mirror) && is_enabled(&node, &target));
}

#[test]
#[ignore = "slow"]
fn a_provider_stops_unless_the_roles_are_those_of_the_files() {
    let (node, bucket) = protected_node();
    let fields = json!({
        "name": "Company", "kind": "oidc", "issuer": "https://id.invalid", "clientId": "files", "clientSecret": "a",
        "rules": [{"group": "*", "role": "colleague", "chroot": "/"}],
    });
    let provider = add(&node, "/providers", &fields);
    let edit = |node: &Server, rights: &[&str]| {
        let folders = json!({"folders": [{"name": "videos", "rights": rights}]});
        send(node, "PATCH", "/roles/colleague", &folders);
    };
    wait_until_saved(&node);
    let open = moment();
    edit(&node, &[]);
    wait_until_saved(&node);

    // In both restores, a person's first login would read files that the role has closed.
    let kit = RecoveryKit::new(&node, &bucket);
    let past = kit.start(kit.restore(&["--at", &open]), &["--passive"]);
    assert!(!is_enabled(&past, &provider));
    let node = restore_after(node, &bucket, |node| {
        node.call("/api/delete", json!({"Filelist": ["/videos/legal/a"]}));
        edit(node, &["list", "download"]);
    });
    assert!(!is_enabled(&node, &provider));
    send(&node, "PATCH", &provider, &json!({"enabled": true}));
}

#[test]
#[ignore = "slow"]
fn a_changed_webhook_stops() {
    let (node, bucket) = protected_node();
    let fields = json!({"url": bucket.target()["endpoint"], "paths": ["/other/*"]});
    let [changed, same] = [(); 2].map(|()| add(&node, "/webhooks", &fields));
    let node = restore_after(node, &bucket, |node| {
        send(node, "PATCH", &changed, &json!({"paths": ["/further/*"]}));
    });
    assert!(!is_enabled(&node, &changed) && is_enabled(&node, &same));
}

#[test]
#[ignore = "slow"]
fn the_token_of_a_lost_account_opens_no_account_with_its_id() {
    let bucket = Bucket::start();
    let mut node = Server::start();
    node.allow_log("backup");
    protect(&node, &bucket);
    bucket.refuse(|key, _| Saved::by(key).is_some());
    let id = node.add_account("lost", PASSWORD, "/lost", "RW");
    let login = json!({"username": "lost", "password": PASSWORD});
    let token = node.ask("", "POST", "/apiaccess/login", &login).json()["token"].take();
    let kit = RecoveryKit::new(&node, &bucket);
    drop(node);
    bucket.refuse(|_, _| false);

    let node = kit.recover();
    assert_eq!(node.add_account("new", PASSWORD, "/new", "RW"), id);
    let me = node.ask(token.as_str().unwrap(), "GET", "/me", &Value::Null);
    assert_eq!(me.status, 401);
}
