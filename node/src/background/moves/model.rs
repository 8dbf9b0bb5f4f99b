//! Model of moves with the real registry and decisions: late commands, crashes and lost copies.

use filegrid_common::registry::{
    Association, GroupChange, MoveCommand, MovePhase, Registry, RegistryCommand, ReplicaCommand, Replication,
};
use filegrid_journal::sim::{Random, play_all, seeds};
use filegrid_store::ResidenceState::{Arrived, Gone, Home, Leaving};
use filegrid_store::{Residence, ResidenceState};
use filegrid_tree::AssociationId;

use super::connection::residence_of;
use super::next_step::{MoveStep, next_step};

const KEY: AssociationId = AssociationId::from_u128(1);
const NODES: usize = 3;

/// Log of a node, whose ID is its index plus one.
#[derive(Debug, Clone, Copy, Default)]
struct Log {
    residence: Option<Residence>,
    /// Number of confirmed changes that its copy has; `None` without a whole one.
    changes: Option<u64>,
}

struct World {
    random: Random,
    registry: Registry,
    logs: [Log; NODES],
    confirmed: u64,
    /// Commands that may arrive, or arrive again, at any time.
    delayed: Vec<MoveCommand>,
    has_faults: bool,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut registry = Registry::default();
        let mut apply = |command| drop(registry.apply(&command).unwrap());
        apply(RegistryCommand::SetReplication(Replication::default()));
        for node in 1..=NODES as u64 {
            apply(RegistryCommand::TakeOver {
                node,
                rows: Vec::new(),
                is_all: true,
                if_empty: false,
            });
            let command = ReplicaCommand::BecomePrimary { replica: 1, start: 1 };
            apply(RegistryCommand::ChangeGroup {
                id: node,
                change: GroupChange::Replica {
                    node,
                    version: 0,
                    command,
                },
            });
        }
        apply(RegistryCommand::CreateAssociation {
            key: KEY,
            name: "a".to_owned(),
            node: Some(1),
            created_at: None,
            created_by: None,
        });
        let mut logs = [Log::default(); NODES];
        logs[0].changes = Some(0);
        Self {
            random: Random::new(seed),
            registry,
            logs,
            confirmed: 0,
            delayed: Vec::new(),
            has_faults: true,
        }
    }

    fn row(&self) -> Association {
        (**self.registry.association_state(KEY).unwrap().association()).clone()
    }

    fn log(&mut self, node: u64) -> &mut Log {
        &mut self.logs[usize::try_from(node - 1).unwrap()]
    }

    fn apply(&mut self, command: MoveCommand) -> Option<()> {
        self.registry
            .apply(&RegistryCommand::Move { key: KEY, command })
            .ok()
            .map(drop)
    }

    /// Lets others act between two steps of a node. Returns `None` if the node crashes.
    fn pause(&mut self) -> Option<()> {
        if !self.delayed.is_empty() && self.random.one_in(2) {
            let back = usize::try_from(self.random.below(4)).unwrap();
            self.apply(self.delayed[(self.delayed.len() - 1).saturating_sub(back)].clone());
        }
        self.write();
        (!self.has_faults || !self.random.one_in(8)).then_some(())
    }

    /// Lets a client write. A source with an old registry is stopped only by its log.
    fn write(&mut self) {
        let row = self.row();
        let node = row.moving.map_or(row.home.unwrap().node, |moving| moving.from);
        let Log { residence, changes } = *self.log(node);
        if residence.is_none_or(|residence| residence.state == Home) {
            assert_eq!(changes, Some(self.confirmed), "{:?}", self.logs);
            self.confirmed += 1;
            self.log(node).changes = Some(self.confirmed);
        }
    }

    fn propose(&mut self, command: MoveCommand) -> Option<()> {
        self.delayed.push(command.clone());
        if self.has_faults {
            self.pause()?;
        }
        self.apply(command)?;
        self.pause()
    }

    fn set(&mut self, node: u64, state: ResidenceState) -> Option<()> {
        self.log(node).residence = Some(Residence {
            state,
            ..residence_of(&self.row())
        });
        self.pause()
    }

    /// Follows `attempt.rs`.
    fn send(&mut self, node: u64) -> Option<()> {
        let mut moving = self.row().moving?;
        let (to, phase) = (moving.to, moving.phase);
        let mut advance = |world: &mut Self, phase| {
            moving.version += 1;
            world.propose(MoveCommand::Advance {
                version: moving.version - 1,
                phase,
                obstacle: String::new(),
            })
        };
        if self
            .log(node)
            .residence
            .is_some_and(|residence| residence.state == Leaving)
        {
            advance(self, phase)?;
            self.set(node, Home)?;
        }
        advance(self, MovePhase::Copying)?;
        *self.log(to) = Log {
            residence: Some(residence_of(&self.row())),
            changes: None,
        };
        advance(self, MovePhase::Frozen)?;
        self.set(node, Leaving)?;
        self.log(to).changes = self.log(node).changes;
        self.set(to, Arrived)?;
        advance(self, MovePhase::Switched)
    }

    fn step(&mut self, node: u64) -> Option<()> {
        let (row, log) = (self.row(), self.log(node));
        match next_step(node, Some(&row), log.residence)? {
            MoveStep::Send => self.send(node)?,
            MoveStep::Open(generation) => {
                log.residence = Some(Residence {
                    state: Home,
                    generation,
                    ..log.residence?
                })
            }
            MoveStep::Abandon => {
                *log = Log {
                    residence: Some(Residence {
                        state: Gone,
                        ..log.residence?
                    }),
                    changes: None,
                }
            }
            MoveStep::Clean => {}
            MoveStep::Report => panic!("{:?}", self.logs),
            MoveStep::Forget => log.residence = None,
            MoveStep::Propose(command) => self.propose(command)?,
        }
        self.pause()
    }

    /// Lets all nodes act without faults, and checks that the home node takes changes.
    fn settle(&mut self) {
        self.has_faults = false;
        for node in (1..=NODES as u64).cycle().take(10 * NODES) {
            self.step(node);
        }
        let (row, before) = (self.row(), self.confirmed);
        self.write();
        assert_eq!(
            (row.moving, self.confirmed),
            (None, before + 1),
            "{:?}",
            self.logs
        );
        let is_settled = |residence: Residence| matches!(residence.state, Home | Gone);
        assert!(
            self.logs.iter().filter_map(|log| log.residence).all(is_settled),
            "{:?}",
            self.logs
        );
    }
}

