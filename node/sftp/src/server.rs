//! Listeners of SSH and `filegrid sftp-stdio`, and the threads of their connections.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::Login;
use filegrid_base::core_sharing;
use filegrid_base::local_groups::LocalGroups;
use filegrid_base::metrics::ClientProtocol;
use filegrid_base::runtime_thread::RuntimeThread;
use filegrid_cluster::relay::{NodeDialer, RelayedSshSession};
use filegrid_common::cluster_version::Level;
use filegrid_common::registry::MovePhase;
use filegrid_common::tasks;
use filegrid_files::SharedGate;
use filegrid_files::limits::LOGIN_FAILURE_DELAY_MS;
use filegrid_net::limits::{ACCEPT_RETRY_MS, PROXY_HEADER_TIMEOUT};
use filegrid_net::{ConnectionLimiter, ConnectionPermit, Parsed, Proxies, parse_proxy_header};
use russh::keys::{Algorithm, EcdsaCurve, HashAlg, PrivateKey};
use russh::server::run_stream;
use russh::{Limits, MethodKind, MethodSet, Preferred, SshId, cipher, compression, kex, mac};
use tokio::io::{AsyncReadExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use super::connection::{Connection, ConnectionError};
use super::flow_control::Flow;
use super::host_keys::HostKeys;
use super::login_turns::{LoginTurn, LoginTurns, neighbourhood};
use super::open_connections::{Connections, OpenConnection};
use super::service::{SessionQueues, SessionStart};
use super::throttled_stream::ThrottledStream;
use super::{relay, unix_socket};
use crate::limits::{
    SFTP_AUTH_TRIES_MAX_COUNT, SFTP_CHANNEL_PACKET_BYTES, SFTP_KEEPALIVES_MAX_COUNT,
    SFTP_PASSWORDS_MAX_COUNT, SFTP_PASSWORDS_PER_ADDRESS_MAX_COUNT, SFTP_STARTS_MAX_COUNT, SFTP_WINDOW_BYTES,
    SSH_IDENTIFICATION_MAX_BYTES, SSH_INPUT_BUFFER_BYTES, SSH_KEY_EXCHANGE_TIMEOUT,
    SSH_OUTPUT_MESSAGES_MAX_COUNT, SSH_REKEY_BYTES, SSH_REKEY_INTERVAL,
};

/// Supported authentication methods.
pub(super) const METHODS: [MethodKind; 3] = [
    MethodKind::PublicKey,
    MethodKind::Password,
    MethodKind::KeyboardInteractive,
];

/// Configuration of SSH connections.
#[derive(Debug, Clone)]
pub struct SftpSettings {
    /// Maximum time between connect and login.
    pub login_timeout: Duration,
    /// Maximum time without a request or reply.
    pub idle_timeout: Duration,
    /// Silence after which the server sends a keep-alive message.
    pub keepalive: Duration,
    /// True if algorithms that only old clients need are enabled.
    pub old_clients: bool,
    /// Timeout for replies of another node in a relayed session.
    pub relay_answer: Duration,
    /// Proxies whose PROXY header is trusted.
    pub proxies: Arc<Proxies>,
}

/// Everything that [`Server::start`] needs.
pub struct ServerParts {
    /// Host keys; `None` without an SSH listener.
    pub host_keys: Option<Arc<HostKeys>>,
    /// Configuration of SSH connections.
    pub settings: SftpSettings,
    /// `DATA`, which holds the socket of `filegrid sftp-stdio`.
    pub data: PathBuf,
    /// Authentication of accounts.
    pub login: Arc<Login>,
    /// Connection limits of the node.
    pub admission: Arc<ConnectionLimiter>,
    /// Buffer memory of the associations, for the requests of relayed sessions.
    pub gate: SharedGate,
    /// Queues to the shards of this node.
    pub shards: Arc<SessionQueues>,
    /// Queues to the shards of the groups behind it.
    pub groups: Arc<LocalGroups<SessionQueues>>,
    /// Connections to other nodes; `None` on a node without a cluster.
    pub peers: Option<Arc<NodeDialer>>,
    /// Sessions relayed by other nodes.
    pub arriving: mpsc::UnboundedReceiver<RelayedSshSession>,
}

/// State that all connections share.
pub(super) struct Shared {
    pub(super) login: Arc<Login>,
    pub(super) admission: Arc<ConnectionLimiter>,
    pub(super) connections: Connections,
    turns: LoginTurns,
    /// Places of the connections that have sent a password, and are not logged in.
    pub(super) password_places: Arc<ConnectionLimiter>,
    config: Arc<russh::server::Config>,
    pub(super) settings: SftpSettings,
    gate: SharedGate,
    shards: Arc<SessionQueues>,
    groups: Arc<LocalGroups<SessionQueues>>,
    peers: Option<Arc<NodeDialer>>,
    /// Runtimes of the threads that serve connections.
    runtimes: Vec<Handle>,
}

impl Shared {
    /// Starts the task of a connection on the thread that has the fewest.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let runtimes = self.runtimes.iter();
        if let Some(runtime) = runtimes.min_by_key(|runtime| runtime.metrics().num_alive_tasks()) {
            runtime.spawn(tasks::boxed(task));
        }
    }

    /// Returns true if every node that a client may reach runs checksum commands.
    ///
    /// rclone remembers that a command works, and would delete each upload that an older node cannot verify.
    pub(super) fn offers_checksums(&self) -> bool {
        self.peers.is_none() || self.login.registry().current().cluster_version() >= Level::V0_4
    }

    /// Sends a session to a shard of this node, or relays it to the home node.
    ///
    /// Returns false if no session can start.
    pub(super) fn start(self: &Arc<Self>, start: SessionStart) -> bool {
        let (association, phase) = (start.client.account.association, MovePhase::Draining);
        let registry = Arc::clone(self.login.registry());
        let home = registry.remote_home(association).ok().flatten();
        let is_held = home
            .and_then(|home| self.groups.get(home))
            .is_some_and(|(hold, _)| hold.is_on());
        // A relayed session counts as running: the other node has not held it back.
        if start.client.is_relayed || !(is_held || registry.has_reached(association, phase)) {
            return self.start_now(start);
        }
        let (shared, busy) = (Arc::clone(self), start.flow.keep_busy());
        tasks::spawn(async move {
            if let Err(error) = registry
                .wait_for_move(association, phase, tokio::time::sleep)
                .await
            {
                return start.outlet.refuse(error.to_string());
            }
            if let Ok(Some(home)) = registry.remote_home(association) {
                shared.groups.wait_for(home).await;
            }
            shared.start_now(start);
            drop(busy);
        });
        true
    }

    fn start_now(&self, start: SessionStart) -> bool {
        let (registry, association) = (self.login.registry(), start.client.account.association);
        let home = registry.remote_home(association);
        if let Some((_, group)) = home.as_ref().ok().and_then(|home| self.groups.get((*home)?)) {
            return group.send(start);
        }
        match (home, &self.peers) {
            (Ok(None), _) | (_, None) => self.shards.send(start),
            // A relayed session must not be relayed again: nodes with different registries would form a loop.
            (Ok(Some(node)), Some(peers)) if !start.client.is_relayed => {
                let mut memory = self.gate.buffer_memory(association);
                start.flow.set_budget(move |bytes| memory.fit(bytes));
                let timeouts = (self.settings.relay_answer, Arc::clone(registry));
                tasks::spawn(relay::relay_session(Arc::clone(peers), node, timeouts, start));
                true
            }
            (Ok(Some(_)) | Err(_), Some(_)) => false,
        }
    }
}

