//! Open files and directories of a session.

use filegrid_auth::session_log::Operation;

use super::dir_handle::DirHandle;
use super::packet::HandleId;
use super::read_handle::ReadHandle;
use super::write_handle::Upload;
use crate::limits::SFTP_HANDLES_MAX_COUNT;

/// An open file or directory.
pub(super) enum OpenHandle {
    /// A file for reading.
    Reading(Box<ReadHandle>),
    /// A file for writing.
    Writing(Box<Upload>),
    /// A directory.
    Directory(Box<DirHandle>),
}

impl OpenHandle {
    /// Returns the transfer for the access log; `None` for a directory.
    pub(super) fn operation(&self) -> Option<Operation> {
        match self {
            Self::Reading(reading) => Some(reading.operation()),
            Self::Writing(upload) => Some(upload.operation()),
            Self::Directory(_) => None,
        }
    }
}

/// Table of open files and directories. Handles are never reused.
#[derive(Default)]
pub(super) struct Handles {
    slots: Vec<Slot>,
}

#[derive(Default)]
struct Slot {
    used: u32,
    open: Option<OpenHandle>,
}

impl Handles {
    /// Adds an open file or directory; returns `None` if [`SFTP_HANDLES_MAX_COUNT`] are open.
    pub(super) fn insert(&mut self, open: OpenHandle) -> Option<HandleId> {
        let free = self.slots.iter().position(|slot| slot.open.is_none());
        let place = match free {
            Some(place) => place,
            None if self.slots.len() < SFTP_HANDLES_MAX_COUNT => {
                self.slots.push(Slot::default());
                self.slots.len() - 1
            }
            None => return None,
        };
        let slot = self.slots.get_mut(place)?;
        slot.used = slot.used.wrapping_add(1);
        slot.open = Some(open);
        Some(HandleId((u64::from(slot.used) << 32) | place as u64))
    }

    /// Returns the open file or directory of a handle.
    pub(super) fn get(&mut self, handle: HandleId) -> Option<&mut OpenHandle> {
        self.slot(handle)?.open.as_mut()
    }

    /// Removes a handle and returns its file or directory.
    pub(super) fn remove(&mut self, handle: HandleId) -> Option<OpenHandle> {
        self.slot(handle)?.open.take()
    }

    fn slot(&mut self, HandleId(number): HandleId) -> Option<&mut Slot> {
        let place = usize::try_from(number & u64::from(u32::MAX)).ok()?;
        let slot = self.slots.get_mut(place)?;
        (u64::from(slot.used) == number >> 32).then_some(slot)
    }

    /// Iterates over all open files and directories.
    pub(super) fn iter(&self) -> impl Iterator<Item = &OpenHandle> {
        self.slots.iter().filter_map(|slot| slot.open.as_ref())
    }

    /// Iterates over all open files and directories, mutably.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut OpenHandle> {
        self.slots.iter_mut().filter_map(|slot| slot.open.as_mut())
    }

    /// Removes all handles and returns their files and directories.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = OpenHandle> {
        self.slots.iter_mut().filter_map(|slot| slot.open.take())
    }
}
