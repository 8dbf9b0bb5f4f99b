//! Tests of what a cluster tells its operator: if a machine may stop, readiness, metrics and alarms.

use std::collections::BTreeSet;
use std::process::Command;

use filegrid_common::registry::Group;
use filegrid_harness::{Server, built_programs, poll, poll_eq, ports, until};
use serde_json::{Value, json};

use super::{Cluster, files, put_files};

/// Exit status, standard output and standard error of a command.
type Outcome = (i32, String, String);

impl Cluster {
    fn id(&self, node: usize) -> String {
        format!("{:016x}", self.ids[node])
    }

    /// Runs `filegridctl` with the token of a node, or without one with the credentials for the members.
    fn ctl(&self, node: Option<usize>, words: &str) -> Outcome {
        let mut command = Command::new(built_programs::directory().join("filegridctl"));
        let closed = ports::reserve_address();
        match node.map(|node| &self.nodes[node]) {
            Some(node) => command
                .env(
                    "FILEGRIDCTL_ADMIN",
                    format!("127.0.0.1:{}", node.port_of("admin")),
                )
                .env("FILEGRIDCTL_OPERATOR_TOKEN", node.operator_token()),
            None => command
                .env("FILEGRIDCTL_ADMIN", closed.to_string())
                .env("FILEGRIDCTL_OPERATOR_TOKEN", "wrong")
                .env("FILEGRIDCTL_MEMBERS", self.member.name())
                .env("FILEGRIDCTL_SECRET_FILE", self.member.secret()),
        };
        let output = command.args(words.split(' ')).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (
            output.status.code().unwrap(),
            text(output.stdout),
            text(output.stderr),
        )
    }
}

fn codes((_, output, _): &Outcome) -> Value {
    let verdict: Value = serde_json::from_str(output).unwrap();
    let reasons = verdict["reasons"].as_array().unwrap().iter();
    reasons.map(|reason| reason["code"].clone()).collect()
}

/// Returns the item of the node with an ID in the status that a node collects.
fn status(asked: &Server, id: &str) -> Value {
    let page = asked
        .ask_admin(asked.operator_token(), "GET", "/admin/status", &Value::Null)
        .json();
    let mut items = page["items"].as_array().unwrap().iter();
    items.find(|item| item["node"] == id).unwrap().clone()
}

fn alarms(status: &Value) -> Value {
    let alarms = status["alarms"].as_array().unwrap().iter();
    alarms.map(|alarm| alarm["name"].clone()).collect()
}

#[test]
fn a_single_server_stops_only_at_a_cost() {
    let server = Server::start();
    let refused = until(409, || server.probe("/may-stop"));
    assert!(refused.text().contains("has the only copy"), "{}", refused.text());
    assert_eq!(server.probe("/in-sync").status, 200);
    let id = &refused.text()["node ".len()..][..16];
    let ask = |target: &str| server.ask_admin(server.operator_token(), "GET", target, &Value::Null);
    let verdict = ask(&format!("/admin/nodes/{id}/may-stop?nodeOnly=true")).json();
    assert_eq!(verdict["reasons"][0]["isLasting"], true, "{verdict}");
    ask("/admin/nodes/00000000000000ff/may-stop").is_problem(404);
    ask(&format!("/admin/nodes/{id}/may-stop?nodeOnly=1")).is_problem(400);
}

#[test]
#[ignore = "slow"]
fn all_ways_to_ask_agree_if_a_node_may_stop() {
    let mut cluster = Cluster::replicated(2, &[]);
    let (first, second) = (cluster.id(0), cluster.id(1));
    let port = cluster.nodes[1].port_of("metrics");
    let ways = [
        (Some(1), format!("--json node may-stop --node-only {second}")),
        (None, format!("--json node may-stop --node-only {second}")),
        (
            None,
            format!("--json node may-stop --node-only --metrics 127.0.0.1:{port}"),
        ),
    ];
    for (node, words) in &ways {
        let outcome = cluster.ctl(*node, &format!("{words} --wait 60"));
        assert_eq!(outcome.0, 0, "{outcome:?}");
    }
    until(200, || cluster.nodes[1].probe("/may-stop?nodeOnly=true"));
    // All processes of this test share one machine.
    let whole = cluster.ctl(None, "--json node may-stop --member 1 --wait 600");
    assert_eq!(
        (whole.0, codes(&whole)),
        (3, json!(["last_copy", "last_copy", "majority"]))
    );

    let drained = cluster.ctl(
        Some(1),
        &format!("node drain {first} --node-only --if-safe --wait 60"),
    );
    assert_eq!((drained.0, drained.2.as_str()), (0, ""), "{drained:?}");
    let registry = cluster.member.store().registry();
    assert!(registry.groups().all(|group| group.primary == cluster.ids[1]));
    cluster.nodes[0].stop_in_order();
    until(503, || cluster.nodes[1].probe("/may-stop?nodeOnly=true"));
    for (node, words) in &ways {
        poll_eq!(
            codes(&cluster.ctl(*node, words)),
            json!(["last_copy", "last_copy"])
        );
        assert_eq!(cluster.ctl(*node, words).0, 1);
    }
    let drain = format!("node drain {second} --node-only");
    let refused = cluster.ctl(None, &format!("{drain} --if-safe"));
    assert!(
        refused.0 == 1 && refused.2.contains("nothing was changed"),
        "{refused:?}"
    );
    assert!(
        !cluster
            .member
            .store()
            .registry()
            .node(cluster.ids[1])
            .unwrap()
            .drained
    );
    let (status, output, warnings) = cluster.ctl(None, &drain);
    assert_eq!((status, output), (0, format!("node {second} is drained\n")));
    assert!(warnings.contains("last running replica"), "{warnings}");

    cluster.member.stop();
    poll(|| {
        cluster.nodes[1]
            .probe("/may-stop")
            .text()
            .contains("nobody knows")
    });
    assert_eq!(cluster.nodes[1].probe("/in-sync").status, 503);
}

