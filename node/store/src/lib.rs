//! Makes changes durable, and reads files: the log, the local tree and the blobs.
//!
//! It must not know protocols, logins or other nodes.
//!
//! Each log has one [`Committer`], which resolves and writes its changes. Protocols use a [`Store`], one per
//! shard: it sends commands to the committer, on whatever shard that runs, and reads the tree and the blobs
//! itself.
//!
//! `docs/format.md` documents the bytes on disk.
//!
//! | module | contents |
//! |---|---|
//! | `committer`, `committer_requests` | the only writer of a log; requests of other threads to it |
//! | `log`, `record_payload`, `logged_pictures` | the write-ahead log; its records; the files that it takes |
//! | `kv`, `disk` | the key-value store with the tree; file access |
//! | `blob`, `blob_index`, `pins` | files of large blobs; locations of all blobs; blobs that must stay |
//! | `blob_directories`, `returnable_space` | the directories of these files; uploads that wait for space |
//! | `open_file`, `file_reader`, `blob_reader`, `hot_files`, `memory_file` | reading files; small ones in memory |
//! | `verifier`, `read_check`, `damaged_content` | checksums during reads; known damage |
//! | `remote_content`, `references` | content at storage targets; the index of such files |
//! | `client`, `staged_content`, `file_stream` | access from threads that are no shards |
//! | `event_log`, `notices`, `consumer` | stored events; events that are not stored; rows of consumers |
//! | `history` | the rows of events, and the search in them |
//! | `resumable`, `usage` | unfinished uploads; stored bytes and quotas |
//! | `batch_sha256`, `early_checksums`, `checksums` | SHA-256 of small uploads; of large ones; from the disk |
//! | `scrub`, `orphan_gc` | background work on blobs |
//! | `fingerprint`, `stored_blobs`, `repair` | equal files and intact blobs of replicas; their repair |
//! | `lineage` | which of two replicas has changes that the other lacks |
//! | `moves` | copying an association to the store of another node |
//! | `row_watch`, `saved_rows` | the rows of an association that have changed; those that a backup saves |
//! | `node_state`, `start_numbers`, `ship_progress` | `DATA/state`; the progress of log shipping |

mod batch_sha256;
mod blob;
mod blob_directories;
mod blob_index;
mod blob_reader;
mod cached_content;
mod checksums;
mod client;
mod committer;
mod committer_requests;
mod consumer;
mod damaged_content;
pub mod disk;
mod early_checksums;
mod error;
mod event_log;
mod file_reader;
mod file_stream;
mod fingerprint;
mod held_content;
mod history;
mod hot_files;
pub mod kv;
pub mod limits;
mod lineage;
pub mod log;
mod logged_pictures;
mod memory_file;
mod moves;
mod node_state;
mod notices;
mod open_file;
mod open_objects;
mod orphan_gc;
mod pins;
mod read_check;
mod record_payload;
mod references;
mod remote_content;
mod repair;
mod resumable;
mod returnable_space;
mod row_watch;
pub mod saved_rows;
pub mod scrub;
mod ship_progress;
#[cfg(any(test, feature = "simulation"))]
pub mod simulation;
mod staged_content;
mod start_numbers;
mod stored_blobs;
mod usage;
mod verifier;

#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use filegrid_base::limits::BLOCK_BYTES;
use filegrid_tree::{AssociationId, BlobId, Extent, IdGenerator, View};
use foldhash::{HashMap, HashSet};

use self::blob::BlobFiles;
use self::blob_reader::Reader;
use self::hot_files::HotFiles;
use self::kv::KvStore;
use crate::disk::{Disk, DiskSpace};

