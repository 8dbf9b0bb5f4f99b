//! Starts and stops the nodes of the groups behind the front.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::local_groups::Hold;
use filegrid_base::runtime_thread::RuntimeThread;
use filegrid_cluster::metadata::MetadataConfig;
use filegrid_common::cluster_version::Level;
use filegrid_common::threads;
use filegrid_meta::node_api::Overview;
use filegrid_replication::{Gap, ReplicaOptions, Runner, Term};
use filegrid_store::log::Durability;
use futures::future::LocalBoxFuture;
use parking_lot::Mutex;

use crate::cluster_health;
use crate::config::Config;
use crate::context::NodeContext;
use crate::gap::{GapSearch, GapStep};
use crate::limits::{GAP_POLL, MOVE_POLL};
use crate::node::{Node, Role, Seat};

/// The nodes of the process.
pub(super) struct Nodes {
    /// `None` once it stops.
    front: Mutex<Option<Node>>,
    /// State of the front, which the groups share.
    context: Arc<NodeContext>,
    /// Nodes of the groups that serve, by ID.
    groups: Mutex<BTreeMap<u64, Node>>,
    /// First error that ends the process.
    failure: Mutex<Option<String>>,
    /// Reports open listeners or a failure.
    changed: mpsc::Sender<()>,
}

/// Hold of a planned change of primary. Clients wait until this is dropped.
struct PlannedHold {
    nodes: Arc<Nodes>,
    group: u64,
    hold: Hold,
}

impl Drop for PlannedHold {
    fn drop(&mut self) {
        if !self.nodes.groups.lock().contains_key(&self.group) {
            self.nodes.context.doors.close(self.group);
        }
        self.hold.set(false);
    }
}

impl Nodes {
    pub(super) fn new(front: Node, changed: mpsc::Sender<()>) -> Arc<Self> {
        Arc::new(Self {
            context: Arc::clone(&front.context),
            front: Mutex::new(Some(front)),
            groups: Mutex::default(),
            failure: Mutex::default(),
            changed,
        })
    }

    pub(super) fn drain(&self) -> Duration {
        Duration::from_secs(self.context.config.raw.drain_s)
    }

    pub(super) fn with_front<T>(&self, work: impl FnOnce(&mut Node) -> T) -> Option<T> {
        self.front.lock().as_mut().map(work)
    }

    /// Calls a function with the front, and with the node of each group.
    pub(super) fn each(&self, mut visit: impl FnMut(&Node)) {
        self.front.lock().iter().for_each(&mut visit);
        self.groups.lock().values().for_each(visit);
    }

    pub(super) fn any(&self, is_so: impl Fn(&Node) -> bool) -> bool {
        let mut is_found = false;
        self.each(|node| is_found |= is_so(node));
        is_found
    }

    pub(super) fn take_failure(&self) -> Option<String> {
        self.failure.lock().take()
    }

    pub(super) fn replica_options(
        self: &Arc<Self>,
        node: u64,
        more_data: Vec<PathBuf>,
    ) -> Result<Option<ReplicaOptions>, String> {
        let config = &self.context.config;
        let MetadataConfig::Members { members, cluster, .. } = &config.metadata else {
            return Ok(None);
        };
        Ok(config.metadata.security(node)?.map(|security| ReplicaOptions {
            node,
            data: config.data.clone(),
            more_data,
            shared_settings: config.shared_settings(),
            cluster: cluster.clone(),
            members: members.clone(),
            security,
            low_water_bytes: config.low_water_bytes,
            zone: config.raw.zone.clone(),
            catch_up_bytes_per_s: u64::from(config.raw.catch_up_mib_s) << 20,
            scrub_bytes_per_s: u64::from(config.raw.scrub_mib_s) << 20,
            scrub_pause: config.scrub_pause(),
            trusts_lease: config.raw.read_lease,
            is_relaxed: config.log.durability == Durability::Relaxed,
            drain: self.drain(),
            runner: Arc::clone(self) as _,
        }))
    }

