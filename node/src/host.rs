//! The process: its node, and those that serve the groups of other nodes after a failover.
//!
//! One node, the front, has the listeners. It runs on `DATA`. While another replica is the primary of that group, the
//! front is a standby without files, which relays all clients.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use filegrid_auth::BootstrapCredentials;
use filegrid_base::mailbox::Sender;
use filegrid_base::runtime_thread::RuntimeThread;
use filegrid_base::trusted_clock::ClockWatch;
use filegrid_cluster::metadata::MetadataConfig;
use filegrid_common::threads;
use filegrid_http::relay::GroupRouter;
use filegrid_net::{GroupPreface, Handoff};
use filegrid_replication::limits::TRANSFER_DRAIN;
use filegrid_replication::{ReplicaOptions, Runner, Term, has_other_replicas};
use filegrid_store::disk::RealDisk;
use filegrid_store::log::Durability;
use futures::future::LocalBoxFuture;
use parking_lot::Mutex;

use crate::config::{Addresses, Config};
use crate::disk_census::CensusTaker;
use crate::invitation;
use crate::node::{Listeners, Node, Role, Seat, data_dir, ports};

/// A running process of `filegrid`.
pub struct Host {
    nodes: Arc<Nodes>,
    /// Runs the replicas; `None` for a node that can have none.
    replication: Option<RuntimeThread>,
    /// Listening addresses.
    pub addresses: Addresses,
    /// Credentials that the first start has created.
    pub first: Option<BootstrapCredentials>,
    _invitation: Option<RuntimeThread>,
    _clock: Arc<ClockWatch>,
    _census: Arc<CensusTaker>,
    _locks: Vec<File>,
}

/// The nodes of the process.
struct Nodes {
    config: Config,
    /// ID in the certificate; `None` without replication.
    id: Option<u64>,
    /// Directories of `more_data` that can be used.
    more_data: Vec<PathBuf>,
    disk: RealDisk,
    listeners: Listeners,
    show: fn(&BootstrapCredentials),
    /// `None` while one front replaces another.
    front: Mutex<Option<Node>>,
    /// Nodes of other groups, by ID.
    guests: Mutex<BTreeMap<u64, Node>>,
    routes: Arc<Routes>,
    /// First error that ends the process.
    failure: Mutex<Option<String>>,
    /// Reports a new front or a failure.
    changed: mpsc::Sender<()>,
}

/// Destinations of the connections that the front accepts for others.
struct Routes {
    /// Shards of each guest.
    guests: Mutex<BTreeMap<u64, Vec<Sender<Handoff>>>>,
    turn: AtomicUsize,
    replication: tokio::sync::mpsc::UnboundedSender<Handoff>,
    invitation: tokio::sync::mpsc::UnboundedSender<Handoff>,
}

impl Routes {
    /// Passes a connection on, or closes it: the other node then tries again.
    fn pass(&self, preface: GroupPreface, connection: Handoff) {
        match preface {
            GroupPreface::Replication(_) => drop(self.replication.send(connection)),
            GroupPreface::Invitation => drop(self.invitation.send(connection)),
            GroupPreface::Clients(group) => {
                let (guests, turn) = (self.guests.lock(), self.turn.fetch_add(1, Ordering::Relaxed));
                if let Some(shard) = guests
                    .get(&group)
                    .and_then(|shards| shards.get(turn.checked_rem(shards.len())?))
                {
                    drop(shard.send(connection));
                }
            }
        }
    }
}

impl Host {
    /// Recovers the data and starts to serve clients.
    ///
    /// `show` gets the credentials of a first start before anything else can fail: they cannot be shown again.
    ///
    /// # Errors
    ///
    /// Describes what failed, and what to do about it.
    pub fn start(mut config: Config, show: fn(&BootstrapCredentials)) -> Result<Self, String> {
        // A node that cannot listen must not create `DATA`.
        ports::check(config.addresses)?;
        let lock = data_dir::open(&config.data)?;
        let disk = data_dir::reserve_space(&config)?;
        let failed = |error| format!("cannot start a thread: {error}");
        let clock = ClockWatch::start(&config.data).map_err(failed)?;
        let census = CensusTaker::start(&config.data).map_err(failed)?;
        let id = replicated_id(&mut config)?;
        let ((changed, changes), (replication, connections)) =
            (mpsc::channel(), tokio::sync::mpsc::unbounded_channel());
        let more_data = if id.is_some() {
            config.raw.more_data.as_slice()
        } else {
            &[]
        };
        let (more_data, mut locks): (_, Vec<_>) = data_dir::open_more(more_data)?.into_iter().unzip();
        locks.extend(lock);
        let (invitation, invited) = tokio::sync::mpsc::unbounded_channel();
        let invitations = id.map(|_| invitation::start(&config.data, invited)).transpose()?;
        let nodes = Arc::new(Nodes {
            listeners: Listeners::new(config.addresses, config.shards, id.is_some()),
            config,
            id,
            more_data,
            disk,
            show,
            front: Mutex::default(),
            guests: Mutex::default(),
            routes: Arc::new(Routes {
                guests: Mutex::default(),
                turn: AtomicUsize::new(0),
                replication,
                invitation,
            }),
            failure: Mutex::default(),
            changed,
        });
        let replication = match nodes.replica_options()? {
            Some(options) => Some(filegrid_replication::start(options, connections)?),
            None => nodes
                .start_front(nodes.config.clone(), Role::Alone)
                .map(|()| None)?,
        };
        loop {
            nodes.check_threads(replication.as_ref())?;
            let started = nodes
                .front
                .lock()
                .as_ref()
                .map(|front| (front.addresses, front.first.clone()));
            if let Some((addresses, first)) = started {
                return Ok(Self {
                    nodes,
                    replication,
                    addresses,
                    first,
                    _invitation: invitations,
                    _clock: clock,
                    _census: census,
                    _locks: locks,
                });
            }
            let _ = changes.recv_timeout(Duration::from_secs(1));
        }
    }

