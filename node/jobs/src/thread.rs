//! Thread on which supervisors run.

use filegrid_base::runtime_thread::RuntimeThread;
use filegrid_base::stop_signal::{StopSender, StopSignal};
use futures::channel::oneshot;
use futures::executor::block_on;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::LocalSet;

/// Thread for jobs. Its runtime also serves clients, before the jobs begin and after they stop.
pub struct JobThread {
    thread: RuntimeThread,
    begin: Mutex<Option<oneshot::Sender<()>>>,
    stop: StopSender,
    /// Ends with the last job.
    ended: Mutex<Option<oneshot::Receiver<()>>>,
}

impl JobThread {
    /// Starts a thread that calls `run` after [`JobThread::begin`].
    ///
    /// # Errors
    ///
    /// A message for the operator if the thread cannot start.
    pub fn start(name: &str, run: impl AsyncFnOnce(StopSignal) + Send + 'static) -> Result<Self, String> {
        let ((begin, begun), (end, ended)) = (oneshot::channel(), oneshot::channel());
        let (stop, stopped) = StopSignal::channel();
        let thread = RuntimeThread::start(name, async move |mut closed: StopSignal| {
            if begun.await.is_ok() {
                LocalSet::new().run_until(run(stopped)).await;
            }
            drop(end);
            closed.stopped().await;
        })?;
        Ok(Self {
            thread,
            begin: Mutex::new(Some(begin)),
            stop,
            ended: Mutex::new(Some(ended)),
        })
    }

    /// Returns the runtime of the thread.
    #[must_use]
    pub fn runtime(&self) -> &Handle {
        self.thread.runtime()
    }

    /// Lets the jobs begin, which a passive node never does.
    ///
    /// All logs must be recovered, because they have their state.
    pub fn begin(&self) {
        if let Some(begin) = self.begin.lock().take() {
            // After a failure of the thread there is nothing to begin.
            let _ = begin.send(());
        }
    }

    /// Returns true while the thread runs. It ends by itself only after a failure.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.thread.is_running()
    }

    /// Lets the jobs store their state, and ends them. Blocks, and the logs must still be open.
    pub fn stop(&self) {
        self.stop.stop();
        drop(self.begin.lock().take());
        if let Some(ended) = self.ended.lock().take() {
            // The thread only drops its end.
            let _ = block_on(ended);
        }
    }

    /// Ends the thread after [`JobThread::stop`], once no client needs it. Blocks.
    pub fn close(&self) {
        // A panic of the thread is already reported.
        let _ = self.thread.join();
    }
}
