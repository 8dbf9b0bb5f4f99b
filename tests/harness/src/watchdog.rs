//! Timeout of black-box tests, which `cargo test` lacks.
//!
//! A thread cannot be stopped. So the watchdog names the test that hangs, kills the processes that the test program
//! has started, and ends the test program.

use std::io::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

use rustix::process::getpid;

use crate::process::{children_of, kill_tree};

/// Timeout of a test. It exceeds those of the single waits, which explain a failure better.
const TIMEOUT_S: u64 = 600;
/// Timeout in a run with ignored tests, of which the soak takes 80 minutes.
const IGNORED_TIMEOUT_S: u64 = 4 * 3600;
/// Variable that replaces both timeouts.
pub const TIMEOUT_VARIABLE: &str = "TEST_TIMEOUT_S";

/// True while tests wait for Cargo.
static IS_PAUSED: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// Channel that closes when the test's thread ends.
    static RUNNING: Option<Sender<()>> = start();
}

/// Starts the timeout of the current test, unless it runs already.
///
/// The harness calls this whenever it starts a process, connects or polls.
pub fn watch() {
    // The thread may be ending.
    let _ = RUNNING.try_with(|_| ());
}

/// Runs an action whose time counts for no test.
pub(crate) fn paused<T>(act: impl FnOnce() -> T) -> T {
    IS_PAUSED.store(true, Ordering::Relaxed);
    let result = act();
    IS_PAUSED.store(false, Ordering::Relaxed);
    result
}

fn start() -> Option<Sender<()>> {
    // The thread of a test has the test's name. Threads that a test starts have none.
    let test = std::thread::current().name()?.to_owned();
    let (running, ended) = mpsc::channel();
    std::thread::spawn(move || {
        let (timeout_s, mut elapsed_s) = (timeout_s(), 0);
        while ended.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
            elapsed_s += u64::from(!IS_PAUSED.load(Ordering::Relaxed));
            if elapsed_s >= timeout_s {
                give_up(&test, timeout_s);
            }
        }
    });
    Some(running)
}

fn timeout_s() -> u64 {
    if let Ok(seconds) = std::env::var(TIMEOUT_VARIABLE) {
        return seconds.parse().unwrap();
    }
    let runs_ignored = std::env::args_os().any(|word| word == "--ignored" || word == "--include-ignored");
    if runs_ignored {
        IGNORED_TIMEOUT_S
    } else {
        TIMEOUT_S
    }
}

fn give_up(test: &str, timeout_s: u64) -> ! {
    // The test program would capture the output of `eprintln!`, and never show it.
    let _ = writeln!(
        std::io::stderr(),
        "\ntest {test} has not ended after {timeout_s} s"
    );
    // Without its servers the test might end, and pass. It cannot report that while the output is locked.
    let _output = std::io::stdout().lock();
    children_of(getpid()).into_iter().for_each(kill_tree);
    std::process::exit(101)
}