    /// Accepts nothing new, lets running transfers finish until the deadline, and closes the logs.
    ///
    /// Primaries then pass their role to a backup.
    ///
    /// # Errors
    ///
    /// If the data cannot be closed cleanly. The next start recovers it.
    pub fn stop(self) -> Result<(), String> {
        let (nodes, drain) = (&self.nodes, Duration::from_secs(self.nodes.config.raw.drain_s));
        // The caller knows this one.
        nodes.failure.lock().take();
        nodes.listeners.close();
        let standby = nodes.front.lock().take_if(|front| front.is_standby());
        let standby = standby.map(|standby| threads::spawn("standby-stop", move || standby.stop(drain)));
        let joined = self.replication.as_ref().map_or(Ok(()), RuntimeThread::join);
        let front = nodes.front.lock().take();
        front.map_or(Ok(()), |front| front.stop(drain))?;
        // A standby has no data.
        drop(standby.map(|thread| thread.map(std::thread::JoinHandle::join)));
        joined.and_then(|()| nodes.failure.lock().take().map_or(Ok(()), Err))
    }

    fn with_front<T>(&self, work: impl FnOnce(&Node) -> T) -> Option<T> {
        self.nodes.front.lock().as_ref().map(work)
    }

    /// Logs the listening addresses, and the fingerprints that clients need.
    pub fn announce(&self) {
        self.with_front(Node::announce);
    }

    /// Reloads the certificates, the only files that can change while the node runs.
    ///
    /// Also repeats a failed order of a certificate.
    pub fn reload(&self) {
        self.with_front(Node::reload);
    }

    /// Checks that the process can continue. Does not wait.
    ///
    /// # Errors
    ///
    /// Names the part that has stopped by itself.
    pub fn check(&self) -> Result<(), String> {
        self.nodes.check_threads(self.replication.as_ref())?;
        // A replica watches the node of its group, since another replica may continue.
        let is_watched = |front: &Node| self.replication.is_some() && !front.is_standby();
        self.with_front(|front| if is_watched(front) { Ok(()) } else { front.check() })
            .unwrap_or(Ok(()))
    }

    /// Returns true if all shards have shown that they run since the last call that returned true.
    #[must_use]
    pub fn take_heartbeats(&self) -> bool {
        self.with_front(Node::take_heartbeats).unwrap_or(true)
    }

    /// Returns true if the next start repairs the failure that [`Host::check`] has found.
    #[must_use]
    pub fn is_repaired_by_start(&self) -> bool {
        self.with_front(Node::is_repaired_by_start).unwrap_or(false)
    }
}

/// Returns the ID of a node that can have replicas, and makes it that of a new `DATA`.
fn replicated_id(config: &mut Config) -> Result<Option<u64>, String> {
    match &mut config.metadata {
        MetadataConfig::Members { node, .. } if config.addresses.relay.is_some() => {
            *node = Some(data_dir::node_id(&config.data, *node)?);
            Ok(*node)
        }
        _ if !config.is_passive && has_other_replicas(&config.data)? => Err(format!(
            "cannot start: other nodes have replicas of {}, and may have newer files; set metadata_members and relay",
            config.data.display()
        )),
        _ => Ok(None),
    }
}

impl Nodes {
    fn replica_options(self: &Arc<Self>) -> Result<Option<ReplicaOptions>, String> {
        let config = &self.config;
        let (Some(node), MetadataConfig::Members { members, cluster, .. }) = (self.id, &config.metadata)
        else {
            return Ok(None);
        };
        Ok(config.metadata.security(node)?.map(|security| ReplicaOptions {
            node,
            data: config.data.clone(),
            more_data: self.more_data.clone(),
            shared_settings: config.shared_settings(),
            cluster: cluster.clone(),
            members: members.clone(),
            security,
            low_water_bytes: config.low_water_bytes,
            catch_up_bytes_per_s: u64::from(config.raw.catch_up_mib_s) << 20,
            scrub_bytes_per_s: u64::from(config.raw.scrub_mib_s) << 20,
            scrub_pause: config.scrub_pause(),
            trusts_lease: config.raw.read_lease,
            is_relaxed: config.log.durability == Durability::Relaxed,
            drain: Duration::from_secs(config.raw.drain_s),
            runner: Arc::clone(self) as _,
        }))
    }

