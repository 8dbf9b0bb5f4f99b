//! Properties of plans for clusters that a seed creates.

use std::collections::{BTreeMap, BTreeSet};

use filegrid_common::registry::{Group, Node, Replication};
use filegrid_meta::node_api::{Layout, Overview, SharedDomain, Site};
use filegrid_tree::AssociationId;

use super::plan::{Step, plan};

const SEEDS: u64 = 150;

struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
        (self.0 >> 33) % end
    }
}

#[derive(Debug, Default)]
struct Cluster {
    overview: Overview,
    associations: Vec<(AssociationId, u64)>,
}

impl Cluster {
    fn new(replicas: u8) -> Self {
        let mut cluster = Self::default();
        cluster.overview.replication = Some(Replication {
            replicas,
            ..Replication::default()
        });
        cluster
    }

    /// Adds a node with its group, and lets all primaries place the replicas that they lack.
    fn join(&mut self, id: u64, zone: &str, host: &str) {
        let node = Node {
            id,
            relay: "node:1".to_owned(),
            ..Node::default()
        };
        let group = Group {
            id,
            version: 1,
            epoch: 1,
            primary: id,
            start: 1,
            in_sync: [(id, 1)].into(),
            learners: BTreeSet::new(),
            replicas: None,
            is_forced: false,
            losses: 0,
            reported: None,
            moving: None,
        };
        let (zone, host) = (zone.to_owned(), host.to_owned());
        self.overview.nodes.insert(id, node);
        self.overview.running.insert(id);
        self.overview.sites.insert(id, Site { zone, host });
        self.overview.groups.insert(id, group);
        self.place();
    }

    /// Lets all primaries choose at the same moment, until none lacks a replica that a node could take.
    fn place(&mut self) {
        loop {
            let overview = &self.overview;
            let choose = |group: &Group| {
                let (lost, kept): (Vec<_>, Vec<_>) =
                    group.nodes().partition(|node| overview.is_leaving(*node));
                let lacks_one = kept.len() < usize::from(group.wanted(overview.replication));
                let node = Layout::new(overview).new_place(group, &kept, &lost);
                Some((group.id, node.filter(|_| lacks_one)?))
            };
            let chosen: Vec<_> = overview.groups.values().filter_map(choose).collect();
            if chosen.is_empty() {
                return;
            }
            for (group, node) in chosen {
                self.replicas(group).insert(node, 1);
            }
        }
    }

    fn remove(&mut self, id: u64) {
        let node = self.overview.nodes.get_mut(&id).unwrap();
        (node.drained, node.is_leaving) = (true, true);
        self.place();
        for group in self.overview.groups.values_mut() {
            group.in_sync.remove(&id);
        }
    }

    fn replicas(&mut self, group: u64) -> &mut BTreeMap<u64, u64> {
        &mut self.overview.groups.get_mut(&group).unwrap().in_sync
    }

    fn add_association(&mut self, group: u64, bytes: u64) {
        let key = AssociationId::from_u128(self.associations.len() as u128 + 1);
        self.associations.push((key, group));
        self.overview.association_bytes.insert(key, bytes);
        *self.overview.group_bytes.entry(group).or_default() += bytes;
    }

    /// Returns a cluster whose nodes have joined in turn.
    ///
    /// Only a `mixed` one has zones, shared hosts and limits.
    fn random(seed: u64, is_mixed: bool) -> Self {
        let mut random = Random(seed);
        let mut cluster = Self::new([1, 2, 2, 3][random.below(4) as usize]);
        let (count, zones) = (4 + random.below(6), 1 + random.below(4));
        let nodes: Vec<_> = (0..count)
            .map(|number| (random.below(1000) << 8) + number)
            .collect();
        for node in &nodes {
            cluster.join(*node, "", "");
        }
        for _ in 0..random.below(20) {
            cluster.add_association(nodes[random.below(3) as usize], random.below(100));
        }
        if random.below(2) == 0 {
            cluster.remove(nodes[0]);
        }
        for node in nodes.into_iter().filter(|_| is_mixed) {
            let (zone, overview) = (random.below(zones), &mut cluster.overview);
            let host = format!("{zone}-{}", random.below(3));
            let zone = zone.to_string();
            overview.sites.insert(node, Site { zone, host });
            overview.room_bytes.insert(node, random.below(1500));
            match random.below(12) {
                0 => overview.nodes.get_mut(&node).unwrap().drained = true,
                1 => drop(overview.running.remove(&node)),
                _ => {}
            }
        }
        cluster
    }

    fn plan(&self) -> Vec<Step> {
        plan(&self.overview, &self.associations)
    }

    fn zones_of(&self, group: u64) -> usize {
        let nodes = self.overview.groups[&group].nodes();
        nodes
            .map(|node| &self.overview.sites[&node].zone)
            .collect::<BTreeSet<_>>()
            .len()
    }

    fn take_room(&mut self, node: u64, bytes: u64) {
        if let Some(room) = self.overview.room_bytes.get_mut(&node) {
            *room = room.checked_sub(bytes).expect("the node has no room");
        }
    }

