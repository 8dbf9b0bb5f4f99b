//! Collects and pins the files of a download.

use std::collections::HashSet;
use std::ops::ControlFlow;

use filegrid_base::error::Error;
use filegrid_base::limits::PATH_MAX_BYTES;
use filegrid_store::{PinnedFile, StoreError};
use filegrid_tree::{FileRow, Row, TreeError, TreePath, walk};

use super::kept::DownloadBuilder;
use crate::UserFiles;
use crate::limits::PREPARE_STEP_ENTRIES;

impl UserFiles {
    /// Collects the files at and below some paths.
    pub(super) async fn collect(
        &self,
        paths: impl Iterator<Item = Result<TreePath, Error>>,
    ) -> Result<DownloadBuilder, Error> {
        let mut builder = self.gate().shared().downloads.begin(self)?;
        let (mut added, mut refusal) = (HashSet::new(), None);
        for path in paths {
            let path = path?;
            self.pace().await?;
            // Different texts may name the same path. Without the root, the set is no longer than the request.
            if added.insert(path.strip_prefix(self.root()).unwrap_or_else(|| path.clone())) {
                self.add_path(&path, &mut builder, &mut refusal).await?;
            }
        }
        refusal.map_or(Ok(builder), |error| Err(error.into()))
    }

    /// Adds a file, or a directory with everything below it.
    ///
    /// Names in the archive begin in the directory that contains the path. Archived files return to the disk. If they
    /// cannot be read now, `refusal` gets the error, so that all of them return meanwhile.
    async fn add_path(
        &self,
        path: &TreePath,
        builder: &mut DownloadBuilder,
        refusal: &mut Option<StoreError>,
    ) -> Result<(), Error> {
        self.check_inside(path)?;
        let (view, association) = (self.store().view(), self.association());
        let parent = path
            .parent()
            .filter(|_| path != self.root())
            .unwrap_or_else(|| path.clone());
        let prefix_bytes = if parent.is_root() {
            1
        } else {
            parent.text_bytes() + 1
        };
        let (alias, prefix_bytes) = self
            .shared_alias(path)
            .map_or(("", prefix_bytes), |alias| (alias, path.text_bytes()));
        let with_slash = format!("{path}/");
        builder.begin_source(with_slash.get(..prefix_bytes).unwrap_or_default(), alias)?;
        let name_of = |entry: &str| [alias, entry.get(prefix_bytes..).unwrap_or_default()].concat();
        let mut after = None;
        // The last entry, if it was a directory. It is empty unless the next entry is below it.
        let mut last_dir: Option<(String, i64)> = None;
        loop {
            self.pace().await?;
            let mut entries = Vec::new();
            let mut last = None;
            let is_found = walk(
                view.as_ref(),
                association,
                path,
                after.as_ref(),
                &mut |entry, row| {
                    entries.push((entry.to_owned(), row.to_row()));
                    if entries.len() < PREPARE_STEP_ENTRIES {
                        return ControlFlow::Continue(());
                    }
                    last = Some(TreePath::from_walk(entry));
                    ControlFlow::Break(())
                },
            )?;
            if !is_found && path != self.root() {
                return Err(TreeError::NotFound(path.to_string()).into());
            }
            for (entry, row) in entries {
                if entry.len() > PATH_MAX_BYTES {
                    // Data of earlier versions can have paths longer than requests and archives may name.
                    return Err(Error::TooLarge(format!(
                        "a file in the download has a path of more than {PATH_MAX_BYTES} bytes: \
                         move it further up first"
                    )));
                }
                if let Some((dir, mtime)) = last_dir.take().filter(|(dir, _)| !is_below(&entry, dir)) {
                    add_empty_dir(builder, name_of(&dir), mtime)?;
                }
                let row = match row? {
                    Row::File(row) => row,
                    Row::Dir(row) => {
                        last_dir = Some((entry, row.mtime));
                        continue;
                    }
                };
                match self.pin_entry(&entry, row)? {
                    Some(file) => {
                        if file.row.is_remote() {
                            let at = TreePath::from_walk(&entry);
                            let checked = self.store().check_archived(association, &at, &file.row);
                            *refusal = refusal.take().or(checked.err());
                        }
                        builder.add_file(name_of(&entry), file)?;
                    }
                    // The file was deleted after the view was taken.
                    None if entry == path.to_string() => return Err(TreeError::NotFound(entry).into()),
                    None => {}
                }
            }
            if last.is_none() {
                let added = last_dir.map(|(dir, mtime)| add_empty_dir(builder, name_of(&dir), mtime));
                return added.unwrap_or(Ok(()));
            }
            after = last;
        }
    }

    /// Pins the file of an entry from an earlier view. Returns `None` if it was deleted meanwhile.
    fn pin_entry(&self, entry: &str, row: FileRow) -> Result<Option<PinnedFile>, Error> {
        let (association, version) = (self.association(), row.version);
        let pinned = match self.store().pin_row(association, row)? {
            // Its content may have moved to a storage target.
            None => self
                .store()
                .pin_version(association, &TreePath::from_walk(entry), version)?,
            pinned => pinned,
        };
        Ok(pinned)
    }
}

/// Returns true if a path is below a directory.
fn is_below(path: &str, directory: &str) -> bool {
    let rest = path.strip_prefix(directory);
    directory == "/" || rest.is_some_and(|rest| rest.starts_with('/'))
}

/// Adds an empty directory, unless it is the root, which has no name in the archive.
fn add_empty_dir(builder: &mut DownloadBuilder, name: String, mtime_ms: i64) -> Result<(), Error> {
    if name.is_empty() {
        return Ok(());
    }
    builder.add_directory(name + "/", mtime_ms)
}
