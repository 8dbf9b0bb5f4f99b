//! HTTP connection: its requests in a loop, from the first one until it closes.

use std::future::Future;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::access_log::RequestId;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::limits::DRAIN_RETRY_S;
use filegrid_base::metrics::ClientProtocol;
use filegrid_base::uring::Socket;
use filegrid_net::tls::{self, Tls};
use filegrid_net::{
    ConnectionLimiter, ConnectionPermit, ConnectionTimer, Drain, Handoff, HandshakeError, HandshakeLimiter,
    Phase, Proxies, RelayHeader, ShardSenders, Stream, StreamReader, StreamWriter, TimeoutSweeper,
    accept_tls,
};

use super::body::Body;
use super::codec::{self, RequestHead};
use super::forwarded::{client_of, has_https_proxy};
use super::log::RequestLog;
use super::{Exchange, ResponseState};
use crate::limits::{HANDOFF_AFTER_COUNT, LINGER_MAX};
use crate::problem;

/// Response for connections beyond the limits.
pub const TOO_MANY_CONNECTIONS: &[u8] =
    b"HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/problem+json\r\n\
    Content-Length: 112\r\nRetry-After: 1\r\nConnection: close\r\n\r\n\
    {\"type\":\"about:blank\",\"title\":\"Service Unavailable\",\"status\":503,\
    \"detail\":\"too many connections\",\"rslt\":\"ERROR\"}";

/// Handler of requests.
pub trait Service: 'static {
    /// True if each request gets a line in the access log.
    const IS_LOGGED: bool = true;

    /// Handles one request.
    ///
    /// # Errors
    ///
    /// An error closes the connection. If no response has begun, the handler should send the error first.
    fn call(&self, exchange: &mut Exchange) -> impl Future<Output = Result<(), Error>>;

    /// Refuses a request that was not handled.
    ///
    /// # Errors
    ///
    /// As for [`Service::call`].
    fn refuse(&self, exchange: &mut Exchange, error: Error) -> impl Future<Output = Result<(), Error>> {
        problem::send_error(exchange, error)
    }
}

/// State that all connections of a shard share.
pub struct Shard {
    /// Number of the shard, its index in `peers`.
    pub number: usize,
    /// Closes connections that exceed their timeouts.
    pub sweeper: Rc<TimeoutSweeper>,
    /// Reports that the node is stopping.
    pub drain: Rc<Drain>,
    /// Senders that move connections to other shards.
    pub peers: ShardSenders,
    /// Limits concurrent TLS handshakes.
    pub handshakes: Rc<HandshakeLimiter>,
    /// Trusted proxies, which may name the client of a request.
    pub proxies: Arc<Proxies>,
}

/// State of a connection between two requests.
struct Connection {
    stream: Rc<Stream>,
    watch: Rc<ConnectionTimer>,
    inbound: StreamReader,
    outbound: StreamWriter,
    /// Set if another node relays requests over this connection.
    relay: Option<Relay>,
}

/// State of a connection from another node.
struct Relay {
    /// Limits the connections of the clients that the other node relays for.
    clients: Arc<ConnectionLimiter>,
    /// Header of the next request, if it has already been read.
    next: Option<RelayHeader>,
}

/// Client whose request another node relays.
pub(super) struct Origin {
    pub(super) peer: SocketAddr,
    pub(super) via: ClientProtocol,
    request_id: RequestId,
    /// Permit of the client; `None` if there are too many connections.
    permit: Option<ConnectionPermit>,
}

/// Returns the address of the client.
pub(super) fn peer(stream: &Stream, origin: Option<&Origin>) -> SocketAddr {
    origin.map_or_else(|| stream.peer(), |origin| origin.peer)
}

/// Returns the protocol that the client speaks.
pub(super) fn via(stream: &Stream, origin: Option<&Origin>) -> ClientProtocol {
    match origin {
        Some(origin) => origin.via,
        None if stream.is_tls() => ClientProtocol::Https,
        None => ClientProtocol::Http,
    }
}

