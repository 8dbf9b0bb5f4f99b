//! Durable changes of names below `DATA`: replaces small files, and moves damaged directories aside.

use std::io;
use std::path::{Path, PathBuf};

pub use filegrid_common::atomic_file::{create, replace, sync_parent};

/// Extension of damaged directories that were moved aside.
pub const DAMAGED: &str = "damaged";

/// Moves a damaged directory to the same path with the extension [`DAMAGED`], and returns that path.
///
/// If an earlier one is there, deletes the new one instead: the earlier one is the most complete.
///
/// # Errors
///
/// If the directory cannot be moved or deleted. It may be missing.
pub fn set_aside(directory: &Path) -> io::Result<PathBuf> {
    let aside = directory.with_extension(DAMAGED);
    let moved = if aside.try_exists()? {
        std::fs::remove_dir_all(directory)
    } else {
        std::fs::rename(directory, &aside)
    };
    match moved {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => sync_parent(directory).map(|()| aside),
    }
}
