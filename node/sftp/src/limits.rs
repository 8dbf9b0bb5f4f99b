//! Limits, each with its unit in the name and its reason in the comment.

use std::time::Duration;

use filegrid_base::limits::{PATH_MAX_BYTES, SFTP_PACKET_MAX_BYTES};
use filegrid_files::limits::NAME_MAX_BYTES;

/// Longest first line of `filegrid sftp-stdio`: an account name and an IP address.
pub(crate) const LOCAL_HELLO_MAX_BYTES: usize = 1024;
/// Timeout for the first line of `filegrid sftp-stdio`.
pub(crate) const LOCAL_HELLO_TIMEOUT_S: u64 = 5;

/// Maximum data of one `READ` or `WRITE`, as in OpenSSH: the packet's own fields need the rest.
pub(crate) const SFTP_DATA_MAX_BYTES: usize = 255 << 10;
/// Size of a reply at which a directory listing continues in the next one.
pub(crate) const SFTP_NAMES_PAGE_BYTES: usize = 32 << 10;
/// Open files and directories of one session, as in OpenSSH.
///
/// Some programs open all files of a list at once.
pub(crate) const SFTP_HANDLES_MAX_COUNT: usize = 1000;
/// Channels of one SSH connection, as in OpenSSH.
pub(crate) const SFTP_CHANNELS_MAX_COUNT: usize = 10;
/// Bytes in either direction after which the node renews the keys of a connection (RFC 4253 §9).
pub(crate) const SSH_REKEY_BYTES: usize = 1 << 30;
/// Time after which the node renews the keys of a connection (RFC 4253 §9).
pub(crate) const SSH_REKEY_INTERVAL: Duration = Duration::from_secs(3600);
/// Messages other than data and window adjustments that a client may send while the node sends nothing.
///
/// russh keeps their replies until a key exchange ends: some KiB for each request to open a channel.
pub(crate) const SSH_UNANSWERED_MAX_COUNT: usize = 4096;
/// Window of a new SSH channel, and of any channel while the node cannot grant the wide one.
pub(crate) const SFTP_WINDOW_BYTES: u32 = 2 << 20;
/// Window of a channel whose requests the node keeps up with.
///
/// russh extends a window when half of it is used. That half fills 1 Gbit/s at a round trip of 67 ms.
pub(crate) const SFTP_WIDE_WINDOW_BYTES: u32 = 16 << 20;
/// Window of a channel whose client does not read its replies: nearly none, as SSH cannot grant 0.
pub(crate) const SFTP_TIGHT_WINDOW_BYTES: u32 = 16;
/// Longest packet of an SSH channel.
///
/// SSH requires 32 KiB. Twice that saves work and leaves room for the packet's own fields.
pub(crate) const SFTP_CHANNEL_PACKET_BYTES: u32 = 64_000;
/// Read buffer of an SSH connection: enough for a request that writes a small file.
pub(crate) const SSH_INPUT_BUFFER_BYTES: usize = 8 << 10;
/// Longest data in a message to the client: the size that every client accepts (RFC 4253 §6.1).
pub(crate) const SSH_OUTPUT_MESSAGE_BYTES: usize = 32 << 10;
/// Messages of a connection that wait for russh, which sends them with one system call.
pub(crate) const SSH_OUTPUT_MESSAGES_MAX_COUNT: usize = 16;
/// Queued requests at which a connection is no longer read.
///
/// It equals the window, so that requests sent within the window are accepted while the client reads replies
/// slowly.
pub(crate) const SFTP_REQUESTS_MAX_BYTES: usize = SFTP_WINDOW_BYTES as usize;
/// Queued requests that no budget counts: all that a client can send with [`SFTP_WINDOW_BYTES`].
pub(crate) const SFTP_REQUESTS_FREE_BYTES: usize =
    SFTP_REQUESTS_MAX_BYTES + 2 * SFTP_WINDOW_BYTES as usize + SFTP_PACKET_MAX_BYTES;
/// Queued requests at which a connection is closed: more than one channel can send within its window.
pub(crate) const SFTP_REQUESTS_CUT_OFF_BYTES: usize =
    SFTP_REQUESTS_MAX_BYTES + 2 * SFTP_WIDE_WINDOW_BYTES as usize + SFTP_PACKET_MAX_BYTES;
/// Requests behind unread replies that the node reads from a plain stream: those that need no budget.
///
/// Stopping at once would end long downloads through a node of 0.3, which waits only 25 seconds for a reader.
pub(crate) const SFTP_STREAM_STALLED_MAX_BYTES: usize =
    SFTP_REQUESTS_FREE_BYTES - SFTP_REQUESTS_MAX_BYTES - 2 * SFTP_PACKET_MAX_BYTES;
