//! Tests of the decisions about moved and surplus replicas.

use filegrid_common::registry::{Node, ReplicaMove, Replication};
use filegrid_meta::node_api::Site;

use super::*;

const LONG: Duration = Duration::from_secs(1000);

/// Returns five running nodes, of which 1 and 2 share a zone, with the group of node 1.
fn overview(primary: u64, in_sync: &[u64], learners: &[u64], moving: Option<(u64, u64)>) -> Overview {
    let mut overview = Overview {
        replication: Some(Replication::default()),
        ..Overview::default()
    };
    for (id, zone) in [(1, "a"), (2, "a"), (3, "b"), (4, "c"), (5, "d")] {
        let (relay, zone, host) = ("node:1".to_owned(), zone.to_owned(), String::new());
        let node = Node {
            id,
            relay,
            ..Node::default()
        };
        overview.nodes.insert(id, node);
        overview.sites.insert(id, Site { zone, host });
        overview.running.insert(id);
    }
    let group = Group {
        id: 1,
        version: 1,
        epoch: 1,
        primary,
        start: 1,
        in_sync: in_sync.iter().map(|node| (*node, 1)).collect(),
        learners: learners.iter().copied().collect(),
        replicas: None,
        is_forced: false,
        losses: 0,
        reported: None,
        moving: moving.map(|(from, to)| ReplicaMove { from, to }),
    };
    overview.groups.insert(1, group);
    overview
}

fn remove(overview: &mut Overview, node: u64) {
    let node = overview.nodes.get_mut(&node).unwrap();
    (node.drained, node.is_leaving) = (true, true);
}

/// Returns the situation in which the learners catch up, except those that have been `down` for long.
fn situation<'a>(overview: &'a Overview, down: &[u64]) -> Situation<'a> {
    let group = &overview.groups[&1];
    let peer = |node: u64| {
        let (contact, blocked) = match (down.contains(&node), group.learners.contains(&node)) {
            (true, _) => (Contact::Down, LONG),
            (false, true) => (Contact::Up, Duration::ZERO),
            (false, false) => (Contact::Current(1), Duration::ZERO),
        };
        let view = PeerView {
            contact,
            age: LONG,
            blocked,
            has_wrong_clock: false,
            is_whole: true,
            has_sick_disk: false,
            is_probed: false,
        };
        (node, view)
    };
    let peers = group
        .nodes()
        .filter(|node| *node != group.primary)
        .map(peer)
        .collect();
    Situation {
        overview,
        group,
        is_whole: true,
        peers,
    }
}

fn next(overview: &Overview, down: &[u64]) -> Option<ReplicaCommand> {
    situation(overview, down).next_command()
}

#[test]
fn a_moved_replica_is_dropped_only_when_the_group_is_whole_without_it() {
    let moving = Some((3, 4));
    assert_eq!(next(&overview(1, &[1, 3], &[4], moving), &[]), None);
    assert_eq!(
        next(&overview(1, &[1, 3, 4], &[], moving), &[]),
        Some(ReplicaCommand::Drop(3))
    );
    assert_eq!(
        next(&overview(1, &[1, 4], &[3], moving), &[]),
        Some(ReplicaCommand::Drop(3))
    );
    assert_eq!(next(&overview(4, &[3, 4], &[1], moving), &[]), None);
    let replacement = next(&overview(4, &[3, 4], &[1], moving), &[1]);
    assert!(matches!(replacement, Some(ReplicaCommand::AddLearner(_))));
}

#[test]
fn a_move_ends_if_its_destination_is_blocked_or_removed() {
    let mut overview = overview(1, &[1, 3], &[4], Some((3, 4)));
    assert_eq!(next(&overview, &[4]), Some(ReplicaCommand::Drop(4)));
    let mut reconnecting = situation(&overview, &[4]);
    reconnecting.peers.get_mut(&4).unwrap().blocked = Duration::from_secs(1);
    assert_eq!(reconnecting.next_command(), None);
    remove(&mut overview, 4);
    assert_eq!(next(&overview, &[]), Some(ReplicaCommand::Drop(4)));
}

#[test]
fn a_primary_whose_replica_moves_passes_on_its_role_first() {
    let should_transfer = |in_sync: &[u64], learners: &[u64]| {
        let mut overview = overview(3, in_sync, learners, Some((3, 4)));
        remove(&mut overview, 1);
        assert_eq!(next(&overview, &[]), None);
        situation(&overview, &[]).should_transfer(Duration::ZERO)
    };
    assert!(!should_transfer(&[3, 5], &[4]));
    assert!(should_transfer(&[3, 4, 5], &[]));
}

#[test]
fn the_surplus_replica_is_the_one_that_shares_a_zone() {
    assert_eq!(
        next(&overview(1, &[1, 2, 3], &[], None), &[]),
        Some(ReplicaCommand::Drop(2))
    );
    assert_eq!(next(&overview(2, &[1, 2, 3], &[], None), &[]), None);
}

#[test]
fn a_new_replica_goes_to_another_zone_once_the_leader_knows_all_nodes() {
    let mut overview = overview(1, &[1], &[], None);
    assert_eq!(next(&overview, &[]), Some(ReplicaCommand::AddLearner(3)));
    overview.is_partial = true;
    assert_eq!(next(&overview, &[]), None);
}
