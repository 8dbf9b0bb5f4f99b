//! Data directory of a member: its lock, and the file with the ports in use.
//!
//! # Layout
//!
//! ```text
//! DATA/lock         locked while the member runs
//! DATA/log/         the Raft log
//! DATA/rows/        the rows of the state machine
//! DATA/version      the lowest version that can read the directory, unless all can
//! DATA/members.json the members, and the highest number that one has had
//! DATA/rescue.json  request of `filegrid rescue`, until it is completed
//! DATA/ports.json   ports in use, if the member listens
//! ```

use std::fs::{File, TryLockError};
use std::path::Path;

use crate::atomic_file;
use crate::data_version::check_version;

/// Locks a member's data directory, and checks the version that it needs.
///
/// See [`lock_data_dir`].
///
/// # Errors
///
/// A message that names the directory and the cause, for example that it needs a later version.
pub fn open_data_dir(data: &Path) -> Result<File, String> {
    let lock = lock_data_dir(data)?;
    check_version(data).map(|()| lock)
}

/// Locks a member's data directory, and creates it if it does not exist.
///
/// The lock lasts until the file is dropped. One process at a time can have it.
///
/// # Errors
///
/// A message that names the directory and the cause.
pub fn lock_data_dir(data: &Path) -> Result<File, String> {
    use std::os::unix::fs::DirBuilderExt;
    let failed = |error: std::io::Error| format!("cannot use {}: {error}", data.display());
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(data)
        .map_err(failed)?;
    atomic_file::sync_parent(&data.canonicalize().map_err(failed)?).map_err(failed)?;
    let mut options = File::options();
    let lock = options
        .create(true)
        .write(true)
        .truncate(false)
        .open(data.join("lock"));
    let lock = lock.map_err(failed)?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(TryLockError::WouldBlock) => Err(format!(
            "cannot use {}: it is in use by another process",
            data.display()
        )),
        Err(TryLockError::Error(error)) => Err(failed(error)),
    }
}

/// Writes the ports in use as JSON. Replaces the file atomically.
///
/// # Errors
///
/// A message with the cause, if the file cannot be written.
pub fn write_ports(data: &Path, wire: Option<u16>, metrics: Option<u16>) -> Result<(), String> {
    let ports = [("wire", wire), ("metrics", metrics)];
    let ports = ports
        .iter()
        .filter_map(|(name, port)| Some(format!("\"{name}\":{}", (*port)?)));
    let text = format!("{{{}}}", ports.collect::<Vec<_>>().join(","));
    let file = data.join("ports.json");
    let written = atomic_file::replace(&file, text.as_bytes());
    written.map_err(|error| format!("cannot write {}: {error}", file.display()))
}
