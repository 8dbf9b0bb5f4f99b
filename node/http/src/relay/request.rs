//! Relays an HTTP request to the home node, and the response back to the client.
//!
//! Bodies are passed on as they arrive, without further buffers, so that a slow receiver slows the sender. The
//! client's connection stays usable for requests of any association.

use std::pin::pin;

use filegrid_auth::RegistryCache;
use filegrid_base::error::Error;
use filegrid_base::{metrics, uring};
use filegrid_cluster::relay::{NodeConnection, NodeConnectionPool};
use filegrid_common::registry::MovePhase;
use filegrid_net::{Phase, RelayHeader, RelayPayload, StreamReader, StreamWriter};
use filegrid_tree::AssociationId;
use futures::future::{Either, select};

use crate::exchange::{Body, BodyLength, Caller, Exchange, Framing, RequestHead, ResponseHead, UpstreamHead};
use crate::problem;

/// Fields that are not passed on.
///
/// They belong to one connection (RFC 9110 §7.6.1), or each node adds its own.
const CONNECTION_FIELDS: [&str; 11] = [
    "connection",
    "content-length",
    "date",
    "keep-alive",
    "proxy-connection",
    "request-id",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "expect",
];

/// Cause why the rest of a request body was not sent.
enum BodyError {
    /// The client's connection has failed, or the body is malformed.
    Client(Error),
    /// The node does not accept more bytes.
    Node,
}

/// Returns the home node of an association, if a request has to be relayed to it. Waits for a move.
///
/// # Errors
///
/// [`Error::Unavailable`] if another node has relayed the request already; [`Error::Conflict`] without a home node.
pub async fn remote_home(
    registry: &RegistryCache,
    exchange: &Exchange,
    association: AssociationId,
) -> Result<Option<u64>, Error> {
    // A relayed request counts as running: the other node has not held it back.
    let phase = if exchange.is_relayed() {
        MovePhase::Frozen
    } else {
        MovePhase::Draining
    };
    let has_waited = registry.wait_for_move(association, phase, uring::sleep).await?;
    let node = registry.remote_home(association)?;
    if node.is_some() && exchange.is_relayed() && !has_waited {
        // One of the two nodes has an old registry. Relaying again could form a loop.
        return Err(Error::moving());
    }
    Ok(node)
}

/// Relays a request to a node, and its response to the client.
///
/// A group of this process gets the connection instead.
///
/// # Errors
///
/// [`Error::Unavailable`] if the node cannot be reached: it has not received the request. [`Error::Gateway`] if it does
/// not respond: the outcome is unknown. Other errors are those of the client's connection.
pub async fn relay_request(
    pool: &NodeConnectionPool,
    node: u64,
    exchange: &mut Exchange,
) -> Result<(), Error> {
    if exchange.pass_to(node).await {
        return Ok(());
    }
    // The other node lists the request for the operator.
    exchange.log().is_relayed = true;
    let relayed = relay(pool, node, exchange).await;
    // The other node logs the requests that it has received, even if the client disconnects meanwhile.
    let is_lost = matches!(relayed, Err(Error::Gateway(_) | Error::Unavailable { .. }));
    exchange.log().is_relayed = !is_lost;
    relayed
}

async fn relay(pool: &NodeConnectionPool, node: u64, exchange: &mut Exchange) -> Result<(), Error> {
    let (mut connection, was_idle) = pool.get(node).await?;
    metrics::mine().via(exchange.via()).relayed.add(1);
    let (header, expects_continue) = (relay_header(exchange), exchange.awaits_continue());
    let out = connection.outbound.held();
    write_head(out, &header, exchange.head(), expects_continue);
    if connection.outbound.send(b"", b"").await.is_err() {
        if !was_idle {
            return Err(no_response(node));
        }
        // The node has closed the idle connection, so it has not read the request.
        connection = pool.connect(node).await?;
        let out = connection.outbound.held();
        write_head(out, &header, exchange.head(), expects_continue);
        let sent = connection.outbound.send(b"", b"").await;
        sent.map_err(|_| no_response(node))?;
    }
    let user = match exchange.caller() {
        Caller::User(user) => Some((user.association, user.account)),
        Caller::Named { association, .. } => association.map(|association| (association, None)),
        Caller::Unknown => None,
    };
    let last_phase = user.map_or(Phase::Head, |(association, account)| {
        pool.phase_after_upload(association, account)
    });
    let (response, is_all_sent) = send_request_body(&mut connection, exchange, expects_continue, last_phase)
        .await?
        .map_err(|_| no_response(node))?;
    let is_reusable = send_response(&mut connection, response, exchange, node).await?;
    if is_reusable && is_all_sent {
        pool.put(node, connection);
    }
    Ok(())
}

