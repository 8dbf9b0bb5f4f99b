//! Acceptor: takes connections from the listener of a shard and from other shards.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::local_groups::Hold;
use filegrid_base::mailbox::{Mailbox, Sender};
use filegrid_base::uring::{self, Listener, Socket};
use futures::future::{Either, select};

use super::connection_limit::{ConnectionLimiter, ConnectionPermit};
use super::drain::Drain;
use super::trusted_proxies::Proxies;
use crate::limits::ACCEPT_RETRY_MS;
use crate::tls::Session;

/// Maximum number of connections that are accepted before other tasks run.
const ACCEPTED_MAX_COUNT: usize = 32;

/// Connection that moves to another shard, between two requests.
pub struct Handoff {
    /// File descriptor of the socket.
    pub fd: OwnedFd,
    /// Address of the client.
    pub peer: SocketAddr,
    /// TLS session with its keys and buffers, if the connection uses TLS.
    pub session: Option<Box<Session>>,
    /// Received bytes of the next request.
    pub unread: Vec<u8>,
    /// Permit of the connection.
    pub permit: ConnectionPermit,
    /// Limits the clients of relayed requests, if the connection comes from another node.
    pub clients: Option<Arc<ConnectionLimiter>>,
    /// Number of times that the next request has moved between the front and the groups of the process.
    pub passes: u8,
    /// True for a connection to the operator's API.
    pub is_operator: bool,
}

/// Senders to the mailboxes of all shards, by shard number.
pub type ShardSenders = Rc<Vec<Sender<Handoff>>>;

/// Accepts connections for one shard and starts a task for each.
pub struct Acceptor {
    /// Limits the number of connections.
    pub admission: Arc<ConnectionLimiter>,
    /// Reports that the node is stopping.
    pub drain: Rc<Drain>,
    /// Ends the listening before the drain, while open connections are served as usual.
    pub hold: Hold,
    /// Trusted proxies, which may name the client of a connection.
    pub proxies: Arc<Proxies>,
}

impl Acceptor {
    /// Runs [`Acceptor::listen`] in a task of its own, if there is a listening socket.
    ///
    /// # Errors
    ///
    /// A message for the operator if the socket cannot be polled.
    pub fn spawn<F: Future<Output = ()> + 'static>(
        self: &Rc<Self>,
        fd: Option<OwnedFd>,
        too_many: &'static [u8],
        serve: impl Fn(Socket, ConnectionPermit) -> F + 'static,
    ) -> Result<(), String> {
        let Some(fd) = fd else {
            return Ok(());
        };
        let listener =
            Listener::of(fd).map_err(|error| format!("cannot poll a listening socket: {error}"))?;
        let acceptor = Rc::clone(self);
        uring::spawn(async move { acceptor.listen(listener, too_many, serve).await });
        Ok(())
    }

    /// Accepts connections until draining or the hold begins, and then those that are already pending.
    ///
    /// `serve` serves a connection until it closes, and [settles](ConnectionPermit::settle) it. Connections beyond the
    /// limits get the reply `too_many` if the socket accepts it without waiting.
    pub async fn listen<F, S>(&self, listener: Listener, too_many: &'static [u8], serve: S)
    where
        F: Future<Output = ()> + 'static,
        S: Fn(Socket, ConnectionPermit) -> F + 'static,
    {
        let serve = Rc::new(serve);
        loop {
            match self.accept_pending(&listener, too_many, &serve) {
                Ok(false) => {}
                Ok(true) => {
                    // Gives open connections a turn.
                    uring::yield_now().await;
                    continue;
                }
                Err(error) => {
                    // The usual cause is a lack of file descriptors, which connections release when they close.
                    tracing::warn!(%error, "cannot accept connections");
                    uring::sleep(Duration::from_millis(ACCEPT_RETRY_MS)).await;
                }
            }
            if self.drain.is_draining() || self.hold.is_on() {
                return listener.refuse_more();
            }
            let (drain, hold) = (pin!(self.drain.begun()), pin!(self.hold.until(true)));
            select(pin!(listener.readable()), select(drain, hold)).await;
        }
    }

    /// Takes over connections from other shards until draining begins.
    ///
    /// Connections that are queued by then are still taken over.
    pub async fn take_over<T, F>(&self, mut mailbox: Mailbox<T>, serve: impl Fn(T) -> F)
    where
        F: Future<Output = ()> + 'static,
    {
        loop {
            let (next, drain) = (pin!(mailbox.next()), pin!(self.drain.begun()));
            match select(next, drain).await {
                Either::Left((Some(handoff), _)) => self.start(serve(handoff)),
                Either::Left((None, _)) => return,
                Either::Right(_) => break,
            }
        }
        while let Some(handoff) = mailbox.try_next() {
            self.start(serve(handoff));
        }
    }

    /// Accepts pending connections. Returns true if there may be more.
    fn accept_pending<F, S>(
        &self,
        listener: &Listener,
        too_many: &'static [u8],
        serve: &Rc<S>,
    ) -> io::Result<bool>
    where
        F: Future<Output = ()> + 'static,
        S: Fn(Socket, ConnectionPermit) -> F + 'static,
    {
        for _ in 0..ACCEPTED_MAX_COUNT {
            let Some(mut socket) = listener.try_accept()? else {
                return Ok(false);
            };
            let (admission, serve) = (Arc::clone(&self.admission), Rc::clone(serve));
            if !self.proxies.contains(socket.peer().ip()) {
                match admission.admit_newcomer(&socket) {
                    Some(permit) => self.start(serve(socket, permit)),
                    None => drop(socket.try_send(too_many, false)),
                }
                continue;
            }
            let proxies = Arc::clone(&self.proxies);
            self.start(async move {
                if !proxies.read_proxy_header(&mut socket).await {
                    return;
                }
                match admission.admit_newcomer(&socket) {
                    Some(permit) => serve(socket, permit).await,
                    None => drop(socket.try_send(too_many, false)),
                }
            });
        }
        Ok(true)
    }

    fn start(&self, served: impl Future<Output = ()> + 'static) {
        let counted = self.drain.count();
        uring::spawn(async move {
            served.await;
            drop(counted);
        });
    }
}
