//! Moves files between the node and storage targets: mirrors, retention, recalls and recovery.
//!
//! All of them run on one thread. It must not know the protocols of clients.

pub mod context;
pub mod mirrors;
mod recalls;
pub mod recovery;
pub mod retention;
#[cfg(test)]
mod simulation;

use std::sync::Arc;
use std::thread::JoinHandle;

use filegrid_auth::RegistryWriter;
use filegrid_base::metrics::Health;
use filegrid_cluster::metadata::MetadataClient;
use filegrid_store::{RemoteFile, Shared};
use filegrid_targets::{FileAccess, TargetReader, Targets};
use futures::StreamExt as _;
use futures::channel::oneshot;
use futures::executor::block_on;
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::context::{StopSender, StopSignal, StorageContext};
use crate::mirrors::{Mirrors, TargetJobs};
use crate::recovery::Recovery;
use crate::retention::RetentionEngine;

pub use self::recalls::Recalls;

/// Threads that resolve host names: enough for several customers with dead name servers.
const RESOLVERS_MAX_COUNT: usize = 256;
/// Files that wait to be recalled in the background. Beyond, the recovery waits.
const RECALLS_WAITING_MAX_COUNT: usize = 64;

/// Files whose content has to come back from their targets.
pub struct RecallRequests {
    /// Archived files that clients read. A file may be in it several times.
    pub accesses: mpsc::UnboundedReceiver<FileAccess>,
    /// Recovered files, which come back when there is time.
    pub background: mpsc::Receiver<RemoteFile>,
}

/// Runs everything that uses storage targets on a thread of its own. All shards share it.
pub struct StorageService {
    /// State that all tasks share.
    pub context: StorageContext,
    /// Mirrors.
    pub mirrors: Arc<Mirrors>,
    /// Retention rules.
    pub retention: Arc<RetentionEngine>,
    /// Fetches archived files that clients read.
    pub recalls: Arc<Recalls>,
    /// Recovers lost files from mirrors.
    pub recovery: Arc<Recovery>,
    /// Lets the tasks begin.
    begin: Mutex<Option<oneshot::Sender<()>>>,
    stop: StopSender,
    /// Ends with the last task.
    ended: Mutex<Option<oneshot::Receiver<()>>>,
    /// Keeps the thread alive after the tasks.
    close: Mutex<Option<oneshot::Sender<()>>>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl StorageService {
    /// Starts the thread, and lets the store read archived files.
    ///
    /// No task runs before [`StorageService::begin`].
    ///
    /// # Errors
    ///
    /// A message for the operator if the thread cannot start.
    pub fn start(
        shared: &Shared,
        registrar: &Arc<RegistryWriter>,
        targets: &Arc<Targets>,
        cluster: &Arc<MetadataClient>,
        health: &Arc<Health>,
    ) -> Result<Arc<Self>, String> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .max_blocking_threads(RESOLVERS_MAX_COUNT)
            .enable_all()
            .build()
            .map_err(|error| format!("cannot start a runtime: {error}"))?;
        let tasks = StorageTasks::new(shared, registrar, targets, cluster, health);
        let parts = tasks.clone();
        let (begin, begun) = oneshot::channel();
        let (stop, signal) = StopSignal::channel();
        let (end, ended) = oneshot::channel::<()>();
        let (close, closed) = oneshot::channel::<()>();
        let run = move || {
            tasks.context.targets.set_runtime(runtime.handle().clone());
            runtime.block_on(async {
                // An error means that the node stops before the logs are recovered.
                if begun.await.is_ok() {
                    tasks.run(signal.clone()).await;
                }
                drop(end);
                if signal.is_stopped() {
                    // Clients may still read archived files. The sender only drops its end.
                    let _ = closed.await;
                }
            });
            // Look-ups of host names may still be running.
            runtime.shutdown_background();
        };
        let thread = std::thread::Builder::new().name("storage".to_owned()).spawn(run);
        let thread = thread.map_err(|error| format!("cannot start a thread: {error}"))?;
        Ok(Arc::new(Self {
            context: parts.context,
            mirrors: parts.mirrors,
            retention: parts.retention,
            recalls: parts.recalls,
            recovery: parts.recovery,
            begin: Mutex::new(Some(begin)),
            stop,
            ended: Mutex::new(Some(ended)),
            close: Mutex::new(Some(close)),
            thread: Mutex::new(Some(thread)),
        }))
    }

