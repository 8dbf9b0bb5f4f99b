//! Limits, each with its unit in the name and its reason in the comment.

/// Longest JSON or form body.
pub const REQUEST_BODY_MAX_BYTES: usize = 64 << 10;

/// Longest lifetime of a WebDAV lock.
///
/// Clients renew it while they need it, and a crashed one blocks others until then.
pub(crate) const DAV_LOCK_MAX_S: u64 = 3600;
/// WebDAV locks of an association: a mounted directory locks each file that is copied into it.
pub(crate) const DAV_LOCKS_MAX_COUNT: usize = 10_000;
/// Memory for them: `DAV_LOCKS_MAX_COUNT` locks fit if their paths have up to 200 bytes.
pub(crate) const DAV_LOCKS_MAX_BYTES: usize = 8 << 20;
/// WebDAV locks that apply to one entry: a listing shows them for each entry below a locked directory.
pub(crate) const DAV_ENTRY_LOCKS_MAX_COUNT: usize = 16;
/// Longest description of the owner of a WebDAV lock, as XML.
pub(crate) const DAV_LOCK_OWNER_MAX_BYTES: usize = 1024;
/// `Retry-After` while an association has too many WebDAV locks.
pub(crate) const DAV_LOCKS_RETRY_S: u64 = 60;
/// Properties that a WebDAV request names: each costs time and space for all entries of a listing.
pub(crate) const DAV_PROPERTIES_MAX_COUNT: usize = 100;
/// Entries that a WebDAV listing of all levels has at most: a second of work.
///
/// Listings of one directory have no limit, because clients could not read the rest.
pub(crate) const DAV_DEEP_LIST_MAX_COUNT: usize = 100_000;
