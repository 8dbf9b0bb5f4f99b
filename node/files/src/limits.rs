//! Limits, each with its unit in the name and its reason in the comment.

use std::time::Duration;

/// Longest name in a directory, part of the API contract (`NAME_MAX` of common filesystems).
pub const NAME_MAX_BYTES: usize = 255;

/// Attempts to append to a file while other clients append to it too.
pub(crate) const APPEND_TRIES_MAX_COUNT: u64 = 200;
/// Longest frame of a relayed session: joined SFTP replies fit.
pub const RELAY_FRAME_MAX_BYTES: usize = 512 << 10;
/// Bytes of a running request after which an upload resource stores its progress.
///
/// After a crash the client sends at most so many again.
pub(crate) const UPLOAD_CHECKPOINT_BYTES: u64 = 64 << 20;
/// Small blobs of one upload that stay in memory until its change is committed.
///
/// Beyond it they go to the log ahead of the change.
pub const UPLOAD_INLINE_BLOBS_MAX_BYTES: usize = 512 << 10;
/// Memory that the unfinished requests of a node keep: bodies, parsed paths, small files and responses.
///
/// Beyond it small files go to the log at once, and other requests are refused.
/// Parsing and the allocator add up to 70 %, with which a node must still fit into 1 GiB.
pub(crate) const REQUESTS_MAX_BYTES: usize = 256 << 20;
/// Part of `REQUESTS_MAX_BYTES` that one association may use.
pub(crate) const REQUESTS_ASSOCIATION_MAX_BYTES: usize = 64 << 20;
/// Part of that memory which small files leave to requests that would be refused without it.
pub(crate) const REQUESTS_RESERVED_BYTES: usize = 48 << 20;
/// Memory of a request that is not charged: less than its connection costs.
pub(crate) const REQUEST_FREE_BYTES: usize = 8 << 10;
/// Memory for the buffers of transfers on a node. Beyond it transfers get the smallest buffer.
pub(crate) const BUFFERS_MAX_BYTES: usize = 256 << 20;
/// Part of `BUFFERS_MAX_BYTES` that one association may use: 80 fast transfers, and 600 others.
pub(crate) const BUFFERS_ASSOCIATION_MAX_BYTES: usize = 160 << 20;
/// Part of that memory which long queues and buffers for whole files leave.
///
/// The rest holds three long queues.
pub(crate) const BUFFERS_RESERVED_BYTES: usize = BUFFERS_ASSOCIATION_MAX_BYTES - (48 << 20);
/// Smallest buffer of a transfer, which is not charged.
pub const BUFFER_MIN_BYTES: usize = 16 << 10;
/// Part of the budget that downloads leave, for the smallest buffers of 2,048 more over TLS.
pub(crate) const SLOW_DOWNLOADS_BYTES: usize = 2048 * 2 * BUFFER_MIN_BYTES;

/// Ranges of a file in writing before they are copied into one: some 300 KiB of memory.
pub(crate) const WRITTEN_PIECES_MAX_COUNT: usize = 4096;
/// Blobs of a file in writing before they are copied into one: each read between writes ends a blob.
pub(crate) const WRITTEN_STREAMS_MAX_COUNT: usize = 16;
/// Overwritten bytes that a file in writing may keep on the disk, beside as many as it has.
pub(crate) const OVERWRITTEN_MAX_BYTES: u64 = 4 << 20;
/// Longest gap between the end of a file and a write behind it: zeros are stored for it.
pub(crate) const HOLE_MAX_BYTES: u64 = 1 << 30;

/// Files of its `maxBytes` that the uploads in progress by a signed link may hold together.
///
/// A client repeats a stalled upload before the node has noticed its end.
pub(crate) const SIGNED_LINK_ATTEMPTS_MAX_COUNT: u64 = 3;

/// Bytes of a listing that are sent together.
pub const LISTING_PIECE_BYTES: usize = 64 << 10;

/// Longest lifetime of a WebDAV lock.
///
/// Clients renew it while they need it, and a crashed one blocks others until then.
pub const DAV_LOCK_MAX_S: u64 = 3600;
/// WebDAV locks of an association: a mounted directory locks each file that is copied into it.
pub(crate) const DAV_LOCKS_MAX_COUNT: usize = 10_000;
/// Memory for them: `DAV_LOCKS_MAX_COUNT` locks fit if their paths have up to 200 bytes.
pub(crate) const DAV_LOCKS_MAX_BYTES: usize = 8 << 20;
/// WebDAV locks that apply to one entry: a listing shows them for each entry below a locked directory.
pub(crate) const DAV_ENTRY_LOCKS_MAX_COUNT: usize = 16;
/// `Retry-After` while an association has too many WebDAV locks.
pub(crate) const DAV_LOCKS_RETRY_S: u64 = 60;

