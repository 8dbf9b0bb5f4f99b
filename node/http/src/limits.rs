//! Limits, each with its unit in the name and its reason in the comment.

use std::time::Duration;

use filegrid_auth::limits::LINK_MAX_BYTES;
use filegrid_base::limits::PATH_MAX_BYTES;

/// Longest request head: method, target and all header fields.
pub const HEAD_MAX_BYTES: usize = 32 << 10;
/// Maximum number of header fields in a request.
pub const HEADER_MAX_COUNT: usize = 100;
/// Longest request target: a path of `PATH_MAX_BYTES`, fully percent-encoded, plus 1 KiB.
pub const TARGET_MAX_BYTES: usize = 3 * PATH_MAX_BYTES + 1024;
/// Timeout for a whole JSON or form body, extended by its length at `REQUEST_BODY_MIN_RATE`.
pub(crate) const REQUEST_BODY_TIMEOUT: Duration = Duration::from_secs(15);
/// Slowest accepted rate of a JSON or form body, in bytes per second.
pub(crate) const REQUEST_BODY_MIN_RATE: u64 = 100_000;

/// Maximum length of a form's preamble and of its epilogue, which are ignored.
pub const FORM_AROUND_MAX_BYTES: usize = 64 << 10;
/// Longest head of a part.
pub const PART_HEAD_MAX_BYTES: usize = 16 << 10;
/// Longest white space between a boundary and the end of its line.
///
/// RFC 2046 §5.1.1 sets no limit, and no known client sends any.
pub const PART_PADDING_MAX_BYTES: usize = 256;
/// Longest boundary (RFC 2046 §5.1.1).
pub const BOUNDARY_MAX_BYTES: usize = 70;

const _: () = assert!(TARGET_MAX_BYTES < HEAD_MAX_BYTES);
const _: () = assert!(LINK_MAX_BYTES < TARGET_MAX_BYTES);

/// Longest rest of a request body that is discarded to keep the connection.
///
/// For a longer one it is cheaper that the client reconnects.
pub(crate) const UNREAD_BODY_MAX_BYTES: u64 = 256 << 10;
/// Time to discard received bytes after the last response.
///
/// Closing at once would reset the connection before a client that still sends can read the response.
pub(crate) const LINGER_MAX: Duration = Duration::from_secs(30);
/// Consecutive changes after which a connection may move to another shard.
pub(crate) const HANDOFF_AFTER_COUNT: u32 = 4;

/// Buffer between a connection to another node and the relayed session.
pub(crate) const RELAY_PIPE_BYTES: usize = 256 << 10;
/// Maximum number of ranges in one request: more than any known client sends.
pub const RANGES_MAX_COUNT: usize = 64;
