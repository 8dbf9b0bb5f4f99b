//! Keeps copies of each node's data on other nodes, one of which continues when the primary fails.
//!
//! It must not know the protocols of clients, or what the store writes. A replica is a directory on which a node can
//! start, and becoming primary is such a start. `docs/reasons/replication.md` explains why.
//!
//! | module | contents |
//! |---|---|
//! | `replica`, `replica_file` | life of a replica; its ID and configuration on the disk |
//! | `primary`, `rules`, `term` | one epoch of a primary; its decisions; its interface to the node |
//! | `replicated_store`, `replicator` | disk and tree whose operations reach all replicas |
//! | `peer`, `connection`, `link`, `catch_up` | the primary's side of another replica |
//! | `backup`, `file_ops`, `staging` | the side of that replica |
//! | `frame`, `cluster_client` | requests between replicas; requests to the metadata cluster |

mod backup;
mod catch_up;
mod cluster_client;
mod connection;
mod file_ops;
mod frame;
pub mod limits;
mod link;
mod peer;
mod primary;
mod replica;
mod replica_file;
mod replicated_store;
mod replicator;
mod rules;
mod staging;
mod term;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::runtime_thread::RuntimeThread;
use filegrid_base::stop_signal::StopSignal;
use filegrid_common::rpc::{Destination, Dialer, Identity, Security};
use filegrid_meta::raft::Client;
use filegrid_net::Handoff;
use tokio::io::{BufReader, BufWriter};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::{JoinSet, LocalSet, spawn_blocking, spawn_local};
use tokio::time::{sleep, timeout};

use self::backup::Greeting;
use self::catch_up::Pace;
use self::cluster_client::ClusterClient;
use self::connection::BUFFER_BYTES;
use self::frame::{Frame, Request};
use self::limits::{CONNECT_TIMEOUT, OVERVIEW_INTERVAL};
use self::replica::Replica;
use self::replica_file::ReplicaFile;
pub use self::term::Term;

/// Starts and stops the nodes that serve groups. Its methods may block, except for `check` and `fail`.
pub trait Runner: Send + Sync {
    /// Starts a node on the directory of a replica.
    ///
    /// # Errors
    ///
    /// A message for the operator.
    fn start(&self, term: Term) -> Result<(), String>;

    /// Checks that the node of a group runs.
    ///
    /// # Errors
    ///
    /// Names the part that has stopped by itself.
    fn check(&self, group: u64) -> Result<(), String>;

    /// Stops the node of a group, if it has one. Running requests get `drain` to finish.
    fn stop(&self, group: u64, drain: Duration);

    /// Serves clients although this node is not the primary of its own group.
    fn stand_by(&self);

    /// Ends the process with an error.
    fn fail(&self, error: String);
}

/// Identity and settings of a node with replicas.
pub struct ReplicaOptions {
    /// ID of the node.
    pub node: u64,
    /// `DATA`: the replica of the node's own group, with those of other groups below `groups`.
    pub data: PathBuf,
    /// Name of the cluster.
    pub cluster: String,
    /// Addresses of its members.
    pub members: Vec<Destination>,
    /// Certificates for members and other nodes.
    pub security: Security,
    /// Free bytes that a catch-up must leave on the disk.
    pub low_water_bytes: u64,
    /// Rate at which catch-ups copy existing data, in bytes per second.
    pub catch_up_bytes_per_s: u64,
    /// True if a primary serves requests without a round trip to its backups.
    pub trusts_lease: bool,
    /// True if commits are not synced.
    pub is_relaxed: bool,
    /// Time that running requests get when the process stops.
    pub drain: Duration,
    /// Starts and stops nodes.
    pub runner: Arc<dyn Runner>,
}

impl ReplicaOptions {
    fn directory_of(&self, group: u64) -> PathBuf {
        if group == self.node {
            return self.data.clone();
        }
        self.data.join(GROUPS).join(format!("{group:016x}"))
    }
}

/// Directory in `DATA` with the replicas of other nodes' groups.
const GROUPS: &str = "groups";

/// State that all replicas of a node share.
struct Shared {
    options: ReplicaOptions,
    cluster: ClusterClient,
    pace: Pace,
    stop: StopSignal,
}

impl Shared {
    /// Calls the runner on a thread that may block; `None` if it panics.
    async fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce(&dyn Runner) -> T + Send + 'static,
    ) -> Option<T> {
        let (runner, (reply, result)) = (
            Arc::clone(&self.options.runner),
            futures::channel::oneshot::channel(),
        );
        // A node starts runtimes of its own, which a thread of this one cannot.
        filegrid_common::threads::spawn("start-stop", move || reply.send(call(runner.as_ref())).is_ok())
            .ok()?;
        result.await.ok()
    }
}

