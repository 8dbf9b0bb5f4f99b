//! Limits, each with its unit in the name and its reason in the comment.

use std::time::Duration;

use filegrid_base::limits::{BLOCK_BYTES, TRANSFER_BUFFER_MAX_BYTES};

/// Largest blob that is stored inline in a record of the log, whichever way it comes.
pub const INLINE_MAX_BYTES: usize = 128 << 10;
/// Largest new file that goes to a log with room for it, such as the picture of a camera.
///
/// It fits into one buffer of a transfer, with a block that shows if more follows.
pub const PICTURE_MAX_BYTES: usize = TRANSFER_BUFFER_MAX_BYTES - BLOCK_BYTES;
/// Segments from which a log takes no pictures. Each start and failover reads a block of every segment.
pub(crate) const PICTURE_SEGMENTS_MAX_COUNT: u64 = 2048;
/// Divisor that limits these segments by the file descriptors of the process. Each one takes two.
pub(crate) const PICTURE_SEGMENTS_DESCRIPTORS_PART: u64 = 32;
/// Divisor for the part of `unshipped_max_mib` that pictures may use up while the members are away.
pub(crate) const PICTURES_UNSHIPPED_PART: u64 = 8;
/// Pictures that a shard reads from the disk at a time: 16 MiB, which no budget counts yet.
pub(crate) const PICTURE_READS_MAX_COUNT: usize = 32;
/// Size at which a batch of the log is closed, unless it has to wait for the disk anyway.
///
/// Measured: four writes of 256 KiB in flight are as fast as two of 1 MiB, and their replies are spread over
/// time.
pub const BATCH_TARGET_BYTES: usize = 256 << 10;
/// Multiple of that size to which a batch grows while it waits for the disk: 8 MiB.
///
/// Staging waits while the closed batches are as long. With the batches in flight this limits the memory of a log.
pub(crate) const BACKLOG_FACTOR: usize = 32;
/// Recycled segments that are kept beyond the configured number of ready ones.
///
/// Further segments are deleted, so that large blobs can use their space.
pub(crate) const READY_SPARE_SEGMENTS: usize = 8;
/// Disk space reserved for the local tree, the embedded member and the node state.
///
/// They cannot reserve their own. It holds some memtables and the tables that a compaction writes.
pub(crate) const BALLAST_MAX_BYTES: u64 = 512 << 20;
/// Disk space reserved while the local tree is small: more than a fast disk writes between two checks.
pub(crate) const BALLAST_MIN_BYTES: u64 = 64 << 20;
/// Size of the ballast as a multiple of the local tree.
///
/// The member has the same rows, and both may write all of them to a journal, a memtable's file and a compaction.
pub(crate) const BALLAST_TREE_FACTOR: u64 = 8;
/// Divisor that limits the ballast on small disks: at most 1/16 of the disk.
pub(crate) const BALLAST_DISK_PART: u64 = 16;
/// Free inodes below which uploads are refused. Trees and logs need the rest for their files.
pub(crate) const INODES_RESERVE_MAX_COUNT: u64 = 1024;
/// Divisor that limits this reserve on small disks: at most 1/8 of all inodes.
pub(crate) const INODES_RESERVE_PART: u64 = 8;
/// Longest wait of an upload for space that logs and bins return. Most clients wait 30 s or more.
pub const SPACE_WAIT_MAX: Duration = Duration::from_secs(15);
/// Time for which it keeps waiting while too little seems returnable. A compaction first needs space.
pub(crate) const SPACE_DIP_MAX: Duration = Duration::from_secs(2);
/// Time after the removal of blobs in which it expects their space. btrfs frees that later.
pub(crate) const SPACE_FREEING_MAX: Duration = Duration::from_secs(5);
/// Interval at which it checks the free space.
pub(crate) const SPACE_POLL: Duration = Duration::from_millis(100);

const _: () = assert!(INLINE_MAX_BYTES < BATCH_TARGET_BYTES);

