//! Puts a downloaded file in its place, with the permissions of the file that it replaces.

use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, fchown};

use rustix::fs::{FileType, Stat};

use super::spelling::fold;
use super::{Pull, Wanted};
use crate::error::TransferError;
use crate::local::{LocalEntry, set_time};
use crate::split_path;

/// Unfinished file beside its place.
pub(super) struct Download {
    pub(super) file: File,
    replaced: Option<Stat>,
}

impl Download {
    /// Opens the unfinished file for a place. It `keeps_content` that an earlier attempt has left.
    pub(super) fn open(place: &LocalEntry, keeps_content: bool) -> io::Result<Self> {
        let replaced = place
            .stat()
            .ok()
            .filter(|stat| FileType::from_raw_mode(stat.st_mode).is_file());
        let (unfinished, mode) = (
            place.unfinished()?,
            if replaced.is_some() { 0o600 } else { 0o666 },
        );
        let file = match unfinished.create(mode, keeps_content) {
            // A killed pull may have made it read-only.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied && unfinished.remove().is_ok() => {
                unfinished.create(mode, keeps_content)
            }
            created => created,
        };
        Ok(Self {
            file: file?,
            replaced,
        })
    }

    /// Sets the time of the complete file, and its owner and mode as far as the user and the disk allow.
    pub(super) fn set_attributes(&self, modified_ms: i64) -> io::Result<()> {
        set_time(&self.file, modified_ms)?;
        if let Some(replaced) = &self.replaced {
            let mut mode = replaced.st_mode & 0o777;
            // Another group gets no more than everybody had.
            if fchown(&self.file, None, Some(replaced.st_gid)).is_err() {
                mode &= 0o707 | (mode & 0o007) << 3;
            }
            let _ = self.file.set_permissions(Permissions::from_mode(mode));
            let _ = fchown(&self.file, Some(replaced.st_uid), None);
        }
        Ok(())
    }
}

impl Pull<'_> {
    /// Gives a durable download its name.
    pub(super) fn put_in_place(&self, file: &Wanted) -> Result<(), TransferError> {
        let place = self.destination.place(&file.path)?;
        // Two new names that the disk confuses take turns, so that the second one finds the first.
        let hash = crc32fast::hash(fold(split_path(&file.path).1).as_bytes()) as usize;
        let _turn = self
            .name_locks
            .get(hash % self.name_locks.len())
            .map(|lock| lock.lock());
        if file.is_new && place.exists()? {
            self.claim(&place, &file.path)?;
        }
        Ok(place.unfinished()?.rename_to(&place)?)
    }
}
