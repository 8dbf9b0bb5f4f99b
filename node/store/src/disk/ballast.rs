//! Ballast: a file that reserves disk space for components that cannot reserve their own.
//!
//! Logs and blobs reserve space before they write. The local tree, the embedded member and the state of the
//! node do not: once another program has filled the disk, their next write would end the node, and nobody could
//! delete a file. So the node removes the ballast when little space is free, and writes it again when there is
//! enough. Meanwhile [`RealDisk`](super::RealDisk) reports that much less free space, so that uploads and new
//! segments do not use it. The ballast grows with the local tree, so that an empty node takes little disk.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use filegrid_common::threads;

use super::{DiskSpace, btrfs};
use crate::limits::{
    BALLAST_DISK_PART, BALLAST_MAX_BYTES, BALLAST_MIN_BYTES, BALLAST_TREE_FACTOR, INODES_RESERVE_MAX_COUNT,
    INODES_RESERVE_PART,
};

/// Interval of checks of the free space on a nearly full disk. A fast disk writes about 50 MB in it.
const LOOK_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// The same on a disk with much room, and the interval at which the size of the tree is measured.
const LOOK_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// Highest expected rate at which a disk fills: 8 GB/s.
const FILL_BYTES_PER_MS: u64 = 8_000_000;

/// Subvolume of `DATA` that has the ballast on btrfs.
const SUBVOLUME: &str = "reserve";

/// The ballast of a node.
#[derive(Debug)]
pub struct Ballast {
    data: PathBuf,
    /// Directory of the file.
    directory: PathBuf,
    /// Length for a large tree.
    max_bytes: u64,
    /// Length of the file; 0 where the filesystem cannot reserve space.
    bytes: AtomicU64,
    /// Bytes to reserve once there is room: none or all.
    missing_bytes: AtomicU64,
}

impl Ballast {
    /// Opens the ballast in `DATA`, and releases or reserves it as the free space requires.
    ///
    /// A small disk, or a low `low_water_bytes`, gets a small ballast.
    ///
    /// # Errors
    ///
    /// If the size of the disk cannot be read.
    pub fn open(data: &Path, low_water_bytes: u64) -> io::Result<Arc<Self>> {
        let part = space(data)?.total_bytes / BALLAST_DISK_PART;
        let max_bytes = BALLAST_MAX_BYTES.min(low_water_bytes).min(part);
        let bytes = wanted_bytes(occupied_bytes(&data.join("tree")), max_bytes);
        // The removal of a file frees nothing while a snapshot has it.
        let directory = if btrfs::make_subvolume(data, SUBVOLUME, "ballast").is_ok() {
            let _ = std::fs::remove_file(data.join("ballast"));
            data.join(SUBVOLUME)
        } else {
            data.to_owned()
        };
        let ballast = Self {
            data: data.to_owned(),
            directory,
            max_bytes,
            bytes: AtomicU64::new(bytes),
            missing_bytes: AtomicU64::new(0),
        };
        // A restored copy may have the length without the space.
        let is_whole = |found: std::fs::Metadata| found.len() == bytes && found.blocks() * 512 >= bytes;
        if !std::fs::metadata(ballast.path()).is_ok_and(is_whole) {
            let _ = std::fs::remove_file(ballast.path());
            ballast.missing_bytes.store(bytes, Ordering::Release);
        }
        ballast.adjust();
        Ok(Arc::new(ballast))
    }

    /// Starts a thread that adjusts the ballast while it is in use.
    ///
    /// # Errors
    ///
    /// If no thread can be started.
    pub fn watch(self: &Arc<Self>) -> io::Result<()> {
        let mut unmeasured = Duration::ZERO;
        let step = move |ballast: &Self| {
            let pause = look_interval(ballast.adjust());
            if unmeasured >= LOOK_INTERVAL_MAX {
                unmeasured = Duration::ZERO;
                ballast.grow();
            }
            unmeasured += pause;
            pause
        };
        threads::spawn_paced("ballast", self, step).map(drop)
    }

    /// Returns the free bytes that are kept for the ballast.
    pub(super) fn missing_bytes(&self) -> u64 {
        self.missing_bytes.load(Ordering::Acquire)
    }

    /// Releases or reserves the ballast. Returns the bytes that can be written before a release is due.
    fn adjust(&self) -> u64 {
        let Ok(DiskSpace { free_bytes, .. }) = space(&self.data) else {
            return 0;
        };
        let bytes = self.bytes.load(Ordering::Relaxed);
        match next(free_bytes, self.missing_bytes() == 0, bytes) {
            Some(Step::Release) => self.release(bytes, free_bytes),
            Some(Step::Reserve) => self.reserve(bytes),
            None => return free_bytes.saturating_sub(bytes),
        }
        0
    }

    /// Enlarges the ballast if the tree has grown and the disk has room.
    fn grow(&self) {
        let bytes = self.bytes.load(Ordering::Relaxed);
        if bytes == 0 || bytes == self.max_bytes || self.missing_bytes() > 0 {
            return;
        }
        let wanted = wanted_bytes(occupied_bytes(&self.data.join("tree")), self.max_bytes);
        let has_room = |disk: DiskSpace| matches!(next(disk.free_bytes, false, wanted), Some(Step::Reserve));
        if wanted > bytes && space(&self.data).is_ok_and(has_room) {
            self.bytes.store(wanted, Ordering::Relaxed);
            self.reserve(wanted);
        }
    }

