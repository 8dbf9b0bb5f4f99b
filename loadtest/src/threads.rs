//! Threads that send requests, each with its share of the connections.

use std::sync::{Arc, Mutex, PoisonError, mpsc as blocking};
use std::thread::JoinHandle;

use filegrid_common::threads::{new_runtime, spawn};
use rustix::thread::{Pid, gettid};
use tokio::sync::{mpsc, watch};

use crate::connect::Servers;
use crate::counters::Counters;
use crate::phase::{RunPhase, Shared};
use crate::request_timeout::RequestTimeout;
use crate::worker::{PhaseResult, Worker};

/// Running threads with their counters.
pub struct Threads {
    joins: Vec<JoinHandle<()>>,
    /// Thread IDs, to measure their CPU usage.
    pub ids: Vec<Pid>,
    tallies: Vec<Arc<Mutex<Counters>>>,
}

impl Threads {
    /// Starts the threads. Their connections wait for the first phase.
    ///
    /// # Errors
    ///
    /// If a thread cannot be started.
    pub fn start(
        shared: &Arc<Shared>,
        servers: &Servers,
        stages: &watch::Sender<RunPhase>,
        finished: &mpsc::UnboundedSender<PhaseResult>,
    ) -> Result<Self, String> {
        let mut threads = Self {
            joins: Vec::new(),
            ids: Vec::new(),
            tallies: Vec::new(),
        };
        let (id_sender, ids) = blocking::channel();
        for thread in 0..shared.config.threads {
            let tally = Arc::new(Mutex::new(Counters::default()));
            let own = (thread..shared.config.connections).step_by(shared.config.threads);
            let workers = own
                .filter_map(|number| worker(number, shared, servers, &tally))
                .collect();
            let (stages, finished, id_sender) = (stages.subscribe(), finished.clone(), id_sender.clone());
            let spawned = spawn(&format!("load-{thread}"), move || {
                let _ = id_sender.send(gettid());
                serve(workers, &stages, &finished);
            });
            threads
                .joins
                .push(spawned.map_err(|error| format!("cannot start a thread: {error}"))?);
            threads.tallies.push(tally);
        }
        drop(id_sender);
        // The threads keep their senders, so that the channel does not close: read one ID from each.
        threads.ids = ids.iter().take(shared.config.threads).collect();
        Ok(threads)
    }

    /// Takes the counters of all threads since the last call.
    #[must_use]
    pub fn drain(&self) -> Counters {
        let mut all = Counters::default();
        for tally in &self.tallies {
            let taken = std::mem::take(&mut *tally.lock().unwrap_or_else(PoisonError::into_inner));
            all.merge(&taken);
        }
        all
    }

    /// Waits until all threads have ended.
    pub fn join(self) {
        for thread in self.joins {
            let _ = thread.join();
        }
    }
}

fn worker(
    number: usize,
    shared: &Arc<Shared>,
    servers: &Servers,
    tally: &Arc<Mutex<Counters>>,
) -> Option<Worker> {
    let target = number % shared.config.targets.len();
    Some(Worker {
        number: number as u64,
        target,
        session: servers.session(target, &shared.content, &shared.files, shared.config.verify)?,
        shared: Arc::clone(shared),
        counters: Arc::clone(tally),
        kept: Vec::new(),
        uploads: 0,
        turns: 0,
        request_timeout: RequestTimeout::default(),
        under_way: None,
    })
}

/// Runs the connections of a thread until all have ended.
fn serve(
    workers: Vec<Worker>,
    stages: &watch::Receiver<RunPhase>,
    finished: &mpsc::UnboundedSender<PhaseResult>,
) {
    let runtime = match new_runtime() {
        Ok(runtime) => runtime,
        Err(error) => {
            let _ = finished.send(Err(error));
            return;
        }
    };
    runtime.block_on(async {
        let tasks: Vec<_> = workers
            .into_iter()
            .map(|worker| tokio::spawn(worker.run(stages.clone(), finished.clone())))
            .collect();
        for task in tasks {
            // The panic of a task is already printed, and the other connections continue.
            let _ = task.await;
        }
    });
}
