//! Rules of replicas that move.

use super::*;
use crate::cluster_version::Level;

fn change(change: GroupChange) -> RegistryCommand {
    RegistryCommand::ChangeGroup { id: 1, change }
}

fn move_replica(from: u64, to: u64) -> RegistryCommand {
    change(GroupChange::MoveReplica(ReplicaMove { from, to }))
}

/// Returns four nodes, and the group of node 1 with a replica on node 2.
fn with_group() -> Registry {
    let mut registry = registry(1);
    for node in 1..=4 {
        let take_over = RegistryCommand::TakeOver {
            node,
            rows: Vec::new(),
            is_all: true,
            if_empty: false,
        };
        let announce = RegistryCommand::Announce {
            node,
            relay: "node:1".to_owned(),
            public_url: String::new(),
        };
        registry.apply(&take_over).unwrap();
        registry.apply(&announce).unwrap();
    }
    let create = GroupChange::Replica {
        node: 1,
        version: 0,
        command: ReplicaCommand::BecomePrimary { replica: 1, start: 1 },
    };
    let enable = RegistryCommand::SetReplication(Replication::default());
    for command in [enable, change(create), change(GroupChange::AddReplica(2))] {
        registry.apply(&command).unwrap();
    }
    registry
}

#[test]
fn a_move_keeps_the_wanted_number_and_ends_with_either_replica() {
    for dropped in [2, 3] {
        let mut registry = with_group();
        let mut apply = |command| {
            registry.apply(&command).unwrap();
            let group = registry.group(1).unwrap();
            (group.nodes().count(), group.replicas, group.moving.is_some())
        };
        assert_eq!(apply(move_replica(2, 3)), (3, None, true));
        assert_eq!(apply(move_replica(2, 3)), (3, None, true));
        assert_eq!(apply(change(GroupChange::AddReplica(4))), (4, Some(3), true));
        assert_eq!(apply(change(GroupChange::RemoveReplica(4))), (3, None, true));
        assert_eq!(
            apply(change(GroupChange::RemoveReplica(dropped))),
            (2, None, false)
        );
    }
}

#[test]
fn impossible_moves_are_refused() {
    let mut registry = with_group();
    for (from, to) in [(1, 3), (3, 4), (2, 1), (2, 2)] {
        conflict(&mut registry, &move_replica(from, to));
    }
    missing(&mut registry, &move_replica(2, 9));
    registry.apply(&move_replica(2, 3)).unwrap();
    conflict(&mut registry, &move_replica(2, 4));
    assert_eq!(move_replica(2, 3).min_level(), Level::V0_4);
}
