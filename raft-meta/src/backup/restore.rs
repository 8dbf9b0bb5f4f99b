//! Creates the data directory of a member from a backup.
//!
//! The restored members form a new cluster, which continues from the state of the backup.
//!
//! The first entry of that cluster is named after the checksum of the backup, so that members restored from different
//! backups are not taken for equal.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::Path;
use std::sync::Arc;

use filegrid_common::atomic_file::{sync_parent, unfinished};
use filegrid_common::data_dir::open_data_dir;

use super::{BackupError, BackupReader, Header};
use crate::cluster_state::{MetadataStore, restored_row};
use crate::raft::first_mark;
use crate::state_machine::StateMachine as _;

/// Creates the directory `data` from the backup in `file`, for a cluster of `members`. Blocks.
///
/// `data` must not exist. All members of a cluster must be restored from the same file with the same `members`.
///
/// # Ensures
///
/// Starts of nodes that the old cluster admitted, before or after the backup, have lower epochs than those that
/// the new cluster admits.
///
/// # Crash
///
/// `data` appears only when its content is durable. An interrupted attempt leaves a directory beside it, which
/// the next attempt removes.
///
/// # Errors
///
/// If the backup is damaged or incomplete, if `data` exists, or if an I/O operation fails.
pub fn restore(file: &Path, data: &Path, members: &BTreeMap<u64, String>) -> Result<Header, BackupError> {
    if members.is_empty() {
        return Err(BackupError::Refused(
            "members: must have at least one member".to_owned(),
        ));
    }
    if data.try_exists()? {
        return Err(BackupError::Refused(
            "the directory already exists; choose a new one".to_owned(),
        ));
    }
    // Verify the whole backup first, so that a damaged one creates nothing.
    BackupReader::open(open(file)?)?.verify()?;
    let sum = sum_of(file)?;
    let fresh = unfinished(data);
    if fresh.try_exists()? {
        std::fs::remove_dir_all(&fresh)?;
    }
    let lock = open_data_dir(&fresh).map_err(BackupError::Refused)?;
    let header = fill(&fresh, BackupReader::open(open(file)?)?, sum, members)?;
    drop(lock);
    File::open(&fresh)?.sync_all()?;
    std::fs::rename(&fresh, data)?;
    sync_parent(&data.canonicalize()?)?;
    Ok(header)
}

fn fill<R: Read>(
    home: &Path,
    mut backup: BackupReader<R>,
    sum: u32,
    members: &BTreeMap<u64, String>,
) -> Result<Header, BackupError> {
    let store = Arc::new(MetadataStore::open(&home.join("rows"))?);
    let mut install = store.install()?;
    while let Some(rows) = backup.next_rows()? {
        let rows = rows.into_iter().map(|(key, value)| restored_row(key, value));
        install.put(rows.collect::<Result<_, _>>()?)?;
    }
    let header = backup.header().clone();
    install.finish(&first_mark(header.applied, sum, members))?;
    Ok(header)
}

fn open(file: &Path) -> Result<BufReader<File>, BackupError> {
    Ok(BufReader::with_capacity(1 << 20, File::open(file)?))
}

/// Returns the CRC32 of a whole file.
fn sum_of(file: &Path) -> Result<u32, BackupError> {
    let mut from = open(file)?;
    let mut sum = crc32fast::Hasher::new();
    let mut bytes = vec![0; 1 << 16];
    loop {
        let read = from.read(&mut bytes)?;
        if read == 0 {
            return Ok(sum.finalize());
        }
        sum.update(bytes.get(..read).unwrap_or_default());
    }
}
