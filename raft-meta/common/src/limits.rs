//! Limits, each with its unit in the name and its reason in the comment.

/// Longest `Username`: longer than any login name in use, and short enough for an FTP command line.
pub const USERNAME_MAX_BYTES: usize = 128;
/// Longest description or name in the registry.
pub const DESCRIPTION_MAX_BYTES: usize = 1024;
/// Maximum number of public keys of an account, so that keys can be rotated.
pub const ACCOUNT_KEYS_MAX_COUNT: usize = 10;
/// Longest public SSH key with its comment: RSA with 16,384 bits takes some 2,800 bytes.
pub(crate) const SSH_KEY_MAX_BYTES: usize = 8192;
/// Shortest accepted RSA key: shorter ones can be broken (NIST SP 800-131A).
pub const RSA_MIN_BITS: usize = 2048;
/// Longest accepted RSA key, as in OpenSSH: verification time grows with the square of the length.
pub(crate) const RSA_MAX_BITS: usize = 16_384;
/// Largest configuration, certificate or key file: all public authorities together take 250 KiB.
pub(crate) const TEXT_FILE_MAX_BYTES: u64 = 16 << 20;
/// Largest file of another server: a dump of SFTPGo with 100,000 users takes some 200 MiB.
pub(crate) const IMPORT_FILE_MAX_BYTES: u64 = 1 << 30;
/// Longest hash of a secret: argon2id's text takes some 100 bytes.
pub(crate) const HASH_MAX_BYTES: usize = 512;
/// Rounds of an imported hash with SHA or PBKDF2: two million take a second.
///
/// Tools use up to 1.3 million.
pub(crate) const IMPORTED_HASH_MAX_ROUNDS: u32 = 2_000_000;
/// Cost of an imported bcrypt hash: 14 takes a second, each step doubles that. Servers use 10 to 12.
pub(crate) const IMPORTED_BCRYPT_MAX_COST: u32 = 14;
/// Memory of an imported yescrypt hash, which also sets its time. Debian uses 16 MiB.
pub(crate) const IMPORTED_YESCRYPT_MAX_BYTES: u64 = 128 << 20;
/// Memory of an imported Argon2 hash, times its passes, in KiB. Servers use 64 MiB and up to 3 passes.
pub(crate) const IMPORTED_ARGON2_MAX_KIB: u64 = 256 << 10;
/// Longest AccessKey.
pub(crate) const ACCESS_KEY_MAX_BYTES: usize = 64;
/// FTP accounts of an association: every member and node keeps them in memory, some 500 bytes each.
pub(crate) const ACCOUNTS_MAX_COUNT: usize = 100_000;
/// Shortest handle of an association: part of the wire contract.
pub(crate) const HANDLE_MIN_BYTES: usize = 2;
/// Longest handle of an association: part of the wire contract.
pub(crate) const HANDLE_MAX_BYTES: usize = 16;
/// Origins of web pages that an association allows, which are in memory too.
pub(crate) const CORS_ORIGINS_MAX_COUNT: usize = 32;
/// Longest of these origins: a host name has up to 253 bytes.
pub(crate) const CORS_ORIGIN_MAX_BYTES: usize = 280;
/// Largest byte count, rate or other limit of an association or account.
///
/// All JSON readers keep integers up to it exact (RFC 8259, section 6).
pub(crate) const CUSTOMER_LIMIT_MAX: u64 = (1 << 53) - 1;
/// Networks from which the clients of an association or account may connect, which are in memory too.
pub(crate) const ALLOWED_NETWORKS_MAX_COUNT: usize = 64;
/// Folders of an account. Each check of a path compares it with all of them.
pub const FOLDERS_MAX_COUNT: usize = 64;
/// Parts of a folder's name. A walk over an account's directories recurses that deep.
pub(crate) const FOLDER_NAME_MAX_DEPTH: usize = 16;
/// Names and paths of all folders of an account, which every process keeps in memory.
pub(crate) const FOLDERS_MAX_BYTES: usize = 16 << 10;
/// Paths that an account has had. Each process holds them in memory, so the oldest are forgotten.
pub(crate) const FORMER_DIRECTORIES_MAX_BYTES: usize = 2 * FOLDERS_MAX_BYTES;
/// Paths and times of an account's grants. Beyond that, the latest time applies to all its paths.
pub(crate) const GRANT_STARTS_MAX_BYTES: usize = 64 << 10;
/// Names of the groups that the account of a provider stores: those of about 200 groups of Entra ID.
pub const GROUPS_MAX_BYTES: usize = 8 << 10;
/// Largest minimum length of passwords, in characters. Some old clients cannot send longer passwords.
pub(crate) const MIN_PASSWORD_LENGTH_MAX_COUNT: u32 = 64;
/// Patterns in `AllowedNames` or `DeniedNames`, which each change of the account's files compiles.
pub(crate) const NAME_PATTERNS_MAX_COUNT: usize = 64;
/// Length of such a pattern. In lower case it is still no longer than a name can be.
pub(crate) const NAME_PATTERN_MAX_BYTES: usize = 128;
/// Days for which the bin of an association keeps deleted files, unless it has another number.
pub const BIN_DAYS_DEFAULT: u32 = 7;
/// Maximum number of these days: ten years.
pub(crate) const BIN_DAYS_MAX: u32 = 3650;
/// Days for which a history keeps events, unless the operator sets another number.
pub(crate) const HISTORY_DAYS_DEFAULT: u32 = 90;
/// Maximum number of these days: ten years.
pub(crate) const HISTORY_DAYS_MAX: u32 = 3650;
/// Bytes of a history, unless the operator sets another number.
pub(crate) const HISTORY_DEFAULT_BYTES: u64 = 10 << 30;
/// Changes of an association's objects that wait for its home node, in the memory of each process.
pub const AUDIT_ENTRIES_MAX_COUNT: usize = 5000;
/// Expectations of an association: part of the wire contract.
pub(crate) const EXPECTATIONS_MAX_COUNT: usize = 100;
/// Flows of an association: part of the wire contract.
pub(crate) const FLOWS_MAX_COUNT: usize = 100;
/// Targets and keys that a flow uses.
pub(crate) const FLOW_USES_MAX_COUNT: usize = 64;
/// OpenPGP keys of an association: part of the wire contract.
pub(crate) const PGP_KEYS_MAX_COUNT: usize = 100;
/// Stored roles of an association: one response lists them all.
pub(crate) const ROLES_MAX_COUNT: usize = 100;
/// Configurations of an association: part of the wire contract.
pub(crate) const CONFIGURATIONS_MAX_COUNT: usize = 100;
/// Objects of a configuration: part of the wire contract.
pub const CONFIGURATION_OBJECTS_MAX_COUNT: usize = 1000;
/// Longest name of a configuration, or of an object in it: that of an account is its `Username`.
pub const CONFIGURATION_NAME_MAX_BYTES: usize = USERNAME_MAX_BYTES;
/// Replaced secrets keys on which share links depend. Each request for such a link may try all of them.
pub(crate) const REPLACED_SECRETS_KEYS_MAX_COUNT: usize = 100;
/// API users of an association, which are in memory too.
pub(crate) const USERS_MAX_COUNT: usize = 10_000;
/// Webhooks of an association: part of the wire contract.
pub(crate) const WEBHOOKS_MAX_COUNT: usize = 100;
/// Longest URL of a webhook: common servers and proxies accept it.
pub(crate) const WEBHOOK_URL_MAX_BYTES: usize = 2048;
/// Addresses to which one webhook sends its mails, part of the API contract.
pub(crate) const MAIL_RECIPIENTS_MAX_COUNT: usize = 10;
/// Usual time for which events are collected after a mail, part of the API contract.
pub(crate) const MAIL_DIGEST_DEFAULT_S: u32 = 300;
/// Longest such time: one mail a day.
pub(crate) const MAIL_DIGEST_MAX_S: u32 = 86_400;
/// Types of events that a webhook lists: there are about ten.
pub(crate) const WEBHOOK_TYPES_MAX_COUNT: usize = 32;
/// Longest of these types.
pub(crate) const WEBHOOK_TYPE_MAX_BYTES: usize = 64;
/// Patterns in each list of a webhook, which are in memory too.
pub(crate) const WEBHOOK_PATTERNS_MAX_COUNT: usize = 64;
/// Longest of these patterns: wildcards shorten those of deep paths.
pub(crate) const WEBHOOK_PATTERN_MAX_BYTES: usize = 1024;
/// Signing secrets of a webhook: the current one, and those that were replaced within a day.
pub const WEBHOOK_SECRETS_MAX_COUNT: usize = 16;
/// Longest encrypted secret: 64 bytes take some 130 as text.
pub(crate) const WEBHOOK_SECRET_MAX_BYTES: usize = 512;
/// Storage targets of an association: part of the wire contract. The operator may have as many.
pub(crate) const TARGETS_MAX_COUNT: usize = 100;
/// Mirrors of an association: part of the wire contract.
pub(crate) const MIRRORS_MAX_COUNT: usize = 100;
/// Retention rules of an association: part of the wire contract.
pub(crate) const RETENTION_RULES_MAX_COUNT: usize = 100;
/// Share links of an association: part of the wire contract.
pub(crate) const SHARES_MAX_COUNT: usize = 10_000;
/// Longest settings of a target, mirror, retention rule or share link, which are in memory too.
pub(crate) const RESOURCE_SETTINGS_MAX_BYTES: usize = 16 << 10;
/// Longest encrypted credentials: a private SSH key with 16,384 bits takes some 17,000 bytes.
pub(crate) const RESOURCE_SEALED_MAX_BYTES: usize = 24 << 10;
/// Targets that a mirror or retention rule uses: it needs one.
pub(crate) const RESOURCE_USES_MAX_COUNT: usize = 4;
/// Providers of an association or of the console: each is a button on the login page.
pub(crate) const PROVIDERS_MAX_COUNT: usize = 10;
/// App passwords of an account, part of the API contract.
pub(crate) const APP_PASSWORDS_MAX_COUNT: usize = 10;
/// Longest name of a node or an app password: it must fit into a table.
pub(crate) const NAME_SHOWN_MAX_BYTES: usize = 100;
/// Associations of a cluster, which are in memory too.
pub(crate) const ASSOCIATIONS_MAX_COUNT: usize = 100_000;
/// Operators with a name. Each request of an operator compares its token with all of theirs.
pub(crate) const NAMED_OPERATORS_MAX_COUNT: usize = 100;
/// Longest name of an operator: most mail addresses fit.
pub(crate) const OPERATOR_NAME_MAX_BYTES: usize = 64;
/// Storage nodes of a cluster, which are in memory too.
pub(crate) const NODES_MAX_COUNT: usize = 4096;

