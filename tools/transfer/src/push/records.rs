//! Directory with the locks of pushes, and a record for each unfinished upload of this local user.
//!
//! A push works without it, but can then continue an upload only within its command.

use std::fs::{self, DirBuilder, Metadata};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::lock::LockFile;
use super::resumable::cancel_uploads;
use super::source::FileState;
use crate::checksum::short_name;
use crate::error::{ErrorKind, TransferError};
use crate::limits::RESUMABLE_LIFETIME;
use crate::local::{LocalEntry, LocalRoot, is_absent};
use crate::server::Server;

pub(super) struct UploadRecords<'a> {
    server: &'a Server,
    directory: Option<(PathBuf, LocalRoot)>,
}

/// Unfinished upload. Its routes are secrets, so only the user may read it.
#[derive(Serialize, Deserialize)]
pub(super) struct Record {
    state: FileState,
    /// Inode and change time. Another file may have the same size and modification time.
    inode: Option<(u64, i64, i64)>,
    /// Route of each part, or of the upload of the whole file.
    pub(super) routes: Vec<String>,
    /// True if a single route is a part too.
    #[serde(default)]
    pub(super) is_partial: bool,
    /// Login and local path. Version 0.4 has not stored them.
    origin: Option<(String, String)>,
}

impl Record {
    /// Returns the record of a local file that has no upload yet.
    pub(super) fn new(server: &Server, source: &Path, file: &Metadata) -> Self {
        Self {
            state: FileState::from(file),
            inode: inode_of(file),
            routes: Vec::new(),
            is_partial: false,
            origin: source
                .to_str()
                .map(|source| (server.identity.clone(), source.to_owned())),
        }
    }

    pub(super) fn is_of(&self, file: &Metadata) -> bool {
        (self.state, self.inode) == (FileState::from(file), inode_of(file))
    }
}

fn inode_of(file: &Metadata) -> Option<(u64, i64, i64)> {
    Some((file.ino(), file.ctime(), file.ctime_nsec()))
}

/// Place of a record that no other push uses meanwhile.
pub(super) struct RecordFile(Option<(LocalEntry, LockFile)>);

impl RecordFile {
    pub(super) fn load(&self) -> Option<Record> {
        self.0.as_ref()?.0.read_json().ok()
    }

    /// Writes the record. If that fails, only a later command loses the bytes.
    pub(super) fn save(&self, record: &Record) {
        let _ = self.0.as_ref().map(|(entry, _)| entry.write_json(0o600, record));
    }

    pub(super) fn remove(&self) {
        let _ = self.0.as_ref().map(|(entry, _)| entry.remove());
    }
}

impl<'a> UploadRecords<'a> {
    pub(super) fn open(server: &'a Server, is_dry_run: bool) -> Self {
        let open = || {
            let state = std::env::var_os("XDG_STATE_HOME").filter(|state| !state.is_empty());
            let state = state
                .map(PathBuf::from)
                .or_else(|| Some(std::env::home_dir()?.join(".local/state")));
            let path = state?.join("filegridctl/uploads");
            DirBuilder::new().recursive(true).mode(0o700).create(&path).ok()?;
            LocalRoot::open(&path).ok().map(|root| (path, root))
        };
        // The uploads of a temporary user end with it.
        let directory = (!is_dry_run && !server.login.is_temporary()).then(open).flatten();
        Self { server, directory }
    }

    /// Locks the record of this login about a subject, such as a path on the server.
    pub(super) fn lock(&self, subject: &str) -> Result<RecordFile, TransferError> {
        self.lock_name(&short_name(
            format!("{}\0{subject}", self.server.identity).as_bytes(),
        ))
    }

    fn lock_name(&self, name: &str) -> Result<RecordFile, TransferError> {
        let entry = |ending| self.directory.as_ref()?.1.place(&format!("/{name}{ending}")).ok();
        match entry(".lock").map(|lock| LockFile::take(lock, false)) {
            Some(Ok(None)) => Err(TransferError::new(
                ErrorKind::Refused,
                "another push is sending it",
            )),
            Some(Ok(lock)) => Ok(RecordFile(entry("").zip(lock))),
            None | Some(Err(_)) => Ok(RecordFile(None)),
        }
    }

    /// Cancels the uploads whose source has gone or changed, since they occupy the quota.
    ///
    /// Removes expired records.
    pub(super) fn cancel_abandoned(&self) {
        let is_abandoned = |record: &Record| match &record.origin {
            Some((login, source)) if *login == self.server.identity => {
                fs::metadata(source).map_or_else(|error| is_absent(&error), |file| !record.is_of(&file))
            }
            _ => false,
        };
        let Some((path, root)) = &self.directory else {
            return;
        };
        for entry in fs::read_dir(path).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let written = entry.metadata().and_then(|metadata| metadata.modified());
            let is_expired =
                written.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > 2 * RESUMABLE_LIFETIME));
            // The lock of a record that is still needed would make its push fail.
            let seen = root
                .place(&format!("/{name}"))
                .and_then(|entry| entry.read_json());
            if (is_expired || seen.is_ok_and(|record| is_abandoned(&record)))
                && let Ok(file) = self.lock_name(name.trim_end_matches(".lock"))
            {
                match file.load().filter(is_abandoned) {
                    Some(record) => cancel_uploads(self.server, &record.routes),
                    None if is_expired => {}
                    None => continue,
                }
                file.remove();
            }
        }
    }
}
