//! Executes the operations of a primary's store on the disk of another replica. Everything here blocks.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;

use filegrid_base::limits::BLOCK_BYTES;
use filegrid_base::uring::AlignedBuf;
use filegrid_common::atomic_file::sync_parent;

use crate::frame::{FileOp, check_path, invalid};
use crate::limits::PAYLOAD_MAX_BYTES;
use crate::staging::Staging;

/// Executes an operation below `root`. During a catch-up, files are those of `staging`.
///
/// An operation may repeat an effect that the catch-up has copied.
pub(crate) fn execute(
    root: &Path,
    staging: Option<&Staging>,
    op: &FileOp,
    payload: &mut AlignedBuf,
) -> io::Result<()> {
    let directory = |path| Ok::<_, io::Error>(root.join(check_path(path)?));
    let file = |path| match staging {
        Some(staging) => Ok(staging.staged(check_path(path)?)),
        None => directory(path),
    };
    match op {
        // This replica may have a file that a crash has left, and the primary has not.
        FileOp::Create(path) => options().create(true).truncate(true).open(file(path)?).map(drop),
        FileOp::CreateDir(path) if staging.is_some() => create_directories(&directory(path)?),
        FileOp::CreateDir(path) => match fs::create_dir(directory(path)?) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            created => created,
        },
        FileOp::SyncDir(path) => File::open(directory(path)?)?.sync_all(),
        FileOp::Rename(from, to) => fs::rename(file(from)?, file(to)?),
        FileOp::Remove(path) => ignore_missing(fs::remove_file(file(path)?)),
        FileOp::Write {
            path,
            offset,
            length,
            is_durable,
        } => {
            fill(payload, *length)?;
            match write(&file(path)?, *offset, payload, *is_durable) {
                // The upload was cancelled, and its removal has come first. A sync would fail.
                written if !is_durable => ignore_missing(written),
                written => written,
            }
        }
        FileOp::Sync(path) => options().open(file(path)?)?.sync_data(),
        FileOp::Allocate { path, offset, length } => {
            allocate(&options().open(file(path)?)?, *offset, *length)
        }
        FileOp::Truncate { path, length } => options().open(file(path)?)?.set_len(*length),
    }
}

/// Replaces an empty payload by the zeros that it stands for.
fn fill(payload: &mut AlignedBuf, length: usize) -> io::Result<()> {
    if payload.is_empty() && length <= PAYLOAD_MAX_BYTES {
        *payload = AlignedBuf::with_capacity(length);
        payload.resize_zeroed(length);
    }
    if payload.len() == length {
        Ok(())
    } else {
        Err(invalid("a write has another length than it announces"))
    }
}

/// Writes past the page cache where that is possible: nobody reads a backup.
fn write(path: &Path, offset: u64, bytes: &[u8], is_durable: bool) -> io::Result<()> {
    let flags = if is_durable { libc::O_DSYNC } else { 0 };
    let is_aligned = offset.is_multiple_of(BLOCK_BYTES as u64) && bytes.len().is_multiple_of(BLOCK_BYTES);
    let direct = if is_aligned { libc::O_DIRECT } else { 0 };
    let file = match options().custom_flags(flags | direct).open(path) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => options().custom_flags(flags).open(path),
        opened => opened,
    };
    file?.write_all_at(bytes, offset)
}

/// Reads a range of a file; empty if that fails.
pub(crate) fn read(path: &Path, offset: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length.min(PAYLOAD_MAX_BYTES)];
    let read = File::open(path).and_then(|file| file.read_exact_at(&mut bytes, offset));
    read.map_or_else(|_| Vec::new(), |()| bytes)
}

pub(crate) fn options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).mode(0o600);
    options
}

pub(crate) fn allocate(file: &File, offset: u64, length: u64) -> io::Result<()> {
    if length == 0 {
        return Ok(());
    }
    match rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), offset, length) {
        // Without `fallocate`, writes allocate the space.
        Err(rustix::io::Errno::OPNOTSUPP) => Ok(()),
        allocated => Ok(allocated?),
    }
}

/// Creates a directory and those above it, durably.
pub(crate) fn create_directories(path: &Path) -> io::Result<()> {
    let missing: Vec<_> = path
        .ancestors()
        .take_while(|path| !path.as_os_str().is_empty() && !path.exists())
        .collect();
    fs::create_dir_all(path)?;
    missing.into_iter().try_for_each(sync_parent)
}

pub(crate) fn free_bytes(path: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(path)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

pub(crate) fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