    fn check_threads(&self, replication: Option<&RuntimeThread>) -> Result<(), String> {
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

    fn seat(&self, role: Role) -> Seat<'_> {
        let routes = Arc::clone(&self.routes);
        let router: GroupRouter = Arc::new(move |preface, connection| routes.pass(preface, connection));
        Seat {
            role,
            host: self.id,
            disk: self.disk.clone(),
            listeners: &self.listeners,
            router: self.id.map(|_| router),
        }
    }

    /// Replaces the standby, if there is one. New connections wait in the listeners meanwhile.
    fn start_front(&self, config: Config, role: Role) -> Result<(), String> {
        let standby = self.front.lock().take();
        standby.map_or(Ok(()), |standby| standby.stop(TRANSFER_DRAIN))?;
        let front = Node::start(config, self.seat(role), self.show)?;
        *self.front.lock() = Some(front);
        // Nobody waits after the first one.
        let _ = self.changed.send(());
        Ok(())
    }

    /// Returns the configuration of a node that runs on another directory than `DATA`.
    fn config_for(&self, data: PathBuf) -> Config {
        let mut config = self.config.clone();
        if config.raw.secrets_key.as_os_str().is_empty() {
            config.raw.secrets_key = config.data.join("secrets.key");
        }
        Config { data, ..config }
    }

    /// Starts a standby, on another disk if that of `DATA` has failed.
    fn start_standby(&self) -> Result<(), String> {
        let Err(error) = self.start_front(self.config.clone(), Role::Standby) else {
            return Ok(());
        };
        let start = |disk: &PathBuf| self.start_front(self.config_for(disk.join("front")), Role::Standby);
        let disk = self.more_data.iter().find(|disk| start(disk).is_ok());
        let path = disk.ok_or_else(|| error.clone())?.display();
        tracing::error!(error, %path, "cannot use the data directory; serving clients from another disk");
        Ok(())
    }

    /// Stops the node of a group. Returns true if it has closed its logs.
    fn stop_node(&self, group: u64, drain: Duration) -> bool {
        let node = if Some(group) == self.id {
            self.front.lock().take_if(|front| !front.is_standby())
        } else {
            self.routes.guests.lock().remove(&group);
            self.guests.lock().remove(&group)
        };
        match node.map(|node| node.stop(drain)) {
            Some(Ok(())) => return true,
            Some(Err(error)) if self.listeners.is_closed() => self.fail(error),
            // The next start recovers the logs.
            Some(Err(error)) => tracing::debug!(error, "a former primary has not closed its logs"),
            None => {}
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

    fn start_guest(&self, term: Term) -> Result<(), String> {
        let (group, mut config) = (term.group, self.config_for(term.directory.clone()));
        (config.addresses, config.acme) = (Addresses::default(), None);
        let guest = Node::start(config, self.seat(Role::Guest(term)), self.show)?;
        self.routes.guests.lock().insert(group, guest.relay_shards());
        self.guests.lock().insert(group, guest);
        Ok(())
    }
}

impl Runner for Nodes {
    fn start(self: Arc<Self>, term: Term) -> LocalBoxFuture<'static, Result<(), String>> {
        let started = self.on_thread(|nodes| {
            if Some(term.group) == nodes.id {
                nodes.start_front(nodes.config.clone(), Role::Own(term))
            } else {
                nodes.start_guest(term)
            }
        });
        Box::pin(async {
            started
                .await
                .unwrap_or_else(|| Err("the start has panicked".to_owned()))
        })
    }

    fn check(&self, group: u64) -> Result<(), String> {
        if Some(group) == self.id {
            self.front.lock().as_ref().map_or(Ok(()), Node::check)
        } else {
            self.guests.lock().get(&group).map_or(Ok(()), Node::check)
        }
    }

    fn stop(self: Arc<Self>, group: u64, drain: Duration) -> LocalBoxFuture<'static, bool> {
        let stopped = self.on_thread(move |nodes| nodes.stop_node(group, drain));
        Box::pin(async { stopped.await.unwrap_or_default() })
    }

    fn stand_by(self: Arc<Self>) -> LocalBoxFuture<'static, ()> {
        let started = self.on_thread(|nodes| {
            if nodes.front.lock().is_none()
                && let Err(error) = nodes.start_standby()
            {
                nodes.fail(error);
            }
        });
        Box::pin(async { started.await.unwrap_or_default() })
    }

    fn bin_bytes(&self) -> u64 {
        self.front.lock().as_ref().map_or(0, Node::bin_bytes)
    }

    fn fail(&self, error: String) {
        self.failure.lock().get_or_insert(error);
        let _ = self.changed.send(());
    }
}
