//! Open files and directories of a session.

use filegrid_auth::session_log::Operation;
use filegrid_base::error::Error;
use filegrid_tree::TreePath;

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
    /// A file that another handle of the session is writing.
    Joined(JoinedHandle),
    /// A directory.
    Directory(Box<DirHandle>),
}

/// Further handle of a file in writing, which programs on a mounted directory open.
pub(super) struct JoinedHandle {
    /// See [`Upload::number`].
    pub(super) number: u64,
    pub(super) writes: bool,
    pub(super) appends: bool,
}

impl OpenHandle {
    /// Returns the transfer for the access log; `None` for a handle without one.
    pub(super) fn operation(&self) -> Option<Operation> {
        match self {
            Self::Reading(reading) => Some(reading.operation()),
            Self::Writing(upload) => Some(upload.operation()),
            Self::Joined(_) | Self::Directory(_) => None,
        }
    }
}

/// Table of open files and directories. Handles are never reused.
#[derive(Default)]
pub(super) struct Handles {
    slots: Vec<Slot>,
    /// Last number of a file with several handles.
    last_number: u64,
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

    /// Returns the open file or directory of a handle: for a joined one the file in writing.
    pub(super) fn get(&mut self, handle: HandleId) -> Option<&mut OpenHandle> {
        let Some(OpenHandle::Joined(joined)) = &self.slot(handle)?.open else {
            return self.slot(handle)?.open.as_mut();
        };
        let number = joined.number;
        self.iter_mut()
            .find(|open| matches!(open, OpenHandle::Writing(upload) if upload.number == number))
    }

    /// Returns the number of the file in writing at a path, for a further handle; `None` if there is none.
    pub(super) fn join(&mut self, path: &TreePath) -> Result<Option<u64>, Error> {
        self.last_number += 1;
        let next = self.last_number;
        for upload in self.uploads().filter(|upload| upload.is_at(path)) {
            if upload.is_current()? {
                if upload.number == 0 {
                    upload.number = next;
                }
                return Ok(Some(upload.number));
            }
        }
        Ok(None)
    }

    /// Iterates over the further handles of a file in writing.
    pub(super) fn joined(&mut self, number: u64) -> impl Iterator<Item = &mut OpenHandle> {
        self.iter_mut()
            .filter(move |open| matches!(open, OpenHandle::Joined(joined) if joined.number == number))
    }

    /// Returns the file of a handle that may write, and true if its writes go to the end.
    pub(super) fn writer(&mut self, handle: HandleId) -> Option<(&mut Upload, bool)> {
        let appends = match self.slot(handle)?.open.as_ref()? {
            OpenHandle::Writing(upload) => upload.appends(),
            OpenHandle::Joined(joined) if joined.writes => joined.appends,
            _ => return None,
        };
        match self.get(handle)? {
            OpenHandle::Writing(upload) => Some((upload, appends)),
            _ => None,
        }
    }

    /// Returns the file that this session is writing at a path.
    ///
    /// It exists for this session, although other clients do not see it yet.
    pub(super) fn upload_at(&mut self, path: &TreePath) -> Option<&mut Upload> {
        self.uploads().find(|upload| upload.is_at(path))
    }

    /// Iterates over the files in writing.
    pub(super) fn uploads(&mut self) -> impl Iterator<Item = &mut Upload> {
        self.iter_mut().filter_map(|open| match open {
            OpenHandle::Writing(upload) => Some(&mut **upload),
            _ => None,
        })
    }

    /// Lets the files in writing at or below a path follow its move.
    pub(super) fn follow_move(&mut self, from: &TreePath, to: &TreePath) {
        for upload in self.uploads() {
            if let Some(below) = upload.path().strip_prefix(from) {
                upload.set_path(to.join(&below));
            }
        }
    }

    /// Removes a handle and returns its file or directory.
    ///
    /// A file that a further handle writes passes to that one, so that it is published when the last one is closed.
    pub(super) fn remove(&mut self, handle: HandleId) -> Option<OpenHandle> {
        let mut upload = match self.slot(handle)?.open.take()? {
            OpenHandle::Writing(upload) => upload,
            other => return Some(other),
        };
        for open in self.iter_mut() {
            if let OpenHandle::Joined(joined) = open
                && joined.writes
                && upload.number == joined.number
            {
                upload.set_appends(joined.appends);
                return Some(std::mem::replace(open, OpenHandle::Writing(upload)));
            }
        }
        Some(OpenHandle::Writing(upload))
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
