//! Tests of what replicas know of themselves: files that they lack, and copies that are not complete.

use filegrid_harness::{blobs, poll, poll_eq, random_bytes, until};
use serde_json::Value;

use super::{Cluster, assert_files, put_files};

const NO_REPLICA: &str = "no replica in sync has some large files";

/// Returns two nodes with the files of two seeds, whose rows are durable on both.
fn cluster_with_files() -> Cluster {
    let mut cluster = Cluster::replicated(2, &[]);
    for seed in [1, 2] {
        put_files(&cluster.nodes[0], seed);
    }
    cluster.nodes[1].stop_and_restart();
    cluster.wait_for_groups();
    cluster
}

fn lose_blobs(cluster: &Cluster, node: usize) {
    let lost = blobs(cluster.nodes[node].data());
    assert!(!lost.is_empty());
    lost.iter().for_each(|blob| std::fs::remove_file(blob).unwrap());
}

impl Cluster {
    /// Waits until the replica on a node reports a value for the group of the association.
    #[track_caller]
    fn wait_for_report(&self, node: usize, field: &str, value: impl Into<Value>) -> String {
        let (name, value) = (format!("{:016x}", self.ids[node]), value.into());
        self.wait_for_listed(0, |group| group["replicas"][&name][field] == value)
            .text
    }
}

#[test]
#[ignore = "slow"]
fn a_node_gets_its_lost_files_before_its_role() {
    let mut cluster = cluster_with_files();
    cluster.nodes[0].stop_in_order();
    cluster.wait_until(|group| group.primary == cluster.ids[1]);
    lose_blobs(&cluster, 0);
    cluster.nodes[0].allow_log("it lacks 2 large files");
    cluster.nodes[0].start_again();
    cluster.wait_for_primary(0);
    assert_eq!(blobs(cluster.nodes[0].data()).len(), 2);
    cluster.wait_for_report(0, "complete", true);
    cluster.kill(1);
    assert_files(&cluster.nodes[0], &[1, 2]);
}

#[test]
#[ignore = "slow"]
fn a_primary_copies_the_files_that_vanish_while_it_serves() {
    let mut cluster = cluster_with_files();
    cluster.nodes[0].allow_log("the file is missing");
    cluster.nodes[0].expect_log("restored missing files from another replica");
    lose_blobs(&cluster, 0);
    assert_files(&cluster.nodes[0], &[1, 2]);
    poll_eq!(cluster.nodes[0].metric("filegrid_blobs_repaired_total"), 2.0);
}

#[test]
#[ignore = "slow"]
fn files_that_no_replica_has_raise_an_alarm_and_block_no_failover() {
    let mut cluster = cluster_with_files();
    for node in [0, 1] {
        cluster.kill(node);
        lose_blobs(&cluster, node);
        cluster.nodes[node].allow_log("the file is missing");
        cluster.nodes[node].allow_log("large files");
    }
    cluster
        .nodes
        .iter_mut()
        .for_each(filegrid_harness::Server::start_again);
    let shown = cluster.wait_for_report(0, "complete", true);
    assert!(
        shown.contains("lacks 2 large files that no replica in sync has"),
        "{shown}"
    );
    cluster.wait_for_primary(0);
    poll_eq!(cluster.nodes[0].metric("filegrid_replicas_missing_files"), 1.0);

    cluster.nodes[0].stop_in_order();
    assert_eq!(until(200, || cluster.nodes[1].get("/1-100")).body.len(), 100);
    poll_eq!(cluster.nodes[1].metric("filegrid_replicas_missing_files"), 1.0);
    cluster.nodes[1].wait_for_log(NO_REPLICA);
}

#[test]
#[ignore = "slow"]
fn a_learner_without_a_complete_copy_is_not_forced() {
    let mut cluster = Cluster::start(2, &[("catch_up_mib_s", "1")]);
    cluster.nodes[0].put("/large", &random_bytes(30 << 20, 1));
    cluster.member.wait(cluster.member.operator().enable_groups());
    cluster.wait_until(|group| group.learners.contains(&cluster.ids[1]));
    poll(|| cluster.nodes[1].data().join("groups").exists());
    cluster.kill(0);
    let shown = cluster.wait_for_report(1, "has_copy", false);
    assert!(shown.contains("has no complete copy"), "{shown}");
    cluster.wait_for_listed(0, |group| group["has_primary"] == false);
    let (operator, group, learner) = (cluster.member.operator(), cluster.ids[0], cluster.ids[1]);
    cluster.member.refuses(
        operator.force_primary(group, learner, false),
        "--accept-incomplete",
    );
    let all = cluster
        .member
        .wait(operator.force_all_primaries(learner, false))
        .text;
    assert!(all.contains(&format!("left out group {group:016x}")), "{all}");
    cluster.nodes[0].start_again();
    assert_eq!(until(200, || cluster.nodes[0].get("/large")).body.len(), 30 << 20);
}
