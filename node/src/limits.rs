//! Limits of the node, each with its unit in the name and its reason in the comment.
//!
//! Limits that operators set are in `config/settings.rs`.

mod links;

use std::time::Duration;

pub use self::links::*;

/// Longest path in the tree, part of the API contract (`PATH_MAX` of common clients).
pub const PATH_MAX_BYTES: usize = 4096;
/// Longest name in a directory, part of the API contract (`NAME_MAX` of common filesystems).
pub const NAME_MAX_BYTES: usize = 255;

/// Alignment of `O_DIRECT` for offset, length and memory: 4 KiB suits every disk in use.
pub use filegrid_journal::BLOCK_BYTES;
/// Largest blob that is stored inline in a record of the log; a larger one gets a file.
///
/// Measured: the log is faster up to 512 KiB, but beyond 128 KiB the gain shrinks while compaction copies
/// more.
pub const INLINE_MAX_BYTES: usize = 128 << 10;
/// Size at which a batch of the log is closed.
///
/// Measured: four writes of 256 KiB in flight are as fast as two of 1 MiB, and their replies are spread over
/// time.
pub const BATCH_TARGET_BYTES: usize = 256 << 10;
/// Closed batches that may wait for the disk before staging further blobs waits too.
///
/// Together with the batches in flight this limits the memory of a log.
pub const BACKLOG_MAX_BATCHES: usize = 8;
/// Length of the first segments of a log, so that an empty node takes little disk space.
///
/// The longest change fits with the small files of its upload. It is also the minimum of `log_segment_mib`.
pub const LOG_FIRST_SEGMENT_BYTES: u32 = 8 << 20;
/// Recycled segments that are kept beyond the configured number of ready ones.
///
/// Further segments are deleted, so that large blobs can use their space.
pub const READY_SPARE_SEGMENTS: usize = 8;
/// Disk space reserved for the local tree, the embedded member and the node state.
///
/// They cannot reserve their own. It holds some memtables and the tables that a compaction writes.
pub const BALLAST_MAX_BYTES: u64 = 512 << 20;
/// Disk space reserved while the local tree is small: more than a fast disk writes between two checks.
pub const BALLAST_MIN_BYTES: u64 = 64 << 20;
/// Size of the ballast as a multiple of the local tree.
///
/// The member has the same rows, and both may write all of them to a journal, a memtable's file and a compaction.
pub const BALLAST_TREE_FACTOR: u64 = 8;
/// Divisor that limits the ballast on small disks: at most 1/16 of the disk.
pub const BALLAST_DISK_PART: u64 = 16;
/// Longest change: content of one record of the log without its inline blobs.
pub const CHANGE_MAX_BYTES: usize = 4 << 20;

/// Largest buffer of one transfer. Measured: a larger one does not raise throughput.
pub const TRANSFER_BUFFER_MAX_BYTES: usize = 1 << 20;
/// First buffer of a transfer, before it has shown that it is fast.
pub const TRANSFER_BUFFER_MIN_BYTES: usize = 64 << 10;

/// Longest request head: method, target and all header fields.
pub const HEAD_MAX_BYTES: usize = 32 << 10;
/// Maximum number of header fields in a request.
pub const HEADER_MAX_COUNT: usize = 100;
/// Longest request target: a path of `PATH_MAX_BYTES`, fully percent-encoded, plus 1 KiB.
pub const TARGET_MAX_BYTES: usize = 3 * PATH_MAX_BYTES + 1024;
/// Longest body of a login request, which needs no authentication.
///
/// Three keys of some 100 bytes fit several times.
pub const LOGIN_BODY_MAX_BYTES: usize = 4 << 10;
/// Longest JSON or form body.
pub const REQUEST_BODY_MAX_BYTES: usize = 64 << 10;
/// Longest request body with a list, part of the API contract.
pub const LIST_BODY_MAX_BYTES: usize = 4 << 20;
/// Most moves, copies or deletes that can fit into a change: each takes at least 160 bytes.
pub const LIST_CHANGES_MAX_COUNT: usize = CHANGE_MAX_BYTES / 160;
/// Memory for the parsed paths of one such change, which can take 30 times their length.
pub const LIST_PATHS_MAX_BYTES: usize = 48 << 20;
/// Memory for bodies and small files of unfinished requests on a node.
///
/// Beyond it small files go to the log at once, and other bodies are refused.
pub const REQUESTS_MAX_BYTES: usize = 512 << 20;
/// Part of `REQUESTS_MAX_BYTES` that one association may use.
pub const REQUESTS_ASSOCIATION_MAX_BYTES: usize = 64 << 20;
/// Timeout for a whole JSON or form body, extended by its length at `REQUEST_BODY_MIN_RATE`.
pub const REQUEST_BODY_TIMEOUT: Duration = Duration::from_secs(15);
/// Slowest accepted rate of a JSON or form body, in bytes per second.
pub const REQUEST_BODY_MIN_RATE: u64 = 100_000;

