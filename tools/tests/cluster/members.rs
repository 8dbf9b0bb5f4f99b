//! Membership, state and alarms of a cluster.

use std::collections::BTreeSet;

use filegrid_common::registry::{RegistryCommand, Replication};
use filegrid_common::rpc::{Dialer, Identity};
use filegrid_meta::cluster_state::StoreCommand;
use filegrid_meta::raft::{Client, MembersChange};
use filegrid_tree::AssociationId;
use serde_json::Value;

use super::{TestCluster, call, ids};

#[test]
#[ignore = "slow"]
fn members_are_added_elected_and_removed() {
    let mut world = TestCluster::start();
    let leads = |member: &Value| member["state"] == "leader";
    // An election may be in progress.
    let mut asked = (0..100).map(|_| world.says(&["status"]));
    let status = asked.find(|status| !ids(status, leads).is_empty());
    let status = status.unwrap();
    assert_eq!(ids(&status, |member| member["voter"] == true), [1, 2, 3]);
    let leader = status["leader"].as_u64().unwrap();
    assert_eq!(ids(&status, leads), [leader]);

    let next = leader % 3 + 1;
    assert_eq!(world.says(&["transfer", &next.to_string()])["leader"], next);
    assert_eq!(world.says(&["status"])["leader"], next);

    // The fourth member waits to be added. Its certificate is created on demand.
    let made = world.of("");
    let made = made.to_str().unwrap();
    assert!(
        call(&["cluster", "certificate", "member", made, "4"])
            .status
            .success()
    );
    world.run_member(4, None);
    let portless = world.refuses(&["add", "4", "127.0.0.1"]);
    assert!(portless.contains("has no port"), "{portless}");
    let address = world.addresses[3].clone();
    for _ in 0..2 {
        assert_eq!(world.says(&["add", "4", &address])["added"], 4);
    }
    let status = world.says(&["status"]);
    assert_eq!(ids(&status, |member| member["voter"] == true), [1, 2, 3, 4]);
    assert!(ids(&status, |member| member["error"].is_string()).is_empty());
    let elsewhere = world.refuses(&["add", "4", "127.0.0.1:1"]);
    assert!(elsewhere.contains(&address), "{elsewhere}");

    assert_eq!(world.says(&["remove", "4"])["removed"], 4);
    // The leader no longer contacts a removed member, which learns of the removal when it stands for
    // election.
    let removed = world.runtime.block_on(world.serving[3].member().failed());
    assert!(removed.contains("removed"), "{removed}");
    let status = world.says(&["status"]);
    assert_eq!(ids(&status, |_| true), [1, 2, 3]);
    assert_eq!(status["leader"], next);
    let unknown = world.refuses(&["remove", "4"]);
    assert!(unknown.contains("there is no member 4"), "{unknown}");
    let unknown = world.refuses(&["transfer", "9"]);
    assert!(unknown.contains("member 9"), "{unknown}");
    world.stop();
}

#[test]
#[ignore = "slow"]
fn a_member_that_is_gone_is_shown_as_such() {
    let mut world = TestCluster::start();
    let stopped = world.serving.remove(2);
    world.runtime.block_on(stopped.stop());
    let leading = world.serving[0].member().wait_leader();
    world.runtime.block_on(leading).unwrap();
    let status = world.says(&["status"]);
    assert_eq!(ids(&status, |member| member["error"].is_string()), [3]);
    let config = world.of("operator/filegridctl.toml");
    let output = call(&["--config", config.to_str().unwrap(), "cluster", "status"]);
    let text = String::from_utf8(output.stdout).unwrap();
    let lines: Vec<_> = text.lines().collect();
    assert!(lines[0].starts_with("cluster filegrid, term "), "{text}");
    assert!(lines[3].contains("unreachable"), "{text}");
    while let Some(serving) = world.serving.pop() {
        world.runtime.block_on(serving.stop());
    }
    let why = world.refuses(&["status"]);
    for member in ["member 1: ", "member 2: ", "member 3: "] {
        assert!(why.contains(member), "{why}");
    }
}

#[test]
fn commands_find_a_leader_that_the_configuration_lacks() {
    let world = TestCluster::start();
    let leading = world.serving[0].member().wait_leader();
    let follower = world.runtime.block_on(leading).unwrap() % 3 + 1;
    let config = world.of("operator/filegridctl.toml");
    let mut settings: toml::Table = std::fs::read_to_string(&config).unwrap().parse().unwrap();
    let only = format!("{follower}@{}", world.addresses[follower as usize - 1]);
    settings["members"] = vec![only].into();
    std::fs::write(config, settings.to_string()).unwrap();
    assert_eq!(world.tells(&["group", "list"])["groups"], serde_json::json!([]));
    world.stop();
}