/// Divisor for the share of file descriptors reserved for files and data connections: a quarter.
pub const FILES_DESCRIPTORS_PART: u64 = 4;
/// Block cache of the local tree on a machine with few cores.
pub(crate) const TREE_CACHE_BYTES: u64 = 64 << 20;
/// Memory of a full table of the write buffer: some 40,000 small files. There are up to two.
pub(crate) const TREE_TABLE_BYTES: usize = 24 << 20;
/// Age at which a table is written although it is not full. This limits the replay after a kill.
pub(crate) const TREE_TABLE_MAX_S: u64 = 5;
/// Size at which a new local tree writes its memtable to disk. Only short tables pass through it.
pub(crate) const TREE_MEMTABLE_BYTES: u64 = 16 << 20;
/// Newest changes of a log that stay in memory for log shipping: some 10,000.
///
/// A cursor that is further behind reads them from the log.
pub(crate) const TAIL_MAX_BYTES: usize = 4 << 20;

/// `Retry-After` while too many changes are not shipped.
pub(crate) const SHIP_BACKLOG_RETRY_S: u64 = 5;
/// `Retry-After` while the storage target of an archived file does not respond.
pub(crate) const REMOTE_RETRY_S: u64 = 30;
/// Longest `DATA/state`: some hundred bytes, and a position for each of at most 255 logs.
pub(crate) const STATE_MAX_BYTES: usize = 64 << 10;
/// Sequences in the lineage of `DATA/state`, each of up to 21 bytes.
///
/// With many logs it has fewer starts.
pub(crate) const LINEAGE_SEQUENCES_MAX_COUNT: usize = 1024;
/// Segments that a shard keeps open for reading.
pub(crate) const OPEN_SEGMENTS_MAX_COUNT: usize = 1024;
/// Entries removed in one purge step: some 100 KiB of record, a few milliseconds.
pub(crate) const PURGE_STEP_ENTRIES: usize = 1000;
/// Time that an orphan stays in quarantine: a file may be missed only after a weekend.
pub const QUARANTINE_S: u64 = 72 * 3600;
/// Buffers of a large blob that may always be written or hashed while the next one is filled.
pub(crate) const BLOB_QUEUE_MIN_COUNT: usize = 3;
/// The same while the memory budget has room.
///
/// With 16 MiB, neither the disk nor the hash waits for the other.
pub(crate) const BLOB_QUEUE_MAX_COUNT: usize = 31;
/// Bytes of an upload after which an early flush begins, so that the last one has little to do.
pub(crate) const BLOB_FLUSH_BYTES: u64 = 8 << 20;
/// Buffers of a blob that a computing thread hashes in one turn: some milliseconds.
pub(crate) const HASH_TURN_MAX_COUNT: usize = 8;
/// First allocation of a large blob. Each further one doubles the allocated space.
pub(crate) const BLOB_ALLOCATE_MIN_BYTES: u64 = 1 << 20;
/// Maximum space allocated for a large blob ahead of its bytes.
pub(crate) const BLOB_ALLOCATE_MAX_BYTES: u64 = 64 << 20;
/// Largest file that its shard hashes itself. Waking a computing thread would cost about as much.
pub(crate) const CHECKSUM_ON_SHARD_MAX_BYTES: usize = 8 << 10;
/// Number of such files that a shard hashes at once. With more, it is busy and passes them on.
pub(crate) const CHECKSUM_ON_SHARD_MAX_COUNT: usize = 8;
/// Small files that are hashed in one batch: enough to find similar lengths for the lanes.
pub(crate) const CHECKSUM_BATCH_MAX_COUNT: usize = 32;
/// Bytes of a file that the checksum job and the scrub read at a time.
pub(crate) const CHECKSUM_SLICE_BYTES: usize = 256 << 10;
/// States of the checksums of new blobs that are kept for their continuation: 2 MiB.
pub(crate) const EARLY_CHECKSUMS_MAX_COUNT: usize = 1 << 13;
/// States of the checksums of large files that a shard keeps for their next append: 300 KiB.
pub(crate) const CHECKSUM_BEGINNINGS_MAX_COUNT: usize = 1024;
/// Checksums written in one change: some 100 KiB of record.
pub(crate) const CHECKSUMS_PER_CHANGE_MAX_COUNT: usize = 512;
/// Entries of the index of files without SHA-256 that are read in one step: a few milliseconds.
pub(crate) const CHECKSUM_SEARCH_MAX_COUNT: usize = 10_000;
/// Bytes hashed for one association before the next one has its turn: some 15 milliseconds of CPU.
pub(crate) const CHECKSUM_TURN_BYTES: u64 = 16 << 20;
/// Files without SHA-256 that wait in memory, shared among their associations: a few MiB.
pub(crate) const CHECKSUM_QUEUED_MAX_COUNT: usize = 10_000;
/// Contents that the checksum job and the scrub each remember, to skip their copies: a few MiB.
pub(crate) const KNOWN_CONTENTS_MAX_COUNT: usize = 1 << 14;
/// Bytes of stored events after which a read ends. Stored trees may have paths of any length.
pub(crate) const EVENTS_READ_MAX_BYTES: usize = 1 << 20;
/// Tree entries that the scrub reads in one step: a few milliseconds.
pub(crate) const SCRUB_LOOK_MAX_COUNT: usize = 10_000;
/// Bytes that the scrub counts at least for a small file, since each one costs a seek.
pub const SCRUB_SMALL_FILE_BYTES: usize = 32 << 10;
/// Damaged small files of a log that wait in memory for their repair, for at most a second.
pub(crate) const REPAIRS_WAITING_MAX_COUNT: usize = 64;
/// Bytes that the scrub reads before it saves its position: a restart makes it read them again.
pub(crate) const SCRUB_SAVE_BYTES: u64 = 256 << 20;
/// Resumable uploads kept for one account: a client that interrupts more resumes none of them.
pub(crate) const RESUMABLE_ACCOUNT_MAX_COUNT: usize = 64;
/// Total size of the resumable uploads of one account.
pub(crate) const RESUMABLE_ACCOUNT_MAX_BYTES: u64 = 256 << 30;
/// Resumable uploads kept in one log. Each stays in memory, with up to `FTP_EXTENTS_MAX_COUNT` blobs.
pub(crate) const RESUMABLE_MAX_COUNT: usize = 1024;
/// Factor on both counts for notes, which are the empty uploads of unfinished replacements.
pub(crate) const RESUMABLE_NOTES_FACTOR: usize = 16;
/// Divisor for the share of `RESUMABLE_MAX_COUNT` that one association may use.
pub(crate) const RESUMABLE_ASSOCIATION_PART: usize = 8;
/// Total size of the resumable uploads of one log. The low-water mark of the disk applies as well.
pub(crate) const RESUMABLE_MAX_BYTES: u64 = 1 << 40;
/// Unfinished upload resources of an association, part of the API contract.
pub const UPLOAD_RESOURCES_MAX_COUNT: usize = 10_000;
/// Parts that one upload joins. Browsers send six at a time, and each part adds extents to the file.
pub const UPLOAD_PARTS_MAX_COUNT: usize = 64;
/// Time for which the URL of a published upload is still answered, in case the last response was lost.
pub const PUBLISHED_UPLOAD_LIFETIME_MS: i64 = 3_600_000;
/// Time for which an idempotency key is kept: a client can repeat its upload after a long weekend.
pub(crate) const IDEMPOTENCY_KEY_LIFETIME_MS: i64 = 7 * IDEMPOTENCY_KEY_MIN_LIFETIME_MS;
/// Time for which an idempotency key is kept even if its user has too many, part of the API contract.
pub(crate) const IDEMPOTENCY_KEY_MIN_LIFETIME_MS: i64 = 24 * 3_600_000;
/// Bytes of a file sent in one call, so that a fast client does not block the shard.
pub const SEND_SLICE_BYTES: u64 = 1 << 20;
/// Entries of a directory that are copied in one change: a millisecond.
pub(crate) const COPY_STEP_ENTRIES: usize = 250;

