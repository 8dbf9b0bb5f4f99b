//! Tests of accidents of operators: nodes that return from snapshots, clones, and removed replicas.

use std::process::Command;

use filegrid_common::registry::GroupChange;
use filegrid_harness::process::{assert_success, run};
use filegrid_harness::signal::SuspendedProcess;
use filegrid_harness::{Patience, failed_start, node_command_with, poll, poll_eq, ports, until};
use serde_json::Value;
use tempfile::TempDir;

use super::Cluster;

const KEPT: &str = "keeps confirmed changes that its primary lacks";

/// Returns two nodes that have confirmed two files after a snapshot of the first node.
///
/// The member is stopped. Also returns the start that has the role.
fn cluster_after_a_snapshot() -> (Cluster, TempDir, u64) {
    let (mut cluster, snapshot) = (Cluster::replicated(2, &[]), tempfile::tempdir().unwrap());
    // With a fixed address, the second node can be asked for its position as soon as it runs.
    cluster.nodes[1].stop_in_order();
    cluster.nodes[1].set("relay", &ports::reserve_address().to_string());
    cluster.nodes[1].start_again();
    cluster.wait_for_groups();
    let epoch = cluster.group().unwrap().epoch;
    cluster.kill(0);
    let mut copy = Command::new("cp");
    copy.arg("-a")
        .arg(cluster.nodes[0].data())
        .arg(snapshot.path().join("data"));
    assert_success(&run(&mut copy));
    cluster.nodes[0].start_again();
    cluster.wait_until(|group| group.epoch > epoch);
    cluster.wait_for_primary(0);
    cluster.wait_for_groups();
    let start = cluster.group().unwrap().start;
    cluster.member.stop();
    for name in ["new", "newer"] {
        until(200, || {
            cluster.nodes[0].upload(&[("f", name, name.as_bytes())], None)
        });
    }
    (cluster, snapshot, start)
}

/// Starts the first node from the snapshot, and then the member.
fn restore(cluster: &mut Cluster, snapshot: &TempDir) {
    cluster.kill(0);
    cluster.replace_disk(0);
    let mut copy = Command::new("cp");
    copy.arg("-a")
        .arg(snapshot.path().join("data/."))
        .arg(cluster.nodes[0].data());
    assert_success(&run(&mut copy));
    cluster.nodes[0].start_again();
    cluster.member.start();
}

#[test]
#[ignore = "slow"]
fn a_newer_backup_takes_over() {
    let (mut cluster, snapshot, start) = cluster_after_a_snapshot();
    // Otherwise the backup would take over only because the primary is silent.
    let suspended = SuspendedProcess::begin(&cluster.nodes[1]);
    restore(&mut cluster, &snapshot);
    cluster.wait_until(|group| group.start != start);
    drop(suspended);
    cluster.nodes[0].wait_for_log("a backup has newer changes");
    cluster.wait_for_primary(0);
    assert_eq!(until(200, || cluster.nodes[0].get("/newer")).text(), "newer");
}

#[test]
#[ignore = "slow"]
fn nodes_that_start_together_tell_each_other_their_positions() {
    let (mut cluster, snapshot, _) = cluster_after_a_snapshot();
    cluster.kill(1);
    cluster.nodes[1].start_again();
    restore(&mut cluster, &snapshot);
    assert_eq!(until(200, || cluster.nodes[0].get("/newer")).text(), "newer");
    cluster.wait_for_groups();
}

#[test]
#[ignore = "slow"]
fn replicas_that_have_parted_are_both_kept_until_the_operator_chooses() {
    let (mut cluster, snapshot, _) = cluster_after_a_snapshot();
    cluster.kill(1);
    restore(&mut cluster, &snapshot);
    for name in ["a", "b", "c"] {
        until(200, || cluster.nodes[0].upload(&[("f", name, b"1")], None));
    }
    assert_eq!(cluster.nodes[0].get("/new").status, 404);
    cluster.nodes[1].expect_log(KEPT);
    cluster.nodes[1].start_again();
    poll_eq!(cluster.nodes[1].metric("filegrid_replicas_newer"), 1.0);
    assert_eq!(cluster.group().unwrap().in_sync.len(), 1);

    cluster.wait_for_learner_obstacle(0, 1, "newer-changes");
    let (group, learner) = (cluster.ids[0], cluster.ids[1]);
    let age = format!("group {group:016x} on node {learner:016x} has no changes after 20");
    let operator = cluster.member.operator();
    poll(|| cluster.member.wait(operator.list_groups()).text.contains(&age));
    let force = |cluster: &Cluster| {
        let operator = cluster.member.operator();
        cluster
            .member
            .wait(async { Ok::<_, String>(operator.force_primary(group, learner, false).await) })
    };
    assert!(force(&cluster).unwrap_err().contains("runs and is in sync"));
    cluster.nodes.iter_mut().for_each(|node| node.allow_log("lost"));
    cluster.kill(0);
    let forced = Patience::USUAL.poll(|| force(&cluster)).text;
    assert!(forced.contains(&age), "{forced}");
    assert_eq!(until(200, || cluster.nodes[1].get("/newer")).text(), "newer");
    cluster.nodes[0].start_again();
    cluster.wait_for_primary(0);
    assert_eq!(until(200, || cluster.nodes[0].get("/new")).text(), "new");
    assert!(cluster.nodes[1].metric("filegrid_replicas_newer") < 1.0);
}

#[test]
#[ignore = "slow"]
fn the_clone_of_a_running_node_is_refused() {
    let (mut cluster, clone) = (Cluster::replicated(2, &[]), tempfile::tempdir().unwrap());
    let data = clone.path().join("data");
    cluster.nodes[0].stop_in_order();
    assert_success(&run(Command::new("cp")
        .arg("-a")
        .args([cluster.nodes[0].data(), &data])));
    cluster.nodes[0].start_again();
    cluster.wait_for_primary(0);
    let settings = cluster.member.settings();
    let settings: Vec<_> = settings
        .iter()
        .map(|(key, value)| (*key, value.as_str()))
        .collect();
    let refused = failed_start(&node_command_with(&data, &settings), "");
    let log = String::from_utf8_lossy(&refused.stderr);
    assert!(log.contains("another process runs as this node at"), "{log}");
    until(200, || cluster.nodes[0].upload(&[("f", "a", b"1")], None));
}

#[test]
#[ignore = "slow"]
fn the_removal_of_a_replica_warns_of_fewer_copies() {
    let cluster = Cluster::replicated(2, &[]);
    let (operator, change) = (
        cluster.member.operator(),
        GroupChange::RemoveReplica(cluster.ids[1]),
    );
    let shown = cluster
        .member
        .wait(operator.change_group(cluster.ids[0], change))
        .text;
    assert!(
        shown.contains("warning: fewer copies than the setting"),
        "{shown}"
    );
    let node = &cluster.nodes[0];
    let status = || {
        node.ask_admin(node.operator_token(), "GET", "/admin/status", &Value::Null)
            .text()
    };
    poll(|| status().contains("FilegridCopiesReduced"));
}
