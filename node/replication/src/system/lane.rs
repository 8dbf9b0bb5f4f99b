//! Sockets of lanes. The thread of replication connects them, and then passes them to a ring.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::rc::Rc;

use filegrid_base::uring::{self, Socket};
use filegrid_common::rpc::Identity;
use filegrid_common::threads;
use filegrid_net::Stream;
use filegrid_net::limits::RUN_MAX_BYTES;
use filegrid_net::tls::{Handshake, Session, TlsRole};
use filegrid_store::disk::{Disk, RealDisk};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Connected socket, after its handshake, that no ring has yet.
pub(crate) struct LaneEnd {
    fd: OwnedFd,
    peer: SocketAddr,
    session: Option<Box<Session>>,
}

impl LaneEnd {
    /// Does a handshake, if the cluster has TLS.
    ///
    /// Also returns the node in the certificate of the other side.
    pub(super) async fn new<R: TlsRole>(
        mut stream: TcpStream,
        handshake: Option<Handshake<R>>,
    ) -> io::Result<(Option<u64>, Self)> {
        let (mut node, mut session) = (None, None);
        if let Some(mut handshake) = handshake {
            loop {
                let advanced = handshake.advance();
                stream.write_all(&handshake.take_outgoing()).await?;
                if advanced? {
                    break;
                }
                match stream.read(handshake.room()).await? {
                    0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                    length => handshake.received(length),
                }
            }
            let identities = handshake
                .certificate()
                .map(|certificate| Identity::of_certificate(&certificate));
            node = identities.iter().flatten().find_map(Identity::node_id);
            session = Some(Box::new(handshake.finish()?));
        }
        let (peer, fd) = (stream.peer_addr()?, stream.into_std()?.into());
        Ok((node, Self { fd, peer, session }))
    }
}

/// Socket of a lane on the ring of this thread.
pub(crate) struct LaneSocket(Rc<Stream>);

impl LaneSocket {
    pub(crate) fn new(end: LaneEnd) -> io::Result<Self> {
        let socket = Socket::from_fd(end.fd, end.peer)?;
        Ok(Self(Stream::new(Rc::new(socket), end.session)))
    }

    /// Sends what fits now, and removes it from the parts.
    ///
    /// Returns true if nothing is left for [`Self::send_all`].
    pub(crate) fn try_send(&self, parts: &mut [&[u8]; 2]) -> io::Result<bool> {
        while parts.iter().any(|part| !part.is_empty()) {
            let Some(mut length) = self.0.try_send(&parts.map(IoSlice::new), false)? else {
                return Ok(false);
            };
            for part in parts.iter_mut() {
                let taken = length.min(part.len());
                (*part, length) = (part.split_at(taken).1, length - taken);
            }
        }
        self.0.try_flush()
    }

    pub(crate) async fn send_all(&self, bytes: &[u8]) -> io::Result<()> {
        let mut parts = [bytes, &[]];
        while !self.try_send(&mut parts)? {
            self.0.socket().writable().await?;
        }
        Ok(())
    }

    pub(crate) async fn read_exact(&self, buffer: &mut [u8]) -> io::Result<()> {
        let mut done = 0;
        while let Some(rest) = buffer.get_mut(done..).filter(|rest| !rest.is_empty()) {
            match self.0.try_recv(rest)? {
                Some(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Some(length) => done += length,
                None => self.0.socket().readable().await?,
            }
        }
        // The ring submits the writes so far only when the thread yields.
        if done as u64 >= RUN_MAX_BYTES / 4 {
            uring::yield_now().await;
        }
        Ok(())
    }
}

/// Serves a lane on a thread with a ring of its own, so that a disk that hangs stops no other group.
pub(crate) fn spawn_lane<F: Future<Output = ()>>(
    end: LaneEnd,
    serve: impl FnOnce(LaneSocket, Rc<dyn Disk>) -> F + Send + 'static,
) -> io::Result<()> {
    let replication = tokio::runtime::Handle::current();
    let run = move || {
        // The lane shares the threads for work that blocks.
        let _replication = replication.enter();
        let served = uring::run(None, async || {
            serve(LaneSocket::new(end)?, Rc::new(RealDisk::default())).await;
            Ok::<_, io::Error>(())
        });
        if let Err(error) = served.flatten() {
            tracing::info!(%error, "cannot serve the connection of a shard; it uses the shared connection");
        }
    };
    threads::spawn("lane", run).map(drop)
}