pub use self::batch_sha256::PendingSha256;
pub use self::blob::{BlobWriter, QueueMemory};
pub(crate) use self::blob_index::BlobLocation;
pub use self::cached_content::{CachedContent, CachedFile};
pub use self::checksums::ChecksumJob;
pub(crate) use self::checksums::sha256_of;
pub use self::client::StoreClient;
pub use self::committer::{
    Anchor, AnchorState, BatchLimit, BucketGuard, BucketRefusal, ChangeId, ChangeSource, Claimant, Committer,
    CommitterOptions, DeletedEntry, EventLimit, EventRetention, IdempotencyKey, InlineBlob, JobRecord,
    KeyUse, Mover, Placeholder, PlaceholderSearch, Residence, ResidenceState, ResumableCommand, ResumableOp,
    ShareLimits, ShareUsage, SpareSearch, StagedBlob, StoredResult, Submission, TailCursor, TailRead,
    UploadCommand, UploadLink, UploadOp, UploadReply, check_link, check_restrictions, collect_garbage,
    ended_link_row, find_opened, forgotten_share_row, forgotten_uses_row, share_usage, uses_forgotten_at,
};
pub use self::committer_requests::{CommitterRequest, CommitterSender, DownloadCount, Spawn};
pub use self::consumer::Consumer;
pub use self::damaged_content::{DamagedContent, Recheck};
pub use self::early_checksums::EarlyChecksums;
pub use self::error::StoreError;
pub use self::event_log::{EventInterests, EventLog, EventPage, EventSignal, EventSubscription, StoredEvent};
pub use self::file_reader::{BlobRange, FileChunk, FileReader};
pub use self::file_stream::{FileSender, FileStream};
pub use self::fingerprint::{
    Fingerprint, Fingerprints, StoredFiles, fingerprint_of, full_segment_fingerprint,
};
pub use self::held_content::held_ids;
pub use self::history::{EventStream, FoundEvent, HistoryKey, HistoryPage, HistorySearch, PathHint, Probe};
pub use self::lineage::{Lineage, LogTail, ReplicaPosition, ServedStart};
pub use self::logged_pictures::CrowdedLogs;
pub use self::moves::{MoveLink, MoveSender, failure_reply};
pub use self::node_state::NodeState;
pub use self::notices::Notice;
pub use self::open_file::{OpenFile, PinnedFile};
pub use self::open_objects::{Fetch, OpenObject, RemoteFiles};
pub use self::orphan_gc::{SweepStats, blob_named, clean_quarantine, quarantined_bytes, sweep};
pub use self::pins::{AllPins, PinSet, Pinned, Pins};
pub use self::references::{
    ARCHIVE_DIRECTORY, DirectoryPlace, RemoteFile, RemoteFileScan, path_of_directory, place_of,
    recovering_associations,
};
pub use self::remote_content::RemoteStore;
pub use self::resumable::{
    OpenUpload, PublishedUpload, ResourceFacts, ResumableUpload, UploadInfo, UploadLock, UploadLocks,
    UploadResource, UploadState,
};
pub use self::returnable_space::{LogSpace, ReturnableSpace, SpaceWait};
pub use self::row_watch::{ChangedKeys, Interest, RowWatch, WatchedRows};
pub use self::ship_progress::ShipProgress;
pub use self::staged_content::{StagedContent, StagedFiles, VersionRange, WantedFile, content_of};
pub use self::start_numbers::StartNumbers;
pub use self::stored_blobs::{
    BLOB_KEYS, InlineRecord, POSITION_KEYS, StoredBlob, blobs_after, extents_of, has_blob_row,
    large_blob_of_row, large_blob_path, latest_start, may_have_live_bytes,
};
pub use self::usage::{
    AccountQuota, AssociationUsage, Quota, QuotaCheck, QuotaExceeded, QuotaLimit, QuotaOwner, Usage,
    stored_bytes,
};

/// Returns the directory of a log and its large blobs.
#[must_use]
pub fn log_directory(data: &Path, log: u8) -> PathBuf {
    data.join(format!("shard-{log:02}"))
}

/// Returns the log of an association. Depends only on the number of logs, which is fixed for a `DATA`.
#[must_use]
pub fn log_of(association: AssociationId, logs: u8) -> u8 {
    let sum = crc32fast::hash(association.as_bytes());
    u8::try_from(sum % u32::from(logs.max(1))).unwrap_or(0)
}