fn no_response(node: u64) -> Error {
    Error::Gateway(format!(
        "node {node:016x}, which has the files, did not answer: whether this was done is unknown, look before it is \
         tried again"
    ))
}

/// Returns the encoded relay header for a request on behalf of the client of `exchange`.
pub(super) fn relay_header(exchange: &mut Exchange) -> Vec<u8> {
    let header = RelayHeader {
        peer: exchange.client(),
        request_id: exchange.log().request_id,
        what: RelayPayload::Http {
            secure: exchange.is_encrypted(),
        },
    };
    header.write().unwrap_or_default()
}

/// Writes the relay header and the head of the request.
fn write_head(out: &mut Vec<u8>, header: &[u8], head: &RequestHead, expects_continue: bool) {
    out.extend_from_slice(header);
    for part in [head.received_method(), " ", head.target(), " HTTP/1.1\r\n"] {
        out.extend_from_slice(part.as_bytes());
    }
    let mut has_host = false;
    for (name, value) in head.fields() {
        has_host |= name.eq_ignore_ascii_case(b"host");
        if !is_dropped(name) {
            for part in [name, b": ", value, b"\r\n"] {
                out.extend_from_slice(part);
            }
        }
    }
    // An HTTP/1.0 request may lack this field, but HTTP/1.1 requires it.
    if !has_host {
        out.extend_from_slice(b"Host: relay\r\n");
    }
    match head.framing() {
        Framing::None => {}
        Framing::Length(length) => {
            out.extend_from_slice(format!("Content-Length: {length}\r\n").as_bytes());
        }
        Framing::Chunked => out.extend_from_slice(b"Transfer-Encoding: chunked\r\n"),
    }
    if expects_continue {
        out.extend_from_slice(b"Expect: 100-continue\r\n");
    }
    out.extend_from_slice(b"\r\n");
}

/// Sends the request body, and receives the head of the response.
///
/// Returns true with it if the whole body was sent. The node may respond earlier, and the rest is then not sent.
/// `last_phase` is the phase in which the node reads the last bytes and responds.
///
/// # Errors
///
/// The outer error is that of the client's connection. The inner one means that the node does not respond.
async fn send_request_body(
    connection: &mut NodeConnection,
    exchange: &mut Exchange,
    expects_continue: bool,
    last_phase: Phase,
) -> Result<Result<(UpstreamHead, bool), Error>, Error> {
    let NodeConnection {
        inbound,
        outbound,
        receiving,
        ..
    } = connection;
    let mut interim = exchange.interim_writer();
    receiving.enter(Phase::Head);
    if expects_continue {
        match next_head(inbound, interim.as_mut(), true).await {
            Ok(head) if head.status() == 100 => {}
            other => return Ok(other.map(|head| (head, false))),
        }
    }
    // The node need not respond while the client is still sending.
    receiving.enter(Phase::Busy);
    let is_chunked = exchange.head().framing() == Framing::Chunked;
    let response = pin!(next_head(inbound, interim.as_mut(), false));
    let sent = pin!(copy_request_body(exchange, outbound, is_chunked));
    match select(sent, response).await {
        Either::Left((Err(BodyError::Client(error)), _)) => Err(error),
        // A node that accepts no more bytes may have responded before.
        Either::Left((sent, response)) => {
            receiving.enter(last_phase);
            Ok(response.await.map(|head| (head, sent.is_ok())))
        }
        Either::Right((response, _)) => Ok(response.map(|head| (head, false))),
    }
}