/// Runs work on the disk on a thread that may block.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    spawn_blocking(work).await?
}

/// Returns true if the group of a `DATA` has other replicas, so that a start needs the cluster.
///
/// # Errors
///
/// A message for the operator if its file `replica` cannot be read.
pub fn has_other_replicas(data: &Path) -> Result<bool, String> {
    Ok(read_replica(data)?.is_some_and(|file| file.has_others()))
}

fn read_replica(directory: &Path) -> Result<Option<ReplicaFile>, String> {
    ReplicaFile::read(directory).map_err(|error| {
        let path = ReplicaFile::path(directory);
        format!(
            "cannot read {}: {error}; remove it, and the replica catches up again",
            path.display()
        )
    })
}

/// Starts the thread that runs all replicas of a node. When it stops, they pass on their roles.
///
/// `connections` are those that primaries open to the relay port of this node.
///
/// # Errors
///
/// A message for the operator.
pub fn start(
    options: ReplicaOptions,
    connections: mpsc::UnboundedReceiver<Handoff>,
) -> Result<RuntimeThread, String> {
    let (_, names) = catch_up::list(&options.data.join(GROUPS)).unwrap_or_default();
    let groups = names.iter().filter_map(|name| u64::from_str_radix(name, 16).ok());
    let mut stored = BTreeMap::new();
    for group in groups.chain([options.node]) {
        stored.insert(group, read_replica(&options.directory_of(group))?);
    }
    RuntimeThread::start("replication", async move |stop| {
        let identity = Identity::node(&format!("{:016x}", options.node));
        let dialer = Dialer::new(&options.cluster, identity, options.security.clone());
        let shared = Rc::new(Shared {
            cluster: ClusterClient::new(Client::new(dialer, options.members.clone()), options.node),
            pace: Pace::new(options.catch_up_bytes_per_s),
            options,
            stop,
        });
        LocalSet::new().run_until(run(shared, stored, connections)).await;
    })
}

async fn run(
    shared: Rc<Shared>,
    mut wanted: BTreeMap<u64, Option<ReplicaFile>>,
    mut connections: mpsc::UnboundedReceiver<Handoff>,
) {
    spawn_local(request_overviews(Rc::clone(&shared)));
    let (mut replicas, mut tasks, mut handshakes) = (BTreeMap::new(), JoinSet::new(), JoinSet::new());
    while !shared.stop.is_stopped() {
        let overview = shared.cluster.overview().unwrap_or_default();
        for group in overview
            .groups
            .values()
            .filter(|group| group.has_replica(shared.options.node))
        {
            wanted.entry(group.id).or_default();
        }
        for (group, stored) in std::mem::take(&mut wanted) {
            if !replicas.contains_key(&group)
                && let Ok(replica) = Replica::new(&shared, group, stored)
            {
                let (greet, greetings) = mpsc::channel(1);
                replicas.insert(group, greet);
                tasks.spawn_local(replica.run(greetings));
            }
        }
        tokio::select! {
            () = shared.cluster.tick() => {}
            Some(connection) = connections.recv() => {
                handshakes.spawn_local(timeout(CONNECT_TIMEOUT, accept(Rc::clone(&shared), connection)));
            }
            // The primary of a connection that is refused tries again.
            Some(accepted) = handshakes.join_next() => {
                if let Ok(Ok(Ok((group, greeting)))) = accepted {
                    replicas.get(&group).map(|greet| greet.try_send(greeting).is_ok());
                }
            }
            // A replica ends early only after a failure, which ends the process.
            Some(_) = tasks.join_next() => break,
        }
    }
    if shared.stop.is_stopped() {
        tasks.join_all().await;
    }
}

async fn request_overviews(shared: Rc<Shared>) {
    loop {
        shared.cluster.refresh().await;
        sleep(OVERVIEW_INTERVAL).await;
    }
}

/// Does the handshake with a primary, and returns its group with its greeting.
async fn accept(shared: Rc<Shared>, connection: Handoff) -> io::Result<(u64, Greeting)> {
    let stream = TcpStream::from_std(connection.fd.into())?;
    let (node, reader, writer) = shared.options.security.accept_node(stream).await?;
    let mut reader = BufReader::with_capacity(BUFFER_BYTES, reader);
    let Some(Request::Hello { group, epoch }) = Frame::read(&mut reader).await?.request else {
        return Err(frame::invalid("the connection begins without a greeting"));
    };
    // Until here the connection counts against the limit of the relay port.
    drop(connection.permit);
    let writer = BufWriter::with_capacity(BUFFER_BYTES, writer);
    Ok((
        group,
        Greeting {
            node,
            epoch,
            reader,
            writer,
        },
    ))
}
