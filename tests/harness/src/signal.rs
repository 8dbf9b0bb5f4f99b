//! Signals to the processes of a test.

pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process};

use crate::{Server, poll};

/// Sends a signal to a process that the test has started and not yet waited for.
#[track_caller]
pub fn send(pid: u32, signal: Signal) {
    let pid = Pid::from_raw(i32::try_from(pid).unwrap()).unwrap();
    kill_process(pid, signal).unwrap();
}

/// Process that is suspended with SIGSTOP until the value is dropped.
pub struct SuspendedProcess(u32);

impl SuspendedProcess {
    /// Suspends a node, and waits until all its threads have stopped.
    pub fn begin(server: &Server) -> Self {
        let stopped = Self(server.pid());
        send(stopped.0, Signal::STOP);
        // Other threads run until the one that gets the signal has a core.
        poll(|| stopped.are_all_threads_stopped());
        stopped
    }

    fn are_all_threads_stopped(&self) -> bool {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.0)).unwrap();
        threads.flatten().all(|thread| {
            let status = std::fs::read_to_string(thread.path().join("status"));
            status.is_ok_and(|status| status.contains("State:\tT"))
        })
    }
}

impl Drop for SuspendedProcess {
    fn drop(&mut self) {
        send(self.0, Signal::CONT);
    }
}
