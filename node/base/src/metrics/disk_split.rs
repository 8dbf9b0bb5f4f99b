//! The owners of all bytes of the disk with `DATA`.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::Health;

/// Last census of the process; `None` before the first one.
static CENSUS: Mutex<Option<DiskCensus>> = Mutex::new(None);

/// Bytes that the parts of `DATA` occupy.
#[derive(Debug, Clone, Copy, Default)]
pub struct DiskCensus {
    /// Large blobs of the node's own group.
    pub blobs: u64,
    /// Segments of its logs.
    pub segments: u64,
    /// Its orphaned and damaged blobs.
    pub quarantine: u64,
    /// Its local tree with the copy, the embedded member, and all small files of `DATA`.
    pub trees: u64,
    /// Replicas of other groups, and the state that a catch-up builds.
    pub replicas: u64,
    /// The ballast.
    pub ballast: u64,
    /// All that the filesystem has no longer free, in `DATA` or not.
    pub used: u64,
}

impl DiskCensus {
    /// Makes this census the one that status and metrics show.
    pub fn publish(self) {
        *CENSUS.lock() = Some(self);
    }
}

/// Bytes of the disk by their owners. `docs/guides/keep-disks-free.md` explains each.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct DiskSplit {
    files: u64,
    bins: u64,
    unfinished_uploads: u64,
    garbage: u64,
    spare_segments: u64,
    quarantine: u64,
    trees: u64,
    replicas: u64,
    ballast: u64,
    other: u64,
}

impl DiskSplit {
    /// Returns the bytes with the labels of their owners.
    pub(super) fn by_owner(&self) -> [(&'static str, u64); 10] {
        [
            ("files", self.files),
            ("bins", self.bins),
            ("unfinished_uploads", self.unfinished_uploads),
            ("garbage", self.garbage),
            ("spare_segments", self.spare_segments),
            ("quarantine", self.quarantine),
            ("trees", self.trees),
            ("replicas", self.replicas),
            ("ballast", self.ballast),
            ("other", self.other),
        ]
    }
}

/// Takes up to `bytes` from a rest.
fn take(rest: &mut u64, bytes: u64) -> u64 {
    let taken = bytes.min(*rest);
    *rest -= taken;
    taken
}

impl Health {
    /// Divides the last census by what logs and associations report.
    pub(super) fn disk_split(&self) -> Option<DiskSplit> {
        let census = (*CENSUS.lock())?;
        let mut split = DiskSplit {
            quarantine: census.quarantine,
            trees: census.trees,
            replicas: census.replicas,
            ballast: census.ballast,
            ..DiskSplit::default()
        };
        let own_group = self.own_group();
        if let Some(own) = own_group.as_deref().or((!self.is_standby()).then_some(self)) {
            let (logs, usage, mut segments) = (own.logs(), own.usage(), census.segments);
            let mut content =
                census.blobs + take(&mut segments, logs.values().map(|log| log.live_bytes).sum());
            split.spare_segments = take(&mut segments, logs.values().map(|log| log.spare_bytes).sum());
            split.garbage = segments;
            // Copies share their bytes, which then count for the files.
            let files = take(&mut content, usage.bytes);
            split.bins = take(&mut content, usage.bin_bytes);
            split.unfinished_uploads = take(&mut content, usage.upload_bytes);
            split.files = files + content;
        } else {
            split.replicas += census.blobs + census.segments;
        }
        let owned: u64 = split.by_owner().iter().map(|(_, bytes)| bytes).sum();
        split.other = census.used.saturating_sub(owned);
        Some(split)
    }
}
