//! Scores the places of replicas, for primaries, alarms and `filegridctl cluster rebalance`. Pure.
//!
//! A node with room for the group always wins against one without. Then a place is better if it shares its zone with
//! fewer replicas of the group, then its host, then if its node has fewer replicas, and then more free space.
//!
//! Primaries, the alarm and the rebalance use the same score, so a rebalance always ends the alarm, and no primary
//! undoes its steps.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use filegrid_common::registry::{Group, ReplicaMove};
use serde::Serialize;

use super::{Overview, Site};

/// Number of a group's other replicas with which one replica shares its zone, and its host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Overlap {
    /// Replicas in the same zone.
    pub zone: usize,
    /// Replicas on the same machine.
    pub host: usize,
}

/// Failure domain that has more than one copy of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum SharedDomain {
    /// The zone with this name.
    Zone(String),
    /// The machine with this ID.
    Host(String),
}

impl fmt::Display for SharedDomain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Zone(zone) => write!(f, "the zone {zone}"),
            Self::Host(_) => f.write_str("a machine"),
        }
    }
}

/// Move of a replica to a better place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Improvement {
    /// Group of the replica.
    pub group: u64,
    /// Its old and its new node.
    pub moving: ReplicaMove,
    /// Domain that it no longer shares; `None` if the move only evens out the load.
    pub leaves: Option<SharedDomain>,
}

/// Nodes of all replicas, as they will be once the running moves and removals have ended.
pub struct Layout<'a> {
    overview: &'a Overview,
    /// Nodes by group.
    replicas: BTreeMap<u64, BTreeSet<u64>>,
    /// Number of replicas by node.
    loads: BTreeMap<u64, usize>,
    room_bytes: BTreeMap<u64, u64>,
    group_bytes: BTreeMap<u64, u64>,
}

impl<'a> Layout<'a> {
    /// Returns the layout of an overview.
    #[must_use]
    pub fn new(overview: &'a Overview) -> Self {
        let mut layout = Self {
            overview,
            replicas: BTreeMap::new(),
            loads: BTreeMap::new(),
            room_bytes: overview.room_bytes.clone(),
            group_bytes: overview.group_bytes.clone(),
        };
        for group in overview.groups.values() {
            let moving = group.moving.filter(|moving| !overview.is_leaving(moving.to));
            let stays =
                |node: &u64| !overview.is_leaving(*node) && moving.is_none_or(|moving| moving.from != *node);
            group
                .nodes()
                .filter(stays)
                .for_each(|node| layout.insert(group.id, node));
        }
        // A node that has just joined is about to create its group.
        for node in overview
            .nodes
            .keys()
            .filter(|node| !overview.groups.contains_key(node))
        {
            *layout.loads.entry(*node).or_default() += 1;
        }
        layout
    }

    /// Returns the nodes of a group's replicas.
    #[must_use]
    pub fn nodes_of(&self, group: u64) -> Vec<u64> {
        self.replicas.get(&group).into_iter().flatten().copied().collect()
    }

    /// Returns the number of replicas on a node.
    #[must_use]
    pub fn load(&self, node: u64) -> usize {
        self.loads.get(&node).copied().unwrap_or(0)
    }

    /// Returns the bytes of a group; 0 if they are unknown.
    #[must_use]
    pub fn bytes_of(&self, group: u64) -> u64 {
        self.group_bytes.get(&group).copied().unwrap_or(0)
    }

    /// Returns true if a node has room for more bytes. One that reports nothing is assumed to have it.
    #[must_use]
    pub fn has_room(&self, node: u64, bytes: u64) -> bool {
        self.room_bytes.get(&node).is_none_or(|room| *room > bytes)
    }

    /// Returns the overlap of a replica on a node with the replicas on the other ones of `nodes`.
    #[must_use]
    pub fn overlap(&self, node: u64, nodes: &[u64]) -> Overlap {
        let Some(own) = self.overview.sites.get(&node) else {
            return Overlap::default();
        };
        let count = |domain: fn(&Site) -> &String| {
            let others = nodes.iter().filter(|other| **other != node);
            let sites = others.filter_map(|other| self.overview.sites.get(other));
            sites
                .filter(|site| !domain(own).is_empty() && domain(site) == domain(own))
                .count()
        };
        Overlap {
            zone: count(|site| &site.zone),
            host: count(|site| &site.host),
        }
    }

    /// Returns the node for another replica of a group, whose replicas on `kept` stay and on `lost` do not.
    ///
    /// When a node joins or leaves, several primaries choose at once. Each one assumes the choices of the groups with
    /// lower IDs, so that they do not all take the emptiest node.
    #[must_use]
    pub fn new_place(mut self, group: &Group, kept: &[u64], lost: &[u64]) -> Option<u64> {
        let overview = self.overview;
        for earlier in overview.groups.range(..group.id).map(|(_, earlier)| earlier) {
            let is_gone = |node: &&u64| !overview.running.contains(node);
            lost.iter()
                .filter(is_gone)
                .for_each(|node| self.remove(earlier.id, *node));
            while self.nodes_of(earlier.id).len() < usize::from(earlier.wanted(overview.replication))
                && let Some(node) = self.best_place(earlier, &self.nodes_of(earlier.id))
            {
                self.add(earlier.id, node);
            }
        }
        self.best_place(group, kept)
    }

    /// Returns the one of a group's replicas on `nodes` whose loss costs least.
    ///
    /// The group's own node keeps its one.
    #[must_use]
    pub fn least_useful(&self, group: &Group, nodes: &[u64]) -> Option<u64> {
        let others = nodes.iter().copied().filter(|node| *node != group.id);
        // The primary would have to pass on its role first.
        others.max_by_key(|node| {
            (
                self.overlap(*node, nodes),
                *node != group.primary,
                self.load(*node),
            )
        })
    }

