//! Pool of connections to other nodes, one for each shard.

use std::cell::RefCell;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr};
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, Instant};

use filegrid_auth::RegistryCache;
use filegrid_auth::client_limits::has_rate;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::uring::{self, Socket};
use filegrid_net::tls::NodeTls;
use filegrid_net::{
    ConnectionTimer, Phase, Stream, StreamReader, StreamWriter, TimeoutSweeper, Timeouts, run_handshake,
};
use filegrid_tree::AssociationId;
use futures::future::{Either, select};

use super::{Peer, Route, dial_primary, may_fail_over};
use crate::limits::{
    FAILOVER_POLL, RELAY_CONNECT_MS, RELAY_IDLE_MAX_COUNT, RELAY_IDLE_S, RELAY_RETRY_S,
    RELAY_UNREACHABLE_PAUSE_MS,
};
use crate::metadata::MetadataClient;

/// Connection to another node.
///
/// Each direction has its own timeouts, since one may wait for the client while the other does not.
pub struct NodeConnection {
    stream: Rc<Stream>,
    /// Enforces the timeouts for received data.
    pub receiving: Rc<ConnectionTimer>,
    /// Enforces the timeouts for sent data.
    pub sending: Rc<ConnectionTimer>,
    /// Receiving direction.
    pub inbound: StreamReader,
    /// Sending direction.
    pub outbound: StreamWriter,
    idle_since: Instant,
    /// Node at its other end.
    node: u64,
    /// True if a failover closes it. That needs replication, which may begin later.
    is_watched: bool,
}

/// Connections of a shard to other nodes.
pub struct NodeConnectionPool {
    registry: Arc<RegistryCache>,
    cluster: Arc<MetadataClient>,
    tls: Option<Arc<NodeTls>>,
    sweeper: Rc<TimeoutSweeper>,
    idle: RefCell<HashMap<Peer, Vec<NodeConnection>>>,
}

impl NodeConnectionPool {
    /// Creates an empty pool. Without `tls`, only nodes on loopback can be reached.
    ///
    /// `timeout` is the maximum time without progress, such as a response or more bytes.
    #[must_use]
    pub fn new(
        registry: Arc<RegistryCache>,
        cluster: Arc<MetadataClient>,
        tls: Option<Arc<NodeTls>>,
        timeout: Duration,
    ) -> Rc<Self> {
        let sweeper = TimeoutSweeper::new(Timeouts {
            idle: timeout,
            handshake: Duration::from_millis(RELAY_CONNECT_MS),
            head: timeout,
            stall: timeout,
            stall_min_bytes: 1,
        });
        uring::spawn(TimeoutSweeper::run(Rc::downgrade(&sweeper)));
        let pool = Rc::new(Self {
            registry,
            cluster,
            tls,
            sweeper,
            idle: RefCell::default(),
        });
        uring::spawn(Self::close_idle(Rc::downgrade(&pool)));
        pool
    }

    /// Closes connections that were idle for too long, until the pool is dropped.
    async fn close_idle(pool: Weak<Self>) {
        loop {
            uring::sleep(Duration::from_secs(RELAY_IDLE_S)).await;
            let Some(pool) = pool.upgrade() else { return };
            pool.idle.borrow_mut().retain(|_, connections| {
                connections.retain(NodeConnection::is_reusable);
                !connections.is_empty()
            });
        }
    }

    /// Returns an idle connection to a node and true, or a new one and false.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if the node cannot be reached.
    pub async fn get(&self, node: impl Into<Peer>) -> Result<(NodeConnection, bool), Error> {
        let node = node.into();
        while let Some(connection) = self.take_idle(node) {
            let registry = self.registry.current();
            let is_current = match node {
                Peer::Home(home) if connection.is_watched => registry.serving_node(home) == connection.node,
                Peer::Home(_) => registry.replication().is_none(),
                Peer::Process(_) => true,
            };
            if is_current && connection.is_reusable() {
                return Ok((connection, true));
            }
        }
        self.connect(node).await.map(|connection| (connection, false))
    }

    /// Opens a connection to a node.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if the node cannot be reached.
    pub async fn connect(&self, node: impl Into<Peer>) -> Result<NodeConnection, Error> {
        let node = match node.into() {
            Peer::Home(home) => home,
            process @ Peer::Process(id) => {
                return self.dial(process).await.map_err(|why| unavailable(id, &why));
            }
        };
        if self.cluster.is_unreachable(node) && !may_fail_over(&self.registry, node) {
            return Err(unavailable(node, "it could not be reached a moment ago"));
        }
        let is_held = |address| self.cluster.is_held(address, node);
        match dial_primary(&self.registry, node, uring::sleep, is_held, || {
            self.dial(node.into())
        })
        .await
        {
            Ok(connection) => {
                self.cluster.set_unreachable_until(node, None);
                Ok(connection)
            }
            Err(why) => {
                tracing::info!(node = format!("{node:016x}"), why, "a node cannot be reached");
                let until = clock::monotonic() + Duration::from_millis(RELAY_UNREACHABLE_PAUSE_MS);
                self.cluster.set_unreachable_until(node, Some(until));
                Err(unavailable(node, "it cannot be reached"))
            }
        }
    }

