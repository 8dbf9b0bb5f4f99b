//! Limits of the metadata cluster. Names have the unit, comments the reason.

/// Longest `Username`: longer than any login name in use, and short enough for an FTP command line.
pub const USERNAME_MAX_BYTES: usize = 128;
/// Longest description or name in the registry.
pub const DESCRIPTION_MAX_BYTES: usize = 1024;
/// Maximum number of public keys of an account, so that keys can be rotated.
pub const ACCOUNT_KEYS_MAX_COUNT: usize = 10;
/// Longest public SSH key with its comment: RSA with 16,384 bits takes some 2,800 bytes.
pub const SSH_KEY_MAX_BYTES: usize = 8192;
/// Shortest accepted RSA key: shorter ones can be broken (NIST SP 800-131A).
pub const RSA_MIN_BITS: usize = 2048;
/// Longest accepted RSA key, as in OpenSSH: verification time grows with the square of the length.
pub const RSA_MAX_BITS: usize = 16_384;
/// Largest configuration, certificate or key file: all public authorities together take 250 KiB.
pub const TEXT_FILE_MAX_BYTES: u64 = 16 << 20;
/// Largest file of another server: a dump of SFTPGo with 100,000 users takes some 200 MiB.
pub const IMPORT_FILE_MAX_BYTES: u64 = 1 << 30;
/// Longest hash of a secret: argon2id's text takes some 100 bytes.
pub const HASH_MAX_BYTES: usize = 512;
/// Rounds of an imported hash with SHA or PBKDF2: two million take a second.
///
/// Tools use up to 1.3 million.
pub const IMPORTED_HASH_MAX_ROUNDS: u32 = 2_000_000;
/// Cost of an imported bcrypt hash: 14 takes a second, each step doubles that. Servers use 10 to 12.
pub const IMPORTED_BCRYPT_MAX_COST: u32 = 14;
/// Memory of an imported yescrypt hash, which also sets its time. Debian uses 16 MiB.
pub const IMPORTED_YESCRYPT_MAX_BYTES: u64 = 128 << 20;
/// Memory of an imported Argon2 hash, times its passes, in KiB. Servers use 64 MiB and up to 3 passes.
pub const IMPORTED_ARGON2_MAX_KIB: u64 = 256 << 10;
/// Longest AccessKey.
pub const ACCESS_KEY_MAX_BYTES: usize = 64;
/// FTP accounts of an association: every member and node keeps them in memory, some 500 bytes each.
pub const ACCOUNTS_MAX_COUNT: usize = 100_000;
/// Shortest handle of an association: part of the wire contract.
pub const HANDLE_MIN_BYTES: usize = 2;
/// Longest handle of an association: part of the wire contract.
pub const HANDLE_MAX_BYTES: usize = 16;
/// Origins of web pages that an association allows, which are in memory too.
pub const CORS_ORIGINS_MAX_COUNT: usize = 32;
/// Longest of these origins: a host name has up to 253 bytes.
pub const CORS_ORIGIN_MAX_BYTES: usize = 280;
/// Largest byte count, rate or other limit of an association or account.
///
/// All JSON readers keep integers up to it exact (RFC 8259, section 6).
pub const CUSTOMER_LIMIT_MAX: u64 = (1 << 53) - 1;
/// Networks from which the clients of an association or account may connect, which are in memory too.
pub const ALLOWED_NETWORKS_MAX_COUNT: usize = 64;
/// Days for which the bin of an association keeps deleted files, unless it has another number.
pub const BIN_DAYS_DEFAULT: u32 = 7;
/// Maximum number of these days: ten years.
pub const BIN_DAYS_MAX: u32 = 3650;
/// API users of an association, which are in memory too.
pub const USERS_MAX_COUNT: usize = 10_000;
/// Webhooks of an association: part of the wire contract.
pub const WEBHOOKS_MAX_COUNT: usize = 100;
/// Longest URL of a webhook: common servers and proxies accept it.
pub const WEBHOOK_URL_MAX_BYTES: usize = 2048;
/// Types of events that a webhook lists: there are about ten.
pub const WEBHOOK_TYPES_MAX_COUNT: usize = 32;
/// Longest of these types.
pub const WEBHOOK_TYPE_MAX_BYTES: usize = 64;
/// Patterns in each list of a webhook, which are in memory too.
pub const WEBHOOK_PATTERNS_MAX_COUNT: usize = 64;
/// Longest of these patterns: wildcards shorten those of deep paths.
pub const WEBHOOK_PATTERN_MAX_BYTES: usize = 1024;
/// Signing secrets of a webhook: the current one, and those that were replaced within a day.
pub const WEBHOOK_SECRETS_MAX_COUNT: usize = 16;
/// Longest encrypted secret: 64 bytes take some 130 as text.
pub const WEBHOOK_SECRET_MAX_BYTES: usize = 512;
/// Storage targets of an association: part of the wire contract. The operator may have as many.
pub const TARGETS_MAX_COUNT: usize = 20;
/// Mirrors of an association: part of the wire contract.
pub const MIRRORS_MAX_COUNT: usize = 100;
/// Retention rules of an association: part of the wire contract.
pub const RETENTION_RULES_MAX_COUNT: usize = 100;
/// Share links of an association: part of the wire contract.
pub const SHARES_MAX_COUNT: usize = 10_000;
/// Longest settings of a target, mirror, retention rule or share link, which are in memory too.
pub const RESOURCE_SETTINGS_MAX_BYTES: usize = 16 << 10;
/// Longest encrypted credentials: a private SSH key with 16,384 bits takes some 17,000 bytes.
pub const RESOURCE_SEALED_MAX_BYTES: usize = 24 << 10;
/// Targets that a mirror or retention rule uses: it needs one.
pub const RESOURCE_USES_MAX_COUNT: usize = 4;
/// Associations of a cluster, which are in memory too.
pub const ASSOCIATIONS_MAX_COUNT: usize = 100_000;
/// Longest name of a cluster: each hello has it, and the header of a backup.
pub const CLUSTER_NAME_MAX_BYTES: usize = 64;
/// Operators with a name. Each request of an operator compares its token with all of theirs.
pub const NAMED_OPERATORS_MAX_COUNT: usize = 100;
/// Longest name of an operator: most mail addresses fit.
pub const OPERATOR_NAME_MAX_BYTES: usize = 64;
/// Storage nodes of a cluster, which are in memory too.
pub const NODES_MAX_COUNT: usize = 4096;
/// Longest address that a node announces: a host name has up to 253 bytes.
pub const NODE_ADDRESS_MAX_BYTES: usize = 260;
/// Longest URL that a node announces: scheme and address.
pub const NODE_URL_MAX_BYTES: usize = NODE_ADDRESS_MAX_BYTES + 8;
/// Registry changes that a member keeps for nodes that follow the registry: some thousands.
///
/// A node that is further behind receives the whole registry.
pub const REGISTRY_HISTORY_MAX_BYTES: usize = 4 << 20;
/// Registry rows in one message to a node; the last row may exceed it.
///
/// The largest registry takes as many messages as may be queued for one reader.
pub const REGISTRY_PART_MAX_BYTES: usize = 1 << 20;
/// Interval of messages that confirm to nodes that their copy of the registry is current.
pub const REGISTRY_HEARTBEAT_MS: u64 = 1000;
/// Maximum time to confirm with the leader that the registry is current.
///
/// A member that is cut off thus reports it before a change is a second old.
pub const REGISTRY_BARRIER_MS: u64 = 1000;
/// Node rows that one command imports into the registry.
pub const TAKE_OVER_MAX_BYTES: usize = 1 << 20;
/// Signing keys at a time: rotation needs two or three.
pub const KEYS_MAX_COUNT: usize = 16;
/// Time from the publication of a signing key to its first use.
///
/// A node that has had no contact to the registry for ten minutes refuses logins, so every node that accepts
/// logins has the key by then.
pub const KEY_AHEAD_S: u64 = 660;
/// Maximum difference between the clocks of members and nodes.
pub const CLOCK_SKEW_MAX_S: u64 = 60;
/// Rejected changes kept for each log of a node: enough to find the cause, however many a node sends.
pub const REJECTED_KEPT_MAX_COUNT: u64 = 1000;
/// Block cache for the rows of a member.
pub const STORE_CACHE_BYTES: u64 = 256 << 20;
/// Rows kept in memory before they are written to a table file.
pub const STORE_MEMTABLE_BYTES: u64 = 64 << 20;
/// One page of a tree listing: takes a shard or a member about a millisecond.
pub const LIST_PAGE_MAX_BYTES: usize = 64 << 10;
/// Maximum time that a listing waits for changes that it must include.
///
/// Part of the wire contract with nodes, with some reserve.
pub const LIST_AFTER_TIMEOUT_MAX_MS: u64 = 10_000;

