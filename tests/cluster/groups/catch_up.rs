//! Tests of the ways in which a replica catches up.

use std::time::Duration;

use filegrid_harness::{Patience, blobs, poll, random_bytes, until};
use serde_json::json;

use super::{Cluster, assert_files, put_files};

impl Cluster {
    /// Returns true if a primary has logged a way of catch-up for a replica of the first group.
    fn has_caught_up(&self, (primary, replica): (usize, usize), way: &str) -> bool {
        let (group, node) = (self.ids[0], self.ids[replica]);
        let line = format!("caught up group=\"{group:016x}\" node=\"{node:016x}\" way=\"{way}\"");
        self.nodes[primary].log().contains(&line)
    }

    fn wait_for_in_sync(&self, nodes: &[usize]) {
        let mut ids: Vec<_> = nodes.iter().map(|node| self.ids[*node]).collect();
        ids.sort_unstable();
        self.wait_until(|group| group.in_sync.keys().eq(&ids));
    }

    /// Restarts a backup until it has a mark, which comes about a second after its first copy.
    #[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
    fn wait_for_journal(&mut self, node: usize) {
        Patience::CLUSTER.poll(|| {
            std::thread::sleep(Duration::from_secs(1));
            self.nodes[node].stop_in_order();
            self.wait_until(|group| !group.in_sync.contains_key(&self.ids[node]));
            self.nodes[node].start_again();
            self.wait_until(|group| group.in_sync.contains_key(&self.ids[node]));
            let has_used = self.has_caught_up((0, node), "journal");
            has_used.then_some(()).ok_or("each catch-up was a full one")
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_replica_gets_what_it_has_missed_from_one_that_was_away_too() {
    let mut cluster = Cluster::replicated(3, &[]);
    let operator = cluster.member.operator();
    cluster
        .member
        .wait(operator.set_replication(|all| all.replicas = 3));
    cluster.nodes[0].put("/deleted", &random_bytes(1_000_000, 1));
    let deleted = blobs(cluster.nodes[0].data()).pop().unwrap();
    let has_deleted = |cluster: &Cluster, node: usize| {
        let stored = blobs(cluster.nodes[node].data());
        stored.iter().any(|blob| blob.file_name() == deleted.file_name())
    };
    put_files(&cluster.nodes[0], 1);
    cluster.wait_for_in_sync(&[0, 1, 2]);
    cluster.wait_for_journal(1);
    cluster.wait_for_journal(2);
    cluster.nodes[1].stop_in_order();
    cluster.nodes[2].stop_in_order();
    put_files(&cluster.nodes[0], 2);
    cluster.nodes[0].call("/api/delete", json!({"Filelist": ["/deleted"]}));
    cluster.nodes[0].empty_bin();
    poll(|| !has_deleted(&cluster, 0));
    cluster.nodes[1].start_again();
    cluster.wait_for_in_sync(&[0, 1]);
    cluster.kill(0);
    cluster.wait_for_in_sync(&[1]);
    assert!(has_deleted(&cluster, 2));
    cluster.nodes[2].start_again();
    cluster.wait_for_in_sync(&[1, 2]);
    assert!(cluster.has_caught_up((1, 2), "journal"));
    poll(|| !has_deleted(&cluster, 2));
    cluster.kill(1);
    assert_files(&cluster.nodes[2], &[1, 2]);
    until(404, || cluster.nodes[2].get("/deleted"));
}

#[test]
#[ignore = "slow"]
fn an_interrupted_first_copy_continues() {
    let mut cluster = Cluster::start(2, &[("catch_up_mib_s", "1")]);
    let file = |seed: u64| (format!("/large-{seed}"), random_bytes(550_000, seed));
    (0..24)
        .map(file)
        .for_each(|(path, bytes)| cluster.nodes[0].put(&path, &bytes));
    cluster.member.wait(cluster.member.operator().enable_groups());
    cluster.wait_until(|_| blobs(cluster.nodes[1].data()).len() >= 10);
    cluster.nodes[1].stop_in_order();
    put_files(&cluster.nodes[0], 1);
    cluster.nodes[1].start_again();
    cluster.wait_for_in_sync(&[0, 1]);
    assert!(cluster.has_caught_up((0, 1), "resumed"));
    cluster.kill(0);
    assert_files(&cluster.nodes[1], &[1]);
    for (path, bytes) in (0..24).map(file) {
        assert!(
            until(200, || cluster.nodes[1].get(&path)).body == bytes,
            "{path} differs"
        );
    }
}
