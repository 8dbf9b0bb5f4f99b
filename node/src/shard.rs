//! Shard: a thread with its core, its runtime, its logs and its connections.

mod services;

use std::cell::RefCell;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc as blocking};
use std::time::Duration;

use filegrid_backups::recovery;
use filegrid_base::mailbox::Mailbox;
use filegrid_base::{shard_load, uring};
use filegrid_cluster::metadata::MetadataClient;
use filegrid_cluster::shipping::LogShipper;
use filegrid_ftp::FtpHandoff;
use filegrid_net::Handoff;
use filegrid_sftp::SeatedSession;
use filegrid_store::disk::Disk;
use filegrid_store::log::Position;
use filegrid_store::{Committer, CommitterOptions, CommitterRequest, Spawn, Store, log_directory};
use futures::FutureExt as _;
use futures::channel::{mpsc, oneshot};

use self::services::Services;
use crate::background::{ActivityWriter, Background, Committers};
use crate::config::Addresses;
use crate::context::NodeContext;
use crate::node::Role;

/// Interval at which a drained shard checks if the others are drained too.
const DRAINED_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Parts that belong to one shard.
pub(crate) struct ShardParts {
    /// Number of the shard.
    pub number: u8,
    /// Numbers of its logs, with the requests of other shards to their committers.
    pub logs: Vec<(u8, mpsc::UnboundedReceiver<CommitterRequest>)>,
    /// Connections from other shards.
    pub clients: ShardMailboxes,
    /// New SFTP and SCP sessions.
    pub ssh_sessions: Mailbox<SeatedSession>,
}

/// Connections that other shards of the process pass to this one.
pub(crate) struct ShardMailboxes {
    pub http: Mailbox<Handoff>,
    pub ftp: Mailbox<FtpHandoff>,
    /// Connections of other nodes that the front has accepted.
    pub relay: Mailbox<Handoff>,
}

/// Message of a shard to the node: first when its logs are recovered, then when it listens.
///
/// The first one has the last sequence of each log.
pub(crate) struct ShardReady(pub Vec<(u8, u64)>);

/// Runs a shard until the node stops, and returns the ends of its logs.
///
/// The shard reports to `ready`, and serves the sockets that it gets from `started`.
///
/// # Errors
///
/// If the shard cannot start, or one of its logs is fenced or cannot be closed.
pub(crate) fn run(
    context: &Arc<NodeContext>,
    parts: ShardParts,
    ready: &blocking::Sender<Result<ShardReady, String>>,
    started: oneshot::Receiver<Addresses<OwnedFd>>,
) -> Result<Vec<(u8, Position)>, String> {
    let number = usize::from(parts.number);
    // Nodes that each use a part of the cores, as under a CPU quota, would all take the same ones.
    let uses_all = |cores: &[usize]| usize::from(context.config.shards) >= cores.len();
    let core = uring::cores().map(|cores| cores.get(number).copied().filter(|_| uses_all(&cores)));
    let run = async || {
        let live = Box::pin(live(context, parts, ready, started));
        // The process of a node with a role outlives it.
        match context.role {
            Role::Alone => live.await,
            Role::Front | Role::Primary(_) | Role::Copy => {
                let ended = uring::task_scope(live).await;
                // No system call of a cancelled task may reach the directory once another role has it.
                let _ = uring::call_blocking(|| Ok(())).await;
                ended
            }
        }
    };
    let ended = core.and_then(|core| uring::run(core, run));
    let ended = ended.unwrap_or_else(|error| Err(format!("cannot start the runtime of a shard: {error}")));
    if let Err(error) = &ended {
        // Nobody receives it once the node has started.
        let _ = ready.send(Err(error.clone()));
    }
    ended
}

async fn live(
    context: &Arc<NodeContext>,
    parts: ShardParts,
    ready: &blocking::Sender<Result<ShardReady, String>>,
    started: oneshot::Receiver<Addresses<OwnedFd>>,
) -> Result<Vec<(u8, Position)>, String> {
    let ShardParts {
        number,
        logs,
        clients,
        ssh_sessions,
    } = parts;
    let mut disk: Rc<dyn Disk> = Rc::new(context.disk.clone());
    if let Some(term) = context.role.term() {
        disk = term.shard_disk(disk);
    }
    let store = Store::new(context.shared.clone(), number, Rc::clone(&disk));
    let numbers = logs.iter().map(|(log, _)| *log);
    let committers = open_logs(context, number, numbers, &store, &disk).await?;
    let sequences = committers
        .iter()
        .map(|(log, committer)| (*log, committer.progress().applied()));
    let _ = ready.send(Ok(ShardReady(sequences.collect())));
    let sockets = started.await.map_err(|_| "the node did not start".to_owned())?;
    let drained = Drained(&context.drained);
    serve_logs(context, &committers, logs, &store).await?;
    // Links that an earlier version has created must be bound before a client moves their entries.
    if let Err(error) = context.gate.bind_shares(&store).await {
        tracing::warn!(%error, "cannot bind the share links to their entries");
    }
    let background = Rc::new(Background {
        context: Arc::clone(context),
        number,
        committers: Rc::clone(&committers),
        store: store.clone(),
        disk,
        space_wait: None.into(),
        tasks: RefCell::default(),
    });
    background.measure_space().await;
    if !matches!(context.role, Role::Front) {
        uring::spawn(shard_load::measure(Arc::clone(&context.loads), number).map(|_| ()));
    }
    let services = Services::start(context, number, &store, ssh_sessions);
    let moves = background.start_moves(Rc::clone(&services.ftp.links));
    let activities =
        (number == 0).then(|| ActivityWriter::start(&background, Rc::clone(&services.ftp.links)));
    services.listen(context, sockets, clients, moves)?;
    let _ = ready.send(Ok(ShardReady(Vec::new())));
    let folders = filegrid_api::FolderCreator {
        gate: services.ftp.gate.clone(),
        node_pool: Rc::clone(&services.ftp.links),
    };
    if let Err(error) = background.run(folders).await {
        // No transfer can finish, but its client gets a reply.
        futures::join!(services.drain(Duration::ZERO), services.drain_probes());
        return Err(error.to_string());
    }
    let mut left = context.drain.get().copied().unwrap_or_default();
    if matches!(context.role, Role::Front) {
        left = services.wait_for_relayed_sessions(left).await;
    }
    let aborted = services.drain(left).await;
    if aborted > 0 {
        tracing::warn!(aborted, "aborted connections that did not finish in time");
    }
    if let Some(activities) = activities {
        drained.wait_for_others(context.shared.shards).await;
        activities.close().await;
    }
    drained.wait_for_all(context.shared.shards).await;
    let mut ends = Vec::new();
    for (log, committer) in committers.iter() {
        committer.remove_dead_blobs().await;
        ends.push((*log, committer.close().await.map_err(|error| error.to_string())?));
    }
    if context.cluster.is_embedded() {
        // The member's record of files would otherwise lack the last changes while the node is stopped.
        futures::future::join_all(committers.iter().map(|(log, _)| context.cluster.catch_up(*log))).await;
    }
    services.drain_probes().await;
    background.abort().await;
    Ok(ends)
}

