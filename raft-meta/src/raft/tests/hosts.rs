//! Members on simulated disks in one thread, with power cuts.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use filegrid_common::rpc::{Destination, Service, Transport};
use filegrid_journal::sim::{Faults, Random};
use tokio::time::{Instant, sleep, timeout};

use super::Nothing;
use super::machine::MemoryMachine;
use super::net::{SharedNet, SimConnections};
use crate::log::disk::sim::SimDisk;
use crate::log::{Log, LogOptions};
use crate::raft::{Member, MemberOptions, MemberService, Retention, Timing};
use crate::state_machine::StateMachine;

/// Number of members. Their IDs begin at 1.
pub(crate) const MEMBERS: u64 = 3;

/// State machine of a simulated member. It loses unsynced data in a power cut.
pub(crate) trait SimMachine: Clone + 'static {
    /// Returns the state machine for a member.
    fn machine(&self) -> Arc<dyn StateMachine>;

    /// Returns the service for all methods that are not Raft's.
    fn application(&self, member: &Member) -> Arc<dyn Service>;

    /// Returns the state machine after a power cut: the synced state, or a later one if `more` is true.
    fn after_power_cut(&self, more: bool) -> Self;
}

impl SimMachine for MemoryMachine {
    fn machine(&self) -> Arc<dyn StateMachine> {
        Arc::new(self.clone())
    }

    fn application(&self, _: &Member) -> Arc<dyn Service> {
        Arc::new(Nothing)
    }

    fn after_power_cut(&self, more: bool) -> Self {
        Self::after_power_cut(self, more)
    }
}

struct Host<M> {
    disk: SimDisk,
    machine: M,
    member: Option<Member>,
}

/// Disks of all members at one moment.
pub(crate) struct Saved<M>(BTreeMap<u64, (SimDisk, M)>);

/// All simulated members.
pub(crate) struct SimCluster<M> {
    pub(crate) net: SharedNet,
    pub(crate) seed: u64,
    hosts: RefCell<BTreeMap<u64, Host<M>>>,
    random: RefCell<Random>,
}

impl<M: SimMachine> SimCluster<M> {
    pub(crate) fn new(seed: u64, machine: impl Fn() -> M) -> Rc<Self> {
        Self::with_members(seed, MEMBERS, machine)
    }

    /// Creates a cluster of another size.
    ///
    /// Random faults, restores and `settle` cover only [`MEMBERS`] of them.
    pub(super) fn with_members(seed: u64, count: u64, machine: impl Fn() -> M) -> Rc<Self> {
        let host = |id| Host {
            disk: SimDisk::new(seed * 10 + id, Faults::default()),
            machine: machine(),
            member: None,
        };
        Rc::new(Self {
            net: SharedNet::new(seed),
            seed,
            hosts: RefCell::new((1..=count).map(|id| (id, host(id))).collect()),
            random: RefCell::new(Random::new(seed ^ 0xface)),
        })
    }

    pub(crate) fn dice(&self, below: u64) -> u64 {
        self.random.borrow_mut().below(below)
    }

    pub(crate) fn member(&self, id: u64) -> Option<Member> {
        self.hosts.borrow()[&id].member.clone()
    }

    pub(crate) fn machine(&self, id: u64) -> M {
        self.hosts.borrow()[&id].machine.clone()
    }

    /// Returns the addresses of the members, as a node has them.
    pub(crate) fn destinations() -> Vec<Destination> {
        let to = |member| Destination {
            member,
            address: format!("member-{member}"),
        };
        (1..=MEMBERS).map(to).collect()
    }

    pub(super) fn ids(&self) -> Vec<u64> {
        self.hosts.borrow().keys().copied().collect()
    }

    pub(crate) async fn start_all(self: &Rc<Self>) {
        for id in self.ids() {
            self.start(id).await;
        }
    }

    /// Starts a member. That must succeed: injected faults of its disk end with the power cut or kill.
    pub(super) async fn start(self: &Rc<Self>, id: u64) {
        let seed = self.seed;
        let (disk, machine) = {
            let hosts = self.hosts.borrow();
            (hosts[&id].disk.clone(), hosts[&id].machine.clone())
        };
        let options = LogOptions {
            member: id,
            segment_bytes: 64 << 10,
            batch_max_bytes: 16 << 10,
            cache_max_bytes: 2 << 10,
        };
        let (log, writer) = Log::open(Arc::new(disk), PathBuf::from("/log"), options)
            .unwrap_or_else(|error| panic!("seed {seed}: member {id} cannot open its log: {error}"));
        let hosts = Rc::clone(self);
        tokio::task::spawn_local(writer.run_in_task(move || sleep(Duration::from_micros(hosts.dice(3000)))));
        let members = self.ids().into_iter();
        let options = MemberOptions {
            id,
            address: String::new(),
            first_members: Some(members.map(|id| (id, format!("member-{id}"))).collect()),
            configured: Vec::new(),
            timing: Timing::default(),
            retention: Retention {
                persist_after_entries: 30,
                keep_entries: 10,
                ..Retention::default()
            },
        };
        let new_transport = || -> Arc<dyn Transport> { Arc::new(SimConnections::new(id, &self.net)) };
        let member = Member::start(options, log, machine.machine(), new_transport)
            .await
            .unwrap_or_else(|error| panic!("seed {seed}: member {id} cannot start: {error}"));
        let service = MemberService::new(member.clone(), machine.application(&member));
        self.net.get().services.insert(id, Arc::new(service));
        self.hosts.borrow_mut().get_mut(&id).unwrap().member = Some(member);
    }

