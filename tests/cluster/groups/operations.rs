//! Tests of the operator's procedures.

use filegrid_common::registry::GroupChange;
use filegrid_harness::{Server, blobs, poll, random_bytes, until};
use serde_json::Value;

use super::{Cluster, assert_files, put_files};
use crate::cluster::operator::PATIENCE;

#[test]
#[ignore = "slow"]
fn groups_are_enabled_only_when_all_nodes_run() {
    let mut cluster = Cluster::start(2, &[]);
    cluster.nodes[1].stop_in_order();
    let operator = cluster.member.operator();
    assert_eq!(
        cluster.member.wait(operator.list_groups()).text,
        "groups are not enabled: each file has one copy\n"
    );
    // The leader counts a node for some seconds.
    cluster.member.stop();
    cluster.member.start();
    cluster.member.refuses(
        operator.enable_groups(),
        &format!("node {:016x} is stopped", cluster.ids[1]),
    );
    assert!(!cluster.nodes[0].data().join("replica").exists());
    cluster.nodes[1].start_again();
    cluster.enable();
    let [first, second] = [0, 1].map(|node| format!("{:016x}", cluster.ids[node]));
    let line = format!("group {first}: 2 of 2 copies; primary {first}; backups {second}\n");
    poll(|| cluster.member.wait(operator.list_groups()).text.contains(&line));
    let metric = format!("filegrid_group_in_sync_replicas{{group=\"{first}\"}} 2\n");
    poll(|| cluster.nodes[1].probe("/metrics").text().contains(&metric));
    let node = &cluster.nodes[1];
    poll(|| {
        let page = node.ask_admin(node.operator_token(), "GET", "/admin/associations", &Value::Null);
        let association = &page.json()["items"][0];
        association["copies"] == 2 && association["wantedCopies"] == 2
    });
    cluster
        .member
        .refuses(operator.set_replication(|all| all.replicas = 4), "must be 1 to 3");
}

#[test]
#[ignore = "slow"]
fn a_stop_and_a_drain_move_the_primary() {
    let mut cluster = Cluster::replicated(2, &[]);
    put_files(&cluster.nodes[0], 1);
    cluster.nodes[0].stop_in_order();
    assert_eq!(cluster.group().unwrap().primary, cluster.ids[1]);
    put_files(&cluster.nodes[1], 2);
    cluster.nodes[0].start_again();
    cluster.wait_for_primary(0);
    let (admin, id) = (
        cluster.nodes[1].operator_client(),
        format!("{:016x}", cluster.ids[0]),
    );
    cluster.wait_until(|_| {
        cluster
            .member
            .store()
            .registry()
            .groups()
            .all(|group| group.in_sync.len() == 2)
    });
    let caught_up = format!("caught up group=\"{id}\"");
    let catch_ups = || {
        cluster
            .nodes
            .iter()
            .map(|node| node.log().matches(&caught_up).count())
            .sum::<usize>()
    };
    let before = catch_ups();
    admin.drain(&id, true).unwrap();
    cluster.wait_for_primary(1);
    put_files(&cluster.nodes[0], 3);
    poll(|| cluster.nodes[0].probe("/readyz").status == 503);
    admin.drain(&id, false).unwrap();
    cluster.wait_for_primary(0);
    assert_files(&cluster.nodes[0], &[1, 2, 3]);
    assert_eq!(catch_ups(), before, "a drain must copy nothing");
    assert!(
        cluster.nodes[1]
            .probe("/metrics")
            .text()
            .contains("\nfilegrid_failovers_total 0\n")
    );
}

#[test]
#[ignore = "slow"]
fn a_lost_replica_is_replaced_and_a_node_is_removed() {
    let mut cluster = Cluster::replicated(3, &[]);
    let operator = cluster.member.operator();
    put_files(&cluster.nodes[0], 1);
    let lost = cluster.backup();
    let spare = 3 - lost;
    cluster
        .member
        .wait(operator.set_replication(|all| all.replace_after_s = 1));
    cluster.kill(lost);
    cluster.wait_until(|group| group.in_sync.contains_key(&cluster.ids[spare]) && group.learners.is_empty());
    cluster
        .member
        .wait(operator.set_replication(|all| all.replace_after_s = 600));

    cluster.nodes[lost].start_again();
    cluster
        .member
        .wait(operator.remove_node(cluster.ids[0], Some(2 * PATIENCE)));
    cluster.nodes[0].stop_in_order();
    cluster.wait_until(|group| group.in_sync.len() == 2 && cluster.is_served_twice(group));
    // Either replica has everything.
    let primary = cluster.index_of(cluster.group().unwrap().primary);
    cluster.kill(primary);
    assert_files(&cluster.nodes[3 - primary], &[1]);
}

#[test]
#[ignore = "slow"]
fn an_operator_moves_a_replica() {
    let mut cluster = Cluster::replicated(3, &[]);
    let third = 3 - cluster.backup();
    let add = GroupChange::AddReplica(cluster.ids[third]);
    cluster
        .member
        .wait(cluster.member.operator().change_group(cluster.ids[0], add));
    put_files(&cluster.nodes[0], 1);
    cluster.wait_until(|group| group.in_sync.len() == 3);
    let remove = GroupChange::RemoveReplica(cluster.ids[3 - third]);
    cluster
        .member
        .wait(cluster.member.operator().change_group(cluster.ids[0], remove));
    cluster.kill(0);
    assert_files(&cluster.nodes[third], &[1]);
    assert_eq!(cluster.group().unwrap().primary, cluster.ids[third]);
}

