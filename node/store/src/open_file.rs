//! Opens files, and pins them so that their bytes stay readable while they are changed or deleted.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use filegrid_tree::{AssociationId, Extent, FileContent, FileRow, Row, TreeError, TreePath, View, lookup};

use super::committer::read_row;
use super::file_reader::{FileReader, Located};
use super::hot_files::{HotFile, Lookup};
use super::kv::NotingView;
use super::remote_content::RemoteReader;
use super::verifier::StoredBytes;
use super::{BlobLocation, OpenObject, PinSet, Pinned, Store, StoreError};
use crate::limits::{FETCHED_WHOLE_MAX_BYTES, FILE_EXTENTS_MAX_COUNT, REMOTE_RETRY_S};

/// An open file. Its bytes stay readable while this exists, even if the file is changed or deleted.
pub struct OpenFile {
    /// Row of the file when it was opened.
    pub row: FileRow,
    /// Reader of its bytes.
    pub content: FileReader,
}

impl OpenFile {
    /// Returns true if new content cannot contain the extents of the file, and has to copy its bytes.
    #[must_use]
    pub fn must_be_copied(&self) -> bool {
        self.row.is_remote() || self.row.extents.len() >= FILE_EXTENTS_MAX_COUNT
    }
}

/// A pinned version of a file. Any shard can read it while this exists.
#[derive(Debug)]
pub struct PinnedFile {
    /// Row of the file.
    pub row: FileRow,
    located: Vec<Located>,
    pins: Arc<PinSet>,
    /// Keeps content that is at a storage target.
    object: Option<Box<OpenObject>>,
}

impl PinnedFile {
    /// Begins to fetch a small file from its storage target, because a client reads it soon.
    pub fn prefetch(&self) {
        if let Some(object) = self
            .object
            .as_ref()
            .filter(|_| self.row.size <= FETCHED_WHOLE_MAX_BYTES)
        {
            object.prefetch();
        }
    }
}

impl Store {
    /// Opens the file at a path for reading.
    ///
    /// # Errors
    ///
    /// If nothing is at the path, a directory is, or the tree cannot be read.
    pub fn open(&self, association: AssociationId, path: &TreePath) -> Result<OpenFile, StoreError> {
        let file = self.pin_file(association, path)?;
        Ok(self.open_pinned(association, file))
    }

    /// Opens the file at a path, whose extents the caller will not use for new content.
    ///
    /// Small files that are read often come from memory. They have no pins, so their blobs may be removed while this
    /// exists, but not their bytes.
    ///
    /// # Errors
    ///
    /// As for [`Store::open`].
    pub fn open_to_read(&self, association: AssociationId, path: &TreePath) -> Result<OpenFile, StoreError> {
        let (hot_files, changes) = (&self.0.hot_files, self.0.shared.rows.changes());
        if let Some(file) = hot_files.find(association, path, changes) {
            return Ok(self.open_hot(association, file));
        }
        if !hot_files.note_open(association, path) {
            return self.open(association, path);
        }
        // Before the snapshot, or a change between the two would stay unnoticed.
        let since = changes.now();
        let (found, pins) = self.0.pins.pin_found(|pin| -> Result<_, StoreError> {
            let view = self.view();
            let view = NotingView::new(view.as_ref(), changes);
            let (row, located) = self.find_file(&view, association, path, pin)?;
            Ok((row, located, view.into_rows()))
        });
        let (row, located, rows) = found?;
        let new = since.and_then(|since| {
            let lookup = Lookup { rows, since };
            hot_files.prepare((association, path), (&row, &located), lookup)
        });
        let OpenFile { row, content } =
            self.open_pinned(association, self.pinned(association, row, located, pins));
        Ok(OpenFile {
            row,
            content: content.with_new_hot_file(new),
        })
    }

    fn open_hot(&self, association: AssociationId, file: Rc<HotFile>) -> OpenFile {
        self.0.shared.remote.uses.mark(file.row.version);
        let content = self.reader(association, vec![file.located], None);
        OpenFile {
            row: file.row.clone(),
            content: content.with_hot_file(file),
        }
    }

