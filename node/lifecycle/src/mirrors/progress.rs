//! Progress of a mirror, which is stored with its other rows.

use std::collections::VecDeque;

use filegrid_targets::TargetSettings;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::bucket::BucketProgress;
use super::comparison::Comparison;
use super::safety_stop::SafetyStop;
use super::settings::{MirrorMode, MirrorSettings};

const HOUR_MS: i64 = 3_600_000;
/// Interval between two comparisons of all files.
///
/// Events already report every change. The comparison repairs what a fault may have left, and counts the files that the
/// mirror does not copy.
const COMPARISON_INTERVAL_MS: i64 = 24 * HOUR_MS;
/// Moved directories that a mirror remembers: twice as many as may wait for their comparison.
const MOVES_MAX_COUNT: usize = 32;

/// Progress of a mirror.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Progress {
    /// Sequence of the last event that was read.
    pub cursor: u64,
    /// Settings with which the objects were written; `None` before the start.
    pub settings: Option<MirrorSettings>,
    /// Root of the mirror at that time.
    pub root: String,
    /// Target at that time, whose address users can change.
    pub target: Option<TargetSettings>,
    /// Generation of the association's home node, which tells if another node was it meanwhile.
    pub home: u64,
    /// Number of objects at the target.
    pub objects: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// Number of files whose objects are missing or outdated.
    pub missing: usize,
    /// Changed directories that have to be compared, in this order.
    pub directories: VecDeque<Comparison>,
    /// Old paths and IDs of the directories that were moved since the mirror was idle.
    pub moves: VecDeque<(String, Uuid)>,
    /// Comparison of all files.
    pub full: Option<Comparison>,
    /// Time of the end of the last such comparison, in Unix milliseconds.
    pub compared_at: i64,
    /// Number of the last listing of the target.
    pub listing: u32,
    /// True until that listing is complete. A comparison of all files follows.
    pub is_listing: bool,
    /// True if a user has requested the listing, which then also finds objects of deleted files.
    pub is_verification: bool,
    /// Time of the end of the last verification.
    pub verified_at: Option<i64>,
    /// Number of files that the mirror does not copy, at the last comparison of all files.
    pub excluded: u64,
    /// Number of objects below the prefix that the mirror has not written, at the last listing.
    pub foreign: u64,
    /// True if there were too many failures to store each.
    pub has_unlisted: bool,
    /// True if the target may have objects below the prefix for which the mirror has no rows.
    pub has_unknown_objects: bool,
    /// True if the running listing leaves objects missing that others have removed.
    pub keeps_unlisted: bool,
    /// Start of the node during which the last listing has ended, in Unix microseconds.
    pub checked_start: u64,
    /// Start of the node during which the mirror has got another place, in Unix microseconds.
    pub relocated_start: u64,
    /// True from a listing until the mirror has looked at all objects that it did not expect.
    pub is_inspecting: bool,
    /// Number of objects that stay as they are until a user decides.
    pub conflicts: u64,
    /// Number of those that show that the node has started from a backup.
    pub newer: u64,
    /// Path after which conflicts are still to be given up, as a user has requested.
    pub overwriting: Option<String>,
    /// True while the recovery has to search the target.
    pub awaits_search: bool,
    /// End of the last such search, in Unix microseconds.
    pub searched_until: u64,
    /// True from then until the target is listed.
    pub is_after_search: bool,
    /// Deletes of the last hour.
    pub safety_stop: SafetyStop,
    /// Further progress of a bucket mirror.
    pub bucket: BucketProgress,
}

impl Progress {
    /// Returns true while a former bucket mirror waits for its files.
    ///
    /// It keeps the rules of that mode so long.
    pub(super) fn is_fetching_back(&self) -> bool {
        self.bucket.is_active
            && self
                .settings
                .as_ref()
                .is_some_and(|settings| settings.mode != MirrorMode::Bucket)
    }

    /// Notes that a directory has changed.
    pub(super) fn add_directory(&mut self, comparison: Comparison) {
        if let Some(moved) = comparison.from.clone().zip(comparison.directory) {
            self.moves.push_front(moved);
            self.moves.truncate(MOVES_MAX_COUNT);
        }
        self.directories.push_back(comparison);
    }

    /// Lists the target, and then compares all files.
    pub(super) fn begin_listing(&mut self, is_verification: bool) {
        self.listing += 1;
        self.is_listing = true;
        self.is_verification |= is_verification;
        self.foreign = 0;
        self.has_unknown_objects = false;
        self.keeps_unlisted = false;
        self.is_inspecting = true;
        self.full = None;
    }

    /// Lists the target after a start of the node, whose data may be older than the objects.
    ///
    /// With `never_deletes`, another copy of the data cannot have removed objects. The programs that have done so, such
    /// as the receiver of the files, must not get them again after each start.
    pub(super) fn begin_check(&mut self, never_deletes: bool) {
        let is_after_listing = self.full.as_ref().is_some_and(|full| full.is_after_listing);
        let is_unfinished = is_after_listing || (self.is_listing && !self.keeps_unlisted);
        self.begin_listing(false);
        self.keeps_unlisted = never_deletes && !is_unfinished;
        self.compare_again();
    }

