//! Simple model of a tree: a map from full paths to entries, without directory IDs, rows and changes.

use std::collections::BTreeMap;

use filegrid_tree::{
    AdoptedFile, Command, Extent, FileChecksum, FileContent, NewFile, OffloadedFile, Precondition, Protocol,
    RecoveredDirectory, RecoveredFile, RemoteContent, RemoveKind, TreeError, TreePath,
};

/// Returns the key of a path in the model.
pub(crate) fn names_of(path: &TreePath) -> Vec<String> {
    path.names().map(str::to_owned).collect()
}

/// Error class of a rejected command, as HTTP clients see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorClass {
    /// 404 Not Found
    Missing,
    /// 409 Conflict
    Conflict,
    /// 412 Precondition Failed
    Stale,
}

impl ErrorClass {
    pub(crate) fn of(error: &TreeError) -> Self {
        match error {
            TreeError::NotFound(_) => Self::Missing,
            TreeError::Exists(_)
            | TreeError::IsDirectory(_)
            | TreeError::NotDirectory(_)
            | TreeError::NotEmpty(_)
            | TreeError::IntoItself(_) => Self::Conflict,
            TreeError::Stale(_) => Self::Stale,
            other => panic!("{other}"),
        }
    }
}

/// An entry at a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    /// Unique number of a directory or of a file's content.
    pub(crate) ident: u64,
    pub(crate) created_at: i64,
    pub(crate) updated_at: Option<i64>,
    pub(crate) mtime: i64,
    pub(crate) protocol: Protocol,
    /// Content of a file; `None` for a directory.
    pub(crate) file: Option<File>,
}

/// The content of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct File {
    /// Version that the tree has assigned; 0 until it is known.
    pub(crate) version: u64,
    pub(crate) size: u64,
    pub(crate) crc32: u32,
    pub(crate) sha256: Option<[u8; 32]>,
    pub(crate) extents: Vec<Extent>,
    /// Location of content at a storage target.
    pub(crate) remote: Option<RemoteContent>,
}

/// A checksum that was computed for a file and is stored later.
#[derive(Debug, Clone)]
pub(crate) struct PendingChecksum {
    pub(crate) sum: FileChecksum,
    /// `ident` of the directory.
    pub(crate) directory: u64,
    /// `ident` of the content.
    pub(crate) content: u64,
}

type Names = Vec<String>;

/// Model of the tree of one association.
#[derive(Debug, Clone, Default)]
pub(crate) struct Model {
    pub(crate) entries: BTreeMap<Names, Entry>,
    idents: u64,
    now: i64,
    protocol: Option<Protocol>,
}

impl Model {
    /// Executes a command completely or not at all.
    pub(crate) fn run(
        &mut self,
        command: &Command,
        noted: &[PendingChecksum],
        now: i64,
        protocol: Protocol,
    ) -> Result<(), ErrorClass> {
        let mut done = self.clone();
        (done.now, done.protocol) = (now, Some(protocol));
        match command {
            Command::CreateRoot => done.root(),
            Command::Publish { files, make_parents } => {
                for (at, file) in files.iter().enumerate() {
                    if files[at + 1..].iter().all(|later| later.path != file.path) {
                        done.publish(file, *make_parents)?;
                    }
                }
            }
            Command::MakeDir {
                path,
                parents,
                existing_ok,
            } => done.make_dir(&names_of(path), *parents, *existing_ok)?,
            Command::Move { moves, replace } => {
                for (from, to) in moves {
                    done.move_one(&names_of(from), &names_of(to), *replace)?;
                }
            }
            Command::Copy { copies, .. } => done.copy(copies)?,
            Command::Delete { paths, root } => paths.iter().for_each(|path| done.delete(path, root)),
            Command::Remove { path, what } => done.remove(&names_of(path), *what)?,
            Command::SetTime { path, mtime } => {
                if let Some((_, above)) = names_of(path).split_last() {
                    done.above(above, false)?;
                }
                let entry = done.entries.get_mut(&names_of(path)).ok_or(ErrorClass::Missing)?;
                entry.mtime = *mtime;
            }
            Command::StoreEvents => {}
            Command::All(commands) => {
                for command in commands {
                    done.run(command, noted, now, protocol)?;
                }
            }
            Command::MoveOver { .. }
            | Command::MoveVersion { .. }
            | Command::Release { .. }
            | Command::PrepareDir { .. }
            | Command::RecoverRoot { .. }
            | Command::SetProperties { .. }
            | Command::CreatePlaceholder { .. }
            | Command::KeepUnconfirmed { .. }
            | Command::Restore { .. }
            | Command::PurgeBin { .. }
            | Command::PurgeLocal { .. }
            | Command::EmptyBin
            | Command::SettlePlaceholder { .. } => panic!("the model does not know {command:?}"),
            Command::SetSha256 { .. } => noted.iter().for_each(|noted| done.sum(noted)),
            Command::Offload { files } => files.iter().for_each(|file| done.offload(file)),
            Command::Relocate { from, files } => files.iter().for_each(|file| done.relocate(from, file)),
            Command::Adopt {
                files, directories, ..
            } => done.adopt(files, directories)?,
            Command::Recall { version, content, .. } => done.recall(*version, content)?,
            Command::Recover { files, directories } => done.recover(files, directories),
        }
        *self = done;
        Ok(())
    }

