//! Servers of all protocols on one shard.

use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use filegrid_api::{Admin, Api, HealthService, HttpServer};
use filegrid_auth::Authenticator;
use filegrid_base::local_groups::{GroupQueues, Hold, Passage};
use filegrid_base::mailbox::Mailbox;
use filegrid_base::{clock, uring};
use filegrid_cluster::relay::NodeConnectionPool;
use filegrid_dav::DavService;
use filegrid_files::Gate;
use filegrid_ftp::{FtpService, Sessions, relayed_sessions};
use filegrid_http::exchange;
use filegrid_http::relay::{MoveHandler, RelayServer};
use filegrid_net::{Acceptor, Drain, HandshakeLimiter, TimeoutSweeper, Timeouts};
use filegrid_sftp::{SeatedSession, SftpService};
use filegrid_store::Store;

use super::ShardMailboxes;
use crate::config::Addresses;
use crate::context::NodeContext;
use crate::limits::MOVE_POLL;
use crate::node::Role;

/// Services of a shard.
pub(super) struct Services {
    http: HttpServer,
    pub ftp: Rc<FtpService>,
    /// Accepts connections of clients.
    clients: Rc<Acceptor>,
    /// State of the connections for metrics and health checks, which drain last.
    probes: Rc<exchange::Shard>,
}

