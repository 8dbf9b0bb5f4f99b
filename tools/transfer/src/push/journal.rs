//! Journal of `push --move`, and the removal of its sources.
//!
//! The journal lies in the source directory, so that each push of those files finds it and takes the same lock,
//! whatever its home directory, container or machine is.
//!
//! `push` settles the key of a killed run instead of repeating its request. Some files of that request may have changed
//! or gone, and a proxy's size limit may force it to divide a form. A mere query could be overtaken by the request.
//!
//! # Crash
//!
//! An entry is durable before its request is sent, and is removed after the removal of its files is durable. So each
//! source that the server may have stored has an entry, with the key by which the next push asks the server.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::lock::LockFile;
use super::source::FileState;
use crate::checksum::{crc32_of, short_name};
use crate::excludes::{JOURNAL_DIRECTORY, is_unfinished};
use crate::local::{LocalEntry, LocalRoot, is_absent, sync_directory};
use crate::names::SortedNames;
use crate::split_path;

/// Version of a source that is uploaded.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SentFile {
    /// Path in the transfer.
    pub(super) path: String,
    pub(super) state: FileState,
    /// `None` for a resumable upload without `--move`, which saves a pass over the file.
    pub(super) crc32: Option<u32>,
}

/// Request that publishes files.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct JournalEntry {
    pub(super) key: Uuid,
    /// User to whom the key belongs.
    pub(super) login: String,
    pub(super) sent_ms: i64,
    /// True if the server is known to have stored the files, so that only their removal remains.
    pub(super) is_stored: bool,
    pub(super) files: Vec<SentFile>,
}

/// What has become of a source that the server has stored.
pub(super) enum Removal {
    Removed,
    /// Somebody else has removed it.
    Gone,
    /// Another version has its name, and stays.
    Changed,
}

pub(super) struct Journal {
    root: LocalRoot,
    place: LocalEntry,
    directory: Arc<OwnedFd>,
    lock: Option<LockFile>,
}

impl Journal {
    /// Locks the journal of a source directory. If another push has it, this one `waits` or fails.
    pub(super) fn open(source: &Path, waits: bool) -> io::Result<Self> {
        let root = LocalRoot::open(source)?;
        let place = root.place(&format!("/{JOURNAL_DIRECTORY}"))?;
        let take = || {
            let directory = place.open_directory(true)?;
            let lock = LockFile::take(LocalEntry::new(&directory, "lock")?, waits)?;
            io::Result::Ok((
                directory,
                lock.ok_or_else(|| io::Error::other("another push is moving its files"))?,
            ))
        };
        let (directory, lock) = loop {
            match take() {
                // The last holder has removed the empty journal.
                Err(error) if error.kind() == io::ErrorKind::NotFound && root.is_at(source) => {}
                taken => break taken?,
            }
        };
        sync_directory(&place.directory)?;
        Ok(Self {
            root,
            place,
            directory,
            lock: Some(lock),
        })
    }

    /// Returns the entries that earlier pushes have left.
    pub(super) fn entries(&self) -> io::Result<Vec<JournalEntry>> {
        let (mut names, mut entries) = (SortedNames::read(&self.directory)?, Vec::new());
        while let Some(next) = names.next_if(&self.directory, |_| true)? {
            let (file, name) = (
                LocalEntry::of_name(&self.directory, &next.name)?,
                next.name.to_string_lossy(),
            );
            if is_unfinished(&name) {
                file.remove()?;
            } else if Uuid::try_parse(&name).is_ok() {
                let advice = "check which files have arrived, and then delete this entry";
                entries.push(
                    file.read_json()
                        .map_err(|error| io::Error::other(format!("{name}: {error}; {advice}")))?,
                );
            }
        }
        Ok(entries)
    }

    /// Stores an entry durably, or removes it if it has no files.
    pub(super) fn save(&self, entry: &JournalEntry) -> io::Result<()> {
        let file = LocalEntry::new(&self.directory, &entry.key.to_string())?;
        if entry.files.is_empty() {
            return file.remove();
        }
        file.write_json(0o666, entry)?;
        sync_directory(&self.directory)
    }

    /// Returns true if the source still has a version.
    pub(super) fn has_source(&self, file: &SentFile) -> io::Result<bool> {
        self.find_source(file)?
            .map_or(Ok(false), |source| Ok(file.find_in(&source, None)?.is_some()))
    }

    /// Removes a source, unless it has changed.
    ///
    /// It is checked again under another name, so that a successor which takes its name meanwhile is not removed.
    pub(super) fn remove_source(&self, file: &SentFile) -> io::Result<Removal> {
        let source = match self.root.existing_place(&file.path) {
            Err(error) if is_absent(&error) => return Ok(Removal::Gone),
            place => place?,
        };
        let hidden = hidden_place(&source)?;
        // A killed push may have renamed it already.
        let mut checked = None;
        if !hidden.exists()? {
            checked = match file.find_in(&source, None) {
                Err(error) if is_absent(&error) => return Ok(Removal::Gone),
                Ok(None) => return Ok(Removal::Changed),
                found => found?,
            };
            source.rename_to(&hidden)?;
        }
        match file.find_in(&hidden, checked) {
            Ok(Some(_)) => hidden.remove().map(|()| Removal::Removed),
            compared => put_back(&hidden, &source).and(compared).map(|_| Removal::Changed),
        }
    }

    /// Makes the removal of some sources durable.
    pub(super) fn sync_sources(&self, files: &[SentFile]) -> io::Result<()> {
        let parents = BTreeSet::from_iter(files.iter().map(|file| split_path(&file.path).0));
        parents
            .into_iter()
            .try_for_each(|parent| match self.root.directory(parent, false) {
                Err(error) if is_absent(&error) => Ok(()),
                directory => sync_directory(&*directory?),
            })
    }

    /// Returns the entry at the path of a source, after undoing a removal that a killed push has begun.
    fn find_source(&self, file: &SentFile) -> io::Result<Option<LocalEntry>> {
        if let Ok(source) = self.root.existing_place(&file.path)
            && let hidden = hidden_place(&source)?
            && hidden.exists()?
        {
            put_back(&hidden, &source)?;
        }
        self.root.find(&file.path)
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        self.lock = None;
        let _ = self.place.remove_if_empty();
    }
}

impl SentFile {
    /// Returns the inode of an entry if it has this version. A `checked` inode is not read again.
    fn find_in(&self, entry: &LocalEntry, checked: Option<u64>) -> io::Result<Option<u64>> {
        let (file, metadata) = entry.open()?;
        let is_same = FileState::from(&metadata) == self.state
            && (checked == Some(metadata.ino()) || Some(crc32_of(&file, self.state.size)?) == self.crc32)
            && FileState::of(&file)? == self.state;
        Ok(is_same.then(|| metadata.ino()))
    }
}

/// Returns the name that a source has between its last check and its removal.
fn hidden_place(source: &LocalEntry) -> io::Result<LocalEntry> {
    let name = format!("{JOURNAL_DIRECTORY}-{}", short_name(source.name.to_bytes()));
    LocalEntry::new(&source.directory, &name)
}

fn put_back(hidden: &LocalEntry, source: &LocalEntry) -> io::Result<()> {
    if source.exists()? {
        let name = hidden.name.to_string_lossy();
        return Err(io::Error::other(format!(
            "an earlier version is kept as {name}; rename or delete that file"
        )));
    }
    hidden.rename_to(source)
}