/// State that all shards of a node share.
#[derive(Clone)]
pub struct Shared {
    /// Identity and start number of the node.
    pub state: NodeState,
    /// Random part of the IDs, set if another start may have used this start number.
    pub chance: Option<u32>,
    /// Source of further start numbers.
    pub starts: Arc<StartNumbers>,
    /// `DATA`.
    pub data: PathBuf,
    /// The local tree.
    pub rows: Arc<dyn KvStore>,
    /// Pins of all shards.
    pub pins: AllPins,
    /// Wakes consumers of events.
    pub events: Arc<EventSignal>,
    /// Locks of the upload resources that requests work on.
    pub uploads: UploadLocks,
    /// One sender per log.
    ///
    /// The channels need no limit: a connection waits for the reply to one request before it sends the next.
    pub committers: Vec<CommitterSender>,
    /// Number of shards. Log `n` belongs to shard `n % shards`.
    pub shards: usize,
    /// Free bytes that uploads of large blobs must leave on the disk.
    pub low_water_bytes: u64,
    /// Space in the logs that nobody needs.
    pub returnable: Arc<ReturnableSpace>,
    /// Storage targets with the content of archived files, see [`Shared::set_remote_store`].
    pub remote: Arc<RemoteFiles>,
    /// Content in which readers have found damage.
    pub damaged: Arc<DamagedContent>,
    /// Checksums that were computed during uploads.
    pub early_checksums: Arc<EarlyChecksums>,
    /// Logs that take no pictures.
    pub crowded_logs: Arc<CrowdedLogs>,
}

impl Shared {
    /// Returns a client that works on any thread.
    #[must_use]
    pub fn client(&self) -> StoreClient {
        StoreClient {
            damaged: Arc::clone(&self.damaged),
            rows: Arc::clone(&self.rows),
            committers: self.committers.clone(),
        }
    }

    /// Sets the storage targets, which are opened after the store. Later calls have no effect.
    pub fn set_remote_store(&self, remote: Arc<dyn RemoteStore>) {
        let _ = self.remote.targets.set(remote);
    }

    /// Returns the log of events.
    #[must_use]
    pub fn event_log(&self) -> EventLog {
        EventLog {
            client: self.client(),
            signal: Arc::clone(&self.events),
        }
    }

    /// Returns the generator for IDs of a shard's blobs, or of a log's directories.
    #[must_use]
    pub fn ids(&self, number: u8) -> IdGenerator {
        let (node, starts) = (self.state.node, self.state.starts);
        match self.chance {
            None => IdGenerator::new(node, starts, number),
            Some(chance) => IdGenerator::unconfirmed(node, starts, number, chance),
        }
    }
}

/// The store as one shard sees it. Cheap to clone.
#[derive(Clone)]
pub struct Store(Rc<Inner>);

struct Inner {
    shared: Shared,
    disk: Rc<dyn Disk>,
    files: Rc<BlobFiles>,
    pins: Pins,
    /// Committers of this shard, by log.
    committers: RefCell<HashMap<u8, Rc<Committer>>>,
    reader: Rc<Reader>,
    hot_files: Rc<HotFiles>,
    ids: RefCell<IdGenerator>,
    /// Small uploads that wait for their checksums.
    unhashed: RefCell<Vec<batch_sha256::Unhashed>>,
    /// Versions with damaged bytes: each is reported once per start, and not hashed again.
    unreadable: RefCell<HashSet<u64>>,
}

impl Store {
    /// Creates the store of a shard.
    #[must_use]
    pub fn new(shared: Shared, shard: u8, disk: Rc<dyn Disk>) -> Self {
        let ids = shared.ids(shard);
        let reader = Rc::new(Reader::new(Rc::clone(&disk), &shared));
        let pins = shared.pins.of(usize::from(shard));
        let files = Rc::new(BlobFiles::new(Rc::clone(&disk), &shared));
        let hot_files = HotFiles::new(shared.shards);
        Self(Rc::new(Inner {
            shared,
            disk,
            files,
            pins,
            committers: RefCell::default(),
            reader,
            hot_files,
            unhashed: RefCell::default(),
            ids: RefCell::new(ids),
            unreadable: RefCell::default(),
        }))
    }

