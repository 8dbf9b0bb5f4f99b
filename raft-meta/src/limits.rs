//! Limits, each with its unit in the name and its reason in the comment.

use std::time::Duration;

use filegrid_common::limits::{DESCRIPTION_MAX_BYTES, FRAME_MAX_BYTES};

/// Longest name of a cluster: each hello has it, and the header of a backup.
pub(crate) const CLUSTER_NAME_MAX_BYTES: usize = 64;
/// Registry changes that a member keeps for nodes that follow the registry: some thousands.
///
/// A node that is further behind receives the whole registry.
pub(crate) const REGISTRY_HISTORY_MAX_BYTES: usize = 4 << 20;
/// Registry rows in one message to a node; the last row may exceed it.
///
/// The largest registry takes as many messages as may be queued for one reader.
pub(crate) const REGISTRY_PART_MAX_BYTES: usize = 1 << 20;
/// Interval of messages that confirm to nodes that their copy of the registry is current.
pub const REGISTRY_HEARTBEAT_MS: u64 = 1000;
/// Maximum time to confirm with the leader that the registry is current.
///
/// A member that is cut off thus reports it before a change is a second old.
pub(crate) const REGISTRY_BARRIER_MS: u64 = 1000;
/// Node rows that one command imports into the registry.
pub const TAKE_OVER_MAX_BYTES: usize = 1 << 20;
/// Rejected changes kept for each log of a node: enough to find the cause, however many a node sends.
pub(crate) const REJECTED_KEPT_MAX_COUNT: u64 = 1000;
/// Block cache for the rows of a member on a machine with few cores.
pub(crate) const STORE_CACHE_BYTES: u64 = 32 << 20;
/// Rows kept in memory before they are written to a table file.
pub(crate) const STORE_MEMTABLE_BYTES: u64 = 24 << 20;
/// One page of a tree listing: takes a shard or a member about a millisecond.
pub(crate) const LIST_PAGE_MAX_BYTES: usize = 64 << 10;
/// Maximum time that a listing waits for changes that it must include.
///
/// Part of the wire contract with nodes, with some reserve.
pub(crate) const LIST_AFTER_TIMEOUT_MAX_MS: u64 = 10_000;

/// Row ranges compared in one request: takes a member some milliseconds.
pub(crate) const COMPARE_RANGES_MAX_COUNT: usize = 4096;
/// One page of rows of a range that differs; the last row may exceed it.
pub(crate) const COMPARE_PAGE_MAX_BYTES: usize = 256 << 10;
/// Rows that a member reads for one page of a tree, also those that it leaves out: some 10 ms.
pub(crate) const TREE_ROWS_PAGE_MAX_COUNT: usize = 20_000;
/// Entries marked lost by one command, or listed on one page.
pub const LOST_PAGE_MAX_COUNT: usize = 1000;
/// Header of a backup: the name of the cluster and two numbers.
pub(crate) const BACKUP_HEADER_MAX_BYTES: usize = 4096;
/// Concurrent backups of a member: each one keeps old rows on the disk.
pub(crate) const BACKUPS_MAX_COUNT: usize = 2;
/// Time without requests after which a backup is aborted.
pub(crate) const BACKUP_IDLE_TIMEOUT_S: u64 = 60;
/// Time without messages after which a node counts as down. A running node sends one each second.
pub(crate) const NODE_DOWN_AFTER_MS: u64 = 10_000;
/// Interval at which a node reports its protocol level to each member.
pub(crate) const LEVEL_REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which such a report counts: two more may be late.
pub(crate) const LEVEL_REPORT_VALID: Duration = Duration::from_secs(3);
/// Time for which a member keeps it: until a node that has stopped counts as down.
pub(crate) const LEVEL_REPORT_KEPT: Duration = Duration::from_millis(2 * NODE_DOWN_AFTER_MS);
/// Time for a member to show its protocol level while a client waits for a change.
pub(crate) const LEVEL_PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for all nodes to report before the cluster version is raised.
///
/// Earlier signs of life have expired by then.
pub(crate) const RAISE_WAIT: Duration = Duration::from_secs(4);
/// Interval at which the reports are read during that time.
pub(crate) const RAISE_POLL: Duration = Duration::from_millis(250);
/// Entries on one page of an operator's listing: at most some 2 KiB each.
pub(crate) const OPERATOR_PAGE_MAX_COUNT: usize = 1000;

const _: () = assert!(OPERATOR_PAGE_MAX_COUNT * 4 * DESCRIPTION_MAX_BYTES < FRAME_MAX_BYTES);
const _: () =
    assert!(REPLY_TIMEOUT_S * 1000 > LIST_AFTER_TIMEOUT_MAX_MS && REPLY_TIMEOUT_S > LEADER_TIMEOUT_S);

/// Length of a segment of the Raft log: created in some 10 ms, and holds 100 of the largest entries.
pub(crate) const LOG_SEGMENT_BYTES: u32 = 8 << 20;
/// Size from which the member inside a node purges its Raft log. It shares a disk that may be small.
pub(crate) const EMBEDDED_LOG_TARGET_BYTES: u64 = 3 * LOG_SEGMENT_BYTES as u64;
/// Length of a batch of the log at which it takes no further record: one disk write of some 0.4 ms.
pub(crate) const LOG_BATCH_MAX_BYTES: usize = 1 << 20;
/// Payloads of entries kept in memory, for followers and for the state machine.
pub(crate) const LOG_CACHE_MAX_BYTES: usize = 16 << 20;

