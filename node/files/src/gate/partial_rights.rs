//! Changes by write-only accounts and those with `Rights` or folders, whose rights depend on the path.
//!
//! The root and the folders cannot be moved, replaced or deleted, and neither can the directories that contain one. So
//! everything below any other path has the rights of that path, and one check holds for a whole directory.

use std::collections::HashSet;

use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_common::registry::{Right, Rights};
use filegrid_tree::{Command, Condition, NewFile, Precondition, RemoveKind, Row, TreeError, TreePath};

use super::own_uploads::has_temporary_name;
use super::rights::missing_right;
use super::{OwnChange, UserFiles};

fn not_own() -> Error {
    let text = "this account can only upload new files, and change those that it has just uploaded";
    Error::Forbidden(text.to_owned())
}

/// What the checks of one command require of its commit, and its effects on the own uploads.
struct Narrowing<'a> {
    files: &'a UserFiles,
    conditions: &'a mut Vec<Condition>,
    changes: Vec<OwnChange>,
}

impl UserFiles {
    /// Narrows a command that has passed `check_command` to the rights at its paths. Returns its effects.
    ///
    /// Adds conditions, so that the commit cannot meet a file that another client has put there meanwhile.
    pub(super) fn narrow(
        &self,
        command: &mut Command,
        conditions: &mut Vec<Condition>,
    ) -> Result<Vec<OwnChange>, Error> {
        let mut narrowing = Narrowing {
            files: self,
            conditions,
            changes: Vec::new(),
        };
        narrowing.narrow(command)?;
        Ok(narrowing.changes)
    }

    /// Checks that the user may store a file at a path, whatever is there, and create its parents.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`], which names the right or the file name; those of [`UserFiles::check_not_root`].
    pub(crate) fn check_new_file(&self, path: &TreePath) -> Result<(), Error> {
        self.require_right(Right::Upload, path)?;
        self.check_not_root(path)?;
        self.check_name(path)?;
        self.check_new_directories(&self.parent(path))
    }

    /// Checks that the user may create a directory and those above it, as far as they are missing.
    pub(crate) fn check_new_directories(&self, path: &TreePath) -> Result<(), Error> {
        // The visitor of a link has only the scope, and the creator has the right.
        if self.view().is_none()
            || self.has_right(Right::Mkdir, path)
            || self.missing_directories(path)?.is_empty()
        {
            return Ok(());
        }
        Err(missing_right(Right::Mkdir))
    }

    /// Checks that an entry may arrive at `to` from `from`, by a move, a copy or from the bin.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`] if the user may not create it there, or could read it only there.
    pub fn check_arrival(&self, from: &TreePath, to: &TreePath, is_file: bool) -> Result<(), Error> {
        self.require_right(Right::Upload, to)?;
        if !is_file {
            self.require_right(Right::Mkdir, to)?;
        }
        // A directory also carries the names in it.
        let carried = if is_file {
            &[Right::Download][..]
        } else {
            &[Right::Download, Right::List]
        };
        // Another login of the account has all its scopes.
        let rights_at = |path: &TreePath| {
            self.view()
                .map_or(Rights::ALL, |view| view.rights_at(path.as_str()))
        };
        if rights_at(from).contains(rights_at(to).and(Rights::of(carried))) {
            return Ok(());
        }
        let text =
            "this account could read the entry at its new path, but may not read it at its present one";
        Err(Error::Forbidden(text.to_owned()))
    }
}

