//! Steps of tests that cause one fault at a chosen moment, on a network without random faults.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::hosts::SimCluster;
use super::machine::MemoryMachine;
use crate::raft::Member;

pub(super) type Cluster = SimCluster<MemoryMachine>;

/// Simulated time after which a test fails.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);

/// Waits for a condition, and notices it sooner than a message can arrive.
pub(super) async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !condition() {
        assert!(Instant::now() < deadline, "timeout: {what}");
        sleep(Duration::from_millis(1)).await;
    }
}

/// Starts members, and returns them with the IDs of the leader and the followers.
pub(super) async fn start(count: u64) -> (Rc<Cluster>, u64, Vec<u64>) {
    let cluster = Cluster::with_members(0, count, MemoryMachine::default);
    cluster.net.get().lost_one_in = 0;
    cluster.net.get().is_steady = true;
    cluster.start_all().await;
    // Members that start together elect several leaders in a row.
    sleep(Duration::from_secs(5)).await;
    let member = cluster.member(1).unwrap();
    member.propose(b"first").await.unwrap();
    cluster.wait_for_commands(1).await;
    let leader = member.status().leader.unwrap();
    let followers = (1..=count).filter(|id| *id != leader).collect();
    (cluster, leader, followers)
}

impl Cluster {
    pub(super) fn running(&self) -> Vec<Member> {
        self.ids().into_iter().filter_map(|id| self.member(id)).collect()
    }

    /// Waits until each running member has applied at least `count` commands.
    pub(super) async fn wait_for_commands(&self, count: usize) {
        for member in self.running() {
            let machine = self.machine(member.status().id);
            until("a member catches up", || machine.count() >= count).await;
        }
    }

    /// Applies 60 commands of 10 kB on some members, and waits until those have purged the first ones.
    pub(super) async fn fill_and_purge(&self, ids: [u64; 2]) {
        let members = ids.map(|id| self.member(id).unwrap());
        for _ in 0..60 {
            members[0].propose(&[0; 10_000]).await.unwrap();
        }
        let have_purged = || members.iter().all(|member| member.purged() > 15);
        until("the logs are purged", have_purged).await;
    }
}