    /// Cuts the power of members at the same time, and switches it on again.
    pub(crate) async fn power_cut(self: &Rc<Self>, ids: &[u64]) {
        self.end(ids).await;
        sleep(Duration::from_millis(self.dice(1500))).await;
        for id in ids {
            self.start(*id).await;
        }
    }

    /// Takes the power from members.
    pub(super) async fn end(&self, ids: &[u64]) {
        let mut ended = Vec::new();
        for id in ids {
            self.net.get().services.remove(id);
            let (more, killed) = (self.dice(2) == 0, self.dice(3) == 0);
            let mut hosts = self.hosts.borrow_mut();
            let host = hosts.get_mut(id).unwrap();
            host.disk = if killed {
                host.disk.kill(Faults::default())
            } else {
                host.disk.power_cycle(Faults::default())
            };
            host.machine = host.machine.after_power_cut(more);
            ended.extend(host.member.take());
        }
        for member in ended {
            member.stop().await;
        }
    }

    /// Cuts the power of all members and copies their disks.
    pub(crate) async fn save(self: &Rc<Self>) -> Saved<M> {
        let all: Vec<_> = (1..=MEMBERS).collect();
        self.end(&all).await;
        let copy = |host: &Host<M>| (host.disk.copy(), host.machine.after_power_cut(false));
        let saved = {
            let hosts = self.hosts.borrow();
            hosts.iter().map(|(id, host)| (*id, copy(host))).collect()
        };
        self.start_all().await;
        Saved(saved)
    }

    /// Restarts all members with saved disks.
    pub(crate) async fn restore(self: &Rc<Self>, saved: &Saved<M>) {
        let all: Vec<_> = (1..=MEMBERS).collect();
        self.put_back(saved, &all).await;
        self.net.get().world += 1;
        self.start_all().await;
    }

    /// Ends some members, and gives them their saved disks.
    pub(super) async fn put_back(&self, saved: &Saved<M>, ids: &[u64]) {
        self.end(ids).await;
        let mut hosts = self.hosts.borrow_mut();
        for id in ids {
            let (disk, machine) = &saved.0[id];
            let host = hosts.get_mut(id).unwrap();
            host.disk = disk.copy();
            host.machine = machine.after_power_cut(false);
        }
    }

    /// Injects a random fault and ends it.
    pub(crate) async fn fault(self: &Rc<Self>) {
        let id = 1 + self.dice(MEMBERS);
        match self.dice(6) {
            0 | 1 => self.power_cut(&[id]).await,
            2 => self.power_cut(&[1, 2, 3]).await,
            3 => {
                self.net.get().cut.insert(id);
                sleep(Duration::from_millis(self.dice(4000))).await;
                self.net.get().cut.remove(&id);
            }
            4 => {
                self.net.get().lost_one_in = 3;
                sleep(Duration::from_millis(self.dice(2000))).await;
                self.net.get().lost_one_in = 30;
            }
            _ => {
                // The disk of a member fails, and then its power.
                let faults = Faults {
                    fail_at: Some(1 + self.dice(5)),
                    ..Faults::default()
                };
                self.hosts.borrow()[&id].disk.model().set_faults(faults);
                sleep(Duration::from_millis(self.dice(500))).await;
                self.power_cut(&[id]).await;
            }
        }
    }

    pub(crate) async fn heal(self: &Rc<Self>) {
        {
            let mut net = self.net.get();
            net.cut.clear();
            net.lost_one_in = 0;
        }
        self.power_cut(&[1, 2, 3]).await;
    }

    /// Proposes a command and waits until every member has applied it and all earlier ones.
    pub(crate) async fn settle(&self, command: &[u8]) {
        let seed = self.seed;
        let deadline = Instant::now() + Duration::from_secs(120);
        loop {
            let member = self.member(1).unwrap();
            let settled = timeout(Duration::from_secs(10), member.propose(command)).await;
            if let Ok(Ok(answered)) = settled {
                for id in 1..=MEMBERS {
                    let member = self.member(id).unwrap();
                    let applied =
                        timeout(Duration::from_secs(60), member.wait_applied(answered.index + 1)).await;
                    applied
                        .unwrap_or_else(|_| panic!("seed {seed}: member {id} does not catch up"))
                        .unwrap();
                }
                return;
            }
            assert!(Instant::now() < deadline, "seed {seed}: no leader after healing");
        }
    }

    /// Stops all members. The network must drop them too, since members and network refer to each other.
    pub(crate) async fn stop(&self) {
        self.net.get().services.clear();
        let members: Vec<_> = self
            .hosts
            .borrow_mut()
            .values_mut()
            .filter_map(|host| host.member.take())
            .collect();
        for member in members {
            member.stop().await;
        }
    }
}
