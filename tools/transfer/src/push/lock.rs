//! Lock that keeps a second push away.

use std::fs::File;
use std::io;

use rustix::fs::{FlockOperation, flock, fstat};
use rustix::io::Errno;

use crate::local::{LocalEntry, is_absent};

/// Locked file, which is removed with this value. The system ends the lock of a killed process.
pub(super) struct LockFile {
    entry: LocalEntry,
    _file: File,
}

impl LockFile {
    /// Takes the lock. If another process has it, this one `waits`, or returns `None`.
    pub(super) fn take(entry: LocalEntry, waits: bool) -> io::Result<Option<Self>> {
        let operation = match waits {
            true => FlockOperation::LockExclusive,
            false => FlockOperation::NonBlockingLockExclusive,
        };
        loop {
            let file = entry.create(0o600, true)?;
            match flock(&file, operation) {
                Err(Errno::WOULDBLOCK) => return Ok(None),
                locked => locked?,
            }
            // The last holder may have removed the file after it was opened here.
            match entry.stat() {
                Ok(named) if named.st_ino == fstat(&file)?.st_ino => {
                    return Ok(Some(Self { entry, _file: file }));
                }
                Err(error) if !is_absent(&error) => return Err(error),
                _ => {}
            }
        }
    }
}

impl Drop for LockFile {
    fn drop(&mut self) {
        let _ = self.entry.remove();
    }
}