/// Maximum number of parts in one upload: one change can hold as many files.
pub const PARTS_MAX_COUNT: usize = 10_000;
/// Longest name of a form field. An upload keeps one for each file until it ends.
pub const FIELD_NAME_MAX_BYTES: usize = 255;
/// Maximum length of a form's preamble and of its epilogue, which are ignored.
pub const FORM_AROUND_MAX_BYTES: usize = 64 << 10;
/// Longest head of a part.
pub const PART_HEAD_MAX_BYTES: usize = 16 << 10;
/// Longest white space between a boundary and the end of its line.
///
/// RFC 2046 §5.1.1 sets no limit, and no known client sends any.
pub const PART_PADDING_MAX_BYTES: usize = 256;
/// Longest `meta` field of an upload: a mapping of `PARTS_MAX_COUNT` parts fits.
pub const META_MAX_BYTES: usize = 4 << 20;
/// Longest boundary (RFC 2046 §5.1.1).
pub const BOUNDARY_MAX_BYTES: usize = 70;

const _: () = assert!(INLINE_MAX_BYTES < BATCH_TARGET_BYTES);
const _: () =
    assert!(CHANGE_MAX_BYTES + UPLOAD_INLINE_BLOBS_MAX_BYTES + (1 << 20) < LOG_FIRST_SEGMENT_BYTES as usize);
const _: () = assert!(TARGET_MAX_BYTES < HEAD_MAX_BYTES);
const _: () = assert!(LINK_MAX_BYTES < TARGET_MAX_BYTES);
const _: () = assert!(TRANSFER_BUFFER_MAX_BYTES.is_multiple_of(BLOCK_BYTES));

/// Aligned memory that a thread keeps for reuse: two fast uploads, or a burst of small ones.
pub const SPARE_BUFFERS_MAX_BYTES: usize = 4 << 20;
/// Maximum number of buffers kept for reuse: they are searched linearly.
pub const SPARE_BUFFERS_MAX_COUNT: usize = 64;

