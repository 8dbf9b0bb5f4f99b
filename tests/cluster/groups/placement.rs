//! Tests of zones, of `cluster rebalance`, and of what `group list` tells about copies and learners.

use std::time::Duration;

use filegrid_harness::{Patience, ports, random_bytes, until};
use filegridctl::output::CommandOutput;
use filegridctl::rebalance::RebalanceOptions;
use serde_json::{Value, json};

use super::{Cluster, USUAL, assert_files, put_files};
use crate::cluster::operator::{PATIENCE, WAIT_S};

const RUN: RebalanceOptions = RebalanceOptions {
    runs: true,
    keeps_associations: false,
    patience: PATIENCE,
    shows_progress: false,
};

impl Cluster {
    /// Adds a node to a cluster with groups.
    fn join(&mut self, settings: &[(&str, &str)]) {
        let mut node = self.member.second_node(&self.nodes[0], settings, None);
        USUAL.iter().for_each(|text| node.allow_log(text));
        self.nodes.push(node);
        let registry = self.member.store().registry();
        let id = registry.taken_over().find(|id| !self.ids.contains(id));
        self.ids.push(id.unwrap());
        self.wait_for_groups();
    }

    /// Waits until a node's group in `group list` meets a condition, and returns the whole list.
    #[track_caller]
    pub(super) fn wait_for_listed(&self, node: usize, is_so: impl Fn(&Value) -> bool) -> CommandOutput {
        Patience::CLUSTER.poll(|| {
            let list = self.member.wait(self.member.operator().list_groups());
            let mut groups = list.json["groups"].as_array().unwrap().iter();
            let is_listed = groups.any(|group| group["id"] == self.name(node) && is_so(group));
            if is_listed { Ok(list) } else { Err(list.text) }
        })
    }

    /// Waits until `group list` shows an obstacle for a learner of a node's group.
    #[track_caller]
    pub(super) fn wait_for_learner_obstacle(&self, group: usize, learner: usize, code: &str) -> String {
        let has_code = |group: &Value| group["catch_ups"][self.name(learner)]["obstacle"]["code"] == code;
        self.wait_for_listed(group, has_code).text
    }

    fn rebalance(&self, options: RebalanceOptions) -> CommandOutput {
        self.member.wait(self.member.operator().rebalance(options))
    }

    fn plan(&self) -> CommandOutput {
        self.rebalance(RebalanceOptions::default())
    }
}

#[test]
#[ignore = "slow"]
fn a_rebalance_separates_copies_that_share_a_zone() {
    let mut cluster = Cluster::replicated(2, &[("zone", "a")]);
    put_files(&cluster.nodes[0], 1);
    let admin = cluster.nodes[0].operator_client();
    let created = admin.create_association("Acme", None, Some(&cluster.name(0)), WAIT_S);
    created.unwrap();
    cluster.join(&[("zone", "b")]);
    let list = cluster.wait_for_listed(0, |group| group["shares"] == json!({"zone": "a"}));
    assert!(
        list.text.contains("warning: copies share the zone a"),
        "{}",
        list.text
    );

    let (before, plan) = (cluster.group(), cluster.plan());
    let steps = plan.json["steps"].as_array().unwrap();
    let kinds: Vec<_> = steps.iter().map(|step| step["kind"].as_str().unwrap()).collect();
    assert_eq!(kinds, ["replica", "replica", "association"], "{}", plan.text);
    assert_eq!(cluster.group(), before);
    let done = cluster.rebalance(RUN).text;
    assert!(
        done.ends_with("the cluster is balanced after 3 steps\n"),
        "{done}"
    );
    assert_eq!(cluster.plan().json["steps"], json!([]));
    for group in cluster.member.store().registry().groups() {
        assert!(group.in_sync.len() == 2 && group.has_replica(cluster.ids[2]) && group.replicas.is_none());
    }
    assert_files(&cluster.nodes[2], &[1]);

    // Only the other nodes can tell the restarted member about this zone.
    cluster.kill(2);
    cluster.member.stop();
    cluster.member.start();
    let list = cluster.wait_for_listed(0, |group| group["copies"] == 1).text;
    assert!(list.contains("3 replicas, zone b, down\n"), "{list}");
}