/// Maximum number of extents of a file. Resuming or appending beyond it copies them into one.
pub const FILE_EXTENTS_MAX_COUNT: usize = 256;

/// Events after which a block or a row of a tail ends. A search decompresses one in 0.5 ms.
pub(crate) const CHUNK_MAX_COUNT: u64 = 1024;
/// Bytes of events after which it ends.
pub(crate) const CHUNK_MAX_BYTES: usize = 192 << 10;
/// Summaries, or events of a tail, that a search reads in one step: about a millisecond.
pub(crate) const SEARCH_STEP_COUNT: u64 = 256;
/// Bytes of events after which a page of the history ends.
pub const HISTORY_PAGE_MAX_BYTES: usize = 1 << 20;
/// Late checksums that the expiry removes in one step: half a millisecond.
pub(crate) const EVENTS_REMOVED_MAX_COUNT: usize = 500;

/// Unfinished uploads of a share link.
///
/// They count towards those of its association, which needs some itself.
pub(crate) const SHARE_UPLOADS_MAX_COUNT: usize = 200;
/// Time without bytes after which a part, or an upload by a share link, may end to make room.
pub const SHARE_UPLOAD_IDLE_MS: i64 = 3_600_000;
/// Files and directories that a share link takes besides `maxUploads`: `maxBytes` misses empty ones.
pub const SHARE_ENTRIES_MAX_COUNT: u64 = 100_000;
/// Time between two steps with which a client replaces a shared file: some round trips on a slow line.
pub(crate) const REPLACEMENT_MAX_MS: i64 = 10_000;
/// Anchors that one change may move or end: all links of an association, in 3.5 MiB of a segment.
pub(crate) const ANCHOR_CHANGES_MAX_COUNT: usize = 10_000;
/// Anchors that the operations of one change may concern, each counted as often as one does.
pub(crate) const ANCHOR_STEPS_MAX_COUNT: usize = 4 * ANCHOR_CHANGES_MAX_COUNT;
/// Restrictions, and names on the way to them, that one move may concern: the shard waits meanwhile.
pub(crate) const RESTRICTION_STEPS_MAX_COUNT: usize = 200_000;