#[test]
#[ignore = "slow"]
fn commands_work_after_all_configured_members_are_gone() {
    let mut world = TestCluster::start();
    let config = world.of("operator/filegridctl.toml");
    let mut settings: toml::Table = std::fs::read_to_string(&config).unwrap().parse().unwrap();
    settings["members"] = vec![format!("1@{}", world.addresses[0])].into();
    std::fs::write(config, settings.to_string()).unwrap();
    world.says(&["transfer", "2"]);
    let lost = world.serving.remove(0);
    world.runtime.block_on(lost.stop());
    assert_eq!(world.says(&["remove", "1"])["removed"], 1);
    assert_eq!(ids(&world.says(&["status"]), |_| true), [2, 3]);
    world.stop();
}

#[test]
fn machines_that_join_at_once_get_different_numbers() {
    let world = TestCluster::start();
    let settings =
        filegridctl::settings::load(Some(&world.of("operator/filegridctl.toml")), std::iter::empty());
    let settings = settings.unwrap();
    let dialer = Dialer::new(
        &settings.cluster,
        Identity::operator("operator"),
        settings.security,
    );
    let client = Client::new(dialer, settings.members);
    world.runtime.block_on(async {
        let lowest = client.survey().await.unwrap().next_number;
        // Nothing listens at either address.
        let addresses = ["127.0.0.1", "localhost"].map(|host| world.addresses[3].replace("127.0.0.1", host));
        let [one, other] = addresses
            .each_ref()
            .map(|address| client.reserve_number(lowest, address));
        let (one, other) = tokio::join!(one, other);
        assert_eq!(BTreeSet::from([one.unwrap(), other.unwrap()]), [4, 5].into());
        client.change(MembersChange::Remove(5)).await.unwrap();
        assert_eq!(client.survey().await.unwrap().next_number, 6);
    });
    world.stop();
}

#[test]
fn a_node_is_removed_although_the_member_of_its_machine_is_lost() {
    let mut world = TestCluster::start();
    world.admit_node(7);
    let enable = RegistryCommand::SetReplication(Replication::default());
    world.propose(&StoreCommand::Registry(enable));
    let lost = world.serving.remove(2);
    world.runtime.block_on(lost.stop());
    let node = "0000000000000007";
    assert_eq!(world.tells(&["node", "remove", node, "--lost"])["id"], node);
    world.stop();
}

#[test]
#[ignore = "slow"]
fn rejected_changes_are_an_alarm_with_reasons() {
    use filegrid_meta::cluster_state::{Batch, ShippedChange};
    use filegrid_tree::{Change, Fields, Id, Op, Protocol};

    let world = TestCluster::start();
    world.admit_node(7);
    let quiet = world.says(&["status"]);
    assert_eq!(quiet["nodes"][0]["applied"], 0);
    assert_eq!(quiet["alarms"], serde_json::json!([]));
    let change = Change {
        association: AssociationId::from_bytes([9; 16]),
        time: 1,
        protocol: Protocol::Api,
        ops: vec![Op::Detach {
            directory: Id([1; 16]),
            name: "x".to_owned(),
            id: Id([2; 16]),
        }],
        fields: Fields::default(),
    };
    let shipped = ShippedChange {
        generation: 1,
        change: change.encode(),
    };
    world.propose(&StoreCommand::Ship(Batch {
        node: 7,
        log: 0,
        epoch: 1,
        first: 1,
        as_of_ms: 1,
        changes: vec![shipped],
    }));
    let status = world.says(&["status"]);
    let log = &status["nodes"][0];
    assert_eq!(
        (&log["node"], &log["rejected"]),
        (&"0000000000000007".into(), &1.into())
    );
    assert!(log["behindMs"].as_u64().unwrap() > 1000, "{log}");
    assert!(log["heardMs"].is_u64(), "{log}");
    assert_eq!(status["alarms"].as_array().unwrap().len(), 1);
    let rejected = world.says(&["rejected"]);
    assert_eq!(rejected[0]["sequence"], 1);
    let reason = rejected[0]["reason"].as_str().unwrap();
    assert!(reason.contains("no association"), "{reason}");
    world.stop();
}
