//! One run: a cluster begins, suffers faults under load, and must keep what it has confirmed.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_common::registry::{Group, RegistryCommand, Replication};
use filegrid_meta::cluster_state::Reply;
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::audit::DIFFERENCE;
use super::clients::{ASSOCIATION, Clients, IGNORED_FLUSH, serving_nodes};
use super::faults::Fault;
use super::process::Process;
use super::world::{GROUP, NODES, Storage, below, choose, world};

/// Number of faults of a run.
const FAULTS_COUNT: usize = 4;
/// Interval at which the run looks at its processes.
const STEP: Duration = Duration::from_millis(50);
/// Time in which all groups must have their replicas again after the end of all faults.
const RECOVERY_MAX: Duration = Duration::from_secs(120);

/// A broken promise.
pub(super) type Verdict = Result<(), String>;

/// State of a run.
pub(super) struct Run {
    pub processes: BTreeMap<u64, Process>,
    /// Nodes that are not started again.
    pub switched_off: BTreeSet<u64>,
    pub clients: Rc<Clients>,
    pub settings: Replication,
    /// Number of backups that were damaged on purpose.
    pub damaged_count: usize,
    /// Number of files that must be in the bin.
    pub deleted_count: usize,
}

/// Applies a command of the operator.
pub(super) fn operate(command: RegistryCommand) {
    let reply = world().apply(command);
    assert!(matches!(reply, Reply::Registry(Ok(_))), "{reply:?}");
}

impl Run {
    pub(super) fn new() -> Self {
        let settings = Replication {
            replicas: choose(&[2, 2, 3]),
            replace_after_s: choose(&[5, 600]),
            min_in_sync: choose(&[1, 1, 1, 2]),
        };
        world().trace.add(format_args!("{settings:?}"));
        for node in NODES {
            operate(RegistryCommand::TakeOver {
                node,
                rows: Vec::new(),
                is_all: true,
                if_empty: false,
            });
            operate(RegistryCommand::Announce {
                node,
                relay: format!("node-{node}:8092"),
                public_url: String::new(),
            });
        }
        operate(RegistryCommand::CreateAssociation {
            key: ASSOCIATION,
            name: "first".to_owned(),
            node: Some(GROUP),
            created_at: None,
            created_by: None,
        });
        Self {
            processes: BTreeMap::new(),
            switched_off: BTreeSet::new(),
            clients: Rc::default(),
            settings,
            damaged_count: 0,
            deleted_count: 0,
        }
    }

    pub(super) async fn play(mut self, faults: &[Fault]) -> Verdict {
        spawn_local(Rc::clone(&self.clients).run());
        let played = self.suffer(faults).await;
        for (_, process) in self.processes {
            process.kill(false).await;
        }
        // A wrong file explains more than the failure that has followed.
        let finding = [DIFFERENCE, IGNORED_FLUSH]
            .into_iter()
            .find(|text| world().trace.count(text) > 0);
        let audited = finding.map_or(Ok(()), |text| Err(text.to_owned()));
        self.clients.history.borrow().check().and(audited).and(played)
    }

    async fn suffer(&mut self, faults: &[Fault]) -> Verdict {
        // Groups begin with files, as in an upgraded cluster.
        self.pass(Duration::from_secs(2)).await;
        operate(RegistryCommand::SetReplication(self.settings));
        for _ in 0..FAULTS_COUNT {
            self.settle().await?;
            self.cause(choose(faults)).await?;
        }
        self.settle().await?;
        self.check_backup().await?;
        let world = world();
        if world.trace.count("rows differ") + world.trace.count("is damaged:") > self.damaged_count {
            return Err("a backup has differed from its primary".to_owned());
        }
        if self.clients.has_twins.get() {
            return Err("two confirmed changes have the same sequence".to_owned());
        }
        match world.member.lost(&[]).entries.first() {
            Some(lost) => Err(format!("the cluster has marked an entry as lost: {lost:?}")),
            None => Ok(()),
        }
    }

