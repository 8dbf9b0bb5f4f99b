//! Holds a file back until its sender has finished, and a marker until earlier files have arrived.
//!
//! A program on the other side takes each object for a delivery.

use std::sync::Arc;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_files::limits::SENDER_QUIET_TIME;
use filegrid_files::{Senders, delivers_in_steps};
use filegrid_flows::written_at;
use filegrid_tree::{AssociationId, FileRow, TreePath, View};

use super::BucketState;
use super::markers::{is_marker, reach_of};
use crate::mirrors::bucket_rules::BucketRule;
use crate::mirrors::mirror::{DEFERRED_MAX_COUNT, Mirror};
use crate::mirrors::missing_files::{Doubt, MissingFile};
use crate::mirrors::pace::retry_pause;

/// Longest wait of a file that keeps changing. Until it is sent, only the node has it.
const CHANGING_MAX: Duration = Duration::from_secs(60);
/// The same limit while uploads wait for space. They fail after 15 seconds without progress.
const HURRIED_CHANGING_MAX: Duration = Duration::from_secs(10);
/// Part of the quiet time that a file skips then, which leaves one second.
const HURRIED_SAVING: Duration = SENDER_QUIET_TIME.saturating_sub(Duration::from_secs(1));
/// Interval at which a waiting marker is examined again, unless the end of an upload wakes it earlier.
const MARKER_POLL: Duration = Duration::from_secs(10);
/// Interval at which it notices the end of a comparison.
const COMPARISON_POLL: Duration = Duration::from_millis(500);

/// Returns true if the sender of a version has finished it, even if the next upload has begun.
pub(super) fn is_finished(
    senders: &Senders,
    (association, path): (AssociationId, &TreePath),
    row: &FileRow,
    now_ms: i64,
) -> bool {
    senders.has_finished(association, path, row, elapsed(written_at(row), now_ms))
}

fn elapsed(since_ms: i64, now_ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(now_ms.saturating_sub(since_ms)).unwrap_or(0))
}

impl BucketState {
    /// Returns true if a file may not be sent yet, and then gives it a later turn.
    pub(super) fn hold_back(
        &self,
        mirror: &mut Mirror,
        view: &dyn View,
        (path, pending): (&Arc<str>, &MissingFile),
        row: &FileRow,
    ) -> Result<bool, Error> {
        let now = clock::monotonic();
        if let Some(wait) = self.sender_wait(mirror, (path, pending), row)
            && BucketRule::AwaitSender.applies()
        {
            mirror.missing.defer(path, now + wait);
            return Ok(true);
        }
        if !(is_marker(path, row.size) && BucketRule::MarkerLast.applies()) {
            return Ok(false);
        }
        // A marker that was just written again may follow files whose events are unread.
        let is_unread = ![0, row.version].contains(&pending.version)
            && mirror.progress.cursor < mirror.context.events.last(mirror.key.association)?;
        // A comparison finds files without events. Neither continues if too many markers wait for it.
        if (is_unread || !mirror.progress.is_compared())
            && mirror.missing.deferred_count() < DEFERRED_MAX_COUNT / 2
        {
            mirror.missing.defer(path, now + COMPARISON_POLL);
            return Ok(true);
        }
        let Some(earlier) = mirror.earlier_upload(view, (path, pending), row)? else {
            return Ok(false);
        };
        mirror.missing.wake_after(&earlier, path);
        if mirror.missing.get(&earlier).is_some_and(|file| file.attempts > 0) {
            // Markers behind a failing file must not fill the queue, which would stop all other files.
            let reason =
                "the file is a marker, and waits for an earlier file of its directory that has failed";
            let pause = retry_pause(pending.attempts.saturating_add(1), false);
            mirror.fail_file(path, reason.to_owned(), Doubt::Nothing, pause)?;
        } else {
            mirror.missing.defer(path, now + MARKER_POLL);
        }
        Ok(true)
    }

    /// Returns the time after which the sender of a file may have finished; `None` if it must not wait.
    fn sender_wait(
        &self,
        mirror: &Mirror,
        (path, pending): (&str, &MissingFile),
        row: &FileRow,
    ) -> Option<Duration> {
        let senders = &mirror.context.senders;
        let association = mirror.key.association;
        let full_path = TreePath::from_walk(&mirror.files.full_path(path));
        let mut wait = senders.busy_for(association, &full_path)?;
        let mut longest = CHANGING_MAX;
        if self.is_space_short && row.size > 0 {
            wait = wait.checked_sub(HURRIED_SAVING)?;
            longest = HURRIED_CHANGING_MAX;
        }
        let now_ms = clock::now_ms();
        // The time for which an earlier version has waited for the bucket does not count.
        let waited = elapsed(pending.since, now_ms).min(senders.busy_time(association, &full_path)?);
        let left = longest.checked_sub(waited)?;
        let is_finished = is_finished(senders, (association, &full_path), row, now_ms);
        (!is_finished).then(|| wait.min(left) + Duration::from_millis(1))
    }
}

impl Mirror {
    /// Returns the latest unsent file that came before a marker, in or below its directory.
    ///
    /// Markers count by their last change, so that no two wait for each other.
    fn earlier_upload(
        &self,
        view: &dyn View,
        (marker, pending): (&str, &MissingFile),
        row: &FileRow,
    ) -> Result<Option<Arc<str>>, Error> {
        let reach = reach_of(marker);
        // sshfs closes a file in the background, so its marker may be published first.
        let is_overtaken = |file: &MissingFile| {
            delivers_in_steps(row.protocol) && elapsed(written_at(row), file.since) < SENDER_QUIET_TIME
        };
        let mut earlier = Vec::from_iter(self.missing.with_paths().filter(|(path, file)| {
            !file.is_outside
                && path.starts_with(reach)
                && (file.first_event <= pending.last_event || is_overtaken(file))
        }));
        earlier.sort_unstable_by_key(|(path, file)| (file.last_event, *path));
        for (path, file) in earlier.into_iter().rev() {
            let is_before = (file.last_event, &**path) < (pending.last_event, marker);
            if let Some(row) = self.mirrored_row(view, &self.files.full_path(path))?
                && (is_before || !is_marker(path, row.size))
            {
                return Ok(Some(Arc::clone(path)));
            }
        }
        Ok(None)
    }
}
