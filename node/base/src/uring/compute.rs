//! Threads for hashing and other long computations, which would delay all clients of a shard.

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::LazyLock;

use filegrid_common::threads;
use futures::channel::oneshot;
use parking_lot::{Condvar, Mutex};
use rustix::thread::{sched_getaffinity, sched_setaffinity};

type Work = Box<dyn FnOnce() + Send>;

/// On busy cores the shards go first. They reply sooner, and more files gather for one batch.
const NICENESS: i32 = 5;

/// It needs no limit: each entry has a caller that waits, with memory from a budget.
static QUEUE: Mutex<VecDeque<Work>> = Mutex::new(VecDeque::new());
static HAS_WORK: Condvar = Condvar::new();
static THREADS_COUNT: LazyLock<usize> = LazyLock::new(start);

thread_local! {
    /// True on shards and on the threads of this module.
    pub(super) static USES_THREADS: Cell<bool> = const { Cell::new(false) };
}

/// Returns false in a simulation, which computes on its own thread so that its runs can be repeated.
#[must_use]
pub fn computes_on_threads() -> bool {
    USES_THREADS.get() && *THREADS_COUNT > 0
}

/// Starts a computation. Computations begin in order, so each should end within some milliseconds.
pub fn spawn_computation(work: impl FnOnce() + Send + 'static) {
    if computes_on_threads() {
        QUEUE.lock().push_back(Box::new(work));
        HAS_WORK.notify_one();
    } else {
        work();
    }
}

/// Works like [`spawn_computation`], and returns the result.
pub async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let (done, result) = oneshot::channel();
    spawn_computation(move || drop(done.send(work())));
    match result.await {
        Ok(result) => result,
        // The work has panicked, which ends the process.
        Err(oneshot::Canceled) => std::future::pending().await,
    }
}

/// Starts a thread for each core of the process, and returns their number.
fn start() -> usize {
    // A new thread inherits the one core of a pinned shard. The main thread has all cores.
    let cores = sched_getaffinity(Some(rustix::process::getpid())).ok();
    let run = move || {
        let _ = cores.map(|cores| sched_setaffinity(None, &cores));
        let _ = rustix::process::nice(NICENESS);
        USES_THREADS.set(true);
        loop {
            next_work()();
        }
    };
    let started = (0..cores.map_or(1, |cores| cores.count())).map_while(|_| {
        threads::spawn::<()>("compute", run)
            .inspect_err(
                |error| tracing::warn!(%error, "cannot start a thread for hashing; uploads may be slower"),
            )
            .ok()
    });
    started.count()
}

fn next_work() -> Work {
    let mut queue = QUEUE.lock();
    loop {
        match queue.pop_front() {
            Some(work) => return work,
            None => HAS_WORK.wait(&mut queue),
        }
    }
}