    /// Begins the work. All logs must be recovered, because they have the state of the tasks.
    pub fn begin(&self) {
        if let Some(begin) = self.begin.lock().take() {
            // After a failure of the thread there is nothing to begin.
            let _ = begin.send(());
        }
    }

    /// Returns true while the thread runs. It ends by itself only after a failure.
    #[must_use]
    pub fn is_running(&self) -> bool {
        let thread = self.thread.lock();
        thread.as_ref().is_none_or(|thread| !thread.is_finished())
    }

    /// Lets all tasks store their state, and ends them. Blocks, and the logs must still be open.
    ///
    /// Clients can read archived files until [`StorageService::close`].
    pub fn stop(&self) {
        self.stop.stop();
        drop(self.begin.lock().take());
        let ended = self.ended.lock().take();
        if let Some(ended) = ended {
            // The task only drops its end.
            let _ = block_on(ended);
        }
    }

    /// Ends the thread after [`StorageService::stop`], once no client reads any more. Blocks.
    pub fn close(&self) {
        drop(self.close.lock().take());
        let thread = self.thread.lock().take();
        if let Some(thread) = thread {
            // A panic of the thread is already reported.
            let _ = thread.join();
        }
    }
}

/// Tasks of the thread.
#[derive(Clone)]
struct StorageTasks {
    context: StorageContext,
    mirrors: Arc<Mirrors>,
    retention: Arc<RetentionEngine>,
    recalls: Arc<Recalls>,
    recovery: Arc<Recovery>,
}

impl StorageTasks {
    /// Prepares the tasks, and lets the store read archived files.
    fn new(
        shared: &Shared,
        registrar: &Arc<RegistryWriter>,
        targets: &Arc<Targets>,
        cluster: &Arc<MetadataClient>,
        health: &Arc<Health>,
    ) -> Self {
        let (access, accesses) = mpsc::unbounded_channel();
        shared.set_remote_store(TargetReader::new(Arc::clone(targets), access));
        let (recalls, background) = mpsc::channel(RECALLS_WAITING_MAX_COUNT);
        let context = StorageContext {
            registrar: Arc::clone(registrar),
            events: shared.event_log(),
            client: shared.client(),
            targets: Arc::clone(targets),
            jobs: TargetJobs::new(),
            cluster: Arc::clone(cluster),
            health: Arc::clone(health),
            data: shared.data.clone(),
            node: shared.state.node,
            logs: shared.state.logs,
            recalls,
        };
        let mirrors = Mirrors::new(&context);
        Self {
            retention: RetentionEngine::new(&context),
            recalls: Recalls::new(&context, RecallRequests { accesses, background }),
            recovery: Recovery::new(&context, &mirrors),
            mirrors,
            context,
        }
    }

    /// Runs all tasks until each has ended after the signal, or one of them by itself.
    async fn run(self, stop: StopSignal) {
        let tasks: [LocalBoxFuture<'static, ()>; 4] = [
            Box::pin(self.mirrors.run(stop.clone())),
            Box::pin(self.retention.run(stop.clone())),
            Box::pin(self.recalls.run(stop.clone())),
            Box::pin(self.recovery.run(stop.clone())),
        ];
        let mut tasks = FuturesUnordered::from_iter(tasks);
        while tasks.next().await.is_some() {
            if !stop.is_stopped() {
                tracing::error!("a task for storage targets has ended by itself");
                return;
            }
        }
    }
}