/// Age from which a placeholder without a lock becomes an ordinary file.
///
/// Clients lock a new file at once, and keep the lock until they have sent its content.
pub(crate) const PLACEHOLDER_LIFETIME_MS: u64 = 10_000;
/// Placeholders whose changes are submitted together, so that they share a write of the log.
pub(crate) const PLACEHOLDERS_SETTLED_TOGETHER_COUNT: usize = 32;
/// Entries among which a name is searched that mixes composed and decomposed letters: a short scan.
pub(crate) const EQUIVALENT_NAMES_SEARCH_MAX_COUNT: usize = 250;

/// Time after a request by FTP, SFTP or WebDAV for which its file counts as unfinished.
///
/// A distant client needs several round trips to check, date and rename a file, perhaps after a new login.
pub const SENDER_QUIET_TIME: Duration = Duration::from_secs(5);
/// Unfinished files of an association, 40 bytes each. Beyond it all its files count as unfinished.
pub(crate) const BUSY_PATHS_MAX_COUNT: usize = 200_000;
/// Time for which a write-only account can change an upload, and after which its WebDAV session ends.
///
/// It covers the retries of a client, and is all that the thief of a camera can delete.
pub(crate) const RECENT_UPLOADS_LIFETIME: Duration = Duration::from_secs(300);
/// Such files of an association, and such directories, some 100 bytes each.
///
/// The oldest are forgotten first.
pub(crate) const RECENT_UPLOADS_MAX_COUNT: usize = 100_000;
/// WebDAV sessions of the write-only accounts of an association: a new one looks at all of them.
pub(crate) const DAV_SESSIONS_MAX_COUNT: usize = 256;
/// Interval at which finished files and old uploads are forgotten, which takes up to a millisecond.
pub(crate) const SENDERS_SWEEP_INTERVAL: Duration = Duration::from_secs(2);

/// Failed logins after which an FTP or SSH connection is closed.
pub const LOGIN_FAILURES_MAX_COUNT: u32 = 5;
/// Delay of the reply to a failed login, beside the check itself.
pub const LOGIN_FAILURE_DELAY_MS: u64 = 500;
/// Interval at which sessions are checked against the registry: changes take effect within a second.
pub const SESSION_CHECK_INTERVAL_MS: u64 = 250;
/// Time that `HASH` (FTP) and `check-file` (SFTP) wait for the SHA-256 of a new file.
pub(crate) const CHECKSUM_TIMEOUT_MS: u64 = 5000;
/// Time that these commands and a ZIP archive wait for the checksums of files in a bucket.
///
/// Many clients give up after 30 seconds.
pub(crate) const FETCHED_CHECKSUM_TIMEOUT_MS: u64 = 20_000;
/// Interval at which they look for a checksum.
pub(crate) const CHECKSUM_POLL_MS: u64 = 25;

/// Events, and files of moved directories, that a consumer reads in one step: a millisecond.
pub const EVENTS_STEP_MAX_COUNT: usize = 500;
/// Time after which such a step ends early, because patterns of the consumer may make each event slow.
pub const EVENTS_STEP_TIMEOUT: Duration = Duration::from_millis(2);
/// Events that such a step reads at least, since the consumer may not see the first ones.
pub(crate) const EVENTS_STEP_MIN_COUNT: usize = 50;

/// Time after its last byte at which a tus upload ends, part of the API contract.
pub const TUS_UPLOAD_LIFETIME_MS: i64 = 7 * 24 * 3_600_000;

