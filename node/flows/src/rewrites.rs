//! Tells a replaced delivery from a version of a file that a device keeps rewriting.
//!
//! In the bin, the versions of such a file must not displace a replaced payment.

use std::collections::HashMap;

use filegrid_common::calendar::DAY_MS;
use filegrid_tree::{AssociationId, LeavingFile, Spare};

use crate::job::JobId;
use crate::limits::{REWRITTEN_PATHS_MAX_COUNT, VALUED_VERSIONS_COUNT};

/// Paths whose versions have gone to the bin on one day.
#[derive(Default)]
pub struct Rewrites {
    day: i64,
    /// For the hash of each path, the number of these versions and the last of them.
    paths: HashMap<JobId, (u32, u64)>,
}

impl Rewrites {
    /// Counts a replaced version, and returns its kind in the bin.
    pub fn spare(&mut self, association: AssociationId, file: &LeavingFile<'_>) -> Spare {
        let day = file.stamp.now_ms / DAY_MS;
        if self.day != day || self.paths.len() >= REWRITTEN_PATHS_MAX_COUNT {
            *self = Self {
                day,
                ..Self::default()
            };
        }
        let path = JobId::of_parts(&[association.as_bytes(), file.path.as_str().as_bytes()]);
        let (count, last) = self.paths.entry(path).or_default();
        *count = count.saturating_add(u32::from(
            std::mem::replace(last, file.row.version) != file.row.version,
        ));
        if *count > VALUED_VERSIONS_COUNT {
            Spare::Surplus
        } else {
            Spare::Superseded
        }
    }
}