/// Divisor for the share of file descriptors reserved for files and data connections: a quarter.
pub const FILES_DESCRIPTORS_PART: u64 = 4;
/// Interval of the timeout check of connections: coarse, so that a request sets no timer.
pub const SWEEP_INTERVAL_MS: u64 = 250;
/// Time for connections that a shutdown has closed to remove the blobs of their uploads.
pub const CUT_OFF_GRACE_MS: u64 = 1000;
/// `Retry-After` while the node shuts down: the duration of a restart.
pub const DRAIN_RETRY_S: u64 = 5;
/// `Retry-After` while a shard has no IDs left. It requests more every minute.
pub const IDS_RETRY_S: u64 = 60;
/// First buffer of a TLS connection that is not idle: the longest record fits.
pub const TLS_BUFFER_MIN_BYTES: usize = 20 << 10;
/// Largest buffer of a TLS connection, for each direction.
///
/// Measured: it saves calls and stays in the CPU cache. One cold read fits after encryption, so one call sends it.
pub const TLS_BUFFER_MAX_BYTES: usize = COLD_READ_BYTES + (4 << 10);
/// Maximum unprocessed handshake bytes of a TLS peer: the longest record fits.
///
/// A ClientHello with post-quantum keys takes some 2 KiB.
pub const TLS_HANDSHAKE_MAX_BYTES: usize = 20 << 10;
/// Maximum number of consecutive TLS records without data.
///
/// A key update costs the server some microseconds, and no client needs many.
pub const TLS_EMPTY_RECORDS_MAX_COUNT: u32 = 32;
/// Maximum number of cached sessions for TLS clients without tickets, some 300 bytes each.
pub const TLS_SESSIONS_MAX_COUNT: usize = 10_000;
/// Bytes that one connection moves before it yields to others: some 200 microseconds.
pub const RUN_MAX_BYTES: u64 = 1 << 20;
/// Pause after a failed `accept`, so that a lack of descriptors causes no busy loop.
pub const ACCEPT_RETRY_MS: u64 = 50;
/// First buffer of a request: a head and a small body fit.
pub const CONNECTION_BUFFER_BYTES: usize = 16 << 10;
/// Longest rest of a request body that is discarded to keep the connection.
///
/// For a longer one it is cheaper that the client reconnects.
pub const UNREAD_BODY_MAX_BYTES: u64 = 256 << 10;
/// Time to discard received bytes after the last response.
///
/// Closing at once would reset the connection before a client that still sends can read the response.
pub const LINGER_MAX: Duration = Duration::from_secs(30);
/// Consecutive small changes for another shard after which the connection moves there.
pub const HANDOFF_AFTER_COUNT: u32 = 4;
/// Block cache of the local tree.
pub const TREE_CACHE_BYTES: u64 = 256 << 20;
/// Size at which the local tree writes a memtable to disk.
pub const TREE_MEMTABLE_BYTES: u64 = 64 << 20;
/// Newest changes of a log that stay in memory for log shipping: some 10,000.
///
/// A cursor that is further behind reads them from the log.
pub const TAIL_MAX_BYTES: usize = 4 << 20;
/// Maximum number of changes in one batch to the metadata cluster.
///
/// With [`SHIP_MAX_BYTES`] it limits a batch to some milliseconds of a member's time.
pub const SHIP_MAX_COUNT: usize = 4096;
/// Maximum size of one batch to the metadata cluster.
pub const SHIP_MAX_BYTES: usize = 256 << 10;
/// Interval between batches to the metadata cluster, unless a backlog remains.
///
/// Each batch costs a flush of the members' disks. An embedded member shares the disk with the logs, so that
/// more flushes would delay uploads.
pub const SHIP_INTERVAL_MS: u64 = 25;
/// Rows sent to the metadata cluster in one command.
///
/// Rows with the longest names and the most extents still fit.
pub const SHIP_ROWS_MAX_COUNT: usize = 256;
/// Interval at which a shard checks the registry for new and deleted associations of its logs.
pub const ASSOCIATION_SYNC_INTERVAL_MS: u64 = 250;
/// Rows compared with the metadata cluster in one step of anti-entropy.
///
/// A step takes a shard some milliseconds, in which it ships nothing.
pub const COMPARE_STEP_ROWS: usize = 2000;
/// Rows under one digest. All of them are fetched if the digest differs.
pub const COMPARE_DIGEST_ROWS: usize = 500;
/// Interval between steps of anti-entropy: 2,000 rows per second, a million in eight minutes.
pub const COMPARE_EVERY_MS: u64 = 1000;
/// Sequences and event numbers that a node leaves out after it has lost its logs.
///
/// A node at full load needs more than a week for so many. The last backup of a single node is newer.
pub const LOST_CHANGES_GAP: u64 = 1 << 36;
/// Pause before a required anti-entropy round that could not read rows starts again.
pub const COMPARE_RETRY: Duration = Duration::from_secs(60);
/// Entries marked lost in one command: some 100 KiB.
pub const MARK_LOST_MAX_COUNT: usize = filegrid_meta::limits::LOST_PAGE_MAX_COUNT;
/// Timeout for the metadata cluster to apply what it has acknowledged; shipping waits meanwhile.
pub const COMPARE_TIMEOUT_MS: u64 = 1000;
/// First pause before a refused batch is sent again.
pub const SHIP_RETRY_MIN_MS: u64 = 20;
/// Longest pause before a refused batch is sent again.
pub const SHIP_RETRY_MAX_MS: u64 = 1000;
/// Longest pause before log shipping reads an unreadable disk again.
///
/// Each attempt may have to send all rows.
pub const SHIP_UNREADABLE_RETRY_MAX_MS: u64 = 600_000;
/// Time that a start waits for the metadata cluster before it serves without it.
///
/// The cluster confirms that the start number is new and sends the current registry.
pub const START_CLUSTER_TIMEOUT_MS: u64 = 2000;
/// Heartbeat interval of a node with nothing to ship, towards external members.
///
/// It tells members that their tree is complete and not only behind.
pub const SHIP_HEARTBEAT_MS: u64 = 1000;
/// Interval at which the registry of an embedded member is checked without a change notice.
pub const REGISTRY_SIGN_MS: u64 = filegrid_meta::limits::REGISTRY_HEARTBEAT_MS;
/// Longest first line of `filegrid sftp-stdio`: an account name and an IP address.
pub const LOCAL_HELLO_MAX_BYTES: usize = 1024;
/// Timeout for the first line of `filegrid sftp-stdio`.
pub const LOCAL_HELLO_TIMEOUT_S: u64 = 5;