    fn pinned(
        &self,
        association: AssociationId,
        row: FileRow,
        located: Vec<Located>,
        pins: PinSet,
    ) -> PinnedFile {
        PinnedFile {
            object: self.0.shared.remote.open(association, &row).map(Box::new),
            row,
            located,
            pins: Arc::new(pins),
        }
    }

    fn open_pinned(&self, association: AssociationId, file: PinnedFile) -> OpenFile {
        let PinnedFile {
            row, located, pins, ..
        } = file;
        let content = self.reader(association, located, Some(pins));
        let remote = RemoteReader::new(self, association, &row, true);
        if remote.is_none() {
            self.0.shared.remote.uses.mark(row.version);
        }
        OpenFile {
            row,
            content: content.with_remote(remote),
        }
    }

    /// Pins the current version of a file, so that any shard can read it later.
    ///
    /// # Errors
    ///
    /// As for [`Store::open`].
    pub fn pin_file(&self, association: AssociationId, path: &TreePath) -> Result<PinnedFile, StoreError> {
        // The snapshot must be taken while the pins are locked.
        let find = |pin: &mut dyn FnMut(Pinned)| self.find_file(self.view().as_ref(), association, path, pin);
        let (found, pins) = self.0.pins.pin_found(find);
        let (row, located) = found?;
        Ok(self.pinned(association, row, located, pins))
    }

    /// Returns the row of the file at a path in `view`, and locates and pins its blobs.
    fn find_file(
        &self,
        view: &dyn View,
        association: AssociationId,
        path: &TreePath,
        pin: &mut dyn FnMut(Pinned),
    ) -> Result<(FileRow, Vec<Located>), StoreError> {
        let row = match lookup(view, association, path)? {
            Some(Row::File(row)) => row,
            Some(Row::Dir(_)) => return Err(TreeError::IsDirectory(path.to_string()).into()),
            None => return Err(TreeError::NotFound(path.to_string()).into()),
        };
        let located = self.locate(association, view, &row.extents, pin)?;
        Ok((row, located))
    }