/// The running SSH server. Dropping it closes all connections.
pub struct Server {
    shared: Arc<Shared>,
    /// Dropped to stop accepting connections.
    stop: Option<oneshot::Sender<()>>,
    /// Accepts connections.
    acceptor: RuntimeThread,
    /// Run the connections. A shared runtime would wake a second thread for each request and each reply.
    threads: Vec<RuntimeThread>,
}

impl Server {
    /// Starts the threads. Without `socket`, serves only `filegrid sftp-stdio` and relayed sessions.
    ///
    /// # Errors
    ///
    /// A message for the operator if a listener or a thread cannot start.
    pub fn start(parts: ServerParts, socket: Option<OwnedFd>) -> Result<Self, String> {
        let start = |name: &str| RuntimeThread::start(name, async |mut signal| signal.stopped().await);
        let acceptor = start("ssh")?;
        let threads = (0..parts.shards.shards_count().max(1)).map(|number| start(&format!("ssh-{number}")));
        let threads = threads.collect::<Result<Vec<_>, _>>()?;
        let (listener, local) = {
            let _entered = acceptor.runtime().enter();
            let listener = socket
                .map(|socket| TcpListener::from_std(socket.into()))
                .transpose();
            let listener = listener.map_err(|error| format!("cannot poll the socket of SFTP: {error}"))?;
            let local = unix_socket::listen(&parts.data);
            let local = local
                .map_err(|error| format!("cannot create a socket in {}: {error}", parts.data.display()))?;
            (listener, local)
        };
        let old_clients = parts.settings.old_clients;
        let keys = parts.host_keys.map(|keys| keys.shown(old_clients));
        let has_rsa = |keys: &Vec<PrivateKey>| keys.iter().any(|key| key.algorithm().is_rsa());
        if old_clients && keys.as_ref().is_some_and(|keys| !has_rsa(keys)) {
            tracing::info!(
                "some old SSH clients need an RSA host key; add one to sftp_host_keys on all nodes"
            );
        }
        let shared = Arc::new(Shared {
            config: Arc::new(config(&parts.settings, keys.unwrap_or_default())),
            login: parts.login,
            admission: parts.admission,
            connections: Connections::default(),
            turns: LoginTurns::new(),
            password_places: ConnectionLimiter::new(
                SFTP_PASSWORDS_MAX_COUNT,
                SFTP_PASSWORDS_PER_ADDRESS_MAX_COUNT,
            ),
            settings: parts.settings,
            gate: parts.gate,
            shards: parts.shards,
            groups: parts.groups,
            peers: parts.peers,
            runtimes: threads.iter().map(|thread| thread.runtime().clone()).collect(),
        });
        let (stop, stopped) = oneshot::channel();
        let listeners = (listener, local, parts.arriving);
        acceptor
            .runtime()
            .spawn(tasks::boxed(live(Arc::clone(&shared), listeners, stopped)));
        Ok(Self {
            shared,
            stop: Some(stop),
            acceptor,
            threads,
        })
    }