/// Longest command: the longest change of a node and its envelope.
pub(crate) const COMMAND_MAX_BYTES: usize = filegrid_tree::CHANGE_MAX_BYTES + (64 << 10);
/// Target length of an entry: commands join one entry up to it. A longer command gets its own entry.
pub(crate) const ENTRY_TARGET_BYTES: usize = 256 << 10;
/// Commands in one entry.
pub(crate) const ENTRY_COMMANDS_MAX_COUNT: usize = 1024;
/// Proposed entries in flight: one is written while the previous one is replicated.
pub(crate) const ENTRIES_IN_FLIGHT_MAX_COUNT: usize = 2;
/// Commands queued for a proposal. Further callers wait.
pub(crate) const COMMANDS_QUEUED_MAX_COUNT: usize = 4096;
/// Bytes of the queued commands.
pub(crate) const COMMANDS_QUEUED_MAX_BYTES: usize = 32 << 20;
/// Maximum time that a command waits for a leader.
pub(crate) const LEADER_TIMEOUT_S: u64 = 5;
/// Reply timeout, after which a caller tries another member.
///
/// Longer than any time that a member itself waits.
pub(crate) const REPLY_TIMEOUT_S: u64 = 12;
/// Time without a reply after which a client pings the member.
pub(crate) const PING_AFTER_S: u64 = 1;
/// Timeout for that ping. A connection attempt ends earlier, so that its request counts as not sent.
pub(crate) const PING_TIMEOUT_S: u64 = 3;
/// Time for which a client avoids a member that has not replied: longer than between two of its pings.
pub(crate) const SILENT_MEMBER_AVOIDED_S: u64 = 8;
/// Reply timeout for changes of members: a new member has to catch up first.
pub(crate) const MEMBERS_CHANGE_TIMEOUT_S: u64 = 330;
/// Interval at which a member announces an address that the cluster lacks, and the timeout of a reply.
pub(crate) const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);
/// Longest announced address: the longest name in the DNS, and a port.
pub(crate) const MEMBER_ADDRESS_MAX_BYTES: usize = 260;
/// Pause after which a member writes its list of members again if that has failed.
pub(crate) const MEMBER_LIST_RETRY: Duration = Duration::from_secs(5);
/// Time for a member to reply at its configured address, if the cluster names another one.
pub(crate) const OTHER_ADDRESS_TIMEOUT: Duration = Duration::from_secs(1);
/// Time in which a stopping leader must pass on its role.
///
/// The others would elect one in about that time anyway.
pub(crate) const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for which it then sends clients to the new leader.
pub(crate) const HAND_OVER_LINGER: Duration = Duration::from_millis(200);
/// Payload of one append request; a single longer entry may exceed it.
pub(crate) const APPEND_MAX_BYTES: usize = 2 << 20;
/// Longest request that shares a connection with heartbeats: delays them by 130 ms at 1 Mbit/s.
pub(crate) const SHORT_REQUEST_MAX_BYTES: usize = 16 << 10;
/// Bytes of commands that are applied on the current thread, without a hand-over: some 0.5 ms.
pub(crate) const APPLY_INLINE_MAX_BYTES: usize = 64 << 10;

/// Rows in one message of a snapshot.
pub(crate) const SNAPSHOT_CHUNK_MAX_BYTES: usize = 512 << 10;
/// Timeout for the receiver of one snapshot message: a slow disk swaps directories much faster.
pub(crate) const SNAPSHOT_STEP_TIMEOUT_S: u64 = 60;

/// Failed logins of other nodes in one message between member and node.
pub const LOGIN_REPORTS_SENT_MAX_COUNT: usize = 4096;
/// Failed logins that a member keeps; beyond it, the oldest are removed.
pub(crate) const LOGIN_REPORTS_KEPT_MAX_COUNT: usize = 65_536;
/// Time for which a failed login is kept: the longest delay that it causes for a client.
pub(crate) const LOGIN_REPORTS_KEPT_S: u64 = 300;

/// Connections for health checks and metrics. The oldest one makes room for another.
pub(crate) const PROBES_MAX_COUNT: usize = 16;
/// Longest head of such a request: clients send some hundred bytes.
pub(crate) const PROBE_HEAD_MAX_BYTES: usize = 8 << 10;
/// Timeout for such a request with its response: slower clients would block others.
pub(crate) const PROBE_TIMEOUT_S: u64 = 5;

/// Time for each reply of a member during a survey. Two of them must fit into a health check.
pub(crate) const SURVEY_TIMEOUT: Duration = Duration::from_secs(2);

/// Time without a completed write after which a member reports its disk.
///
/// A healthy disk can stall for seconds.
pub(crate) const DISK_STALL_MAX: Duration = Duration::from_secs(8);

/// Free space below which a member reports its disk.
///
/// It needs room for segments and for the compaction of its rows.
pub(crate) const DISK_FREE_MIN_BYTES: u64 = 256 << 20;

/// Interval at which a member measures that space.
pub(crate) const DISK_SPACE_INTERVAL: Duration = Duration::from_secs(5);

/// Entries that a member may lack and still count for the majority. It applies so many within a second.
pub(crate) const MEMBER_LAG_MAX_COUNT: u64 = 1000;

const _: () = assert!(COMMAND_MAX_BYTES + COMMAND_MAX_BYTES / 4 < FRAME_MAX_BYTES);
const _: () = assert!(APPEND_MAX_BYTES + APPEND_MAX_BYTES / 2 < FRAME_MAX_BYTES);
const _: () = assert!(COMMAND_MAX_BYTES + (64 << 10) < LOG_SEGMENT_BYTES as usize);