    fn release(&self, bytes: u64, free_bytes: u64) {
        // Set this first, so that uploads can never take the space.
        self.missing_bytes.store(bytes, Ordering::Release);
        let removed = std::fs::remove_file(self.path());
        // Some filesystems free the space only when the removal is durable.
        match removed.and_then(|()| File::open(&self.directory)?.sync_all()) {
            Ok(()) => tracing::warn!(
                free_bytes,
                released_bytes = bytes,
                "the disk is nearly full: released the ballast, so that deletes and downloads continue; free some space"
            ),
            Err(error) => {
                tracing::error!(free_bytes, %error, "cannot release the ballast of a nearly full disk; free some space")
            }
        }
    }

    fn reserve(&self, bytes: u64) {
        let mut how = OpenOptions::new();
        let made = how
            .create(true)
            .truncate(true)
            .write(true)
            .mode(0o600)
            .open(self.path());
        let flags = rustix::fs::FallocateFlags::empty();
        let reserved = made.and_then(|file| Ok(rustix::fs::fallocate(file, flags, 0, bytes)?));
        if let Err(error) = reserved {
            tracing::warn!(%error, "cannot reserve disk space: the node may end if another program fills the disk");
            let _ = std::fs::remove_file(self.path());
            self.bytes.store(0, Ordering::Relaxed);
        }
        self.missing_bytes.store(0, Ordering::Release);
    }

    fn path(&self) -> PathBuf {
        self.directory.join("ballast")
    }
}

/// Returns the time until the next check, in which even a fast disk cannot write `room_bytes`.
fn look_interval(room_bytes: u64) -> Duration {
    Duration::from_millis(room_bytes / FILL_BYTES_PER_MS).clamp(LOOK_INTERVAL_MIN, LOOK_INTERVAL_MAX)
}

/// Returns the length of the ballast for a tree that occupies `tree_bytes`.
///
/// It is a power of two or `max_bytes`, so that it changes rarely.
fn wanted_bytes(tree_bytes: u64, max_bytes: u64) -> u64 {
    let wanted = tree_bytes
        .saturating_mul(BALLAST_TREE_FACTOR)
        .clamp(BALLAST_MIN_BYTES, BALLAST_MAX_BYTES);
    wanted.next_power_of_two().min(max_bytes)
}

/// Returns the disk space that the files below a directory occupy.
pub fn occupied_bytes(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let occupied = entries.map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => occupied_bytes(&entry.path()),
        Ok(found) => found.blocks() * 512,
        // A compaction has removed the file.
        Err(_) => 0,
    });
    occupied.sum()
}

/// Action that the free space requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Release,
    Reserve,
}

/// Returns the required action for a ballast of `bytes`.
///
/// Between the two limits nothing changes, so that the ballast does not flap.
fn next(free_bytes: u64, is_reserved: bool, bytes: u64) -> Option<Step> {
    match is_reserved {
        true => (free_bytes < bytes).then_some(Step::Release),
        false => (free_bytes > 2 * bytes + bytes / 4).then_some(Step::Reserve),
    }
}

/// Returns the space of the filesystem of a path, without free blocks that are reserved for root.
pub(super) fn space(path: &Path) -> io::Result<DiskSpace> {
    let disk = rustix::fs::statvfs(path)?;
    Ok(DiskSpace {
        total_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
        free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
        fuller_backup: None,
        // A filesystem without a limit reports no inodes at all.
        lacks_inodes: disk.f_favail < INODES_RESERVE_MAX_COUNT.min(disk.f_files / INODES_RESERVE_PART),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ballast_goes_before_the_disk_is_full_and_comes_back_once() {
        let mut is_reserved = true;
        let mut steps = Vec::new();
        for free_bytes in (0..=400).rev().chain(0..=400) {
            // Its space is free as long as it is released.
            let free_bytes = if is_reserved { free_bytes } else { free_bytes + 100 };
            if let Some(step) = next(free_bytes, is_reserved, 100) {
                is_reserved = step == Step::Reserve;
                steps.push((free_bytes, step));
            }
        }
        assert_eq!(steps, [(99, Step::Release), (226, Step::Reserve)]);
        assert_eq!(next(0, true, 0), None);
    }

    #[test]
    fn a_fuller_disk_is_checked_more_often() {
        let intervals = [0, 2_000_000_000, u64::MAX].map(|room| look_interval(room).as_millis());
        assert_eq!(intervals, [50, 250, 1000]);
    }

    #[test]
    fn the_ballast_grows_with_the_tree() {
        let data = tempfile::tempdir().unwrap();
        let ballast = Ballast::open(data.path(), BALLAST_MAX_BYTES).unwrap();
        let bytes = || std::fs::metadata(ballast.path()).unwrap().len();
        assert_eq!(bytes(), BALLAST_MIN_BYTES);
        let tables = data.path().join("tree/tables");
        std::fs::create_dir_all(&tables).unwrap();
        std::fs::write(tables.join("1"), vec![1; 10 << 20]).unwrap();
        ballast.grow();
        assert_eq!(bytes(), 2 * BALLAST_MIN_BYTES);
        assert_eq!(wanted_bytes(u64::MAX, BALLAST_MAX_BYTES), BALLAST_MAX_BYTES);
        assert_eq!(wanted_bytes(0, 1 << 20), 1 << 20);
    }

    #[test]
    fn a_copy_without_the_space_is_made_anew() {
        let data = tempfile::tempdir().unwrap();
        let path = data.path().join("ballast");
        File::create(&path).unwrap().set_len(1 << 20).unwrap();
        let ballast = Ballast::open(data.path(), 1 << 20).unwrap();
        assert_eq!(ballast.missing_bytes(), 0);
        assert!(std::fs::metadata(ballast.path()).unwrap().blocks() >= 2048);
    }
}
