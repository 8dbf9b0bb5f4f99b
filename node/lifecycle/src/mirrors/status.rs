//! Status of mirrors, as users see it.

use filegrid_tree::{RemoteContent, TreePath};
use serde::Serialize;

use super::bucket::BucketStatus;
use super::comparison::Comparison;
use super::kind::StartedWith;
use super::progress::Progress;
use super::rows::ConflictKind;

/// Status of a mirror. Times are in Unix milliseconds, and paths begin at the root of the mirror.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MirrorStatus {
    /// True if the target has everything.
    pub is_current: bool,
    /// Reason why the mirror does nothing; `None` if it works.
    pub stopped_reason: Option<String>,
    /// Number of objects at the target.
    pub objects: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// Number of events that the mirror has not read yet.
    pub lag_events: u64,
    /// Age of the oldest change that the target lacks, in seconds.
    pub lag_seconds: u64,
    /// Number of known files whose objects are missing or outdated.
    pub missing: usize,
    /// True if further files have failed, which are tried again at the next comparison.
    pub has_more_missing: bool,
    /// Number of files that the patterns exclude, at the last comparison.
    pub excluded: u64,
    /// Number of objects below the prefix that no file explains, at the last listing of the target.
    pub foreign_objects: u64,
    /// Number of objects that stay as they are until a user decides.
    pub conflicts: u64,
    /// Position of the running comparison of all files; `None` if there is none.
    pub comparing: Option<String>,
    /// Time of the end of the last verification.
    pub verified_at: Option<i64>,
    /// Deletes that wait until a user confirms them.
    pub held_deletes: Option<HeldDeletes>,
    /// Error of the last request, if that has failed.
    pub last_error: Option<String>,
    /// Time since which the target fails.
    pub failing_since: Option<i64>,
    /// Further fields of a bucket mirror.
    #[serde(flatten)]
    pub bucket: Option<BucketStatus>,
}

/// Deletes that the safety stop holds back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct HeldDeletes {
    /// Number of objects.
    pub count: u64,
    /// Path of one of them.
    pub example: String,
}

/// A file whose object is missing or outdated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MissingObject {
    /// Path of the file.
    pub path: String,
    /// Reason of the last failure; `None` if the file only waits for its turn.
    pub reason: Option<String>,
    /// Time of the oldest change that the target lacks, in Unix milliseconds.
    pub since: i64,
    /// Number of failed attempts.
    pub attempts: u32,
}

/// An object that stays as it is until a user decides.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ConflictingObject {
    /// Path of its file.
    pub path: String,
    /// Kind of the conflict.
    pub kind: ConflictKind,
    /// The same as a sentence.
    pub reason: &'static str,
    /// Size of the object in bytes.
    pub size: u64,
}

/// State of a mirror at a moment.
#[derive(Debug, Clone, Default)]
pub(super) struct Snapshot {
    pub progress: Progress,
    /// Time of the oldest change that the target lacks.
    pub oldest: Option<i64>,
    /// Measurements of a running bucket mirror.
    pub bucket: BucketStatus,
    pub last_error: String,
    pub failing_since: Option<i64>,
    /// Number of recoveries whose files the mirror has begun to compare.
    pub recoveries: u64,
}

