//! HTTP connection: its requests in a loop, from the first one until it closes.
//!
//! A request that begins during a shutdown gets `503`, since it could take as long as an upload.

use std::future::Future;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::access_log::RequestId;
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_base::limits::DRAIN_RETRY_S;
use filegrid_base::local_groups::Passage;
use filegrid_base::metrics::ClientProtocol;
use filegrid_base::uring::Socket;
use filegrid_base::{clock, shard_load};
use filegrid_net::tls::{self, Tls};
use filegrid_net::{
    Connection, ConnectionLimiter, ConnectionPermit, ConnectionTimer, Drain, Handoff, HandshakeError,
    HandshakeLimiter, LastReply, Phase, Proxies, RelayHeader, ShardSenders, Stream, TimeoutSweeper,
    accept_tls,
};

use super::body::Body;
use super::codec::{self, RequestHead};
use super::forwarded::{client_of, has_https_proxy};
use super::moves::{Changes, GO_AWAY, pass};
use super::request_log::RequestLog;
use super::{BodyLength, Exchange, ResponseState};
use crate::limits::LINGER_MAX;
use crate::problem;

/// Response for connections beyond the limits.
pub const TOO_MANY_CONNECTIONS: &[u8] =
    b"HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/problem+json\r\n\
    Content-Length: 133\r\nRetry-After: 1\r\nConnection: close\r\n\r\n\
    {\"type\":\"about:blank\",\"title\":\"Service Unavailable\",\"status\":503,\
    \"detail\":\"too many connections\",\"code\":\"unavailable\",\"rslt\":\"ERROR\"}";

/// Detail for a request that had begun when the node stopped.
const CUT_OFF: &str = "the node is stopping, and has executed this request completely or not at all";

/// Handler of requests.
pub trait Service: 'static {
    /// True if each request gets a line in the access log.
    const IS_LOGGED: bool = true;

    /// True if the groups of the process have this service too, so that a connection can move to them.
    const IS_MOVABLE: bool = false;

    /// True for the operator's API, which shares the queues between shards with the clients' one.
    const IS_FOR_OPERATORS: bool = false;

    /// Returns true if a request earns its connection a lasting place on a full listener.
    fn settles(&self, _head: &RequestHead) -> bool {
        true
    }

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
    /// Moves connections between the front and the groups of the process.
    pub passage: Rc<Passage<Handoff>>,
    /// Limits concurrent TLS handshakes.
    pub handshakes: Rc<HandshakeLimiter>,
    /// Trusted proxies, which may name the client of a request.
    pub proxies: Arc<Proxies>,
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

/// Returns the protocol that the client speaks.
pub(super) fn via(stream: &Stream, origin: Option<&Origin>) -> ClientProtocol {
    match origin {
        Some(origin) => origin.via,
        None if stream.is_tls() => ClientProtocol::Https,
        None => ClientProtocol::Http,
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
    let connection = Connection::new(socket, None, watch, Vec::new());
    serve(shard, service, connection, None, (permit, 0)).await;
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
    let mut connection = Connection::new(Rc::clone(&socket), None, Rc::clone(&watch), Vec::new());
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
        None => {
            // A connection can move only if it alone has its socket.
            drop((socket, watch));
            serve(shard, service, connection, None, (permit, 0)).await;
        }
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
            let connection = Connection::new(socket, Some(accepted.session), watch, Vec::new());
            if accepted.is_acme_challenge {
                return close_idle(&connection);
            }
            serve(shard, service, connection, None, (permit, 0)).await;
        }
        Err(HandshakeError::Plain(unread)) => {
            let error = Error::BadRequest("this port requires TLS; use https://".to_owned());
            let connection = Connection::new(socket, None, watch, unread);
            refuse_head::<S>(connection, None, &error).await;
        }
        Err(error) => tracing::debug!(%error, peer = %socket.peer(), "TLS handshake failed"),
    }
}

/// Serves a connection over which another node relays requests, until it closes.
///
/// `first` is the relay header that has already been read from it.
pub(crate) async fn serve_relayed<S: Service>(
    shard: Rc<Shard>,
    service: Rc<S>,
    connection: Connection,
    (first, clients): (RelayHeader, Arc<ConnectionLimiter>),
    permit: ConnectionPermit,
) {
    let relay = Relay {
        clients,
        next: Some(first),
    };
    serve(shard, service, connection, Some(relay), (permit, 0)).await;
}

