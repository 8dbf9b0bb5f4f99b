//! Tests of commands and changes of membership that are in progress when the leader changes.

use std::pin::Pin;
use std::time::Duration;

use filegrid_common::rpc::{Identity, Method};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::net::SimTransport;
use super::play::play;
use super::scenario::{Cluster, PATIENCE, start, until};
use crate::raft::{Client, JointVoters, Member, MembersChange, MembersError, ProposalResult, ProposeError};

/// Longer than the time in which a member that has heard from a leader grants no vote.
const LEASE: Duration = Duration::from_millis(1500);

/// Runs the removal of a voter up to the joint configuration.
///
/// It gets no further, since nobody polls it.
async fn begin_removal(leader: &Member, id: u64) -> Pin<Box<impl Future>> {
    let entries = leader.status().entries;
    let mut removal = Box::pin(leader.change(MembersChange::Remove(id)));
    tokio::select! {
        biased;
        () = until("the change begins", || leader.status().entries > entries) => {}
        ended = &mut removal => panic!("{ended:?}"),
    }
    sleep(Duration::from_secs(1)).await;
    removal
}

async fn wait_for_removal(cluster: &Cluster, removed: u64) {
    for member in cluster.running() {
        until("the change is completed", || {
            let status = member.status();
            status.id == removed
                || (status.joint.is_none() && status.members.iter().all(|one| one.id != removed))
        })
        .await;
    }
}

#[test]
fn a_follower_on_an_older_copy_of_its_disk_catches_up_under_the_same_leader() {
    play(0, async {
        let (cluster, ..) = start(3).await;
        let saved = cluster.save().await;
        cluster.settle(b"forgotten").await;
        let before = cluster.member(1).unwrap().status();
        let follower = before.leader.unwrap() % 3 + 1;
        cluster.put_back(&saved, &[follower]).await;
        cluster.start(follower).await;
        cluster.settle(b"later").await;
        assert_eq!(cluster.member(follower).unwrap().status().term, before.term);
        cluster.stop().await;
    });
}

#[test]
fn a_new_leader_completes_a_change_of_membership() {
    play(0, async {
        let (cluster, leader, followers) = start(5).await;
        let member = cluster.member(leader).unwrap();
        let _removal = begin_removal(&member, followers[0]).await;
        let old = cluster.ids();
        let new = old.iter().copied().filter(|id| *id != followers[0]).collect();
        let joint = Some(JointVoters { old, new });
        for member in cluster.running() {
            assert_eq!(member.status().joint, joint);
        }
        cluster.end(&[leader]).await;
        wait_for_removal(&cluster, followers[0]).await;
        cluster.stop().await;
    });
}

#[test]
fn the_leader_completes_a_change_of_membership_whose_client_has_left() {
    play(0, async {
        let (cluster, leader, followers) = start(3).await;
        let member = cluster.member(leader).unwrap();
        drop(begin_removal(&member, followers[0]).await);
        wait_for_removal(&cluster, followers[0]).await;
        cluster.stop().await;
    });
}

#[test]
fn a_client_learns_the_outcome_of_a_removal_whose_leader_is_replaced() {
    for is_replicated in [false, true] {
        play(0, async {
            let (cluster, leader, followers) = start(5).await;
            let transport = SimTransport {
                at: 101,
                us: Identity::operator("operator"),
                net: cluster.net.clone(),
            };
            let members = cluster.ids().into_iter();
            let member = cluster.member(leader).unwrap();
            let client = Client::new(
                transport,
                Vec::from_iter(members.filter_map(|id| member.destination(id))),
            );
            let entries = member.status().entries;
            let replace_leader = async {
                let appends = followers.iter().map(|to| (leader, *to, Method::APPEND));
                if is_replicated {
                    until("the removal is the last entry", || {
                        member.status().entries > entries + 1
                    })
                    .await;
                } else {
                    cluster.net.get().blocked.extend(appends);
                    until("the change begins", || member.status().entries > entries).await;
                }
                sleep(Duration::from_millis(1)).await;
                cluster.end(&[leader]).await;
            };
            let ((), removed) =
                tokio::join!(replace_leader, client.change(MembersChange::Remove(followers[0])));
            removed.unwrap();
            wait_for_removal(&cluster, followers[0]).await;
            let again = client.change(MembersChange::Remove(followers[0])).await;
            assert!(again.unwrap_err().to_string().starts_with("there is no member"));
            cluster.stop().await;
        });
    }
}

#[test]
fn a_removal_that_is_not_committed_does_not_count_as_done() {
    play(0, async {
        let (cluster, leader, followers) = start(3).await;
        let (member, learner) = (cluster.member(leader).unwrap(), followers[0]);
        member.change(MembersChange::Demote(learner)).await.unwrap();
        cluster.net.get().cut.insert(leader);
        drop(begin_removal(&member, learner).await);
        let repeated = member.change(MembersChange::Remove(learner)).await;
        assert!(matches!(repeated, Err(MembersError::NotNow(_))), "{repeated:?}");
        cluster.stop().await;
    });
}

#[test]
fn a_new_leader_passes_on_its_role_in_one_election() {
    play(0, async {
        let (cluster, leader, followers) = start(3).await;
        let [old, new] = [leader, followers[0]].map(|id| cluster.member(id).unwrap());
        old.change(MembersChange::Transfer(followers[0])).await.unwrap();
        let term = new.status().term;
        new.hand_over().await;
        let status = new.status();
        assert!(status.leader.is_some_and(|id| id != status.id), "{status:?}");
        assert_eq!(status.term, term + 1);
        cluster.stop().await;
    });
}

