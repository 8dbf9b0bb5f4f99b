//! Tests of groups in which one machine has a wrong clock or a small disk.

use std::time::Duration;

use filegrid_common::registry::GroupChange;
use filegrid_harness::ftp::{Ftp, PASSWORD};
use filegrid_harness::machine::{Volume, WallClock};
use filegrid_harness::{Patience, Server, blobs, poll, poll_for, random_bytes, until};
use serde_json::{Value, json};

use super::Cluster;

const SMALL: [(&str, &str); 3] = [("log_segment_mib", "8"), ("low_water_mib", "32"), ("shards", "1")];
const NO_ROOM: &str = "the disk has no room for the replica";

fn alarms(node: &Server) -> String {
    let status = node.ask_admin(node.operator_token(), "GET", "/admin/status", &Value::Null);
    let nodes = status.json()["items"].take();
    nodes
        .as_array()
        .unwrap()
        .iter()
        .map(|node| node["alarms"].to_string())
        .collect()
}

#[test]
#[ignore = "needs faketime"]
#[allow(clippy::disallowed_methods, reason = "nothing must happen for a while")]
fn a_node_with_a_wrong_clock_gets_its_role_back_only_with_the_right_time() {
    let (mut cluster, clock) = (Cluster::replicated(2, &[]), WallClock::with_offset(2));
    cluster.nodes[0].stop_in_order();
    cluster.wait_until(|group| group.primary == cluster.ids[1]);
    cluster.nodes[0].start_again_by(|command| clock.apply(command));
    cluster.wait_for_primary(1);
    let epoch = cluster.group().unwrap().epoch;
    // Three times the delay after which the role would return.
    std::thread::sleep(Duration::from_secs(6));
    assert_eq!(cluster.group().unwrap().epoch, epoch);
    clock.set_offset(0);
    cluster.wait_for_primary(0);
}

#[test]
#[ignore = "needs faketime"]
fn a_primary_whose_clock_is_behind_dates_files_by_the_members() {
    let (mut cluster, clock) = (Cluster::replicated(2, &[]), WallClock::with_offset(-10));
    let begun_ms = filegrid_common::clock::now_ms();
    cluster.nodes[0].stop_in_order();
    cluster.wait_until(|group| group.primary == cluster.ids[1]);
    // As after ten days without power on a machine that has no hardware clock.
    let stopped_ms = begun_ms - 10 * filegrid_common::calendar::DAY_MS;
    std::fs::write(cluster.nodes[0].data().join("clock"), format!("{stopped_ms}\n")).unwrap();
    cluster.nodes[0].start_again_by(|command| clock.apply(command));
    cluster.wait_for_primary(1);
    cluster.nodes[0].wait_for_log("differs from that of most members");
    cluster.nodes[1].stop_in_order();
    cluster.wait_until(|group| group.primary == cluster.ids[0]);
    let node = &cluster.nodes[0];
    until(200, || node.upload(&[("f", "new", b"1")], None));
    let created_ms =
        node.call("/api/list/entries", json!({"path": "/new"}))["items"][0]["createdAt"].as_i64();
    assert!(created_ms.unwrap() > begun_ms - 60_000, "{created_ms:?}");
}

#[test]
#[ignore = "needs loop, mkfs.ext4, root"]
fn the_alarm_of_a_primary_names_its_full_backup() {
    let mut cluster = Cluster::start(2, &SMALL);
    let volume = Volume::move_node(&mut cluster.nodes[1], "mkfs.ext4", &[]);
    cluster.enable();
    let text = format!(
        "the disk of node {:016x}, which has a backup replica",
        cluster.ids[1]
    );
    poll_for(
        || {
            // The node returns some space.
            volume.leave_free(28);
            alarms(&cluster.nodes[0])
        },
        |alarms| alarms.contains(&text),
    );
    assert!(cluster.nodes[0].metric("filegrid_disk_free_bytes") > f64::from(400 << 20));
}

