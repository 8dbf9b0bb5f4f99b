//! The runtime of a thread: start, tasks and timers.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use rustix::event::{EventfdFlags, eventfd};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use super::driver::{Driver, RING_ENTRIES, driver, ring_options};
use super::epoll;
use super::readiness::Pollable;

thread_local! {
    /// True while the runtime of this thread is the one on epoll.
    pub(super) static ON_EPOLL: Cell<bool> = const { Cell::new(false) };
    /// A descriptor that is always readable, so that polling it makes one trip through the ring.
    static ALWAYS_READY: RefCell<Option<Rc<Pollable>>> = const { RefCell::new(None) };
}

/// Returns the cores that the process may use; a container may have only some of the machine's.
pub fn cores() -> io::Result<Vec<usize>> {
    let allowed = sched_getaffinity(None)?;
    Ok((0..CpuSet::MAX_CPU)
        .filter(|core| allowed.is_set(*core))
        .collect())
}

/// Runs `main` to its end on a runtime of this thread, pinned to `core` if given.
///
/// Tasks that are still running when `main` ends do not continue.
pub fn run<F: Future>(core: Option<usize>, main: impl FnOnce() -> F) -> io::Result<F::Output> {
    run_on(driver(), core, main)
}

/// Works like [`run`], with a driver that can differ from that of the process.
pub(super) fn run_on<F: Future>(
    driver: Driver,
    core: Option<usize>,
    main: impl FnOnce() -> F,
) -> io::Result<F::Output> {
    if let Some(core) = core {
        let mut set = CpuSet::new();
        set.set(core);
        sched_setaffinity(None, &set)?;
    }
    super::compute::USES_THREADS.set(true);
    match driver {
        Driver::IoUring => run_on_ring(main),
        Driver::Epoll => {
            ON_EPOLL.set(true);
            let output = epoll::run(main);
            ON_EPOLL.set(false);
            output
        }
    }
}

fn run_on_ring<F: Future>(main: impl FnOnce() -> F) -> io::Result<F::Output> {
    let mut runtime = monoio::RuntimeBuilder::<monoio::IoUringDriver>::new()
        .uring_builder(ring_options())
        .with_entries(RING_ENTRIES)
        .enable_timer()
        .build()?;
    runtime.block_on(async {
        let ready = eventfd(1, EventfdFlags::NONBLOCK | EventfdFlags::CLOEXEC)?;
        let ready = Rc::new(Pollable::new(ready)?);
        ALWAYS_READY.with(|slot| slot.replace(Some(ready)));
        let output = main().await;
        ALWAYS_READY.with(|slot| slot.replace(None));
        Ok(output)
    })
}

/// Returns true if the runtime of this thread is the one on epoll.
pub(super) fn is_on_epoll() -> bool {
    ON_EPOLL.get()
}

/// Starts a task on this thread's runtime.
pub fn spawn(task: impl Future<Output = ()> + 'static) {
    spawn_boxed(Box::pin(task));
}

/// Takes a box, so that the task code of both runtimes is compiled only once.
fn spawn_boxed(task: LocalBoxFuture<'static, ()>) {
    if super::task_scope::is_open() {
        super::task_scope::spawn(task);
    } else {
        spawn_plain(task);
    }
}

pub(super) fn spawn_plain(task: impl Future<Output = ()> + 'static) {
    if is_on_epoll() {
        drop(tokio::task::spawn_local(task));
    } else {
        drop(monoio::spawn(task));
    }
}

/// Waits for `duration`, with a resolution of one millisecond.
pub async fn sleep(duration: Duration) {
    if is_on_epoll() {
        tokio::time::sleep(duration).await;
    } else {
        monoio::time::sleep(duration).await;
    }
}

/// Lets all other ready tasks, completions and expired timers run first.
pub async fn yield_now() {
    if is_on_epoll() {
        // tokio polls the future of `block_on` before ready tasks, so a task yields in its place.
        let _ = tokio::task::spawn_local(tokio::task::yield_now()).await;
        return;
    }
    let ready = ALWAYS_READY.with(|slot| slot.borrow().clone());
    if let Some(ready) = ready {
        // A failed poll has made the trip through the ring as well.
        let _ = ready.readable().await;
    }
}
