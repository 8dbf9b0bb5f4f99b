//! Deterministic simulation of members and nodes in one thread, driven by a seed.
//!
//! The members are real: Raft, its log on a simulated disk, the store and [`NodeService`](super::NodeService).
//! The network is simulated. The nodes are models that send the same messages as real ones.
//!
//! After any faults, the tree of the cluster must become the union of the nodes' trees. Entries that a node
//! has lost are marked and never dropped. No acknowledged change is missing, and none is applied twice.
//!
//! `SEED=n` replays one seed; `FILEGRID_SEEDS=n` runs a quarter of `n` seeds.

mod accounts;
mod check;
mod compare;
mod disk;
mod feeder;
mod history;
mod node;
mod store;

use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use filegrid_common::registry;
use filegrid_common::rpc::Identity;
use filegrid_journal::sim::{play_all, seeds};
use filegrid_tree::AssociationId;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use self::accounts::{Accounts, Reading};
use self::check::Counted;
use self::node::{LOGS, Node};
use self::store::SimStore;
use crate::cluster_state::{Reply, Start, StoreCommand};
use crate::raft::Client;
use crate::raft::tests::hosts::{MEMBERS, SimCluster};
use crate::raft::tests::net::SimTransport;
use crate::raft::tests::play::play;
use crate::state_machine::StateMachine as _;

/// IDs of the nodes.
const NODES: [u64; 2] = [101, 102];

/// Owner of the disks that are wiped or restored from older copies.
///
/// Without such losses, rows never differ. Both sides never lose disks in one run, since each relies on the
/// other's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DiskLoss {
    Nobody,
    Nodes,
    Cluster,
}

struct World {
    hosts: Rc<SimCluster<SimStore>>,
    nodes: Vec<Rc<Node>>,
    loses: DiskLoss,
}

fn association(node: u64, log: u8) -> AssociationId {
    AssociationId::from_u128((u128::from(node) << 8) + u128::from(log) + 1)
}

/// Creates a client of a node. An operation that it has abandoned may still happen later.
fn client(hosts: &SimCluster<SimStore>, node: u64) -> Client<SimTransport> {
    let way = SimTransport {
        at: node,
        us: Identity::node(&format!("{node:016x}")),
        net: hosts.net.clone(),
    };
    Client::new(way, SimCluster::<SimStore>::destinations())
}

/// Creates an association with its home node.
async fn found(client: &Client<SimTransport>, key: AssociationId, node: u64) {
    let create = StoreCommand::Registry(registry::RegistryCommand::CreateAssociation {
        key,
        name: String::new(),
        node: Some(node),
        created_at: None,
        created_by: None,
    });
    let create = create.encode().unwrap();
    let reply = loop {
        match client.propose(&create).await {
            Ok(answered) => break Reply::decode(&answered.answer).unwrap(),
            Err(_) => sleep(Duration::from_millis(100)).await,
        }
    };
    // An earlier attempt without a reply may have created it.
    assert!(matches!(reply, Reply::Registry(_)), "{reply:?}");
}

impl World {
    fn new(seed: u64) -> Self {
        let hosts = SimCluster::new(seed, SimStore::new);
        let node = |id| {
            let associations: Vec<_> = (0..LOGS).map(|log| association(id, log)).collect();
            Node::new(id, seed, &associations, client(&hosts, id))
        };
        Self {
            nodes: NODES.into_iter().map(node).collect(),
            loses: match seed % 4 {
                1 => DiskLoss::Nodes,
                3 => DiskLoss::Cluster,
                _ => DiskLoss::Nobody,
            },
            hosts,
        }
    }

    /// Creates the associations of all nodes.
    async fn found(&self) {
        for node in &self.nodes {
            for log in 0..LOGS {
                found(&node.client, association(node.id, log), node.id).await;
            }
        }
    }