impl Connection {
    fn new(stream: Rc<Stream>, watch: Rc<ConnectionTimer>, unread: Vec<u8>) -> Self {
        Self {
            inbound: StreamReader::new(Rc::clone(&stream), Rc::clone(&watch), unread),
            outbound: StreamWriter::new(Rc::clone(&stream), Rc::clone(&watch)),
            stream,
            watch,
            relay: None,
        }
    }
}

/// Serves a plain connection until it closes.
pub async fn serve_plain<S: Service>(
    shard: Rc<Shard>,
    service: Rc<S>,
    socket: Socket,
    permit: ConnectionPermit,
) {
    let socket = Rc::new(socket);
    let watch = shard.sweeper.watch(Rc::clone(&socket));
    let connection = Connection::new(Stream::plain(socket), watch, Vec::new());
    serve(shard, service, connection, permit).await;
}

/// Serves a TLS connection from its handshake until it closes.
pub async fn serve_tls<S: Service>(
    shard: Rc<Shard>,
    service: Rc<S>,
    tls: Arc<Tls>,
    socket: Socket,
    permit: ConnectionPermit,
) {
    let socket = Rc::new(socket);
    let watch = shard.sweeper.watch(Rc::clone(&socket));
    serve_handshake(shard, service, &tls, (socket, watch, Vec::new()), permit).await;
}

/// Serves a connection with or without TLS, as its first byte shows, until it closes.
pub async fn serve_plain_or_tls<S: Service>(
    shard: Rc<Shard>,
    service: Rc<S>,
    tls: Option<Arc<Tls>>,
    socket: Socket,
    permit: ConnectionPermit,
) {
    let socket = Rc::new(socket);
    let watch = shard.sweeper.watch(Rc::clone(&socket));
    let mut connection = Connection::new(Stream::plain(Rc::clone(&socket)), Rc::clone(&watch), Vec::new());
    watch.enter(Phase::Idle);
    if !connection.inbound.wait_for_request().await.unwrap_or(false) {
        return close_idle(&connection);
    }
    match tls.filter(|_| connection.inbound.bytes().first() == Some(&tls::FIRST_BYTE)) {
        Some(tls) => {
            let early = connection.inbound.take_unread();
            drop(connection);
            serve_handshake(shard, service, &tls, (socket, watch, early), permit).await;
        }
        None => serve(shard, service, connection, permit).await,
    }
}

/// Serves a TLS connection whose handshake begins with the bytes that were `early` read.
async fn serve_handshake<S: Service>(
    shard: Rc<Shard>,
    service: Rc<S>,
    tls: &Tls,
    (socket, watch, early): (Rc<Socket>, Rc<ConnectionTimer>, Vec<u8>),
    permit: ConnectionPermit,
) {
    match accept_tls(&shard.handshakes, tls.http(), &socket, &watch, &early).await {
        Ok(accepted) => {
            // A connection without a request is idle, and the node closes idle connections when it stops.
            if !shard.drain.is_draining() {
                let stream = Stream::new(socket, Some(accepted.session));
                let connection = Connection::new(stream, watch, Vec::new());
                if accepted.is_acme_challenge {
                    return close_idle(&connection);
                }
                serve(shard, service, connection, permit).await;
            }
        }
        Err(HandshakeError::Plain(unread)) => {
            let error = Error::BadRequest("this port requires TLS; use https://".to_owned());
            let connection = Connection::new(Stream::plain(socket), watch, unread);
            refuse_head::<S>(connection, None, &error).await;
        }
        Err(error) => tracing::debug!(%error, peer = %socket.peer(), "TLS handshake failed"),
    }
}

