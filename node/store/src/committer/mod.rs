//! The committer: the only writer of a log.
//!
//! Each log has one committer, on one shard. It resolves a command against the tree and the changes that are
//! queued before it, appends the change to the current batch, and replies once this batch and all earlier ones
//! are durable and applied to the tree.

mod activities;
mod apply;
mod bin;
mod bin_directory;
mod change_tail;
mod commit;
mod compact;
mod consumer_rows;
mod copy;
mod event_expiry;
mod events;
mod gc;
mod moved_rows;
mod placeholders;
mod purge;
mod queue;
mod quota;
mod recovery;
mod references;
mod residence;
mod resumable;
mod rules;
mod space;
mod synced_uploads;
mod transaction;
mod upload_resource;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use filegrid_journal::codec::Part;
use filegrid_tree::{
    AssociationId, BinPolicy, BlobId, Condition, DirId, Extent, FileDigests, IdGenerator, Origin, Protocol,
    PurgeCursor,
};
use foldhash::{HashMap, HashSet};

use self::apply::Live;
use self::change_tail::ShippingState;
use self::copy::OpenCopies;
use self::events::EventState;
use self::queue::Queue;
use self::residence::Residences;
use self::rules::anchors::AnchorIndex;
use self::rules::lost_entries::LostEntries;
use self::rules::offload::OffloadedBlobs;
use self::space::SpaceState;
use super::event_log::EventSignal;
use super::kv::KvStore;
use super::log::{Log, Position, RecordLocation};
use super::pins::{AllPins, PinSet, Pins};
use super::resumable::ResumableIndex;
use super::usage::{QuotaCheck, UsageTable};
use super::{Spawn, StoreError};
use crate::disk::Disk;
use crate::log::{NewRecord, RecordKind};

pub(crate) use self::apply::live_key;
pub(crate) use self::apply::read_row;
pub use self::bin::{DeletedEntry, SpareSearch};
pub use self::change_tail::{BatchLimit, TailCursor, TailRead};
pub use self::event_expiry::{EventLimit, EventRetention};
pub use self::gc::collect_garbage;
pub(crate) use self::moved_rows::MovedRows;
pub use self::placeholders::{Placeholder, PlaceholderSearch};
pub use self::recovery::CommitterOptions;
pub(crate) use self::recovery::{applied_position, live_segments};
pub(crate) use self::residence::MoveTurn;
pub use self::residence::{Residence, ResidenceState};
pub use self::resumable::{ResumableCommand, ResumableOp};
pub use self::rules::anchors::{Anchor, AnchorState};
pub use self::rules::bucket_guard::{BucketGuard, BucketRefusal};
pub use self::rules::claims::Claimant;
pub use self::rules::idempotency::{IdempotencyKey, KeyUse, StoredResult};
pub use self::rules::job_record::JobRecord;
pub use self::rules::links::{UploadLink, check_link, ended_link_row, forgotten_uses_row, uses_forgotten_at};
pub use self::rules::restricted::{Mover, check_restrictions, find_opened};
pub use self::rules::shares::{ShareLimits, ShareUsage, forgotten_share_row, share_usage};
pub use self::upload_resource::{UploadCommand, UploadOp, UploadReply};

/// A small blob that is written in the same batch as the change that refers to it.
#[derive(Debug, Clone)]
pub struct InlineBlob {
    /// ID of the blob, as in the extents of the change.
    pub id: BlobId,
    bytes: Bytes,
    /// Computed once, for the file's row and for the record and the batch of the log.
    crc32: u32,
}

impl InlineBlob {
    /// Creates a blob of at most [`crate::limits::PICTURE_MAX_BYTES`].
    #[must_use]
    pub fn new(id: BlobId, bytes: Bytes) -> Self {
        let crc32 = crc32fast::hash(&bytes);
        Self { id, bytes, crc32 }
    }

    /// Returns the content.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Returns the extent of the whole content.
    pub(crate) fn extent(&self) -> Extent {
        Extent {
            blob: self.id,
            offset: 0,
            length: self.bytes.len() as u64,
            crc32: self.crc32,
        }
    }

    fn record(&self) -> NewRecord<'_> {
        NewRecord {
            kind: RecordKind::Blob,
            sequence: 0,
            parts: [
                Part::from(&self.id.0[..]),
                Part {
                    bytes: &self.bytes,
                    crc32: Some(self.crc32),
                },
            ],
        }
    }
}

