//! Model of a group on three nodes, with the real registry and the real decisions of a primary.
//!
//! Commands are delayed, repeated and lost, links break, nodes restart, and any backup may suspect its primary at any
//! time. The data of a replica is a list of numbers.

use std::collections::BTreeMap;
use std::time::Duration;

use filegrid_common::registry::{
    Group, GroupChange, Node, Registry, RegistryCommand, ReplicaCommand, Replication, Row,
};
use filegrid_journal::sim::Random;
use filegrid_meta::node_api::Overview;

use crate::rules::{Contact, PeerView, Situation, may_release};

const NODES: [u64; 3] = [1, 2, 3];
const GROUP: u64 = 1;

/// Rule that a run breaks on purpose.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Mistake {
    None,
    /// The store continues as soon as a link breaks.
    ReleaseAtOnce,
    /// It waits only for replicas that it knows to be in sync.
    ForgetPromotion,
    /// A new primary serves while others count as in sync.
    OpenAtOnce,
    /// The only replica in sync is replaced by an empty disk.
    IgnoreReplicaId,
}

#[derive(Default)]
struct ModelReplica {
    id: u64,
    data: Vec<u64>,
    start: u64,
    known: Option<Group>,
    is_open: bool,
    /// Links of a primary, with the version of the last promotion.
    links: BTreeMap<u64, (Contact, Option<u64>)>,
}

impl ModelReplica {
    fn lead(&self, node: u64) -> Option<&Group> {
        self.known
            .as_ref()
            .filter(|group| group.primary == node && group.start == self.start)
    }
}

struct World {
    registry: Registry,
    replicas: BTreeMap<u64, ModelReplica>,
    commands: Vec<GroupChange>,
    confirmed: Vec<u64>,
    random: Random,
    mistake: Mistake,
}

impl World {
    fn new(seed: u64, mistake: Mistake) -> Self {
        let node = |id| Node {
            id,
            relay: "host:1".to_owned(),
            ..Node::default()
        };
        let rows = NODES
            .into_iter()
            .flat_map(|id| [Row::TakenOver(id), Row::Node(node(id))]);
        let replicas = 2 + u8::from(seed.is_multiple_of(2));
        let settings = Row::Replication(Replication {
            replicas,
            ..Replication::default()
        });
        let replica = |id| {
            (
                id,
                ModelReplica {
                    id,
                    start: id,
                    ..ModelReplica::default()
                },
            )
        };
        let mut world = Self {
            registry: rows.chain([settings]).collect(),
            replicas: NODES.map(replica).into(),
            commands: Vec::new(),
            confirmed: Vec::new(),
            random: Random::new(seed),
            mistake,
        };
        world.send(
            GROUP,
            0,
            ReplicaCommand::BecomePrimary {
                replica: GROUP,
                start: GROUP,
            },
        );
        world.deliver(0);
        world
    }

    fn at(&mut self, node: u64) -> &mut ModelReplica {
        self.replicas.get_mut(&node).unwrap()
    }

    fn send(&mut self, node: u64, version: u64, command: ReplicaCommand) {
        self.commands.push(GroupChange::Replica {
            node,
            version,
            command,
        });
    }

    fn deliver(&mut self, index: usize) {
        let change = self.commands[index].clone();
        let _ = self
            .registry
            .apply(&RegistryCommand::ChangeGroup { id: GROUP, change });
    }

    /// Breaks the links of all primaries to a node.
    fn disconnect(&mut self, node: u64) {
        for (contact, _) in self
            .replicas
            .values_mut()
            .filter_map(|replica| replica.links.get_mut(&node))
        {
            *contact = Contact::Broken;
        }
    }

    fn restart(&mut self, node: u64) {
        let start = self.random.next_u64();
        let replica = self.at(node);
        (replica.start, replica.is_open, replica.links) = (start, false, BTreeMap::new());
        self.disconnect(node);
    }

    fn step(&mut self) {
        let (node, other) = (1 + self.random.below(3), 1 + self.random.below(3));
        let row = self.registry.group(GROUP).unwrap().clone();
        match self.random.below(40) {
            0 => self.restart(node),
            1 => self.disconnect(node),
            // A group without other replicas would accept the empty disk.
            2 if !row.in_sync.contains_key(&node) || (self.random.one_in(20) && !row.learners.is_empty()) => {
                let id = if self.mistake == Mistake::IgnoreReplicaId {
                    node
                } else {
                    self.random.next_u64()
                };
                *self.at(node) = ModelReplica {
                    id,
                    ..ModelReplica::default()
                };
                self.restart(node);
            }
            3 | 4 => self.claim(node),
            5..=12 if !self.commands.is_empty() => {
                let index = self.random.below(self.commands.len() as u64) as usize;
                self.deliver(index);
                if !self.random.one_in(5) {
                    self.commands.swap_remove(index);
                }
            }
            13..=20 => {
                let old = self.at(node).known.replace(row.clone());
                if old.is_some_and(|old| old.epoch != row.epoch) {
                    self.disconnect(node);
                }
            }
            21..=25 if node != other => self.catch_up(node, other),
            26..=33 => self.keep_configuration(node),
            _ => self.write(node),
        }
    }

