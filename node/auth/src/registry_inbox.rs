//! Inbox for changes of the registry that the command line requests.
//!
//! Each is a file in `DATA/registry.inbox`. The node submits them to the metadata cluster, now or after its
//! next start.
//!
//! With the inbox, `filegrid add-user` needs no certificate, and works while the node or the cluster is away.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::{RegistryCommand, decode};
use filegrid_common::{atomic_file, credentials};

use super::registry_file::read_data;

/// Interval of the checks if the node has submitted a change.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of these checks.
const LOOKS: usize = 20;

/// State of a requested change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestState {
    /// The node has submitted it to the cluster.
    Taken,
    /// It waits until the node runs and the cluster is available.
    Waits,
}

/// Requests a change from the node of a `DATA`, and waits up to two seconds until it is submitted.
///
/// # Errors
///
/// If the node's copy of the registry refuses the change or does not exist, or if the request cannot be
/// written.
#[allow(clippy::disallowed_methods, reason = "a plain thread, which may sleep")]
pub fn request_change(data: &Path, command: &RegistryCommand) -> Result<RequestState, Error> {
    read_data(data).map_err(Error::Disk)?.resolve(command)?;
    let path = leave(data, command).map_err(Error::Disk)?;
    for _ in 0..LOOKS {
        if !path.exists() {
            return Ok(RequestState::Taken);
        }
        std::thread::sleep(LOOK_INTERVAL);
    }
    Ok(RequestState::Waits)
}

/// Writes a change to the inbox, durably.
pub(super) fn leave(data: &Path, command: &RegistryCommand) -> Result<PathBuf, String> {
    let directory = directory(data);
    // Names sort in the order of the requests.
    let name = format!("{:020}-{}", clock::now_us(), credentials::random_text(9)?);
    let path = directory.join(format!("{name}.json"));
    let write = || -> std::io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        atomic_file::replace(&path, &serde_json::to_vec(command)?)
    };
    write().map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    Ok(path)
}

/// Change in the inbox.
pub struct InboxEntry {
    path: PathBuf,
    /// The requested change, or the reason why it cannot be read.
    pub command: Result<RegistryCommand, String>,
}

impl InboxEntry {
    /// Removes the change from the inbox after the cluster has accepted or refused it.
    pub fn finish(self) {
        if let Err(error) = std::fs::remove_file(&self.path) {
            tracing::error!(%error, path = %self.path.display(), "cannot remove a finished registry change");
        }
    }
}

/// Returns all changes in the inbox of a `DATA`, in the order of the requests.
pub fn waiting(data: &Path) -> Vec<InboxEntry> {
    let entries = std::fs::read_dir(directory(data)).into_iter().flatten().flatten();
    let mut paths: Vec<_> = entries
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "json"))
        .collect();
    paths.sort();
    let read = |path: PathBuf| {
        let bytes = std::fs::read(&path).map_err(|error| error.to_string());
        let command = bytes.and_then(|bytes| decode::command(&bytes).map_err(|error| error.to_string()));
        InboxEntry { path, command }
    };
    paths.into_iter().map(read).collect()
}

fn directory(data: &Path) -> PathBuf {
    data.join("registry.inbox")
}
