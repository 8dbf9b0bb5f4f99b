//! Removes orphans: files of large blobs without a row, left by uploads that a crash interrupted.
//!
//! The sweep runs after all logs are replayed, and covers only blobs of earlier starts: those of this start may
//! belong to uploads in progress. Orphans are moved to quarantine under their ID and the time (Unix seconds),
//! and removed [`QUARANTINE_S`] later, however often the node starts meanwhile. So a mistake costs
//! space and not data. A blob in quarantine that a row refers to is restored.

use std::io::ErrorKind;
use std::path::Path;
use std::rc::Rc;

use filegrid_base::metrics;
use filegrid_base::trusted_clock::TrustedTime;
use filegrid_tree::{BlobId, Id};

use super::blob::{blob_path, directory_of};
use super::committer::read_row;
use super::{Shared, StoreError, log_directory};
use crate::disk::{DirEntry, Disk, OpenHow};
use crate::limits::QUARANTINE_S;

/// Numbers of files that a sweep has handled.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct SweepStats {
    /// Files moved to quarantine.
    pub quarantined: u64,
    /// Files removed after their time in quarantine.
    pub removed: u64,
    /// Files moved back, since a row refers to them.
    pub restored: u64,
}

/// Moves the orphans of one log to quarantine, after [`clean_quarantine`] has cleaned that up.
///
/// # Errors
///
/// If the disk fails or the tree cannot be read. Nothing is lost then.
pub async fn sweep(
    shared: &Shared,
    disk: &Rc<dyn Disk>,
    log: u8,
    now: TrustedTime,
) -> Result<SweepStats, StoreError> {
    let mut swept = clean_quarantine(shared, disk, log, now).await?;
    let now_s = now.latest_ms().unsigned_abs() / 1000;
    let directory = log_directory(&shared.data, log);
    let quarantine = directory.join("quarantine");
    let blobs = directory.join("blobs");
    for (outer, is_directory) in list(disk, &blobs).await? {
        if !is_directory {
            continue;
        }
        for (inner, is_directory) in list(disk, &blobs.join(&outer)).await? {
            if !is_directory {
                continue;
            }
            let path = blobs.join(&outer).join(&inner);
            let _removals = shared.pins.lock_removals(log).await;
            swept.quarantined += sweep_directory(shared, disk, &path, &quarantine, now_s).await?;
            if let (Ok(outer), Ok(inner)) = (u8::from_str_radix(&outer, 16), u8::from_str_radix(&inner, 16)) {
                let directories = shared.pins.directories(log);
                directories
                    .remove_if_empty(disk.as_ref(), &blobs, (log, outer, inner))
                    .await;
            }
        }
    }
    Ok(swept)
}

/// Removes files whose time in quarantine is over, and restores those that a row refers to.
///
/// # Errors
///
/// If the disk fails or the tree cannot be read. Nothing is lost then.
pub async fn clean_quarantine(
    shared: &Shared,
    disk: &Rc<dyn Disk>,
    log: u8,
    now: TrustedTime,
) -> Result<SweepStats, StoreError> {
    let directory = log_directory(&shared.data, log);
    let (quarantine, blobs) = (directory.join("quarantine"), directory.join("blobs"));
    let mut swept = SweepStats::default();
    for (name, ..) in list(disk, &quarantine).await? {
        let Some((blob, since_s)) = quarantined(&name) else {
            continue;
        };
        let from = quarantine.join(&name);
        let to = blob_path(&blobs, blob);
        // A move may have brought the whole blob since a part of it became an orphan.
        let is_missing = async || {
            disk.open(&to, OpenHow::READ)
                .await
                .is_err_and(|error| error.kind() == ErrorKind::NotFound)
        };
        if read_row(shared.rows.snapshot().as_ref(), blob)?.is_some() && is_missing().await {
            let directories = shared.pins.directories(log);
            let _held = directories
                .make(disk.as_ref(), &blobs, directory_of(log, blob))
                .await?;
            let restore = async {
                directories
                    .sync(disk.as_ref(), &blobs, directory_of(log, blob))
                    .await?;
                disk.rename(&from, &to).await
            };
            restore
                .await
                .map_err(|error| StoreError::disk("restore", &from, &error))?;
            tracing::warn!(%blob, "restored a blob from quarantine: a file refers to it");
            swept.restored += 1;
        } else if now.earliest_ms().unsigned_abs() / 1000 >= since_s.saturating_add(QUARANTINE_S) {
            disk.remove(&from)
                .await
                .map_err(|error| StoreError::disk("remove", &from, &error))?;
            swept.removed += 1;
        }
    }
    Ok(swept)
}

/// Returns the length of all files in the quarantine of a log.
///
/// # Errors
///
/// If the disk fails.
pub async fn quarantined_bytes(shared: &Shared, disk: &Rc<dyn Disk>, log: u8) -> Result<u64, StoreError> {
    let (quarantine, mut bytes) = (log_directory(&shared.data, log).join("quarantine"), 0);
    let entries = list(disk, &quarantine).await?;
    for (name, ..) in entries.iter().filter(|(name, _)| quarantined(name).is_some()) {
        let path = quarantine.join(name);
        let size = disk.open(&path, OpenHow::READ).await.and_then(|file| file.size());
        // The operator may have taken the file.
        bytes += size.unwrap_or(0);
    }
    Ok(bytes)
}

async fn sweep_directory(
    shared: &Shared,
    disk: &Rc<dyn Disk>,
    directory: &Path,
    quarantine: &Path,
    now_s: u64,
) -> Result<u64, StoreError> {
    let mut moved = 0;
    for (name, ..) in list(disk, directory).await? {
        let Some(blob) = blob_named(&name) else { continue };
        let current = blob.start_number() >= shared.state.starts && blob.node() == shared.state.node;
        if current || read_row(shared.rows.snapshot().as_ref(), blob)?.is_some() {
            continue;
        }
        // A deleted blob that is still being read is removed when its pin ends.
        if shared.pins.is_pinned(blob) {
            continue;
        }
        disk.create_dir(quarantine)
            .await
            .map_err(|error| StoreError::disk("create", quarantine, &error))?;
        let from = directory.join(&name);
        match disk
            .rename(&from, &quarantine.join(format!("{name}.{now_s}")))
            .await
        {
            Ok(()) => {
                metrics::mine().blobs_quarantined.add(1);
                moved += 1;
            }
            // Deleted and removed in the meantime.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(StoreError::disk("quarantine", &from, &error)),
        }
    }
    Ok(moved)
}

/// Parses the name of a file in quarantine: blob, and time of the move in Unix seconds.
fn quarantined(name: &str) -> Option<(BlobId, u64)> {
    let (blob, since_s) = name.split_once('.')?;
    Some((blob_named(blob)?, since_s.parse().ok()?))
}

/// Returns the ID of the large blob whose file has a name.
#[must_use]
pub fn blob_named(name: &str) -> Option<BlobId> {
    let id = u128::from_str_radix(name, 16).ok().filter(|_| name.len() == 32)?;
    Some(Id(id.to_be_bytes()))
}

async fn list(disk: &Rc<dyn Disk>, path: &Path) -> Result<Vec<DirEntry>, StoreError> {
    match disk.list(path).await {
        Ok(entries) => Ok(entries),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(StoreError::disk("list", path, &error)),
    }
}