#[test]
#[ignore = "slow"]
fn changes_need_as_many_copies_as_the_operator_requires() {
    let mut cluster = Cluster::replicated(2, &[]);
    let operator = cluster.member.operator();
    let require = |count| operator.set_replication(move |all| all.min_in_sync = count);
    cluster
        .member
        .refuses(require(3), "must be 1 to the number of replicas");
    cluster.member.wait(require(2));
    put_files(&cluster.nodes[0], 1);
    // The node learns the setting before it learns of the removal.
    cluster.kill(1);
    cluster.wait_until(|group| group.in_sync.len() == 1);
    let node = &cluster.nodes[0];
    // Reads wait until it has. An earlier upload would wait for the second copy.
    assert_files(node, &[1]);
    let refused = until(503, || node.upload(&[("f", "a", b"1")], None));
    assert!(refused.text().contains("too few nodes could keep a copy"));
    let status = || node.ask_admin(node.operator_token(), "GET", "/admin/status", &Value::Null);
    poll(|| {
        status()
            .text()
            .contains("fewer copies than min_in_sync, and refuses changes")
    });
    cluster.nodes[1].start_again();
    put_files(&cluster.nodes[0], 2);
}

#[test]
#[ignore = "slow"]
fn a_backup_reports_settings_that_differ() {
    let mut cluster = Cluster::replicated(2, &[("sftp", "off")]);
    let has_alarms = |node: &Server, count: u8| {
        let line = format!("\nfilegrid_replica_settings_differ {count}\n");
        node.probe("/metrics").text().contains(&line)
    };
    assert!(has_alarms(&cluster.nodes[1], 0));
    cluster.nodes[1].set("external_url", "https://other.example.com");
    cluster.nodes[1].stop_and_restart();
    poll(|| has_alarms(&cluster.nodes[1], 1));
    cluster.nodes[1].wait_for_log("settings=\"external_url\"");
}

#[test]
#[ignore = "slow"]
fn the_last_replica_is_not_given_up_while_its_disk_is_missing() {
    let mut cluster = Cluster::replicated(2, &[]);
    put_files(&cluster.nodes[0], 1);
    cluster.kill(0);
    cluster.wait_until(|group| group.primary == cluster.ids[1]);
    let operator = cluster.member.operator();
    cluster.member.wait(operator.remove_node(cluster.ids[0], None));
    cluster.wait_until(|group| group.nodes().count() == 1);
    cluster.kill(1);
    let (replicas, away) = (
        cluster.nodes[1].data().join("groups"),
        cluster.nodes[1].data().with_extension("away"),
    );
    std::fs::rename(&replicas, &away).unwrap();
    cluster.nodes[1].allow_log("has lost its data");
    cluster.nodes[1].start_again();
    poll(|| cluster.nodes[1].log().contains("group force-primary"));
    assert_eq!(cluster.nodes[1].get("/1-100").status, 503);

    cluster.kill(1);
    let _ = std::fs::remove_dir_all(&replicas);
    std::fs::rename(&away, &replicas).unwrap();
    cluster.nodes[1].start_again();
    assert_files(&cluster.nodes[1], &[1]);
}

#[test]
#[ignore = "slow"]
fn a_dead_node_does_not_show_the_last_contact_of_its_successor() {
    let mut cluster = Cluster::replicated(2, &[]);
    cluster.kill(0);
    cluster.wait_until(|group| group.primary == cluster.ids[1]);
    let node = &cluster.nodes[1];
    put_files(node, 1);
    let shown = cluster.ids.iter().map(|id| {
        let route = format!("/admin/nodes/{id:016x}");
        let shown = until(200, || {
            node.ask_admin(node.operator_token(), "GET", &route, &Value::Null)
        })
        .json();
        (shown["isDown"] == true, shown["lastContactAt"].is_null())
    });
    assert_eq!(shown.collect::<Vec<_>>(), [(true, true), (false, false)]);
}

#[test]
#[ignore = "slow"]
fn a_replica_whose_removal_was_interrupted_gets_all_files_again() {
    let mut cluster = Cluster::replicated(2, &[]);
    let change = |cluster: &Cluster, change| {
        (cluster.member).wait(cluster.member.operator().change_group(cluster.ids[0], change))
    };
    let bytes = random_bytes(1 << 20, 1);
    until(200, || cluster.nodes[0].upload(&[("f", "a", &bytes)], None));
    change(&cluster, GroupChange::RemoveReplica(cluster.ids[1]));
    cluster.nodes[1].stop_in_order();
    let replica = (cluster.nodes[1].data()).join(format!("groups/{:016x}", cluster.ids[0]));
    std::fs::remove_dir_all(replica.join("tree")).unwrap();
    std::fs::remove_file(replica.join("state")).unwrap();
    std::fs::remove_file(&blobs(&replica)[0]).unwrap();
    cluster.nodes[1].start_again();
    change(&cluster, GroupChange::AddReplica(cluster.ids[1]));
    cluster.wait_for_primary(0);
    cluster.kill(0);
    assert!(until(200, || cluster.nodes[1].get("/a")).body == bytes);
}