async fn copy_request_body(
    exchange: &mut Exchange,
    outbound: &mut StreamWriter,
    is_chunked: bool,
) -> Result<(), BodyError> {
    loop {
        let bytes = exchange.fill().await.map_err(BodyError::Client)?;
        let n = bytes.len();
        if n == 0 {
            break;
        }
        let end: &[u8] = if is_chunked { b"\r\n" } else { b"" };
        if is_chunked {
            outbound.held().extend_from_slice(format!("{n:x}\r\n").as_bytes());
        }
        outbound.send(bytes, end).await.map_err(|_| BodyError::Node)?;
        exchange.consume(n);
    }
    if is_chunked {
        let sent = outbound.send(b"0\r\n\r\n", b"").await;
        sent.map_err(|_| BodyError::Node)?;
    }
    Ok(())
}

/// Receives the head of the response, or `100 Continue` if `accepts_continue` is true.
///
/// Sends other interim responses (1xx) to the client.
pub(super) async fn next_head(
    inbound: &mut StreamReader,
    mut client: Option<&mut StreamWriter>,
    accepts_continue: bool,
) -> Result<UpstreamHead, Error> {
    loop {
        if let Some((head, consumed)) = UpstreamHead::parse(inbound.bytes())? {
            inbound.consume(consumed);
            match head.status() {
                // This node sends its own when it reads the body.
                100 if !accepts_continue => {}
                101..=199 => {
                    if let Some(client) = &mut client {
                        write_interim(client.held(), &head);
                        // If the connection is lost, the next read or write reports it.
                        let _ = client.send(b"", b"").await;
                    }
                }
                _ => return Ok(head),
            }
        } else if inbound.receive(0).await? == 0 {
            return Err(Error::Disconnected);
        }
    }
}

/// Writes an interim response for the client.
fn write_interim(out: &mut Vec<u8>, head: &UpstreamHead) {
    let status = head.status();
    out.extend_from_slice(format!("HTTP/1.1 {status} {}\r\n", problem::reason(status)).as_bytes());
    for (name, value) in head.fields().filter(|(name, _)| !is_dropped(name.as_bytes())) {
        out.extend_from_slice(format!("{name}: {value}\r\n").as_bytes());
    }
    out.extend_from_slice(b"\r\n");
}

/// Returns true if a field is not passed on.
fn is_dropped(name: &[u8]) -> bool {
    CONNECTION_FIELDS
        .iter()
        .any(|dropped| name.eq_ignore_ascii_case(dropped.as_bytes()))
}

/// Sends the response to the client. Returns true if the node's connection can be used again.
async fn send_response(
    connection: &mut NodeConnection,
    response: UpstreamHead,
    exchange: &mut Exchange,
    node: u64,
) -> Result<bool, Error> {
    let is_head = exchange.head().is_head();
    let framing = response.framing().ok_or_else(|| no_response(node))?;
    let length = match framing {
        Framing::None => BodyLength::Exact(0),
        Framing::Length(length) => BodyLength::Exact(length),
        Framing::Chunked => BodyLength::Chunked,
    };
    let mut head = ResponseHead::new(response.status());
    for (name, value) in response.fields().filter(|(name, _)| !is_dropped(name.as_bytes())) {
        head = head.field(name, value);
    }
    let has_body = !is_head && !matches!(response.status(), 204 | 304);
    exchange.start(head, length).await?;
    connection.receiving.enter(Phase::Body);
    let inbound = &mut connection.inbound;
    let mut body = Body::new(if has_body { framing } else { Framing::None });
    let incomplete = |_| Error::Gateway(format!("node {node:016x} broke off its reply"));
    while let n @ 1.. = body.fill(inbound).await.map_err(incomplete)? {
        exchange
            .write(inbound.bytes().get(..n).unwrap_or_default())
            .await?;
        body.consume(inbound, n);
    }
    exchange.finish().await?;
    Ok(response.is_keep_alive() && connection.inbound.bytes().is_empty())
}