/// Row ranges compared in one request: takes a member some milliseconds.
pub const COMPARE_RANGES_MAX_COUNT: usize = 4096;
/// One page of rows of a range that differs; the last row may exceed it.
pub const COMPARE_PAGE_MAX_BYTES: usize = 256 << 10;
/// Rows that a member reads for one page of a tree, also those that it leaves out: some 10 ms.
pub const TREE_ROWS_PAGE_MAX_COUNT: usize = 20_000;
/// Entries marked lost, which are in memory too. A directory with everything below it counts as one.
pub const LOST_MAX_COUNT: usize = 100_000;
/// Entries marked lost by one command, or listed on one page.
pub const LOST_PAGE_MAX_COUNT: usize = 1000;
/// Header of a backup: the name of the cluster and two numbers.
pub const BACKUP_HEADER_MAX_BYTES: usize = 4096;
/// Concurrent backups of a member: each one keeps old rows on the disk.
pub const BACKUPS_MAX_COUNT: usize = 2;
/// Time without requests after which a backup is aborted.
pub const BACKUP_IDLE_TIMEOUT_S: u64 = 60;
/// Time without messages after which a node counts as down. A running node sends one each second.
pub const NODE_DOWN_AFTER_MS: u64 = 10_000;
/// Entries on one page of an operator's listing: at most some 2 KiB each.
pub const OPERATOR_PAGE_MAX_COUNT: usize = 1000;