/// Interval at which nodes exchange failed logins: short enough that trying all nodes gains little.
pub const LOGIN_THROTTLE_SYNC_INTERVAL_MS: u64 = 500;
/// Finished login attempts that wait to be sent to other nodes; beyond it the oldest are dropped.
///
/// A node checks some hundred secrets per second.
pub const LOGIN_ATTEMPTS_UNSENT_MAX_COUNT: usize = 4096;
/// Number of former leaders whose login-throttle cursor is remembered.
pub const LOGIN_THROTTLE_CURSORS_MAX_COUNT: usize = 16;
/// Silence of an external member's registry stream after which the node connects to another member.
pub const REGISTRY_WATCH_TIMEOUT_MS: u64 = 3 * REGISTRY_SIGN_MS;
/// Interval at which the node looks for registry changes that the command line has requested.
pub const REGISTRY_INBOX_INTERVAL_MS: u64 = 250;
/// Timeout of a registry change for each wait: for admission, and for the changed registry to arrive.
pub const REGISTRY_CHANGE_TIMEOUT_MS: u64 = 5000;
/// Interval at which the node saves the time of the cluster's last confirmation of its registry.
///
/// After a restart without the cluster, the stored registry may be used for that much less time.
pub const REGISTRY_CONFIRMED_SAVE_MS: i64 = 10_000;
/// Interval at which a node checks that the registry has its current addresses.
pub const ANNOUNCE_CHECK_INTERVAL_MS: u64 = 1000;
/// Pause before a node registers its addresses again.
pub const ANNOUNCE_RETRY_MS: u64 = 500;
/// Longest header of a relay connection: some hundred bytes, and the command line of SCP.
pub const RELAY_HEADER_MAX_BYTES: usize = 16 << 10;
/// Timeout for connecting to another node, including name resolution and TLS handshake.
pub const RELAY_CONNECT_MS: u64 = 3000;
/// Pause before an unreachable node is tried again; its clients get an error at once meanwhile.
pub const RELAY_UNREACHABLE_PAUSE_MS: u64 = 1000;
/// `Retry-After` while the home node cannot be reached.
pub const RELAY_RETRY_S: u64 = 2;
/// Time that an idle connection to another node is kept: less than nodes wait for a request.
pub const RELAY_IDLE_S: u64 = 10;
/// Idle connections to one node that a shard keeps: as many as a burst uses.
pub const RELAY_IDLE_MAX_COUNT: usize = 32;
/// Idle time before the first TCP keep-alive probe to another node.
pub const RELAY_KEEPALIVE_S: u64 = 10;
/// Interval between TCP keep-alive probes to another node.
pub const RELAY_KEEPALIVE_EACH_S: u64 = 5;
/// Unanswered TCP keep-alive probes after which another node counts as gone.
pub const RELAY_KEEPALIVES_MAX_COUNT: u32 = 3;
/// Longest frame of a relayed session: joined SFTP replies fit.
pub const RELAY_FRAME_MAX_BYTES: usize = 512 << 10;
/// Buffer between a connection to another node and the relayed session.
pub const RELAY_PIPE_BYTES: usize = 256 << 10;
/// Minimum size of the changes behind the stored registry at which the file is rewritten.
///
/// They must also exceed 1/[`REGISTRY_CHANGES_PART`] of it: with 100,000 accounts it has some 50 MB.
pub const REGISTRY_CHANGES_MIN_BYTES: u64 = 64 << 10;
/// Divisor for the share of changes at which the stored registry is rewritten.
pub const REGISTRY_CHANGES_PART: u64 = 4;
/// `Retry-After` for changes and logins refused because the node has lost contact to the cluster.
pub const CONTACT_LOST_RETRY_S: u64 = 5;
/// Time that the first start of a node waits for its metadata cluster.
pub const JOIN_TIMEOUT_S: u64 = 30;
/// `Retry-After` while too many changes are not shipped.
pub const SHIP_BACKLOG_RETRY_S: u64 = 5;
/// `Retry-After` while the storage target of an archived file does not respond.
pub const REMOTE_RETRY_S: u64 = 30;
/// Timeout of a listing for the change named in `After`, part of the API contract.
pub const LIST_AFTER_TIMEOUT_MS: u64 = 5000;
/// Time that a listing waits until this node's earlier changes are shipped.
///
/// Afterwards it shows the entries that the cluster has.
pub const LIST_SHIPPED_TIMEOUT_MS: u64 = 1000;
/// `Retry-After` while the metadata cluster cannot serve a listing.
pub const LIST_RETRY_S: u64 = 1;
/// Longest `DATA/state`: some hundred bytes, and a position for each of at most 255 logs.
pub const STATE_MAX_BYTES: usize = 64 << 10;
/// Segments that a shard keeps open for reading.
pub const OPEN_SEGMENTS_MAX_COUNT: usize = 1024;
/// Entries removed in one purge step: some 100 KiB of record, a few milliseconds.
pub const PURGE_STEP_ENTRIES: usize = 1000;
/// Time that an orphan stays in quarantine: a file may be missed only after a weekend.
pub const QUARANTINE_S: u64 = 72 * 3600;
/// Interval at which expired orphans are deleted from quarantine.
pub const QUARANTINE_LOOK_S: u64 = 3600;
/// First allocation of a large blob. Each further one doubles the allocated space.
pub const BLOB_ALLOCATE_MIN_BYTES: u64 = 1 << 20;
/// Maximum space allocated for a large blob ahead of its bytes.
pub const BLOB_ALLOCATE_MAX_BYTES: u64 = 64 << 20;
/// Largest file whose SHA-256 is computed during the upload.
///
/// Measured: that takes some 4 microseconds, a later change of its own 15.
pub const CHECKSUM_AT_UPLOAD_MAX_BYTES: usize = 8 << 10;
/// Bytes of a file hashed before the job yields: some 150 microseconds of CPU.
pub const CHECKSUM_SLICE_BYTES: usize = 256 << 10;
/// Checksums written in one change: some 100 KiB of record.
pub const CHECKSUMS_PER_CHANGE_MAX_COUNT: usize = 512;
/// Entries of the index of files without SHA-256 that are read in one step: a few milliseconds.
pub const CHECKSUM_SEARCH_MAX_COUNT: usize = 10_000;
/// Bytes hashed before finished checksums are committed, so that none waits for more than some seconds.
pub const CHECKSUMS_PER_CHANGE_MAX_BYTES: u64 = 4 << 30;
/// Tree entries that the scrub reads in one step: a few milliseconds.
pub const SCRUB_LOOK_MAX_COUNT: usize = 10_000;
/// Bytes that the scrub reads before it saves its position: a restart makes it read them again.
pub const SCRUB_SAVE_BYTES: u64 = 256 << 20;
/// Pause of the scrub between two rounds and after a read error.
pub const SCRUB_PAUSE_MS: u64 = 60_000;
/// Pause of the scrub between two steps of its search for the next large blob.
pub const SCRUB_LOOK_PAUSE_MS: u64 = 10;
/// Resumable uploads kept for one account: a client that interrupts more resumes none of them.
pub const RESUMABLE_ACCOUNT_MAX_COUNT: usize = 64;
/// Total size of the resumable uploads of one account.
pub const RESUMABLE_ACCOUNT_MAX_BYTES: u64 = 256 << 30;
/// Resumable uploads kept in one log. Each stays in memory, with up to `FTP_EXTENTS_MAX_COUNT` blobs.
pub const RESUMABLE_MAX_COUNT: usize = 1024;
/// Divisor for the share of `PARTIALS_MAX_COUNT` that one association may use.
pub const RESUMABLE_ASSOCIATION_PART: usize = 8;
/// Total size of the resumable uploads of one log. The low-water mark of the disk applies as well.
pub const RESUMABLE_MAX_BYTES: u64 = 1 << 40;
/// Unfinished upload resources of an association, part of the API contract.
pub const UPLOAD_RESOURCES_MAX_COUNT: usize = 10_000;
/// Longest `Upload-Metadata`, part of the API contract.
pub const UPLOAD_METADATA_MAX_BYTES: usize = 8 << 10;
/// Time that a request for an upload resource waits for the home node, or for an older request to end.
pub const UPLOAD_WAIT_MAX: Duration = Duration::from_secs(10);
/// Bytes of a running request after which an upload resource stores its progress.
///
/// After a crash the client sends at most so many again.
pub const UPLOAD_CHECKPOINT_BYTES: u64 = 64 << 20;
/// Time after its last byte at which an upload resource ends, part of the API contract.
pub const UPLOAD_RESOURCE_LIFETIME_MS: i64 = 7 * 24 * 3_600_000;
/// Time for which the URL of a published upload is still answered, in case the last response was lost.
pub const PUBLISHED_UPLOAD_LIFETIME_MS: i64 = 3_600_000;
/// Maximum number of ranges in one request: more than any known client sends.
pub const RANGES_MAX_COUNT: usize = 64;
/// Time after a login until which its tokens can be renewed, part of the API contract.
pub const LOGIN_MAX_S: u64 = 24 * 3600;
/// Longest token that is verified.
pub const TOKEN_MAX_BYTES: usize = 4096;
/// Verified tokens that a shard caches.
pub const TOKENS_MAX_COUNT: usize = 10_000;
/// Longest password of an account: longer than any in use, and still fast to hash.
pub const PASSWORD_MAX_BYTES: usize = 1024;
/// Timeout for the PROXY header of a connection, which proxies send at once.
///
/// Afterwards a silent connection counts as direct: clients of some protocols wait for the server's greeting.
pub const PROXY_HEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for which a replaced webhook secret still signs, part of the API contract.
pub const WEBHOOK_SECRET_OVERLAP_MS: i64 = 24 * 3_600_000;
/// Deliveries of a webhook on one page: at most 1 MiB with the replies of the receiver.
pub const DELIVERIES_PAGE_COUNT: usize = 100;
/// Webhooks on one page for the operator: the state of each is read from the local tree.
pub const WEBHOOKS_PAGE_COUNT: usize = 100;
/// Mirrors on one page for the operator, for the same reason.
pub const MIRRORS_PAGE_COUNT: usize = 100;
/// Missing objects of a mirror on one page: some 200 KiB.
pub const MISSING_OBJECTS_PAGE_COUNT: usize = 1000;
/// Associations, API users or accounts on one page for the operator: 6 MiB with the longest paths.
pub const ADMIN_PAGE_MAX_COUNT: usize = 500;
/// Maximum number of connections to the operator API.
pub const OPERATORS_MAX_COUNT: usize = 64;
/// Passwords of an association that may wait to be hashed: some seconds of work for one thread.
pub const REGISTRY_CHANGES_WAITING_MAX_COUNT: usize = 64;
/// Uploads of a session that a write-only account can still list and rename.
pub const OWN_UPLOADS_MAX_COUNT: usize = 10_000;
/// Minimum bytes of a body per stall window, in either direction; a slower transfer is aborted.
pub const STALL_MIN_BYTES: u64 = 1024;
/// Small blobs of one upload that stay in memory until its change is committed.
///
/// Beyond it they go to the log ahead of the change.
pub const UPLOAD_INLINE_BLOBS_MAX_BYTES: usize = 512 << 10;
/// Bytes read at a time from a file that is not in the page cache.
pub const COLD_READ_BYTES: usize = 256 << 10;
/// Bytes of a file sent in one call, so that a fast client does not block the shard.
pub const SEND_SLICE_BYTES: u64 = 1 << 20;
/// Maximum number of entries on a page of `/api/list/entries`: some 300 KiB.
pub const ENTRIES_PAGE_MAX_COUNT: usize = 1000;
/// Bytes of a listing that are sent together.
pub const LISTING_PIECE_BYTES: usize = 64 << 10;
/// Lifetime of a prepared download, part of the API contract.
pub const PREPARED_LIFETIME_MS: i64 = 600_000;
/// Maximum number of files in a prepared download.
pub const PREPARED_FILES_MAX_COUNT: usize = 200_000;
/// Memory counted for each file of a prepared download beside its name: row, location and pins.
pub const PREPARED_FILE_BYTES: usize = 768;
/// Memory counted for a prepared download without its files.
pub const PREPARED_BASE_BYTES: usize = 4 << 10;
/// Memory for all prepared downloads of the node, each of which stays for 10 minutes.
pub const PREPARED_MAX_BYTES: usize = 1 << 30;
/// Memory for the prepared downloads of one association.
///
/// One of `PREPARED_FILES_MAX_COUNT` files fits, and some small ones.
pub const PREPARED_ASSOCIATION_MAX_BYTES: usize = 256 << 20;
/// Entries of a directory that are copied in one change: a millisecond.
pub const COPY_STEP_ENTRIES: usize = 250;
/// Entries added to a prepared download in one step: a tenth of a millisecond.
pub const PREPARE_STEP_ENTRIES: usize = 16;

