//! Tests of mirrors and archives in a group.

use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;

use filegrid_common::registry::RegistryCommand;
use filegrid_harness::machine::Volume;
use filegrid_harness::signal::SuspendedProcess;
use filegrid_harness::teardown::target_directory;
use filegrid_harness::{Server, poll, poll_eq, random_bytes, until};
use filegrid_meta::cluster_state::StoreCommand;
use filegrid_test_s3::{Store, serve};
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
fn a_reserved_target_keeps_its_names_after_a_failover() {
    let disk = target_directory();
    let mut cluster = Cluster::replicated(2, &[("target_directories", "/")]);
    let first = &cluster.nodes[0];
    let fields =
        json!({"name": "own", "kind": "directory", "path": &*disk, "association": first.association()});
    let target = first
        .ask_admin(first.operator_token(), "POST", "/admin/targets", &fields)
        .json()["id"]
        .take();
    let mirror = create(
        first,
        "/mirrors",
        &json!({"path": "/in", "prefix": "in", "target": target}),
    );
    first.put("/in/before", b"before");
    first.put("/old/file", b"archived");
    assert_eq!(archive(first, "/old", &target)["files"], 1);
    wait_for_mirror(first, &mirror);
    cluster.kill(0);
    let second = &cluster.nodes[1];
    assert_eq!(until(200, || second.get("/old/file")).text(), "archived");
    second.put("/in/after", b"after");
    for name in ["before", "after"] {
        poll_eq!(
            std::fs::read_to_string(disk.join("in").join(name)).ok(),
            Some(name.to_owned())
        );
    }
    assert!(!disk.join(second.association()).exists());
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

#[test]
#[ignore = "takes minutes; needs loop, mkfs.ext4, root"]
fn ten_volumes_pass_into_a_bucket_through_a_failover() {
    const ROUNDS: usize = 400;
    let store = Arc::new(Store::open(&target_directory().join("objects")).unwrap());
    let (listener, served) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::clone(&store));
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || serve(&listener, None, &served));
    let settings = [
        ("target_networks", "127.0.0.1"),
        ("log_segment_mib", "8"),
        ("low_water_mib", "32"),
        ("token_lifetime_s", "86400"),
    ];
    let mut cluster = Cluster::start(2, &settings);
    for node in &mut cluster.nodes {
        Volume::move_node(node, "mkfs.ext4", &[]);
    }
    cluster.enable();
    let target = json!({"name": "s3", "kind": "s3", "endpoint": endpoint, "bucket": "files",
        "accessKeyId": "a", "secretAccessKey": "b"});
    let target = create(&cluster.nodes[0], "/targets", &target);
    let mirror = create(
        &cluster.nodes[0],
        "/mirrors",
        &json!({"target": target.rsplit('/').next(), "mode": "bucket"}),
    );
    let bytes = random_bytes((8 << 20) + ROUNDS, 1);
    // One large file and 21 small ones: 10 MiB.
    let files = |round: usize| {
        let content = |number| &bytes[round + number..][..if number == 0 { 8 << 20 } else { 100_000 }];
        Vec::from_iter((0..22).map(|number| (format!("{round}/{number}"), content(number))))
    };
    for round in 0..ROUNDS {
        if round == ROUNDS / 2 {
            cluster.kill(0);
            until(200, || cluster.nodes[1].get("/0/1"));
        }
        for (name, content) in files(round) {
            cluster.nodes[round * 2 / ROUNDS].put(&format!("/{name}"), content);
        }
    }
    wait_for_mirror(&cluster.nodes[1], &mirror);
    for (index, (name, content)) in (0..ROUNDS).flat_map(files).enumerate() {
        assert!(store.content(&name).unwrap() == content, "{name}");
        assert!(
            index % 23 > 0 || cluster.nodes[1].get(&format!("/{name}")).body == content,
            "{name}"
        );
    }
}
