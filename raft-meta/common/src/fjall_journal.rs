//! Syncs the journal of a fjall database without blocking its writers.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use fjall::{Database, PersistMode};

/// Syncs everything that was written to a database.
///
/// Syncs the journal through a separate file descriptor: fjall would hold the lock that each write needs.
///
/// # Errors
///
/// I/O errors of the disk. It stays unknown then which writes are durable.
pub fn sync_journal(database: &Database, directory: &Path) -> fjall::Result<()> {
    database.persist(PersistMode::Buffer)?;
    if let Some(journal) = newest_journal(directory)? {
        match File::open(journal) {
            Ok(journal) => journal.sync_data()?,
            // The journal was full and was removed, because all its rows are in synced tables.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error.into()),
        }
    }
    // The kernel reports a failed write only once. If fjall received that report, this call fails.
    database.persist(PersistMode::Buffer)
}

/// Finds the current journal. A full journal is synced before the next one begins.
fn newest_journal(directory: &Path) -> io::Result<Option<PathBuf>> {
    let mut newest: Option<(u64, PathBuf)> = None;
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        let number = name
            .to_str()
            .and_then(|name| name.strip_suffix(".jnl")?.parse().ok());
        if let Some(number) = number
            && newest.as_ref().is_none_or(|(highest, _)| number > *highest)
        {
            newest = Some((number, entry.path()));
        }
    }
    Ok(newest.map(|(_, path)| path))
}
