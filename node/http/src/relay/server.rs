//! Server for other nodes, which relay the requests and sessions of their clients to this one.

use std::rc::Rc;
use std::sync::Arc;

use filegrid_auth::session_log::SessionLog;
use filegrid_base::metrics::ClientProtocol;
use filegrid_base::uring::Socket;
use filegrid_cluster::relay::{RelayedFtpHandler, RelayedFtpSession, RelayedSshSession};
use filegrid_net::tls::{NodeTls, Session, is_node};
use filegrid_net::{
    AccountRef, Connection, ConnectionLimiter, ConnectionPermit, ConnectionTimer, GroupPreface, Handoff,
    RelayPayload, accept_tls,
};
use filegrid_tree::AssociationId;
use futures::future::LocalBoxFuture;
use tokio::sync::{mpsc, oneshot};

use super::tokio_bridge::copy_both_ways;
use crate::exchange::{self, Service, next_relay_header, serve_relayed};
use crate::limits::RELAY_PIPE_BYTES;

/// Passes a connection to the threads that its preface names, or closes it.
///
/// Returns one that the front must serve.
pub type GroupRouter = Arc<dyn Fn(Option<GroupPreface>, Handoff) -> Option<Handoff> + Send + Sync>;

/// Serves the connection of a node that sends an association, for a version of its move.
pub type MoveHandler = Box<dyn Fn(AssociationId, u64, Connection) -> LocalBoxFuture<'static, ()>>;

/// Relay server of a shard.
pub struct RelayServer<S> {
    /// State that all HTTP connections of the shard share.
    pub shard: Rc<exchange::Shard>,
    /// Handler of HTTP requests.
    pub service: Rc<S>,
    /// Handler of FTP sessions.
    pub ftp: RelayedFtpHandler,
    /// Handler of associations that arrive.
    pub moves: MoveHandler,
    /// Sends SFTP and SCP sessions to their server, which admits and counts the clients.
    pub ssh: mpsc::UnboundedSender<RelayedSshSession>,
    /// Certificates of the nodes; `None` without TLS, which is allowed on loopback only.
    pub tls: Option<Arc<NodeTls>>,
    /// Limits the connections of clients, regardless of the node to which they are connected.
    pub clients: Arc<ConnectionLimiter>,
    /// Takes the connections for groups and for replication; `None` except on a front.
    pub router: Option<GroupRouter>,
}

impl<S: Service> RelayServer<S> {
    /// Serves a connection of another node until it closes.
    pub async fn serve(self: Rc<Self>, socket: Socket, permit: ConnectionPermit) {
        socket.notice_loss();
        let socket = Rc::new(socket);
        let timer = self.shard.sweeper.watch(Rc::clone(&socket));
        let preface = GroupPreface::receive(&socket, &timer).await;
        drop(timer);
        let Some(router) = &self.router else {
            return self.serve_clients(socket, permit).await;
        };
        let peer = socket.peer();
        let Some(Ok(fd)) = Rc::into_inner(socket).map(Socket::into_fd) else {
            return;
        };
        let handoff = Handoff {
            fd,
            peer,
            session: None,
            unread: Vec::new(),
            permit,
            clients: None,
            passes: 0,
            is_operator: false,
        };
        if let Some(declined) = router(preface, handoff) {
            self.resume(declined).await;
        }
    }

    /// Serves a connection whose preface the front has read.
    pub async fn resume(self: Rc<Self>, handoff: Handoff) {
        if let Ok(socket) = Socket::from_fd(handoff.fd, handoff.peer) {
            self.serve_clients(Rc::new(socket), handoff.permit).await;
        }
    }

    async fn serve_clients(&self, socket: Rc<Socket>, mut permit: ConnectionPermit) {
        let timer = self.shard.sweeper.watch(Rc::clone(&socket));
        let session = match &self.tls {
            None => None,
            Some(tls) => match self.accept_node(tls, &socket, &timer).await {
                Some(session) => Some(session),
                None => return,
            },
        };
        let mut connection = Connection::new(socket, session, timer, Vec::new());
        let Some(header) = next_relay_header(&mut connection).await else {
            return;
        };
        permit.settle();
        connection.watch.trust_relay();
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
                    (self.ftp)(session, connection).await;
                }
            }
            RelayPayload::Move { association, version } => {
                (self.moves)(association, version, connection).await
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
        connection: Connection,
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
        if self.ssh.send(session).is_ok() {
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
