//! Finds the entries that a command names, and counts that work.

use super::Resolver;
use crate::path::names_of;
use crate::{
    CHANGE_MAX_BYTES, DirId, Id, PATH_MAX_DEPTH, PathSize, ROOTS, Row, RowRef, TreeError, TreePath, keys,
    root_name,
};

/// Steps that reading a row from the view counts as.
pub(super) const READ_STEPS: usize = 10;
/// Steps that beginning to list a directory counts as: that examines all queued changes.
pub(super) const LIST_STEPS: usize = 1000;
/// Steps of a new directory for each one above it, whose usage and path bound it changes.
const NEW_DIRECTORY_STEPS: usize = 2;
/// Bytes of a name that count as a further step: the event of an entry has its whole path.
const NAME_STEP_BYTES: usize = 64;
/// Bytes of a row that count as a further step.
const ROW_STEP_BYTES: usize = 256;

/// Kind of the entry that has a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Found {
    Directory(DirId),
    File,
    Nothing,
}

impl Resolver<'_> {
    /// Counts work. Ends a command that has used up its steps, or whose operations fill a change.
    pub(super) fn spend(&self, steps: usize) -> Result<(), TreeError> {
        if self.ops_bytes > CHANGE_MAX_BYTES {
            return Err(TreeError::TooLarge);
        }
        let left = self.steps_left.get().checked_sub(steps);
        self.steps_left.set(left.ok_or(TreeError::TooMuchWork)?);
        Ok(())
    }

    /// Reads a row as it was before the command.
    pub(super) fn read<T>(
        &self,
        key: &[u8],
        decode: impl Fn(&[u8]) -> Result<T, TreeError>,
    ) -> Result<Option<T>, TreeError> {
        let (mut decoded, mut steps) = (None, READ_STEPS);
        self.view.get(key, &mut |bytes| {
            steps += bytes.len() / ROW_STEP_BYTES;
            decoded = Some(decode(bytes));
        })?;
        self.spend(steps)?;
        decoded.transpose()
    }

    /// Returns the row of a name in a directory, after the operations so far.
    pub(super) fn row(&self, directory: DirId, name: &str) -> Result<Option<Row>, TreeError> {
        self.spend(1 + name.len() / NAME_STEP_BYTES)?;
        let key = keys::row(directory, name);
        match self.rows.get(&key) {
            Some(row) => Ok(row.clone()),
            None => self.read(&key, Row::decode),
        }
    }

    /// Works like [`Resolver::row`], but returns only the kind, and reads each name once.
    pub(super) fn find(&mut self, directory: DirId, name: &str) -> Result<Found, TreeError> {
        self.spend(1 + name.len() / NAME_STEP_BYTES)?;
        let key = keys::row(directory, name);
        if let Some(row) = self.rows.get(&key) {
            return Ok(match row {
                Some(Row::Dir(row)) => Found::Directory(row.id),
                Some(Row::File(_)) => Found::File,
                None => Found::Nothing,
            });
        }
        if let Some(found) = self.found.as_ref().and_then(|found| found.get(&key)) {
            return Ok(*found);
        }
        let kind = |bytes: &[u8]| {
            Ok(RowRef::new(bytes)?
                .directory()
                .map_or(Found::File, Found::Directory))
        };
        let found = self.read(&key, kind)?.unwrap_or(Found::Nothing);
        if let Some(known) = &mut self.found {
            known.insert(key, found);
        }
        Ok(found)
    }

    /// Returns the ID of the association's root directory, and creates it if it is missing.
    pub(super) fn root(&mut self) -> Result<DirId, TreeError> {
        let name = root_name(self.association);
        match self.find(ROOTS, &name)? {
            Found::Directory(id) => Ok(id),
            Found::File => Err(TreeError::Damaged("the root is a file".to_owned())),
            Found::Nothing => Ok(self.new_dir(ROOTS, &name, Id(*self.association.as_bytes()))),
        }
    }

    /// Returns the ID of a directory. `make` creates missing directories.
    pub(super) fn directory(&mut self, path: &str, make: bool) -> Result<DirId, TreeError> {
        self.descend(path, make, |_, _| {})
    }

    /// Works like [`Resolver::directory`], and passes each directory below the root to `visit`.
    pub(super) fn descend(
        &mut self,
        path: &str,
        make: bool,
        mut visit: impl FnMut(DirId, PathSize),
    ) -> Result<DirId, TreeError> {
        let (mut at, mut size) = (self.root()?, PathSize::default());
        for name in names_of(path) {
            size = size.with_name(name.len());
            let shown = || path.get(..size.bytes).unwrap_or(path).to_owned();
            at = match self.find(at, name)? {
                Found::Directory(id) => id,
                Found::File => return Err(TreeError::NotDirectory(shown())),
                Found::Nothing if make => {
                    size.check(self.path_limit)?;
                    self.spend(NEW_DIRECTORY_STEPS * size.depth.min(PATH_MAX_DEPTH))?;
                    let id = self.ids.next_id()?;
                    self.new_dir(at, name, id)
                }
                Found::Nothing => return Err(TreeError::NotFound(shown())),
            };
            visit(at, size);
        }
        self.found.get_or_insert_default();
        Ok(at)
    }

    /// Returns the parent directory of a path and the last name; `None` for the root.
    pub(super) fn parent<'p>(
        &mut self,
        path: &'p TreePath,
        make: bool,
    ) -> Result<Option<(DirId, &'p str)>, TreeError> {
        match path.split_last() {
            Some((above, name)) => Ok(Some((self.directory(above, make)?, name))),
            None => Ok(None),
        }
    }

    /// Returns the row of a path below the root; `None` if it does not exist.
    pub(super) fn entry(&mut self, path: &TreePath) -> Result<Option<Row>, TreeError> {
        match self.parent(path, false) {
            Ok(Some((directory, name))) => self.row(directory, name),
            Ok(None) | Err(TreeError::NotFound(_) | TreeError::NotDirectory(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