    /// Destroys the primary with its disk, and reads every file from its successor.
    async fn check_backup(&mut self) -> Verdict {
        let primary = self.group().primary;
        world().trace.add(format_args!("final loss of {primary}"));
        self.clients.is_resting.set(true);
        self.switch_off(primary, true).await;
        world().machine(primary).storage.replace(Storage::empty(0));
        let is_served = |_: &Self| !serving_nodes().is_empty();
        self.wait("no backup has become primary", RECOVERY_MAX, is_served)
            .await?;
        let paths = self.clients.history.borrow().paths();
        for path in paths {
            let read = async |node: &u64| self.clients.read(*node, path.clone()).await;
            if !read(serving_nodes().first().ok_or("the last primary has stopped")?).await {
                return Err(format!("cannot read {path} in the end"));
            }
        }
        Ok(())
    }

    pub(super) fn group(&self) -> Group {
        world().group(GROUP).unwrap()
    }

    pub(super) async fn switch_off(&mut self, node: u64, cuts_power: bool) {
        self.switched_off.insert(node);
        if let Some(process) = self.processes.remove(&node) {
            process.kill(cuts_power).await;
        }
    }

    /// Starts the processes that have ended, as a service manager does, and lets a step of time pass.
    async fn step(&mut self) {
        for node in NODES {
            if self.processes.get(&node).is_some_and(Process::has_ended) {
                world().trace.add(format_args!("the process of {node} has ended"));
                self.processes.remove(&node).unwrap().kill(false).await;
            } else if !self.processes.contains_key(&node)
                && !self.switched_off.contains(&node)
                && below(4) == 0
            {
                world().trace.add(format_args!("start of {node}"));
                self.processes.insert(node, Process::start(node));
            }
        }
        sleep(STEP).await;
    }

    pub(super) async fn pass(&mut self, time: Duration) {
        let end = clock::monotonic() + time;
        while clock::monotonic() < end {
            self.step().await;
        }
    }

    /// Stops the clients, and waits until their slow uploads have ended and the members have all changes.
    pub(super) async fn rest(&mut self) {
        self.clients.is_resting.set(true);
        while self.clients.are_waiting() {
            self.step().await;
        }
        self.pass(Duration::from_millis(1500)).await;
    }

    /// Waits for a condition. Returns the complaint if that takes longer than `patience`.
    pub(super) async fn wait(
        &mut self,
        complaint: &str,
        patience: Duration,
        is_so: impl Fn(&Self) -> bool,
    ) -> Verdict {
        let end = clock::monotonic() + patience;
        while !is_so(self) {
            if clock::monotonic() >= end {
                return Err(format!("{complaint} within {patience:?}"));
            }
            self.step().await;
        }
        Ok(())
    }

    /// Waits until all groups have had their replicas for some time, and an upload has succeeded meanwhile.
    pub(super) async fn settle(&mut self) -> Verdict {
        let groups = || NODES.map(|node| world().group(node));
        let end = clock::monotonic() + RECOVERY_MAX;
        loop {
            let (before, confirmed) = (groups(), self.clients.confirmed.get());
            // Longer than a lost backup stays in sync, and than a command is delayed.
            self.pass(Duration::from_millis(4000 + below(1000))).await;
            let is_whole = |group: &Group| {
                let has_all =
                    group.in_sync.len() == usize::from(self.settings.replicas) && group.learners.is_empty();
                has_all
                    && world()
                        .machine(group.primary)
                        .nodes
                        .borrow()
                        .contains_key(&group.id)
            };
            let are_whole = before.iter().all(|group| group.as_ref().is_some_and(is_whole));
            if are_whole && before == groups() && self.clients.confirmed.get() > confirmed {
                return Ok(());
            }
            if clock::monotonic() >= end {
                return Err(format!("the groups have not recovered: {before:?}"));
            }
        }
    }
}
