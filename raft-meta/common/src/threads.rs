//! Starts threads and tokio runtimes. Each thread has a name, which panics and `top -H` show.

use std::io;
use std::sync::Arc;
use std::thread::{JoinHandle, Thread};
use std::time::Duration;

use tokio::runtime::Runtime;

/// Maximum number of threads for the blocking work of a runtime.
///
/// They also resolve host names: enough for several customers with dead name servers.
const BLOCKING_THREADS_MAX_COUNT: usize = 512;

/// Starts a thread. Linux keeps the first 15 bytes of its name.
///
/// # Errors
///
/// If the system refuses another thread.
#[allow(clippy::disallowed_methods, reason = "only this function starts threads")]
pub fn spawn<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    // With a box, the code of a thread is compiled only once for each type of result.
    let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
    std::thread::Builder::new().name(name.to_owned()).spawn(work)
}

/// Starts a thread that runs `step` at once and after each `interval`, until `owner` is dropped.
///
/// # Errors
///
/// If the system refuses another thread.
pub fn spawn_periodic<T: Send + Sync + 'static>(
    name: &str,
    owner: &Arc<T>,
    interval: Duration,
    mut step: impl FnMut(&T) + Send + 'static,
) -> io::Result<()> {
    let paced = move |owner: &T| {
        step(owner);
        interval
    };
    spawn_paced(name, owner, paced).map(drop)
}

/// Works like [`spawn_periodic`], but `step` returns the next pause, which [`Thread::unpark`] ends.
///
/// # Errors
///
/// If the system refuses another thread.
pub fn spawn_paced<T: Send + Sync + 'static>(
    name: &str,
    owner: &Arc<T>,
    mut step: impl FnMut(&T) -> Duration + Send + 'static,
) -> io::Result<Thread> {
    let weak = Arc::downgrade(owner);
    let repeat = move || {
        while let Some(owner) = weak.upgrade() {
            let pause = step(&owner);
            drop(owner);
            std::thread::park_timeout(pause);
        }
    };
    Ok(spawn(name, repeat)?.thread().clone())
}

/// Creates a runtime with sockets and timers, whose tasks run on the thread that calls `block_on`.
///
/// # Errors
///
/// A message for the operator if the system refuses its descriptors.
pub fn new_runtime() -> Result<Runtime, String> {
    tokio::runtime::Builder::new_current_thread()
        .max_blocking_threads(BLOCKING_THREADS_MAX_COUNT)
        .enable_all()
        .build()
        .map_err(|error| format!("cannot start a runtime: {error}"))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_thread_has_its_name() {
        let thread = spawn("named", || std::thread::current().name().map(str::to_owned));
        assert_eq!(thread.unwrap().join().unwrap().as_deref(), Some("named"));
    }

    #[test]
    fn a_periodic_thread_repeats_until_its_owner_is_dropped() {
        let (owner, (sender, steps)) = (Arc::new(7), mpsc::channel());
        let step = move |owner: &u8| sender.send(*owner).unwrap();
        spawn_periodic("periodic", &owner, Duration::from_millis(1), step).unwrap();
        assert_eq!(steps.iter().take(3).collect::<Vec<_>>(), [7; 3]);
        drop(owner);
        // The channel closes when the thread ends.
        assert!(steps.iter().all(|owner| owner == 7));
    }
}
