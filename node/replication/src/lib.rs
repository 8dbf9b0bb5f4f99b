//! Keeps copies of each node's data on other nodes, one of which continues when the primary fails.
//!
//! It must not know the protocols of clients, or what the store writes. A replica is a directory on which a node can
//! start, and becoming primary is such a start. `docs/reasons/replication.md` explains why.
//!
//! | module | contents |
//! |---|---|
//! | `replica`, `replica_file`, `placement` | life of a replica; its ID and configuration; its directory |
//! | `primary`, `rules`, `term` | one epoch of a primary; its decisions; its interface to the node |
//! | `replicated_store`, `replicator` | disk and tree whose operations reach all replicas |
//! | `peer`, `connection`, `link`, `pending` | the primary's side of another replica |
//! | `lanes`, `lane_server`, `outbox` | the connections of a shard to a backup: its side, the backup's, and both |
//! | `catch_up`, `row_copy`, `file_copy`, `chunk_sums` | the steps in which a learner becomes current |
//! | `journal`, `file_uses`, `private_rows` | the names that have changed; those of files; their place in the tree |
//! | `hand_over` | a planned change of the primary, which needs no catch-up |
//! | `backup`, `file_ops`, `tree_worker`, `replica_tree` | the side of that replica: connection, files and rows |
//! | `staging`, `room`, `switch` | the new state of a learner; the space for it; the step to it |
//! | `position`, `former` | the comparison that protects newer replicas; a replica that its group has dropped |
//! | `scrub`, `rescue` | the search for its damage; its protection from the primary's damage |
//! | `inventory`, `disk_watch` | the search for missing blobs; the verdict on a primary's disk |
//! | `condition`, `stored_replicas` | what a replica reports; the same while no node runs |
//! | `frame`, `cluster_client` | requests between replicas; requests to the metadata cluster |
//! | `reporter`, `progress` | what a node tells the members: site, room, sizes; the state of a catch-up |
//! | `system`, `simulation` | clock, threads, disks and network; a cluster from a seed in their place |

mod backup;
mod catch_up;
mod chunk_sums;
mod cluster_client;
mod condition;
mod connection;
mod disk_watch;
mod end_signal;
mod file_copy;
mod file_ops;
mod file_uses;
mod former;
mod frame;
mod hand_over;
mod inventory;
mod journal;
mod lane_server;
mod lanes;
pub mod limits;
mod link;
mod outbox;
mod peer;
mod pending;
mod placement;
mod position;
mod primary;
mod private_rows;
mod progress;
mod replica;
mod replica_file;
mod replica_tree;
mod replicated_store;
mod replicator;
mod reporter;
mod rescue;
mod room;
mod row_copy;
mod rules;
mod scrub;
#[cfg(test)]
mod simulation;
mod staging;
mod stored_replicas;
mod switch;
#[cfg(not(test))]
mod system;
mod term;
mod tree_worker;

use std::any::Any;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use filegrid_base::stop_signal::StopSignal;
use filegrid_common::cluster_version::Level;
use filegrid_common::registry::Group;
use filegrid_common::rpc::Security;
use filegrid_common::tasks;
use filegrid_meta::node_api::Overview;
use filegrid_meta::raft::KnownMembers;
use futures::future::LocalBoxFuture;
use tokio::io::{BufReader, BufWriter};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use self::backup::{Greeting, Session};
use self::catch_up::Pace;
use self::cluster_client::ClusterClient;
use self::connection::BUFFER_BYTES;
use self::frame::{Frame, Request};
use self::limits::{CONNECT_TIMEOUT, OVERVIEW_INTERVAL, SUCCESSORS_WAIT};
use self::placement::Stored;
use self::replica::Replica;
#[cfg(test)]
use self::simulation::system;
pub use self::stored_replicas::{StoredReplica, stored_replicas};
#[cfg(not(test))]
pub use self::system::start;
use self::system::{Incoming, Network};
pub use self::term::Term;