/// Continues a connection from another shard.
pub async fn resume<S: Service>(shard: Rc<Shard>, service: Rc<S>, mut handoff: Handoff) {
    let relay = handoff
        .clients
        .take()
        .map(|clients| Relay { clients, next: None });
    let passes = handoff.passes;
    if let Some((connection, permit)) = Connection::resume(handoff, &shard.sweeper) {
        if relay.is_some() {
            connection.watch.trust_relay();
        }
        serve(shard, service, connection, relay, (permit, passes)).await;
    }
}

/// Serves requests until the connection closes. `relay` is set if another node relays them.
///
/// `passes` counts how often the first request has moved between the front and the groups.
async fn serve<S: Service>(
    shard: Rc<Shard>,
    service: Rc<S>,
    mut connection: Connection,
    mut relay: Option<Relay>,
    (mut permit, mut passes): (ConnectionPermit, u8),
) {
    let (mut changes, passage) = (Changes::default(), &shard.passage);
    let is_movable = S::IS_MOVABLE && relay.is_none();
    loop {
        if relay.as_ref().is_none_or(|relay| relay.next.is_none()) {
            connection.watch.enter(Phase::Idle);
            // A connection that breaks between two requests affects neither.
            match connection
                .inbound
                .wait_for_request_unless(|| passage.is_held())
                .await
            {
                Ok(Some(true)) => {}
                Ok(Some(false)) | Err(_) => return close_idle(&connection),
                Ok(None) if is_movable => {
                    return pass::<S>(connection, permit, passage.to_front(), &[], passes);
                }
                Ok(None) if connection.inbound.bytes().is_empty() => {
                    let _ = connection.outbound.send(GO_AWAY, b"").await;
                }
                Ok(None) => {}
            }
        }
        let mut origin = None;
        if let Some(relay) = &mut relay {
            origin = next_origin(&mut connection, relay).await;
            if origin.is_none() {
                return close_idle(&connection);
            }
        }
        let head = match next_head(&mut connection).await {
            Ok(Some(head)) => head,
            Ok(None) => return close_idle(&connection),
            Err(error) => return refuse_head::<S>(connection, origin.as_ref(), &error).await,
        };
        if permit.is_newcomer() && service.settles(&head) {
            permit.settle();
        }
        let draining = shard.drain.is_draining();
        let is_last = draining
            || if is_movable {
                passage.is_leaving()
            } else {
                passage.is_held()
            };
        let mut exchange = exchange(connection, &shard.proxies, head, origin, !is_last);
        exchange.passage = is_movable.then(|| (Rc::clone(passage), std::mem::take(&mut passes)));
        let result = answer(&*service, &mut exchange, draining).await;
        if let Some((destination, passes)) = exchange.departure.take() {
            let head = exchange.head.as_received();
            return pass::<S>(exchange.connection, permit, Some(destination), head, passes);
        }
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
        // The rest of a refused body is discarded, which must not keep other requests of its user waiting.
        exchange.leave();
        let keep = exchange.keep && done && discard_body(&mut exchange).await.is_ok();
        connection = exchange.connection;
        // A further request that has been read gets its refusal.
        let ends_here = shard.drain.is_draining() && !(is_movable && passage.is_held());
        if !keep || (ends_here && connection.inbound.bytes().is_empty()) {
            if exchange.state == ResponseState::Done {
                linger(connection).await;
            }
            return;
        }
        if let Some(committer) = changes.count(exchange.committer)
            && let Some(target) = shard_load::better_shard(shard.number, committer, shard.peers.len())
            && let Some(peer) = shard.peers.get(target).filter(|peer| !peer.is_closed())
        {
            let (handoff, clients) = (
                connection.into_handoff(permit, &[], 0),
                relay.map(|relay| relay.clients),
            );
            // A send fails only if the shard has stopped; the connection is closed then.
            if let Some(handoff) = handoff {
                drop(peer.send(Handoff {
                    clients,
                    is_operator: S::IS_FOR_OPERATORS,
                    ..handoff
                }));
            }
            return;
        }
    }
}

/// Handles or refuses a request. It gets `503` if the node stops before the response begins.
async fn answer<S: Service>(service: &S, exchange: &mut Exchange, is_draining: bool) -> Result<(), Error> {
    let encode: fn(RequestId) -> Vec<u8> = if exchange.head.is_head() {
        |request_id| encode_cut_off(request_id, false)
    } else {
        |request_id| encode_cut_off(request_id, true)
    };
    exchange.connection.watch.answer_with(Some(LastReply {
        stream: Rc::downgrade(&exchange.connection.stream),
        request_id: exchange.log.request_id,
        encode,
    }));
    let origin = exchange.origin.as_ref();
    let error = if is_draining {
        refusal("the node is stopping")
    } else if origin.is_some_and(|origin| origin.permit.is_none()) {
        refusal("too many connections")
    } else {
        // On the heap, so that a connection that waits for a request takes little memory.
        let result = Box::pin(service.call(exchange)).await;
        if exchange.connection.watch.has_sent_last_reply() {
            exchange.status = problem::status(&cut_off());
            return result;
        }
        if !matches!(result, Err(Error::Fenced)) || !exchange.withdraw_response() {
            return result;
        }
        exchange.close_after();
        cut_off()
    };
    Box::pin(service.refuse(exchange, error)).await
}