    /// Injects faults into members.
    async fn member_faults(self: Rc<Self>, until: Instant) {
        let mut saved = None;
        while Instant::now() < until {
            sleep(Duration::from_millis(200 + self.hosts.dice(1500))).await;
            match self.hosts.dice(10) {
                0 if self.loses == DiskLoss::Cluster => saved = Some(self.hosts.save().await),
                1 if let Some(saved) = &saved => {
                    // Acknowledgements during the restore may come from before or after it.
                    self.nodes.iter().for_each(|node| node.cluster_has_lost());
                    self.hosts.restore(saved).await;
                    self.nodes.iter().for_each(|node| node.cluster_has_lost());
                }
                _ => self.hosts.fault().await,
            }
        }
    }

    /// Injects faults into nodes.
    async fn node_faults(self: Rc<Self>, until: Instant) {
        while Instant::now() < until {
            sleep(Duration::from_millis(200 + self.hosts.dice(1500))).await;
            let node = &self.nodes[usize::try_from(self.hosts.dice(2)).unwrap()];
            match self.hosts.dice(8) {
                0 | 1 => {
                    self.hosts.net.get().cut.insert(node.id);
                    sleep(Duration::from_millis(self.hosts.dice(3000))).await;
                    self.hosts.net.get().cut.remove(&node.id);
                }
                // A second process starts on a copy of the node's disk, and ends.
                2 => drop(tokio::time::timeout(Duration::from_secs(5), node.let_copy_in()).await),
                3 if self.loses == DiskLoss::Nodes => node.save(),
                4 if self.loses == DiskLoss::Nodes => node.lose(false).await,
                5 if self.loses == DiskLoss::Nodes && self.hosts.dice(2) == 0 => node.lose(true).await,
                _ => {
                    node.stop().await;
                    sleep(Duration::from_millis(self.hosts.dice(500))).await;
                    node.start();
                }
            }
        }
    }

    /// Ships and compares until the cluster lacks nothing.
    async fn settle(&self) {
        for node in &self.nodes {
            node.stop().await;
            // A pending start of the node's copy may still be admitted, which fences this one.
            while node.settle().await.is_err() {}
        }
        let enter = StoreCommand::Admit {
            node: 1,
            logs: 0,
            start: Start::default(),
        };
        self.hosts.settle(&enter.encode().unwrap()).await;
        self.wait_for_equal_positions().await;
    }

    /// Waits until all members have applied the same entries.
    ///
    /// A command that a node has abandoned may arrive at any time, and the leader applies it first.
    async fn wait_for_equal_positions(&self) {
        let position = |id| self.hosts.machine(id).applied().unwrap();
        let deadline = Instant::now() + Duration::from_secs(60);
        while (2..=MEMBERS).any(|id| position(id) != position(1)) {
            assert!(Instant::now() < deadline, "members stay at different positions");
            sleep(Duration::from_millis(10)).await;
        }
    }

    fn check(&self) -> Counted {
        let stores: Vec<_> = (1..=MEMBERS).map(|id| self.hosts.machine(id)).collect();
        let all: Vec<_> = stores
            .iter()
            .map(|machine| check::rows(&machine.store().view()))
            .collect();
        assert!(all.iter().all(|other| *other == all[0]), "members differ");
        let nodes = self.nodes.iter();
        nodes
            .map(|node| check::check(node, stores[0].store()))
            .fold(Counted::default(), |all, of| Counted {
                kept: all.kept + of.kept,
                lost: all.lost + of.lost,
            })
    }
}

/// Duration of the faults.
const TIME: Duration = Duration::from_secs(20);

/// Runs a simulation with faults, checks the trees and counts the acknowledged files.
fn simulate(seed: u64) -> Counted {
    play(seed, async {
        let world = Rc::new(World::new(seed));
        world.hosts.start_all().await;
        world.found().await;
        world.nodes.iter().for_each(Node::start);
        let until = Instant::now() + TIME;
        let mut running = JoinSet::new();
        running.spawn_local(Rc::clone(&world).member_faults(until));
        running.spawn_local(Rc::clone(&world).node_faults(until));
        while let Some(ended) = running.join_next().await {
            ended.unwrap();
        }
        world.hosts.heal().await;
        world.settle().await;
        let kept = world.check();
        world.hosts.stop().await;
        kept
    })
}

