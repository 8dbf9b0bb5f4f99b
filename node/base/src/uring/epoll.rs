//! The runtime on epoll: tokio on the thread of the shard, and further threads for files.
//!
//! The epoll driver of monoio would block the shard during each access to a file. The threads for files run on the core
//! of their shard, because waking another core costs more than writing a small file.

use std::io;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::runtime::{Builder, LocalOptions};
use tokio::task::{coop, spawn_blocking};

/// Threads of a shard for files. They start when needed, and inherit its core.
///
/// With fewer, the log would wait for reads from a slow disk. Containers limit the number of threads.
const FILE_THREADS_MAX_COUNT: usize = 32;

/// Runs `main` to its end. Then drops all other tasks, and waits for file operations that have begun.
pub(super) fn run<F: Future>(main: impl FnOnce() -> F) -> io::Result<F::Output> {
    let runtime = Builder::new_current_thread()
        .enable_io()
        .enable_time()
        .max_blocking_threads(FILE_THREADS_MAX_COUNT)
        .thread_name("files")
        .build_local(LocalOptions::default())?;
    Ok(runtime.block_on(async { main().await }))
}

/// Waits until a descriptor is ready for `interest`, which `events` describes to `poll(2)`.
pub(super) async fn ready(fd: &AsyncFd<OwnedFd>, interest: Interest, events: PollFlags) -> io::Result<()> {
    loop {
        // Lets other tasks run now and then, even if the descriptor is always ready.
        coop::consume_budget().await;
        let mut event = fd.ready(interest).await?;
        // epoll reports only changes, and plain system calls may have used up the last one.
        if is_ready(fd.as_fd(), events)? {
            return Ok(());
        }
        // A change after the poll is not lost: epoll reports it once this task waits.
        event.clear_ready();
    }
}

/// Returns true if a descriptor has one of `events` or an error. Does not wait.
pub(super) fn is_ready(fd: BorrowedFd<'_>, events: PollFlags) -> io::Result<bool> {
    let mut polled = [PollFd::new(&fd, events)];
    Ok(retry_on_intr(|| poll(&mut polled, Some(&Timespec::default())))? > 0)
}

/// Runs a file operation in a thread. It runs to its end even if nobody waits for the result.
pub(super) async fn in_thread<T: Send + 'static>(
    operation: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    Ok(spawn_blocking(operation).await?)
}