    fn claim(&mut self, node: u64) {
        let replica = &self.replicas[&node];
        if let Some(group) = replica
            .known
            .as_ref()
            .filter(|group| group.may_lead(node, replica.id))
            && replica.lead(node).is_none()
        {
            if replica.is_open {
                return self.restart(node);
            }
            let command = ReplicaCommand::BecomePrimary {
                replica: replica.id,
                start: replica.start,
            };
            self.send(node, group.version, command);
            self.disconnect(node);
        }
    }

    fn catch_up(&mut self, node: u64, other: u64) {
        let (primary, learner) = (&self.replicas[&node], &self.replicas[&other]);
        let Some(group) = primary
            .lead(node)
            .filter(|group| primary.is_open && group.has_replica(other))
        else {
            return;
        };
        let accepts = learner
            .known
            .as_ref()
            .is_some_and(|known| known.epoch == group.epoch);
        if accepts && !primary.links.contains_key(&other) {
            let (data, id) = (primary.data.clone(), learner.id);
            self.disconnect(other);
            self.at(other).data = data;
            self.at(node).links.insert(other, (Contact::Current(id), None));
        }
    }

    fn keep_configuration(&mut self, node: u64) {
        let (mistake, nodes) = (
            self.mistake,
            self.registry.nodes().map(|node| (node.id, (**node).clone())),
        );
        let overview = Overview {
            replication: self.registry.replication(),
            nodes: nodes.collect(),
            running: NODES.into(),
            ..Overview::default()
        };
        let replica = self.at(node);
        let Some(group) = replica.lead(node).cloned() else {
            return;
        };
        replica.is_open |= group.in_sync.len() == 1 || mistake == Mistake::OpenAtOnce;
        replica.links.retain(|peer, (contact, promoted_at)| {
            let is_free = match mistake {
                Mistake::ReleaseAtOnce => true,
                Mistake::ForgetPromotion => !group.in_sync.contains_key(peer),
                _ => may_release(&group, *peer, *promoted_at),
            };
            group.has_replica(*peer) && !(*contact == Contact::Broken && is_free)
        });
        let view = |contact| PeerView {
            contact,
            age: Duration::ZERO,
        };
        let peers = replica
            .links
            .iter()
            .map(|(peer, (contact, _))| (*peer, view(*contact)))
            .collect();
        let Some(command) = (Situation {
            overview: &overview,
            group: &group,
            peers,
        })
        .next_command() else {
            return;
        };
        if let ReplicaCommand::AddInSync { node, .. } = command {
            replica.links.get_mut(&node).unwrap().1 = Some(group.version);
        }
        self.send(node, group.version, command);
    }

    fn write(&mut self, node: u64) {
        let (number, primary) = (self.random.next_u64(), &self.replicas[&node]);
        if !primary.is_open || primary.lead(node).is_none() {
            return;
        }
        let links = primary.links.clone();
        let reached = links
            .iter()
            .filter(|(_, (contact, _))| *contact != Contact::Broken);
        reached
            .clone()
            .map(|(peer, _)| *peer)
            .chain([node])
            .for_each(|node| self.at(node).data.push(number));
        if reached.count() == links.len() {
            self.confirmed.push(number);
        }
    }

    /// Returns true if each replica that may become primary has all confirmed changes.
    fn is_safe(&self) -> bool {
        let group = self.registry.group(GROUP).unwrap();
        let mut candidates = self
            .replicas
            .iter()
            .filter(|(node, replica)| group.may_lead(**node, replica.id));
        candidates.all(|(_, replica)| self.confirmed.iter().all(|number| replica.data.contains(number)))
    }
}

/// Returns the number of confirmed changes and of epochs in a run; `None` if one was lost.
fn run(seed: u64, mistake: Mistake) -> Option<(usize, usize)> {
    let (mut world, mut epochs) = (World::new(seed, mistake), std::collections::BTreeSet::new());
    for _ in 0..1000 {
        world.step();
        epochs.insert(world.registry.group(GROUP)?.epoch);
        world.is_safe().then_some(())?;
    }
    Some((world.confirmed.len(), epochs.len()))
}

#[test]
fn no_replica_that_may_become_primary_lacks_a_confirmed_change() {
    let (mut changes, mut epochs) = (0, 0);
    for seed in 0..500 {
        let (confirmed, seen) = run(seed, Mistake::None).unwrap_or_else(|| panic!("seed {seed}"));
        (changes, epochs) = (changes + confirmed, epochs + seen);
    }
    assert!(
        changes > 2000 && epochs > 1500,
        "{changes} changes in {epochs} epochs"
    );
}

#[test]
fn the_model_notices_each_broken_rule() {
    for mistake in [
        Mistake::ReleaseAtOnce,
        Mistake::ForgetPromotion,
        Mistake::OpenAtOnce,
        Mistake::IgnoreReplicaId,
    ] {
        assert!((0..2000).any(|seed| run(seed, mistake).is_none()), "{mistake:?}");
    }
}
