//! Progress of a mirror, which is stored with its other rows.

use std::collections::VecDeque;

use filegrid_targets::TargetSettings;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::bucket::BucketProgress;
use super::comparison::Comparison;
use super::phase::{Depth, Input, Inspection, ListingKind, Phase, Purpose, Stage, Transition};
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
///
/// The private fields are the stored form of its [`Phase`]. Only [`Progress::apply`] writes the flags among them.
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
    /// Comparison of all files, in [`Stage::Comparing`].
    full: Option<Comparison>,
    /// Time of the end of the last such comparison, in Unix milliseconds.
    pub compared_at: i64,
    /// Number of the last listing of the target.
    pub listing: u32,
    is_listing: bool,
    is_verification: bool,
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
    keeps_unlisted: bool,
    /// Start of the node during which the last listing has ended, in Unix microseconds.
    pub checked_start: u64,
    /// Start of the node during which the mirror has got another place, in Unix microseconds.
    pub relocated_start: u64,
    is_inspecting: bool,
    /// Number of objects that stay as they are until a user decides.
    pub conflicts: u64,
    /// Number of those that show that the node has started from a backup.
    pub newer: u64,
    /// Path after which conflicts are still to be given up, as a user has requested.
    pub overwriting: Option<String>,
    awaits_search: bool,
    /// End of the last such search, in Unix microseconds.
    pub searched_until: u64,
    is_after_search: bool,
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

    /// Returns the phase.
    pub(super) fn phase(&self) -> Phase {
        let purpose = if self.is_verification {
            Purpose::Verification
        } else {
            Purpose::Routine
        };
        let inspection = if self.is_inspecting {
            Inspection::Open
        } else {
            Inspection::Done
        };
        let stage = match (self.is_listing, &self.full) {
            (true, _) if self.is_after_search => Stage::Listing(ListingKind::Adoption, purpose),
            (true, _) if self.keeps_unlisted => Stage::Listing(ListingKind::Check, purpose),
            (true, _) => Stage::Listing(ListingKind::Repair, purpose),
            (false, Some(full)) if full.with_content => Stage::Comparing(Depth::Content, purpose, inspection),
            (false, Some(full)) if full.is_after_listing => {
                Stage::Comparing(Depth::Listing, purpose, inspection)
            }
            (false, Some(_)) => Stage::Comparing(Depth::Rows, purpose, inspection),
            (false, None) => Stage::Following(inspection),
        };
        if self.awaits_search {
            Phase::AwaitingSearch(stage)
        } else {
            Phase::Active(stage)
        }
    }

    /// Enters the phase that follows an input.
    pub(super) fn apply(&mut self, input: Input) {
        self.enter(self.phase().next(input));
    }

    fn enter(&mut self, Transition { phase, starts_over }: Transition) {
        self.awaits_search = phase.awaits_search();
        self.is_listing = phase.is_listing();
        self.is_after_search = phase.is_adopting();
        self.is_verification = phase.is_verification();
        self.is_inspecting = phase.is_inspecting();
        match phase.stage() {
            Stage::Listing(kind, _) if starts_over => {
                self.keeps_unlisted = kind == ListingKind::Check;
                self.full = None;
                self.listing += 1;
                self.foreign = 0;
                self.has_unknown_objects = false;
            }
            Stage::Comparing(depth, ..) if starts_over => {
                self.full = Some(Comparison {
                    is_after_listing: depth >= Depth::Listing,
                    with_content: depth >= Depth::Content,
                    ..Comparison::default()
                });
                self.has_unlisted = false;
                self.safety_stop.begin_comparison();
            }
            Stage::Listing(..) | Stage::Comparing(..) => {}
            Stage::Following(_) => self.full = None,
        }
    }

    /// Returns the comparison of all files, while it runs.
    pub(super) fn full(&self) -> Option<&Comparison> {
        self.full.as_ref()
    }

    /// Notes how far that comparison has come.
    pub(super) fn advance_comparison(&mut self, comparison: Comparison) {
        if let Some(full) = &mut self.full {
            full.after = comparison.after;
            full.excluded = comparison.excluded;
        }
    }

    /// Returns the progress without unfinished work and without the totals of the objects.
    pub(super) fn without_work(self) -> Self {
        Self {
            settings: self.settings,
            root: self.root,
            target: self.target,
            listing: self.listing,
            safety_stop: self.safety_stop,
            bucket: self.bucket,
            ..Self::default()
        }
    }

    /// Lists the target after a start of the node, whose data may be older than the objects.
    ///
    /// With `never_deletes`, another copy of the data cannot have removed objects.
    pub(super) fn begin_check(&mut self, never_deletes: bool) {
        self.apply(if never_deletes { Input::Check } else { Input::List });
        self.compare_again();
    }

    /// Notes that the target is listed.
    pub(super) fn finish_listing(&mut self, has_metadata: bool, started: u64) {
        self.checked_start = started;
        self.apply(if self.bucket.is_active {
            Input::Refreshed
        } else {
            Input::Listed {
                has_metadata,
                has_conflicts: self.conflicts > 0,
            }
        });
    }

    /// Compares all files, of which some may have changed unnoticed.
    pub(super) fn compare_again(&mut self) {
        self.compared_at = 0;
        self.apply(Input::Compare);
    }

    /// Notes that all files were compared.
    pub(super) fn finish_comparison(&mut self, excluded: u64, now_ms: i64) {
        self.excluded = excluded;
        self.compared_at = now_ms;
        if self.phase().is_verification() {
            self.verified_at = Some(now_ms);
        }
        self.apply(Input::Compared);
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
        matches!(self.phase().stage(), Stage::Following(_)) && !is_recent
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
        progress.apply(Input::Compare);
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
        progress.apply(Input::Verify);
        assert!(!progress.is_comparison_due(NOW_MS));
        progress.finish_listing(false, 1);
        let full = progress.full.clone().unwrap();
        assert!(full.is_after_listing && full.with_content);
        progress.finish_comparison(0, NOW_MS);
        assert_eq!(progress.verified_at, Some(NOW_MS));
        progress.apply(Input::List);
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
        progress.apply(Input::List);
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
        progress.apply(Input::Verify);
        assert!(
            restores(&mut progress, true),
            "the start has interrupted a verification"
        );
    }

    #[test]
    fn each_phase_is_read_as_it_was_stored() {
        for phase in crate::mirrors::phase::tests::all_phases() {
            let mut progress = Progress::default();
            progress.enter(Transition {
                phase,
                starts_over: true,
            });
            let row = serde_json::to_string(&progress).unwrap();
            assert_eq!(serde_json::from_str::<Progress>(&row).unwrap().phase(), phase);
        }
    }

    #[test]
    fn progress_of_an_earlier_version_is_read() {
        let progress: Progress = serde_json::from_str(r#"{"cursor":5}"#).unwrap();
        assert_eq!(progress.cursor, 5);
    }
}