/// Recovers the logs of the shard and starts to write them.
async fn open_logs(
    context: &NodeContext,
    shard: u8,
    logs: impl Iterator<Item = u8>,
    store: &Store,
    disk: &Rc<dyn Disk>,
) -> Result<Committers, String> {
    let (shared, mut committers) = (&context.shared, Vec::new());
    for log in logs {
        let closed = context.closed.as_ref();
        let options = CommitterOptions {
            number: log,
            logs: shared.state.logs,
            node: shared.state.node,
            starts: shared.state.starts,
            ids: shared.ids(log),
            directory: log_directory(&shared.data, log),
            options: context.config.log,
            closed: closed.and_then(|closed| closed.get(usize::from(log)).copied()),
            first_sequence: context
                .first_sequences
                .get(usize::from(log))
                .copied()
                .unwrap_or(0),
            disk: Rc::clone(disk),
            rows: Arc::clone(&shared.rows),
            pins: shared.pins.of(usize::from(shard)),
            all_pins: shared.pins.clone(),
            events: Arc::clone(&shared.events),
        };
        let committer = Committer::open(options).await;
        let committer = Rc::new(committer.map_err(|error| error.to_string())?);
        committer.start(&(Rc::new(uring::spawn) as Spawn));
        store.add_committer(log, Rc::clone(&committer));
        committers.push((log, committer));
    }
    Ok(committers.into())
}

/// Ships the logs of the shard, and serves requests of other shards to their committers.
async fn serve_logs(
    context: &NodeContext,
    committers: &Committers,
    logs: Vec<(u8, mpsc::UnboundedReceiver<CommitterRequest>)>,
    store: &Store,
) -> Result<(), String> {
    let compare_s = context.config.raw.metadata_compare_s;
    let compare_every = (compare_s > 0).then_some(Duration::from_secs(compare_s));
    // From now on the logs keep their changes for the shippers.
    let shippers = committers.iter().map(|(log, committer)| {
        let (committer, cluster) = (Rc::clone(committer), Arc::clone(&context.cluster));
        LogShipper::new(committer, *log, store.clone(), cluster, compare_every)
    });
    let shippers: Vec<_> = shippers.collect();
    for (_, committer) in committers.iter() {
        let restored = recovery::prepare_log(committer, &context.cluster, &context.registry.current()).await;
        restored.map_err(|error| {
            format!("cannot restore the lost directories: {error}; start the node again later")
        })?;
    }
    // An earlier comparison would mark directories as lost, each for all of its contents. Restoring them removes these
    // marks, so nothing would list the files in them that are still lost.
    for shipper in shippers {
        shipper.spawn();
    }
    create_roots(committers, &context.cluster).await?;
    let spawn: Spawn = Rc::new(uring::spawn);
    for ((_, requests), (_, committer)) in logs.into_iter().zip(committers.iter()) {
        store.clone().serve(Rc::clone(committer), requests, &spawn);
    }
    Ok(())
}

/// Creates the missing roots of the associations whose home node is this node.
async fn create_roots(committers: &Committers, cluster: &MetadataClient) -> Result<(), String> {
    for association in cluster.associations() {
        for (_, committer) in committers
            .iter()
            .filter(|(_, committer)| committer.owns(association))
        {
            committer
                .ensure_root(association)
                .await
                .map_err(|error| format!("cannot create the root of association {association}: {error}"))?;
        }
    }
    Ok(())
}

/// Counts the shard as drained when it is dropped, also after an error.
struct Drained<'a>(&'a AtomicUsize);

impl Drop for Drained<'_> {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::AcqRel);
    }
}

impl Drained<'_> {
    /// Waits until all other shards are drained. Their committers still run.
    async fn wait_for_others(&self, shards: usize) {
        while self.0.load(Ordering::Acquire) + 1 < shards {
            uring::sleep(DRAINED_CHECK_INTERVAL).await;
        }
    }

    /// Waits until all shards are drained. Until then they may need the committers of this one.
    async fn wait_for_all(self, shards: usize) {
        let count = self.0;
        drop(self);
        while count.load(Ordering::Acquire) < shards {
            uring::sleep(DRAINED_CHECK_INTERVAL).await;
        }
    }
}
