//! Finds the files with local content in a deleted directory that also has files at a storage target.
//!
//! Removing the whole directory to free the disk would destroy files that take no space there.

use std::ops::ControlFlow;

use filegrid_tree::{Command, DirId, View, list_dir};

use crate::StoreError;

/// Entries that one step reads.
const STEP_MAX_COUNT: usize = 250;

/// Walk over a directory in the bin.
#[derive(Default)]
pub(super) struct LocalFiles {
    /// Directories that remain, each with the last name that was read. The next one is last.
    directories: Vec<(DirId, Option<String>)>,
}

impl LocalFiles {
    pub(super) fn of(directory: DirId) -> Self {
        Self {
            directories: vec![(directory, None)],
        }
    }

    /// Returns the removal of the next files, up to `wanted_bytes`, and their bytes; `None` at the end.
    pub(super) fn step(
        &mut self,
        view: &dyn View,
        wanted_bytes: u64,
    ) -> Result<Option<(Command, u64)>, StoreError> {
        let Some((directory, after)) = self.directories.pop().filter(|_| wanted_bytes > 0) else {
            return Ok(None);
        };
        let mut names = Vec::new();
        let mut below = Vec::new();
        let mut bytes = 0_u64;
        let mut count = 0;
        list_dir(view, directory, after.as_deref(), &mut |name, row| {
            if let Some(id) = row.directory() {
                below.push((id, None));
            } else if !row.is_remote() && row.size() > 0 {
                names.push(name.to_owned());
                bytes = bytes.saturating_add(row.size());
            }
            count += 1;
            if count < STEP_MAX_COUNT && bytes < wanted_bytes {
                return ControlFlow::Continue(());
            }
            self.directories.push((directory, Some(name.to_owned())));
            ControlFlow::Break(())
        })?;
        self.directories.extend(below);
        Ok(Some((Command::PurgeLocal { directory, names }, bytes)))
    }
}