/// Longest line of an FTP control connection: a command with a path of `PATH_MAX_BYTES`.
pub const FTP_LINE_MAX_BYTES: usize = PATH_MAX_BYTES + 1024;
/// Bytes discarded of an overlong FTP line before the connection is closed.
pub const FTP_LINE_DROPPED_MAX_BYTES: usize = 64 << 10;
/// Lines of an FTP control connection that are read ahead during a transfer.
pub const FTP_PIPELINE_MAX_COUNT: usize = 16;
/// Failed logins after which an FTP or SSH connection is closed.
pub const LOGIN_FAILURES_MAX_COUNT: u32 = 5;
/// Delay of the reply to a failed login, beside the check itself.
pub const LOGIN_FAILURE_DELAY_MS: u64 = 500;
/// Interval at which sessions are checked against the registry: changes take effect within a second.
pub const SESSION_CHECK_INTERVAL_MS: u64 = 250;
/// Maximum number of extents of a file. Resuming or appending beyond it copies them into one.
pub const FILE_EXTENTS_MAX_COUNT: usize = 256;
/// Attempts to append to a file while other clients append to it too.
pub const FTP_APPEND_TRIES_MAX_COUNT: u64 = 200;
/// Time that `HASH` (FTP) and `check-file` (SFTP) wait for the SHA-256 of a new file.
pub const CHECKSUM_TIMEOUT_MS: u64 = 5000;
/// Interval at which `HASH` and `check-file` look for the SHA-256 of a new file.
pub const CHECKSUM_POLL_MS: u64 = 100;
/// Passive ports tried in one attempt before all count as used.
pub const FTP_PORTS_SOUGHT_MAX_COUNT: usize = 2048;
/// Maximum bytes of a relayed FTP reply that are buffered.
pub const FTP_RELAY_REPLY_MAX_BYTES: usize = 64 << 10;
/// Bytes of a relayed FTP upload that are passed on at a time.
pub const FTP_RELAY_BUFFER_BYTES: usize = 60 << 10;
/// Attempts to find a free passive port.
pub const FTP_PORT_TRIES_MAX_COUNT: usize = 5;
/// Pause between attempts to find a free passive port.
pub const FTP_PORT_RETRY_MS: u64 = 20;

