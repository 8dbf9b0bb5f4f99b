//! How an operator protects an installation, and learns that backups have ended.

use std::collections::BTreeSet;
use std::process::Command;

use filegrid_harness::process::{assert_success, run};
use filegrid_harness::{Patience, Server, built_programs, poll, poll_for};
use serde_json::{Value, json};

use super::bucket::Bucket;
use super::kit::SETTINGS;
use super::requests::{create, entries, get, items, protect, put, put_many, send, wait_until_saved};

const CREDENTIALS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")];

/// Runs `filegridctl`, asserts its exit code, and returns what it has printed.
#[track_caller]
pub(super) fn ctl(node: &Server, arguments: &[&str], code: i32) -> String {
    let output = run(node.operator_command().envs(CREDENTIALS).args(arguments));
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

pub(super) fn target_id(node: &Server) -> String {
    items(node, "/admin/targets")[0]["id"]
        .as_str()
        .unwrap()
        .to_owned()
}

#[track_caller]
fn wait_for_text(node: &Server, route: &str, text: &str) {
    poll_for(|| get(node, route).to_string(), |body| body.contains(text));
}

#[test]
fn one_command_protects_and_prints_a_restore_command_that_works() {
    let (bucket, node) = (Bucket::start(), Server::start());
    put(&node, &["/a"]);
    let endpoint = &bucket.restore_options()[1];
    let protect = |code| ctl(&node, &["protect", "s3://files/anna's site", endpoint], code);
    assert!(ctl(&node, &["backups"], 1).contains("run filegridctl protect"));
    bucket.refuse(|_, _| true);
    assert!(protect(1).contains("cannot use the bucket"));
    assert!(items(&node, "/admin/targets").is_empty());

    bucket.refuse(|_, _| false);
    let text = protect(0);
    assert!(text.contains("secrets key"), "{text}");
    // Nobody must act while the first backup is on its way.
    ctl(&node, &["status"], 0);
    assert_eq!(protect(0), text);
    assert_eq!(items(&node, "/admin/targets").len(), 1);
    wait_until_saved(&node);
    assert!(ctl(&node, &["backups"], 0).contains("last backup 20"));
    poll(|| get(&node, "/admin/status")["lastBackupAt"].is_i64());
    assert!(node.metric("filegrid_backup_timestamp_seconds") > 0.0);
    assert!(ctl(&node, &["reclaim"], 1).contains("superseded"));

    let directory = tempfile::tempdir().unwrap();
    std::fs::copy(node.data().join("secrets.key"), directory.path().join("KEY_FILE")).unwrap();
    let mut shell = Command::new("/bin/sh");
    shell
        .current_dir(directory.path())
        .envs(CREDENTIALS)
        .env("PATH", built_programs::directory());
    assert_success(&run(
        shell.args(["-c", &format!("{} --check", text.lines().last().unwrap())])
    ));
}

#[test]
#[ignore = "slow"]
fn a_served_bucket_that_is_read_only_asks_nobody_to_act() {
    let bucket = Bucket::start();
    let served = Bucket::start();
    let mut node = Server::start_with(&SETTINGS);
    node.allow_log("backup");
    node.allow_log("mirror");
    protect(&node, &bucket);
    served.refuse(|_, _| true);
    let target = create(&node, "/targets", &served.target());
    let mirror = json!({"path": "/served", "mode": "bucket", "target": target});
    create(&node, "/mirrors", &mirror);
    wait_for_text(&node, "/admin/backups", "AccessDenied");
    ctl(&node, &["status"], 0);
}

#[test]
fn protection_survives_other_changes_and_ends_visibly() {
    let (bucket, mut node) = (Bucket::start(), Server::start());
    node.allow_log("backup");
    protect(&node, &bucket);
    let id = target_id(&node);
    let route = format!("/admin/targets/{id}");
    assert_eq!(
        send(&node, "PATCH", &route, &json!({"name": "other"}))["protects"],
        true
    );
    for (method, body) in [
        ("PATCH", json!({"enabled": false})),
        ("PATCH", json!({"protects": false})),
        ("DELETE", Value::Null),
    ] {
        send(
            &node,
            "POST",
            &format!("/admin/backups/protect?target={id}"),
            &json!({}),
        );
        assert_eq!(get(&node, "/admin/backups")["targets"][0]["protects"], true);
        wait_for_text(&node, "/admin/backups", r#""isProtected":true"#);
        send(&node, method, &route, &body);
        assert_eq!(get(&node, "/admin/backups")["isProtected"], false);
        wait_for_text(&node, "/admin/backups", node.association());
        if body["enabled"] == false {
            wait_for_text(&node, "/admin/jobs", "is disabled");
        }
    }
}

#[test]
fn only_a_readable_unreserved_bucket_of_the_operator_protects() {
    let (bucket, node) = (Bucket::start(), Server::start_with(&SETTINGS));
    let with = |name: &str, value: &str| {
        let mut fields = bucket.target();
        (fields["protects"], fields[name]) = (true.into(), value.into());
        fields
    };
    let directory = json!({"name": "a", "kind": "directory", "path": node.data(), "protects": true});
    let mut replies = vec![(
        node.json(&node.token, "/targets", &with("name", "a")),
        "of the operator",
    )];
    for (fields, reason) in [
        (with("storageClass", "GLACIER"), "not cold"),
        (with("association", node.association()), "reserved"),
        (with("checksum", "none"), "verified uploads"),
        (directory, "only a bucket"),
    ] {
        for route in ["/admin/targets", "/admin/backups/protect"] {
            replies.push((
                node.ask_admin(node.operator_token(), "POST", route, &fields),
                reason,
            ));
        }
    }
    for (reply, reason) in replies {
        assert!(
            reply.status == 400 && reply.text().contains(reason),
            "{}",
            reply.text()
        );
    }
    assert!(bucket.writes().is_empty());
}

#[test]
fn tenants_reach_no_backup_through_a_protecting_target() {
    let (bucket, mut node) = (Bucket::start(), Server::start());
    node.allow_log(" WARN ");
    put(&node, &["/a", "/out/b", "/out/.filegrid/contents/planted"]);
    protect(&node, &bucket);
    assert!(items(&node, "/targets").is_empty());
    let (target, local) = (target_id(&node), json!({"path": "/in"}));
    let fetch = |path: &str| {
        let from = json!({"target": target, "path": path});
        json!({"from": from, "to": local, "schedule": "0 0 1 1 *", "exclude": []})
    };
    for path in [".filegrid", ".filegrid/contents", "../.filegrid/state"] {
        for (route, fields) in [
            ("/flows", fetch(&format!("/{path}"))),
            (
                "/flows",
                json!({"from": local, "to": {"target": target, "path": format!("/{path}")}}),
            ),
            ("/mirrors", json!({"path": "/", "target": target, "prefix": path})),
        ] {
            assert_eq!(node.json(&node.token, route, &fields).status, 400, "{fields}");
        }
    }

    let own = node.association();
    let contents = || bucket.store.keys(&format!("{own}/.filegrid/contents/"));
    let saved = contents();
    assert_eq!(saved.len(), 3);
    bucket.store.insert(&format!("{own}/foreign"), b"1").unwrap();
    assert_eq!(node.json(&node.token, "/flows", &fetch("/")).status, 400);
    create(
        &node,
        "/mirrors?confirm=true",
        &json!({"path": "/out", "target": target, "mode": "bucket"}),
    );
    poll(|| node.get("/out/foreign").status == 200 && bucket.store.content(&format!("{own}/b")).is_some());
    assert_eq!(entries(&node, "/out/.filegrid/contents").len(), 1);
    assert_eq!(items(&node, "/targets").len(), 1);
    let now = contents();
    assert!(
        saved.iter().all(|key| now.contains(key)) && !now.concat().contains("planted"),
        "{now:?}"
    );
}

#[test]
fn a_second_association_does_not_end_backups_silently() {
    let (bucket, mut node) = (Bucket::start(), Server::start_with(&SETTINGS));
    node.allow_log("backup");
    let target = create(&node, "/targets", &bucket.target());
    create(&node, "/mirrors", &json!({"path": "/", "target": target}));
    wait_until_saved(&node);
    create(&node, "/admin/associations", &json!({"name": "second"}));
    wait_for_text(&node, "/admin/jobs", r#""kind":"backup""#);
    wait_for_text(&node, "/admin/status", "FilegridBackupStale");
    assert!(ctl(&node, &["jobs"], 1).contains("filegridctl protect"));
    let text = ctl(&node, &["backups"], 1);
    assert!(
        text.contains(node.association()) && text.contains("second"),
        "{text}"
    );
    assert!(items(&node, "/jobs").iter().all(|job| job["kind"] != "backup"));
}

#[test]
#[ignore = "slow"]
fn a_served_bucket_that_nobody_can_write_leaves_the_backups_current() {
    let (bucket, served, mut node) = (Bucket::start(), Bucket::start(), Server::start_with(&SETTINGS));
    node.allow_log("backup");
    served.store.insert("a", b"/served/a").unwrap();
    served.refuse(|_, _| true);
    let target = create(&node, "/targets", &served.target());
    create(
        &node,
        "/mirrors",
        &json!({"path": "/served", "mode": "bucket", "target": target}),
    );
    wait_for_text(&node, "/admin/jobs", r#""kind":"backup""#);
    protect(&node, &bucket);
    poll(|| {
        items(&node, "/admin/jobs")
            .iter()
            .all(|job| job["kind"] != "backup")
    });
}

#[test]
#[ignore = "slow"]
fn many_refused_contents_hold_up_no_other_file_and_are_copied_later() {
    let (bucket, mut node) = (Bucket::start(), Server::start());
    node.allow_log("backup");
    protect(&node, &bucket);
    bucket.refuse(|_, body| body == b"refused");
    for batch in ["a", "b"] {
        put_many(&node, batch, 700, b"refused");
    }
    Patience::CLUSTER.poll(|| match BTreeSet::from_iter(bucket.uploads_of("refused")).len() {
        1400 => Ok(()),
        tried => Err(tried),
    });
    put(&node, &["/later"]);
    poll(|| !bucket.uploads_of("/later").is_empty());
    assert_eq!(get(&node, "/admin/backups")["isProtected"], false);

    bucket.refuse(|_, _| false);
    wait_until_saved(&node);
    let contents = format!("{}/.filegrid/contents/", node.association());
    assert_eq!(bucket.store.count_objects(&contents), 1401);
}