    /// Registers a committer that runs on this shard.
    pub fn add_committer(&self, log: u8, committer: Rc<Committer>) {
        self.0.committers.borrow_mut().insert(log, committer);
    }

    /// Returns the number of the log of an association.
    #[must_use]
    pub fn log_of(&self, association: AssociationId) -> u8 {
        log_of(association, self.0.shared.state.logs)
    }

    /// Returns true if this shard runs the committer that takes the changes of an association.
    #[must_use]
    pub fn owns(&self, association: AssociationId) -> bool {
        self.committer(self.log_of(association))
            .is_some_and(|committer| committer.owns(association))
    }

    /// Returns the log of events.
    #[must_use]
    pub fn event_log(&self) -> EventLog {
        self.0.shared.event_log()
    }

    /// Returns the guard of the directories of bucket mirrors; `None` in a store without mirrors.
    #[must_use]
    pub fn bucket_guard(&self) -> Option<&dyn crate::BucketGuard> {
        Some(self.0.shared.events.bucket_guard.get()?.as_ref())
    }

    /// Returns a snapshot of the tree.
    #[must_use]
    pub fn view(&self) -> Box<dyn View + Send> {
        self.0.shared.rows.snapshot()
    }

    /// Returns the record of changed rows, for caches.
    #[must_use]
    pub fn row_changes(&self) -> &kv::RowChanges {
        self.0.shared.rows.changes()
    }

    /// Creates the ID of a new blob.
    ///
    /// # Errors
    ///
    /// If this start has used up its IDs.
    pub(crate) fn blob_id(&self) -> Result<BlobId, StoreError> {
        Ok(self.0.ids.borrow_mut().next_id()?)
    }

    /// Claims a further start number for each ID generator of this shard that runs low.
    ///
    /// # Errors
    ///
    /// If the disk fails, or no start number is left.
    pub async fn extend_ids(&self) -> Result<(), StoreError> {
        self.extend_if_low(&self.0.ids).await?;
        let committers: Vec<_> = self.0.committers.borrow().values().cloned().collect();
        for committer in committers {
            self.extend_if_low(committer.ids()).await?;
        }
        Ok(())
    }

    async fn extend_if_low(&self, ids: &RefCell<IdGenerator>) -> Result<(), StoreError> {
        if ids.borrow().is_low() {
            let starts = self.0.shared.starts.claim(&self.0.disk).await?;
            tracing::info!(
                start_number = starts,
                "IDs run low: claimed a further start number"
            );
            ids.borrow_mut().extend(starts);
        }
        Ok(())
    }

    /// Returns the start number that is part of the IDs of this start.
    #[must_use]
    pub fn start_number(&self) -> u32 {
        self.0.shared.state.starts
    }

    /// Makes later starts use higher start numbers than this one.
    ///
    /// # Errors
    ///
    /// If the disk fails, or no higher number exists.
    pub async fn raise_start_number(&self, number: u32) -> Result<(), StoreError> {
        self.0.shared.starts.raise(&self.0.disk, number).await
    }

    /// Notes that the metadata cluster has had the same rows in an epoch.
    pub fn note_synced_epoch(&self, epoch: u64) {
        self.0.shared.starts.note_synced_epoch(epoch);
    }

    /// Stores the noted epoch on all replicas, if it is new. The shard must not end before this has.
    ///
    /// # Errors
    ///
    /// If the disk fails.
    pub async fn save_synced_epoch(&self) -> Result<(), StoreError> {
        self.0.shared.starts.save_synced_epoch(&self.0.disk).await
    }

    /// Returns the space of the disk with `DATA`; `None` if it is unknown.
    pub async fn disk_space(&self) -> Option<DiskSpace> {
        self.0.disk.space(&self.0.shared.data).await.ok()
    }