    /// Returns the move that gains most, and among those copies least.
    ///
    /// Each one lowers the sum of the overlaps, or keeps that and evens out the loads. So they come to an end.
    #[must_use]
    pub fn best_improvement(&self) -> Option<Improvement> {
        let all = self.replicas.keys().flat_map(|group| self.improvements(*group));
        all.min_by_key(
            |Improvement {
                 group,
                 moving,
                 leaves,
             }| {
                let kept = self.nodes_without(*group, moving.from);
                (
                    (!matches!(leaves, Some(SharedDomain::Zone(_))), leaves.is_none()),
                    leaves.as_ref().map(|_| self.overlap(moving.to, &kept)),
                    self.load(moving.to).cast_signed() - self.load(moving.from).cast_signed(),
                    self.bytes_of(*group),
                    Reverse(self.room_class(moving.to)),
                )
            },
        )
    }

    /// Assumes that a replica has moved. Its files stay on the old node for days, so that gains no room.
    pub fn move_replica(&mut self, group: u64, moving: ReplicaMove) {
        self.remove(group, moving.from);
        self.add(group, moving.to);
    }

    /// Assumes that an association with a size has moved from one group to another.
    pub fn move_association(&mut self, from: u64, to: u64, bytes: u64) {
        self.group_bytes
            .insert(from, self.bytes_of(from).saturating_sub(bytes));
        self.group_bytes
            .insert(to, self.bytes_of(to).saturating_add(bytes));
        self.nodes_of(to)
            .into_iter()
            .for_each(|node| self.take_room(node, bytes));
    }

    /// Returns a domain that copies of a group share, although a node is known to be outside it.
    pub(super) fn shared_domain(&self, group: u64) -> Option<SharedDomain> {
        let is_known = |improvement: &Improvement| {
            let site = self.overview.sites.get(&improvement.moving.to);
            site.is_some_and(|site| match improvement.leaves {
                Some(SharedDomain::Zone(_)) => !site.zone.is_empty(),
                Some(SharedDomain::Host(_)) => !site.host.is_empty(),
                None => false,
            })
        };
        let nodes = self.nodes_of(group);
        // Nodes ask this twice a second, and nearly always no copies share anything.
        nodes
            .iter()
            .find(|node| self.overlap(**node, &nodes) != Overlap::default())?;
        let known = self.improvements(group).into_iter().filter(is_known);
        known
            .filter_map(|improvement| improvement.leaves)
            .min_by_key(|domain| matches!(domain, SharedDomain::Host(_)))
    }

    /// Returns all moves that give one replica of a group a better place.
    fn improvements(&self, group: u64) -> Vec<Improvement> {
        let (nodes, mut found) = (self.nodes_of(group), Vec::new());
        let is_free = |node: &u64| !nodes.contains(node) && self.has_room(*node, self.bytes_of(group));
        for from in nodes.iter().copied().filter(|node| *node != group) {
            let kept = self.nodes_without(group, from);
            let (old, site) = (self.overlap(from, &kept), self.overview.sites.get(&from));
            for to in self.accepting().filter(is_free) {
                let new = self.overlap(to, &kept);
                let leaves = match new.cmp(&old) {
                    Ordering::Less if new.zone < old.zone => {
                        site.map(|site| SharedDomain::Zone(site.zone.clone()))
                    }
                    Ordering::Less => site.map(|site| SharedDomain::Host(site.host.clone())),
                    Ordering::Equal if self.load(to) + 1 < self.load(from) => None,
                    Ordering::Equal | Ordering::Greater => continue,
                };
                let moving = ReplicaMove { from, to };
                found.push(Improvement {
                    group,
                    moving,
                    leaves,
                });
            }
        }
        found
    }

    fn best_place(&self, group: &Group, kept: &[u64]) -> Option<u64> {
        let bytes = self.bytes_of(group.id);
        let free = self
            .accepting()
            .filter(|node| !group.has_replica(*node) && !kept.contains(node));
        free.min_by_key(|node| {
            (
                (!self.has_room(*node, bytes), !self.has_room(*node, 0)),
                self.overlap(*node, kept),
                self.load(*node),
                Reverse(self.room_class(*node)),
                // Among equal nodes, each group takes the next one after its own.
                node.wrapping_sub(group.id),
            )
        })
    }

    fn accepting(&self) -> impl Iterator<Item = u64> {
        let running = self.overview.running.iter().copied();
        running.filter(|node| self.overview.accepts_replicas(*node))
    }

    /// Returns the magnitude of a node's room.
    ///
    /// Primaries that see slightly different figures must choose alike.
    fn room_class(&self, node: u64) -> Option<u32> {
        self.room_bytes.get(&node).and_then(|bytes| bytes.checked_ilog2())
    }

    fn nodes_without(&self, group: u64, node: u64) -> Vec<u64> {
        let mut nodes = self.nodes_of(group);
        nodes.retain(|other| *other != node);
        nodes
    }

    fn insert(&mut self, group: u64, node: u64) {
        let is_new = self.replicas.entry(group).or_default().insert(node);
        *self.loads.entry(node).or_default() += usize::from(is_new);
    }

    fn add(&mut self, group: u64, node: u64) {
        self.insert(group, node);
        self.take_room(node, self.bytes_of(group));
    }

    fn remove(&mut self, group: u64, node: u64) {
        let was_there = self
            .replicas
            .get_mut(&group)
            .is_some_and(|nodes| nodes.remove(&node));
        *self.loads.entry(node).or_default() -= usize::from(was_there);
    }

    fn take_room(&mut self, node: u64, bytes: u64) {
        self.room_bytes
            .entry(node)
            .and_modify(|room| *room = room.saturating_sub(bytes));
    }
}