    /// Stops accepting connections. Existing ones continue, and other nodes can still relay sessions.
    pub fn stop_listening(&mut self) {
        self.stop.take();
    }

    /// Returns true if a client is logging in or working, so that a stop would fail a request.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.shared.connections.has_busy()
    }

    /// Returns true while all threads run.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.acceptor.is_running() && self.threads.iter().all(RuntimeThread::is_running)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // A panic of a thread is already reported.
        let _ = self.acceptor.join();
        self.shared.connections.cut_all();
        for thread in &self.threads {
            let _ = thread.join();
        }
    }
}

async fn live(
    shared: Arc<Shared>,
    (listener, local, arriving): (
        Option<TcpListener>,
        UnixListener,
        mpsc::UnboundedReceiver<RelayedSshSession>,
    ),
    stopped: oneshot::Receiver<()>,
) {
    let accepting = async {
        tokio::select! {
            _ = stopped => {}
            () = accept_ssh(&shared, listener.as_ref()) => {}
            () = unix_socket::accept(Arc::clone(&shared), local) => {}
        }
        // Closing the socket would reset the connections that wait in it.
        if let Some(Ok(listener)) = listener.map(TcpListener::into_std) {
            let pending: Vec<_> = std::iter::from_fn(|| listener.accept().ok())
                .take(SFTP_STARTS_MAX_COUNT)
                .collect();
            drop(listener);
            for (stream, peer) in pending {
                if let Ok(stream) = stream
                    .set_nonblocking(true)
                    .and_then(|()| TcpStream::from_std(stream))
                {
                    receive(&shared, stream, peer);
                }
            }
        }
    };
    let registry = shared.login.registry();
    tokio::join!(
        accepting,
        relay::accept(Arc::clone(&shared), arriving),
        shared.connections.close_changed_accounts(registry)
    );
}

async fn accept_ssh(shared: &Arc<Shared>, listener: Option<&TcpListener>) {
    let Some(listener) = listener else {
        return std::future::pending().await;
    };
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => receive(shared, stream, peer),
            Err(error) => {
                tracing::debug!(%error, "cannot accept an SSH connection");
                tokio::time::sleep(Duration::from_millis(ACCEPT_RETRY_MS)).await;
            }
        }
    }
}

/// Accepts a connection, after the PROXY header if it comes from a trusted proxy.
fn receive(shared: &Arc<Shared>, mut stream: TcpStream, peer: SocketAddr) {
    if !shared.settings.proxies.contains(peer.ip()) {
        return accept(shared, stream, peer);
    }
    let shared = Arc::clone(shared);
    tasks::spawn(async move {
        if let Some(client) = client_of(&mut stream, peer).await {
            accept(&shared, stream, client);
        }
    });
}

