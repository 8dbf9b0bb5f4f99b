//! Tests of members behind links on which one message takes longer than an election timeout.

use std::time::Duration;

use tokio::time::sleep;

use super::play::play;
use super::scenario::{Cluster, start};

fn assert_no_election(cluster: &Cluster, leader: u64, term: u64) {
    for member in cluster.running() {
        let status = member.status();
        let seen = (status.leader, status.term);
        assert_eq!(seen, (Some(leader), term), "member {}", status.id);
    }
}

#[test]
fn a_follower_behind_a_slow_link_catches_up_and_keeps_its_leader() {
    play(0, async {
        let (cluster, leader, followers) = start(3).await;
        let member = cluster.member(leader).unwrap();
        let term = member.status().term;
        // Each entry takes four seconds, and the later ones are proposed while the first one is on its way.
        cluster.net.get().bandwidths.insert(followers[0], 10_000);
        for _ in 0..5 {
            member.propose(&[0; 40_000]).await.unwrap();
        }
        cluster.wait_for_commands(6).await;
        assert_no_election(&cluster, leader, term);
        assert_eq!(cluster.machine(followers[0]).snapshots_taken(), 0);
        cluster.stop().await;
    });
}

#[test]
fn a_majority_behind_slow_links_commits_and_confirms_reads_meanwhile() {
    play(0, async {
        let (cluster, leader, followers) = start(3).await;
        let member = cluster.member(leader).unwrap();
        let term = member.status().term;
        let slow = followers.iter().map(|id| (*id, 5_000));
        cluster.net.get().bandwidths.extend(slow);
        let proposer = member.clone();
        let proposal = tokio::spawn(async move { proposer.propose(&[0; 40_000]).await });
        sleep(Duration::from_millis(500)).await;
        member.read_barrier().await.unwrap();
        assert!(!proposal.is_finished());
        cluster.wait_for_commands(2).await;
        proposal.await.unwrap().unwrap();
        assert_no_election(&cluster, leader, term);
        cluster.stop().await;
    });
}

#[test]
fn the_receiver_of_a_long_snapshot_does_not_campaign() {
    play(0, async {
        let (cluster, leader, followers) = start(3).await;
        let term = cluster.member(leader).unwrap().status().term;
        cluster.end(&followers[..1]).await;
        cluster.fill_and_purge([leader, followers[1]]).await;
        // The first chunk alone takes ten seconds.
        cluster.net.get().bandwidths.insert(followers[0], 50_000);
        cluster.start(followers[0]).await;
        cluster.wait_for_commands(61).await;
        assert_no_election(&cluster, leader, term);
        assert_eq!(cluster.machine(followers[0]).snapshots_taken(), 1);
        cluster.stop().await;
    });
}

#[test]
fn a_member_that_has_campaigned_alone_receives_a_snapshot() {
    play(0, async {
        let (cluster, leader, followers) = start(3).await;
        cluster.net.get().cut.insert(followers[0]);
        cluster.fill_and_purge([leader, followers[1]]).await;
        sleep(Duration::from_secs(5)).await;
        let term = |id| cluster.member(id).unwrap().status().term;
        assert!(term(followers[0]) > term(leader));
        cluster.net.get().cut.clear();
        cluster.wait_for_commands(61).await;
        cluster.stop().await;
    });
}

#[test]
fn a_follower_that_lags_does_not_keep_the_leader_from_purging() {
    play(0, async {
        let (cluster, leader, followers) = start(3).await;
        // One entry takes longer than the test waits for the purge.
        cluster.net.get().bandwidths.insert(followers[0], 100);
        cluster.fill_and_purge([leader, followers[1]]).await;
        cluster.stop().await;
    });
}
