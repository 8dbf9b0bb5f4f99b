//! Resolves commands that set attributes of an entry: modification time, properties and SHA-256.

use super::Resolver;
use crate::{DirId, FileChecksum, FileRow, Op, PropertyChange, ROOTS, Row, TreeError, TreePath, root_name};

impl Resolver<'_> {
    pub(super) fn set_time(&mut self, path: &TreePath, mtime: i64) -> Result<(), TreeError> {
        self.set_properties(path, &[], Some(mtime))
    }

    pub(super) fn set_properties(
        &mut self,
        path: &TreePath,
        changes: &[PropertyChange],
        mtime: Option<i64>,
    ) -> Result<(), TreeError> {
        let root = root_name(self.association);
        let (directory, name) = self.parent(path, false)?.unwrap_or((ROOTS, &root));
        let mut row = self
            .row(directory, name)?
            .ok_or_else(|| TreeError::NotFound(path.to_string()))?;
        if !changes.is_empty() && !row.change_properties(changes) {
            return Err(TreeError::TooManyProperties(path.to_string()));
        }
        match row {
            Row::Dir(mut row) => {
                row.mtime = mtime.unwrap_or(row.mtime);
                self.push(Op::put(directory, name, Row::Dir(row)), None);
            }
            Row::File(mut row) => {
                row.mtime = mtime.unwrap_or(row.mtime);
                self.put_same_content(directory, name, row, false);
            }
        }
        Ok(())
    }

    pub(super) fn set_sha256(&mut self, sum: &FileChecksum) -> Result<(), TreeError> {
        if let Some(Row::File(mut row)) = self.row(sum.directory, &sum.name)?
            && row.version == sum.version
            && row.sha256.is_none()
        {
            row.sha256 = Some(sum.sha256);
            self.put_same_content(sum.directory, &sum.name, row, true);
        }
        Ok(())
    }

    fn put_same_content(&mut self, directory: DirId, name: &str, row: FileRow, was_unsummed: bool) {
        let put = Op::Put {
            directory,
            name: name.to_owned(),
            row: Row::File(row),
            released: Vec::new(),
            linked: Vec::new(),
            was_unsummed,
        };
        self.push(put, None);
    }
}
