//! Sizes and times of a transfer.

use std::time::Duration;

/// Connections to the server, each with a thread that reads or writes files.
pub(crate) const CONNECTIONS_COUNT: usize = 16;
/// Further connections, which the parts of large files share. One connection does not fill a long link.
pub(crate) const PART_CONNECTIONS_COUNT: usize = 7;
/// Greatest value of `--connections`.
///
/// Each connection has a thread, a batch in memory and some open files.
pub(crate) const CONNECTIONS_MAX_COUNT: i64 = 128;
/// Time after which a transfer tries one more connection, once the server has refused a session.
pub(crate) const CONNECTIONS_GROWTH_INTERVAL: Duration = Duration::from_secs(10);

/// Number of small files in one request. Measured: more files hardly raise the speed.
pub(crate) const BATCH_COUNT: usize = 500;
/// Size from which a request with small files is full. Each connection keeps one in memory.
pub(crate) const BATCH_BYTES: u64 = 4 << 20;
/// Size from which a file gets a request of its own.
pub(crate) const LARGE_MIN_BYTES: u64 = 256 << 10;
/// Size from which an upload is resumable, and smallest size of its parallel parts.
pub(crate) const PART_MIN_BYTES: u64 = 32 << 20;
/// Bytes of a large file in one request, which an interruption can cost.
pub(crate) const CHUNK_BYTES: u64 = 16 << 20;
/// Time for which an interrupted file can be resumed. The server keeps its uploads as long.
pub(crate) const RESUMABLE_LIFETIME: Duration = Duration::from_secs(7 * 24 * 3600);
/// Time for which the server knows an idempotency key: seven days, less a margin for the clocks.
pub(crate) const KEY_LIFETIME_MS: i64 = 6 * 24 * 3_600_000;
/// Lead that another clock may have. A later time is wrong, so `--min-age` does not wait for it.
pub(crate) const CLOCK_SKEW_MAX_MS: i64 = 24 * 3_600_000;
/// Attempts of a file that changes, arrives with a wrong checksum, or fails while the server works.
pub(crate) const FILE_ATTEMPTS_MAX_COUNT: u32 = 3;

/// Maximum time for a connection attempt.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time in which the server neither accepts nor sends a byte.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Attempts of a request while the server cannot be reached or is busy: some five minutes.
pub(crate) const ATTEMPTS_MAX_COUNT: u64 = 60;
/// Longest pause between attempts, unless the response has `Retry-After`. The first pause is a second.
pub(crate) const RETRY_PAUSE_MAX_S: u64 = 5;
/// Longest pause that `Retry-After` can ask for.
pub(crate) const RETRY_AFTER_MAX_S: u64 = 60;
/// Longest error document that is read.
pub(crate) const PROBLEM_MAX_BYTES: u64 = 256 << 10;
/// Longest quote from the page of a proxy.
pub(crate) const QUOTE_MAX_CHARS: usize = 120;
/// Longest JSON response: a page of the list with the longest paths.
pub(crate) const RESPONSE_MAX_BYTES: u64 = 256 << 20;
/// Entries of the server that are requested at a time: some megabytes.
pub(crate) const LIST_PAGE_COUNT: usize = 10_000;
/// Maximum time until the list of the metadata cluster has all changes from before a transfer.
pub(crate) const LIST_LAG_MAX: Duration = Duration::from_secs(300);
/// Names of a local directory that are in memory at a time: some 20 MB.
///
/// A larger directory is read several times.
pub(crate) const NAMES_MAX_COUNT: usize = 250_000;
/// Left-out or missing entries that are remembered. Further ones are only counted.
pub(crate) const LEFT_OUT_MAX_COUNT: usize = 100_000;

/// Longest name that the server accepts. Linux accepts longer ones on some network filesystems.
pub(crate) const NAME_MAX_BYTES: usize = 255;
/// Longest path that the server accepts.
pub(crate) const PATH_MAX_BYTES: usize = 4096;
/// Most names in a path that the server accepts.
pub(crate) const PATH_MAX_DEPTH: usize = 256;