/// An inline blob that was written to the log before the change that will refer to it.
#[derive(Debug)]
pub struct StagedBlob {
    /// ID of the blob.
    pub id: BlobId,
    /// Keeps the record until the change is applied or the upload is aborted.
    pub(crate) pin: PinSet,
}

/// ID of a change: node, log and sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChangeId {
    /// Sequence of the change in its log.
    pub sequence: u64,
    /// Number of the log.
    pub log: u8,
    /// ID of the node.
    pub node: u64,
}

impl std::fmt::Display for ChangeId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:016x}-{}-{}", self.node, self.log, self.sequence)
    }
}

/// Client that causes a change.
#[derive(Debug, Clone)]
pub struct ChangeSource {
    /// Protocol of the client.
    pub protocol: Protocol,
    /// Identity and address of the client; `None` for the server itself.
    pub origin: Option<Arc<Origin>>,
    /// Signed link that the change uses up.
    pub link: Option<UploadLink>,
    /// Idempotency key that the change, or the creation of an upload resource, uses up.
    pub key: Option<Box<KeyUse>>,
    /// Quotas of the client; `None` for the server itself, and for clients without any.
    pub quota: Option<Arc<QuotaCheck>>,
    /// Rules for what the change deletes.
    pub bin: BinPolicy,
    /// States that the client has checked. The change is refused unless the tree still has them.
    pub conditions: Vec<Condition>,
    /// Digests of the one file that the client publishes, if it wants them kept.
    pub digests: Option<FileDigests>,
    /// State of the job that makes the change.
    pub job: Option<Arc<JobRecord>>,
    /// Client of a move or restore. The change is refused if it lifts a restriction of an account.
    pub mover: Option<Arc<dyn Mover>>,
}

impl From<Protocol> for ChangeSource {
    /// Returns the server itself as the source.
    fn from(protocol: Protocol) -> Self {
        Self {
            protocol,
            origin: None,
            link: None,
            key: None,
            quota: None,
            bin: BinPolicy::default(),
            conditions: Vec::new(),
            digests: None,
            job: None,
            mover: None,
        }
    }
}

/// Command for a committer, with the new blobs that it refers to.
pub struct Submission<C> {
    pub(crate) association: AssociationId,
    pub(crate) source: ChangeSource,
    pub(crate) command: C,
    /// Small blobs to write in the same batch.
    pub(crate) inline_blobs: Vec<InlineBlob>,
    /// Keeps the large blobs until the tree refers to them.
    pub(crate) pins: PinSet,
}

impl<C> Submission<C> {
    /// Creates a submission without new blobs.
    pub fn new(association: AssociationId, source: impl Into<ChangeSource>, command: C) -> Self {
        Self {
            association,
            source: source.into(),
            command,
            inline_blobs: Vec::new(),
            pins: PinSet::default(),
        }
    }
}

/// The committer of one log.
pub struct Committer {
    number: u8,
    /// Number of logs of the node.
    logs: u8,
    node: u64,
    log: Log,
    rows: Arc<dyn KvStore>,
    disk: Rc<dyn Disk>,
    directory: PathBuf,
    pins: Pins,
    all_pins: AllPins,
    ids: RefCell<IdGenerator>,
    queue: Queue,
    live: RefCell<Live>,
    /// Usage of directories after all queued changes.
    usage: RefCell<UsageTable>,
    resumable_uploads: RefCell<ResumableIndex>,
    anchors: RefCell<AnchorIndex>,
    open_copies: Rc<OpenCopies>,
    offloaded: OffloadedBlobs,
    event_state: RefCell<EventState>,
    /// Sequence of the last event of each association, those of queued changes included.
    last_events: RefCell<HashMap<AssociationId, u64>>,
    event_signal: Arc<EventSignal>,
    sequence: Cell<u64>,
    version: Cell<u64>,
    /// Position up to which the log is applied.
    applied: Cell<Position>,
    /// Applied position that the tree has stored.
    ///
    /// It may be older than `applied`: blobs that nothing refers to extend the log without changing the tree.
    noted: Cell<Position>,
    /// Large blobs to remove once nobody pins them, unless a row refers to them by then.
    dead: RefCell<Vec<BlobId>>,
    /// True if the last attempt to remove a blob failed.
    cannot_remove: Cell<bool>,
    /// True if a segment may have become free since the last check.
    recheck_segments: Cell<bool>,
    /// Generations of the segments that compaction has processed.
    compacted: RefCell<HashSet<u64>>,
    /// Damaged records of inline blobs, with the payloads that other replicas have.
    repairs: RefCell<BTreeMap<BlobId, (RecordLocation, Vec<u8>)>>,
    /// Number of checks in a row that found pinned records, by generation of the segment.
    pinned: RefCell<HashMap<u64, u32>>,
    fenced: Cell<bool>,
    closing: Cell<bool>,
    space: SpaceState,
    shipping: ShippingState,
    /// Number of files that were added to the index for checksums.
    unhashed: Cell<u64>,
    /// True if there may be detached directories to purge.
    detached: Cell<bool>,
    /// True if the index of placeholders may have entries of this log.
    has_placeholders: Cell<bool>,
    purge_cursor: RefCell<PurgeCursor>,
    /// For each association, the ID up to which the entries of its bin had no bytes on the disk.
    bins_drained_until: RefCell<HashMap<AssociationId, String>>,
    /// For each association, the progress of the search for spare entries in its bin.
    bins_searched_until: RefCell<HashMap<AssociationId, SpareSearch>>,
    lost: RefCell<LostEntries>,
    residences: Residences,
}

