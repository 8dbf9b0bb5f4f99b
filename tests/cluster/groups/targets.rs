//! Tests of mirrors and archives in a group.

use std::path::Path;

use filegrid_common::registry::RegistryCommand;
use filegrid_harness::signal::SuspendedProcess;
use filegrid_harness::teardown::target_directory;
use filegrid_harness::{Server, poll, poll_eq, until};
use filegrid_meta::cluster_state::StoreCommand;
use serde_json::{Value, json};

use super::Cluster;
use super::failover::get_json;

/// Creates a resource, and returns its route.
pub(super) fn create(node: &Server, route: &str, fields: &Value) -> String {
    let created = until(201, || node.json(&node.token, route, fields)).json();
    format!("{route}/{}", created["id"].as_str().unwrap())
}

/// Creates a target, and returns its ID.
pub(super) fn directory_target(node: &Server, path: &Path) -> Value {
    let fields = json!({"name": path.file_name().unwrap().to_str(), "kind": "directory", "path": path});
    let created = node.ask_admin(node.operator_token(), "POST", "/admin/targets", &fields);
    assert_eq!(created.status, 201, "{}", created.text());
    created.json()["id"].clone()
}

/// Archives a directory, and returns the run.
pub(super) fn archive(node: &Server, path: &str, target: &Value) -> Value {
    let rule = create(
        node,
        "/retention",
        &json!({"path": path, "action": "archive", "olderThanDays": 0, "target": target}),
    );
    let run = create(node, &format!("{rule}/run"), &json!({})).replace("/run/", "/runs/");
    poll(|| !get_json(node, &run)["endedAt"].is_null());
    get_json(node, &run)
}

pub(super) fn wait_for_mirror(node: &Server, mirror: &str) {
    poll_eq!(get_json(node, mirror)["status"]["isCurrent"], true);
}

#[test]
#[ignore = "slow"]
fn an_archive_needs_a_directory_that_the_backup_sees() {
    let shared = target_directory();
    let mut cluster = Cluster::replicated(2, &[("target_directories", "/")]);
    let node = &cluster.nodes[0];
    node.put("/a/file", b"a");
    node.put("/b/file", b"b");
    let own = target_directory();
    // Only the primary's process has this path, as only its machine would have a local disk.
    let local = format!("/proc/self/task/{}/root{}", node.pid(), own.display());
    let run = archive(node, "/a", &directory_target(node, Path::new(&local)));
    assert!(
        run["error"]
            .to_string()
            .contains("another node does not see the directory"),
        "{run}"
    );
    let run = archive(node, "/b", &directory_target(node, &shared));
    assert_eq!(run["files"], 1, "{run}");
    assert_eq!(
        std::fs::read_dir(&shared).unwrap().count(),
        1,
        "the probe must be gone"
    );
    cluster.kill(0);
    for name in ["a", "b"] {
        assert_eq!(
            until(200, || cluster.nodes[1].get(&format!("/{name}/file"))).text(),
            name
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_mirror_repairs_the_last_request_of_a_primary_that_wakes_up() {
    let disk = target_directory();
    let cluster = Cluster::replicated(2, &[("target_directories", "/")]);
    let (first, second) = (&cluster.nodes[0], &cluster.nodes[1]);
    let mirror = create(
        first,
        "/mirrors",
        &json!({"path": "/", "target": directory_target(first, &disk)}),
    );
    let stopped = SuspendedProcess::begin(first);
    // The role must not return, since each start lists the target too.
    cluster
        .member
        .propose(&StoreCommand::Registry(RegistryCommand::Drain {
            node: cluster.ids[0],
            drained: true,
        }));
    until(200, || second.upload(&[("f", "a", b"new")], None));
    let object = disk.join(first.association()).join("a");
    poll(|| object.exists());
    wait_for_mirror(second, &mirror);
    let epoch = cluster.group().unwrap().epoch;
    std::fs::remove_file(&object).unwrap();
    drop(stopped);
    poll(|| std::fs::read(&object).is_ok_and(|bytes| bytes == b"new"));
    assert_eq!(cluster.group().unwrap().epoch, epoch);
}
