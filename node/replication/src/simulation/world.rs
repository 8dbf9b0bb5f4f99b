//! Everything that outlives a process: machines with disks and clocks, their links, and the members.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use filegrid_base::clock;
use filegrid_base::trusted_clock::SimulatedClock;
use filegrid_cluster::metadata::SimulatedMember;
use filegrid_common::registry::{Group, GroupChange, RegistryCommand, ReplicaCommand};
use filegrid_meta::cluster_state::{MetadataStore, Reply, StoreCommand};
use filegrid_store::disk::sim::{Faults, Random, SimDisk};
use filegrid_store::kv::MemoryStore;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::sync::mpsc;

use super::node::Node;
use super::system::Health;
use crate::Arrival;
use crate::rules::Rule;

/// IDs of the nodes. The first one has created the group of the only association.
pub(crate) const NODES: [u64; 3] = [1, 2, 3];
pub(crate) const GROUP: u64 = 1;
/// Stands for the members at the end of a link.
pub(crate) const MEMBERS: u64 = 0;
/// Capacity of each disk.
pub(crate) const DISK_BYTES: u64 = 1 << 30;

/// Mistake that a run makes on purpose.
///
/// The numbers are those of the rules in `docs/reasons/replication.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mistake {
    /// A rule that this crate keeps.
    Break(Rule),
    /// 1: the members accept a command for any version.
    IgnoreVersions,
    /// 2: each disk of a node gets the same ID. Rule 5 would hide that, and is broken too.
    KeepReplicaId,
    /// 5: a primary serves although the cluster has later changes.
    IgnoreLoss,
    /// 5: a primary serves before it has removed the others from the in-sync set.
    OpenAtOnce,
    /// 8: reads rely on the lease alone.
    TrustLease,
    /// Replicas know no positions to compare.
    ForgetPositions,
    /// Removals by age believe the wall clock.
    TrustClock,
}

/// Moment at which a primary loses all its links. Random faults would rarely meet it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trap {
    /// The cluster promotes a learner, and the reply is lost.
    Promotion,
    /// The primary has lost the learner and withdrawn its promotion, which then arrives.
    LatePromotion,
    /// A new primary has requested the removal of the other replicas, which does not arrive.
    Removal,
}

/// Events of a run, with the log of its nodes.
#[derive(Clone, Default)]
pub(crate) struct Trace(Arc<Mutex<Vec<String>>>);

impl Trace {
    pub(crate) fn add(&self, text: impl Display) {
        let node = WORLD.with_borrow(|world| world.as_ref().map_or(0, |world| world.running.get()));
        let time_ms = clock::now_ms() - super::BEGIN_MS;
        self.0.lock().push(format!("{time_ms:>7} [{node}] {text}"));
    }

    pub(crate) fn count(&self, text: &str) -> usize {
        self.0.lock().iter().filter(|line| line.contains(text)).count()
    }

    pub(crate) fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock())
    }
}

impl std::io::Write for Trace {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.add(
            String::from_utf8_lossy(bytes)
                .trim()
                .replace("00000000000000", ""),
        );
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Contents of a disk. A tree is a file with its index in `trees`.
pub(crate) struct Storage {
    pub disk: SimDisk,
    pub trees: Vec<MemoryStore>,
}

impl Storage {
    pub(crate) fn empty(seed: u64) -> Self {
        Self {
            disk: SimDisk::new(seed, healthy()),
            trees: Vec::new(),
        }
    }

