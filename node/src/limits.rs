//! Limits, each with its unit in the name and its reason in the comment.

use std::time::Duration;

use filegrid_common::backoff::Backoff;

use filegrid_api::limits::CHANGE_MAX_BYTES;
use filegrid_files::limits::UPLOAD_INLINE_BLOBS_MAX_BYTES;

/// Length of the first segments of a log, so that an empty node takes little disk space.
///
/// The longest change fits with the small files of its upload. It is also the minimum of `log_segment_mib`.
pub(crate) const LOG_FIRST_SEGMENT_BYTES: u32 = 8 << 20;

const _: () =
    assert!(CHANGE_MAX_BYTES + UPLOAD_INLINE_BLOBS_MAX_BYTES + (1 << 20) < LOG_FIRST_SEGMENT_BYTES as usize);

/// Interval at which a shard checks the registry for new and deleted associations of its logs.
pub(crate) const ASSOCIATION_SYNC_INTERVAL_MS: u64 = 250;
/// Time that a start waits for the metadata cluster before it serves without it.
///
/// The cluster confirms that the start number is new and sends the current registry.
pub(crate) const START_CLUSTER_TIMEOUT_MS: u64 = 2000;
/// Time that a start waits for a port that is taken.
///
/// It covers the kernel's cleanup after the previous process.
pub(crate) const PORT_RELEASE_TIMEOUT_MS: u64 = 3000;
/// Interval at which a start tries such a port.
pub(crate) const PORT_RELEASE_POLL_MS: u64 = 10;

/// Interval at which expired orphans are deleted from quarantine.
pub(crate) const QUARANTINE_LOOK_S: u64 = 3600;
/// Pause of the scrub after a read error, and its shortest one between two rounds.
pub(crate) const SCRUB_PAUSE_MS: u64 = 60_000;
/// Pause of the scrub between two steps of its search for the next large blob.
pub(crate) const SCRUB_LOOK_PAUSE_MS: u64 = 10;
/// Maximum number of connections to the operator API and the metrics. Those without a token make room.
pub(crate) const OPERATORS_MAX_COUNT: usize = 64;
/// Minimum bytes of a body per stall window, in either direction; a slower transfer is aborted.
pub(crate) const STALL_MIN_BYTES: u64 = 1024;

/// Time that a new primary waits for its admission. It covers an election of the members.
pub(crate) const PRIMARY_ADMISSION_TIMEOUT_MS: u64 = 10_000;

/// Time for which the token of an invitation works, in seconds.
///
/// It may stay in the history of a shell for longer.
pub(crate) const INVITATION_LIFETIME_S: u64 = 3600;

/// Timeout of each step by which a machine fetches an invitation, in seconds.
pub(crate) const INVITATION_TIMEOUT_S: u64 = 10;

/// Maximum length of an invitation, which has a configuration and some certificates.
pub(crate) const INVITATION_MAX_BYTES: u64 = 16 << 20;

/// Time in which another machine must accept a connection to prevent a rescue, in seconds.
///
/// It covers two lost packets.
pub(crate) const RESCUE_PROBE_TIMEOUT_S: u64 = 4;

/// Number of machines that run a member when they join. Three tolerate the loss of one.
pub(crate) const JOINED_MEMBERS_COUNT: usize = 3;

/// Interval at which a move checks the registry and its clients. Requests may be waiting.
pub(crate) const MOVE_POLL: Duration = Duration::from_millis(25);

/// Pauses after a failed attempt of a move, and after a drain that has held requests back in vain.
pub(crate) const MOVE_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// Duration of a round of a move below which the next one may be the last.
pub(crate) const MOVE_LAST_ROUND_MAX: Duration = Duration::from_secs(2);

/// Time for which a move holds new requests back while running ones finish.
pub(crate) const MOVE_DRAIN_MAX: Duration = Duration::from_secs(5);

/// Time without a request after which a drain is complete. Other nodes learn of it a moment later.
pub(crate) const MOVE_QUIET: Duration = Duration::from_millis(250);

/// Time for the last round of a move, after which the source serves its clients again.
pub(crate) const MOVE_FROZEN_MAX: Duration = Duration::from_secs(5);

/// An association's activities that wait for its log or home node. More become a `history.gap`.
pub(crate) const ACTIVITIES_QUEUE_MAX_BYTES: usize = 32 << 20;
/// The same for all associations together.
pub(crate) const ACTIVITIES_QUEUES_MAX_BYTES: usize = 128 << 20;
/// Interval at which an idle group notes that it has lost no activity. A gap begins at the last note.
pub(crate) const ACTIVITIES_MARK_IDLE_MS: i64 = 60_000;
/// Time that a stop waits for the last activities.
pub(crate) const ACTIVITIES_STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// Time that a login waits until the home node has its event.
pub(crate) const LOGIN_HISTORY_TIMEOUT: Duration = Duration::from_millis(500);
/// Age at which the registry forgets the changes that a history has. One command then covers many.
pub(crate) const AUDIT_FORGET_AFTER_MS: u64 = 10_000;
/// Number of changes at which it forgets them earlier.
pub(crate) const AUDIT_FORGET_COUNT: usize = 100;

/// Silence of the members after which a node probes the other nodes itself. An election takes less.
pub(crate) const MEMBERS_SILENCE_MAX: Duration = Duration::from_secs(3);

/// Interval between those probes, each of which is a TLS handshake with every node and every primary.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// Time without any group to serve for which a node stays ready. Clients wait for a failover so long.
pub(crate) const OUTAGE_GRACE: Duration = Duration::from_secs(5);

/// Time that the start of a group may take before the group counts as having no primary.
pub(crate) const GROUP_START_GRACE: Duration = Duration::from_secs(15);

/// Interval at which a planned change of primary looks for a gap between the clients.
pub(crate) const GAP_POLL: Duration = Duration::from_millis(100);

/// Time that a stop leaves to requests after all transfers have had theirs, such as to a login.
pub(crate) const LAST_DRAIN: Duration = Duration::from_secs(3);

/// Time for which the front waits for its registry before it compares the secrets key.
///
/// Clients wait too.
pub(crate) const FRONT_CONTACT_WAIT: Duration = Duration::from_millis(100);

/// Time for which clients wait for the start of the next primary after a planned change.
///
/// A large group takes longer than a failover may, but most clients give up after a minute.
pub(crate) const SUCCESSION_HOLD_MAX: Duration = Duration::from_secs(45);
/// Minutes between the starts of two rechecks of a directory.
///
/// A person who leaves is then closed within five.
pub(crate) const RECHECK_MINUTES: u32 = 4;