impl Committer {
    /// Returns the directory of the log's large blobs.
    #[must_use]
    pub(crate) fn blobs_directory(&self) -> PathBuf {
        self.directory.join("blobs")
    }

    /// Returns the number of the log.
    #[must_use]
    pub fn number(&self) -> u8 {
        self.number
    }

    /// Returns a version that no file of the log exceeds; 0 before its first change.
    #[must_use]
    pub fn latest_version(&self) -> u64 {
        self.version.get()
    }

    /// Returns the ID of the change with a sequence of this log.
    fn change_id(&self, sequence: u64) -> ChangeId {
        ChangeId {
            sequence,
            log: self.number,
            node: self.node,
        }
    }

    /// Returns the generator for IDs of directories.
    pub(crate) fn ids(&self) -> &RefCell<IdGenerator> {
        &self.ids
    }

    /// Returns true if a power cut may lose the last changes.
    pub(crate) fn is_relaxed(&self) -> bool {
        self.log.is_relaxed()
    }

    /// Returns true if the log is fenced: a write has failed, and nothing is acknowledged.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        self.fenced.get()
    }

    /// Returns a number that rises with each file that is added to the index for checksums.
    #[must_use]
    pub(crate) fn unhashed_count(&self) -> u64 {
        self.unhashed.get()
    }

    /// Returns the time for which the log has waited for its oldest unfinished write.
    #[must_use]
    pub fn write_age(&self) -> Duration {
        self.log.write_age()
    }

    /// Notes an entry that only the metadata cluster has, at the path where it was lost.
    pub fn note_lost(&self, association: AssociationId, path: &str, directory: DirId, name: &str) {
        let entry = (directory, name.to_owned());
        self.lost.borrow_mut().add(association, path, entry);
    }

    /// Retries to make segments after a failure.
    pub(crate) fn retry_segments(&self) {
        self.log.retry();
    }

    /// Starts the tasks that write the log, keep segments ready and apply durable changes.
    pub fn start(self: &Rc<Self>, spawn: &Spawn) {
        let writer = Rc::clone(self);
        spawn(Box::pin(async move {
            futures::join!(writer.log.run(), writer.log.maintain());
        }));
        spawn(Box::pin(Rc::clone(self).run()));
    }

    /// Flushes the log for a clean stop, and returns its end for `DATA/state`.
    ///
    /// Refuses all later commands, since their changes would come after that end.
    ///
    /// # Errors
    ///
    /// If the log is fenced, or the tree cannot be persisted.
    pub async fn close(&self) -> Result<Position, StoreError> {
        self.closing.set(true);
        self.log.wake();
        let position = self.log.close().await?;
        self.rows.persist().await?;
        Ok(position)
    }

    /// Fences the log: drops all pending replies, which closes the connections.
    fn fence(&self, error: &StoreError) {
        self.fenced.set(true);
        self.log.wake();
        self.queue.clear();
        self.shipping.notify();
        tracing::error!(
            log = self.number,
            %error,
            "the log is fenced: the outcome of pending changes is unknown; restart the node, unless it has replicas"
        );
    }
}
