//! Limits, each with its unit in the name and its reason in the comment.

use std::time::Duration;

/// Time for the handshake with a node that is probed.
///
/// The readiness check of a node without members waits for it.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

use filegrid_common::backoff::Backoff;

/// Maximum number of changes in one batch to the metadata cluster.
///
/// With [`SHIP_MAX_BYTES`] it limits a batch to some milliseconds of a member's time.
pub(crate) const SHIP_MAX_COUNT: usize = 4096;
/// Maximum size of one batch to the metadata cluster.
pub(crate) const SHIP_MAX_BYTES: usize = 256 << 10;
/// Shortest interval between batches to the metadata cluster, unless a backlog remains.
///
/// Each batch costs a flush of the members' disks.
pub(crate) const SHIP_INTERVAL_MS: u64 = 25;
/// Interval between batches to an embedded member, whose flushes delay the uploads on the same disk.
///
/// It stays below the lowest `unshipped_max_s`.
pub(crate) const SHIP_EMBEDDED_INTERVAL: Duration = Duration::from_millis(500);
/// Number of changes in a batch from which its log counts as busy.
pub(crate) const SHIP_BUSY_COUNT: usize = 8;
/// Interval between the batches of a busy log to external members.
///
/// A round of Raft costs more than its rows.
pub(crate) const SHIP_BUSY_INTERVAL: Duration = Duration::from_millis(200);
/// Rows sent to the metadata cluster in one command.
///
/// Rows with the longest names and the most extents still fit.
pub(crate) const SHIP_ROWS_MAX_COUNT: usize = 256;
/// Rows compared with the metadata cluster in one step of anti-entropy.
///
/// A step takes a shard some milliseconds, in which it ships nothing.
pub(crate) const COMPARE_STEP_ROWS: usize = 2000;
/// Rows under one digest. All of them are fetched if the digest differs.
pub(crate) const COMPARE_DIGEST_ROWS: usize = 500;
/// Interval between steps of anti-entropy: 2,000 rows per second, a million in eight minutes.
pub(crate) const COMPARE_EVERY_MS: u64 = 1000;
/// Sequences and event numbers that a node leaves out after it has lost its logs.
///
/// A node at full load needs more than a week for so many. The last backup of a single node is newer.
pub const LOST_CHANGES_GAP: u64 = 1 << 36;
/// Pause before a required anti-entropy round that could not read rows starts again.
pub(crate) const COMPARE_RETRY: Duration = Duration::from_secs(60);
/// Entries marked lost in one command: some 100 KiB.
pub(crate) const MARK_LOST_MAX_COUNT: usize = filegrid_meta::limits::LOST_PAGE_MAX_COUNT;
/// Timeout for the metadata cluster to apply what it has acknowledged; shipping waits meanwhile.
pub(crate) const COMPARE_TIMEOUT_MS: u64 = 1000;
/// Longest pause before a refused batch is sent again.
pub(crate) const SHIP_RETRY_MAX: Duration = Duration::from_secs(1);
/// Pauses before a refused batch or another request to the metadata cluster is sent again.
pub(crate) const SHIP_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), SHIP_RETRY_MAX);
/// Pauses before log shipping reads an unreadable disk again. Each attempt may have to send all rows.
pub(crate) const SHIP_UNREADABLE_BACKOFF: Backoff = Backoff::new(SHIP_RETRY_MAX, Duration::from_secs(600));
/// Heartbeat interval of a node with nothing to ship, towards external members.
///
/// It tells members that their tree is complete and not only behind.
pub(crate) const SHIP_HEARTBEAT_MS: u64 = 1000;
/// Interval at which the registry of an embedded member is checked without a change notice.
pub(crate) const REGISTRY_SIGN_MS: u64 = filegrid_meta::limits::REGISTRY_HEARTBEAT_MS;

/// Interval at which nodes exchange failed logins: short enough that trying all nodes gains little.
pub const LOGIN_THROTTLE_SYNC_INTERVAL_MS: u64 = 500;
/// Number of former leaders whose login-throttle cursor is remembered.
pub(crate) const LOGIN_THROTTLE_CURSORS_MAX_COUNT: usize = 16;
/// Silence of an external member's registry stream after which the node connects to another member.
pub(crate) const REGISTRY_WATCH_TIMEOUT_MS: u64 = 3 * REGISTRY_SIGN_MS;
/// Interval at which the node looks for registry changes that the command line has requested.
pub(crate) const REGISTRY_INBOX_INTERVAL_MS: u64 = 250;
/// Timeout of a registry change for each wait: for admission, and for the changed registry to arrive.
pub(crate) const REGISTRY_CHANGE_TIMEOUT_MS: u64 = 5000;
/// Interval at which a node checks that the registry has its current addresses.
pub(crate) const ANNOUNCE_CHECK_INTERVAL_MS: u64 = 1000;
/// Pause before a node registers its addresses again.
pub(crate) const ANNOUNCE_RETRY_MS: u64 = 500;
/// Timeout for connecting to another node, including name resolution and TLS handshake.
pub(crate) const RELAY_CONNECT_MS: u64 = 3000;
/// Pause before an unreachable node is tried again; its clients get an error at once meanwhile.
pub(crate) const RELAY_UNREACHABLE_PAUSE_MS: u64 = 1000;
/// Time for which a request waits for a primary: longer than a failover takes.
pub(crate) const FAILOVER_WAIT: Duration = Duration::from_secs(10);

/// Interval of its attempts to connect, and of the closing of connections to a former primary.
pub(crate) const FAILOVER_POLL: Duration = Duration::from_millis(200);

/// `Retry-After` while the home node cannot be reached.
pub const RELAY_RETRY_S: u64 = 2;
/// Time that an idle connection to another node is kept: less than nodes wait for a request.
pub(crate) const RELAY_IDLE_S: u64 = 10;
/// Idle connections to one node that a shard keeps: as many as a burst uses.
pub(crate) const RELAY_IDLE_MAX_COUNT: usize = 32;
/// Time that the first start of a node waits for its metadata cluster.
pub const JOIN_TIMEOUT_S: u64 = 30;
/// Timeout of a listing for the change named in `After`, part of the API contract.
pub const LIST_AFTER_TIMEOUT_MS: u64 = 5000;
/// Time that a listing waits until this node's earlier changes are shipped.
///
/// Afterwards it shows the entries that the cluster has.
pub(crate) const LIST_SHIPPED_TIMEOUT_MS: u64 = 1000;
/// `Retry-After` while the metadata cluster cannot serve a listing.
pub(crate) const LIST_RETRY_S: u64 = 1;

/// Interval at which a request that waits for a group asks its node if the group is held.
pub(crate) const HOLD_QUERY_INTERVAL: Duration = Duration::from_secs(2);

/// Time for the reply to that question.
pub(crate) const HOLD_QUERY_TIMEOUT: Duration = Duration::from_secs(1);