/// Starts and stops the nodes that serve groups. Its methods and futures must not block.
pub trait Runner: Send + Sync {
    /// Starts a node on the directory of a replica.
    ///
    /// # Errors
    ///
    /// A message for the operator.
    fn start(self: Arc<Self>, term: Term) -> LocalBoxFuture<'static, Result<(), String>>;

    /// Checks that the node of a group runs.
    ///
    /// # Errors
    ///
    /// Names the part that has stopped by itself.
    fn check(&self, group: u64) -> Result<(), String>;

    /// Waits for a gap between the clients of a group, and holds new ones back from then on.
    ///
    /// Without `may_interrupt` it waits for as long as transfers run. Dropping the future ends the hold.
    fn find_gap(self: Arc<Self>, group: u64, may_interrupt: bool) -> LocalBoxFuture<'static, Gap>;

    /// Stops the node of a group, if it has one. Running requests get `drain` to finish.
    ///
    /// Returns true if its logs were closed.
    fn stop(self: Arc<Self>, group: u64, drain: Duration) -> LocalBoxFuture<'static, bool>;

    /// Opens the listeners although this node does not serve its own group.
    fn stand_by(self: Arc<Self>) -> LocalBoxFuture<'static, ()>;

    /// Takes the overview that the members have just sent.
    fn note_overview(&self, overview: &Overview);

    /// Returns the cluster version, as far as this node knows it.
    fn cluster_version(&self) -> Level;

    /// Returns the bytes in the bins of the associations whose files are in `DATA`.
    fn bin_bytes(&self) -> u64;

    /// Returns the associations whose removals wait because the registry has gone back in time, if any.
    fn export_holds(&self) -> Option<Vec<u8>>;

    /// Lets the removals of those associations wait on this node too. Blocks.
    ///
    /// # Errors
    ///
    /// If the disk cannot store that.
    fn import_holds(&self, holds: &[u8]) -> std::io::Result<()>;

    /// Ends the process with an error.
    fn fail(&self, error: String);
}

/// Moment at which the primary of a group can change. New clients wait until this is dropped.
pub struct Gap {
    /// Time for whatever still runs.
    drain: Duration,
    _hold: Box<dyn Any>,
}

impl Gap {
    /// Creates a gap that lasts until `hold` is dropped, and leaves `drain` to whatever still runs.
    #[must_use]
    pub fn new(drain: Duration, hold: impl Any) -> Self {
        Self {
            drain,
            _hold: Box::new(hold),
        }
    }
}

/// Connection that another node has opened to the relay port.
pub enum Arrival {
    /// A primary, or a replica that its group has dropped.
    Link(Incoming),
    /// A shard of the primary whose link has the session with this ID.
    Lane(u64, Incoming),
}

/// Identity and settings of a node with replicas.
pub struct ReplicaOptions {
    /// ID of the node.
    pub node: u64,
    /// `DATA`: the replica of the node's own group, with those of other groups below `groups`.
    pub data: PathBuf,
    /// Directories on other disks, for the replicas of other groups.
    pub more_data: Vec<PathBuf>,
    /// Checksum of each setting that must be equal on all nodes of a group, by its name.
    pub shared_settings: BTreeMap<String, u32>,
    /// Failure domain of the node; may be empty.
    pub zone: String,
    /// Name of the cluster.
    pub cluster: String,
    /// Its members.
    pub members: KnownMembers,
    /// Certificates for members and other nodes.
    pub security: Security,
    /// Free bytes that a catch-up must leave on the disk.
    pub low_water_bytes: u64,
    /// Rate at which catch-ups copy existing data, in bytes per second.
    pub catch_up_bytes_per_s: u64,
    /// Rate at which backups are verified, in bytes per second; 0 for never.
    pub scrub_bytes_per_s: u64,
    /// Pause between two rounds of that verification.
    pub scrub_pause: Duration,
    /// True if a primary serves requests without a round trip to its backups.
    pub trusts_lease: bool,
    /// True if commits are not synced.
    pub is_relaxed: bool,
    /// Time that running requests get when the process stops.
    pub drain: Duration,
    /// Starts and stops nodes.
    pub runner: Arc<dyn Runner>,
}