/// Returns the error for a request with an unknown outcome.
///
/// Its code tells it from a refusal, which changes nothing.
fn cut_off() -> Error {
    refusal(CUT_OFF).with(ErrorCode::CutOff)
}

/// Encodes the response to a request that the deadline of a shutdown cuts off.
fn encode_cut_off(request_id: RequestId, has_body: bool) -> Vec<u8> {
    let mut out = Vec::new();
    if let Some(reply) = problem::error_response(&cut_off(), request_id) {
        let length = BodyLength::Exact(reply.body.len() as u64);
        reply.head.write(&mut out, length, false, true, request_id);
        if has_body {
            out.extend_from_slice(&reply.body);
        }
    }
    out
}

/// Reads the client of the next request from its relay header; `None` if the connection has to end.
async fn next_origin(connection: &mut Connection, relay: &mut Relay) -> Option<Origin> {
    let header = match relay.next.take() {
        Some(first) => first,
        None => next_relay_header(connection).await?,
    };
    Some(Origin {
        peer: header.peer,
        via: header.http_via()?,
        request_id: header.request_id,
        permit: relay.clients.admit(header.peer.ip()),
    })
}

/// Reads the next relay header; `None` if it is malformed, or if the other node is gone or too slow.
pub(crate) async fn next_relay_header(connection: &mut Connection) -> Option<RelayHeader> {
    let Connection { watch, inbound, .. } = connection;
    watch.enter(Phase::Idle);
    if !inbound.wait_for_request().await.ok()? {
        return None;
    }
    watch.enter(Phase::Head);
    loop {
        match RelayHeader::read(inbound.bytes()) {
            Ok(Some((header, consumed))) => {
                inbound.consume(consumed);
                return Some(header);
            }
            Ok(None) if inbound.receive(0).await.ok()? > 0 => {}
            Ok(None) => return None,
            Err(error) => {
                tracing::warn!(%error, "relay connection closed: bad header");
                return None;
            }
        }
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
) -> Exchange {
    let stream = &connection.stream;
    let (body, keep) = (Body::new(head.framing()), keep && head.keep_alive());
    let (client, is_encrypted) = match &origin {
        Some(origin) => (origin.peer, origin.via == ClientProtocol::Https),
        None => (
            client_of(&head, stream.peer(), proxies),
            stream.is_tls() || has_https_proxy(&head, stream.peer(), proxies),
        ),
    };
    Exchange {
        connection,
        head,
        parameters: Vec::new(),
        body,
        state: ResponseState::Unstarted,
        keep,
        committer: None,
        status: None,
        log: RequestLog::new(request_id(origin.as_ref())),
        client,
        is_encrypted,
        protocol: None,
        cookies: Vec::new(),
        memory: None,
        files: None,
        origin,
        session: None,
        passage: None,
        departure: None,
    }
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
    exchange.connection.watch.enter(Phase::Body);
    loop {
        let n = exchange.body.fill(&mut exchange.connection.inbound).await?;
        if n == 0 {
            return Ok(());
        }
        exchange.body.consume(&mut exchange.connection.inbound, n);
    }
}

/// Replies to a head that is malformed or incomplete, and closes the connection.
async fn refuse_head<S: Service>(mut connection: Connection, origin: Option<&Origin>, error: &Error) {
    let mut log = RequestLog::new(request_id(origin));
    if S::IS_LOGGED {
        let stream = &connection.stream;
        log.fail(error);
        let peer = origin.map_or_else(|| stream.peer(), |origin| origin.peer);
        log.write(via(stream, origin), peer.ip(), problem::status(error));
    }
    connection.watch.enter(Phase::Reply);
    let Some(reply) = problem::error_response(error, log.request_id) else {
        return;
    };
    let length = BodyLength::Exact(reply.body.len() as u64);
    let out = connection.outbound.held();
    reply.head.write(out, length, false, true, log.request_id);
    if connection.outbound.send(&reply.body, b"").await.is_ok() {
        linger(connection).await;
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