    /// Returns false if an upload of `bytes` would not fit, even if garbage and bins gave way.
    ///
    /// They do so only as the upload proceeds, since a client can announce any number.
    pub async fn has_room_for(&self, bytes: u64) -> bool {
        let (shared, wanted) = (
            &self.0.shared,
            self.low_water_bytes().saturating_add(bytes.max(1)),
        );
        let Some(disk) = self.disk_space().await else {
            return true;
        };
        !disk.lacks_inodes && disk.free_bytes.saturating_add(shared.returnable.bytes()) >= wanted
    }

    /// Returns the free space that uploads must leave on the disk.
    #[must_use]
    pub fn low_water_bytes(&self) -> u64 {
        self.0.shared.low_water_bytes
    }

    /// Starts writing a large blob.
    ///
    /// # Errors
    ///
    /// If the disk fails.
    pub async fn blob_writer(&self, association: AssociationId) -> Result<BlobWriter, StoreError> {
        let log = self.log_of(association);
        let blobs = log_directory(&self.0.shared.data, log).join("blobs");
        let blob = self.blob_id()?;
        let pin = self.0.pins.pin_new(log, blob);
        BlobWriter::create(Rc::clone(&self.0.files), (log, &blobs), blob, pin).await
    }

    /// Continues the large blob of an unfinished upload behind its last extent.
    ///
    /// Starts a new one if it cannot.
    ///
    /// The caller must hold the lock of the upload, and nothing but the upload may refer to the blob.
    ///
    /// # Errors
    ///
    /// If the disk fails.
    pub async fn continue_blob(
        &self,
        association: AssociationId,
        last: &Extent,
    ) -> Result<BlobWriter, StoreError> {
        let end = last.offset + last.length;
        if !end.is_multiple_of(BLOCK_BYTES as u64) || !self.0.shared.pins.may_continue(last.blob) {
            let mut writer = self.blob_writer(association).await?;
            writer.forgo_checksum();
            return Ok(writer);
        }
        let blobs = log_directory(&self.0.shared.data, self.log_of(association)).join("blobs");
        let pin = self.0.pins.pin(Pinned::Large(last.blob));
        BlobWriter::resume(Rc::clone(&self.0.files), &blobs, last, pin).await
    }

    /// Returns true if content would use less than half of the blobs that it keeps on the disk.
    ///
    /// Quotas count only the content, so it has to be copied then.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub async fn is_wasteful(
        &self,
        association: AssociationId,
        extents: &[Extent],
    ) -> Result<bool, StoreError> {
        let blobs = log_directory(&self.0.shared.data, self.log_of(association)).join("blobs");
        let (mut seen, mut kept_bytes) = (HashSet::default(), 0);
        for extent in extents.iter().filter(|extent| seen.insert(extent.blob)) {
            let row = committer::read_row(self.view().as_ref(), extent.blob)?;
            let bytes = match row.map(|row| row.place) {
                Some(BlobLocation::Inline(place)) => Ok(u64::from(place.length)),
                Some(BlobLocation::File) | None => {
                    let path = blob::blob_path(&blobs, extent.blob);
                    let file = self.0.disk.open(&path, disk::OpenHow::READ).await;
                    file.and_then(|file| file.size())
                }
            };
            // A small blob has neither a row nor a file before its commit. The last block may be padding.
            kept_bytes += bytes
                .unwrap_or(extent.offset + extent.length)
                .saturating_sub(BLOCK_BYTES as u64);
        }
        Ok(kept_bytes > 2 * extents.iter().map(|extent| extent.length).sum::<u64>())
    }

    /// Returns the locks of the upload resources, which all shards share.
    #[must_use]
    pub fn upload_locks(&self) -> &UploadLocks {
        &self.0.shared.uploads
    }

    /// Returns the shard that runs the committer of an association.
    #[must_use]
    pub fn shard_of(&self, association: AssociationId) -> usize {
        usize::from(self.log_of(association)) % self.0.shared.shards.max(1)
    }

    fn is_unreadable(&self, version: u64) -> bool {
        self.0.unreadable.borrow().contains(&version)
    }

    fn mark_unreadable(&self, version: u64) {
        self.0.unreadable.borrow_mut().insert(version);
    }
}
