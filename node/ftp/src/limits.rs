//! Limits, each with its unit in the name and its reason in the comment.

use std::time::Duration;

use filegrid_base::limits::PATH_MAX_BYTES;

/// Longest line of an FTP control connection: a command with a path of `PATH_MAX_BYTES`.
pub const FTP_LINE_MAX_BYTES: usize = PATH_MAX_BYTES + 1024;
/// Bytes discarded of an overlong FTP line before the connection is closed.
pub(crate) const FTP_LINE_DROPPED_MAX_BYTES: usize = 64 << 10;
/// Lines of an FTP control connection that are read ahead during a transfer.
pub(crate) const FTP_PIPELINE_MAX_COUNT: usize = 16;
/// Passive ports tried in one attempt before all count as used.
pub(crate) const FTP_PORTS_SOUGHT_MAX_COUNT: usize = 2048;
/// Maximum bytes of a relayed FTP reply that are buffered.
pub(crate) const FTP_RELAY_REPLY_MAX_BYTES: usize = 64 << 10;
/// Bytes of a relayed FTP upload that are passed on at a time.
pub(crate) const FTP_RELAY_BUFFER_BYTES: usize = 60 << 10;
/// Attempts to find a free passive port.
pub(crate) const FTP_PORT_TRIES_MAX_COUNT: usize = 5;
/// Pause between attempts to find a free passive port.
pub(crate) const FTP_PORT_RETRY_MS: u64 = 20;

/// Wait for a password check after which a client that has finished sending counts as gone.
///
/// A script may close its sending direction after `PASS`, and still read the reply.
pub(crate) const FTP_LOGIN_GRACE: Duration = Duration::from_secs(1);
/// Names that `STOU` tries.
pub(crate) const FTP_UNIQUE_TRIES_MAX_COUNT: usize = 1000;
/// Longest time between the closing of the control and data connections of a killed FTP client.
///
/// Measured: 0.02 to 6 ms.
pub(crate) const FTP_CLIENT_DEATH_MAX: Duration = Duration::from_millis(10);
/// Time in which a client can show that it has given up a TLS data connection without data.
///
/// That happens on overloaded machines, where its next step is slow too.
pub(crate) const FTP_EMPTY_UPLOAD_WAIT: Duration = Duration::from_millis(500);
/// Silence after which an upload without a control connection is cut off: several retransmissions.
///
/// The end of the control connection overtakes the bytes that the client's system has not sent yet.
pub(crate) const FTP_ORPHAN_SILENCE_MAX: Duration = Duration::from_secs(1);
/// Interval at which such an upload is checked for new bytes.
pub(crate) const FTP_ORPHAN_POLL: Duration = Duration::from_millis(100);
/// Bytes whose line ends are converted at a time, which limits the memory of a transfer.
pub(crate) const FTP_ASCII_CHUNK_BYTES: usize = 32 << 10;
/// Bytes from the client of a download that are discarded at a time: 150 key updates of TLS.
pub(crate) const FTP_DOWNLOAD_DISCARD_BYTES: usize = 4 << 10;
/// Number of such reads between two commands after which the data connection is closed.
pub(crate) const FTP_DOWNLOAD_DISCARDS_MAX_COUNT: usize = 32;