#[test]
fn a_transfer_waits_for_the_entry_that_the_leader_is_writing() {
    play(0, async {
        let (cluster, mut leader, _) = start(3).await;
        for round in 0..30 {
            let old = cluster.member(leader).unwrap();
            let term = old.status().term;
            leader = leader % 3 + 1;
            let transfer = async {
                sleep(Duration::from_millis(round % 3)).await;
                old.change(MembersChange::Transfer(leader)).await
            };
            let (proposed, transferred) = tokio::join!(old.propose(b"in flight"), transfer);
            proposed.unwrap();
            transferred.unwrap();
            assert_eq!(old.status().term, term + 1, "round {round}");
            sleep(LEASE).await;
        }
        cluster.stop().await;
    });
}

#[test]
fn a_transfer_fails_if_the_leader_stops_before_the_election() {
    play(0, async {
        let (cluster, leader, followers) = start(3).await;
        let old = cluster.member(leader).unwrap();
        cluster.net.get().cut.insert(followers[0]);
        let stop = async {
            sleep(LEASE).await;
            old.stop().await;
        };
        let (transferred, ()) = tokio::join!(old.change(MembersChange::Transfer(followers[0])), stop);
        let stopping = MembersError::NotNow("the member is stopping".to_owned());
        assert_eq!(transferred, Err(stopping));
        cluster.stop().await;
    });
}

/// Proposes a command in a task, and gives it the time to become an entry.
async fn begin_proposal(
    member: Member,
    command: &'static [u8],
) -> JoinHandle<Result<ProposalResult, ProposeError>> {
    let proposal = tokio::spawn(async move { member.propose(command).await });
    sleep(Duration::from_millis(50)).await;
    proposal
}

async fn elect(member: &Member) {
    let elected = timeout(PATIENCE, async {
        while member.check_leader().is_err() {
            member.elect().await.unwrap();
            sleep(Duration::from_millis(100)).await;
        }
    });
    elected.await.unwrap();
}

/// The case of figure 8 in the Raft paper.
///
/// An entry that one leader has replaced is committed by the next one.
#[test]
fn a_command_whose_entry_was_truncated_is_not_applied_twice() {
    play(0, async {
        let (cluster, first, followers) = start(5).await;
        let (second, third) = (followers[0], followers[1]);
        let member = |id| cluster.member(id).unwrap();
        for member in cluster.running() {
            member.inner.raft.runtime_config().elect(false);
        }
        // The entries of the first leader reach only the third one, and those of the second only the first.
        for to in followers {
            let blocked = &mut cluster.net.get().blocked;
            blocked.extend((to != third).then_some((first, to, Method::APPEND)));
            blocked.insert((second, to, Method::APPEND));
            blocked.insert((first, to, Method::PROPOSE));
        }
        let proposal = begin_proposal(member(first), b"once").await;
        sleep(LEASE).await;
        elect(&member(second)).await;
        assert_eq!(member(first).status().leader, Some(second));
        cluster.end(&[second]).await;
        cluster.net.get().blocked.clear();
        elect(&member(third)).await;

        let outcome = timeout(PATIENCE, proposal).await.unwrap().unwrap();
        member(third).propose(b"last").await.unwrap();
        let expected: [&[u8]; 3] = [b"first", b"once", b"last"];
        assert_eq!(cluster.machine(third).commands(), expected);
        assert!(matches!(outcome, Err(ProposeError::Unknown(_))), "{outcome:?}");
        cluster.stop().await;
    });
}

#[test]
fn proposals_end_if_a_snapshot_replaces_their_entries() {
    play(0, async {
        let (cluster, leader, followers) = start(3).await;
        let member = cluster.member(leader).unwrap();
        cluster.net.get().cut.insert(leader);
        // As many entries as may be in flight.
        let proposals = [
            begin_proposal(member.clone(), b"one").await,
            begin_proposal(member.clone(), b"two").await,
        ];
        sleep(Duration::from_secs(10)).await;
        cluster.fill_and_purge([followers[0], followers[1]]).await;
        sleep(Duration::from_secs(1)).await;
        cluster.net.get().cut.clear();
        cluster.wait_for_commands(61).await;
        assert_eq!(cluster.machine(leader).snapshots_taken(), 1);
        for proposal in proposals {
            let outcome = timeout(PATIENCE, proposal).await.unwrap().unwrap();
            assert!(matches!(outcome, Err(ProposeError::Unknown(_))), "{outcome:?}");
        }
        timeout(PATIENCE, member.propose(b"last")).await.unwrap().unwrap();
        cluster.stop().await;
    });
}

#[test]
fn a_replaced_leader_that_restarts_forwards_its_first_command() {
    play(0, async {
        let (cluster, leader, _) = start(3).await;
        cluster.end(&[leader]).await;
        sleep(Duration::from_secs(10)).await;
        cluster.net.get().cut.insert(leader);
        cluster.start(leader).await;
        let proposal = begin_proposal(cluster.member(leader).unwrap(), b"back").await;
        cluster.net.get().cut.clear();
        timeout(PATIENCE, proposal).await.unwrap().unwrap().unwrap();
        cluster.stop().await;
    });
}
