//! Requests that a node sends to others on behalf of a client, to reply for the whole cluster.

use std::net::Ipv4Addr;
use std::pin::pin;
use std::time::Duration;

use filegrid_base::access_log::RequestId;
use filegrid_base::error::Error;
use filegrid_base::uring;
use filegrid_cluster::relay::{NodeConnection, NodeConnectionPool, Peer};
use filegrid_net::{Phase, RelayHeader, RelayPayload};
use futures::future::{Either, select};

use super::request::{next_head, relay_header};
use crate::exchange::{Body, Exchange, Framing};

/// Maximum time for the response of one node. The client waits for all of them.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Longest response: a page of sessions with the longest paths fits.
const RESPONSE_MAX_BYTES: u64 = 16 << 20;

/// Request for other nodes.
///
/// It has the credentials of the original request, which each node verifies.
pub struct NodeQuery(Vec<u8>);

/// Response of another node.
pub struct NodeResponse {
    /// Status.
    pub status: u16,
    /// Body; empty if there is none.
    pub body: Vec<u8>,
}

impl NodeQuery {
    /// Creates a request on behalf of the client of `exchange`. `target` has a path and perhaps a query.
    #[must_use]
    pub fn new(exchange: &mut Exchange, method: &str, target: &str) -> Self {
        let mut request = relay_header(exchange);
        request.extend_from_slice(format!("{method} {target} HTTP/1.1\r\nHost: relay\r\n").as_bytes());
        for name in ["authorization", "cookie"] {
            if let Some(value) = exchange.head().header(name) {
                for part in [name.as_bytes(), b": ", value, b"\r\n"] {
                    request.extend_from_slice(part);
                }
            }
        }
        request.extend_from_slice(b"\r\n");
        Self(request)
    }

    /// Creates a `POST` of this node itself.
    #[must_use]
    pub fn post(target: &str, body: &[u8]) -> Self {
        let header = RelayHeader {
            peer: (Ipv4Addr::UNSPECIFIED, 0).into(),
            request_id: RequestId::new(),
            what: RelayPayload::Http { secure: true },
        };
        let head = format!(
            "POST {target} HTTP/1.1\r\nHost: relay\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        Self([&header.write().unwrap_or_default(), head.as_bytes(), body].concat())
    }

    /// Adds a header field to a request without a body. `value` must have no line break.
    #[must_use]
    pub fn with_header(mut self, name: &str, value: &str) -> Self {
        self.0.truncate(self.0.len().saturating_sub(2));
        self.0
            .extend_from_slice(format!("{name}: {value}\r\n\r\n").as_bytes());
        self
    }

    /// Adds a JSON body to a request that has none.
    #[must_use]
    pub fn with_json(self, body: &[u8]) -> Self {
        let mut query = self
            .with_header("Content-Type", "application/json")
            .with_header("Content-Length", &body.len().to_string());
        query.0.extend_from_slice(body);
        query
    }

    /// Sends the request to a node, and returns its response; `None` if it does not reply in time.
    pub async fn send(&self, pool: &NodeConnectionPool, node: impl Into<Peer>) -> Option<NodeResponse> {
        let node = node.into();
        let timeout = uring::sleep(TIMEOUT);
        match select(pin!(self.exchange(pool, node)), pin!(timeout)).await {
            Either::Left((response, _)) => response.ok(),
            Either::Right(_) => None,
        }
    }

    async fn exchange(&self, pool: &NodeConnectionPool, node: Peer) -> Result<NodeResponse, Error> {
        let (connection, was_idle) = pool.get(node).await?;
        match self.exchange_on(connection, pool, node).await {
            // The node may have closed the idle connection just then.
            Err(_) if was_idle => self.exchange_on(pool.connect(node).await?, pool, node).await,
            result => result,
        }
    }

    async fn exchange_on(
        &self,
        mut connection: NodeConnection,
        pool: &NodeConnectionPool,
        node: Peer,
    ) -> Result<NodeResponse, Error> {
        connection.outbound.send(&self.0, b"").await?;
        connection.receiving.enter(Phase::Head);
        let head = next_head(&mut connection.inbound, None, false).await?;
        let length = match head.framing() {
            Some(Framing::None) => 0,
            Some(Framing::Length(length)) if length <= RESPONSE_MAX_BYTES => length,
            _ => return Err(Error::Disconnected),
        };
        connection.receiving.enter(Phase::Body);
        let (mut body, mut rest) = (Vec::new(), Body::new(Framing::Length(length)));
        let inbound = &mut connection.inbound;
        while let n @ 1.. = rest.fill(inbound).await? {
            body.extend_from_slice(inbound.bytes().get(..n).unwrap_or_default());
            rest.consume(inbound, n);
        }
        let status = head.status();
        if head.is_keep_alive() && connection.inbound.bytes().is_empty() {
            pool.put(node, connection);
        }
        Ok(NodeResponse { status, body })
    }
}
