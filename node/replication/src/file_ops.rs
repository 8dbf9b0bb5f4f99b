//! Executes the operations of a primary's store on the disk of another replica. Everything here blocks.

use std::io;
use std::path::{Path, PathBuf};

use filegrid_base::limits::BLOCK_BYTES;
use filegrid_base::uring::AlignedBuf;
use filegrid_store::{StoredFiles, large_blob_path};
use filegrid_tree::BlobId;

use crate::frame::{FileOp, check_path, invalid};
use crate::limits::PAYLOAD_MAX_BYTES;
use crate::staging::Staging;
use crate::system::fs::{self, File};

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
        FileOp::Create(path) => File::create(&file(path)?)?.set_size(0),
        FileOp::CreateDir(path) if staging.is_some() => create_directories(&directory(path)?),
        FileOp::CreateDir(path) => create_directory(&directory(path)?),
        FileOp::SyncDir(path) => fs::sync_dir(&directory(path)?),
        FileOp::Rename(from, to) => excuse_missing_blob(op, fs::rename(file(from)?, file(to)?)),
        FileOp::Remove(path) => ignore_missing(fs::remove_file(file(path)?)),
        FileOp::Write {
            path,
            offset,
            length,
            is_durable,
        } => {
            fill(payload, *length)?;
            match fs::write(&file(path)?, *offset, payload, *is_durable) {
                // The upload was cancelled, and its removal has come first. A sync would fail.
                written if !is_durable => ignore_missing(written),
                written => written,
            }
        }
        FileOp::Sync(path) => File::open_to_write(&file(path)?)?.sync(),
        FileOp::Allocate { path, offset, length } => {
            let opened = File::open_to_write(&file(path)?);
            excuse_missing_blob(op, opened.and_then(|file| file.allocate(*offset, *length)))
        }
        FileOp::Truncate { path, length } => {
            let opened = File::open_to_write(&file(path)?);
            excuse_missing_blob(op, opened.and_then(|file| file.set_size(*length)))
        }
    }
}

/// Accepts that this replica lacks a blob that nobody needs. A sync of it would fail.
///
/// The removal of a cancelled upload may have come first, and the journal may have lost the name of an orphan.
pub(crate) fn excuse_missing_blob(op: &FileOp, result: io::Result<()>) -> io::Result<()> {
    if op.is_on_blob() {
        ignore_missing(result)
    } else {
        result
    }
}

/// Replaces an empty payload by the zeros that it stands for.
pub(crate) fn fill(payload: &mut AlignedBuf, length: usize) -> io::Result<()> {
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

/// Reads a range of a file; empty if that fails.
pub(crate) fn read(path: &Path, offset: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length.min(PAYLOAD_MAX_BYTES)];
    match Files.read_at(path, &mut bytes, offset) {
        Ok(read) if read == length => bytes,
        Ok(_) | Err(_) => Vec::new(),
    }
}

/// Reads a range of a file. Bytes behind its end are zeros.
///
/// Bad blocks are zeros too, and make the second result false. If all are bad, the whole disk may have failed.
pub(crate) fn read_past_bad_blocks(file: &File, offset: u64, length: usize) -> io::Result<(Vec<u8>, bool)> {
    let mut bytes = vec![0; length];
    let error = match file.read_at(&mut bytes, offset) {
        Err(error) if error.raw_os_error() == Some(libc::EIO) => error,
        read => return read.map(|_| (bytes, true)),
    };
    let blocks = bytes.chunks_mut(BLOCK_BYTES).zip((offset..).step_by(BLOCK_BYTES));
    let good_count = blocks
        .filter_map(|(block, offset)| file.read_at(block, offset).ok())
        .count();
    if good_count == 0 {
        return Err(error);
    }
    Ok((bytes, good_count == length.div_ceil(BLOCK_BYTES)))
}

/// Returns the path of a large blob in one of the logs below `root`. Its row does not name the log.
pub(crate) fn find_blob(root: &Path, logs: &[PathBuf], blob: BlobId) -> io::Result<Option<PathBuf>> {
    for path in logs.iter().map(|log| large_blob_path(log, blob)) {
        if fs::exists(&root.join(&path))? {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

/// Returns true if a path is in the directory with the segments of a log.
pub(crate) fn is_segment(path: &Path) -> bool {
    path.parent().is_some_and(|parent| parent.ends_with("log"))
}

/// The files of all replicas, for their fingerprints.
pub(crate) struct Files;

impl StoredFiles for Files {
    fn size(&self, path: &Path) -> io::Result<u64> {
        File::open(path)?.size()
    }

    fn read_at(&self, path: &Path, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        File::open(path)?.read_at(buffer, offset)
    }
}

/// Returns the names of the files and of the directories in a directory.
pub(crate) fn list(directory: &Path) -> io::Result<(Vec<String>, Vec<String>)> {
    let (mut files, mut directories) = (Vec::new(), Vec::new());
    for (name, is_directory) in fs::list(directory)? {
        if is_directory {
            &mut directories
        } else {
            &mut files
        }
        .push(name);
    }
    Ok((files, directories))
}

fn create_directory(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created,
    }
}

/// Creates a directory and those above it, durably.
pub(crate) fn create_directories(path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent() else {
        return Ok(());
    };
    if fs::exists(path)? {
        return Ok(());
    }
    create_directories(parent)?;
    create_directory(path)?;
    fs::sync_dir(parent)
}

pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    fs::sync_dir(path.parent().unwrap_or(path))
}

pub(crate) fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