#[test]
#[ignore = "slow"]
fn the_step_of_an_interrupted_rebalance_shows_its_progress_and_ends_by_itself() {
    let slow = [
        ("zone", "a"),
        ("catch_up_mib_s", "5"),
        ("log_segment_mib", "8"),
        ("shards", "1"),
    ];
    let mut cluster = Cluster::replicated(2, &slow);
    let bytes = random_bytes(40 << 20, 1);
    until(200, || cluster.nodes[0].upload(&[("f", "large", &bytes)], None));
    cluster.join(&[("zone", "b")]);
    let (operator, store) = (cluster.member.operator(), cluster.member.store());
    cluster.member.wait(async {
        let begun = async {
            while store.registry().group(cluster.ids[0]).unwrap().moving.is_none() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::select! {
            ended = operator.rebalance(RUN) => Err(format!("{ended:?}")),
            () = begun => Ok(()),
        }
    });
    let learner = cluster.name(2);
    let list = cluster.wait_for_listed(0, |group| {
        let catch_up = &group["catch_ups"][&learner];
        catch_up["remaining_s"].is_u64() && catch_up["done_bytes"].as_u64() < catch_up["total_bytes"].as_u64()
    });
    assert!(list.text.contains(" % done, about "), "{}", list.text);
    cluster.wait_for_listed(0, |group| {
        group["backups"] == json!([learner]) && group["wanted"] == 2 && group["moving"].is_null()
    });
    cluster.rebalance(RUN);
    assert_eq!(cluster.plan().json["steps"], json!([]));
}

#[test]
#[ignore = "slow"]
fn a_rebalance_empties_the_group_of_a_removed_node() {
    let mut cluster = Cluster::replicated(3, &[]);
    put_files(&cluster.nodes[0], 1);
    let operator = cluster.member.operator();
    cluster
        .member
        .wait(operator.remove_node(cluster.ids[0], Some(2 * PATIENCE)));
    cluster.nodes[0].stop_in_order();
    let done = cluster.rebalance(RUN).json;
    assert_eq!(done["steps"][0]["reason"], "that node was removed", "{done}");
    assert_eq!(done["notes"], json!([]));
    assert_files(&cluster.nodes[1], &[1]);
    let list = cluster.wait_for_listed(0, |group| group["copies"] == 2).text;
    assert!(!list.contains("warning") && !list.contains("down"), "{list}");
    assert_eq!(list.matches(": 3 replicas").count(), 2, "{list}");

    let too_few = operator.remove_node(cluster.ids[2], Some(Duration::from_secs(2)));
    cluster
        .member
        .refuses(too_few, "it needs 2 nodes, and only 1 stay");
}

#[test]
#[ignore = "slow"]
fn the_list_names_the_obstacle_of_a_learner_and_counts_living_copies() {
    const WARNING: &str = "a replica cannot catch up";
    let (mut cluster, closed) = (Cluster::replicated(2, &[]), ports::reserve_address().to_string());
    cluster.nodes[1].stop_in_order();
    cluster.wait_for_learner_obstacle(0, 1, "node-down");
    cluster.nodes[1].set("relay_address", &closed);
    cluster.nodes[1].start_again();
    let obstacle = format!("cannot connect to {closed}: Connection refused");
    let has_obstacle = |group: &Value| group["catch_ups"].to_string().contains(&obstacle);
    assert!(cluster.wait_for_listed(0, has_obstacle).text.contains(&obstacle));
    let warning = format!("{WARNING} group=\"{}\"", cluster.name(0));
    assert!(!cluster.nodes[0].log().contains(&warning));
    cluster.wait_until(|_| cluster.nodes[0].log().contains(&warning));

    let (operator, patience) = (cluster.member.operator(), Duration::from_secs(1));
    let stuck = operator.rebalance(RebalanceOptions { patience, ..RUN });
    cluster.member.refuses(stuck, &obstacle);
    assert_eq!(cluster.nodes[0].log().matches(&warning).count(), 1);

    cluster.kill(0);
    let list = cluster.wait_for_learner_obstacle(0, 1, "no-primary");
    assert!(
        list.contains("0 of 2 copies") && list.contains("no primary runs"),
        "{list}"
    );
    cluster.wait_for_listed(0, |group| group["in_sync"] == 1 && group["has_primary"] == false);
}
