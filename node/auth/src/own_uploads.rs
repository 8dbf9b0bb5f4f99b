//! Uploads of a session, which its account sees until the session ends, even without `list`.

use std::collections::BTreeSet;
use std::sync::Arc;

use filegrid_common::registry::{AccountView, Right, Rights};
use filegrid_tree::DirId;
use parking_lot::{Mutex, MutexGuard};

use crate::limits::OWN_UPLOADS_MAX_COUNT;

/// Files and directories that a session has created. If they are too many, the oldest are forgotten.
#[derive(Debug, Default)]
pub struct OwnUploads(Mutex<Created>);

#[derive(Debug, Default)]
struct Created {
    /// Versions of the files. They rise with time, and a renamed file keeps its own.
    files: BTreeSet<u64>,
    /// IDs of the directories, which rise as well.
    directories: BTreeSet<DirId>,
}

impl OwnUploads {
    /// Returns an empty list if an account may create entries somewhere without having all rights on them.
    #[must_use]
    pub fn for_view(view: Option<&AccountView>) -> Option<Arc<Self>> {
        let creates = |rights: Rights| rights.has(Right::Upload) || rights.has(Right::Mkdir);
        let mut rights = view?.places().map(|place| place.rights);
        rights
            .any(|rights| creates(rights) && rights != Rights::ALL)
            .then(Arc::default)
    }

    /// Adds a file by its version.
    pub fn add_file(&self, version: u64) {
        add(&mut self.created().files, version);
    }

    /// Adds a directory.
    pub fn add_directory(&self, directory: DirId) {
        add(&mut self.created().directories, directory);
    }

    /// Returns true for the version of a file that the session has created.
    #[must_use]
    pub fn has_file(&self, version: u64) -> bool {
        self.created().files.contains(&version)
    }

    /// Returns true for a directory that the session has created.
    #[must_use]
    pub fn has_directory(&self, directory: DirId) -> bool {
        self.created().directories.contains(&directory)
    }

    fn created(&self) -> MutexGuard<'_, Created> {
        self.0.lock()
    }
}

fn add<T: Ord>(set: &mut BTreeSet<T>, item: T) {
    set.insert(item);
    if set.len() > OWN_UPLOADS_MAX_COUNT {
        set.pop_first();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_uploads_are_forgotten() {
        let own = OwnUploads::default();
        for version in 0..=OWN_UPLOADS_MAX_COUNT as u64 {
            own.add_file(version);
        }
        assert!(!own.has_file(0) && own.has_file(1) && own.has_file(OWN_UPLOADS_MAX_COUNT as u64));
    }
}