    fn entry(&mut self, file: Option<File>) -> Entry {
        self.idents += 1;
        Entry {
            ident: self.idents,
            created_at: self.now,
            updated_at: None,
            mtime: self.now,
            protocol: self.protocol.unwrap(),
            file,
        }
    }

    fn root(&mut self) {
        if self.entries.is_empty() {
            let root = self.entry(None);
            self.entries.insert(Vec::new(), root);
        }
    }

    /// Checks that all directories of a path exist, or creates the missing ones.
    fn above(&mut self, names: &[String], make: bool) -> Result<(), ErrorClass> {
        self.root();
        for depth in 1..=names.len() {
            match self.entries.get(&names[..depth]) {
                Some(entry) if entry.file.is_some() => return Err(ErrorClass::Conflict),
                Some(_) => {}
                None if make => {
                    let made = self.entry(None);
                    self.entries.insert(names[..depth].to_vec(), made);
                }
                None => return Err(ErrorClass::Missing),
            }
        }
        Ok(())
    }

    fn publish(&mut self, file: &NewFile, make_parents: bool) -> Result<(), ErrorClass> {
        let path = &names_of(&file.path)[..];
        let (_, above) = path.split_last().ok_or(ErrorClass::Conflict)?;
        self.above(above, make_parents)?;
        let old = self.entries.get(path).cloned();
        let old_file = match &old {
            Some(Entry { file: None, .. }) => return Err(ErrorClass::Conflict),
            Some(Entry { file, .. }) => file.as_ref(),
            None => None,
        };
        match file.base {
            Precondition::Version(version) if old_file.is_none_or(|old| old.version != version) => {
                return Err(ErrorClass::Stale);
            }
            Precondition::Absent if old_file.is_some() => return Err(ErrorClass::Conflict),
            _ => {}
        }
        let FileContent {
            extents,
            size,
            crc32,
            sha256,
        } = file.content.clone();
        let mut entry = self.entry(Some(File {
            version: 0,
            size,
            crc32,
            sha256,
            extents,
            remote: None,
        }));
        entry.mtime = file.mtime.unwrap_or(self.now);
        if let Some(old) = old {
            entry.created_at = old.created_at;
            entry.updated_at = Some(self.now);
        }
        self.entries.insert(path.to_vec(), entry);
        Ok(())
    }

    fn make_dir(&mut self, path: &[String], parents: bool, existing_ok: bool) -> Result<(), ErrorClass> {
        if let Some((_, above)) = path.split_last() {
            self.above(above, parents)?;
        }
        self.root();
        match self.entries.get(path) {
            Some(entry) if entry.file.is_none() && existing_ok => {}
            Some(_) => return Err(ErrorClass::Conflict),
            None => {
                let made = self.entry(None);
                self.entries.insert(path.to_vec(), made);
            }
        }
        Ok(())
    }

    fn move_one(&mut self, from: &[String], to: &[String], replace: bool) -> Result<(), ErrorClass> {
        self.root();
        if from.is_empty() {
            return Err(ErrorClass::Conflict);
        }
        let is_file = self.entries.get(from).ok_or(ErrorClass::Missing)?.file.is_some();
        let (_, above) = to.split_last().ok_or(ErrorClass::Conflict)?;
        if above.starts_with(from) && !is_file {
            return Err(ErrorClass::Conflict);
        }
        self.above(above, false)?;
        if let Some(there) = self.entries.get(to) {
            match (there.file.is_some() && is_file && replace, from == to) {
                (false, _) => return Err(ErrorClass::Conflict),
                (true, true) => return Ok(()),
                (true, false) => {}
            }
        }
        for (names, entry) in self.take(from) {
            let moved = [to, &names[from.len()..]].concat();
            self.entries.insert(moved, entry);
        }
        Ok(())
    }

    /// Copies entries as they were before the command.
    fn copy(&mut self, copies: &[(TreePath, TreePath)]) -> Result<(), ErrorClass> {
        for (_, to) in copies {
            let to = names_of(to);
            let (_, above) = to.split_last().ok_or(ErrorClass::Conflict)?;
            self.above(above, false)?;
        }
        let before = self.entries.clone();
        for (from, to) in copies {
            let (from, to) = (&names_of(from)[..], &names_of(to)[..]);
            before.get(from).ok_or(ErrorClass::Missing)?;
            if self.entries.contains_key(to) || to.starts_with(from) {
                return Err(ErrorClass::Conflict);
            }
            for (names, original) in before.iter().filter(|(names, _)| names.starts_with(from)) {
                let file = original.file.clone();
                let mut copy = self.entry(file.map(|file| File { version: 0, ..file }));
                copy.mtime = original.mtime;
                self.entries.insert([to, &names[from.len()..]].concat(), copy);
            }
        }
        Ok(())
    }

