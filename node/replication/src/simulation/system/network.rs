//! Links that delay bytes and commands, and that can be cut in each direction.

use std::io;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_common::registry::{GroupChange, RegistryCommand, ReplicaCommand};
use filegrid_common::rpc::{Reader, Writer};
use filegrid_meta::cluster_state::{Reply, StoreCommand};
use filegrid_meta::node_api::{NodeReport, Overview};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
use tokio::time::sleep;

use super::LaneEnd;
use crate::simulation::world::{GROUP, MEMBERS, Trap, below, delay, world};
use crate::{Arrival, ReplicaOptions};

/// Bytes that a socket buffers.
const BUFFER_BYTES: usize = 64 << 10;
/// Time without a request after which a node does not count as running.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Connection of another node, with its ID.
pub(crate) type Incoming = (u64, Reader, Writer);

pub(crate) struct Network {
    node: u64,
}

/// Waits until a packet has arrived. As with TCP, that may be after a cut has ended.
async fn travel(from: u64, to: u64) {
    delay(3).await;
    while world().is_cut(from, to) {
        sleep(Duration::from_millis(100)).await;
    }
}

/// Returns one direction of a connection.
fn pipe(from: u64, to: u64) -> (Writer, Reader) {
    let ((writer, mut sent), (mut arriving, reader)) = (duplex(BUFFER_BYTES), duplex(BUFFER_BYTES));
    // The task belongs to no process.
    tokio::spawn(async move {
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let length = sent.read(&mut buffer).await.unwrap();
            travel(from, to).await;
            if length == 0 || arriving.write_all(&buffer[..length]).await.is_err() {
                return;
            }
        }
    });
    (Box::new(writer), Box::new(reader))
}

impl Network {
    pub(crate) fn new(options: &ReplicaOptions) -> Self {
        Self { node: options.node }
    }

    pub(crate) async fn connect(
        &self,
        node: u64,
        _address: &str,
        _group: u64,
    ) -> io::Result<(Reader, Writer)> {
        self.open(node, Arrival::Link).await
    }

    pub(crate) async fn connect_lane(&self, node: u64, _address: &str, session: u64) -> io::Result<LaneEnd> {
        self.open(node, |incoming| Arrival::Lane(session, incoming)).await
    }

    async fn open(
        &self,
        node: u64,
        arrival: impl FnOnce(Incoming) -> Arrival,
    ) -> io::Result<(Reader, Writer)> {
        travel(self.node, node).await;
        travel(node, self.node).await;
        let ((writer, their_reader), (their_writer, reader)) = (pipe(self.node, node), pipe(node, self.node));
        let (listener, arrival) = (
            world().machine(node).listener.borrow().clone(),
            arrival((self.node, their_reader, their_writer)),
        );
        let sent = listener.and_then(|listener| listener.send(arrival).ok());
        sent.map(|()| (reader, writer))
            .ok_or(io::ErrorKind::ConnectionRefused.into())
    }

    pub(crate) async fn accept_lane(&self, connection: Incoming) -> io::Result<(u64, LaneEnd)> {
        let (node, reader, writer) = self.accept(connection).await?;
        Ok((node, (reader, writer)))
    }

    pub(crate) async fn accept(&self, connection: Incoming) -> io::Result<Incoming> {
        travel(connection.0, self.node).await;
        Ok(connection)
    }

    pub(crate) async fn learn_members(&self) {}

    pub(crate) async fn overview(&self, _: &NodeReport) -> Option<Overview> {
        travel(self.node, MEMBERS).await;
        let overview = {
            let world = world();
            let (mut seen, now) = (world.seen.borrow_mut(), clock::monotonic());
            seen.retain(|_, time| now - *time < SILENCE_MAX);
            seen.insert(self.node, now);
            Overview::of(&world.member.0.registry(), seen.keys().copied().collect())
        };
        travel(MEMBERS, self.node).await;
        Some(overview)
    }

    pub(crate) async fn propose(&self, command: &StoreCommand) -> Option<Reply> {
        let (node, StoreCommand::Registry(command)) = (self.node, command.clone()) else {
            panic!("replicas change only the registry");
        };
        // The command outlives its sender, and may arrive after later ones.
        let reply = tokio::spawn(async move {
            travel(node, MEMBERS).await;
            spring_trap(node, &command).await;
            if below(20) == 0 {
                delay(1000).await;
            }
            world().apply(command)
        });
        let reply = reply.await.unwrap();
        travel(MEMBERS, node).await;
        Some(reply)
    }
}

/// Cuts off a primary whose command is about to arrive, if the run waits for that.
async fn spring_trap(primary: u64, command: &RegistryCommand) {
    let RegistryCommand::ChangeGroup {
        id: GROUP,
        change: GroupChange::Replica { command, version, .. },
    } = command
    else {
        return;
    };
    let trap = world().trap.get();
    let learner = match (trap, command) {
        (Some(Trap::Promotion), ReplicaCommand::AddInSync { .. })
        | (Some(Trap::Removal), ReplicaCommand::RemoveInSync(_)) => None,
        (Some(Trap::LatePromotion), ReplicaCommand::AddInSync { node, .. }) => Some(*node),
        _ => return,
    };
    world().trap.take();
    if let Some(learner) = learner {
        world().cuts.borrow_mut().insert((primary, learner));
        while world()
            .group(GROUP)
            .is_some_and(|group| group.version == *version)
        {
            sleep(Duration::from_millis(50)).await;
        }
        sleep(Duration::from_millis(500)).await;
    }
    world().trace.add(format_args!("{primary} is cut off: {trap:?}"));
    world().isolate(primary);
    if trap == Some(Trap::Removal) {
        travel(primary, MEMBERS).await;
    }
}
