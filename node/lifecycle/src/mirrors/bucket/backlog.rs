//! Measures what a bucket mirror has yet to send, and what it has cached.

use std::time::{Duration, Instant};

use filegrid_base::error::Error;
use filegrid_files::limits::EVENTS_STEP_MAX_COUNT;
use filegrid_store::{StoredEvent, Usage};
use filegrid_tree::EventKind;
use serde::Serialize;

use super::BucketState;
use crate::mirrors::mirror::Mirror;
use crate::mirrors::progress::Progress;
use crate::mirrors::settings::MirroredFiles;
use crate::mirrors::status::HeldDeletes;

/// Interval of the measurements, and so the time in which eviction notices a full disk.
const INTERVAL: Duration = Duration::from_millis(250);
/// Longest pause after a failure of the bucket. Uploads may be refused until the next attempt.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Further status of a bucket mirror.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BucketStatus {
    /// Bytes of files that the bucket lacks. A file that changes again before it is sent may count twice.
    pub unsent_bytes: u64,
    /// Bytes of files that the patterns leave out, when the mirror last had no work.
    pub excluded_bytes: u64,
    /// Other bytes that the directory has on the disk.
    pub cached_bytes: u64,
    /// End of the last complete refresh.
    pub refreshed_at: Option<i64>,
    /// Number of objects for which that refresh could create no file.
    pub skipped_objects: u64,
    /// Files whose objects are gone, and that stay until a user confirms their removal.
    pub held_removals: Option<HeldDeletes>,
    /// Number of files whose only content is gone.
    pub lost_files: u64,
    /// Reason why the credentials cannot write; `None` if they can.
    pub read_only_reason: Option<String>,
    /// True if the store ignores conditions.
    ///
    /// A change can then destroy an outside change of the same moment.
    pub ignores_conditions: bool,
    /// True after a change of the mode, until all files are back on the disk.
    pub is_fetching_back: bool,
    /// Error of the last refresh, which a successful upload does not clear.
    #[serde(skip)]
    pub refresh_error: Option<String>,
    /// Reason why the mirror cannot look at an object, for example after a failed download.
    #[serde(skip)]
    pub read_error: Option<String>,
    /// Reason why the store refuses a change, which a successful read does not clear.
    #[serde(skip)]
    pub write_error: Option<String>,
}

impl BucketStatus {
    /// Returns the measurements together with the stored progress.
    pub(in crate::mirrors) fn with(&self, progress: &Progress, shown_path: impl Fn(&str) -> String) -> Self {
        let stored = &progress.bucket;
        Self {
            refreshed_at: stored.refreshed_at,
            skipped_objects: stored.skipped,
            held_removals: stored.removals.held().map(|(count, path)| HeldDeletes {
                count,
                example: shown_path(path),
            }),
            read_only_reason: stored.refusal.clone(),
            ignores_conditions: stored.ignores_conditions,
            is_fetching_back: progress.is_fetching_back(),
            ..self.clone()
        }
    }

    /// Estimates the bytes of a stopped mirror, which measures nothing, from the sizes of its objects.
    pub(in crate::mirrors) fn estimate(&mut self, usage: &Usage, object_bytes: u64) {
        self.unsent_bytes = usage.bytes.saturating_sub(object_bytes).min(usage.local_bytes());
        (self.cached_bytes, self.excluded_bytes) = (usage.local_bytes() - self.unsent_bytes, 0);
    }
}

/// Uploads in the events that the mirror has not read, because its queue is full or its bucket fails.
#[derive(Default)]
pub(in crate::mirrors) struct Backlog {
    /// Sequence of the last event that is counted.
    counted: u64,
    bytes: u64,
    /// Time since which they wait at most, in Unix milliseconds.
    since: i64,
}

impl Backlog {
    pub(in crate::mirrors) fn since(&self) -> Option<i64> {
        (self.bytes > 0).then_some(self.since)
    }