/// Reads the PROXY header of a connection from a trusted proxy and returns the client's address.
///
/// Returns the proxy's address without a header, and `None` if the header is malformed.
async fn client_of(stream: &mut TcpStream, proxy: SocketAddr) -> Option<SocketAddr> {
    let deadline = tokio::time::Instant::now() + PROXY_HEADER_TIMEOUT;
    let mut start = [0; 536];
    while tokio::time::Instant::now() < deadline {
        let Ok(received) = tokio::time::timeout_at(deadline, stream.peek(&mut start)).await else {
            break;
        };
        let received = received.ok().filter(|received| *received > 0)?;
        match parse_proxy_header(start.get(..received)?) {
            Parsed::None => break,
            Parsed::Incomplete => tokio::time::sleep(Duration::from_millis(5)).await,
            Parsed::Malformed => return None,
            Parsed::Header { bytes, client } => {
                stream.read_exact(start.get_mut(..bytes)?).await.ok()?;
                return Some(client.unwrap_or(proxy));
            }
        }
    }
    Some(proxy)
}

fn accept(shared: &Arc<Shared>, stream: TcpStream, peer: SocketAddr) {
    let Some(permit) = shared.admission.admit(peer.ip()) else {
        return;
    };
    let shared = Arc::clone(shared);
    tasks::spawn(async move {
        let timeout = shared.settings.login_timeout;
        if let Some(turn) = shared.turns.take(peer.ip(), timeout).await {
            begin(&shared, stream, peer, (permit, turn));
        }
    });
}

/// Hands a connection whose turn has come to an SSH thread.
fn begin(
    shared: &Arc<Shared>,
    stream: TcpStream,
    peer: SocketAddr,
    (permit, turn): (ConnectionPermit, LoginTurn),
) {
    // Silent connections must not keep others from logging in.
    if shared.turns.running() > SFTP_STARTS_MAX_COUNT && !shared.connections.cut_start() {
        return;
    }
    let permit = permit.counted(ClientProtocol::Sftp);
    // Replies are written as a whole, so Nagle's algorithm would only delay them.
    let _ = stream.set_nodelay(true);
    // The thread that serves the socket must also be the one that polls it.
    let Ok(stream) = stream.into_std() else { return };
    let flow = Arc::new(Flow::of_ssh());
    let live = OpenConnection::new(Arc::clone(&flow), neighbourhood(peer.ip()), turn);
    shared.connections.add(&live);
    shared.spawn(serve(Arc::clone(shared), stream, peer, permit, (flow, live)));
}

async fn serve(
    shared: Arc<Shared>,
    stream: std::net::TcpStream,
    peer: SocketAddr,
    _permit: ConnectionPermit,
    (flow, live): (Arc<Flow>, Arc<OpenConnection>),
) {
    let watched = stream.try_clone().and_then(TcpStream::from_std).ok();
    let Ok(stream) = TcpStream::from_std(stream) else {
        return;
    };
    // An idle session may have left this thread on the core of a shard.
    core_sharing::leave();
    let ip = peer.ip().to_canonical();
    let handler = Connection::new(
        Arc::clone(&shared),
        ip,
        Arc::clone(&flow),
        Arc::clone(&live),
        watched,
    );
    let started = tokio::time::Instant::now();
    let deadline = started + shared.settings.login_timeout;
    let greeted = deadline.min(started + SSH_KEY_EXCHANGE_TIMEOUT);
    // russh reads the length of a message, then the rest, and then finds the socket empty: three system calls.
    let stream = BufReader::with_capacity(SSH_INPUT_BUFFER_BYTES, stream);
    let wire = ThrottledStream::new(stream, Arc::clone(&flow));
    let running = run_stream(Arc::clone(&shared.config), wire, handler);
    let running = match tokio::time::timeout_at(greeted, running).await {
        Ok(Ok(running)) => running,
        Ok(Err(error)) => return tracing::debug!(%error, %peer, "SSH handshake failed"),
        Err(_) => return,
    };
    let expired = async {
        tokio::time::sleep_until(greeted).await;
        // After the key exchange a client may ask its user to confirm the host key.
        if live.is_logging_in() || flow.heard() > SSH_IDENTIFICATION_MAX_BYTES {
            tokio::time::sleep_until(deadline).await;
            if live.account().is_some() {
                flow.idle(shared.settings.idle_timeout).await;
            }
        }
    };
    match flow.cut_when(expired, running).await {
        Err(ConnectionError::Ssh(russh::Error::NoCommonAlgo { kind, theirs, .. })) => {
            // The client reports only that the connection failed.
            tracing::info!(%peer, ?kind, offered = theirs.join(","), "refused an SSH client: no common algorithm");
        }
        Err(error) => tracing::debug!(%error, %peer, "SSH connection ended"),
        Ok(()) => {}
    }
}

