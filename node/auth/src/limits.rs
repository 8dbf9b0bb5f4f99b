//! Limits, each with its unit in the name and its reason in the comment.

/// Finished login attempts that wait to be sent to other nodes; beyond it the oldest are dropped.
///
/// A node checks some hundred secrets per second.
pub(crate) const LOGIN_ATTEMPTS_UNSENT_MAX_COUNT: usize = 4096;
/// Interval at which the node saves the time of the cluster's last confirmation of its registry.
///
/// After a restart without the cluster, the stored registry may be used for that much less time.
pub(crate) const REGISTRY_CONFIRMED_SAVE_MS: i64 = 10_000;
/// Minimum size of the changes behind the stored registry at which the file is rewritten.
///
/// They must also exceed 1/[`REGISTRY_CHANGES_PART`] of it: with 100,000 accounts it has some 50 MB.
pub(crate) const REGISTRY_CHANGES_MIN_BYTES: u64 = 64 << 10;
/// Divisor for the share of changes at which the stored registry is rewritten.
pub(crate) const REGISTRY_CHANGES_PART: u64 = 4;
/// `Retry-After` for changes and logins refused because the node has lost contact to the cluster.
pub(crate) const CONTACT_LOST_RETRY_S: u64 = 5;
/// Time after a login until which its tokens can be renewed, part of the API contract.
pub(crate) const LOGIN_MAX_S: u64 = 24 * 3600;
/// Time for which an ended login is remembered after its last token would have expired.
///
/// A node without contact to the cluster renews tokens for ten minutes, and clocks differ.
pub(crate) const LOGOUT_MARGIN_S: u64 = 3600;
/// Ended logins that are remembered for an association: a tenth of those of the cluster.
pub(crate) const LOGOUTS_ASSOCIATION_MAX_COUNT: usize = 1000;
/// Ended logins that are remembered for an API user or account: a tenth of those of its association.
pub(crate) const LOGOUTS_USER_MAX_COUNT: usize = 100;
/// Longest token that is verified.
pub const TOKEN_MAX_BYTES: usize = 4096;
/// Verified tokens that a shard caches.
pub(crate) const TOKENS_MAX_COUNT: usize = 10_000;
/// Longest password of an account: longer than any in use, and still fast to hash.
pub const PASSWORD_MAX_BYTES: usize = 1024;
/// Passwords of an association that may wait to be hashed: some seconds of work for one thread.
pub(crate) const REGISTRY_CHANGES_WAITING_MAX_COUNT: usize = 64;
/// Uploads of a session that a write-only account can still list and rename.
pub(crate) const OWN_UPLOADS_MAX_COUNT: usize = 10_000;

/// Longest path of a signed link: common proxies accept request lines of 8 KiB.
pub const LINK_MAX_BYTES: usize = 8000;

/// `Retry-After` of a primary that has lost its backups: about the rest of a failover.
pub(crate) const FAILOVER_RETRY_S: u64 = 2;

/// Time for which a request waits for the last phases of a move. They end earlier unless a node fails.
pub(crate) const MOVE_WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(20);

/// Interval at which such a request checks the registry.
pub(crate) const MOVE_POLL: std::time::Duration = std::time::Duration::from_millis(20);

/// Time in which the failed logins of one network become one event.
pub(crate) const FAILED_LOGINS_INTERVAL_MS: i64 = 60_000;
/// Time in which the requests of an account and an address with Basic authentication become one event.
pub(crate) const BASIC_LOGINS_INTERVAL_MS: i64 = 3_600_000;
/// Networks or accounts whose last events each of these rules remembers: some 10 MiB.
pub(crate) const REPEATED_LOGINS_MAX_COUNT: usize = 10_000;
/// Bytes of a login name that the history keeps.
pub(crate) const LOGIN_NAME_SHOWN_BYTES: usize = 256;
/// Interval at which a node reads its secrets keys, which takes microseconds.
pub(crate) const SECRETS_KEY_WATCH_INTERVAL: std::time::Duration = std::time::Duration::from_secs(1);
/// Time within which all nodes follow a new secrets key: a minute, and the skew of their clocks.
pub(crate) const SECRETS_KEY_SWITCH_MS: i64 = 120_000;
/// Longest lifetime of a signed link, and that of an upload by tus after its last byte.
pub(crate) const SEALED_URL_LIFETIME_MS: i64 = 7 * 24 * 3_600_000;
/// Old and new texts in one command that seals secrets again: a shard seals them in a few milliseconds.
pub(crate) const RESEAL_BATCH_MAX_BYTES: usize = 64 << 10;
/// Time after a login in which a person can change the own account, part of the API contract.
pub(crate) const FRESH_LOGIN_MAX_S: u64 = 300;
/// Recovery codes of a second factor, part of the API contract.
pub(crate) const RECOVERY_CODES_COUNT: usize = 10;
/// Lifetime of a login to the console by a provider: a working day, without asking it again.
pub(crate) const CONSOLE_LOGIN_MS: i64 = 8 * 3_600_000;

/// Time for which a change of the registry waits for the other nodes of its process.
///
/// Each of them has a connection of its own to the members, which may have failed.
pub(crate) const PROCESS_REGISTRY_WAIT: std::time::Duration = std::time::Duration::from_secs(1);

/// Age from which a login replaces the stored time of the last one. Each update is a Raft proposal.
pub(crate) const LAST_LOGIN_LAG_MS: u64 = 3_600_000;
/// Logins that one command stores. It rewrites the row of each account.
pub(crate) const NOTED_LOGINS_MAX_COUNT: usize = 100;
/// Logins of a node that ask directories at the same time, and further ones that wait.
///
/// Others get `503`.
pub const DIRECTORY_LOGINS_WAITING_MAX_COUNT: usize = 1024;
/// Time for which a password that a directory has accepted needs no request.
///
/// WebDAV sends it with each of its own.
pub(crate) const DIRECTORY_PASSWORD_KEPT: std::time::Duration = std::time::Duration::from_secs(60);
/// Threads that hash new passwords, of which an import has a thousand. Each running hash takes 19 MiB.
pub(crate) const NEW_PASSWORD_THREADS_COUNT: usize = 2;
