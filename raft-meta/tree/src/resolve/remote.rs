//! Resolves the commands for files whose content is at a storage target.
//!
//! They produce the same row operations as uploads, so nodes and members of earlier versions apply them too.

use super::Resolver;
use super::publish::EMPTY_SHA256;
use crate::{
    AdoptedFile, DirId, DirRow, EventKind, FileContent, FileRow, NewFile, OffloadedFile, Op, PathSize,
    Precondition, ROOTS, RecoveredDirectory, RecoveredFile, RemoteContent, Row, TreeError, TreePath, keys,
    root_name,
};

impl Resolver<'_> {
    pub(super) fn offload(&mut self, file: &OffloadedFile) -> Result<(), TreeError> {
        let found = self.row(file.directory, &file.name)?;
        let released = found.as_ref().map(Row::blobs).unwrap_or_default();
        let Some(Row::File(mut row)) = found else {
            return Ok(());
        };
        if row.version != file.version || released.is_empty() || row.sha256.is_none() {
            return Ok(());
        }
        row.extents = Vec::new();
        row.set_remote(Some(&file.remote));
        let put = Op::Put {
            directory: file.directory,
            name: file.name.clone(),
            row: Row::File(row),
            released,
            linked: Vec::new(),
            was_unsummed: false,
        };
        self.push(put, None);
        Ok(())
    }

    pub(super) fn relocate(&mut self, from: &RemoteContent, file: &OffloadedFile) -> Result<(), TreeError> {
        if let Some(Row::File(mut row)) = self.row(file.directory, &file.name)?
            && row.version == file.version
            && row.remote().as_ref() == Some(from)
        {
            row.set_remote(Some(&file.remote));
            self.push(Op::put(file.directory, &file.name, Row::File(row)), None);
        }
        Ok(())
    }

    pub(super) fn adopt(
        &mut self,
        files: &[AdoptedFile],
        directories: &[TreePath],
        has_events: bool,
    ) -> Result<(), TreeError> {
        for path in directories {
            self.make_dir(path, true, true)?;
        }
        for file in files {
            let is_empty = file.size == 0;
            let new = NewFile {
                path: file.path.clone(),
                content: FileContent {
                    extents: Vec::new(),
                    size: file.size,
                    crc32: 0,
                    sha256: is_empty.then_some(EMPTY_SHA256),
                },
                base: file.replaces.map_or(Precondition::Absent, Precondition::Version),
                mtime: Some(file.mtime),
            };
            self.publish_one(&new, true, Some(&file.remote))?;
        }
        if !has_events {
            self.events.fill(0);
        }
        Ok(())
    }

    pub(super) fn recall(
        &mut self,
        directory: DirId,
        name: &str,
        version: u64,
        content: &FileContent,
    ) -> Result<(), TreeError> {
        let mut row = match self.row(directory, name)? {
            Some(Row::File(row)) if row.version == version && row.is_remote() => row,
            _ => return Err(TreeError::Stale(name.to_owned())),
        };
        if !is_content_of(content, &row) {
            return Err(TreeError::WrongContent(name.to_owned()));
        }
        row.extents.clone_from(&content.extents);
        row.sha256 = row.sha256.or(content.sha256);
        row.set_crc32(Some(content.crc32));
        if !row.extents.is_empty() {
            row.set_remote(None);
        }
        self.push(Op::put_linked(directory, name, Row::File(row)), None);
        Ok(())
    }

    pub(super) fn recover(
        &mut self,
        files: &[RecoveredFile],
        directories: &[RecoveredDirectory],
    ) -> Result<(), TreeError> {
        // These entries were stored already, and the node itself selects how many.
        self.path_limit = PathSize::UNLIMITED;
        self.steps_left.set(usize::MAX);
        let new_version = self.stamp.version;
        for directory in directories {
            self.recover_directory(directory)?;
        }
        for file in files {
            let (directory, name) = match self.parent(&file.path, true) {
                Ok(Some(found)) => found,
                Ok(None) | Err(TreeError::NotDirectory(_)) => continue,
                Err(error) => return Err(error),
            };
            if file.size > 0 && file.remote.is_none() {
                continue;
            }
            match self.row(directory, name)? {
                None => {}
                Some(Row::File(old))
                    if old.version < file.replaces_below && Some(old.version) != file.version =>
                {
                    self.discard_replaced((directory, name), old, &file.path)?;
                }
                Some(_) => continue,
            }
            let row = self.recovered_row(file, new_version);
            self.push(Op::put(directory, name, Row::File(row)), None);
        }
        // Clients have seen the events of these entries before they were lost.
        self.events.fill(0);
        Ok(())
    }

    fn recover_directory(&mut self, lost: &RecoveredDirectory) -> Result<(), TreeError> {
        let (directory, name) = match self.parent(&lost.path, true) {
            Ok(Some(found)) => found,
            // A file has taken the place of a directory above it.
            Ok(None) | Err(TreeError::NotDirectory(_)) => return Ok(()),
            Err(error) => return Err(error),
        };
        if self.row(directory, name)?.is_some() {
            return Ok(());
        }
        let mut row = lost.row.clone();
        // In an older copy of the data, the directory still has its name from before a move.
        if self.view.get(&keys::parent(row.id), &mut |_| {})? {
            row.id = self.ids.next_id()?;
        }
        self.push(Op::put(directory, name, Row::Dir(row)), None);
        Ok(())
    }

    pub(super) fn recover_root(&mut self, row: &DirRow, last_event: u64) -> Result<(), TreeError> {
        let name = root_name(self.association);
        let known = self.row(ROOTS, &name)?;
        // The operation takes the number of the last event, so that the next one continues after it.
        let continues = last_event >= self.stamp.first_event;
        if continues {
            self.stamp.first_event = last_event;
        } else if known.is_some() {
            return Ok(());
        }
        let event = continues.then_some(EventKind::DirectoryCreated);
        self.push(
            Op::put(ROOTS, &name, known.unwrap_or_else(|| Row::Dir(row.clone()))),
            event,
        );
        Ok(())
    }

    /// Returns the row of a lost file. `new_version` is above the versions of all earlier uploads.
    fn recovered_row(&mut self, file: &RecoveredFile, new_version: u64) -> FileRow {
        let known = file.version.filter(|version| (1..new_version).contains(version));
        let version = known.unwrap_or_else(|| {
            self.stamp.version += 1;
            self.stamp.version - 1
        });
        let mut row = FileRow {
            version,
            size: file.size,
            crc32: 0,
            sha256: file.sha256,
            created_at: file.created_at,
            updated_at: file.updated_at,
            mtime: file.mtime,
            protocol: file.protocol,
            extents: Vec::new(),
            fields: file.fields.clone(),
        };
        if file.size == 0 {
            row.sha256 = Some(EMPTY_SHA256);
            row.set_crc32(Some(0));
            row.set_remote(None);
        } else {
            row.set_crc32(file.crc32);
            row.set_remote(file.remote.as_ref());
        }
        row
    }
}

/// Returns true if content matches the size and the checksums of a file, of which it must have one.
fn is_content_of(content: &FileContent, row: &FileRow) -> bool {
    let has_same_sha256 = match (row.sha256, content.sha256) {
        (Some(known), Some(read)) => known == read,
        // Without a CRC32, only the SHA-256 can verify the content.
        (Some(_), None) => row.has_crc32(),
        (None, _) => true,
    };
    let has_same_crc32 = !row.has_crc32() || row.crc32 == content.crc32;
    content.size == row.size && has_same_sha256 && has_same_crc32
}
