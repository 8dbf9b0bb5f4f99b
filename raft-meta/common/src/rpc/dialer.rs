//! Keeps a connection to each member.
//!
//! A separate task opens each connection, because the timeout of a Raft heartbeat or vote request can be shorter than a
//! TLS handshake.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::connection::Connection;
use super::{CallError, Destination, Identity, ItemStream, Method, Security, Transport};
use crate::limits::{CONNECT_TIMEOUT_S, RECONNECT_PAUSE_MS};
use crate::tasks;

/// Opens connections on demand and reuses them.
#[derive(Clone)]
pub struct Dialer {
    inner: Arc<Inner>,
}

struct Inner {
    cluster: String,
    us: Identity,
    security: Security,
    ways: Mutex<HashMap<Destination, Arc<tokio::sync::Mutex<ConnectionSlot>>>>,
}

/// Connection state of one member.
#[derive(Default)]
struct ConnectionSlot {
    connection: Option<Connection>,
    /// Error of the last attempt, and the earliest time of the next one.
    failed: Option<(String, Instant)>,
}

impl Dialer {
    /// Creates a dialer for a process with the identity `us`.
    #[must_use]
    pub fn new(cluster: &str, us: Identity, security: Security) -> Self {
        Self {
            inner: Arc::new(Inner {
                cluster: cluster.to_owned(),
                us,
                security,
                ways: Mutex::default(),
            }),
        }
    }

    /// Returns the open connection to a member, or opens one.
    ///
    /// # Errors
    ///
    /// [`CallError::Unreachable`], also for a short time after a failed attempt; [`CallError::Refused`].
    pub async fn connection(&self, to: &Destination) -> Result<Connection, CallError> {
        let way = {
            let mut ways = self.inner.ways.lock();
            Arc::clone(ways.entry(to.clone()).or_default())
        };
        if let Ok(way) = way.try_lock()
            && let Some(connection) = way.usable()
        {
            return Ok(connection);
        }
        // A separate task, because the caller may give up earlier than the attempt. The next caller then finds
        // the connection.
        let (inner, to) = (Arc::clone(&self.inner), to.clone());
        let dialing = tasks::spawn(async move { inner.connect(&mut *way.lock().await, &to).await });
        let ended = |error: tokio::task::JoinError| CallError::Unreachable(error.to_string());
        dialing.await.map_err(ended)?
    }

    /// Requests a stream from a member.
    ///
    /// # Errors
    ///
    /// As for [`Self::connection`].
    pub async fn watch(
        &self,
        to: &Destination,
        method: Method,
        body: Bytes,
    ) -> Result<ItemStream, CallError> {
        self.connection(to).await?.watch(method, body).await
    }
}

impl ConnectionSlot {
    fn usable(&self) -> Option<Connection> {
        self.connection
            .as_ref()
            .filter(|connection| !connection.is_closed())
            .cloned()
    }
}

impl Inner {
    /// Returns the connection if another caller has opened it meanwhile, or opens one.
    ///
    /// Fails at once if the last attempt was a moment ago.
    async fn connect(&self, way: &mut ConnectionSlot, to: &Destination) -> Result<Connection, CallError> {
        if let Some(connection) = way.usable() {
            return Ok(connection);
        }
        way.connection = None;
        if let Some((why, _)) = way.failed.as_ref().filter(|(_, until)| Instant::now() < *until) {
            return Err(CallError::Unreachable(why.clone()));
        }
        let dialed = self.dial(to).await;
        match &dialed {
            Ok(connection) => {
                way.failed = None;
                way.connection = Some(connection.clone());
            }
            Err(error) => {
                let until = Instant::now() + Duration::from_millis(RECONNECT_PAUSE_MS);
                way.failed = Some((error.to_string(), until));
            }
        }
        dialed
    }

    async fn dial(&self, to: &Destination) -> Result<Connection, CallError> {
        let unreachable = |error: std::io::Error| CallError::Unreachable(format!("{}: {error}", to.address));
        let attempt = async {
            let addresses: Vec<SocketAddr> = tokio::net::lookup_host(&to.address)
                .await
                .map_err(unreachable)?
                .collect();
            for address in &addresses {
                self.security.allows(address).map_err(CallError::Unreachable)?;
            }
            let stream = TcpStream::connect(&*addresses).await.map_err(unreachable)?;
            super::server::tune(&stream);
            let stream = self.security.connect(stream).await.map_err(unreachable)?;
            Connection::open(stream, &self.cluster, &self.us, to).await
        };
        match tokio::time::timeout(Duration::from_secs(CONNECT_TIMEOUT_S), attempt).await {
            Ok(result) => result,
            Err(_) => Err(CallError::Unreachable(format!("{}: no reply", to.address))),
        }
    }
}

impl Transport for Dialer {
    fn call(
        &self,
        to: &Destination,
        method: Method,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, CallError>> {
        let (dialer, to) = (self.clone(), to.clone());
        Box::pin(async move { dialer.connection(&to).await?.call(method, body).await })
    }
}
