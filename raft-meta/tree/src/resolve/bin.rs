//! Moves entries to the bin, restores them, and removes them for good.
//!
//! Resolves [`Command::KeepUnconfirmed`], [`Command::Restore`], [`Command::PurgeBin`] and [`Command::EmptyBin`]. They
//! produce the same row operations as uploads, moves and deletes, so nodes and members of earlier versions apply them
//! too.
//!
//! [`Command::KeepUnconfirmed`]: crate::Command::KeepUnconfirmed
//! [`Command::Restore`]: crate::Command::Restore
//! [`Command::PurgeBin`]: crate::Command::PurgeBin
//! [`Command::EmptyBin`]: crate::Command::EmptyBin

use super::Resolver;
use super::path_limits::limit_of_move;
use crate::bin::{entry_id, first_position, position_of};
use crate::{
    Bin, Deletion, DeletionKind, DirId, EventKind, Extent, FileContent, FileRow, Leaving, NewFile, Op,
    PathSize, Precondition, ROOTS, Row, Spare, TreeError, TreePath, bin_name, is_in_bin, root_name,
};

impl Resolver<'_> {
    /// Removes an entry from its path: to the bin if it keeps deleted entries, otherwise for good.
    ///
    /// An empty file is always removed for good, because nobody could miss its content.
    pub(super) fn discard(
        &mut self,
        (directory, name): (DirId, &str),
        row: Row,
        path: &TreePath,
        event: EventKind,
    ) -> Result<(), TreeError> {
        let kind = match &row {
            Row::File(file) if self.claim(path, file, Leaving::Deleted).is_withdrawn => {
                DeletionKind::Withdrawn
            }
            Row::File(_) | Row::Dir(_) => DeletionKind::Usual,
        };
        let is_empty = matches!(&row, Row::File(file) if file.size == 0);
        if self.stamp.bin.keeps_deleted && !is_empty {
            let deletion = Deletion {
                kind,
                ..self.deletion_of(path)
            };
            return self.move_to_bin((directory, name), row, &deletion, Some(event));
        }
        self.push(Op::removal(directory, name, &row), Some(event));
        Ok(())
    }

    /// Removes a file that another one replaces. Clients see only the other one.
    pub(super) fn discard_replaced(
        &mut self,
        (directory, name): (DirId, &str),
        file: FileRow,
        path: &TreePath,
    ) -> Result<(), TreeError> {
        if let Some(file) = self.keep_replaced((directory, name), file, &[], path)? {
            self.push(Op::removal(directory, name, &Row::File(file)), None);
        }
        Ok(())
    }

    /// Keeps a file that new content replaces, if that is wanted. Returns it if it stays to be replaced.
    pub(super) fn keep_replaced(
        &mut self,
        (directory, name): (DirId, &str),
        file: FileRow,
        content: &[Extent],
        path: &TreePath,
    ) -> Result<Option<FileRow>, TreeError> {
        // Appending loses nothing. Otherwise the bin would have a copy of a log file for each of its lines.
        let is_continued = !file.extents.is_empty() && content.starts_with(&file.extents);
        if is_continued {
            self.claim(path, &file, Leaving::Continued);
            return Ok(Some(file));
        }
        let (claim, keeps_all) = (
            self.claim(path, &file, Leaving::Replaced),
            self.stamp.bin.keeps_replaced,
        );
        for held in &claim.held_as {
            self.hold(held, &file, path)?;
        }
        if file.size == 0 || !(keeps_all || claim.spare.is_some()) {
            return Ok(Some(file));
        }
        let spare = claim.spare.filter(|_| !keeps_all);
        let deletion = Deletion {
            kind: spare.map_or(DeletionKind::Usual, DeletionKind::Spare),
            ..self.deletion_of(path)
        };
        self.move_to_bin((directory, name), Row::File(file), &deletion, None)?;
        Ok(None)
    }

    pub(super) fn deletion_of(&self, path: &TreePath) -> Deletion {
        Deletion {
            time_ms: self.stamp.now_ms,
            actor: self.stamp.origin.actor.clone(),
            path: path.to_string(),
            kind: DeletionKind::Usual,
        }
    }

    pub(super) fn keep_unconfirmed(
        &mut self,
        path: &TreePath,
        content: &FileContent,
        base: Option<u64>,
    ) -> Result<(), TreeError> {
        if let Some(version) = base {
            // The blobs of another version may have lost their last reference.
            let row = match self.parent(path, false)? {
                Some((directory, name)) => self.row(directory, name)?,
                None => None,
            };
            if !matches!(row, Some(Row::File(file)) if file.version == version) {
                return Err(TreeError::Stale(path.to_string()));
            }
        }
        self.root()?;
        let file = NewFile {
            path: path.clone(),
            content: content.clone(),
            base: Precondition::Any,
            mtime: None,
        };
        let mut row = Row::File(self.file_row(&file, None));
        row.set_deletion(Some(&Deletion {
            kind: DeletionKind::Spare(Spare::Unconfirmed),
            ..self.deletion_of(path)
        }));
        let (directory, id) = self.next_bin_entry()?;
        self.stamp.version += 1;
        self.push(Op::put_linked(directory, &id, row), None);
        Ok(())
    }

    /// Moves an entry to the bin. `event` is what clients see.
    pub(super) fn move_to_bin(
        &mut self,
        (directory, name): (DirId, &str),
        mut row: Row,
        deletion: &Deletion,
        event: Option<EventKind>,
    ) -> Result<(), TreeError> {
        let (to_directory, to_name) = self.next_bin_entry()?;
        row.set_deletion(Some(deletion));
        let rename = Op::Rename {
            from_directory: directory,
            from_name: name.to_owned(),
            to_directory,
            to_name,
            row,
        };
        self.push(rename, event);
        Ok(())
    }

    /// Returns the directory of the bin and an unused ID. Creates the bin if it is missing.
    fn next_bin_entry(&mut self) -> Result<(DirId, String), TreeError> {
        let (directory, mut position) = match self.bin {
            Some(known) => known,
            None => self.open_bin()?,
        };
        let mut id = entry_id(position);
        // If the clock was set back before a restart, an earlier change may have had this version.
        while self.row(directory, &id)?.is_some() {
            position += 1;
            id = entry_id(position);
        }
        self.bin = Some((directory, position + 1));
        Ok((directory, id))
    }

    /// Returns the directory of the bin, and the position for its next entry.
    fn open_bin(&mut self) -> Result<(DirId, u128), TreeError> {
        let name = bin_name(self.association);
        let position = first_position(self.stamp.version);
        let Some(row) = self.row(ROOTS, &name)? else {
            let id = self.ids.next_id()?;
            return Ok((self.new_dir(ROOTS, &name, id), position));
        };
        let bin = Bin::of(&row).ok_or_else(|| TreeError::Damaged("the bin is a file".to_owned()))?;
        Ok((bin.directory, position.max(bin.start + 1)))
    }

    pub(super) fn restore(
        &mut self,
        id: &str,
        to: Option<&TreePath>,
        replace: bool,
    ) -> Result<(), TreeError> {
        let missing = || TreeError::NotFound(format!("the entry {id} of the bin"));
        let Some(Row::Dir(bin)) = self.row(ROOTS, &bin_name(self.association))? else {
            return Err(missing());
        };
        let mut row = self.row(bin.id, id)?.ok_or_else(missing)?;
        let deletion = row.deletion().unwrap_or_default();
        row.set_deletion(None);
        let old_path = TreePath::from_walk(&deletion.path);
        let path = to.unwrap_or(&old_path);
        let limit = limit_of_move(&old_path, path);
        if limit != PathSize::UNLIMITED {
            self.check_fits(&row, path, limit)?;
        }
        if *path == old_path {
            // The directories above it have existed before.
            self.path_limit = PathSize::UNLIMITED;
        }
        self.root()?;
        let root = root_name(self.association);
        let (directory, name) = self.parent(path, true)?.unwrap_or((ROOTS, &root));
        if let Row::Dir(restored) = &mut row {
            restored.set_unclaimed(false);
            self.remove_vacant(directory, name)?;
        }
        match self.row(directory, name)? {
            None => {}
            // An empty directory is still in the place of one that was emptied.
            Some(Row::Dir(there))
                if deletion.kind == DeletionKind::Emptied && to.is_none() && self.is_empty(there.id)? =>
            {
                let removal = Op::removal(directory, name, &Row::Dir(there));
                self.push(removal, Some(EventKind::DirectoryDeleted));
            }
            Some(there @ Row::File(_)) if replace => {
                self.stamp.bin.keeps_deleted = true;
                self.discard((directory, name), there, path, EventKind::FileDeleted)?;
            }
            Some(_) => return Err(TreeError::Exists(path.to_string())),
        }
        let event = match &row {
            // Clients have to learn its contents, as of a copy.
            Row::Dir(_) => EventKind::DirectoryCopied,
            Row::File(_) => EventKind::FileCreated,
        };
        let rename = Op::Rename {
            from_directory: bin.id,
            from_name: id.to_owned(),
            to_directory: directory,
            to_name: name.to_owned(),
            row,
        };
        self.push(rename, Some(event));
        Ok(())
    }

    pub(super) fn purge_bin(&mut self, ids: &[String], are_oldest: bool) -> Result<(), TreeError> {
        let name = bin_name(self.association);
        let Some(Row::Dir(mut bin)) = self.row(ROOTS, &name)? else {
            return Ok(());
        };
        for id in ids {
            if let Some(row) = self.row(bin.id, id)? {
                self.push(Op::removal(bin.id, id, &row), None);
            }
        }
        let last = ids.last().filter(|_| are_oldest);
        if let Some(last) = last.and_then(|id| position_of(id)) {
            bin.set_bin_start(last.max(bin.bin_start()));
            self.push(Op::put(ROOTS, &name, Row::Dir(bin)), None);
        }
        Ok(())
    }

    pub(super) fn purge_local(&mut self, directory: DirId, names: &[String]) -> Result<(), TreeError> {
        if !is_in_bin(self.view, directory)? {
            return Ok(());
        }
        for name in names {
            if let Some(row) = self.row(directory, name)?
                && matches!(&row, Row::File(file) if !file.is_remote())
            {
                self.push(Op::removal(directory, name, &row), None);
            }
        }
        Ok(())
    }

    pub(super) fn empty_bin(&mut self) -> Result<(), TreeError> {
        let name = bin_name(self.association);
        if let Some(row) = self.row(ROOTS, &name)? {
            self.push(Op::removal(ROOTS, &name, &row), None);
        }
        self.bin = None;
        Ok(())
    }
}