/// Names that `STOU` tries.
pub const FTP_UNIQUE_TRIES_MAX_COUNT: usize = 1000;
/// Longest time between the closing of the control and data connections of a killed FTP client.
///
/// Measured: 0.02 to 6 ms.
pub const FTP_CLIENT_DEATH_MAX: Duration = Duration::from_millis(10);

/// Longest SFTP packet, as in OpenSSH.
pub const SFTP_PACKET_MAX_BYTES: usize = 256 << 10;
/// Maximum data of one `READ` or `WRITE`, as in OpenSSH: the packet's own fields need the rest.
pub const SFTP_DATA_MAX_BYTES: usize = 255 << 10;
/// Size of a reply at which a directory listing continues in the next one.
pub const SFTP_NAMES_PAGE_BYTES: usize = 32 << 10;
/// Open files and directories of one session, as in OpenSSH.
///
/// Some programs open all files of a list at once.
pub const SFTP_HANDLES_MAX_COUNT: usize = 1000;
/// Channels of one SSH connection, as in OpenSSH.
pub const SFTP_CHANNELS_MAX_COUNT: usize = 10;
/// Window of an SSH channel: the bytes in flight at 100 MiB per second and a round trip of 20 ms.
pub const SFTP_WINDOW_BYTES: u32 = 2 << 20;
/// Window of a channel whose client does not read its replies: nearly none, as SSH cannot grant 0.
pub const SFTP_TIGHT_WINDOW_BYTES: u32 = 16;
/// Longest packet of an SSH channel.
///
/// SSH requires 32 KiB. Twice that saves work and leaves room for the packet's own fields.
pub const SFTP_CHANNEL_PACKET_BYTES: u32 = 64_000;
/// Queued requests at which a connection is no longer read.
///
/// It equals the window, so that requests sent within the window are accepted while the client reads replies
/// slowly.
pub const SFTP_REQUESTS_MAX_BYTES: usize = SFTP_WINDOW_BYTES as usize;
/// Queued requests at which a connection is closed: only clients that ignore the window reach it.
pub const SFTP_REQUESTS_CUT_OFF_BYTES: usize =
    SFTP_REQUESTS_MAX_BYTES + 2 * SFTP_WINDOW_BYTES as usize + SFTP_PACKET_MAX_BYTES;