impl Narrowing<'_> {
    fn narrow(&mut self, command: &mut Command) -> Result<(), Error> {
        let files = self.files;
        match command {
            Command::Publish { files, make_parents } => files
                .iter_mut()
                .try_for_each(|file| self.publish(file, *make_parents)),
            Command::MakeDir {
                path, existing_ok, ..
            } => self.make_dir(path, *existing_ok),
            Command::CreatePlaceholder { path, make_parents } => {
                files.require_right(Right::Upload, path)?;
                files.check_target(path)?;
                self.add_parents(path, *make_parents)?;
                self.changes.push(OwnChange::File(path.clone(), Vec::new()));
                Ok(())
            }
            Command::SetTime { path, .. } => {
                if !self.may_touch(path)? {
                    // rclone dates each directory that it has filled, and reports a refusal as a failed transfer.
                    if !files.has_right(Right::Upload, path) || matches!(files.row(path)?, Some(Row::File(_)))
                    {
                        return Err(missing_right(Right::Overwrite));
                    }
                    *command = files.mkdir_command(path, true);
                }
                Ok(())
            }
            Command::SetProperties { path, .. } => self.may_touch(path)?.then_some(()).ok_or_else(not_own),
            Command::Move { moves, replace } => {
                let mut may_replace = *replace;
                let destinations: HashSet<_> = moves.iter().map(|(_, to)| to).collect();
                for (from, to) in moves.iter() {
                    self.move_entry(from, to, &destinations)?;
                    may_replace = may_replace && self.claim_replaced(to, false)?;
                }
                *replace = may_replace;
                Ok(())
            }
            Command::MoveOver { from, to } => {
                self.move_entry(from, to, &HashSet::new())?;
                self.claim_replaced(to, true)?
                    .then_some(())
                    .ok_or_else(|| missing_right(Right::Overwrite))
            }
            Command::Copy { copies, replace, .. } => {
                for (from, to) in copies.iter() {
                    self.copy(from, to)?;
                    *replace = *replace && self.claim_replaced(to, true)?;
                }
                Ok(())
            }
            Command::Remove { path, what } => {
                let is_leftover = files.leftover(path)?.map(RemoveKind::FileVersion) == Some(*what);
                if is_leftover {
                    return Ok(());
                }
                self.remove(path).map(drop)
            }
            Command::Delete { paths, .. } => {
                paths.iter().try_for_each(|path| files.check_no_folder(path))?;
                let [path] = paths.as_slice() else {
                    return paths
                        .iter()
                        .try_for_each(|path| files.require_right(Right::Delete, path));
                };
                // An own directory may contain files of others.
                if let Some(what) = self.remove(path)? {
                    *command = Command::Remove {
                        path: path.clone(),
                        what,
                    };
                }
                Ok(())
            }
            // `UserBin` checks its entries.
            Command::Restore { .. } | Command::PurgeBin { .. } => Ok(()),
            _ => Err(not_own()),
        }
    }

    fn publish(&mut self, file: &mut NewFile, make_parents: bool) -> Result<(), Error> {
        let (files, path) = (self.files, &file.path);
        files.check_no_folder(path)?;
        if !files.has_right(Right::Overwrite, path) {
            files.require_right(Right::Upload, path)?;
            file.base = self.base_of_upload(file)?;
        } else if !files.has_right(Right::Upload, path) {
            file.base = match (file.base, files.visible_row(path)?) {
                (Precondition::Version(_), _) => file.base,
                (Precondition::Any, Some(Row::File(old))) => Precondition::Version(old.version),
                _ => return Err(missing_right(Right::Upload)),
            };
        }
        self.add_parents(path, make_parents)?;
        // A file that continues the content of others is not the account's own, or it could ask for its checksum.
        if !matches!(file.base, Precondition::Version(version) if !files.has_uploaded(version)) {
            self.changes
                .push(OwnChange::File(path.clone(), file.content.extents.clone()));
        }
        Ok(())
    }

    /// Returns the state that a path needs without `overwrite`: no file, or a replaceable own upload.
    fn base_of_upload(&self, file: &NewFile) -> Result<Precondition, Error> {
        let files = self.files;
        Ok(match file.base {
            Precondition::Version(version) if files.is_recent_upload(&file.path, version) => file.base,
            Precondition::Version(_) => return Err(TreeError::Exists(file.path.to_string()).into()),
            Precondition::Any if files.recent_uploads().is_some() => match files.visible_row(&file.path)? {
                Some(Row::File(old)) if files.may_replace(&file.path, &old) => {
                    Precondition::Version(old.version)
                }
                _ => Precondition::Absent,
            },
            Precondition::Any | Precondition::Absent => Precondition::Absent,
            Precondition::Numbered { .. } => file.base,
        })
    }

    /// Checks and notes the directories that a command creates above a new entry.
    fn add_parents(&mut self, path: &TreePath, make_parents: bool) -> Result<(), Error> {
        let files = self.files;
        if !make_parents && !files.creates_parents() {
            return Ok(());
        }
        let parent = files.parent(path);
        files.check_new_directories(&parent)?;
        if files.recent_uploads().is_some() && files.creates_parents() {
            let missing = files.missing_directories(&parent)?;
            self.changes.extend(missing.into_iter().map(OwnChange::Directory));
        }
        Ok(())
    }

    fn make_dir(&mut self, path: &TreePath, existing_ok: bool) -> Result<(), Error> {
        let files = self.files;
        if !files.has_right(Right::Mkdir, path) {
            // Clients create each directory before they upload into it, also one that exists.
            let exists = files.always_exists(path) || matches!(files.visible_row(path)?, Some(Row::Dir(_)));
            if exists && !existing_ok {
                return Err(TreeError::Exists(path.to_string()).into());
            }
            if !exists || !files.has_right(Right::Upload, path) {
                return Err(missing_right(Right::Mkdir));
            }
        }
        let missing = files.missing_directories(path)?;
        self.changes.extend(missing.into_iter().map(OwnChange::Directory));
        Ok(())
    }

    /// Returns true if the account may change the time and the properties of an entry.
    fn may_touch(&self, path: &TreePath) -> Result<bool, Error> {
        let files = self.files;
        Ok(files.has_right(Right::Overwrite, path)
            || match files.row(path)? {
                Some(Row::File(file)) => files.has_uploaded(file.version),
                Some(Row::Dir(row)) => files.has_created(row.id),
                None => false,
            })
    }

    /// Checks one move of a list.
    fn move_entry(
        &mut self,
        from: &TreePath,
        to: &TreePath,
        destinations: &HashSet<&TreePath>,
    ) -> Result<(), Error> {
        let files = self.files;
        let place_of = |path: &TreePath| files.view().and_then(|view| view.place_of(path.as_str()));
        if place_of(from) != place_of(to) {
            files.require_right(Right::Delete, from)?;
            if files.check_arrival(from, to, false).is_err() {
                // An earlier move of the list could put a directory in the place of the file.
                let mut above = std::iter::successors(Some(from.clone()), TreePath::parent);
                let is_file = !above.any(|path| destinations.contains(&path)) && self.claim_file(from)?;
                files.check_arrival(from, to, is_file)?;
            }
        } else if !files.has_right(Right::Rename, from) {
            self.rename_own(from, to)?;
        }
        if let Some(Row::File(file)) = files.visible_row(from)?
            && files.is_recent_upload(from, file.version)
        {
            self.changes.push(OwnChange::Moved(file.version, to.clone()));
        }
        self.add_parents(to, false)
    }

    fn copy(&mut self, from: &TreePath, to: &TreePath) -> Result<(), Error> {
        let files = self.files;
        files.require_right(Right::Download, from)?;
        if files.view().is_some_and(|view| !view.is_uniform(from.as_str())) {
            let text =
                "a directory with folders of this account cannot be copied as a whole; copy its entries";
            return Err(Error::Forbidden(text.to_owned()));
        }
        if files.check_arrival(from, to, false).is_err() {
            let is_file = self.claim_file(from)?;
            files.check_arrival(from, to, is_file)?;
        }
        self.add_parents(to, false)
    }

    /// Returns true if a file is at a path, and then requires that it stays.
    fn claim_file(&mut self, path: &TreePath) -> Result<bool, Error> {
        let row = self.files.row(path)?.filter(|row| matches!(row, Row::File(_)));
        if row.is_some() {
            self.conditions
                .push(Condition::unchanged(path.clone(), row.as_ref()));
        }
        Ok(row.is_some())
    }

    /// Checks that an account may rename or delete an own upload, although it lacks that right.
    ///
    /// That is a part of uploading. An account that lists the directory needs it only for a temporary name.
    fn require_part_of_upload(&self, right: Right, path: &TreePath) -> Result<(), Error> {
        let (files, rights) = (self.files, self.files.rights_at(path));
        if files.tracks_uploads()
            && rights.has(Right::Upload)
            && (!rights.has(Right::List) || has_temporary_name(path))
        {
            return files.require(Scope::FileCreate);
        }
        files.require_right(right, path)
    }

    /// Checks that the account may rename a file without the right `rename`.
    fn rename_own(&mut self, from: &TreePath, to: &TreePath) -> Result<(), Error> {
        let files = self.files;
        self.require_part_of_upload(Right::Rename, from)?;
        let file = files.file(from)?;
        if !files.is_recent_upload(from, file.version) {
            // Somebody has moved it. At its former path the account could change it again.
            let was_moved = files
                .recent_uploads()
                .is_some_and(|recent| recent.has_file(file.version));
            // The next upload to that name would delete a finished file.
            let becomes_temporary = has_temporary_name(to) && !has_temporary_name(from);
            if was_moved || becomes_temporary || !files.has_uploaded(file.version) {
                return Err(not_own());
            }
        }
        self.conditions
            .push(Condition::unchanged(from.clone(), Some(&Row::File(file))));
        Ok(())
    }

    /// Returns true if the account may replace a destination. If that depends on the entry, it must stay.
    ///
    /// `replaces_directories` is true for a command that would also replace a directory with its contents.
    fn claim_replaced(&mut self, to: &TreePath, replaces_directories: bool) -> Result<bool, Error> {
        let files = self.files;
        let may_overwrite = files.has_right(Right::Overwrite, to);
        if may_overwrite && (!replaces_directories || files.has_right(Right::Delete, to)) {
            return Ok(true);
        }
        let row = files.visible_row(to)?;
        let is_replaceable = |version| may_overwrite || files.is_recent_upload(to, version);
        let may_replace = matches!(&row, Some(Row::File(file)) if is_replaceable(file.version));
        if may_replace {
            self.conditions
                .push(Condition::unchanged(to.clone(), row.as_ref()));
        }
        Ok(may_replace)
    }

    /// Checks that the account may delete an entry. Returns its kind if only its recent creation lets it.
    fn remove(&mut self, path: &TreePath) -> Result<Option<RemoveKind>, Error> {
        let files = self.files;
        if files.has_right(Right::Delete, path) {
            return files.require(Scope::FileDelete).map(|()| None);
        }
        // Clients delete a name before they use it, and accept only this error.
        if files.has_right(Right::Upload, path) && files.is_free(path)? {
            return Err(TreeError::NotFound(path.to_string()).into());
        }
        self.require_part_of_upload(Right::Delete, path)?;
        let row = files.visible_row(path)?;
        let what = match &row {
            Some(Row::File(file)) if files.is_recent_upload(path, file.version) => RemoveKind::File,
            Some(Row::Dir(row)) if files.is_recent_directory(row.id) => RemoveKind::EmptyDirectory,
            _ => return Err(not_own()),
        };
        self.conditions
            .push(Condition::unchanged(path.clone(), row.as_ref()));
        Ok(Some(what))
    }
}
