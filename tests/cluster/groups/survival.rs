//! One test for each cell of the table of failures in `docs/guides/keep-copies.md`.

use filegrid_harness::{poll_eq, until};

use super::{Cluster, assert_files, put_files};

/// Returns three nodes whose first one has files, with so many copies.
fn with_copies(count: u8) -> Cluster {
    let cluster = Cluster::start(3, &[]);
    if count > 1 {
        cluster.enable();
        let operator = cluster.member.operator();
        cluster
            .member
            .wait(operator.set_replication(|all| all.replicas = count));
    }
    put_files(&cluster.nodes[0], 1);
    if count > 1 {
        cluster.wait_until(|group| group.in_sync.len() == usize::from(count));
    }
    cluster
}

#[track_caller]
fn assert_unavailable(cluster: &Cluster, node: usize) {
    assert!(matches!(cluster.nodes[node].get("/1-100").status, 502 | 503));
}

/// Asserts that a node returns all files, and accepts new ones.
#[track_caller]
fn assert_continues(cluster: &Cluster, node: usize) {
    assert_files(&cluster.nodes[node], &[1]);
    put_files(&cluster.nodes[node], 2);
}

fn assert_survives_a_stop(copies: u8) {
    let mut cluster = with_copies(copies);
    cluster.kill(0);
    assert_continues(&cluster, 1);
}

fn assert_survives_a_lost_disk(copies: u8) {
    let mut cluster = with_copies(copies);
    cluster.kill(0);
    cluster.replace_disk(0);
    cluster.nodes[0].start_again();
    assert_continues(&cluster, 0);
}

#[test]
#[ignore = "slow"]
fn without_groups_the_files_of_a_stopped_node_are_unavailable() {
    let mut cluster = with_copies(1);
    cluster.kill(0);
    assert_unavailable(&cluster, 1);
    cluster.nodes[0].start_again();
    assert_continues(&cluster, 1);
}

#[test]
#[ignore = "slow"]
fn without_groups_a_lost_disk_takes_its_files() {
    let mut cluster = with_copies(1);
    cluster.kill(0);
    cluster.replace_disk(0);
    cluster.nodes[0].allow_log("lost");
    cluster.nodes[0].start_again();
    until(404, || cluster.nodes[1].get("/1-100"));
}

#[test]
#[ignore = "slow"]
fn without_groups_a_second_node_takes_only_its_own_files() {
    let mut cluster = with_copies(1);
    cluster.kill(1);
    cluster.kill(2);
    assert_continues(&cluster, 0);
}

#[test]
#[ignore = "slow"]
fn two_replicas_survive_a_stop() {
    assert_survives_a_stop(2);
}

#[test]
#[ignore = "slow"]
fn two_replicas_survive_a_lost_disk() {
    assert_survives_a_lost_disk(2);
}

#[test]
#[ignore = "slow"]
fn two_replicas_that_both_stop_wait_for_either() {
    let mut cluster = with_copies(2);
    let backup = cluster.backup();
    // Otherwise the primary could remove its backup first.
    cluster.member.stop();
    cluster.kill(0);
    cluster.kill(backup);
    cluster.member.start();
    assert_unavailable(&cluster, 3 - backup);
    cluster.nodes[backup].start_again();
    poll_eq!(cluster.nodes[3 - backup].get("/1-100").status, 200);
    assert_continues(&cluster, 3 - backup);
}

#[test]
#[ignore = "slow"]
fn three_replicas_survive_a_stop() {
    assert_survives_a_stop(3);
}

#[test]
#[ignore = "slow"]
fn three_replicas_survive_a_lost_disk() {
    assert_survives_a_lost_disk(3);
}

#[test]
#[ignore = "slow"]
fn three_replicas_survive_the_loss_of_two() {
    let mut cluster = with_copies(3);
    cluster.kill(0);
    cluster.kill(1);
    assert_continues(&cluster, 2);
}
