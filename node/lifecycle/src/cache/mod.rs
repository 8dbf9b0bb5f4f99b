//! Cache: local content that a storage target has too, and that gives way when the disk fills up.
//!
//! Each bucket mirror has a queue of its files, and so have the recalled files of each association's archives. The
//! owner of a queue evicts its share of the missing space, so a dead target delays no other one.
//!
//! The queues belong to their owners, so they move with their associations.

mod queue;
mod recent_reads;
mod share;

pub(crate) use self::queue::{CacheEntry, CacheQueue, QueuedFile};
pub(crate) use self::recent_reads::{expired_reads, was_read_lately};
pub(crate) use self::share::{CacheShare, expect_shares, has_room};
