//! Removes files on a thread, since freeing the extents of a large file blocks for a while.

use std::io;
use std::path::PathBuf;
use std::sync::{OnceLock, mpsc};

use filegrid_common::threads;
use futures::channel::oneshot;

struct Job {
    path: PathBuf,
    done: oneshot::Sender<io::Result<()>>,
}

static QUEUE: OnceLock<mpsc::Sender<Job>> = OnceLock::new();

/// Removes a file without blocking the shard. The removal continues if the caller stops waiting.
///
/// # Errors
/// Those of `unlink(2)`.
pub async fn unlink(path: PathBuf) -> io::Result<()> {
    let (done, result) = oneshot::channel();
    QUEUE
        .get_or_init(start)
        .send(Job { path, done })
        .map_err(|_| gone())?;
    result.await.unwrap_or_else(|_| Err(gone()))
}

fn start() -> mpsc::Sender<Job> {
    let (sender, jobs) = mpsc::channel::<Job>();
    let work = move || {
        for Job { path, done } in jobs {
            // The caller may have stopped waiting.
            let _ = done.send(std::fs::remove_file(path));
        }
    };
    if let Err(error) = threads::spawn("unlink", work) {
        tracing::error!(%error, "cannot start the thread that removes files; restart the node");
    }
    sender
}

fn gone() -> io::Error {
    io::Error::other("cannot remove the file: the thread for it has ended")
}
