//! Limits, each with its unit in the name and its reason in the comment.

use std::time::Duration;

use filegrid_common::backoff::Backoff;

/// Longest path in the tree, part of the API contract (`PATH_MAX` of common clients).
pub const PATH_MAX_BYTES: usize = 4096;

/// Alignment of `O_DIRECT` for offset, length and memory: 4 KiB suits every disk in use.
pub use filegrid_journal::BLOCK_BYTES;

/// Largest buffer of one transfer: a picture fits, and a disk gains little from longer writes.
pub const TRANSFER_BUFFER_MAX_BYTES: usize = 512 << 10;

const _: () = assert!(TRANSFER_BUFFER_MAX_BYTES.is_multiple_of(BLOCK_BYTES));

/// Smallest buffer that lies in the pool. Smaller ones are too many for its one lock.
pub(crate) const POOLED_MIN_BYTES: usize = 32 << 10;
/// Size of the pool. Only pages in use take memory, and further buffers get small pages.
pub(crate) const POOL_MAX_BYTES: usize = 256 << 20;
/// Shortest time between two releases of its unused pages.
///
/// A new page costs as much as receiving its bytes.
pub(crate) const POOL_RELEASE_INTERVAL: Duration = Duration::from_secs(10);
/// Aligned memory outside of the pool that a thread keeps for reuse: a burst of small uploads.
pub(crate) const SPARE_BUFFERS_MAX_BYTES: usize = 4 << 20;
/// Maximum number of buffers kept for reuse: they are searched linearly.
pub(crate) const SPARE_BUFFERS_MAX_COUNT: usize = 64;

/// Threads of a shard that wait for uncached directories: enough to keep the queue of a disk filled.
pub(crate) const READING_THREADS_MAX_COUNT: usize = 16;

/// `Retry-After` while the node shuts down: the duration of a restart.
pub const DRAIN_RETRY_S: u64 = 5;
/// `Retry-After` while a shard has no IDs left. It requests more every minute.
pub(crate) const IDS_RETRY_S: u64 = 60;

/// Idle time before the first TCP keep-alive probe to another node.
pub(crate) const RELAY_KEEPALIVE_S: u64 = 10;
/// Interval between TCP keep-alive probes to another node.
pub(crate) const RELAY_KEEPALIVE_EACH_S: u64 = 5;
/// Unanswered TCP keep-alive probes after which another node counts as gone.
pub(crate) const RELAY_KEEPALIVES_MAX_COUNT: u32 = 3;
/// Silence after which another node counts as gone, whether the connection is idle or not.
pub const RELAY_SILENCE_MAX: Duration =
    Duration::from_secs(RELAY_KEEPALIVE_S + RELAY_KEEPALIVE_EACH_S * RELAY_KEEPALIVES_MAX_COUNT as u64);
/// Pauses of a writer that io_uring wakes although its socket is full. A fast reader loses little time.
pub(crate) const FALSE_WAKE_UP_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(1), Duration::from_millis(100));
/// Bytes read at a time from a file that is not in the page cache.
pub const COLD_READ_BYTES: usize = 256 << 10;

/// Longest SFTP packet, as in OpenSSH.
pub const SFTP_PACKET_MAX_BYTES: usize = 256 << 10;

/// Access-log lines that a thread buffers while the disk is slow: some seconds of a busy shard.
pub(crate) const ACCESS_LOG_PENDING_MAX_BYTES: usize = 4 << 20;
/// Longest client-supplied text in a line of the access log: a path fits.
pub(crate) const ACCESS_LOG_TEXT_MAX_BYTES: usize = PATH_MAX_BYTES;

/// Activities that a thread collects for an association between writes: 400,000 downloads a second.
pub(crate) const ACTIVITIES_BUFFER_MAX_BYTES: usize = 8 << 20;
/// Activities after which a write to the log, or a request to another node, ends.
pub const ACTIVITIES_BATCH_MAX_BYTES: usize = 1 << 20;

/// Difference to the last trusted time up to which the wall clock is trusted.
///
/// It covers a reboot and a wrong time zone of most places, and is well below the shortest age of a bin or a rule.
pub(crate) const CLOCK_LEAP_MAX_MS: u64 = 6 * 3_600_000;
/// Time after a leap of the running clock in which only the operator can confirm it.
pub(crate) const CLOCK_LEAP_WAIT: Duration = Duration::from_secs(24 * 3600);
/// Difference to the clock of a member up to which the two agree.
pub(crate) const MEMBER_CLOCK_DIFFERENCE_MAX_MS: u64 = 600_000;
/// Age of an unfinished write of a log from which the node is not ready.
///
/// Linux gives a disk as long for a command.
pub(crate) const WRITE_AGE_MAX_MS: u64 = 30_000;

/// Number of times that a request moves between the front and the groups of a process without a pause.
///
/// It moves more often only while their registries disagree about its group.
pub(crate) const PASSES_QUICK_COUNT: u8 = 3;

/// Pause before each further move, in which the older registry can catch up.
pub(crate) const PASSES_PAUSE: std::time::Duration = std::time::Duration::from_millis(10);

/// Number of moves after which a request is relayed instead, which takes about two seconds.
pub(crate) const PASSES_MAX_COUNT: u8 = 200;
