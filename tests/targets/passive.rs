//! A passive node serves an old backup, and has no effect outside of it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use filegrid_harness::limits::set_limits;
use filegrid_harness::process::assert_success;
use filegrid_harness::receiver::Receiver;
use filegrid_harness::{Server, blobs, poll, poll_eq};
use serde_json::{Value, json};

use crate::targets::damaged_reads::{Site, files};
use crate::targets::recovery::with_node_of_cluster;
use crate::targets::servers::TargetServer;

/// Messages of a node whose member is new.
const NEW_MEMBER_MESSAGES: [&str; 2] = [
    "the metadata cluster has lost its registry",
    "the log no longer has the changes",
];

fn copy(from: &Path, to: &Path) {
    assert_success(&Command::new("cp").arg("-a").args([from, to]).output().unwrap());
}

/// Stops a node, and returns a directory with a copy of its `DATA` as `data`.
fn back_up(node: &mut Server) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    node.stop_in_order();
    copy(node.data(), &directory.path().join("data"));
    directory
}

/// Returns the settings of a running node.
fn settings_of(node: &Server) -> Vec<(String, String)> {
    let variables = std::fs::read(format!("/proc/{}/environ", node.pid())).unwrap();
    let variables = String::from_utf8_lossy(&variables).into_owned();
    let settings = variables
        .split('\0')
        .filter_map(|variable| variable.strip_prefix("FILEGRID_")?.split_once('='));
    settings
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

fn start_passive(backup: tempfile::TempDir, original: &Server, settings: &[(String, String)]) -> Server {
    let settings: Vec<_> = settings
        .iter()
        .map(|(key, value)| (key.as_str(), value.as_str()))
        .collect();
    let (keys, token) = (original.keys().to_vec(), original.operator_token());
    let mut node = Server::start_on(backup, keys, token, &settings, |command| {
        command.arg("--passive");
    });
    for message in NEW_MEMBER_MESSAGES {
        node.allow_log(message);
    }
    node
}

#[track_caller]
fn create(node: &Server, route: &str, fields: &Value) -> String {
    let created = node.json(&node.token, route, fields);
    assert_eq!(created.status, 201, "{}", created.text());
    format!("{route}/{}", created.json()["id"].as_str().unwrap())
}

fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let read = |path: PathBuf| (path.clone(), std::fs::read(path).unwrap());
    files(directory).into_iter().map(read).collect()
}

#[test]
#[ignore = "slow"]
fn a_passive_node_reads_archived_files_and_runs_no_jobs() {
    let (mut site, receiver) = (Site::start(), Receiver::start());
    // As on a node that has joined a cluster, the embedded member of the backup is older than its registry.
    let early = back_up(&mut site.server);
    site.server.set("webhook_networks", "127.0.0.1");
    site.server.start_again();
    let node = &site.server;
    node.put("/old/a", b"archived");
    site.archive("/old");
    node.put("/in/a", b"mirrored");
    let mirror = create(node, "/mirrors", &json!({"path": "/in", "target": site.target}));
    poll_eq!(site.get(&mirror)["status"]["isCurrent"], true);
    let webhook = create(node, "/webhooks", &json!({"url": receiver.url()}));
    let rule = json!({"path": "/in", "action": "delete", "olderThanDays": 100});
    let rule = create(node, "/retention", &rule);
    let settings = settings_of(node);
    let backup = back_up(&mut site.server);
    std::fs::remove_dir_all(backup.path().join("data/meta")).unwrap();
    copy(&early.path().join("data/meta"), &backup.path().join("data/meta"));
    let (objects, attempts) = (contents(site.objects.path()), receiver.attempts().len());

    let mut node = start_passive(backup, &site.server, &settings);
    node.call("/api/delete", json!({"Filelist": ["/in/a"]}));
    node.put("/in/b", b"new");
    assert_eq!(node.get("/old/a").text(), "archived");
    for (resource, action) in [(&mirror, "verify"), (&webhook, "test"), (&rule, "run")] {
        assert_eq!(node.request(&node.token, "GET", resource, &[], b"").status, 200);
        node.request(&node.token, "POST", &format!("{resource}/{action}"), &[], b"")
            .is_problem(409);
    }
    let test = format!("/admin/targets/{}/test", site.target);
    let test = node.ask_admin(node.operator_token(), "POST", &test, &Value::Null);
    assert!(test.text().contains("--passive"), "{}", test.text());
    poll_eq!(node.tree(), ["/", "/in", "/in/b", "/old", "/old/a"]);
    set_limits(&node, None, &json!({"binDays": 0}));

    // An active node empties such a bin a second after its start. The garbage collection runs on the same thread,
    // four times a second. So that thread has run all its tasks of the first two seconds after nine collections.
    let node = start_passive(back_up(&mut node), &site.server, &settings);
    for _ in 0..9 {
        node.put("/garbage", &[0; 600_000]);
        assert_eq!(blobs(node.data()).len(), 1);
        node.put("/garbage", b"");
        poll_eq!(blobs(node.data()).len(), 0);
    }
    let bin = node.request(&node.token, "GET", "/bin", &[], b"").json();
    assert_eq!(bin["items"][0]["path"], "/in/a");
    assert!(contents(site.objects.path()) == objects);
    assert_eq!(receiver.attempts().len(), attempts);
}

#[test]
#[ignore = "slow"]
fn a_passive_copy_with_the_settings_of_a_cluster_leaves_its_node_running() {
    with_node_of_cluster(|mut node, _| {
        node.allow_log("metadata cluster unreachable");
        node.put("/a", b"old");
        let backup = back_up(&mut node);
        node.start_again();
        node.put("/a", b"new");
        let passive = start_passive(backup, &node, &settings_of(&node));
        assert_eq!(passive.get("/a").text(), "old");
        passive.put("/copy", b"1");
        poll_eq!(passive.tree(), ["/", "/a", "/copy"]);
        node.put("/live", b"1");
        poll_eq!(node.tree(), ["/", "/a", "/live"]);
        assert_eq!(node.get("/a").text(), "new");
    });
}

#[test]
#[ignore = "needs python3, python:moto.server"]
fn a_passive_node_restores_no_cold_object() {
    let mut store = TargetServer::s3();
    let mut node = Server::start_with(&[("target_networks", "127.0.0.1")]);
    node.put("/in/a", b"cold");
    store.target["storageClass"] = json!("GLACIER");
    let target = create(&node, "/targets", &store.target).replace("/targets/", "");
    let rule = json!({"path": "/in", "action": "archive", "olderThanDays": 0, "target": target});
    let rule = create(&node, "/retention", &rule);
    node.request(&node.token, "POST", &format!("{rule}/run"), &[], b"");
    poll(|| {
        node.request(&node.token, "GET", &rule, &[], b"").json()["status"]["lastRun"]["endedAt"].is_i64()
    });
    let settings = settings_of(&node);
    let passive = start_passive(back_up(&mut node), &node, &settings);
    // This store would restore the object at once.
    for _ in 0..2 {
        poll(|| {
            let refused = passive.get("/in/a");
            refused.is_problem(503);
            refused.text().contains("a passive node restores nothing")
        });
    }
}
