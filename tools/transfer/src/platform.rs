//! The calls that only Linux has. A port to another Unix replaces this module.

use std::io;
use std::os::fd::AsFd;

/// Makes all writes to the filesystem of a file durable.
///
/// That is much faster than a sync of each small file.
pub(crate) fn sync_filesystem(file: impl AsFd) -> io::Result<()> {
    Ok(rustix::fs::syncfs(file)?)
}