/// Serves a connection over which another node relays requests, until it closes.
///
/// `first` is the relay header that has already been read from it.
pub async fn serve_relayed<S: Service>(
    shard: Rc<Shard>,
    service: Rc<S>,
    (stream, watch, inbound): (Rc<Stream>, Rc<ConnectionTimer>, StreamReader),
    (first, clients): (RelayHeader, Arc<ConnectionLimiter>),
    permit: ConnectionPermit,
) {
    let connection = Connection {
        outbound: StreamWriter::new(Rc::clone(&stream), Rc::clone(&watch)),
        stream,
        watch,
        inbound,
        relay: Some(Relay {
            clients,
            next: Some(first),
        }),
    };
    serve(shard, service, connection, permit).await;
}

/// Continues a connection from another shard.
pub async fn resume<S: Service>(shard: Rc<Shard>, service: Rc<S>, handoff: Handoff) {
    let Handoff {
        fd,
        peer,
        session,
        unread,
        permit,
        clients,
    } = handoff;
    match Socket::from_fd(fd, peer) {
        Ok(socket) => {
            let socket = Rc::new(socket);
            let watch = shard.sweeper.watch(Rc::clone(&socket));
            let mut connection = Connection::new(Stream::new(socket, session), watch, unread);
            connection.relay = clients.map(|clients| Relay { clients, next: None });
            serve(shard, service, connection, permit).await;
        }
        Err(error) => tracing::debug!(%error, "cannot take over a connection from another shard"),
    }
}

async fn serve<S: Service>(
    shard: Rc<Shard>,
    service: Rc<S>,
    mut connection: Connection,
    permit: ConnectionPermit,
) {
    let mut moves = Moves::default();
    loop {
        let origin = match next_origin(&mut connection).await {
            Ok(Some(origin)) => origin,
            Ok(None) | Err(_) => return close_idle(&connection),
        };
        let head = match next_head(&mut connection).await {
            Ok(Some(head)) => head,
            Ok(None) => return close_idle(&connection),
            Err(error) => return refuse_head::<S>(connection, origin.as_ref(), &error).await,
        };
        let draining = shard.drain.is_draining();
        let crowded = origin.as_ref().is_some_and(|origin| origin.permit.is_none());
        let (mut exchange, relay) = exchange(connection, &shard.proxies, head, origin, !draining);
        let result = if draining {
            Box::pin(service.refuse(&mut exchange, refusal("the node is stopping"))).await
        } else if crowded {
            Box::pin(service.refuse(&mut exchange, refusal("too many connections"))).await
        } else {
            // On the heap, so that a connection that waits for a request takes little memory.
            Box::pin(service.call(&mut exchange)).await
        };
        if let Err(error) = &result {
            exchange.log.fail(error);
        }
        exchange.unlist();
        if S::IS_LOGGED {
            exchange
                .log
                .write(exchange.via(), exchange.client().ip(), exchange.status);
        }
        let done = result.is_ok() && exchange.state == ResponseState::Done;
        // The rest of a refused body is discarded, so it needs no memory.
        exchange.share = None;
        // The request has ended, so it must not keep others of its user waiting.
        exchange.throttle = None;
        let keep = exchange.keep && done && discard_body(&mut exchange).await.is_ok();
        let preferred = exchange.preferred;
        let Exchange {
            stream,
            watch,
            inbound,
            outbound,
            state,
            ..
        } = exchange;
        connection = Connection {
            stream,
            watch,
            inbound,
            outbound,
            relay,
        };
        if !keep || shard.drain.is_draining() {
            if state == ResponseState::Done {
                linger(connection).await;
            }
            return;
        }
        if let Some(target) = moves.count(preferred, shard.number) {
            return hand_over(connection, permit, &shard, target);
        }
    }
}

