//! Selects the live one of several row directories.
//!
//! # Layout
//!
//! Directories `rows-NUMBER`, and a file `current` with the name of the live one and a line feed.
//!
//! # Crash
//!
//! `current` is replaced atomically. It is written before the first directory is created. So if `current` is
//! missing, there must be no row directory.

use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use filegrid_common::atomic_file;

use crate::state_machine::MachineError;

/// Returns the live directory, which may not exist yet. Removes all others.
pub(super) fn current(home: &Path) -> Result<PathBuf, MachineError> {
    std::fs::create_dir_all(home).map_err(|error| failed("create", home, &error))?;
    let pointer = home.join("current");
    let name = match std::fs::read_to_string(&pointer) {
        Ok(name) => name.trim_end().to_owned(),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            if let Some(found) = numbered(home)?.into_iter().next() {
                return Err(MachineError::Damaged(format!(
                    "{} exists, but {} is missing",
                    found.display(),
                    pointer.display()
                )));
            }
            let first = "rows-1".to_owned();
            point(home, &home.join(&first))?;
            first
        }
        Err(error) => return Err(failed("read", &pointer, &error)),
    };
    let live = home.join(name);
    for other in numbered(home)?.iter().filter(|other| **other != live) {
        std::fs::remove_dir_all(other).map_err(|error| failed("remove", other, &error))?;
    }
    Ok(live)
}

/// Returns the path for a new directory.
pub(super) fn fresh(home: &Path) -> Result<PathBuf, MachineError> {
    let highest = numbered(home)?.iter().filter_map(|path| number(path)).max();
    Ok(home.join(format!("rows-{}", highest.unwrap_or(0) + 1)))
}

/// Makes a directory the live one.
pub(super) fn point(home: &Path, live: &Path) -> Result<(), MachineError> {
    let pointer = home.join("current");
    let name = live.file_name().unwrap_or_default().to_string_lossy();
    let replaced = atomic_file::replace(&pointer, format!("{name}\n").as_bytes());
    replaced.map_err(|error| failed("replace", &pointer, &error))
}

pub(super) fn sync(directory: &Path) -> Result<(), MachineError> {
    let synced = File::open(directory).and_then(|directory| directory.sync_all());
    synced.map_err(|error| failed("sync", directory, &error))
}

fn numbered(home: &Path) -> Result<Vec<PathBuf>, MachineError> {
    let entries = std::fs::read_dir(home).map_err(|error| failed("list", home, &error))?;
    let paths = entries.map(|entry| entry.map(|entry| entry.path()));
    let paths: Vec<_> = paths
        .collect::<Result<_, _>>()
        .map_err(|error| failed("list", home, &error))?;
    Ok(paths.into_iter().filter(|path| number(path).is_some()).collect())
}

fn number(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.strip_prefix("rows-")?.parse().ok()
}

fn failed(verb: &str, path: &Path, error: &std::io::Error) -> MachineError {
    MachineError::Disk(format!("cannot {verb} {}: {error}", path.display()))
}