const _: () = assert!(OPERATOR_PAGE_MAX_COUNT * 4 * DESCRIPTION_MAX_BYTES < FRAME_MAX_BYTES);
const _: () =
    assert!(REPLY_TIMEOUT_S * 1000 > LIST_AFTER_TIMEOUT_MAX_MS && REPLY_TIMEOUT_S > LEADER_TIMEOUT_S);

/// Length of a segment of the Raft log: created in some 10 ms, and holds 100 of the largest entries.
pub const LOG_SEGMENT_BYTES: u32 = 8 << 20;
/// Length of a batch of the log at which it takes no further record: one disk write of some 0.4 ms.
pub const LOG_BATCH_MAX_BYTES: usize = 1 << 20;
/// Payloads of entries kept in memory, for followers and for the state machine.
pub const LOG_CACHE_MAX_BYTES: usize = 32 << 20;

/// Longest command: the longest change of a node and its envelope.
pub const COMMAND_MAX_BYTES: usize = filegrid_tree::CHANGE_MAX_BYTES + (64 << 10);
/// Target length of an entry: commands join one entry up to it. A longer command gets its own entry.
pub const ENTRY_TARGET_BYTES: usize = 256 << 10;
/// Commands in one entry.
pub const ENTRY_COMMANDS_MAX_COUNT: usize = 1024;
/// Proposed entries in flight: one is written while the previous one is replicated.
pub const ENTRIES_IN_FLIGHT_MAX_COUNT: usize = 2;
/// Commands queued for a proposal. Further callers wait.
pub const COMMANDS_QUEUED_MAX_COUNT: usize = 4096;
/// Bytes of the queued commands.
pub const COMMANDS_QUEUED_MAX_BYTES: usize = 32 << 20;
/// Maximum time that a command waits for a leader.
pub const LEADER_TIMEOUT_S: u64 = 5;
/// Reply timeout, after which a caller tries another member.
///
/// Longer than any time that a member itself waits.
pub const REPLY_TIMEOUT_S: u64 = 12;
/// Reply timeout for changes of members: a new member has to catch up first.
pub const MEMBERS_CHANGE_TIMEOUT_S: u64 = 330;
/// Payload of one append request; a single longer entry may exceed it.
pub const APPEND_MAX_BYTES: usize = 2 << 20;
/// Bytes of commands that are applied on the current thread, without a hand-over: some 0.5 ms.
pub const APPLY_INLINE_MAX_BYTES: usize = 64 << 10;