/// Unsent replies of a session: enough to keep the client busy.
pub const SFTP_REPLIES_MAX_BYTES: usize = 1 << 20;
/// Size up to which small replies are sent together.
pub const SFTP_REPLIES_JOINED_BYTES: usize = 16 << 10;
/// SSH connections before login: each may cost a key exchange.
pub const SFTP_STARTS_MAX_COUNT: usize = 256;
/// SSH connections before login from one network, so that others can connect too.
pub const SFTP_STARTS_PER_NETWORK_MAX_COUNT: usize = SFTP_STARTS_MAX_COUNT / 8;
/// Timeout for the identification string and the key exchange of an SSH connection.
pub const SSH_KEY_EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest identification string of an SSH client (RFC 4253 §4.2).
///
/// A client that has sent more has begun the key exchange.
pub const SSH_IDENTIFICATION_MAX_BYTES: usize = 255;
/// Login attempts of one SSH connection, including unknown keys: agents offer several.
pub const SFTP_AUTH_TRIES_MAX_COUNT: usize = 20;
/// Unanswered SSH keep-alive messages after which a client counts as gone.
pub const SFTP_KEEPALIVES_MAX_COUNT: usize = 3;
/// Longest gap between the end of a file and a write behind it: zeros are stored for it.
pub const SFTP_HOLE_MAX_BYTES: u64 = 1 << 30;
/// Ranges of a file in writing before they are copied into one: some 300 KiB of memory.
pub const SFTP_PIECES_MAX_COUNT: usize = 4096;
/// Blobs of a file in writing before they are copied into one: each read between writes ends a blob.
pub const SFTP_STREAMS_MAX_COUNT: usize = 16;

/// Longest line of SCP: a name and some numbers.
pub const SCP_LINE_MAX_BYTES: usize = NAME_MAX_BYTES + 1024;
/// Maximum depth of directories that SCP sends or receives: the deepest possible path.
pub const SCP_DEPTH_MAX_COUNT: usize = PATH_MAX_BYTES / 2;

const _: () = assert!(SFTP_DATA_MAX_BYTES + 64 < SFTP_PACKET_MAX_BYTES);

/// Access-log lines that a thread buffers while the disk is slow: some seconds of a busy shard.
pub const ACCESS_LOG_PENDING_MAX_BYTES: usize = 4 << 20;
/// Longest client-supplied text in a line of the access log: a path fits.
pub const ACCESS_LOG_TEXT_MAX_BYTES: usize = PATH_MAX_BYTES;

