//! Shard: a thread with its core, its runtime, its logs and its connections.

use std::cell::RefCell;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc as blocking};
use std::time::Duration;

use filegrid_api::{Admin, Api, ApiSettings, Engines, HealthService, HttpServer};
use filegrid_auth::Authenticator;
use filegrid_base::mailbox::Mailbox;
use filegrid_base::{shard_load, uring};
use filegrid_cluster::metadata::MetadataClient;
use filegrid_cluster::relay::NodeConnectionPool;
use filegrid_cluster::shipping::LogShipper;
use filegrid_dav::DavService;
use filegrid_files::Gate;
use filegrid_ftp::{FtpService, Sessions, relayed_sessions};
use filegrid_http::exchange::{self, TOO_MANY_CONNECTIONS, serve_plain};
use filegrid_http::relay::{MoveHandler, RelayServer};
use filegrid_lifecycle::recovery;
use filegrid_net::{Acceptor, Drain, Handoff, HandshakeLimiter, TimeoutSweeper, Timeouts};
use filegrid_sftp::{SessionStart, SftpService};
use filegrid_store::disk::Disk;
use filegrid_store::log::Position;
use filegrid_store::{Committer, CommitterOptions, CommitterRequest, Spawn, Store, log_directory};
use futures::FutureExt as _;
use futures::channel::{mpsc, oneshot};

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
    pub handoffs: Mailbox<Handoff>,
    /// New SFTP and SCP sessions.
    pub ssh_sessions: Mailbox<SessionStart>,
    /// Connections of other nodes that the front has accepted.
    pub relayed: Mailbox<Handoff>,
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
            Role::Own(_) | Role::Guest(_) | Role::Standby => {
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
        handoffs,
        ssh_sessions,
        relayed,
    } = parts;
    let mut disk: Rc<dyn Disk> = Rc::new(context.disk.clone());
    if let Some(term) = context.role.term() {
        disk = term.disk(disk);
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
    // The loads are those of the front, which shares the cores with guests.
    if !matches!(context.role, Role::Guest(_)) {
        uring::spawn(shard_load::measure(number).map(|_| ()));
    }
    let services = Services::start(context, number, &store, ssh_sessions);
    let moves = background.start_moves(Rc::clone(&services.ftp.links));
    let activities =
        (number == 0).then(|| ActivityWriter::start(&background, Rc::clone(&services.ftp.links)));
    services.listen(context, sockets, relayed, moves)?;
    let _ = ready.send(Ok(ShardReady(Vec::new())));
    services.http.take_over(Rc::clone(&services.clients), handoffs);
    if let Err(error) = background.run().await {
        // No transfer can finish, but its client gets a reply.
        futures::join!(services.drain(Duration::ZERO), services.drain_probes());
        return Err(error.to_string());
    }
    let aborted = services
        .drain(context.drain.get().copied().unwrap_or_default())
        .await;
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
    let shipped = committers
        .iter()
        .filter(|_| !matches!(context.role, Role::Standby));
    let shippers = shipped.map(|(log, committer)| {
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

/// Services of a shard.
struct Services {
    http: HttpServer,
    ftp: Rc<FtpService>,
    /// Accepts connections of clients.
    clients: Rc<Acceptor>,
    /// State of the connections for metrics and health checks, which drain last.
    probes: Rc<exchange::Shard>,
}

impl Services {
    fn start(context: &NodeContext, shard: u8, store: &Store, ssh_sessions: Mailbox<SessionStart>) -> Self {
        let config = &context.config;
        let links = NodeConnectionPool::new(
            Arc::clone(&context.registry),
            Arc::clone(&context.cluster),
            context.node_tls.clone(),
            Duration::from_secs(config.raw.relay_answer_s),
        );
        let gate = Gate::new(context.gate.clone(), store.clone());
        gate.wake_streams();
        let drain = Drain::new();
        let engines = Engines {
            webhooks: Arc::clone(&context.webhooks),
            targets: Arc::clone(&context.targets),
            lifecycle: Arc::clone(&context.lifecycle),
            providers: Arc::clone(&context.providers),
        };
        let settings = ApiSettings {
            external_url: config.external_url.clone(),
            cors_origins: config.raw.cors_origins.clone(),
            redirects: config.raw.redirect,
            is_passive: config.is_passive,
            ports: Arc::clone(&context.ports),
        };
        let admin = Rc::new(Admin {
            gate: gate.clone(),
            registrar: Arc::clone(&context.registrar),
            cluster: Arc::clone(&context.cluster),
            engines: engines.clone(),
            settings: settings.clone(),
            health: Arc::clone(&context.health),
            node_pool: Rc::clone(&links),
        });
        let dav = DavService {
            gate: gate.clone(),
            login: Arc::clone(&context.login),
            links: Rc::clone(&links),
        };
        let api = Rc::new(Api {
            gate: gate.clone(),
            authenticator: Authenticator::new(Arc::clone(&context.registry)),
            login: Arc::clone(&context.login),
            registrar: Arc::clone(&context.registrar),
            cluster: Arc::clone(&context.cluster),
            node_pool: Rc::clone(&links),
            settings,
            drain: Rc::clone(&drain),
            engines,
            secrets: Arc::clone(&context.secrets),
            dav,
            admin,
        });
        let http = Rc::new(exchange::Shard {
            number: usize::from(shard),
            sweeper: start_sweeper(config.timeouts()),
            drain,
            peers: Rc::new(context.handoffs.clone()),
            handshakes: HandshakeLimiter::new(config.raw.handshakes_max as usize),
            proxies: Arc::clone(&config.proxies),
        });
        let ftp = Rc::new(FtpService {
            gate: gate.clone(),
            login: Arc::clone(&context.login),
            links,
            tls: context.tls.clone(),
            settings: config.ftp.clone(),
            public: Arc::clone(&context.ftp_public),
            sweeper: start_sweeper(config.ftp_timeouts()),
            handshakes: Rc::clone(&http.handshakes),
            drain: Rc::clone(&http.drain),
            sessions: Sessions::default(),
        });
        uring::spawn(FtpService::end_changed_sessions(Rc::downgrade(&ftp)));
        let sftp = Rc::new(SftpService {
            gate,
            drain: Rc::clone(&http.drain),
            drain_time: Duration::from_secs(config.raw.drain_s),
            keeps_partials: config.raw.keep_partial_s > 0,
        });
        sftp.spawn(ssh_sessions);
        let clients = Rc::new(Acceptor {
            admission: Arc::clone(&context.clients),
            drain: Rc::clone(&http.drain),
            proxies: Arc::clone(&config.proxies),
        });
        Self {
            probes: probe_state(context, &http),
            http: HttpServer {
                shard: http,
                api,
                tls: context.tls.clone(),
            },
            ftp,
            clients,
        }
    }

    fn listen(
        &self,
        context: &NodeContext,
        sockets: Addresses<OwnedFd>,
        relayed: Mailbox<Handoff>,
        moves: MoveHandler,
    ) -> Result<(), String> {
        self.listen_for_probes(context, sockets.metrics)?;
        let acceptor = |admission, proxies| {
            Rc::new(Acceptor {
                admission: Arc::clone(admission),
                drain: Rc::clone(&self.http.shard.drain),
                proxies,
            })
        };
        let operators = acceptor(&context.operators, Arc::clone(&context.config.proxies));
        self.http.listen_for_operators(&operators, sockets.admin)?;
        let relay = RelayServer {
            shard: Rc::clone(&self.http.shard),
            service: Rc::clone(&self.http.api),
            ftp: relayed_sessions(Rc::clone(&self.ftp)),
            moves,
            ssh: context.relayed_ssh.clone(),
            tls: context.node_tls.clone(),
            clients: Arc::clone(&context.clients),
            group: context.shared.state.node,
            others: context.router.clone(),
        };
        HttpServer::listen_for_nodes(
            relay,
            &acceptor(&context.nodes, Arc::default()),
            sockets.relay,
            relayed,
        )?;
        Rc::clone(&self.ftp).accept_clients(&self.clients, sockets.ftp, false)?;
        Rc::clone(&self.ftp).accept_clients(&self.clients, sockets.ftps, true)?;
        self.http.listen(&self.clients, sockets.http, sockets.https)
    }

    /// Serves metrics and health checks, also while the shard drains.
    fn listen_for_probes(&self, context: &NodeContext, fd: Option<OwnedFd>) -> Result<(), String> {
        let shard = Rc::clone(&self.probes);
        let acceptor = Rc::new(Acceptor {
            admission: Arc::clone(&context.operators),
            drain: Rc::clone(&shard.drain),
            proxies: Arc::default(),
        });
        let service = Rc::new(HealthService {
            cluster: Arc::clone(&context.cluster),
            health: Arc::clone(&context.health),
        });
        acceptor.spawn(fd, TOO_MANY_CONNECTIONS, move |socket, permit| {
            serve_plain(Rc::clone(&shard), Rc::clone(&service), socket, permit)
        })
    }

    /// Accepts nothing new, and lets transfers finish until the deadline. Returns how many it cuts off.
    async fn drain(&self, deadline: Duration) -> usize {
        let sweepers = [Rc::clone(&self.http.shard.sweeper), Rc::clone(&self.ftp.sweeper)];
        self.http.shard.drain.drain(&sweepers, deadline).await
    }

    /// Answers the probes that have arrived, and accepts no others.
    async fn drain_probes(&self) {
        let sweepers = [Rc::clone(&self.probes.sweeper)];
        self.probes.drain.drain(&sweepers, Duration::ZERO).await;
    }
}

/// Returns the state of the connections for metrics and health checks, beside that of `clients`.
fn probe_state(context: &NodeContext, clients: &exchange::Shard) -> Rc<exchange::Shard> {
    Rc::new(exchange::Shard {
        number: clients.number,
        sweeper: start_sweeper(context.config.timeouts()),
        drain: Drain::new(),
        peers: Rc::clone(&clients.peers),
        handshakes: Rc::clone(&clients.handshakes),
        proxies: Arc::default(),
    })
}

/// Enforces the timeouts of connections until the sweeper is dropped.
fn start_sweeper(timeouts: Timeouts) -> Rc<TimeoutSweeper> {
    let sweeper = TimeoutSweeper::new(timeouts);
    uring::spawn(TimeoutSweeper::run(Rc::downgrade(&sweeper)));
    sweeper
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