    fn delete(&mut self, path: &TreePath, root: &TreePath) {
        if !path.is_root() {
            self.root();
        }
        let names = &names_of(path)[..];
        let Some(entry) = self.entries.get(names) else {
            return;
        };
        let mut kept = entry.clone();
        self.take(names);
        if kept.file.is_none() && (path == root || path.is_root()) {
            kept.mtime = self.now;
            self.entries.insert(names.to_vec(), kept);
        }
    }

    fn remove(&mut self, path: &[String], what: RemoveKind) -> Result<(), ErrorClass> {
        let (_, above) = path.split_last().ok_or(ErrorClass::Conflict)?;
        self.above(above, false)?;
        let entry = self.entries.get(path).ok_or(ErrorClass::Missing)?;
        let is_what = match what {
            RemoveKind::File | RemoveKind::FileVersion(_) => entry.file.is_some(),
            RemoveKind::EmptyDirectory => {
                let below = self.entries.keys().filter(|names| names.starts_with(path));
                entry.file.is_none() && below.count() == 1
            }
        };
        if !is_what {
            return Err(ErrorClass::Conflict);
        }
        self.entries.remove(path);
        Ok(())
    }

    fn sum(&mut self, noted: &PendingChecksum) {
        let found = self
            .entries
            .iter()
            .find(|(_, entry)| entry.ident == noted.content);
        let Some(names) = found.map(|(names, _)| names.clone()) else {
            return;
        };
        let (name, above) = names.split_last().unwrap();
        let stays = *name == noted.sum.name && self.entries[above].ident == noted.directory;
        let file = self.entries.get_mut(&names).unwrap().file.as_mut().unwrap();
        if stays && file.sha256.is_none() {
            file.sha256 = Some(noted.sum.sha256);
        }
    }

    /// Returns the file with a version.
    fn file_of(&mut self, version: u64) -> Option<&mut File> {
        let mut files = self.entries.values_mut().filter_map(|entry| entry.file.as_mut());
        files.find(|file| file.version == version)
    }

    fn offload(&mut self, offloaded: &OffloadedFile) {
        if let Some(file) = self.file_of(offloaded.version)
            && !file.extents.is_empty()
            && file.sha256.is_some()
        {
            file.extents.clear();
            file.remote = Some(offloaded.remote.clone());
        }
    }

    fn relocate(&mut self, from: &RemoteContent, relocated: &OffloadedFile) {
        if let Some(file) = self.file_of(relocated.version)
            && file.remote.as_ref() == Some(from)
        {
            file.remote = Some(relocated.remote.clone());
        }
    }

    fn adopt(&mut self, files: &[AdoptedFile], directories: &[TreePath]) -> Result<(), ErrorClass> {
        for path in directories {
            self.make_dir(&names_of(path), true, true)?;
        }
        for file in files {
            let new = NewFile {
                path: file.path.clone(),
                content: FileContent {
                    extents: Vec::new(),
                    size: file.size,
                    crc32: 0,
                    sha256: None,
                },
                base: file.replaces.map_or(Precondition::Absent, Precondition::Version),
                mtime: Some(file.mtime),
            };
            self.publish(&new, true)?;
            let entry = self.entries.get_mut(&names_of(&file.path)).unwrap();
            entry.file.as_mut().unwrap().remote = Some(file.remote.clone());
        }
        Ok(())
    }

    fn recall(&mut self, version: u64, content: &FileContent) -> Result<(), ErrorClass> {
        let file = self.file_of(version).filter(|file| file.remote.is_some());
        let file = file.ok_or(ErrorClass::Stale)?;
        file.extents.clone_from(&content.extents);
        file.remote = None;
        Ok(())
    }

    fn recover(&mut self, files: &[RecoveredFile], directories: &[RecoveredDirectory]) {
        for RecoveredDirectory { path, row } in directories {
            let path = &names_of(path)[..];
            let Some((_, above)) = path.split_last() else {
                continue;
            };
            // A file may be in the way.
            if self.above(above, true).is_err() || self.entries.contains_key(path) {
                continue;
            }
            let entry = Entry {
                created_at: row.created_at,
                updated_at: row.updated_at,
                mtime: row.mtime,
                protocol: row.protocol,
                ..self.entry(None)
            };
            self.entries.insert(path.to_vec(), entry);
        }
        for file in files {
            let path = &names_of(&file.path)[..];
            let Some((_, above)) = path.split_last() else {
                continue;
            };
            if self.above(above, true).is_err() || self.entries.contains_key(path) {
                continue;
            }
            let entry = self.entry(Some(File {
                version: 0,
                size: file.size,
                crc32: file.crc32.unwrap_or(0),
                sha256: file.sha256,
                extents: Vec::new(),
                remote: file.remote.clone(),
            }));
            let entry = Entry {
                created_at: file.created_at,
                updated_at: file.updated_at,
                mtime: file.mtime,
                protocol: file.protocol,
                ..entry
            };
            self.entries.insert(path.to_vec(), entry);
        }
    }

    /// Removes and returns a path with everything below it.
    fn take(&mut self, path: &[String]) -> BTreeMap<Names, Entry> {
        let taken = self.entries.extract_if(.., |names, _| names.starts_with(path));
        taken.collect()
    }
}
