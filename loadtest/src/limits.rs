//! Limits of all modules, with the unit in the name and the reason.

/// Maximum number of connections. Each takes a local port, and Linux has 28,000 of them by default.
pub const CONNECTIONS_MAX_COUNT: usize = 20_000;

/// Maximum number of threads that send requests. No machine that runs this has more cores.
pub const THREADS_MAX_COUNT: usize = 256;

/// Maximum number of prepared files. Each is also listed and deleted.
pub const PREPARED_MAX_COUNT: u64 = 10_000_000;

/// Maximum size of a file.
pub const FILE_MAX_BYTES: u64 = 1 << 42;

/// Maximum of a lognormal distribution, so that one unlucky draw does not fill a disk.
pub const LOGNORMAL_MAX_BYTES: u64 = 1 << 30;

/// Total size of the prepared files without `--files`.
pub const PREPARED_DEFAULT_BYTES: u64 = 1 << 30;
/// Maximum number of prepared files without `--files`, so that preparing takes a moment.
pub const PREPARED_DEFAULT_COUNT: u64 = 1000;
/// Total size after which uploads reuse names without `--files`, so that no run fills a disk.
pub const UPLOADED_DEFAULT_BYTES: u64 = 8 << 30;

/// Maximum length of one write of content. A longer write saves no more system calls.
pub const WRITE_MAX_BYTES: usize = 1 << 20;
/// Receive buffer of a thread. All its connections share it, so that it stays in the CPU cache.
pub const RECEIVE_BUFFER_BYTES: usize = 256 * 1024;

/// Maximum head of an HTTP response. Servers send less than a tenth.
pub const HEAD_MAX_BYTES: usize = 64 * 1024;
/// Maximum number of header fields in an HTTP response.
pub const HEADERS_MAX_COUNT: usize = 128;
/// Maximum length of an FTP reply, and of a line in the chunked coding of HTTP.
pub const LINE_MAX_BYTES: usize = 16 * 1024;
/// Maximum length of a response body that is kept in memory, such as a listing.
pub const BODY_KEPT_MAX_BYTES: usize = 1 << 30;
/// Maximum length of a received SFTP packet. It is the limit of OpenSSH.
pub const PACKET_MAX_BYTES: usize = 256 * 1024;
/// Maximum number of redirects of a request. Nodes may disagree about the home node for a moment.
pub const REDIRECTIONS_MAX_COUNT: usize = 4;
/// Maximum length of a file header in a ZIP archive.
pub const ARCHIVE_HEADER_MAX_BYTES: usize = 128 * 1024;

/// Maximum path in a recursive delete, which ends it if a server reports endless directories.
pub const PATH_MAX_BYTES: usize = 4096;

/// Maximum number of error kinds that are counted separately. Further kinds are counted together.
pub const ERROR_KINDS_MAX_COUNT: usize = 64;
/// Maximum length of an error text in reports.
pub const ERROR_TEXT_MAX_CHARS: usize = 400;

/// Maximum number of simultaneous logins. Servers limit them too and reject the rest.
pub const CONNECTING_MAX_COUNT: usize = 32;

/// Maximum wait until a server is idle. Some never are; others finish most deferred work by then.
pub const SETTLE_MAX_SECONDS: u64 = 120;

/// Pause between two samples of the servers, as a multiple of the time that a sample takes.
///
/// A server may have thousands of processes, and reading their statistics must not become a load itself.
pub const SAMPLE_PAUSE_FACTOR: u32 = 50;

/// Maximum number of points in a plot over time. More cannot be told apart.
pub const POINTS_MAX_COUNT: u32 = 240;

/// Maximum number of SFTP requests in flight for one file, as in OpenSSH's client, at `--depth 1`.
pub const SFTP_REQUESTS_COUNT: usize = 64;
/// Maximum data of the SFTP requests in flight: twice the window that OpenSSH grants, at `--depth 1`.
pub const SFTP_IN_FLIGHT_MAX_BYTES: usize = 4 << 20;
/// Length of SFTP reads and writes if the server announces no limit.
pub const SFTP_DATA_DEFAULT_BYTES: u32 = 32 * 1024;
/// Maximum length of SFTP reads and writes, which fits into a packet of [`PACKET_MAX_BYTES`].
pub const SFTP_DATA_MAX_BYTES: u32 = 255 * 1024;
/// Read buffer of an SSH connection, for several packets at once. A larger one leaves the CPU cache.
pub const SSH_READ_BYTES: usize = 128 * 1024;

const _: () = assert!(SFTP_DATA_MAX_BYTES as usize + 1024 <= PACKET_MAX_BYTES);
const _: () = assert!(RECEIVE_BUFFER_BYTES <= WRITE_MAX_BYTES);