/// Rows in one message of a snapshot.
pub const SNAPSHOT_CHUNK_MAX_BYTES: usize = 512 << 10;
/// Timeout for the receiver of one snapshot message: a slow disk swaps directories much faster.
pub const SNAPSHOT_STEP_TIMEOUT_S: u64 = 60;

/// Longest body of a frame: an append request with its entries is the longest message.
pub const FRAME_MAX_BYTES: usize = 6 << 20;
/// Longest hello: all the memory that an unauthenticated client can take.
pub const HELLO_MAX_BYTES: usize = 1024;
/// Longest body that is copied to be sent in one write with its header.
pub const FRAME_COPY_MAX_BYTES: usize = 16 << 10;
/// Smallest buffer for a read.
pub const READ_MIN_BYTES: usize = 4 << 10;
/// Largest buffer for a read.
pub const READ_MAX_BYTES: usize = 256 << 10;
/// Frames queued for writing on a connection. Further senders wait.
pub const FRAMES_QUEUED_MAX_COUNT: usize = 64;
/// Concurrent requests of a connection.
pub const REQUESTS_QUEUED_MAX_COUNT: usize = 256;
/// Bytes of these requests.
pub const REQUESTS_QUEUED_MAX_BYTES: usize = 8 << 20;
/// Queued items of a stream. The stream of a slower reader is closed, and the reader has to resume.
pub const WATCH_QUEUED_MAX_COUNT: usize = 256;
/// Connections of a member: enough for all nodes, members and operators.
pub const CONNECTIONS_MAX_COUNT: usize = 1024;
/// Connections that are not authenticated yet.
pub const HANDSHAKES_MAX_COUNT: usize = 64;
/// Timeout for the hello of a client, TLS handshake included.
pub const HANDSHAKE_TIMEOUT_S: u64 = 5;
/// Timeout for a connection attempt, with TLS handshake and welcome.
pub const CONNECT_TIMEOUT_S: u64 = 3;
/// Pause after a failed connection attempt.
pub const RECONNECT_PAUSE_MS: u64 = 100;
/// Time without acknowledgements after which a connection is closed.
pub const PEER_TIMEOUT_S: u64 = 5;

/// Failed logins of other nodes in one message between member and node.
pub const LOGIN_REPORTS_SENT_MAX_COUNT: usize = 4096;
/// Failed logins that a member keeps; beyond it, the oldest are removed.
pub const LOGIN_REPORTS_KEPT_MAX_COUNT: usize = 65_536;
/// Time for which a failed login is kept: the longest delay that it causes for a client.
pub const LOGIN_REPORTS_KEPT_S: u64 = 300;

/// Connections for health checks and metrics. Further ones are closed at once.
pub const PROBES_MAX_COUNT: usize = 16;
/// Longest head of such a request: clients send some hundred bytes.
pub const PROBE_HEAD_MAX_BYTES: usize = 8 << 10;
/// Timeout for such a request with its response: slower clients would block others.
pub const PROBE_TIMEOUT_S: u64 = 5;

const _: () = assert!(COMMAND_MAX_BYTES + COMMAND_MAX_BYTES / 4 < FRAME_MAX_BYTES);
const _: () = assert!(APPEND_MAX_BYTES + APPEND_MAX_BYTES / 2 < FRAME_MAX_BYTES);
const _: () = assert!(COMMAND_MAX_BYTES + (64 << 10) < LOG_SEGMENT_BYTES as usize);
const _: () = assert!(FRAME_MAX_BYTES <= REQUESTS_QUEUED_MAX_BYTES);
