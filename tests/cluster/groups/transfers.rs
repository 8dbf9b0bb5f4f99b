//! Tests of `filegridctl push` and `pull --follow` in a cluster.

use filegrid_harness::{process, random_bytes};

use super::Cluster;
use crate::cluster::transfers::{Machine, StallingLink, assert_equal, assert_followed, write};

#[test]
#[ignore = "slow"]
fn both_trees_end_equal_after_kills_of_the_clients_and_the_primary() {
    let mut cluster = Cluster::replicated(2, &[]);
    let (primary, backup) = (cluster.nodes[0].port, cluster.nodes[1].port);
    let [mut sender, mut receiver] = [(); 2].map(|()| Machine::new(&cluster.nodes[0]));
    for number in 0..3000 {
        let (name, size) = (
            format!("{}/{number}", number % 30),
            [100, 4000, 300_000][number % 100 / 49],
        );
        write(
            &sender.source,
            &name,
            &random_bytes(size, number as u64),
            1_700_000_000_123,
        );
    }
    write(
        &sender.source,
        "15/large",
        &random_bytes(70 << 20, 1),
        1_700_000_000_123,
    );
    cluster.nodes[0].call("/api/mkdir", serde_json::json!({"Params": "/old"}));
    receiver.ports = vec![primary, backup];
    let follower = receiver.follow(&[]);
    let mut push_until_stall = |bytes| {
        let link = StallingLink::start(primary, bytes);
        sender.ports = vec![link.port, backup];
        let running = sender.start(&["push", "source", "/old"]);
        link.wait_for_stall();
        (running, link)
    };

    drop((follower, push_until_stall(20 << 20)));
    let _follower = receiver.follow(&[]);
    let (mut push, link) = push_until_stall(40 << 20);
    cluster.kill(0);
    drop(link);
    assert!(process::wait(&mut push.0).success(), "{:?}", sender.printed());
    assert_equal(&cluster.nodes[1], &sender.source);
    receiver.wait_for_follower(&cluster.nodes[1]);
    assert_followed(&cluster.nodes[1], &receiver.copy);
}

#[test]
#[ignore = "slow"]
fn a_follower_at_another_node_fetches_directories_that_are_moved_in() {
    let cluster = Cluster::replicated(2, &[]);
    let home = &cluster.nodes[0];
    let mut receiver = Machine::new(home);
    receiver.ports = vec![cluster.nodes[1].port];
    home.call("/api/mkdir", serde_json::json!({"Params": "/old"}));
    let _follower = receiver.follow(&[]);
    for number in 0..15 {
        home.put(&format!("/staged/{number}/file"), b"1");
        let moves =
            [serde_json::json!({"from": format!("/staged/{number}"), "to": format!("/old/{number}")})];
        home.call("/api/move", serde_json::json!({"Movelist": moves}));
        receiver.wait_for_follower(home);
    }
    assert_followed(home, &receiver.copy);
}
