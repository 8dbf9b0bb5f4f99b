//! Counters of the measured disk, and treatment of the servers' files between rounds.

use std::fs::File;
use std::io;
use std::path::Path;
use std::time::Duration;

use loadtest::clock;
use rustix::fs::{Advice, fadvise, major, minor, stat, statvfs, syncfs};

/// Unit of the statistics of all block devices.
const SECTOR_BYTES: u64 = 512;

/// Returns the used bytes of the filesystem that contains `directory`, or 0 if they are unknown.
pub(crate) fn used_bytes(directory: &Path) -> u64 {
    statvfs(directory).map_or(0, |space| {
        space.f_blocks.saturating_sub(space.f_bfree) * space.f_frsize
    })
}

/// Writes back all dirty pages, and returns the bytes written to the device of `directory` so far.
///
/// Returns `None` if the filesystem has no single block device.
pub(crate) fn written_bytes(directory: &Path) -> Option<u64> {
    rustix::fs::sync();
    let device = stat(directory).ok()?.st_dev;
    let path = format!("/sys/dev/block/{}:{}/stat", major(device), minor(device));
    let counters = std::fs::read_to_string(path).ok()?;
    let sectors: u64 = counters.split_whitespace().nth(6)?.parse().ok()?;
    Some(sectors * SECTOR_BYTES)
}

/// Writes back and flushes the filesystem that contains `directory`, and returns how long that took.
pub(crate) fn flush(directory: &Path) -> Result<Duration, String> {
    let begun = clock::now();
    File::open(directory)
        .and_then(|opened| Ok(syncfs(opened)?))
        .map_err(|error| format!("cannot flush the filesystem of {}: {error}", directory.display()))?;
    Ok(begun.elapsed())
}

/// Removes the content of all files below a directory from the page cache. It must be on the disk.
pub(crate) fn evict(directory: &Path) -> Result<(), String> {
    visit(directory, &|path| {
        Ok(fadvise(File::open(path)?, 0, None, Advice::DontNeed)?)
    })
    .map_err(|error| format!("cannot empty the page cache: {error}"))
}

/// Truncates all files below a directory.
///
/// Deleting them would distort later rounds: ext4 creates files slowly after it has freed many inodes.
pub(crate) fn free(directory: &Path) -> Result<(), String> {
    visit(directory, &|path| File::create(path).map(drop))
        .map_err(|error| format!("cannot truncate the files in {}: {error}", directory.display()))
}

/// Calls `each` for all regular files below a directory, without following links.
fn visit(directory: &Path, each: &dyn Fn(&Path) -> io::Result<()>) -> io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let visited = match entry.file_type()? {
            kind if kind.is_dir() => visit(&entry.path(), each),
            kind if kind.is_file() => each(&entry.path()),
            _ => Ok(()),
        };
        match visited {
            // The server may delete a file meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            other => other?,
        }
    }
    Ok(())
}