    pub(crate) fn snapshot(&self) -> Self {
        Self {
            disk: self.disk.snapshot(),
            trees: self.trees.iter().map(|tree| tree.power_cut(|all| all)).collect(),
        }
    }
}

/// Returns the faults of a disk that works.
pub(crate) fn healthy() -> Faults {
    Faults {
        capacity_bytes: Some(DISK_BYTES),
        ..Faults::default()
    }
}

/// Machine of a node.
pub(crate) struct Machine {
    pub storage: RefCell<Storage>,
    /// True while the process gets no time.
    pub is_paused: Cell<bool>,
    /// Wakes the process after a pause.
    pub waker: RefCell<Option<Waker>>,
    pub clock: Rc<SimulatedClock>,
    /// Time for which its monotonic clock has stood still.
    pub lost_time: Cell<Duration>,
    /// True while work on its disk for other primaries does not complete.
    pub is_stalled: Cell<bool>,
    /// Further time that such work may take.
    pub slowness_ms: Cell<u64>,
    pub health: Health,
    /// Relay port of the process.
    pub listener: RefCell<Option<mpsc::UnboundedSender<Arrival>>>,
    /// Nodes that serve clients, by group.
    pub nodes: RefCell<BTreeMap<u64, Node>>,
    /// True if the process must end with an error.
    pub has_failed: Cell<bool>,
}

pub(crate) struct World {
    random: RefCell<Random>,
    mistake: Option<Mistake>,
    pub trace: Trace,
    /// Node whose process runs at this moment, or 0.
    pub running: Cell<u64>,
    machines: BTreeMap<u64, Machine>,
    /// Links that carry nothing, from the first to the second.
    pub cuts: RefCell<BTreeSet<(u64, u64)>>,
    /// Fault that waits for a command of the group.
    pub trap: Cell<Option<Trap>>,
    /// True once bytes or rows were damaged on purpose.
    pub has_damage: Cell<bool>,
    /// True if many clients upload at once, and some of their files are pictures in the log.
    pub has_pictures: bool,
    pub member: SimulatedMember,
    /// Time of each node's last request for the overview.
    pub seen: RefCell<BTreeMap<u64, Instant>>,
    /// Real files: the rows of the member, and the copies of its registry.
    pub directory: TempDir,
}

thread_local! {
    static WORLD: RefCell<Option<Rc<World>>> = const { RefCell::new(None) };
}

/// Returns the world of this thread's run.
pub(crate) fn world() -> Rc<World> {
    WORLD.with_borrow(|world| Rc::clone(world.as_ref().unwrap()))
}

pub(crate) fn is_running() -> bool {
    WORLD.with_borrow(Option::is_some)
}

/// Returns a random number below `end`.
pub(crate) fn below(end: u64) -> u64 {
    world().random.borrow_mut().below(end)
}

pub(crate) fn choose<T: Copy>(from: &[T]) -> T {
    from[usize::try_from(below(from.len() as u64)).unwrap()]
}

/// Waits for a random time below `end_ms`.
pub(crate) async fn delay(end_ms: u64) {
    match below(end_ms) {
        0 => tokio::task::yield_now().await,
        time_ms => tokio::time::sleep(Duration::from_millis(time_ms)).await,
    }
}

pub(crate) fn makes(mistake: Mistake) -> bool {
    world().mistake == Some(mistake)
}

impl World {
    pub(crate) fn begin(seed: u64, mistake: Option<Mistake>, trace: Trace) {
        let directory = TempDir::new_in("/dev/shm").or_else(|_| TempDir::new()).unwrap();
        let mut random = Random::new(seed);
        let machine = |node| {
            let machine = Machine {
                storage: RefCell::new(Storage::empty(random.next_u64())),
                is_paused: Cell::default(),
                waker: RefCell::default(),
                clock: SimulatedClock::new(mistake != Some(Mistake::TrustClock)),
                lost_time: Cell::default(),
                is_stalled: Cell::default(),
                slowness_ms: Cell::default(),
                health: Health::default(),
                listener: RefCell::default(),
                nodes: RefCell::default(),
                has_failed: Cell::default(),
            };
            (node, machine)
        };
        let world = Self {
            machines: NODES.map(machine).into(),
            random: RefCell::new(random),
            mistake,
            trace,
            running: Cell::new(0),
            cuts: RefCell::default(),
            trap: Cell::new(None),
            has_pictures: seed >= super::FIRST_SEED_WITH_PICTURES,
            has_damage: Cell::new(false),
            member: SimulatedMember(Arc::new(
                MetadataStore::open(&directory.path().join("member")).unwrap(),
            )),
            seen: RefCell::default(),
            directory,
        };
        WORLD.set(Some(Rc::new(world)));
        SimulatedMember::set_reachable(|| {
            let (world, node) = (self::world(), self::world().running.get());
            !world.is_cut(node, MEMBERS) && !world.is_cut(MEMBERS, node)
        });
    }

    pub(crate) fn end() {
        SimulatedClock::select(None);
        drop(WORLD.take());
        SimulatedMember::set_reachable(|| true);
    }

    pub(crate) fn machine(&self, node: u64) -> &Machine {
        &self.machines[&node]
    }

    /// Returns the machine of the process that runs; `None` while a killed one is dropped.
    pub(crate) fn here(&self) -> Option<&Machine> {
        self.machines.get(&self.running.get())
    }

    /// Runs a function with the clock, the disk and the network of a node.
    pub(super) fn on<T>(&self, node: u64, run: impl FnOnce() -> T) -> T {
        self.running.set(node);
        SimulatedClock::select(Some(&self.machine(node).clock));
        let result = run();
        SimulatedClock::select(None);
        self.running.set(0);
        result
    }

    pub(crate) fn is_cut(&self, from: u64, to: u64) -> bool {
        self.cuts.borrow().contains(&(from, to))
    }

    /// Cuts all links of a node or of the members.
    pub(crate) fn isolate(&self, node: u64) {
        let others = NODES.into_iter().chain([MEMBERS]);
        self.cuts
            .borrow_mut()
            .extend(others.flat_map(|other| [(node, other), (other, node)]));
    }

    pub(crate) fn group(&self, id: u64) -> Option<Group> {
        self.member.0.registry().group(id).cloned()
    }

    /// Applies a command at the members.
    pub(crate) fn apply(&self, mut command: RegistryCommand) -> Reply {
        if let RegistryCommand::ChangeGroup { id, change } = &mut command
            && let GroupChange::Replica {
                node,
                version,
                command,
            } = change
            && let Some(group) = self.group(*id)
        {
            if makes(Mistake::IgnoreVersions) {
                *version = group.version;
            }
            let is_claim = matches!(command, ReplicaCommand::BecomePrimary { .. });
            if makes(Mistake::Break(Rule::OnlyInSyncLeads)) && is_claim && group.learners.contains(node) {
                *change = GroupChange::ForcePrimary(*node);
            }
        }
        let before = self.group(GROUP);
        let result = self
            .member
            .apply(&StoreCommand::Registry(command).encode().unwrap());
        if let Some(group) = self.group(GROUP).filter(|group| Some(group) != before.as_ref()) {
            let (version, primary, in_sync) = (group.version, group.primary, group.in_sync.keys());
            let learners = &group.learners;
            self.trace.add(format_args!(
                "version {version}: primary {primary}, {in_sync:?}, learners {learners:?}"
            ));
        }
        Reply::decode(&result.answer).unwrap()
    }
}