/// Room that the budget must have for a wide window: the queued requests that this window can add.
pub(crate) const SFTP_WIDE_WINDOW_ROOM_BYTES: usize =
    2 * (SFTP_WIDE_WINDOW_BYTES - SFTP_WINDOW_BYTES) as usize;
/// Longest request that is queued without an allocation of its own.
///
/// No budget would count the overhead of many small allocations.
pub(crate) const SFTP_REQUEST_PACKED_MAX_BYTES: u16 = 1 << 10;
/// Longest request or reply that costs an SSH thread less than waking another core.
pub(crate) const SFTP_TURN_MAX_BYTES: usize = 16 << 10;
/// Unsent replies of a session: enough to keep the client busy.
pub(crate) const SFTP_REPLIES_MAX_BYTES: usize = 1 << 20;
/// Size up to which small replies are sent together.
pub(crate) const SFTP_REPLIES_JOINED_BYTES: usize = 16 << 10;
/// Replies for a closed channel at which its session stops.
///
/// That is more than the acknowledgements of queued writes.
pub(crate) const SFTP_REPLIES_DISCARDED_MAX_BYTES: usize = 64 << 10;
/// SSH connections before login: each may cost a key exchange. A thousand devices can start together.
pub(crate) const SFTP_STARTS_MAX_COUNT: usize = 1024;
/// SSH connections before login from one address (IPv6: /64), so that others can connect too.
///
/// Further ones wait.
pub(crate) const SFTP_STARTS_PER_ADDRESS_MAX_COUNT: usize = 32;
/// SSH connections before login from one network: more than one address can take. Further ones wait.
pub(crate) const SFTP_STARTS_PER_NETWORK_MAX_COUNT: usize = 2 * SFTP_STARTS_PER_ADDRESS_MAX_COUNT;
/// SSH connections that wait for their turn to log in: each holds a file descriptor.
pub(crate) const SFTP_WAITING_MAX_COUNT: usize = 1024;
/// Waiting SSH connections of one address, so that 256 workers can start together.
pub(crate) const SFTP_WAITING_PER_ADDRESS_MAX_COUNT: usize = 256 - SFTP_STARTS_PER_ADDRESS_MAX_COUNT;
/// SSH connections that have sent a password and passed their turn on: about a minute of hashes.
pub(crate) const SFTP_PASSWORDS_MAX_COUNT: usize = 4096;
/// Such connections of one address. Further ones keep their turn.
pub(crate) const SFTP_PASSWORDS_PER_ADDRESS_MAX_COUNT: usize = 256;
/// Interval at which a waiting connection looks for room.
pub(crate) const SFTP_WAITING_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout for the identification string and the key exchange of an SSH connection.
pub(crate) const SSH_KEY_EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest identification string of an SSH client (RFC 4253 §4.2).
///
/// A client that has sent more has begun the key exchange.
pub(crate) const SSH_IDENTIFICATION_MAX_BYTES: usize = 255;
/// Login attempts of one SSH connection, including unknown keys: agents offer several.
pub(crate) const SFTP_AUTH_TRIES_MAX_COUNT: usize = 20;
/// Unanswered SSH keep-alive messages after which a client counts as gone.
pub(crate) const SFTP_KEEPALIVES_MAX_COUNT: usize = 3;
/// Bytes that a client may append behind those of another: lines, but not the rest of an upload.
pub(crate) const SHARED_APPEND_MAX_BYTES: u64 = 128 << 10;

/// Longest line of SCP: a name and some numbers.
pub(crate) const SCP_LINE_MAX_BYTES: usize = NAME_MAX_BYTES + 1024;
/// Maximum depth of directories that SCP sends or receives: the deepest possible path.
pub(crate) const SCP_DEPTH_MAX_COUNT: usize = PATH_MAX_BYTES / 2;
/// Paths that the braces of one argument of SCP may stand for.
pub(crate) const SCP_ALTERNATIVES_MAX_COUNT: usize = 1000;
/// Paths of one checksum command, whose replies are queued without waiting for the client.
pub(crate) const CHECKSUM_PATHS_MAX_COUNT: usize = 1000;

const _: () = assert!(SFTP_DATA_MAX_BYTES + 64 < SFTP_PACKET_MAX_BYTES);

/// Sessions that the shard of a committer may have more than another shard, and still get the next one.
pub(crate) const SESSIONS_SURPLUS_MAX_COUNT: usize = 1;
