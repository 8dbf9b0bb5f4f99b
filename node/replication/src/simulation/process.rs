//! Process of a simulated node: its replicas, and a store for each group that it serves.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::path::Path;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use filegrid_base::stop_signal::{StopSender, StopSignal};
use filegrid_common::cluster_version::Level;
use filegrid_common::rpc::Security;
use filegrid_meta::node_api::Overview;
use futures::future::LocalBoxFuture;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, LocalSet, spawn_local};

use super::node::Node;
use super::world::{Mistake, healthy, makes, world};
use crate::file_ops::create_directories;
use crate::{Gap, ReplicaOptions, Runner, Term, placement};

/// `DATA` on each disk.
pub(super) const DATA: &str = "/data";
/// Free bytes below which uploads and catch-ups are refused.
pub(super) const LOW_WATER_BYTES: u64 = 1 << 20;

/// A process that was started.
pub(super) struct Process {
    node: u64,
    task: JoinHandle<()>,
    pub stop: StopSender,
}

impl Process {
    pub(super) fn start(node: u64) -> Self {
        let ((stop, signal), (listener, connections)) = (StopSignal::channel(), mpsc::unbounded_channel());
        world().machine(node).listener.replace(Some(listener));
        world().machine(node).has_failed.set(false);
        let main = async move {
            let options = options(node);
            let opened = create_directories(Path::new(DATA)).map_err(|error| error.to_string());
            if let Ok(stored) = opened.and_then(|()| placement::find_all(&options)) {
                crate::run(options, signal, stored, connections).await;
            }
        };
        let mut main = Box::pin(async { LocalSet::new().run_until(main).await });
        let task = spawn_local(poll_fn(move |context| {
            let world = world();
            let machine = world.machine(node);
            if machine.is_paused.get() {
                machine.waker.replace(Some(context.waker().clone()));
                return Poll::Pending;
            }
            let has_ended = world.on(node, || main.as_mut().poll(context).is_ready());
            if has_ended || machine.has_failed.get() || machine.storage.borrow().disk.is_down() {
                return Poll::Ready(());
            }
            Poll::Pending
        }));
        Self { node, task, stop }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.task.is_finished()
    }

    /// Kills the process. Its disk keeps the writes that are not synced, unless the power fails.
    pub(super) async fn kill(self, cuts_power: bool) {
        self.task.abort();
        let _ = self.task.await;
        let world = world();
        let machine = world.machine(self.node);
        machine.is_paused.set(false);
        machine.listener.take();
        machine.nodes.take();
        let disk = &mut machine.storage.borrow_mut().disk;
        *disk = if cuts_power || disk.is_down() {
            disk.power_cycle(healthy())
        } else {
            disk.kill(healthy())
        };
    }
}

fn options(node: u64) -> ReplicaOptions {
    ReplicaOptions {
        node,
        data: DATA.into(),
        more_data: Vec::new(),
        shared_settings: BTreeMap::new(),
        zone: String::new(),
        cluster: String::new(),
        members: Vec::new().into(),
        security: Security::Plain,
        low_water_bytes: LOW_WATER_BYTES,
        catch_up_bytes_per_s: 2 << 20,
        scrub_bytes_per_s: 8 << 20,
        scrub_pause: Duration::from_secs(600),
        trusts_lease: makes(Mistake::TrustLease),
        is_relaxed: false,
        drain: Duration::from_secs(1),
        runner: Arc::new(Host { node }),
    }
}

struct Host {
    node: u64,
}

impl Runner for Host {
    fn start(self: Arc<Self>, term: Term) -> LocalBoxFuture<'static, Result<(), String>> {
        Box::pin(async move {
            let group = term.group;
            let node = Node::start(self.node, term).await?;
            world().machine(self.node).nodes.borrow_mut().insert(group, node);
            Ok(())
        })
    }

    fn check(&self, group: u64) -> Result<(), String> {
        let has_stopped = world()
            .machine(self.node)
            .nodes
            .borrow()
            .get(&group)
            .is_some_and(Node::has_stopped);
        if has_stopped {
            Err("the log is fenced".to_owned())
        } else {
            Ok(())
        }
    }

    /// The clients of a run never rest, so the stop must cope with them.
    fn find_gap(self: Arc<Self>, _: u64, _: bool) -> LocalBoxFuture<'static, Gap> {
        Box::pin(async { Gap::new(Duration::from_secs(1), ()) })
    }

    fn note_overview(&self, _: &Overview) {}

    fn stop(self: Arc<Self>, group: u64, drain: Duration) -> LocalBoxFuture<'static, bool> {
        let node = world().machine(self.node).nodes.borrow_mut().remove(&group);
        Box::pin(async move {
            match node {
                Some(node) => node.stop(drain).await,
                None => false,
            }
        })
    }

    /// The clients find a node that serves without a relay.
    fn stand_by(self: Arc<Self>) -> LocalBoxFuture<'static, ()> {
        Box::pin(async {})
    }

    fn cluster_version(&self) -> Level {
        Level::OWN
    }

    fn bin_bytes(&self) -> u64 {
        0
    }

    /// No association of a run has a job that removes files.
    fn export_holds(&self) -> Option<Vec<u8>> {
        None
    }

    fn import_holds(&self, _: &[u8]) -> std::io::Result<()> {
        Ok(())
    }

    fn fail(&self, error: String) {
        tracing::error!("the process fails: {error}");
        world().machine(self.node).has_failed.set(true);
    }
}
