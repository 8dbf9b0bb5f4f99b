//! Resolves [`Command::Publish`](crate::Command::Publish).

use std::collections::HashMap;

use super::Resolver;
use crate::{
    BlobId, EventKind, Fields, FileContent, FileRow, NewFile, Op, Precondition, RemoteContent, Row,
    TreeError, TreePath,
};

/// SHA-256 of an empty file.
pub(super) const EMPTY_SHA256: [u8; 32] = [
    0xe3, 0xb0, 0xc4, 0x42, 0x98, 0xfc, 0x1c, 0x14, 0x9a, 0xfb, 0xf4, 0xc8, 0x99, 0x6f, 0xb9, 0x24, 0x27,
    0xae, 0x41, 0xe4, 0x64, 0x9b, 0x93, 0x4c, 0xa4, 0x95, 0x99, 0x1b, 0x78, 0x52, 0xb8, 0x55,
];

impl Resolver<'_> {
    pub(super) fn publish(&mut self, files: &[NewFile], make_parents: bool) -> Result<(), TreeError> {
        // Most uploads have one file, and need no table of paths.
        if let [file] = files
            && !matches!(file.base, Precondition::Numbered { .. })
        {
            return self.publish_one(file, make_parents, None);
        }
        let last: HashMap<&TreePath, usize> = files
            .iter()
            .enumerate()
            .map(|(at, file)| (&file.path, at))
            .collect();
        for (at, file) in files.iter().enumerate() {
            if let Precondition::Numbered { fixed } = file.base {
                let file = NewFile {
                    path: self.free_path(&file.path, fixed, make_parents)?,
                    base: Precondition::Absent,
                    ..file.clone()
                };
                self.publish_one(&file, make_parents, None)?;
            } else if last.get(&file.path) == Some(&at) {
                self.publish_one(file, make_parents, None)?;
            }
        }
        Ok(())
    }

    /// Publishes a file. With `remote`, only the size of its content is known.
    pub(super) fn publish_one(
        &mut self,
        file: &NewFile,
        make_parents: bool,
        remote: Option<&RemoteContent>,
    ) -> Result<(), TreeError> {
        let path = &file.path;
        let Some((directory, name)) = self.parent(path, make_parents)? else {
            return Err(TreeError::IsDirectory(path.to_string()));
        };
        let old = match self.row(directory, name)? {
            Some(Row::Dir(_)) => return Err(TreeError::IsDirectory(path.to_string())),
            Some(Row::File(old)) => Some(old),
            None => path.check_limits().map(|()| None)?,
        };
        match (file.base, &old) {
            (Precondition::Any, _) | (Precondition::Absent | Precondition::Numbered { .. }, None) => {}
            (Precondition::Version(version), Some(old)) if old.version == version => {}
            (Precondition::Absent | Precondition::Numbered { .. }, Some(_)) => {
                return Err(TreeError::Exists(path.to_string()));
            }
            (Precondition::Version(_), _) => return Err(TreeError::Stale(path.to_string())),
        }
        let mut row = self.file_row(file, old.as_ref());
        row.set_adopted(remote.is_some());
        if remote.is_some() && row.size > 0 {
            row.set_remote(remote);
            row.set_crc32(None);
        }
        let row = Row::File(row);
        self.stamp.version += 1;
        let event = match &old {
            // Consumers of events did not see the placeholder, so its first content creates the file.
            Some(old) if !old.is_placeholder() => EventKind::FileReplaced,
            _ => EventKind::FileCreated,
        };
        let old = match old {
            Some(old) => self.keep_replaced((directory, name), old, &file.content.extents, path)?,
            None => None,
        };
        let was_unsummed = old.as_ref().is_some_and(|old| old.sha256.is_none());
        let before = old.map(Row::File).map(|row| row.blobs()).unwrap_or_default();
        let after = row.blobs();
        let put = Op::Put {
            directory,
            name: name.to_owned(),
            released: without(&before, &after),
            linked: without(&after, &before),
            row,
            was_unsummed,
        };
        self.push(put, Some(event));
        Ok(())
    }

    pub(super) fn create_placeholder(
        &mut self,
        path: &TreePath,
        make_parents: bool,
    ) -> Result<(), TreeError> {
        let Some((directory, name)) = self.parent(path, make_parents)? else {
            return Err(TreeError::IsDirectory(path.to_string()));
        };
        match self.row(directory, name)? {
            None => path.check_limits()?,
            Some(Row::File(row)) if row.is_placeholder() => return Ok(()),
            Some(Row::File(_)) => return Err(TreeError::Exists(path.to_string())),
            Some(Row::Dir(_)) => return Err(TreeError::IsDirectory(path.to_string())),
        }
        let file = NewFile {
            path: path.clone(),
            content: FileContent {
                extents: Vec::new(),
                size: 0,
                crc32: 0,
                sha256: Some(EMPTY_SHA256),
            },
            base: Precondition::Absent,
            mtime: None,
        };
        let mut row = self.file_row(&file, None);
        row.set_placeholder(Some(self.stamp.origin));
        let put = Op::put(directory, name, Row::File(row));
        self.push(put, Some(EventKind::PlaceholderCreated));
        Ok(())
    }

    pub(super) fn settle_placeholder(&mut self, path: &TreePath, version: u64) -> Result<(), TreeError> {
        if let Some((directory, name)) = self.parent(path, false)?
            && let Some(Row::File(mut row)) = self.row(directory, name)?
            && row.is_placeholder()
            && row.version == version
        {
            row.set_placeholder(None);
            self.push(
                Op::put(directory, name, Row::File(row)),
                Some(EventKind::FileCreated),
            );
        }
        Ok(())
    }

    pub(super) fn file_row(&self, file: &NewFile, old: Option<&FileRow>) -> FileRow {
        let now = self.stamp.now_ms;
        let replaced = old.filter(|old| !old.is_placeholder());
        let mut row = FileRow {
            version: self.stamp.version,
            size: file.content.size,
            crc32: file.content.crc32,
            sha256: file.content.sha256,
            created_at: old.map_or(now, |old| old.created_at),
            updated_at: replaced.map(|_| now),
            mtime: file.mtime.unwrap_or(now),
            protocol: self.stamp.protocol,
            extents: file.content.extents.clone(),
            fields: old.map_or_else(Fields::default, |old| old.fields.clone()),
        };
        row.set_placeholder(None);
        row.set_digests(None);
        row.set_remote(None);
        row.set_adopted(false);
        row.set_crc32(Some(file.content.crc32));
        row
    }
}

/// Returns the blobs of `of` that are not in `those`. Both must be sorted.
fn without(of: &[BlobId], those: &[BlobId]) -> Vec<BlobId> {
    of.iter()
        .filter(|blob| those.binary_search(blob).is_err())
        .copied()
        .collect()
}
