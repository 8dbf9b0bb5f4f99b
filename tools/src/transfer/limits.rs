//! Sizes and times of a transfer.

use std::time::Duration;

/// Connections to the server, each with a thread that reads or writes files.
pub(super) const CONNECTIONS_COUNT: usize = 16;
/// Further connections, which the parts of large files share. One connection does not fill a long link.
pub(super) const PART_CONNECTIONS_COUNT: usize = 7;

/// Number of small files in one request. Measured: more files hardly raise the speed.
pub(super) const BATCH_COUNT: usize = 500;
/// Size from which a request with small files is full. Each connection keeps one in memory.
pub(super) const BATCH_BYTES: u64 = 4 << 20;
/// Size from which a file gets a request of its own.
pub(super) const LARGE_MIN_BYTES: u64 = 256 << 10;
/// Size from which an upload is resumable, and smallest size of its parallel parts.
pub(super) const PART_MIN_BYTES: u64 = 32 << 20;
/// Bytes of a large file in one request, which an interruption can cost.
pub(super) const CHUNK_BYTES: u64 = 16 << 20;
/// Time for which an interrupted file can be resumed. The server keeps its uploads as long.
pub(super) const RESUMABLE_LIFETIME: Duration = Duration::from_secs(7 * 24 * 3600);
/// Attempts of a file that changes, arrives with a wrong checksum, or fails while the server works.
pub(super) const FILE_ATTEMPTS_MAX_COUNT: u32 = 3;

/// Maximum time for a connection attempt.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time in which the server neither accepts nor sends a byte.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Attempts of a request while the server cannot be reached or is busy: some five minutes.
pub(super) const ATTEMPTS_MAX_COUNT: u64 = 60;
/// Longest pause between attempts, unless the response has `Retry-After`. The first pause is a second.
pub(super) const RETRY_PAUSE_MAX_S: u64 = 5;
/// Longest JSON response: a page of the list with the longest paths.
pub(super) const RESPONSE_MAX_BYTES: u64 = 256 << 20;
/// Entries of the server that are requested at a time: some megabytes.
pub(super) const LIST_PAGE_COUNT: usize = 10_000;
/// Maximum time until the list of the metadata cluster has all changes from before a transfer.
pub(super) const LIST_LAG_MAX: Duration = Duration::from_secs(300);
/// Names of a local directory that are in memory at a time: some 20 MB.
///
/// A larger directory is read several times.
pub(super) const NAMES_MAX_COUNT: usize = 250_000;
