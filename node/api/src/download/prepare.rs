//! `POST /api/download/prepare`.

use std::collections::HashSet;
use std::ops::ControlFlow;
use std::rc::Rc;

use filegrid_auth::Principal;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_base::limits::PATH_MAX_BYTES;
use filegrid_http::exchange::Exchange;
use filegrid_store::{PinnedFile, StoreError};
use filegrid_tree::{AssociationId, FileRow, Row, TreeError, TreePath, walk};

use super::prepared_downloads::{ActiveDownload, DownloadBuilder};
use crate::limits::PREPARE_STEP_ENTRIES;
use crate::request::body;
use crate::request::path_lists::FileList;
use crate::{Api, path_of, root_prefix, strip_root};

impl Api {
    pub(crate) async fn prepare(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let request: FileList = body::read_list(exchange).await?;
        let Some(first) = request.paths.iter().next() else {
            return Err(Error::BadRequest("Filelist is empty".to_owned()));
        };
        let paths = request.paths.iter().map(|text| path_of(&principal, text));
        let more = paths.len() - 1;
        let builder = self.collect_files(&principal, paths).await?;
        let log = exchange.log();
        (log.path, log.more) = (path_of(&principal, first)?.to_string(), more);
        let id = self.prepared.add(builder);
        self.json(exchange, 200, format!(r#"{{"rslt":"{id}"}}"#).into_bytes())
            .await
    }

    /// Returns the archive of some paths for the visitor of a link, and keeps it under an ID.
    ///
    /// A client that continues a download gets the archive that it has begun.
    pub(crate) async fn archive_of(
        &self,
        exchange: &Exchange,
        principal: &Principal,
        id: String,
        paths: &[TreePath],
    ) -> Result<ActiveDownload, Error> {
        let continues = exchange.head().header("range").is_some();
        if let Some(begun) = self.prepared.get(&id, principal).filter(|_| continues) {
            return Ok(begun);
        }
        let files = self.collect_files(principal, paths.iter().cloned().map(Ok));
        Ok(self.prepared.replace(id, files.await?))
    }

    /// Collects the files at and below some paths for a download.
    async fn collect_files(
        &self,
        principal: &Principal,
        paths: impl Iterator<Item = Result<TreePath, Error>>,
    ) -> Result<DownloadBuilder, Error> {
        let mut builder = self.prepared.begin(principal)?;
        let (mut added, mut refusal) = (HashSet::new(), None);
        let (prefix, mut slice) = (root_prefix(principal), Slice::first());
        for path in paths {
            let path = path?;
            // Different texts may name the same path. Without the root, the set is no longer than the request.
            if added.insert(strip_root(&prefix, &path.to_string()).to_owned()) {
                self.add_path(principal, &path, &mut builder, &mut refusal)
                    .await?;
            } else {
                slice.renew(Party::Association(principal.association)).await;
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
        principal: &Principal,
        path: &TreePath,
        builder: &mut DownloadBuilder,
        refusal: &mut Option<StoreError>,
    ) -> Result<(), Error> {
        let view = self.store.view();
        let parent = path
            .parent()
            .filter(|_| *path != principal.root)
            .unwrap_or_else(|| path.clone());
        let prefix_bytes = if parent.is_root() {
            1
        } else {
            parent.text_bytes() + 1
        };
        let name_of = |entry: &str| entry.get(prefix_bytes..).unwrap_or_default().to_owned();
        let mut after = None;
        // The last entry, if it was a directory. It is empty unless the next entry is below it.
        let mut last_dir: Option<(String, i64)> = None;
        loop {
            let _slice = Slice::begin(Party::Association(principal.association)).await;
            let mut entries = Vec::new();
            let mut last = None;
            let is_found = walk(
                view.as_ref(),
                principal.association,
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
            if !is_found && *path != principal.root {
                return Err(TreeError::NotFound(path.to_string()).into());
            }
            for (entry, row) in entries {
                if entry.len() > PATH_MAX_BYTES {
                    // Moves can make paths longer than requests and archives may name.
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
                match self.pin_entry(principal.association, &entry, row)? {
                    Some(file) => {
                        if file.row.is_remote() {
                            let at = TreePath::from_walk(&entry);
                            let checked = self.store.check_archived(principal.association, &at, &file.row);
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
    fn pin_entry(
        &self,
        association: AssociationId,
        entry: &str,
        row: FileRow,
    ) -> Result<Option<PinnedFile>, Error> {
        let version = row.version;
        let pinned = match self.store.pin_row(association, row)? {
            // Its content may have moved to a storage target.
            None => self
                .store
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
