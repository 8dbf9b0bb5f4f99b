//! Limits, each with its unit in the name and its reason in the comment.

/// Longest JSON or form body.
pub const REQUEST_BODY_MAX_BYTES: usize = 64 << 10;

/// Longest description of the owner of a WebDAV lock, as XML.
pub(crate) const DAV_LOCK_OWNER_MAX_BYTES: usize = 1024;
/// Properties that a WebDAV request names: each costs time and space for all entries of a listing.
pub(crate) const DAV_PROPERTIES_MAX_COUNT: usize = 100;
/// Entries that a WebDAV listing of all levels has at most: a second of work.
///
/// Listings of one directory have no limit, because clients could not read the rest.
pub(crate) const DAV_DEEP_LIST_MAX_COUNT: usize = 100_000;