/// Reads the client of the next request from its relay header.
///
/// Returns `Some(None)` if the connection is not a relay, and `None` if the other node has closed it.
async fn next_origin(connection: &mut Connection) -> Result<Option<Option<Origin>>, Error> {
    let Connection {
        watch,
        inbound,
        relay,
        ..
    } = connection;
    let Some(Relay { clients, next }) = relay else {
        return Ok(Some(None));
    };
    let header = match next.take() {
        Some(first) => first,
        None => match next_relay_header(inbound, watch).await? {
            Some(header) => header,
            None => return Ok(None),
        },
    };
    let via = header.http_via().ok_or(Error::Disconnected)?;
    Ok(Some(Some(Origin {
        peer: header.peer,
        via,
        request_id: header.request_id,
        permit: clients.admit(header.peer.ip()),
    })))
}

/// Reads the next relay header, or returns `None` if the other node has closed the connection.
///
/// # Errors
///
/// Fails if the header is malformed, or if the other node has disconnected or is too slow.
pub async fn next_relay_header(
    inbound: &mut StreamReader,
    watch: &ConnectionTimer,
) -> Result<Option<RelayHeader>, Error> {
    watch.enter(Phase::Idle);
    if !inbound.wait_for_request().await? {
        return Ok(None);
    }
    watch.enter(Phase::Head);
    loop {
        match RelayHeader::read(inbound.bytes()) {
            Ok(Some((header, consumed))) => {
                inbound.consume(consumed);
                return Ok(Some(header));
            }
            Ok(None) if inbound.receive(0).await? > 0 => {}
            Ok(None) => return Err(Error::Disconnected),
            Err(error) => {
                tracing::warn!(%error, "relay connection closed: bad header");
                return Err(Error::Disconnected);
            }
        }
    }
}

/// Counts consecutive requests that another shard would have served with less work.
#[derive(Default)]
struct Moves {
    target: Option<usize>,
    count: u32,
}

impl Moves {
    fn count(&mut self, preferred: Option<usize>, here: usize) -> Option<usize> {
        let preferred = preferred.filter(|&shard| shard != here);
        self.count = if preferred.is_some() && preferred == self.target {
            self.count + 1
        } else {
            1
        };
        self.target = preferred;
        preferred.filter(|_| self.count >= HANDOFF_AFTER_COUNT)
    }
}

async fn next_head(connection: &mut Connection) -> Result<Option<RequestHead>, Error> {
    let Connection {
        stream,
        watch,
        inbound,
        ..
    } = connection;
    watch.enter(Phase::Idle);
    // A connection that breaks between two requests affects neither.
    if !inbound.wait_for_request().await.unwrap_or(false) {
        return Ok(None);
    }
    watch.enter(Phase::Head);
    if !stream.is_tls() && inbound.bytes().first() == Some(&tls::FIRST_BYTE) {
        return Err(Error::BadRequest(
            "this port does not use TLS; use http://".to_owned(),
        ));
    }
    loop {
        // The parser skips empty lines before a head (RFC 9112 §2.2) and includes them in its length.
        if let Some((head, consumed)) = codec::parse(inbound.bytes())? {
            inbound.consume(consumed);
            return Ok(Some(head));
        }
        if inbound.receive(0).await? == 0 {
            let is_blank = inbound.bytes().trim_ascii().is_empty();
            return if is_blank {
                Ok(None)
            } else {
                Err(Error::Disconnected)
            };
        }
    }
}

fn exchange(
    connection: Connection,
    proxies: &Proxies,
    head: RequestHead,
    origin: Option<Origin>,
    keep: bool,
) -> (Exchange, Option<Relay>) {
    let Connection {
        stream,
        watch,
        inbound,
        outbound,
        relay,
    } = connection;
    let (body, keep) = (Body::new(head.framing()), keep && head.keep_alive());
    let (client, is_encrypted) = match &origin {
        Some(origin) => (origin.peer, origin.via == ClientProtocol::Https),
        None => (
            client_of(&head, stream.peer(), proxies),
            stream.is_tls() || has_https_proxy(&head, stream.peer(), proxies),
        ),
    };
    let exchange = Exchange {
        stream,
        watch,
        inbound,
        outbound,
        head,
        parameters: Vec::new(),
        body,
        state: ResponseState::Unstarted,
        keep,
        preferred: None,
        status: None,
        log: RequestLog::new(request_id(origin.as_ref())),
        client,
        is_encrypted,
        protocol: None,
        cookie: None,
        share: None,
        throttle: None,
        origin,
        session: None,
    };
    (exchange, relay)
}

