//! The process: its front, which has the listeners, and the groups that come and go behind it.
//!
//! In a cluster the front has no files. It passes each client to the group that runs here, or relays it to another
//! machine. A single server is a front with files, and has no groups.
//!
//! Limits, keys, certificates and the login throttle exist once, in the front. Each group follows the registry itself,
//! because the cluster must admit its start before it sends the current registry. The reply to a change waits up to 1 s
//! until all groups of the process have the change.

mod groups;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use filegrid_auth::BootstrapCredentials;
use filegrid_base::clock;
use filegrid_base::runtime_thread::RuntimeThread;
use filegrid_base::trusted_clock::ClockWatch;
use filegrid_cluster::metadata::MetadataConfig;
use filegrid_replication::has_other_replicas;
use filegrid_store::NodeState;
use tokio::sync::mpsc::unbounded_channel;

use self::groups::Nodes;
use crate::config::{Addresses, Config};
use crate::disk_census::CensusTaker;
use crate::doors::{Doors, OtherServices};
use crate::invitation;
use crate::limits::LAST_DRAIN;
use crate::node::{Node, Role, Seat, data_dir, ports};

/// Interval at which a process with replicas checks that its parts run.
const REPLICA_CHECK_INTERVAL: Duration = Duration::from_millis(50);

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
        let more_data = id.map_or(&[][..], |_| &config.raw.more_data);
        let (more_data, mut locks): (_, Vec<_>) = data_dir::open_more(more_data)?.into_iter().unzip();
        locks.extend(lock);
        let ((replication, connections), (invitation, invited)) = (unbounded_channel(), unbounded_channel());
        let invitations = id.map(|_| invitation::start(&config.data, invited)).transpose()?;
        let copies = config.is_passive.then(|| open_copies(&config.data));
        let (doors, others) = (
            Arc::new(Doors::default()),
            OtherServices {
                replication,
                invitation,
            },
        );
        let seat = Seat {
            role: id.map_or(Role::Alone, |_| Role::Front),
            host: id,
            disk,
            router: id.map(|id| Arc::clone(&doors).router(id, others)),
            doors,
            front: None,
        };
        let mut front = Node::start(config, &seat, show)?;
        let (first, (changed, changes)) = (front.first.take(), mpsc::channel());
        let nodes = Nodes::new(front, changed);
        copies
            .into_iter()
            .flatten()
            .for_each(|copy| nodes.start_copy(copy));
        let options = id
            .map(|id| nodes.replica_options(id, more_data))
            .transpose()?
            .flatten();
        // With replicas the listeners open when the node's own group serves, or is known to run elsewhere.
        let replication = match options {
            Some(options) => Some(filegrid_replication::start(options, connections)?),
            None => nodes.listen().map(|()| None)?,
        };
        loop {
            nodes.check_threads(replication.as_ref())?;
            if let Some(addresses) = nodes.with_front(|front| front.addresses).flatten() {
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

    /// Returns the longest time for which [`Self::stop`] waits for clients.
    #[must_use]
    pub fn stop_time(&self) -> Duration {
        let drain = self.nodes.drain();
        // Groups first look for a gap.
        self.replication.as_ref().map_or(drain, |_| 2 * drain)
    }

    /// Accepts no new clients, lets running transfers finish until the deadline, and closes the logs.
    ///
    /// Primaries pass their role to a backup.
    ///
    /// # Errors
    ///
    /// If the data cannot be closed cleanly. The next start recovers it.
    pub fn stop(self) -> Result<(), String> {
        let (nodes, drain, begun) = (&self.nodes, self.nodes.drain(), clock::monotonic());
        // The caller knows this one.
        nodes.take_failure();
        nodes.with_front(Node::stop_listening);
        let joined = self.replication.as_ref().map_or(Ok(()), RuntimeThread::join);
        nodes.stop_copies();
        let left = drain.saturating_sub(clock::monotonic() - begun);
        nodes.stop_front(left.max(LAST_DRAIN.min(drain)))?;
        joined.and_then(|()| nodes.take_failure().map_or(Ok(()), Err))
    }

    /// Logs the listening addresses, and the fingerprints that clients need.
    pub fn announce(&self) {
        self.nodes.with_front(|front| front.announce());
    }

    /// Returns the address at which a browser creates the administrator.
    ///
    /// `None` if there is an administrator. Also `None` with several associations, which may not need one.
    #[must_use]
    pub fn setup_url(&self) -> Option<String> {
        let context = self.nodes.with_front(|front| Arc::clone(&front.context))?;
        let registry = context.registrar.current();
        let mut keys = registry.associations().map(|state| state.association().key);
        let only = keys.next().filter(|_| keys.next().is_none());
        let association = self.first.as_ref().map(|first| first.keys.association).or(only)?;
        filegrid_api::setup_url(&context.registrar, &context.api_settings(), association).ok()
    }

    /// Reloads the certificates, the only files that can change while the node runs.
    ///
    /// Also repeats a failed order of a certificate.
    pub fn reload(&self) {
        self.nodes.with_front(|front| front.reload());
    }

    /// Checks that the process can continue. Does not wait.
    ///
    /// A replica watches the node of its group itself, since another replica may continue.
    ///
    /// # Errors
    ///
    /// Names the part that has stopped by itself.
    pub fn check(&self) -> Result<(), String> {
        self.nodes.check_threads(self.replication.as_ref())?;
        self.nodes.with_front(|front| front.check()).unwrap_or(Ok(()))
    }

    /// Returns the interval for [`Self::check`]. Other nodes may wait for a failed process to end.
    #[must_use]
    pub fn check_interval(&self) -> Duration {
        self.replication
            .as_ref()
            .map_or(clock::TICK, |_| REPLICA_CHECK_INTERVAL)
    }

    /// Returns true if all shards have shown that they run since the last call that returned true.
    #[must_use]
    pub fn take_heartbeats(&self) -> bool {
        let has_all = !self.nodes.any(|node| !node.has_heartbeats());
        if has_all {
            self.nodes.each(Node::clear_heartbeats);
        }
        has_all
    }

    /// Returns true if the next start repairs the failure that [`Host::check`] has found.
    #[must_use]
    pub fn is_repaired_by_start(&self) -> bool {
        self.nodes.any(Node::is_repaired_by_start)
    }
}

/// Prepares the replicas of a backup for a passive start, and logs how old each one is.
fn open_copies(data: &Path) -> Vec<(u64, PathBuf)> {
    let copies = filegrid_replication::prepare_copies(data);
    let state = std::fs::read(data.join("state"))
        .ok()
        .and_then(|text| NodeState::decode(&text));
    for replica in state
        .iter()
        .flat_map(|state| filegrid_replication::stored_replicas(data, &[], state.node))
    {
        if replica.was_in_sync {
            tracing::info!("{replica}");
        } else {
            tracing::warn!("{replica}; its files were outdated when the backup was made");
        }
    }
    copies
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
