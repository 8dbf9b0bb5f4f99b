use filegrid_common::registry::{AssociationMove, Node, Replication};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;

use super::*;
use crate::node_api::MemberState;

/// Returns a healthy cluster.
///
/// Machine `n` has node `n` and member `n`, and the next machine has the backup.
fn cluster(machines: u64, voters: u64) -> Survey {
    let mut overview = Overview {
        replication: Some(Replication::default()),
        ..Overview::default()
    };
    let mut members = Vec::new();
    for id in 1..=machines {
        let row = json!({
            "id": id, "version": 1, "epoch": 1, "primary": id, "start": 1, "in_sync": {}, "learners": [],
        });
        let mut group: Group = serde_json::from_value(row).unwrap();
        group.in_sync = [(id, 7), (id % machines + 1, 7)].into();
        overview.groups.insert(id, group);
        let node = Node {
            id,
            relay: format!("10.0.0.{id}:8092"),
            ..Node::default()
        };
        overview.nodes.insert(id, node);
        overview.running.insert(id);
        members.push(MemberState {
            id,
            address: format!("10.0.0.{id}:8090"),
            activity: Activity::Current,
            disk_fault: None,
        });
    }
    Survey {
        overview: Ok(overview),
        members,
        voters: vec![(1..=voters).collect()],
    }
}

fn overview(survey: &mut Survey) -> &mut Overview {
    survey.overview.as_mut().unwrap()
}

fn make_learner(survey: &mut Survey, group: u64, node: u64) {
    let group = overview(survey).groups.get_mut(&group).unwrap();
    group.in_sync.remove(&node);
    group.learners.insert(node);
}

fn verdict(survey: &Survey, node: u64) -> StopVerdict {
    let machine = Machine {
        node: Some(node),
        member: None,
        is_whole: true,
    };
    survey.may_stop(machine).unwrap()
}

#[track_caller]
fn assert_answer(survey: &Survey, node: u64, answer: StopAnswer, codes: &[&str]) {
    let verdict = verdict(survey, node);
    let found: Vec<_> = verdict
        .reasons
        .iter()
        .map(|reason| reason.code.as_str())
        .collect();
    assert_eq!(
        (verdict.answer(), found.as_slice()),
        (answer, codes),
        "{verdict:?}"
    );
}

#[test]
fn a_group_keeps_a_running_replica_in_sync() {
    let mut survey = cluster(3, 3);
    assert_answer(&survey, 1, StopAnswer::Yes, &[]);
    assert_eq!(verdict(&survey, 1).members, [1]);
    make_learner(&mut survey, 1, 2);
    assert_answer(&survey, 1, StopAnswer::NotNow, &["last_copy"]);
    assert_answer(&survey, 2, StopAnswer::Yes, &[]);
    overview(&mut survey).running.remove(&3);
    assert_answer(&survey, 2, StopAnswer::NotNow, &["last_copy"]);
}

#[test]
fn costs_of_the_set_up_last() {
    assert_answer(&cluster(1, 1), 1, StopAnswer::AtACost, &["last_copy", "majority"]);
    let mut survey = cluster(2, 1);
    assert_answer(&survey, 1, StopAnswer::AtACost, &["majority"]);
    assert_answer(&survey, 2, StopAnswer::Yes, &[]);
    overview(&mut survey).replication.as_mut().unwrap().min_in_sync = 2;
    assert_answer(&survey, 2, StopAnswer::AtACost, &["min_in_sync", "min_in_sync"]);
    make_learner(&mut survey, 2, 1);
    assert_answer(&survey, 2, StopAnswer::NotNow, &["min_in_sync", "last_copy"]);
    overview(&mut survey).groups.clear();
    overview(&mut survey).replication = None;
    assert_answer(&survey, 2, StopAnswer::AtACost, &["last_copy"]);
}

#[test]
fn the_members_keep_their_majority() {
    let mut survey = cluster(4, 3);
    survey.members[2].activity = Activity::Behind;
    assert_answer(&survey, 1, StopAnswer::NotNow, &["majority"]);
    assert_answer(&survey, 3, StopAnswer::Yes, &[]);
    assert_answer(&survey, 4, StopAnswer::Yes, &[]);
    let only = |node, member| Machine {
        node,
        member,
        is_whole: false,
    };
    assert!(survey.may_stop(only(Some(1), None)).unwrap().may_stop);
    assert!(!survey.may_stop(only(None, Some(1))).unwrap().may_stop);
    assert!(survey.may_stop(only(None, Some(9))).is_err());
    survey.voters.push([2, 3, 4].into());
    assert_answer(&survey, 4, StopAnswer::NotNow, &["majority"]);
    survey.overview = Err("no member replies".to_owned());
    assert_answer(&survey, 3, StopAnswer::NotNow, &["unknown"]);
}

#[test]
fn catch_ups_and_the_end_of_a_move_are_awaited() {
    let mut survey = cluster(3, 3);
    make_learner(&mut survey, 1, 3);
    assert_answer(&survey, 1, StopAnswer::NotNow, &["catch_up"]);
    assert_eq!(survey.awaited_catch_ups(3).len(), 1);
    overview(&mut survey).running.remove(&1);
    assert!(survey.awaited_catch_ups(3).is_empty());

    let mut survey = cluster(3, 3);
    for (phase, codes) in [(MovePhase::Copying, &[][..]), (MovePhase::Frozen, &["move"])] {
        let moving = AssociationMove {
            from: 1,
            to: 2,
            version: 1,
            phase,
            interrupts: false,
            obstacle: String::new(),
        };
        let key = "00000000-0000-4000-8000-000000000001".parse().unwrap();
        overview(&mut survey).moves = vec![(key, moving)];
        let answer = if codes.is_empty() {
            StopAnswer::Yes
        } else {
            StopAnswer::NotNow
        };
        assert_answer(&survey, 2, answer, codes);
        assert_answer(&survey, 3, StopAnswer::Yes, &[]);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(58), ..ProptestConfig::default() })]

    /// Machines stop one after the other whenever they may, and none returns.
    #[test]
    fn allowed_stops_never_cause_an_outage(
        machines in 1..=5_u64,
        voters in 1..=5_u64,
        behind in proptest::collection::vec(1..=5_u64, 0..3),
        order in proptest::collection::vec(1..=5_u64, 0..8),
    ) {
        let mut survey = cluster(machines, voters.min(machines));
        for group in behind.into_iter().filter(|group| *group < machines) {
            make_learner(&mut survey, group, group + 1);
        }
        for node in order.into_iter().filter(|node| *node <= machines) {
            if verdict(&survey, node).may_stop {
                overview(&mut survey).running.remove(&node);
                survey.members[usize::try_from(node).unwrap() - 1].activity = Activity::Silent;
            }
            let Overview { groups, running, .. } = overview(&mut survey).clone();
            for group in groups.values() {
                prop_assert!(group.in_sync.keys().any(|node| running.contains(node)));
            }
            prop_assert!(2 * survey.voters[0].intersection(&running).count() > survey.voters[0].len());
        }
    }
}
