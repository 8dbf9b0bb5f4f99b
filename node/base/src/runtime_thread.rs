//! Thread with a tokio runtime, for libraries that cannot run on a shard.

use std::thread::JoinHandle;

use filegrid_common::threads;
use parking_lot::Mutex;
use tokio::runtime::{Handle, Runtime};

use crate::stop_signal::{StopSender, StopSignal};

/// Named thread with a runtime of its own.
///
/// Dropping it stops the thread without waiting, because the thread may need a reply of the one that drops it.
pub struct RuntimeThread {
    runtime: Handle,
    stop: StopSender,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl RuntimeThread {
    /// Starts a thread that runs `main`, which must return after its signal. Other tasks are then dropped.
    ///
    /// # Errors
    ///
    /// A message for the operator if the runtime or the thread cannot start.
    pub fn start(name: &str, main: impl AsyncFnOnce(StopSignal) + Send + 'static) -> Result<Self, String> {
        Self::start_with(name, move |runtime, signal| {
            runtime.block_on(async { main(signal).await });
            // Look-ups of host names may still be running.
            runtime.shutdown_background();
        })
    }

    /// Starts a thread whose `main` drives the runtime itself.
    ///
    /// It can wait for blocking work by dropping the runtime.
    ///
    /// # Errors
    ///
    /// A message for the operator if the runtime or the thread cannot start.
    pub fn start_with(
        name: &str,
        main: impl FnOnce(Runtime, StopSignal) + Send + 'static,
    ) -> Result<Self, String> {
        let runtime = threads::new_runtime()?;
        let (handle, (stop, signal)) = (runtime.handle().clone(), StopSignal::channel());
        let thread = threads::spawn(name, move || main(runtime, signal));
        let thread = thread.map_err(|error| format!("cannot start a thread: {error}"))?;
        Ok(Self {
            runtime: handle,
            stop,
            thread: Mutex::new(Some(thread)),
        })
    }

    /// Returns the runtime, which starts tasks on this thread.
    #[must_use]
    pub fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Returns true until `main` has returned or panicked, or [`RuntimeThread::join`] is called.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.thread
            .lock()
            .as_ref()
            .is_some_and(|thread| !thread.is_finished())
    }

    /// Signals the thread to end, without waiting.
    pub fn stop(&self) {
        self.stop.stop();
    }

    /// Stops the thread, and blocks until it has ended. Further calls return at once.
    ///
    /// # Errors
    ///
    /// If the thread has panicked, which the panic handler has already reported.
    pub fn join(&self) -> Result<(), String> {
        self.stop();
        let Some(thread) = self.thread.lock().take() else {
            return Ok(());
        };
        let name = thread.thread().name().unwrap_or_default().to_owned();
        thread
            .join()
            .map_err(|_| format!("the {name} thread has panicked"))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures::executor::block_on;

    use super::*;

    /// Starts a thread that sends a message after its signal.
    fn start() -> (RuntimeThread, mpsc::Receiver<()>) {
        let (sender, ended) = mpsc::channel();
        let main = async move |mut signal: StopSignal| {
            signal.stopped().await;
            sender.send(()).unwrap();
        };
        (RuntimeThread::start("tested", main).unwrap(), ended)
    }

    #[test]
    fn tasks_run_on_the_thread_until_it_is_joined() {
        let (thread, ended) = start();
        let name = async { std::thread::current().name().map(str::to_owned) };
        let name = block_on(thread.runtime().spawn(name)).unwrap();
        assert_eq!(name.as_deref(), Some("tested"));
        let endless = thread.runtime().spawn(std::future::pending::<()>());
        assert!(thread.is_running());
        assert_eq!(thread.join(), Ok(()));
        assert_eq!(ended.try_recv(), Ok(()));
        assert!(block_on(endless).unwrap_err().is_cancelled());
        assert!(!thread.is_running());
        assert_eq!(thread.join(), Ok(()));
    }

    #[test]
    fn a_stop_and_a_drop_end_the_thread() {
        let (thread, ended) = start();
        thread.stop();
        assert_eq!(ended.recv(), Ok(()));
        let (thread, ended) = start();
        drop(thread);
        assert_eq!(ended.recv(), Ok(()));
    }

    #[test]
    fn a_panic_ends_the_thread_and_fails_the_join() {
        let thread = RuntimeThread::start("failing", async |_| panic!("expected by the test")).unwrap();
        while thread.is_running() {
            std::thread::yield_now();
        }
        assert_eq!(thread.join(), Err("the failing thread has panicked".to_owned()));
    }
}