/// Events that the expiry removes in one step: half a millisecond.
pub const EVENTS_REMOVED_MAX_COUNT: usize = 500;
/// Events, and files of moved directories, that a consumer reads in one step: a millisecond.
pub const EVENTS_STEP_MAX_COUNT: usize = 500;
/// Time after which such a step ends early, because patterns of the consumer may make each event slow.
pub const EVENTS_STEP_TIMEOUT: Duration = Duration::from_millis(2);
/// Events that such a step reads at least, since the consumer may not see the first ones.
pub const EVENTS_STEP_MIN_COUNT: usize = 50;
/// Events on one page of the change feed, part of the API contract.
pub const EVENTS_PAGE_MAX_COUNT: usize = 1000;
/// Longest time that a request waits for an event: common proxies close silent connections then.
pub const EVENTS_WAIT_MAX_S: u64 = 60;
/// Interval at which a silent stream sends its position: a quarter of the timeout of common proxies.
pub const EVENTS_HEARTBEAT: Duration = Duration::from_secs(15);
/// Memory for the patterns of a request for events that is not counted: some short ones fit.
///
/// Larger lists count against `REQUESTS_ASSOCIATION_MAX_BYTES`.
pub const EVENTS_PATTERNS_FREE_BYTES: usize = 16 << 10;

/// Timeout of one address when the node connects to a server of a customer.
///
/// Afterwards the next address of the host is tried.
pub const OUTBOUND_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of a connection to a server of a customer, including name resolution and TLS handshake.
pub const OUTBOUND_TIMEOUT: Duration = Duration::from_secs(10);
/// Time without a single byte after which such a connection is closed.
///
/// Some object stores are silent for a minute while they put together the parts of a large object.
pub const OUTBOUND_IDLE_TIMEOUT: Duration = Duration::from_secs(180);
/// Host names that the node resolves at a time for one customer.
///
/// A dead name server occupies a thread for each. A hundred webhooks with dead name servers use less on average,
/// because they pause between their attempts.
pub const OUTBOUND_LOOKUPS_MAX_COUNT: usize = 32;
/// Timeout of a request to a webhook. Standard Webhooks recommends 15 to 30 seconds.
pub const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(15);
/// Bytes of a receiver's response that a delivery keeps, part of the API contract.
pub const WEBHOOK_REPLY_MAX_BYTES: usize = 1024;
/// Longest event that is sent to a webhook: every intermediary passes as much (CloudEvents 1.0).
///
/// Moves of directories can make paths of megabytes, and a stored delivery must fit into a segment of the log.
pub const WEBHOOK_EVENT_MAX_BYTES: usize = 64 << 10;
/// Deliveries that are kept for a webhook, part of the API contract.
pub const WEBHOOK_DELIVERIES_MAX_COUNT: u64 = 10_000;
/// Age at which deliveries are removed, part of the API contract.
pub const WEBHOOK_DELIVERIES_MAX_AGE_MS: i64 = 30 * 24 * 3_600_000;
/// Requests to all webhooks in flight.
pub const WEBHOOK_REQUESTS_MAX_COUNT: usize = 1024;
/// Part of `WEBHOOK_REQUESTS_MAX_COUNT` that one association may use.
///
/// So its slow receivers leave room for others. It is more than an association has webhooks, and a dead receiver gets
/// one request at a time.
pub const WEBHOOK_ASSOCIATION_REQUESTS_MAX_COUNT: usize = 128;
/// Requests of one association in flight to one host, which may serve many webhooks.
pub const WEBHOOK_HOST_REQUESTS_MAX_COUNT: usize = 32;
/// Time that an event waits for the SHA-256 of its file: some hundred GiB are hashed in it.
pub const WEBHOOK_CHECKSUM_TIMEOUT_MS: i64 = 15 * 60_000;
/// Time for which the URL in an event downloads the file, part of the API contract.
pub const WEBHOOK_LINK_LIFETIME_MS: i64 = 3_600_000;
/// Interval between two tests of an association's webhooks, part of the API contract.
pub const WEBHOOK_TEST_INTERVAL_MS: i64 = 1000;

/// Longest lifetime of a WebDAV lock.
///
/// Clients renew it while they need it, and a crashed one blocks others until then.
pub const DAV_LOCK_MAX_S: u64 = 3600;
/// WebDAV locks of an association: a mounted directory locks each file that is copied into it.
pub const DAV_LOCKS_MAX_COUNT: usize = 10_000;
/// Memory for them: `DAV_LOCKS_MAX_COUNT` locks fit if their paths have up to 200 bytes.
pub const DAV_LOCKS_MAX_BYTES: usize = 8 << 20;
/// WebDAV locks that apply to one entry: a listing shows them for each entry below a locked directory.
pub const DAV_ENTRY_LOCKS_MAX_COUNT: usize = 16;
/// Longest description of the owner of a WebDAV lock, as XML.
pub const DAV_LOCK_OWNER_MAX_BYTES: usize = 1024;
/// `Retry-After` while an association has too many WebDAV locks.
pub const DAV_LOCKS_RETRY_S: u64 = 60;
/// Properties that a WebDAV request names: each costs time and space for all entries of a listing.
pub const DAV_PROPERTIES_MAX_COUNT: usize = 100;
/// Entries that a WebDAV listing of all levels has at most: a second of work.
///
/// Listings of one directory have no limit, because clients could not read the rest.
pub const DAV_DEEP_LIST_MAX_COUNT: usize = 100_000;