    /// Returns the phase in which a node reads the last bytes of an upload and responds.
    ///
    /// It has no timeout if the bandwidth of the user is limited: the node then reads them slowly.
    #[must_use]
    pub fn phase_after_upload(&self, association: AssociationId, account: Option<u64>) -> Phase {
        if has_rate(&self.registry.user_limits(association, account)) {
            Phase::Busy
        } else {
            Phase::Head
        }
    }

    /// Returns a connection to the pool. No request may be running on it.
    pub fn put(&self, node: impl Into<Peer>, mut connection: NodeConnection) {
        connection.idle_since = clock::monotonic();
        connection.receiving.enter(Phase::Idle);
        connection.inbound.rest();
        let mut idle = self.idle.borrow_mut();
        let connections = idle.entry(node.into()).or_default();
        if connections.len() < RELAY_IDLE_MAX_COUNT {
            connections.push(connection);
        }
    }

    fn take_idle(&self, node: Peer) -> Option<NodeConnection> {
        self.idle.borrow_mut().get_mut(&node)?.pop()
    }

    async fn dial(&self, peer: Peer) -> Result<NodeConnection, String> {
        let route = Route::to(&self.registry, peer)?;
        let name = &route.address;
        let opened = async {
            let address = match name.parse() {
                Ok(address) => address,
                Err(_) => self.cluster.resolve(name.clone()).await?,
            };
            self.open(peer, &route, address).await
        };
        let timeout = uring::sleep(Duration::from_millis(RELAY_CONNECT_MS));
        match select(pin!(opened), pin!(timeout)).await {
            Either::Left((opened, _)) => opened.map_err(|why| format!("{name}: {why}")),
            Either::Right(_) => Err(format!("{name}: no answer")),
        }
    }

    async fn open(&self, peer: Peer, route: &Route, address: SocketAddr) -> Result<NodeConnection, String> {
        if self.tls.is_none() && !address.ip().to_canonical().is_loopback() {
            return Err("plain text is for loopback only, set certificates".to_owned());
        }
        let local: IpAddr = if address.is_ipv4() {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        };
        let socket = Socket::connect(local, address).await;
        let socket = Rc::new(socket.map_err(|error| error.to_string())?);
        socket.notice_loss();
        socket
            .send_all(&route.preface)
            .await
            .map_err(|error| error.to_string())?;
        let (receiving, sending) = (
            self.sweeper.watch(Rc::clone(&socket)),
            self.sweeper.watch(Rc::clone(&socket)),
        );
        let is_watched = matches!(peer, Peer::Home(_)) && self.registry.current().replication().is_some();
        if is_watched {
            uring::spawn(close_after_failover(
                Arc::clone(&self.registry),
                (peer.id(), route.node),
                Rc::downgrade(&socket),
                [&receiving, &sending].map(Rc::downgrade),
            ));
        }
        let session = match &self.tls {
            None => None,
            Some(tls) => {
                let handshake = tls
                    .begin_handshake(route.node)
                    .map_err(|error| error.to_string())?;
                let connected = run_handshake(handshake, &socket, &receiving).await;
                Some(connected.map_err(|error| error.to_string())?.session)
            }
        };
        let stream = Stream::new(socket, session);
        receiving.trust_relay();
        sending.enter(Phase::Reply);
        Ok(NodeConnection {
            inbound: StreamReader::new(Rc::clone(&stream), Rc::clone(&receiving), Vec::new()),
            outbound: StreamWriter::new(Rc::clone(&stream), Rc::clone(&sending)),
            stream,
            receiving,
            sending,
            idle_since: clock::monotonic(),
            node: route.node,
            is_watched,
        })
    }
}

impl NodeConnection {
    /// Returns true if the connection is open and not too old, and the node has sent nothing unexpected.
    fn is_reusable(&self) -> bool {
        let age = clock::monotonic().duration_since(self.idle_since);
        let is_quiet = matches!(self.stream.try_recv(&mut [0]), Ok(None));
        is_quiet && self.receiving.expired().is_none() && age < Duration::from_secs(RELAY_IDLE_S)
    }
}

/// Closes a connection that waits in vain for a node which no longer serves the files of a home node.
///
/// After a planned change the end of a download may still be on its way, so bytes that flow keep it open.
async fn close_after_failover(
    registry: Arc<RegistryCache>,
    (home, node): (u64, u64),
    socket: Weak<Socket>,
    timers: [Weak<ConnectionTimer>; 2],
) {
    let mut last = None;
    while socket.strong_count() > 0 {
        uring::sleep(FAILOVER_POLL).await;
        let has_moved = registry.current().serving_node(home) != node;
        let progress = timers
            .each_ref()
            .map(|timer| timer.upgrade().map(|timer| timer.progress()));
        let is_waiting = progress.iter().flatten().any(|(is_waiting, _)| *is_waiting);
        let is_stalled = last.replace(progress) == Some(progress) && is_waiting;
        if let Some(socket) = socket.upgrade().filter(|_| has_moved && is_stalled) {
            return socket.shutdown(Shutdown::Both);
        }
    }
}

/// Returns the error for requests to a node that cannot be reached.
fn unavailable(node: u64, why: &str) -> Error {
    Error::Unavailable {
        detail: format!("the files of this association are on node {node:016x}, and {why}: try again"),
        retry_after: Duration::from_secs(RELAY_RETRY_S),
    }
}
