//! Tests of a leader that is killed, disconnected or suspended.

use crate::netns::cluster::Cluster;
use crate::netns::load::Load;

#[test]
#[ignore = "needs netns"]
fn the_leader_is_killed() {
    let mut cluster = Cluster::start(&[]);
    let load = Load::begin(&mut cluster);
    for _ in 0..2 {
        load.descriptions(5);
        let leader = cluster.leader();
        cluster.member(leader).kill();
        load.descriptions(5);
        load.uploads(0, 10);
        load.uploads(1, 10);
        cluster.member(leader).start();
    }
    load.descriptions(5);
    assert_eq!((load.refused(0), load.refused(1)), (0, 0));
    load.verify(&mut cluster);
}

#[test]
#[ignore = "needs netns"]
fn the_leader_is_cut_off() {
    let mut cluster = Cluster::start(&[]);
    let load = Load::begin(&mut cluster);
    for _ in 0..2 {
        load.descriptions(5);
        let leader = cluster.leader();
        cluster.net.disconnect(leader);
        load.descriptions(5);
        load.uploads(0, 10);
        load.uploads(1, 10);
        cluster.net.reconnect(leader);
    }
    load.descriptions(5);
    assert_eq!((load.refused(0), load.refused(1)), (0, 0));
    load.verify(&mut cluster);
}

#[test]
#[ignore = "needs netns"]
fn members_stand_still() {
    let mut cluster = Cluster::start(&[]);
    let load = Load::begin(&mut cluster);
    load.descriptions(5);
    let leader = cluster.leader();
    for paused in [leader, leader % 3 + 1] {
        cluster.member(paused).pause();
        load.descriptions(5);
        load.uploads(0, 10);
        load.uploads(1, 10);
        cluster.member(paused).resume();
        load.descriptions(5);
    }
    assert_eq!((load.refused(0), load.refused(1)), (0, 0));
    load.verify(&mut cluster);
}
