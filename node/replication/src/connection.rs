//! Connection of a primary to another replica: carries the requests of a link, and watches the replies.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use filegrid_common::rpc::{Reader, Writer};
use filegrid_store::ReplicaPosition;
use futures::{StreamExt as _, stream};
use tokio::io::{AsyncWriteExt as _, BufReader, BufWriter};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::Shared;
use crate::frame::{FEATURES, Frame, Greeted, MARKS, POSITION, Request, number_of};
use crate::limits::{CONNECT_TIMEOUT, HEARTBEAT_INTERVAL, ROWS_INTERVAL, TICK};
use crate::link::{LaneRequest, Link, Message, Payload, Queues};
use crate::replicator::Replicator;
use crate::system::Network;
use crate::{since, system};

/// Size of the buffers in both directions: small frames share a record of TLS and a system call.
pub(crate) const BUFFER_BYTES: usize = 64 << 10;

/// Reference to one link of a replicator.
#[derive(Clone)]
pub(crate) struct LinkRef {
    pub replicator: Arc<Replicator>,
    /// Node and number of the link.
    pub key: (u64, u64),
}

impl LinkRef {
    pub(crate) fn with<T>(&self, work: impl FnOnce(&mut Link) -> T) -> io::Result<T> {
        self.replicator.with_link(self.key, work)
    }

    /// Sends a request, and returns the payload of its reply.
    pub(crate) async fn call(&self, request: &Request, payload: Bytes) -> io::Result<Bytes> {
        let awaited = self.with(|link| link.call(request, Payload::Ready(payload)))?;
        awaited.await.map_err(io::Error::other)
    }
}

/// Connection to a replica that has accepted the epoch.
pub(crate) struct ReplicaConnection {
    pub link: LinkRef,
    /// ID of the replica.
    pub replica: u64,
    /// Its position, if that was requested and it has one.
    pub position: Option<ReplicaPosition>,
    /// ID of the connection on the replica's side.
    session: u64,
    reader: BufReader<Reader>,
    writer: BufWriter<Writer>,
    queues: Queues,
}

impl ReplicaConnection {
    /// Connects to the replica on a node, and adds its link.
    pub(crate) async fn open(
        replicator: &Arc<Replicator>,
        shared: &Shared,
        (node, address): (u64, &str),
        (group, epoch): (u64, u64),
        wants_position: bool,
    ) -> io::Result<Self> {
        let open = async {
            let (reader, writer) = shared.cluster.network.connect(node, address, group).await?;
            let mut reader = BufReader::with_capacity(BUFFER_BYTES, reader);
            let mut writer = BufWriter::with_capacity(BUFFER_BYTES, writer);
            let greeted = system::now();
            let settings = shared.options.shared_settings.clone();
            let features = [FEATURES].into_iter().chain(wants_position.then_some(POSITION));
            let features = features.chain((!replicator.is_relaxed).then_some(MARKS));
            Frame::write(
                &mut writer,
                1,
                &Request::Hello {
                    group,
                    epoch,
                    settings,
                    features: features.map(str::to_owned).collect(),
                }
                .encode(),
                &[],
            )
            .await?;
            writer.flush().await?;
            let reply = Frame::read(&mut reader).await?.payload;
            let (id, more) = reply.split_at(reply.len().min(size_of::<u64>()));
            let (
                replica,
                Greeted {
                    features,
                    session,
                    position,
                },
            ) = (number_of(id)?, Greeted::read(more));
            let (number, queues) = replicator.add_link(node, greeted, features);
            let link = LinkRef {
                replicator: Arc::clone(replicator),
                key: (node, number),
            };
            Ok(Self {
                link,
                replica,
                position,
                session,
                reader,
                writer,
                queues,
            })
        };
        timeout(CONNECT_TIMEOUT, open).await?
    }

    /// Carries requests and replies until the connection fails or the replica does not keep up.
    ///
    /// Also opens the lanes that shards request, to the relay port at `address`.
    pub(crate) async fn run(mut self, network: &Network, address: &str) -> io::Result<Infallible> {
        let (link, Queues { urgent, bulk, lanes }) = (&self.link, &mut self.queues);
        let dial = async |request: LaneRequest| {
            let lane = timeout(
                CONNECT_TIMEOUT,
                network.connect_lane(link.key.0, address, self.session),
            )
            .await;
            // The shard may have stopped.
            let _ = request.send(lane.unwrap_or_else(|late| Err(late.into())));
        };
        let dial_all = stream::poll_fn(|context| lanes.poll_recv(context)).for_each_concurrent(None, dial);
        tokio::select! {
            // Replies that have arrived during a pause of this process count before its timers.
            biased;
            failed = receive(link, &mut self.reader) => failed,
            failed = send(link, (urgent, bulk), &mut self.writer) => failed,
            () = dial_all => Err(io::Error::other("the link has ended")),
            failed = beat(link) => failed,
            failed = watch(link) => failed,
        }
    }
}

type Queue = mpsc::UnboundedReceiver<Message>;

async fn send(
    link: &LinkRef,
    (urgent, bulk): (&mut Queue, &mut Queue),
    writer: &mut BufWriter<Writer>,
) -> io::Result<Infallible> {
    let mut has_sent_rows = false;
    loop {
        if urgent.is_empty() && bulk.is_empty() {
            writer.flush().await?;
            // The next rows gather without waking a thread.
            if std::mem::take(&mut has_sent_rows) && link.with(|link| link.is_bypassed())? {
                sleep(ROWS_INTERVAL).await;
            }
        }
        let next = tokio::select! {
            biased;
            next = urgent.recv() => next,
            next = bulk.recv() => next,
        };
        let message = next.ok_or_else(|| io::Error::other("the link has ended"))?;
        has_sent_rows |= message.number == 0;
        let payload = match message.payload {
            Payload::Ready(payload) => payload,
            Payload::Later(rows) => rows.await.map_err(|_| io::Error::other("cannot read the tree"))?,
        };
        Frame::write(writer, message.number, &message.request, &payload).await?;
    }
}

async fn receive(link: &LinkRef, reader: &mut BufReader<Reader>) -> io::Result<Infallible> {
    loop {
        let reply = Frame::read(reader).await?;
        link.with(|link| link.receive(reply.number, Bytes::copy_from_slice(&reply.payload)))?;
    }
}

/// Sends heartbeats, whose replies renew the lease.
async fn beat(link: &LinkRef) -> io::Result<Infallible> {
    loop {
        let sent = system::now();
        let reply = link
            .call(&Request::Heartbeat, Bytes::from_static(b"clock"))
            .await?;
        let (number, mark) = reply.split_at(reply.len().min(size_of::<u64>()));
        let state = (sent, number_of(number)?, !mark.is_empty());
        link.with(|link| (link.confirmed, link.free_bytes, link.has_wrong_clock) = state)?;
        sleep(HEARTBEAT_INTERVAL.saturating_sub(since(sent))).await;
    }
}

async fn watch(link: &LinkRef) -> io::Result<Infallible> {
    // One late check may only show that this process has stood still.
    let mut has_failed = false;
    loop {
        sleep(TICK).await;
        let checked = link.with(|link| link.check().map_err(str::to_owned))?;
        if std::mem::replace(&mut has_failed, checked.is_err()) {
            checked.map_err(io::Error::other)?;
        }
    }
}