/// State that all replicas of a node share.
struct Shared {
    options: ReplicaOptions,
    cluster: ClusterClient,
    catch_up_pace: Pace,
    /// `None` if backups are not verified.
    scrub_pace: Option<Pace>,
    stop: StopSignal,
}

impl Shared {
    fn runner(&self) -> Arc<dyn Runner> {
        Arc::clone(&self.options.runner)
    }
}

/// Returns the time since an instant of [`system::now`].
fn since(then: Instant) -> Duration {
    system::now().saturating_duration_since(then)
}

/// Returns true if the group of a `DATA` has other replicas, so that a start needs the cluster.
///
/// # Errors
///
/// A message for the operator if its file `replica` cannot be read.
pub fn has_other_replicas(data: &Path) -> Result<bool, String> {
    Ok(placement::read(data)?.is_some_and(|file| file.has_others()))
}

/// Prepares a copy of a `DATA` for a passive start, and returns its replicas of other nodes' groups.
///
/// Blocks.
#[must_use]
pub fn prepare_copies(data: &Path) -> Vec<(u64, PathBuf)> {
    let copies = placement::with_files(data);
    for directory in copies
        .iter()
        .map(|(_, directory)| directory.as_path())
        .chain([data])
    {
        if let Err(error) = switch::recover(directory) {
            tracing::warn!(path = %directory.display(), %error, "cannot complete the catch-up of a replica");
        }
    }
    copies
}

/// Runs all replicas of a node until `stop`, or a failure.
async fn run(
    options: ReplicaOptions,
    stop: StopSignal,
    mut stored: Stored,
    mut connections: mpsc::UnboundedReceiver<Arrival>,
) {
    let shared = Rc::new(Shared {
        cluster: ClusterClient::new(Network::new(&options), options.node, &options.zone),
        catch_up_pace: Pace::new(options.catch_up_bytes_per_s),
        scrub_pace: (options.scrub_bytes_per_s > 0).then(|| Pace::new(options.scrub_bytes_per_s)),
        options,
        stop,
    });
    tasks::spawn_local(request_overviews(Rc::clone(&shared)));
    tasks::spawn_local(measure_space(Rc::clone(&shared)));
    let (mut replicas, mut tasks, mut handshakes) = (BTreeMap::new(), JoinSet::new(), JoinSet::new());
    while !shared.stop.is_stopped() {
        let (overview, node) = (shared.cluster.overview().unwrap_or_default(), shared.options.node);
        let placed = overview.groups.values().filter(|group| group.has_replica(node));
        let wanted = placed
            .map(|group| group.id)
            .chain(stored.keys().copied())
            .chain([node]);
        for group in wanted.collect::<Vec<_>>() {
            if !replicas.contains_key(&group)
                && let Ok(replica) = Replica::new(&shared, group, stored.remove(&group))
            {
                let (greet, greetings) = mpsc::channel(1);
                replicas.insert(group, (Rc::clone(&replica), greet));
                tasks.spawn_local(replica.run(greetings));
            }
        }
        tokio::select! {
            biased;
            // A replica ends early only after a failure, which ends the process.
            Some(_) = tasks.join_next() => break,
            () = shared.cluster.tick() => {}
            // The primary of a connection that is refused tries again.
            Some(accepted) = handshakes.join_next() => {
                if let Ok(Ok(Ok(Some((group, greeting))))) = accepted {
                    replicas.get(&group).map(|(_, greet)| greet.try_send(greeting).is_ok());
                }
            }
            Some(arrival) = connections.recv() => match arrival {
                Arrival::Link(connection) => {
                    let directories = replicas.iter().map(|(group, (replica, _))| (*group, replica.directory()));
                    let accepted = accept(Rc::clone(&shared), directories.collect(), connection);
                    handshakes.spawn_local(timeout(CONNECT_TIMEOUT, accepted));
                }
                Arrival::Lane(id, connection) => {
                    let sessions = replicas.values().map(|(replica, _)| replica.session.borrow().clone());
                    let accepted = accept_lane(Rc::clone(&shared), sessions.collect(), id, connection);
                    tasks::spawn_local(timeout(CONNECT_TIMEOUT, accepted));
                }
            },
        }
    }
    if shared.stop.is_stopped() {
        tasks.join_all().await;
        let _ = timeout(SUCCESSORS_WAIT, wait_for_successors(&shared)).await;
    }
}