fn config(settings: &SftpSettings, keys: Vec<PrivateKey>) -> russh::server::Config {
    let mut config = russh::server::Config::default();
    config.server_id = SshId::Standard(Cow::Borrowed("SSH-2.0-filegrid"));
    config.methods = MethodSet::from(METHODS.as_slice());
    config.auth_rejection_time = Duration::from_millis(LOGIN_FAILURE_DELAY_MS);
    // Clients request the list of authentication methods with `none` first.
    config.auth_rejection_time_initial = Some(Duration::ZERO);
    config.keys = keys;
    config.limits = rekey_limits();
    config.window_size = SFTP_WINDOW_BYTES;
    config.maximum_packet_size = SFTP_CHANNEL_PACKET_BYTES;
    config.channel_buffer_size = 1;
    config.event_buffer_size = SSH_OUTPUT_MESSAGES_MAX_COUNT;
    config.preferred = preferred(settings.old_clients);
    config.max_auth_attempts = SFTP_AUTH_TRIES_MAX_COUNT;
    // `Flow::idle` ends silent connections. A client with an open file must be asked within each of its periods.
    config.inactivity_timeout = None;
    config.keepalive_interval = Some(settings.keepalive.min(settings.idle_timeout / 2));
    config.keepalive_max = SFTP_KEEPALIVES_MAX_COUNT;
    config.nodelay = true;
    config
}

/// Returns the thresholds for renewing the keys.
///
/// Tests lower them by two variables, which are no settings.
fn rekey_limits() -> Limits {
    let lowered = |name: &str| std::env::var(name).ok()?.parse::<u32>().ok();
    let bytes = lowered("FILEGRID_TEST_SSH_REKEY_BYTES").map_or(usize::MAX, |bytes| bytes as usize);
    let time =
        lowered("FILEGRID_TEST_SSH_REKEY_MS").map_or(Duration::MAX, |ms| Duration::from_millis(ms.into()));
    let bytes = bytes.min(SSH_REKEY_BYTES);
    Limits::new(bytes, bytes, time.min(SSH_REKEY_INTERVAL))
}

const KEX: [kex::Name; 7] = [
    kex::MLKEM768X25519_SHA256,
    kex::CURVE25519,
    kex::CURVE25519_PRE_RFC_8731,
    kex::ECDH_SHA2_NISTP256,
    kex::EXTENSION_SUPPORT_AS_SERVER,
    kex::EXTENSION_OPENSSH_STRICT_KEX_AS_SERVER,
    kex::EXTENSION_OPENSSH_STRICT_KEX_AS_CLIENT,
];
const KEX_OF_OLD_CLIENTS: [kex::Name; 2] = [kex::DH_G16_SHA512, kex::DH_G14_SHA256];
/// AES-CTR serves clients of 2023, among them Paramiko and libssh: they have none of the first three.
const CIPHERS: [cipher::Name; 5] = [
    cipher::AES_128_GCM,
    cipher::AES_256_GCM,
    cipher::CHACHA20_POLY1305,
    cipher::AES_256_CTR,
    cipher::AES_128_CTR,
];
const MACS: [mac::Name; 4] = [
    mac::HMAC_SHA256_ETM,
    mac::HMAC_SHA512_ETM,
    mac::HMAC_SHA256,
    mac::HMAC_SHA512,
];
/// Algorithms of host keys, and those that the server announces for client keys.
///
/// `ssh-rsa` must stay out even for old clients: JSch prefers it, and would see another host key than it knows.
const KEYS: [Algorithm; 6] = [
    Algorithm::Ed25519,
    Algorithm::Ecdsa {
        curve: EcdsaCurve::NistP256,
    },
    Algorithm::Ecdsa {
        curve: EcdsaCurve::NistP384,
    },
    Algorithm::Ecdsa {
        curve: EcdsaCurve::NistP521,
    },
    Algorithm::Rsa {
        hash: Some(HashAlg::Sha512),
    },
    Algorithm::Rsa {
        hash: Some(HashAlg::Sha256),
    },
];

fn preferred(old_clients: bool) -> Preferred {
    let more = if old_clients { &KEX_OF_OLD_CLIENTS[..] } else { &[] };
    Preferred {
        kex: Cow::Owned([&KEX, more].concat()),
        key: Cow::Owned(KEYS.to_vec()),
        cipher: Cow::Borrowed(&CIPHERS),
        mac: Cow::Borrowed(&MACS),
        compression: Cow::Owned(vec![compression::NONE]),
        ..Preferred::DEFAULT
    }
}