/// Changes and reads API users during faults.
///
/// Returns the number of operations with a known result, and true if the histories are linearizable.
fn change_accounts(seed: u64, reading: Reading) -> (usize, bool) {
    play(seed, async {
        let hosts = SimCluster::new(seed, SimStore::new);
        hosts.start_all().await;
        let tenant = AssociationId::from_u128(1);
        found(&client(&hosts, NODES[0]), tenant, NODES[0]).await;
        let accounts = Accounts::new(&hosts, tenant, reading);
        let until = Instant::now() + TIME;
        let mut running = JoinSet::new();
        for node in 0..4 {
            running.spawn_local(Rc::clone(&accounts).work(client(&hosts, node + 100), until));
        }
        while Instant::now() < until {
            sleep(Duration::from_millis(200 + hosts.dice(2000))).await;
            hosts.fault().await;
        }
        while let Some(ended) = running.join_next().await {
            ended.unwrap();
        }
        hosts.stop().await;
        (accounts.answers(), accounts.have_order())
    })
}

/// Returns half of the requested seeds: the odd ones, which lose disks, or the even ones.
fn seeds_that_lose(usual: u64, lose: bool) -> impl Iterator<Item = u64> + Send + Clone {
    let seeds = seeds(usual);
    let some = seeds.start..seeds.start + (seeds.end - seeds.start).div_ceil(2);
    some.filter(move |seed| (seed % 2 == 1) == lose)
}

/// Returns the first quarter of the requested seeds.
fn some_seeds(usual: u64) -> std::ops::Range<u64> {
    let seeds = seeds(usual);
    seeds.start..seeds.start + (seeds.end - seeds.start).div_ceil(4)
}

/// Runs simulations and checks that they made progress. Returns the number of lost files.
fn play_seeds(seeds: impl Iterator<Item = u64> + Send + Clone) -> u64 {
    let count = seeds.clone().count() as u64;
    let (kept, lost) = (AtomicU64::new(0), AtomicU64::new(0));
    play_all(seeds, |seed| {
        let counted = simulate(seed);
        kept.fetch_add(counted.kept as u64, Ordering::Relaxed);
        lost.fetch_add(counted.lost as u64, Ordering::Relaxed);
    });
    let kept = kept.into_inner();
    assert!(
        kept >= 200 * count,
        "only {kept} acknowledged files in {count} runs"
    );
    lost.into_inner()
}

#[test]
fn the_first_seeds_keep_the_trees_equal() {
    play_all(0..2, |seed| assert!(simulate(seed).kept > 0));
}

#[test]
#[ignore = "slow"]
fn the_tree_of_the_cluster_is_that_of_the_nodes() {
    assert_eq!(play_seeds(seeds_that_lose(20, false)), 0);
}

#[test]
#[ignore = "slow"]
fn what_nodes_or_the_cluster_have_lost_is_marked_or_sent_again() {
    let seeds = seeds_that_lose(20, true);
    let count = seeds.clone().count() as u64;
    let lost = play_seeds(seeds);
    // A single run may lose nothing.
    assert!(
        count < 5 || lost > 5 * count,
        "only {lost} lost files in {count} runs"
    );
}

#[test]
fn the_first_seed_keeps_the_registry_in_order() {
    let (answered, have_order) = change_accounts(0, Reading::Behind);
    assert!(have_order && answered > 0);
}

#[test]
#[ignore = "slow"]
fn changes_of_the_registry_have_an_order() {
    let seeds = some_seeds(32);
    let (count, answers) = (seeds.end - seeds.start, AtomicU64::new(0));
    play_all(seeds, |seed| {
        let (answered, have_order) = change_accounts(seed, Reading::Behind);
        assert!(have_order, "seed {seed}");
        answers.fetch_add(answered as u64, Ordering::Relaxed);
    });
    let answers = answers.into_inner();
    assert!(
        answers > 200 * count,
        "only {answers} operations with a result in {count} runs"
    );
}

#[test]
#[ignore = "slow"]
fn reading_what_a_member_happens_to_have_is_found_out() {
    let is_found_out = (0..4).any(|seed| !change_accounts(seed, Reading::Here).1);
    assert!(is_found_out, "the check did not detect stale reads");
}