/// Stores 60 MiB in a new association on the second node.
fn fill_second_node(cluster: &Cluster) {
    let (node, bytes) = (&cluster.nodes[1], random_bytes(4 << 20, 1));
    let post = |target: &str, body| {
        until(201, || {
            node.ask_admin(node.operator_token(), "POST", target, &body)
        })
    };
    let home = format!("{:016x}", cluster.ids[1]);
    let key = post("/admin/associations", json!({"name": "second", "home": home})).json()["id"].take();
    let account = json!({"username": "second", "password": PASSWORD, "accessRights": "RW", "chroot": "/"});
    post(
        &format!("/admin/associations/{}/accounts", key.as_str().unwrap()),
        account,
    );
    let mut ftp = Ftp::login_as(node, &format!("second@{}", key.as_str().unwrap()));
    (0..15).for_each(|number| ftp.upload(&format!("STOR {number}"), &bytes));
}

/// Asserts that a node with 30 MiB of room and 20 MiB in a bin copies no file of the second node.
fn assert_copy_waits_for_room(returns: bool) {
    let mut cluster = Cluster::start(2, &SMALL);
    let volume = Volume::move_node(&mut cluster.nodes[0], "mkfs.ext4", &[]);
    cluster.nodes[0].expect_log(NO_ROOM);
    until(200, || {
        cluster.nodes[0].upload(&[("f", "deleted", &random_bytes(20 << 20, 2))], None)
    });
    cluster.nodes[0].call("/api/delete", json!({"Filelist": ["/deleted"]}));
    if returns {
        cluster.enable();
        cluster.nodes[0].stop_in_order();
    }
    fill_second_node(&cluster);
    let foreign = volume.leave_free(32 + 30);
    if returns {
        cluster.nodes[0].start_again();
    } else {
        cluster.member.wait(cluster.member.operator().enable_groups());
    }
    let (node, replica) = (&cluster.nodes[0], format!("groups/{:016x}", cluster.ids[1]));
    Patience::CLUSTER.poll(|| {
        node.log()
            .contains(NO_ROOM)
            .then_some(())
            .ok_or_else(|| node.log())
    });
    assert_eq!(blobs(&node.data().join(replica)).len(), 0);
    cluster.wait_for_learner_obstacle(1, 0, "no-room");
    std::fs::remove_file(foreign).unwrap();
    cluster.wait_for_groups();
    let bin = until(200, || node.ask(&node.token, "GET", "/bin", &Value::Null)).json();
    assert_eq!(bin["items"].as_array().unwrap().len(), 1, "{bin}");
}

#[test]
#[ignore = "needs loop, mkfs.ext4, root"]
fn a_first_copy_that_cannot_fit_costs_no_bin() {
    assert_copy_waits_for_room(false);
}

#[test]
#[ignore = "needs loop, mkfs.ext4, root"]
fn a_catch_up_that_cannot_fit_costs_no_bin() {
    assert_copy_waits_for_room(true);
}

#[test]
#[ignore = "needs loop, mkfs.ext4, root"]
#[allow(clippy::disallowed_methods, reason = "nothing must happen for a while")]
fn a_dropped_replica_leaves_a_filling_disk_once_its_group_has_all_copies() {
    let mut cluster = Cluster::replicated(3, &SMALL);
    let (old, new) = (cluster.backup(), 3 - cluster.backup());
    let volume = Volume::move_node(&mut cluster.nodes[old], "mkfs.ext4", &[]);
    cluster.wait_for_groups();
    let change =
        |change| (cluster.member).wait(cluster.member.operator().change_group(cluster.ids[0], change));
    change(GroupChange::AddReplica(cluster.ids[new]));
    cluster.wait_until(|group| group.in_sync.len() == 3);
    until(200, || {
        cluster.nodes[0].upload(&[("f", "a", &random_bytes(1 << 20, 1))], None)
    });
    change(GroupChange::RemoveReplica(cluster.ids[old]));
    let replica = (cluster.nodes[old].data()).join(format!("groups/{:016x}", cluster.ids[0]));

    cluster.kill(new);
    cluster.wait_until(|group| group.in_sync.len() == 1);
    // The node acts on no overview of the members that is older than this.
    std::thread::sleep(Duration::from_secs(1));
    // The bins would give way at 36 MiB.
    volume.leave_free(60);
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(blobs(&replica).len(), 1);
    cluster.nodes[new].start_again();
    cluster.wait_for_primary(0);
    poll(|| !replica.exists());
}