    /// Runs the plan, and checks each step.
    fn rebalance(&mut self) {
        for step in self.plan() {
            match step {
                Step::Replica { improvement, bytes } => {
                    let (group, moving) = (improvement.group, improvement.moving);
                    let zones = self.zones_of(group);
                    assert!(moving.from != group && self.overview.accepts_replicas(moving.to));
                    assert!(self.replicas(group).insert(moving.to, 1).is_none());
                    assert!(self.replicas(group).remove(&moving.from).is_some());
                    assert!(self.zones_of(group) >= zones);
                    self.take_room(moving.to, bytes);
                }
                Step::Association { key, from, to, bytes } => {
                    assert!(self.overview.accepts_replicas(to));
                    let home = self
                        .associations
                        .iter_mut()
                        .find(|(other, _)| *other == key)
                        .unwrap();
                    assert_eq!(std::mem::replace(&mut home.1, to), from);
                    *self.overview.group_bytes.entry(from).or_default() -= bytes;
                    *self.overview.group_bytes.entry(to).or_default() += bytes;
                    for node in self.replicas(to).clone().into_keys() {
                        self.take_room(node, bytes);
                    }
                }
            }
        }
    }

    /// Returns the difference between the highest and the lowest count of the nodes that stay.
    fn spread(&self, count: impl Fn(u64) -> usize) -> usize {
        let staying = self.overview.nodes.values().filter(|node| !node.is_leaving);
        let counts: BTreeSet<_> = staying.map(|node| count(node.id)).collect();
        counts.last().unwrap() - counts.first().unwrap()
    }

    fn replica_spread(&self) -> usize {
        self.spread(|node| Layout::new(&self.overview).load(node))
    }
}

#[test]
fn a_plan_costs_no_copy_and_no_zone_and_leaves_nothing_to_do() {
    let mut alarms = 0;
    for seed in 0..SEEDS {
        let mut cluster = Cluster::random(seed, true);
        alarms += cluster.overview.shared_domains().len();
        cluster.rebalance();
        assert_eq!(cluster.plan(), [], "seed {seed}");
        assert_eq!(cluster.overview.shared_domains(), BTreeMap::new(), "seed {seed}");
    }
    assert!(alarms > 20);
}

#[test]
fn equal_nodes_end_with_equal_shares() {
    for seed in 0..SEEDS {
        let mut cluster = Cluster::random(seed, false);
        cluster.rebalance();
        let homes = || cluster.associations.iter().map(|(_, home)| *home);
        assert!(cluster.replica_spread() <= 1, "seed {seed}");
        assert!(
            cluster.spread(|node| homes().filter(|home| *home == node).count()) <= 1,
            "seed {seed}"
        );
        assert!(
            !homes().any(|home| cluster.overview.is_leaving(home)),
            "seed {seed}"
        );
    }
}

#[test]
fn five_nodes_that_join_in_turn_need_one_step() {
    let mut cluster = Cluster::new(2);
    (1..=5).for_each(|node| cluster.join(node, "", ""));
    assert_eq!((cluster.replica_spread(), cluster.plan().len()), (2, 1));
    cluster.rebalance();
    assert_eq!(cluster.replica_spread(), 0);
}

#[test]
fn the_replicas_of_a_removed_node_spread_without_a_rebalance() {
    for seed in 0..SEEDS {
        let mut cluster = Cluster::random(seed, false);
        cluster.rebalance();
        let staying = cluster.overview.nodes.values().filter(|node| !node.is_leaving);
        let node = staying.map(|node| node.id).next_back().unwrap();
        cluster.remove(node);
        assert!(cluster.replica_spread() <= 2, "seed {seed}");
    }
}

#[test]
fn a_new_replica_needs_room_and_then_avoids_zones_hosts_and_load() {
    let mut cluster = Cluster::new(1);
    for (node, zone, host) in [
        (1, "a", "x"),
        (2, "a", "x"),
        (3, "a", "y"),
        (4, "b", "z"),
        (5, "b", "z"),
        (6, "b", "z"),
    ] {
        cluster.join(node, zone, host);
    }
    cluster.replicas(2).insert(4, 1);
    cluster.add_association(1, 10);
    cluster.overview.room_bytes = [(2, 900), (3, 900), (4, 900), (5, 20), (6, 100)].into();
    let mut order = Vec::new();
    for _ in 0..5 {
        let overview = &mut cluster.overview;
        let node = Layout::new(overview)
            .new_place(&overview.groups[&1], &[1], &[])
            .unwrap();
        overview.room_bytes.insert(node, 10);
        order.push(node);
    }
    assert_eq!(order, [6, 5, 4, 3, 2]);
}

#[test]
fn shared_domains_count_only_while_a_node_elsewhere_could_help() {
    let mut cluster = Cluster::new(2);
    cluster.join(1, "a", "x");
    cluster.join(2, "a", "x");
    cluster.join(3, "", "");
    let shared = |cluster: &Cluster| cluster.overview.shared_domains().remove(&1);
    assert_eq!(shared(&cluster), None, "nobody knows where node 3 is");
    cluster.join(4, "a", "y");
    assert_eq!(shared(&cluster), Some(SharedDomain::Host("x".to_owned())));
    cluster.join(5, "b", "z");
    assert_eq!(shared(&cluster), Some(SharedDomain::Zone("a".to_owned())));
    cluster.overview.running.remove(&4);
    cluster.overview.room_bytes.insert(5, 0);
    assert_eq!(shared(&cluster), None);
}
