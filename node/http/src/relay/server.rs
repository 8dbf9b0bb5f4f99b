//! Server for other nodes, which relay the requests and sessions of their clients to this one.

use std::rc::Rc;
use std::sync::Arc;

use filegrid_auth::session_log::SessionLog;
use filegrid_base::metrics::ClientProtocol;
use filegrid_base::uring::Socket;
use filegrid_cluster::relay::{RelayedFtpSession, RelayedSshSession};
use filegrid_net::tls::{NodeTls, Session, is_node};
use filegrid_net::{
    AccountRef, ConnectionLimiter, ConnectionPermit, ConnectionTimer, RelayPayload, Stream, StreamReader,
    accept_tls,
};
use tokio::sync::oneshot;

use super::tokio_bridge::copy_both_ways;
use crate::exchange::{self, Service, next_relay_header, serve_relayed};
use crate::limits::RELAY_PIPE_BYTES;

/// Handlers of relayed sessions.
///
/// `shard.rs` implements them, because `ftp` and `sftp` import this module. Each handler is a single call.
pub trait RelayHandlers {
    /// Serves an FTP session to its end, by [`ftp::serve_relayed`](filegrid_ftp::serve_relayed).
    ///
    /// The client is already admitted and counted.
    fn serve_ftp(
        &self,
        session: RelayedFtpSession,
        connection: (Rc<Stream>, Rc<ConnectionTimer>, StreamReader),
    ) -> impl Future<Output = ()>;

    /// Sends an SFTP or SCP session to [`sftp::ServerParts::arriving`](filegrid_sftp::ServerParts::arriving).
    ///
    /// Returns false if the SFTP server has stopped. That server admits and counts the client.
    fn start_ssh(&self, session: RelayedSshSession) -> bool;
}

/// Relay server of a shard.
pub struct RelayServer<S, H> {
    /// State that all HTTP connections of the shard share.
    pub shard: Rc<exchange::Shard>,
    /// Handler of HTTP requests.
    pub service: Rc<S>,
    /// Handlers of FTP, SFTP and SCP sessions.
    pub handlers: H,
    /// Certificates of the nodes; `None` without TLS, which is allowed on loopback only.
    pub tls: Option<Arc<NodeTls>>,
    /// Limits the connections of clients, regardless of the node to which they are connected.
    pub clients: Arc<ConnectionLimiter>,
}

impl<S: Service, H: RelayHandlers> RelayServer<S, H> {
    /// Serves a connection of another node until it closes.
    pub async fn serve(self: Rc<Self>, socket: Socket, permit: ConnectionPermit) {
        socket.notice_loss();
        let socket = Rc::new(socket);
        let timer = self.shard.sweeper.watch(Rc::clone(&socket));
        let session = match &self.tls {
            None => None,
            Some(tls) => match self.accept_node(tls, &socket, &timer).await {
                Some(session) => Some(session),
                None => return,
            },
        };
        let stream = Stream::new(socket, session);
        let mut reader = StreamReader::new(Rc::clone(&stream), Rc::clone(&timer), Vec::new());
        let Ok(Some(header)) = next_relay_header(&mut reader, &timer).await else {
            return;
        };
        let connection = (stream, timer, reader);
        let log = SessionLog {
            id: header.request_id,
            client: header.peer.ip().to_canonical(),
        };
        match header.what {
            RelayPayload::Http { .. } => {
                let (shard, service) = (Rc::clone(&self.shard), Rc::clone(&self.service));
                let clients = Arc::clone(&self.clients);
                serve_relayed(shard, service, connection, (header, clients), permit).await;
            }
            RelayPayload::Ftp { who, secure } => {
                // A client beyond the limits gets no reply, as on the node to which it is connected.
                if let Some(client) = self.clients.admit(log.client) {
                    let _client = client.counted(if secure {
                        ClientProtocol::Ftps
                    } else {
                        ClientProtocol::Ftp
                    });
                    let session = RelayedFtpSession {
                        account: who,
                        log,
                        is_secure: secure,
                    };
                    self.handlers.serve_ftp(session, connection).await;
                }
            }
            RelayPayload::Sftp(account) => self.serve_ssh(account, None, log, connection).await,
            RelayPayload::Scp(account, scp) => self.serve_ssh(account, Some(scp), log, connection).await,
        }
    }

    /// Passes an SFTP or SCP session to the SFTP server, and copies its bytes until it ends.
    async fn serve_ssh(
        &self,
        account: AccountRef,
        scp: Option<String>,
        log: SessionLog,
        connection: (Rc<Stream>, Rc<ConnectionTimer>, StreamReader),
    ) {
        let (pipe, stream) = tokio::io::duplex(RELAY_PIPE_BYTES);
        let (ended, status) = oneshot::channel();
        let session = RelayedSshSession {
            account,
            log,
            scp,
            stream,
            ended,
        };
        if self.handlers.start_ssh(session) {
            copy_both_ways(connection, pipe, status).await;
        }
    }

    /// Accepts a TLS connection. Returns `None` if that fails or the certificate does not belong to a node.
    async fn accept_node(
        &self,
        tls: &NodeTls,
        socket: &Rc<Socket>,
        timer: &ConnectionTimer,
    ) -> Option<Box<Session>> {
        match accept_tls(&self.shard.handshakes, tls.server(), socket, timer, &[]).await {
            Ok(accepted) if accepted.certificate.as_ref().is_some_and(is_node) => Some(accepted.session),
            Ok(_) => {
                tracing::warn!(
                    peer = %socket.peer(),
                    "relay connection rejected: the certificate does not belong to a node"
                );
                None
            }
            Err(error) => {
                tracing::info!(%error, peer = %socket.peer(), "no TLS with another node");
                None
            }
        }
    }
}