    pub(super) fn check_threads(&self, replication: Option<&RuntimeThread>) -> Result<(), String> {
        if let Some(failure) = self.failure.lock().clone() {
            return Err(failure);
        }
        match replication {
            Some(thread) if !thread.is_running() => {
                Err("replication has stopped: see the log above".to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Opens the listeners, unless that has happened.
    pub(super) fn listen(&self) -> Result<(), String> {
        self.with_front(Node::listen).unwrap_or(Ok(()))?;
        // Nobody waits after the first time.
        let _ = self.changed.send(());
        Ok(())
    }

    pub(super) fn stop_front(&self, drain: Duration) -> Result<(), String> {
        let front = self.front.lock().take();
        front.map_or(Ok(()), |front| front.stop(drain))
    }

    /// Starts the node of a group, and lets clients reach it.
    fn start_group(&self, group: u64, role: Role, config: Config) -> Result<(), String> {
        let front = &self.context;
        let seat = Seat {
            host: role.term().map(|_| front.registry.host()),
            role,
            disk: front.disk.clone(),
            doors: Arc::clone(&front.doors),
            router: None,
            front: Some(front),
        };
        let node = Node::start(config, &seat, |_| {})?;
        let context = Arc::clone(&node.context);
        self.groups.lock().insert(group, node);
        let activities = Arc::clone(&context.login.activities);
        front.login.histories().add(group, &context.hold, activities);
        front.health.add_group(group, &context.health);
        front.doors.open(group, &context.hold, context.queues.clone());
        Ok(())
    }

    fn config_for(&self, data: PathBuf) -> Config {
        Config {
            data,
            ..Config::clone(&self.context.config)
        }
    }

    /// Serves the replica of another node's group that a backup contains.
    pub(super) fn start_copy(&self, (group, directory): (u64, PathBuf)) {
        let config = Config {
            metadata: MetadataConfig::Embedded(directory.join("meta.passive")),
            ..self.config_for(directory)
        };
        // The other groups of the backup may be all that its user needs.
        if let Err(error) = self.start_group(group, Role::Copy, config) {
            tracing::error!(
                group = format!("{group:016x}"),
                error,
                "cannot open a group of the backup"
            );
        }
    }

    /// Stops the groups that no replica has stopped: those of a backup.
    pub(super) fn stop_copies(&self) {
        let groups: Vec<_> = self.groups.lock().keys().copied().collect();
        for group in groups {
            self.stop_group(group, self.drain());
        }
    }

    /// Stops the node of a group. Returns true if it has closed its logs.
    fn stop_group(&self, group: u64, drain: Duration) -> bool {
        let Some(node) = self.groups.lock().remove(&group) else {
            return false;
        };
        self.context.login.histories().remove(group);
        // A planned change keeps its clients waiting until the role has moved.
        if !node.context.hold.is_on() {
            self.context.doors.close(group);
        }
        let stopped = node.stop(drain);
        self.context.health.remove_group(group);
        match stopped {
            Ok(()) => return true,
            Err(error) if self.context.hold.is_on() => self.fail(error),
            // The next start recovers the logs.
            Err(error) => tracing::debug!(error, "a former primary has not closed its logs"),
        }
        false
    }

    /// Runs work that blocks; `None` if it panics. A node starts runtimes, which a thread of tokio cannot.
    fn on_thread<T: Send + 'static>(
        self: Arc<Self>,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> impl Future<Output = Option<T>> {
        let (reply, result) = futures::channel::oneshot::channel();
        // Without the thread the sender is dropped.
        drop(threads::spawn("start-stop", move || {
            reply.send(work(&self)).is_ok()
        }));
        async { result.await.ok() }
    }

    /// Opens the listeners, or ends the process.
    fn listen_or_fail(&self) {
        self.listen().unwrap_or_else(|error| self.fail(error));
    }
}

impl Runner for Nodes {
    fn start(self: Arc<Self>, term: Term) -> LocalBoxFuture<'static, Result<(), String>> {
        let started = self.on_thread(|nodes| {
            let (group, config) = (term.group, nodes.config_for(term.directory.clone()));
            let is_succession = term.is_succession;
            let start = || nodes.start_group(group, Role::Primary(term), config);
            if is_succession {
                nodes.context.doors.hold_during(group, start)?;
            } else {
                start()?;
            }
            if group == nodes.context.registry.host() {
                nodes.listen_or_fail();
            }
            Ok(())
        });
        Box::pin(async {
            started
                .await
                .unwrap_or_else(|| Err("the start has panicked".to_owned()))
        })
    }

    fn check(&self, group: u64) -> Result<(), String> {
        self.groups.lock().get(&group).map_or(Ok(()), Node::check)
    }

    fn find_gap(self: Arc<Self>, group: u64, may_interrupt: bool) -> LocalBoxFuture<'static, Gap> {
        let context = self
            .groups
            .lock()
            .get(&group)
            .map(|node| Arc::clone(&node.context));
        let (mut search, begun) = (GapSearch::new(self.drain(), may_interrupt), clock::monotonic());
        Box::pin(async move {
            let Some(context) = context else {
                return Gap::new(Duration::ZERO, ());
            };
            tracing::info!(
                group = format!("{group:016x}"),
                may_interrupt,
                "waiting for a gap between the clients"
            );
            let planned = PlannedHold {
                nodes: self,
                group,
                hold: context.hold.clone(),
            };
            loop {
                let step = search.step(clock::monotonic() - begun, &context.gate.running_uses());
                planned.hold.set(step != GapStep::Serve);
                match step {
                    GapStep::Serve => tokio::time::sleep(GAP_POLL).await,
                    GapStep::Hold => tokio::time::sleep(MOVE_POLL).await,
                    GapStep::Stop(drain) => return Gap::new(drain, planned),
                }
            }
        })
    }

    fn stop(self: Arc<Self>, group: u64, drain: Duration) -> LocalBoxFuture<'static, bool> {
        let stopped = self.on_thread(move |nodes| nodes.stop_group(group, drain));
        Box::pin(async { stopped.await.unwrap_or_default() })
    }

    fn stand_by(self: Arc<Self>) -> LocalBoxFuture<'static, ()> {
        let started = self.on_thread(Self::listen_or_fail);
        Box::pin(async { started.await.unwrap_or_default() })
    }

    fn note_overview(&self, overview: &Overview) {
        cluster_health::note(&self.context.health, self.context.registry.host(), overview);
    }

    fn cluster_version(&self) -> Level {
        self.context.registry.current().cluster_version()
    }

    fn bin_bytes(&self) -> u64 {
        let own = self.context.registry.host();
        self.groups.lock().get(&own).map_or(0, Node::bin_bytes)
    }

    fn export_holds(&self) -> Option<Vec<u8>> {
        self.context.registry.export_holds()
    }

    fn import_holds(&self, holds: &[u8]) -> std::io::Result<()> {
        self.context.registry.import_holds(holds)
    }

    fn fail(&self, error: String) {
        self.failure.lock().get_or_insert(error);
        let _ = self.changed.send(());
    }
}