/// Rows or ranges of one step of a move: a few milliseconds of the shard.
pub(crate) const MOVE_STEP_COUNT: usize = if cfg!(test) { 7 } else { 500 };

/// Bytes of rows or blobs at which a request of a move is full. The destination syncs each one.
pub(crate) const MOVE_STEP_BYTES: usize = if cfg!(test) { 32 << 10 } else { 4 << 20 };

/// Maximum length of a message of a move: a full request with its last row or part.
pub const MOVE_MESSAGE_MAX_BYTES: usize = 32 << 20;

/// Memory for the keys that change in a round of a move. Beyond it whole directories are sent.
pub(crate) const MOVE_CHANGED_MAX_BYTES: usize = if cfg!(test) { 8 << 10 } else { 32 << 20 };

/// Returns the free bytes below which a node with a low-water mark returns all space that nobody needs.
///
/// The bins give way only halfway between the two.
#[must_use]
pub fn short_space_bytes(low_water_bytes: u64) -> u64 {
    low_water_bytes.saturating_add(low_water_bytes / 4)
}

/// Part of the low-water mark by which the bins keep the free space above it.
///
/// Uploads are refused only below the mark.
pub const BIN_RESERVE_PART: u64 = 8;

/// Largest file at a target that any read brings to the disk.
///
/// Its whole transfer costs little more than a range.
pub(crate) const FETCHED_WHOLE_MAX_BYTES: u64 = 4 << 20;
/// Bytes of a larger file that a client's read requests.
///
/// Reading on from its beginning brings the file to the disk.
pub(crate) const REMOTE_RANGE_MIN_BYTES: u64 = 256 << 10;
/// Distance ahead of a running fetch up to which a reader waits for it.
pub(crate) const FETCH_AWAITED_MAX_BYTES: u64 = 16 << 20;