impl Services {
    pub(super) fn start(
        context: &NodeContext,
        shard: u8,
        store: &Store,
        ssh_sessions: Mailbox<SeatedSession>,
    ) -> Self {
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
        let api = create_api(context, &gate, &links, stream_end(context, &drain));
        let http = Rc::new(exchange::Shard {
            number: usize::from(shard),
            sweeper: start_sweeper(config.timeouts()),
            drain,
            peers: Rc::new(context.queues.http.to_vec()),
            passage: Rc::new(passage(context, &context.doors.http, shard)),
            handshakes: HandshakeLimiter::new(config.raw.handshakes_max as usize),
            proxies: Arc::clone(&config.proxies),
        });
        if context.registry.is_behind_front() {
            uring::spawn(follow_hold(context.hold.clone(), Rc::clone(&http.sweeper)));
        }
        let ftp = Rc::new(FtpService {
            gate: gate.clone(),
            login: Arc::clone(&context.login),
            links,
            passage: passage(context, &context.doors.ftp, shard),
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
            drain_time: Arc::clone(&context.drain),
            keeps_partials: config.raw.keep_partial_s > 0,
        });
        sftp.spawn(ssh_sessions);
        let clients = Rc::new(Acceptor {
            admission: Arc::clone(&context.clients),
            drain: Rc::clone(&http.drain),
            // A single server listens until its drain, so a client that sees the port close gets `503` from then on.
            hold: if matches!(context.role, Role::Front) {
                context.hold.clone()
            } else {
                Hold::default()
            },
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

    pub(super) fn listen(
        &self,
        context: &NodeContext,
        sockets: Addresses<OwnedFd>,
        passed: ShardMailboxes,
        moves: MoveHandler,
    ) -> Result<(), String> {
        self.listen_for_probes(context, sockets.metrics)?;
        let acceptor = |admission, proxies| {
            Rc::new(Acceptor {
                admission: Arc::clone(admission),
                drain: Rc::clone(&self.http.shard.drain),
                hold: Hold::default(),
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
            router: context.router.clone(),
        };
        HttpServer::listen_for_nodes(
            relay,
            &acceptor(&context.nodes, Arc::default()),
            sockets.relay,
            passed.relay,
        )?;
        Rc::clone(&self.ftp).accept_clients(&self.clients, sockets.ftp, false)?;
        Rc::clone(&self.ftp).accept_clients(&self.clients, sockets.ftps, true)?;
        Rc::clone(&self.ftp).take_over(Rc::clone(&self.clients), passed.ftp);
        self.http.take_over(Rc::clone(&self.clients), passed.http);
        self.http.listen(&self.clients, sockets.http, sockets.https)
    }

    /// Serves metrics and health checks, also while the shard drains.
    fn listen_for_probes(&self, context: &NodeContext, fd: Option<OwnedFd>) -> Result<(), String> {
        let shard = Rc::clone(&self.probes);
        let acceptor = Rc::new(Acceptor {
            admission: Arc::clone(&context.operators),
            drain: Rc::clone(&shard.drain),
            hold: Hold::default(),
            proxies: Arc::default(),
        });
        let service = Rc::new(HealthService {
            health: Arc::clone(&context.health),
            cluster: Arc::clone(&context.cluster),
        });
        HttpServer::listen_for_probes(shard, service, &acceptor, fd)
    }

    /// Lets the FTP sessions of a front work until they are idle, at most for `time`.
    ///
    /// Returns the rest of it.
    ///
    /// The drain would end a session between its login and its transfer.
    pub(super) async fn wait_for_relayed_sessions(&self, time: Duration) -> Duration {
        let deadline = clock::monotonic() + time;
        while self.ftp.sweeper.has_busy_session() && clock::monotonic() < deadline {
            uring::sleep(MOVE_POLL).await;
        }
        deadline.saturating_duration_since(clock::monotonic())
    }

    /// Accepts nothing new, and lets transfers finish until the deadline. Returns how many it cuts off.
    pub(super) async fn drain(&self, deadline: Duration) -> usize {
        let sweepers = [Rc::clone(&self.http.shard.sweeper), Rc::clone(&self.ftp.sweeper)];
        self.http.shard.drain.drain(&sweepers, deadline).await
    }

    /// Answers the probes that have arrived, and accepts no others.
    pub(super) async fn drain_probes(&self) {
        let sweepers = [Rc::clone(&self.probes.sweeper)];
        self.probes.drain.drain(&sweepers, Duration::ZERO).await;
    }
}

/// Creates the handler of HTTP requests. Its streams of events end with `drain`.
fn create_api(
    context: &NodeContext,
    gate: &Gate,
    links: &Rc<NodeConnectionPool>,
    drain: Rc<Drain>,
) -> Rc<Api> {
    let engines = context.engines();
    let settings = context.api_settings();
    let admin = Rc::new(Admin {
        gate: gate.clone(),
        registrar: Arc::clone(&context.registrar),
        cluster: Arc::clone(&context.cluster),
        engines: engines.clone(),
        settings: settings.clone(),
        health: Arc::clone(&context.health),
        node_pool: Rc::clone(links),
    });
    let dav = DavService {
        gate: gate.clone(),
        login: Arc::clone(&context.login),
        links: Rc::clone(links),
    };
    Rc::new(Api {
        gate: gate.clone(),
        authenticator: Authenticator::new(Arc::clone(&context.registry)),
        login: Arc::clone(&context.login),
        registrar: Arc::clone(&context.registrar),
        cluster: Arc::clone(&context.cluster),
        node_pool: Rc::clone(links),
        settings,
        drain,
        engines,
        secrets: Arc::clone(&context.secrets),
        dav,
        admin,
    })
}

/// Returns the signal that ends streams of events.
///
/// Those of a front end when it stops listening, so that their clients connect to another node.
fn stream_end(context: &NodeContext, drain: &Rc<Drain>) -> Rc<Drain> {
    if !matches!(context.role, Role::Front) {
        return Rc::clone(drain);
    }
    let (end, hold) = (Drain::new(), context.hold.clone());
    let ending = Rc::clone(&end);
    uring::spawn(async move {
        hold.until(true).await;
        ending.drain(&[], Duration::ZERO).await;
    });
    end
}

/// Returns the way from a shard to the other nodes of the process.
fn passage<T>(context: &NodeContext, queues: &Arc<GroupQueues<T>>, shard: u8) -> Passage<T> {
    let own_hold = context.registry.is_behind_front().then(|| context.hold.clone());
    Passage::new(Arc::clone(queues), usize::from(shard), own_hold)
}

/// Makes the idle HTTP connections of a group leave it whenever a hold begins.
async fn follow_hold(hold: Hold, sweeper: Rc<TimeoutSweeper>) {
    loop {
        hold.until(true).await;
        sweeper.nudge_idle();
        hold.until(false).await;
    }
}

/// Returns the state of the connections for metrics and health checks, beside that of `clients`.
fn probe_state(context: &NodeContext, clients: &exchange::Shard) -> Rc<exchange::Shard> {
    Rc::new(exchange::Shard {
        number: clients.number,
        sweeper: start_sweeper(context.config.timeouts()),
        drain: Drain::new(),
        peers: Rc::clone(&clients.peers),
        passage: Rc::default(),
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
