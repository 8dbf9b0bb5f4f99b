//! Decides up to which length an upload goes to the log.
//!
//! The log spares a picture most of its flushes. But pictures also make a log grow far faster than small files do, so a
//! crowded log leaves them to blob files.

use std::collections::BTreeSet;

use filegrid_tree::AssociationId;
use parking_lot::RwLock;
use rustix::process::{Resource, getrlimit};

use crate::limits::{
    INLINE_MAX_BYTES, PICTURE_MAX_BYTES, PICTURE_SEGMENTS_DESCRIPTORS_PART, PICTURE_SEGMENTS_MAX_COUNT,
    PICTURES_UNSHIPPED_PART,
};
use crate::{Committer, Store};

/// Numbers of the logs that take no pictures at present. All shards share them.
#[derive(Debug, Default)]
pub struct CrowdedLogs(RwLock<BTreeSet<u8>>);

impl Store {
    /// Returns the length up to which a new file of an association goes to the log.
    #[must_use]
    pub fn logged_max_bytes(&self, association: AssociationId) -> usize {
        if self
            .0
            .shared
            .crowded_logs
            .0
            .read()
            .contains(&self.log_of(association))
        {
            INLINE_MAX_BYTES
        } else {
            PICTURE_MAX_BYTES
        }
    }

    /// Notes if a log of this shard has room for pictures. It refuses uploads at `unshipped_max_bytes`.
    pub fn check_room_for_pictures(&self, committer: &Committer, unshipped_max_bytes: u64) {
        let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let share =
            descriptors / PICTURE_SEGMENTS_DESCRIPTORS_PART / u64::from(self.0.shared.state.logs.max(1));
        let is_crowded = committer.full_segments_count() >= share.min(PICTURE_SEGMENTS_MAX_COUNT)
            || committer.unshipped_bytes() >= unshipped_max_bytes / PICTURES_UNSHIPPED_PART
            // Compaction then copies up to seven bytes for each one that it frees.
            || committer.is_space_short();
        let mut crowded = self.0.shared.crowded_logs.0.write();
        if is_crowded {
            crowded.insert(committer.number());
        } else {
            crowded.remove(&committer.number());
        }
    }
}