fn move_with_faults(seed: u64) {
    let (mut world, mut backup) = (World::new(seed), None);
    for turn in 0..100 {
        let node = 1 + world.random.below(NODES as u64);
        let has_arrived = world
            .log(node)
            .residence
            .is_some_and(|residence| residence.state == Arrived);
        match world.random.below(10) {
            0 => drop(world.apply(MoveCommand::Begin {
                to: node,
                interrupts: false,
            })),
            1 if has_arrived => *world.log(node) = Log::default(),
            _ => drop(world.step(node)),
        }
        backup = backup.or_else(|| (turn == seed % 100).then(|| world.registry.clone()));
    }
    world.settle();
    let home = world.row().home.unwrap().node;
    (world.registry, world.delayed) = (backup.unwrap(), Vec::new());
    world.step(home);
    world.settle();
}

#[test]
fn the_first_seeds_leave_one_node_with_all_changes() {
    play_all(0..20, move_with_faults);
}

#[test]
#[ignore = "slow"]
fn one_node_has_all_changes_after_any_faults_and_a_restore_of_the_cluster() {
    play_all(seeds(500), move_with_faults);
}

#[test]
fn a_copy_that_may_be_the_last_one_stays() {
    let row = World::new(0).row();
    let arriving = Residence {
        generation: 0,
        ..residence_of(&row)
    };
    assert_eq!(next_step(1, Some(&row), Some(arriving)), Some(MoveStep::Report));
    // The cluster was restored to a time before the association, which the operator then creates again.
    let leaving = Some(Residence {
        state: Leaving,
        created_at: Some(1),
        ..arriving
    });
    assert_eq!(next_step(1, None, leaving), None);
    assert_eq!(next_step(2, Some(&row), leaving), None);
    assert_eq!(next_step(1, Some(&row), leaving), Some(MoveStep::Open(1)));
}