    /// Notes that the mirror reads an event, and returns the bytes that it has to send for it.
    pub(in crate::mirrors) fn take(&mut self, files: &MirroredFiles, event: &StoredEvent) -> u64 {
        let bytes = if files.is_bucket {
            bytes_of(files, event)
        } else {
            0
        };
        if event.sequence <= self.counted {
            (self.bytes, self.since) = (self.bytes.saturating_sub(bytes), event.time_ms);
        }
        bytes
    }
}

fn bytes_of(files: &MirroredFiles, event: &StoredEvent) -> u64 {
    let is_written = matches!(
        event.kind,
        EventKind::FileCreated | EventKind::FileReplaced | EventKind::FileMoved | EventKind::FileMovedOver
    );
    if is_written && files.shows_file(&event.path, false) && !files.has_caused(event) {
        event.size
    } else {
        0
    }
}

impl BucketState {
    /// Updates the status and the mirror's share of the cache, also in a pause.
    ///
    /// Returns true if it is not done.
    pub(in crate::mirrors) fn measure(&mut self, mirror: &mut Mirror, now: Instant) -> Result<bool, Error> {
        let progress = &mirror.progress;
        let association = mirror.key.association;
        if now < self.next_measurement {
            return Ok(false);
        }
        mirror.pace.limit_pause(now + PAUSE_MAX);
        let backlog = &mut self.backlog;
        if backlog.counted <= progress.cursor {
            (backlog.counted, backlog.bytes) = (progress.cursor, 0);
        }
        let page = mirror
            .context
            .events
            .after(association, backlog.counted, EVENTS_STEP_MAX_COUNT)?;
        for event in &page.events {
            backlog.since = backlog.since().unwrap_or(event.time_ms);
            (backlog.counted, backlog.bytes) = (
                event.sequence,
                backlog.bytes.saturating_add(bytes_of(&mirror.files, event)),
            );
        }
        let usage = mirror
            .context
            .client
            .usage_of(association, &mirror.files.directory)?;
        let announced = mirror
            .missing
            .iter()
            .map(|file| file.bytes)
            .fold(backlog.bytes, u64::saturating_add);
        // The files of a first copy, and those in a moved directory, have no events.
        let is_complete = progress.is_compared() && mirror.missing.len() == 0;
        let (status, uncovered) = (&mut self.status, usage.bytes.saturating_sub(progress.bytes));
        if is_complete
            && progress.conflicts == 0
            && mirror.context.events.last(association)? == progress.cursor
        {
            status.excluded_bytes = uncovered;
        }
        let unannounced = if is_complete {
            0
        } else {
            uncovered.saturating_sub(status.excluded_bytes)
        };
        status.unsent_bytes = announced.max(unannounced).min(usage.local_bytes());
        status.cached_bytes =
            (usage.local_bytes() - status.unsent_bytes).saturating_sub(status.excluded_bytes);
        status.lost_files =
            mirror.missing.iter().filter(|file| file.is_lost).count() as u64 + self.upkeep.lost_count;
        let unread = mirror
            .missing
            .iter()
            .find(|file| file.is_outside && file.attempts > 0 && !file.is_lost);
        status.read_error = unread.map(|file| file.reason.clone());
        let refused = mirror.missing.iter().filter(|file| file.is_refused);
        status.write_error = self
            .refusal
            .as_ref()
            .or(refused.map(|file| &file.reason).min())
            .cloned();
        mirror.oldest = mirror.missing.oldest().or(backlog.since());
        let is_space_short = mirror.context.cache.space.wanted_by_uploads().is_some();
        if !std::mem::replace(&mut self.is_space_short, is_space_short) && is_space_short {
            mirror.missing.end_deferrals();
        }
        let eviction = &mut self.eviction;
        eviction.local_bytes = if mirror.files.is_bucket {
            usage.local_bytes()
        } else {
            0
        };
        if self
            .open
            .as_ref()
            .is_some_and(|bucket| bucket.has_progress.take())
            && mirror.files.is_bucket
        {
            eviction.share.note_progress();
        }
        eviction.share.must_evict(&mirror.context, eviction.local_bytes);
        let has_more = !page.events.is_empty() && backlog.counted < page.last;
        if !has_more {
            self.next_measurement = now + INTERVAL;
        }
        Ok(has_more)
    }
}