/// Waits until the other primaries continue without this node. They need the members for that.
///
/// The member of this machine stops next, and may be the only one that votes.
async fn wait_for_successors(shared: &Shared) {
    let (cluster, node) = (&shared.cluster, shared.options.node);
    let is_needed = |overview: Rc<Overview>| {
        let counts_on_node = |group: &Group| {
            group.primary != node
                && group.in_sync.contains_key(&node)
                && overview.running.contains(&group.primary)
        };
        overview.groups.values().any(counts_on_node)
    };
    while cluster.is_reachable() && cluster.overview().is_some_and(is_needed) {
        cluster.tick().await;
    }
}

async fn measure_space(shared: Rc<Shared>) {
    shared.cluster.reporter.keep_measuring(&shared.options).await;
}

async fn request_overviews(shared: Rc<Shared>) {
    // With its first request the node can be chosen for a replica.
    let room = shared.cluster.reporter.measure_room(&shared.options);
    let _ = timeout(OVERVIEW_INTERVAL, room).await;
    let request = async {
        loop {
            shared.cluster.refresh().await;
            if let Some(overview) = shared
                .cluster
                .overview()
                .filter(|_| shared.cluster.is_reachable())
            {
                shared.options.runner.note_overview(&overview);
            }
            sleep(OVERVIEW_INTERVAL).await;
        }
    };
    futures::future::join(request, shared.cluster.network.learn_members()).await;
}

/// Does the handshake with a shard of another node, and serves its lane.
///
/// That node must have the session whose ID it sends.
async fn accept_lane(
    shared: Rc<Shared>,
    sessions: Vec<Weak<Session>>,
    id: u64,
    connection: Incoming,
) -> io::Result<()> {
    let (node, end) = shared.cluster.network.accept_lane(connection).await?;
    let session =
        (sessions.iter().filter_map(Weak::upgrade)).find(|session| session.key() == Some((id, node)));
    let session = session.ok_or(io::ErrorKind::NotFound)?;
    system::spawn_lane(end, move |socket, disk| lane_server::serve(session, socket, disk))
}

/// Does the handshake with another node. Returns the group and the greeting of a primary.
///
/// A dropped replica gets the lineage of the replica in `directories` instead.
async fn accept(
    shared: Rc<Shared>,
    mut directories: BTreeMap<u64, PathBuf>,
    connection: Incoming,
) -> io::Result<Option<(u64, Greeting)>> {
    let (node, reader, writer) = shared.cluster.network.accept(connection).await?;
    let mut reader = BufReader::with_capacity(BUFFER_BYTES, reader);
    let mut writer = BufWriter::with_capacity(BUFFER_BYTES, writer);
    match Frame::read(&mut reader).await?.request {
        Some(Request::Hello {
            group,
            epoch,
            settings,
            features,
        }) => {
            let greeting = Greeting {
                node,
                epoch,
                settings,
                features,
                reader,
                writer,
            };
            Ok(Some((group, greeting)))
        }
        Some(Request::Lineage { group }) => {
            let directory = directories.remove(&group).ok_or(io::ErrorKind::NotFound)?;
            former::send_lineage(directory, &mut writer).await.map(|()| None)
        }
        _ => Err(frame::invalid("the connection begins without a greeting")),
    }
}
