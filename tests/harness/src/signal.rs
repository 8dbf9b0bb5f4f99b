//! Signals to the processes of a test.

pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process};

use crate::{Patience, Server};

/// Sends a signal to a process that the test has started and not yet waited for.
#[track_caller]
pub fn send(pid: u32, signal: Signal) {
    let pid = Pid::from_raw(i32::try_from(pid).unwrap()).unwrap();
    kill_process(pid, signal).unwrap();
}

/// Suspends a process, and waits until all its threads have stopped or ended.
#[track_caller]
pub(crate) fn suspend(pid: u32) {
    send(pid, Signal::STOP);
    // Other threads run until the one that gets the signal has a core.
    Patience::PROCESS.poll(|| {
        let threads = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap();
        let mut states = threads
            .flatten()
            .filter_map(|thread| std::fs::read_to_string(thread.path().join("status")).ok());
        let running = states.find(|status| !status.contains("State:\tT") && !status.contains("State:\tZ"));
        running.map_or(Ok(()), Err)
    });
}

/// Process that is suspended with SIGSTOP until the value is dropped.
pub struct SuspendedProcess(u32);

impl SuspendedProcess {
    /// Suspends a node, and waits until all its threads have stopped.
    pub fn begin(server: &Server) -> Self {
        let stopped = Self(server.pid());
        suspend(stopped.0);
        stopped
    }
}

impl Drop for SuspendedProcess {
    fn drop(&mut self) {
        send(self.0, Signal::CONT);
    }
}
