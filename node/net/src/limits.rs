//! Limits, each with its unit in the name and its reason in the comment.

use std::time::Duration;

use filegrid_base::limits::COLD_READ_BYTES;

/// Interval of the timeout check of connections: coarse, so that a request sets no timer.
pub(crate) const SWEEP_INTERVAL_MS: u64 = 250;
/// Timeout checks after which a shard frees its spare buffers: 10 seconds.
pub(crate) const SPARE_BUFFERS_SWEEPS_COUNT: u32 = 40;
/// Time for the first request of a connection during a shutdown.
///
/// Clients repeat a request if a connection that they reuse is closed, but not if a new one is.
pub(crate) const FIRST_REQUEST_GRACE: Duration = Duration::from_secs(1);
/// Time after a shutdown's deadline in which uploads remove their blobs, and new clients get `503`.
pub(crate) const CUT_OFF_GRACE_MS: u64 = 1000;
/// First buffer of a TLS connection that is not idle: the longest record fits.
pub(crate) const TLS_BUFFER_MIN_BYTES: usize = 20 << 10;
/// Largest buffer of a TLS connection, for each direction.
///
/// Measured: it saves calls and stays in the CPU cache. One cold read fits after encryption, so one call sends it.
pub(crate) const TLS_BUFFER_MAX_BYTES: usize = COLD_READ_BYTES + (4 << 10);
/// Maximum unprocessed handshake bytes of a TLS peer: the longest record fits.
///
/// A ClientHello with post-quantum keys takes some 2 KiB.
pub(crate) const TLS_HANDSHAKE_MAX_BYTES: usize = 20 << 10;
/// Maximum number of consecutive TLS records without data.
///
/// A key update costs the server some microseconds, and no client needs many.
pub(crate) const TLS_EMPTY_RECORDS_MAX_COUNT: u32 = 32;
/// Maximum number of cached sessions for TLS clients without tickets, some 300 bytes each.
pub(crate) const TLS_SESSIONS_MAX_COUNT: usize = 10_000;
/// Bytes that one connection moves before it yields to others: some 200 microseconds.
pub const RUN_MAX_BYTES: u64 = 1 << 20;
/// Pause after a failed `accept`, so that a lack of descriptors causes no busy loop.
pub const ACCEPT_RETRY_MS: u64 = 50;
/// Last places of a connection limit, in which newcomers make room for others.
///
/// Each takes a second descriptor. Connections below these places cost nothing more, and cannot take them.
pub(crate) const NEWCOMERS_MAX_COUNT: usize = 128;
/// First buffer of a request: a head and a small body fit.
pub(crate) const CONNECTION_BUFFER_BYTES: usize = 16 << 10;

/// Longest header of a relay connection: some hundred bytes, and the command line of SCP.
pub(crate) const RELAY_HEADER_MAX_BYTES: usize = 16 << 10;
/// Timeout for the PROXY header of a connection, which proxies send at once.
///
/// Afterwards a silent connection counts as direct: clients of some protocols wait for the server's greeting.
pub const PROXY_HEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// Silence after which a stopping process takes an FTP or SSH session for idle, and ends it.
///
/// A client that is working sends its next command sooner.
pub const SESSION_QUIET: Duration = Duration::from_secs(2);