/// Returns the request ID of a relayed request, or a new one.
fn request_id(origin: Option<&Origin>) -> RequestId {
    origin.map_or_else(RequestId::new, |origin| origin.request_id)
}

/// Returns the error for a request that the node does not handle.
///
/// While the node stops it refuses all new requests, so that the running ones can finish by the deadline.
fn refusal(detail: &str) -> Error {
    Error::Unavailable {
        detail: detail.to_owned(),
        retry_after: Duration::from_secs(DRAIN_RETRY_S),
    }
}

/// Reads and discards the rest of a body that is known to be small.
async fn discard_body(exchange: &mut Exchange) -> Result<(), Error> {
    if exchange.body.remaining() == Some(0) {
        return Ok(());
    }
    exchange.watch.enter(Phase::Body);
    loop {
        let n = exchange.body.fill(&mut exchange.inbound).await?;
        if n == 0 {
            return Ok(());
        }
        exchange.body.consume(&mut exchange.inbound, n);
    }
}

/// Replies to a head that is malformed or incomplete, and closes the connection.
async fn refuse_head<S: Service>(connection: Connection, origin: Option<&Origin>, error: &Error) {
    let mut log = RequestLog::new(request_id(origin));
    if S::IS_LOGGED {
        let stream = &connection.stream;
        log.fail(error);
        log.write(
            via(stream, origin),
            peer(stream, origin).ip(),
            problem::status(error),
        );
    }
    let Connection {
        watch,
        mut outbound,
        stream,
        inbound,
        relay,
    } = connection;
    watch.enter(Phase::Reply);
    let Some(reply) = problem::error_response(error, log.request_id) else {
        return;
    };
    let length = Some(reply.body.len() as u64);
    reply
        .head
        .write(outbound.held(), length, false, false, true, log.request_id);
    if outbound.send(&reply.body, b"").await.is_ok() {
        linger(Connection {
            stream,
            watch,
            inbound,
            outbound,
            relay,
        })
        .await;
    }
}

/// Ends a connection between two requests. TLS needs a `close_notify` first.
fn close_idle(connection: &Connection) {
    if connection.stream.is_tls() {
        connection.stream.end();
    }
}

/// Keeps the connection open until the client has read the response.
///
/// If the client is still sending, closing at once would reset the connection and lose the response.
async fn linger(mut connection: Connection) {
    connection.outbound.end().await;
    let started = clock::monotonic();
    while clock::monotonic().duration_since(started) < LINGER_MAX {
        let held = connection.inbound.bytes().len();
        connection.inbound.consume(held);
        connection.watch.enter(Phase::Head);
        if !matches!(connection.inbound.receive(0).await, Ok(1..)) {
            return;
        }
    }
}

fn hand_over(connection: Connection, permit: ConnectionPermit, shard: &Shard, target: usize) {
    let Connection {
        stream,
        watch,
        mut inbound,
        outbound,
        relay,
    } = connection;
    let unread = inbound.take_unread();
    drop((watch, inbound, outbound));
    let Some((socket, session)) = Rc::into_inner(stream).map(Stream::into_parts) else {
        return;
    };
    let address = socket.peer();
    let fd = Rc::into_inner(socket).and_then(|socket| socket.into_fd().ok());
    if let (Some(fd), Some(peer)) = (fd, shard.peers.get(target)) {
        // A send fails only if the shard has stopped; the connection is closed then.
        drop(peer.send(Handoff {
            fd,
            peer: address,
            session,
            unread,
            permit,
            clients: relay.map(|relay| relay.clients),
        }));
    }
}
