//! Limits, each with its unit in the name and its reason in the comment.

use std::time::Duration;

/// Longest name in a directory, part of the API contract (`NAME_MAX` of common filesystems).
pub const NAME_MAX_BYTES: usize = 255;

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
/// Bytes of a listing that are sent together.
pub const LISTING_PIECE_BYTES: usize = 64 << 10;

/// Failed logins after which an FTP or SSH connection is closed.
pub const LOGIN_FAILURES_MAX_COUNT: u32 = 5;
/// Delay of the reply to a failed login, beside the check itself.
pub const LOGIN_FAILURE_DELAY_MS: u64 = 500;
/// Interval at which sessions are checked against the registry: changes take effect within a second.
pub const SESSION_CHECK_INTERVAL_MS: u64 = 250;
/// Time that `HASH` (FTP) and `check-file` (SFTP) wait for the SHA-256 of a new file.
pub(crate) const CHECKSUM_TIMEOUT_MS: u64 = 5000;
/// Interval at which `HASH` and `check-file` look for the SHA-256 of a new file.
pub(crate) const CHECKSUM_POLL_MS: u64 = 100;

/// Events, and files of moved directories, that a consumer reads in one step: a millisecond.
pub const EVENTS_STEP_MAX_COUNT: usize = 500;
/// Time after which such a step ends early, because patterns of the consumer may make each event slow.
pub const EVENTS_STEP_TIMEOUT: Duration = Duration::from_millis(2);
/// Events that such a step reads at least, since the consumer may not see the first ones.
pub(crate) const EVENTS_STEP_MIN_COUNT: usize = 50;