#[test]
#[ignore = "slow"]
fn the_last_node_reports_both_groups_and_no_alarm_for_a_removed_one() {
    let mut cluster = Cluster::replicated(2, &[("sftp", "off")]);
    let first = cluster.id(0);
    put_files(&cluster.nodes[0], 1);
    let bytes = files(1).iter().map(|(_, bytes)| bytes.len()).sum::<usize>();
    cluster.kill(0);
    let node = &cluster.nodes[1];
    poll(|| {
        node.probe("/metrics")
            .text()
            .contains(&format!("\nfilegrid_stored_bytes {bytes}\n"))
    });
    for gauge in ["served", "has_primary", "in_sync_replicas"] {
        poll_eq!(
            node.metric(&format!("filegrid_group_{gauge}{{group=\"{first}\"}}")),
            1.0
        );
    }
    let metrics = node.probe("/metrics").text();
    let series: Vec<_> = metrics
        .lines()
        .filter_map(|line| line.strip_prefix("filegrid_")?.split(' ').next())
        .collect();
    assert_eq!(BTreeSet::from_iter(&series).len(), series.len(), "{metrics}");
    poll_eq!(alarms(&status(node, &first)), json!(["FilegridDown"]));
    let learner = json!({
        "group": first, "role": "learner", "progress": "its node is down", "isServing": null, "remarks": [],
    });
    assert!(
        status(node, &first)["replicas"]
            .as_array()
            .unwrap()
            .contains(&learner)
    );

    assert_eq!(cluster.ctl(None, &format!("node remove {first} --lost")).0, 0);
    poll_eq!(status(node, &first)["isLeaving"], json!(true));
    assert_eq!(alarms(&status(node, &first)), json!([]));
}

#[test]
#[ignore = "slow"]
fn a_group_whose_only_replica_is_stopped_has_no_copy_and_no_primary() {
    let mut cluster = Cluster::replicated(2, &[("sftp", "off")]);
    let (first, second) = (cluster.id(0), cluster.id(1));
    assert_eq!(cluster.ctl(None, &format!("group remove {first} {second}")).0, 0);
    cluster.wait_until(Group::is_alone);
    cluster.kill(0);
    let node = &cluster.nodes[1];
    poll_eq!(
        status(node, &second)["alarms"][0]["name"],
        json!("FilegridNoPrimary")
    );
    assert_eq!(
        node.metric(&format!("filegrid_group_in_sync_replicas{{group=\"{first}\"}}")),
        0.0
    );
    let associations = node.ask_admin(node.operator_token(), "GET", "/admin/associations", &Value::Null);
    assert_eq!(associations.json()["items"][0]["copies"], 0);
    assert_eq!(node.probe("/readyz").status, 200);
}

#[test]
#[ignore = "slow"]
fn without_the_members_a_node_is_ready_as_long_as_it_can_serve() {
    let mut cluster = Cluster::replicated(2, &[]);
    put_files(&cluster.nodes[0], 1);
    cluster.member.stop();
    // The lag of a change shows how long the members have been away.
    cluster.nodes[0].put("/late", b"1");
    poll(|| {
        for node in &cluster.nodes {
            assert_eq!(node.probe("/readyz").text(), "ok\n");
        }
        let metrics = cluster.nodes[0].probe("/metrics").text();
        let mut lags = metrics
            .lines()
            .filter(|line| line.starts_with("filegrid_log_lag_milliseconds"));
        lags.any(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap() > 10_000)
    });
    cluster.kill(0);
    let node = &cluster.nodes[1];
    let refused = until(503, || node.probe("/readyz?exclude=no-primary"));
    assert!(
        refused.text().contains("neither a majority"),
        "{}",
        refused.text()
    );
    cluster.member.start();
    until(200, || cluster.nodes[1].probe("/readyz"));
}