    /// Pins a version of the file at a path. Returns `None` if the path has another version, or no file.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn pin_version(
        &self,
        association: AssociationId,
        path: &TreePath,
        version: u64,
    ) -> Result<Option<PinnedFile>, StoreError> {
        match self.pin_file(association, path) {
            Ok(file) if file.row.version == version => Ok(Some(file)),
            Ok(_) | Err(StoreError::Tree(TreeError::NotFound(_) | TreeError::IsDirectory(_))) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Pins the file of a row that was read before. Returns `None` if its blobs have been removed.
    ///
    /// Then the file was deleted or replaced, or its content has moved to a storage target.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn pin_row(
        &self,
        association: AssociationId,
        row: FileRow,
    ) -> Result<Option<PinnedFile>, StoreError> {
        let pins = &self.0.pins;
        let (located, pins) =
            pins.pin_found(|pin| self.locate(association, self.view().as_ref(), &row.extents, pin));
        match located {
            Ok(located) => Ok(Some(self.pinned(association, row, located, pins))),
            Err(StoreError::Damaged(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns a client's reader of a pinned file.
    #[must_use]
    pub fn read_pinned(&self, association: AssociationId, file: &PinnedFile) -> FileReader {
        self.read_extents(association, file)
            .with_remote(RemoteReader::new(self, association, &file.row, true))
    }

    /// Returns a reader of the local content of a pinned file.
    pub(super) fn read_extents(&self, association: AssociationId, file: &PinnedFile) -> FileReader {
        self.reader(association, file.located.clone(), Some(Arc::clone(&file.pins)))
    }

    /// Requests the content of a file from its storage target.
    ///
    /// If that does not fit, the file only gets its checksums.
    pub fn request_content(&self, association: AssociationId, row: &FileRow) {
        if let Some(object) = self.0.shared.remote.open(association, row) {
            object.request(None);
        }
    }

    /// Returns a row with the checksums that [`Self::request_content`] will never get.
    ///
    /// A passive node fetches nothing, so it reads the object for each call. Other rows are returned unchanged.
    ///
    /// # Errors
    ///
    /// If the object cannot be read.
    pub async fn measure_if_passive(
        &self,
        association: AssociationId,
        mut row: FileRow,
    ) -> Result<FileRow, StoreError> {
        if let Some(remote) = row.remote().filter(|_| !row.has_crc32() || row.sha256.is_none())
            && let targets = self.0.shared.remote.targets()?
            && !targets.can_fetch()
        {
            let content = targets
                .read(association, remote, 0..row.size, row.size)
                .measure()
                .await?;
            row.set_crc32(Some(content.crc32));
            row.sha256 = content.sha256;
        }
        Ok(row)
    }

    /// Checks that a file can be a part of a ZIP archive.
    ///
    /// Requests its content if it cannot be one yet.
    ///
    /// # Errors
    ///
    /// [`StoreError::Restoring`] if its content cannot be read now, or if its CRC32 is unknown until it is here.
    /// [`StoreError::Damaged`] if its object is known to be damaged.
    pub fn check_archived(&self, association: AssociationId, row: &FileRow) -> Result<(), StoreError> {
        let Some((remote, object)) = row.remote().zip(StoredBytes::of_object(association, row)) else {
            return Ok(());
        };
        self.0.shared.damaged.refuse(&object)?;
        let checked = self.0.shared.remote.targets()?.check(association, &remote);
        if checked.is_ok() && row.has_crc32() {
            return Ok(());
        }
        self.request_content(association, row);
        checked.and(Err(StoreError::Restoring {
            retry_after: Duration::from_secs(REMOTE_RETRY_S),
        }))
    }

    /// Returns a reader of large blobs that no row refers to yet.
    ///
    /// They stay readable as long as the writer's pin lives.
    #[must_use]
    pub fn read_unpublished(&self, association: AssociationId, content: &FileContent) -> FileReader {
        let located = content.extents.iter().map(|extent| Located {
            extent: *extent,
            place: BlobLocation::File,
        });
        self.reader(association, located.collect(), None)
    }

    /// Opens the file of a row for a job that verifies it, past the page cache.
    ///
    /// Returns `None` if its blobs have been removed.
    pub(super) fn open_row(
        &self,
        association: AssociationId,
        row: FileRow,
    ) -> Result<Option<OpenFile>, StoreError> {
        let pinned = self.pin_row(association, row)?;
        Ok(pinned.map(
            |PinnedFile {
                 row, located, pins, ..
             }| {
                let content = self.reader(association, located, Some(pins)).for_verification();
                OpenFile { row, content }
            },
        ))
    }

    /// Locates and pins the blobs of a row that was read from `view`.
    pub(super) fn locate(
        &self,
        association: AssociationId,
        view: &dyn View,
        extents: &[Extent],
        pin: &mut dyn FnMut(Pinned),
    ) -> Result<Vec<Located>, StoreError> {
        let log = self.log_of(association);
        let mut located = Vec::with_capacity(extents.len());
        for extent in extents {
            let blob = extent.blob;
            let found = read_row(view, blob)?.ok_or_else(|| {
                StoreError::Damaged(format!(
                    "cannot find blob {blob}: a file refers to it, but it has no row"
                ))
            })?;
            pin(match found.place {
                BlobLocation::File => Pinned::Large(blob),
                BlobLocation::Inline(place) => Pinned::Inline { blob, log, place },
            });
            located.push(Located {
                extent: *extent,
                place: found.place,
            });
        }
        Ok(located)
    }

    /// Returns a reader of located blobs. `pins` must keep them, unless their writers do.
    pub(super) fn reader(
        &self,
        association: AssociationId,
        located: Vec<Located>,
        pins: Option<Arc<PinSet>>,
    ) -> FileReader {
        FileReader::new(
            Rc::clone(&self.0.reader),
            (association, self.log_of(association)),
            located,
            pins,
        )
    }
}