impl Snapshot {
    /// Returns the status. `last_event` is the sequence of the association's last event.
    pub(super) fn status(
        &self,
        stopped_reason: Option<String>,
        last_event: u64,
        now_ms: i64,
    ) -> MirrorStatus {
        let progress = &self.progress;
        let lag_events = last_event.saturating_sub(progress.cursor);
        let is_complete = progress.missing == 0 && !progress.has_unlisted && progress.conflicts == 0;
        let is_compared = progress.is_compared() && progress.overwriting.is_none();
        let is_current = is_complete
            && !progress.is_fetching_back()
            && progress.bucket.removals.held().is_none()
            && lag_events == 0
            && is_compared;
        let searched = || "the recovery searches its target for files".to_owned();
        let stopped_reason = stopped_reason.or_else(|| progress.phase().awaits_search().then(searched));
        let age_ms = self
            .oldest
            .map_or(0, |oldest_ms| now_ms.saturating_sub(oldest_ms));
        let position = |full: &Comparison| self.shown_path(full.after.as_deref().unwrap_or_default());
        let waiting = progress.phase().is_listing().then(|| self.shown_path(""));
        let held = progress.safety_stop.held();
        MirrorStatus {
            is_current: is_current && stopped_reason.is_none(),
            stopped_reason,
            objects: progress.objects,
            bytes: progress.bytes,
            lag_events,
            lag_seconds: if is_current {
                0
            } else {
                u64::try_from(age_ms / 1000).unwrap_or(0)
            },
            missing: progress.missing,
            has_more_missing: progress.has_unlisted,
            excluded: progress.excluded,
            foreign_objects: progress.foreign,
            conflicts: progress.conflicts,
            comparing: progress.full().map(position).or(waiting),
            verified_at: progress.verified_at,
            held_deletes: held.map(|(count, example)| HeldDeletes {
                count,
                example: self.shown_path(example),
            }),
            last_error: Some(self.last_error.clone()).filter(|error| !error.is_empty()),
            failing_since: self.failing_since,
            bucket: progress
                .bucket
                .is_active
                .then(|| self.bucket.with(progress, |path| self.shown_path(path))),
        }
    }

    /// Returns a path from the root of the mirror on for one that begins at the mirrored directory.
    fn shown_path(&self, below: &str) -> String {
        let settings = self.progress.settings.as_ref();
        let directory = settings.map_or("", |settings| settings.path.trim_matches('/'));
        match (directory, below) {
            ("", path) | (path, "") => format!("/{path}"),
            _ => format!("/{directory}/{below}"),
        }
    }
}

/// Request of a user to a running mirror.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MirrorRequest {
    /// Compare all objects with their files, and repair them.
    Verify,
    /// Allow the deletes that the safety stop holds back.
    ConfirmDeletes,
    /// Take the objects that are newer than the data of the node into the tree.
    Recover,
    /// Treat the objects in conflicts as the mirror's own.
    Overwrite,
    /// Look for outside changes of a bucket: everywhere, or at this path of the association's tree.
    Refresh(Option<TreePath>),
    /// Look at an object that a reader has found changed.
    Inspect(RemoteContent),
}

/// State of a running mirror, which the shards read.
#[derive(Debug, Clone, Default)]
pub(super) struct PublishedState {
    /// Last snapshot, with the settings that it is for; `None` until the state is loaded.
    pub last: Option<(StartedWith, Snapshot)>,
    /// Number of commits of recovered files, which have no events.
    pub recoveries: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mirrors::phase::Input;

    #[test]
    fn a_mirror_is_current_if_the_target_has_everything() {
        let mut snapshot = Snapshot::default();
        let is_current = |snapshot: &Snapshot, last_event| snapshot.status(None, last_event, 1000).is_current;
        assert!(!is_current(&snapshot, 0), "nothing was compared");
        snapshot.progress.finish_comparison(0, 500);
        assert!(is_current(&snapshot, 0) && !is_current(&snapshot, 1));
        assert!(!snapshot.status(Some("disabled".to_owned()), 0, 1000).is_current);
        // The daily comparison says nothing about the target.
        snapshot.progress.apply(Input::Compare);
        assert!(is_current(&snapshot, 0));
        for change in [
            |progress: &mut Progress| progress.conflicts = 1,
            |progress: &mut Progress| progress.has_unlisted = true,
            |progress: &mut Progress| progress.apply(Input::SearchBegan),
            |progress: &mut Progress| progress.begin_check(false),
        ] {
            let mut changed = snapshot.clone();
            change(&mut changed.progress);
            assert!(!is_current(&changed, 0), "{changed:?}");
        }
        (snapshot.progress.missing, snapshot.oldest) = (1, Some(-4000));
        let status = snapshot.status(None, 0, 1000);
        assert_eq!((status.is_current, status.lag_seconds), (false, 5));
    }
}