/// Maximum number of replicas of a group. Each one more sends all bytes again, and delays each change.
pub const REPLICAS_MAX_COUNT: u8 = 3;
/// Longest address that a node announces: a host name has up to 253 bytes.
pub(crate) const NODE_ADDRESS_MAX_BYTES: usize = 260;
/// Longest URL that a node announces: scheme and address.
pub(crate) const NODE_URL_MAX_BYTES: usize = NODE_ADDRESS_MAX_BYTES + 8;
/// Signing keys at a time: rotation needs two or three.
pub(crate) const KEYS_MAX_COUNT: usize = 16;
/// Time from the publication of a signing key to its first use.
///
/// A node that has had no contact to the registry for ten minutes refuses logins, so every node that accepts
/// logins has the key by then.
pub(crate) const KEY_AHEAD_S: u64 = 660;
/// Maximum difference between the clocks of members and nodes.
pub(crate) const CLOCK_SKEW_MAX_S: u64 = 60;

/// Entries marked lost, which are in memory too. A directory with everything below it counts as one.
pub const LOST_MAX_COUNT: usize = 100_000;

/// Longest body of a frame: an append request with its entries is the longest message.
pub const FRAME_MAX_BYTES: usize = 6 << 20;
/// Longest hello: all the memory that an unauthenticated client can take.
pub(crate) const HELLO_MAX_BYTES: usize = 1024;
/// Longest body that is copied to be sent in one write with its header.
pub(crate) const FRAME_COPY_MAX_BYTES: usize = 16 << 10;
/// Smallest buffer for a read.
pub(crate) const READ_MIN_BYTES: usize = 4 << 10;
/// Largest buffer for a read.
pub(crate) const READ_MAX_BYTES: usize = 256 << 10;
/// Frames queued for writing on a connection. Further senders wait.
pub(crate) const FRAMES_QUEUED_MAX_COUNT: usize = 64;
/// Concurrent requests of a connection.
pub(crate) const REQUESTS_QUEUED_MAX_COUNT: usize = 256;
/// Bytes of these requests.
pub(crate) const REQUESTS_QUEUED_MAX_BYTES: usize = 8 << 20;
/// Queued items of a stream. The stream of a slower reader is closed, and the reader has to resume.
pub(crate) const WATCH_QUEUED_MAX_COUNT: usize = 256;
/// Connections of a member: enough for all nodes, members and operators.
pub(crate) const CONNECTIONS_MAX_COUNT: usize = 1024;
/// Connections that are not authenticated yet. The oldest one makes room for another.
pub(crate) const HANDSHAKES_MAX_COUNT: usize = 64;
/// Timeout for the hello of a client, TLS handshake included.
pub(crate) const HANDSHAKE_TIMEOUT_S: u64 = 5;
/// Timeout for a connection attempt, with TLS handshake and welcome.
pub(crate) const CONNECT_TIMEOUT_S: u64 = 3;
/// Pause after a failed connection attempt.
pub(crate) const RECONNECT_PAUSE_MS: u64 = 100;
/// Time without acknowledgements after which a connection is closed.
pub(crate) const PEER_TIMEOUT_S: u64 = 5;

const _: () = assert!(FRAME_MAX_BYTES <= REQUESTS_QUEUED_MAX_BYTES);

/// Maximum number of associations that move at a time. Each takes some 100 MiB of memory on its source.
pub const MOVES_MAX_COUNT: usize = 8;