    /// Notes that the recovery has searched the target, whose objects the mirror then adopts.
    pub(super) fn finish_search(&mut self, until_us: u64) {
        self.awaits_search = false;
        self.searched_until = until_us;
        self.is_after_search = true;
        self.begin_listing(false);
        self.compare_again();
    }

    /// Notes that the target is listed.
    pub(super) fn finish_listing(&mut self, has_metadata: bool, started: u64) {
        self.is_listing = false;
        self.is_after_search = false;
        self.checked_start = started;
        self.begin_comparison();
        if let Some(full) = &mut self.full {
            full.is_after_listing = !self.bucket.is_active && (!self.keeps_unlisted || self.conflicts > 0);
            // Other targets verify checksums themselves, and their entity tags show each change.
            full.with_content = self.is_verification && !has_metadata;
        }
    }

    /// Compares all files.
    pub(super) fn begin_comparison(&mut self) {
        // One that begins again still has to do the work of a listing before it.
        let interrupted = self.full.take().unwrap_or_default();
        self.full = Some(Comparison {
            is_after_listing: interrupted.is_after_listing,
            with_content: interrupted.with_content,
            ..Comparison::default()
        });
        self.has_unlisted = false;
        self.safety_stop.begin_comparison();
    }

    /// Compares all files, of which some may have changed unnoticed.
    pub(super) fn compare_again(&mut self) {
        self.compared_at = 0;
        // A listing is followed by a comparison.
        if !self.is_listing {
            self.begin_comparison();
        }
    }

    /// Notes that all files were compared.
    pub(super) fn finish_comparison(&mut self, excluded: u64, now_ms: i64) {
        self.full = None;
        self.excluded = excluded;
        self.compared_at = now_ms;
        if std::mem::take(&mut self.is_verification) {
            self.verified_at = Some(now_ms);
        }
    }

    /// Returns true if all files were compared, and no directory has changed since then.
    pub(super) fn is_compared(&self) -> bool {
        self.compared_at != 0 && self.directories.is_empty()
    }

    /// Returns true if a comparison is unfinished.
    pub(super) fn has_comparison(&self) -> bool {
        self.full.is_some() || !self.directories.is_empty()
    }

    /// Returns true if it is time for the next comparison of all files.
    pub(super) fn is_comparison_due(&self, now_ms: i64) -> bool {
        let interval_ms = if self.has_unlisted {
            HOUR_MS
        } else {
            COMPARISON_INTERVAL_MS
        };
        // The clock may have been set back.
        let is_recent = (0..interval_ms).contains(&now_ms.saturating_sub(self.compared_at));
        self.full.is_none() && !self.is_listing && !is_recent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_800_000_000_000;

    #[test]
    fn all_files_are_compared_each_day() {
        let mut progress = Progress::default();
        assert!(progress.is_comparison_due(NOW_MS));
        progress.begin_comparison();
        assert!(!progress.is_comparison_due(NOW_MS));
        progress.finish_comparison(3, NOW_MS);
        assert_eq!((progress.excluded, progress.verified_at), (3, None));
        let due = |progress: &Progress| {
            [1, 23, 24, -1].map(|hour| progress.is_comparison_due(NOW_MS + hour * HOUR_MS))
        };
        assert_eq!(due(&progress), [false, false, true, true]);
        progress.has_unlisted = true;
        assert_eq!(due(&progress), [true; 4]);
    }

    #[test]
    fn a_verification_lists_and_compares() {
        let mut progress = Progress::default();
        progress.begin_listing(true);
        assert!(!progress.is_comparison_due(NOW_MS));
        progress.finish_listing(false, 1);
        let full = progress.full.clone().unwrap();
        assert!(full.is_after_listing && full.with_content);
        progress.finish_comparison(0, NOW_MS);
        assert_eq!(progress.verified_at, Some(NOW_MS));
        progress.begin_listing(false);
        progress.finish_listing(false, 1);
        assert!(!progress.full.unwrap().with_content);
    }

    #[test]
    fn missed_changes_require_a_comparison() {
        let mut progress = Progress::default();
        progress.finish_comparison(0, NOW_MS);
        assert!(progress.is_compared());
        progress.compare_again();
        assert!(progress.full.is_some() && !progress.is_compared());
        progress.begin_listing(false);
        progress.compare_again();
        assert!(progress.full.is_none());
    }

    #[test]
    fn a_start_restores_removed_objects_unless_the_mirror_never_deletes() {
        let restores = |progress: &mut Progress, never_deletes| {
            progress.begin_check(never_deletes);
            progress.finish_listing(true, 1);
            progress.compare_again();
            progress.full.take().unwrap().is_after_listing
        };
        let mut progress = Progress::default();
        assert!(restores(&mut progress, false) && !restores(&mut progress, true));
        progress.begin_listing(true);
        assert!(
            restores(&mut progress, true),
            "the start has interrupted a verification"
        );
    }

    #[test]
    fn progress_of_an_earlier_version_is_read() {
        let progress: Progress = serde_json::from_str(r#"{"cursor":5}"#).unwrap();
        assert_eq!(progress.cursor, 5);
    }
}
