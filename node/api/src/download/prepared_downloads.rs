//! Prepared downloads, which clients fetch by an ID, and the memory that they may use.

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use filegrid_auth::Principal;
use filegrid_base::budget::{Budget, Share};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_files::zip::{ArchiveEntry, Layout};
use filegrid_store::PinnedFile;
use filegrid_tree::{AssociationId, TreePath};
use parking_lot::{Mutex, MutexGuard};
use uuid::Uuid;

use crate::limits::{
    PREPARED_ASSOCIATION_MAX_BYTES, PREPARED_BASE_BYTES, PREPARED_FILE_BYTES, PREPARED_FILES_MAX_COUNT,
    PREPARED_LIFETIME_MS, PREPARED_MAX_BYTES,
};

const _: () = assert!(2 * (size_of::<PinnedFile>() + size_of::<ArchiveEntry>()) <= PREPARED_FILE_BYTES);

/// API user or account that a download was prepared for. It loses access if its root changes.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Owner {
    association: AssociationId,
    access_key: String,
    account: Option<u64>,
    root: TreePath,
}

impl Owner {
    fn of(principal: &Principal) -> Self {
        Self {
            association: principal.association,
            access_key: principal.access_key.clone(),
            account: principal.account,
            root: principal.root.clone(),
        }
    }
}

/// Prepared download. Pins the versions of its files.
pub(crate) struct Download {
    owner: Owner,
    /// File of each entry of the archive; `None` for an empty directory.
    pub(crate) files: Vec<Option<PinnedFile>>,
    /// Layout of the archive.
    pub(crate) layout: Layout,
    /// Time of the last use, in Unix milliseconds.
    used_ms: AtomicI64,
    _share: Share,
}

impl Download {
    /// Returns the association of the files.
    pub(crate) fn association(&self) -> AssociationId {
        self.owner.association
    }

    /// Returns the file of a download that has only one. It is sent without an archive.
    pub(crate) fn single(&self) -> Option<(&ArchiveEntry, &PinnedFile)> {
        match (self.layout.entries(), self.files.as_slice()) {
            ([entry], [Some(file)]) => Some((entry, file)),
            _ => None,
        }
    }
}

/// Prepared download that a client is fetching.
///
/// Its lifetime starts again when the transfer ends, so that the client can resume an interrupted one.
pub(crate) struct ActiveDownload(Arc<Download>);

impl Deref for ActiveDownload {
    type Target = Download;

    fn deref(&self) -> &Download {
        &self.0
    }
}

impl Drop for ActiveDownload {
    fn drop(&mut self) {
        self.0.used_ms.store(clock::now_ms(), Ordering::Relaxed);
    }
}

/// Returns true if clients may still fetch a download.
fn is_available(download: &Arc<Download>) -> bool {
    let is_recent = download.used_ms.load(Ordering::Relaxed) + PREPARED_LIFETIME_MS > clock::now_ms();
    is_recent || Arc::strong_count(download) > 1
}

/// Collects the files of a new download.
pub(crate) struct DownloadBuilder {
    owner: Owner,
    files: Vec<Option<PinnedFile>>,
    layout: Layout,
    share: Share,
}

impl DownloadBuilder {
    /// Adds a file. `name` is its path in the archive.
    ///
    /// # Errors
    ///
    /// [`Error::TooLarge`] if the download has too many files, [`Error::Unavailable`] if the memory is used up.
    pub(crate) fn add_file(&mut self, name: String, file: PinnedFile) -> Result<(), Error> {
        let entry = ArchiveEntry {
            name,
            size: file.row.size,
            crc32: file.row.crc32,
            mtime_ms: file.row.mtime,
        };
        self.add(entry, Some(file))
    }

    /// Adds an empty directory. `name` is its path in the archive, with a `/` at the end.
    ///
    /// # Errors
    ///
    /// As for [`DownloadBuilder::add_file`].
    pub(crate) fn add_directory(&mut self, name: String, mtime_ms: i64) -> Result<(), Error> {
        let entry = ArchiveEntry {
            name,
            size: 0,
            crc32: 0,
            mtime_ms,
        };
        self.add(entry, None)
    }

    fn add(&mut self, entry: ArchiveEntry, file: Option<PinnedFile>) -> Result<(), Error> {
        if self.files.len() >= PREPARED_FILES_MAX_COUNT {
            return Err(Error::TooLarge(format!(
                "more than {PREPARED_FILES_MAX_COUNT} files in one download"
            )));
        }
        reserve(&mut self.share, PREPARED_FILE_BYTES + 2 * entry.name.len())?;
        self.layout.push(entry);
        self.files.push(file);
        Ok(())
    }
}

/// Prepared downloads of all shards.
pub struct PreparedDownloads {
    /// Downloads by their IDs.
    downloads: Mutex<HashMap<String, Arc<Download>>>,
    memory: Arc<Budget>,
}

impl Default for PreparedDownloads {
    fn default() -> Self {
        Self {
            downloads: Mutex::default(),
            memory: Budget::new(PREPARED_MAX_BYTES, PREPARED_ASSOCIATION_MAX_BYTES),
        }
    }
}

impl PreparedDownloads {
    /// Starts a download without files.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if the memory is used up.
    pub(crate) fn begin(&self, principal: &Principal) -> Result<DownloadBuilder, Error> {
        let mut share = self.memory.share(principal.association);
        if !share.grow(PREPARED_BASE_BYTES) {
            self.expire();
            reserve(&mut share, PREPARED_BASE_BYTES)?;
        }
        Ok(DownloadBuilder {
            owner: Owner::of(principal),
            files: Vec::new(),
            layout: Layout::default(),
            share,
        })
    }

    /// Makes a download available. Returns its ID.
    pub(crate) fn add(&self, builder: DownloadBuilder) -> String {
        let id = Uuid::new_v4().simple().to_string();
        self.replace(id.clone(), builder);
        id
    }

    /// Makes a download available under an ID, in place of an earlier one.
    pub(crate) fn replace(&self, id: String, builder: DownloadBuilder) -> ActiveDownload {
        let DownloadBuilder {
            owner,
            files,
            mut layout,
            share,
        } = builder;
        layout.seal();
        let download = Arc::new(Download {
            owner,
            files,
            layout,
            used_ms: AtomicI64::new(clock::now_ms()),
            _share: share,
        });
        self.lock().insert(id, Arc::clone(&download));
        ActiveDownload(download)
    }

    /// Removes expired downloads, with their pins.
    pub fn expire(&self) {
        self.lock().retain(|_, download| is_available(download));
    }

    /// Returns a download of an API user.
    pub(crate) fn get(&self, id: &str, principal: &Principal) -> Option<ActiveDownload> {
        let downloads = self.lock();
        let found = downloads.get(id)?;
        let is_own = found.owner == Owner::of(principal);
        (is_own && is_available(found)).then(|| ActiveDownload(Arc::clone(found)))
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, Arc<Download>>> {
        self.downloads.lock()
    }
}

/// Reserves memory for a download.
fn reserve(share: &mut Share, bytes: usize) -> Result<(), Error> {
    if share.grow(bytes) {
        return Ok(());
    }
    Err(Error::Unavailable {
        detail: "too many prepared downloads wait to be fetched: each ends 10 minutes after its last use"
            .to_owned(),
        retry_after: Duration::from_secs(60),
    })
}