/// Lifetime of a prepared download, part of the API contract.
pub(crate) const PREPARED_LIFETIME_MS: i64 = 600_000;
/// Maximum number of files in a prepared download.
pub const PREPARED_FILES_MAX_COUNT: usize = 200_000;
/// Memory counted for each file of a prepared download beside its name: row, location and pins.
pub(crate) const PREPARED_FILE_BYTES: usize = 768;
/// Memory counted for a prepared download without its files.
pub(crate) const PREPARED_BASE_BYTES: usize = 4 << 10;
/// Memory for all prepared downloads of the node, each of which stays for 10 minutes.
pub(crate) const PREPARED_MAX_BYTES: usize = 1 << 30;
/// Memory for the prepared downloads of one association.
///
/// One of `PREPARED_FILES_MAX_COUNT` files fits, and some small ones.
pub const PREPARED_ASSOCIATION_MAX_BYTES: usize = 256 << 20;
/// Part of that memory for the ZIP archives of links: one of `PREPARED_FILES_MAX_COUNT` files fits.
pub(crate) const LINK_ARCHIVES_ASSOCIATION_MAX_BYTES: usize = 224 << 20;
/// Part of `PREPARED_MAX_BYTES` for the ZIP archives of links.
pub(crate) const LINK_ARCHIVES_MAX_BYTES: usize = 768 << 20;
/// Entries added to a prepared download in one step: a tenth of a millisecond.
pub(crate) const PREPARE_STEP_ENTRIES: usize = 16;

/// Lifetime of a share link for uploads whose creator names none, part of the API contract.
pub(crate) const SHARE_LIFETIME_MS: i64 = 30 * 24 * 3_600_000;
/// Bytes that such a link takes if its creator names none, part of the API contract.
pub(crate) const SHARE_MAX_BYTES: u64 = 10 << 30;
/// Paths of a share link: a visitor sees them on one page.
pub(crate) const SHARE_PATHS_MAX_COUNT: usize = 100;
/// Directories above the entries of a share link: each request reads them, in a few milliseconds.
pub(crate) const SHARE_DIRECTORIES_MAX_COUNT: usize = 2000;
/// Time for which a visitor needs no second password.
///
/// An interrupted download can continue uncounted for as long.
pub const SHARE_VISIT_MS: i64 = 24 * 3_600_000;
/// Interrupted downloads by share links that a node remembers, some 100 bytes each.
pub(crate) const SHARE_VISITS_MAX_COUNT: usize = 10_000;

/// Length of a list of path patterns, with which the time of a match grows. Those of a webhook fit.
pub(crate) const PATTERNS_MAX_BYTES: usize = 64 << 10;
/// Wildcards in such a list. Nodes of version 0.2.0 cannot use a stored list with more.
pub(crate) const WILDCARDS_MAX_COUNT: usize = 256;

/// Time without a command or transfer after which a move may end a session. Scripts pause less.
pub(crate) const SESSION_IDLE_MS: i64 = 2000;

/// Age of a request or session from which a move does not expect it to end soon.
pub(crate) const LONG_USE_MS: i64 = 3000;

/// Bytes of the reason of a failure that the history keeps.
pub(crate) const FAILURE_REASON_MAX_BYTES: usize = 512;
/// Time after which a page of the history ends, even if it is empty: part of the wire contract.
pub(crate) const HISTORY_PAGE_TIMEOUT: Duration = Duration::from_secs(2);
/// Files that an expectation may require, and whose partial downloads it adds up.
pub const TALLY_FILES_MAX_COUNT: usize = 100_000;
/// Characters of the message on the page of a share link: a short letter. Every node has all in memory.
pub(crate) const SHARE_MESSAGE_MAX_COUNT: usize = 1000;

/// Newest entries of an emptied bin that get an event each. More would delay the request.
pub(crate) const NOTED_PURGES_MAX_COUNT: usize = 1000;
/// Names that the timeline of a file follows. Each costs a search of the history.
pub(crate) const TIMELINE_NAMES_MAX_COUNT: usize = 16;
/// Hours with transfers whose sums are kept: at least 13 months. A count is safe from a wrong clock.
pub(crate) const TRAFFIC_HOURS_MAX_COUNT: u32 = 400 * 24;
/// Accounts whose latest upload is kept beside the sums, for the overview.
pub(crate) const TRAFFIC_SENDERS_MAX_COUNT: usize = 20;
/// Free space that clients see in the directory of a bucket mirror without a quota: 1 PiB.
///
/// Some clients refuse to copy more than the free space, and the protocols cannot say that there is no limit.
pub(crate) const BUCKET_FREE_BYTES: u64 = 1 << 50;
/// Idempotency keys of one user: some 200 MB of rows.
///
/// `filegridctl push` uses one for each file above 256 KiB.
pub(crate) const IDEMPOTENCY_KEYS_MAX_COUNT: u64 = 1_000_000;
