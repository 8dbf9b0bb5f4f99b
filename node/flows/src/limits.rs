//! Limits of flows that clients can notice.

use std::time::Duration;

use filegrid_common::backoff::Backoff;
use filegrid_common::calendar::DAY_MS;

/// Steps of a flow: part of the wire contract.
pub(crate) const STEPS_MAX_COUNT: usize = 8;
/// Running jobs of a flow: part of the wire contract.
pub(crate) const RUNNING_MAX_COUNT: usize = 4;
/// Jobs that commit at once if they move no bytes. They share their writes to the log.
pub(crate) const COMMITTING_MAX_COUNT: usize = 64;
/// Unfinished jobs of a flow, which are in memory. Further files are found later.
pub(crate) const JOBS_MAX_COUNT: usize = 10_000;
/// Entries of a remote listing, which is in memory.
pub(crate) const LISTING_MAX_COUNT: usize = 100_000;
/// Jobs in a page, and files in a preview.
pub(crate) const PAGE_COUNT: usize = 1000;
/// Results that an event names, and bytes of their paths.
pub(crate) const NAMED_RESULTS_MAX: (usize, usize) = (100, 16 << 10);
/// Longest description, name template or reason.
pub(crate) const TEXT_MAX_BYTES: usize = 1024;
/// Longest end of a marker's name.
pub(crate) const MARKER_MAX_BYTES: usize = 32;
/// Longest time for which a remote file must stay unchanged.
pub(crate) const SETTLE_MAX_S: u32 = 24 * 60 * 60;
/// Time from the first failure of a job to its last attempt, as for webhooks.
pub(crate) const RETRIES_MS: i64 = 3 * DAY_MS;
/// Value of `settleSeconds` that all flows store by default.
///
/// A local flow with it waits only for the sender.
pub(crate) const SETTLE_DEFAULT_S: u32 = 60;
/// Default time without progress after which a flow is stuck: longer than a partner's restart.
pub(crate) const ALERT_DEFAULT_S: u32 = 15 * 60;
/// Time for which an equal flow inherits the memory of a deleted one: a yearly exchange is covered.
pub(crate) const DELETED_MEMORY_MS: i64 = 400 * DAY_MS;
/// Time for which the content of a deleted flow waits for an equal flow, before it goes to the bin.
pub(crate) const ABANDONED_DOWNLOAD_MS: i64 = DAY_MS;
/// Deleted flows whose memory a flow keeps using after an edit of its destination or steps.
pub(crate) const ANCESTORS_MAX_COUNT: usize = 100;
/// Former remote `donePath`s that a flow stays out of.
pub(crate) const DONE_FOLDERS_MAX_COUNT: usize = 100;
/// Downloads of a file that is shorter than its listed size, of which two in a row must be equal.
pub(crate) const SHORT_DOWNLOADS_MAX_COUNT: usize = 3;
/// Time for which a failed job tries to store a download that exists only in a temporary file.
pub(crate) const HOLD_TIMEOUT: Duration = Duration::from_secs(60);
/// Absence after which a file that was taken is forgotten.
pub(crate) const FORGET_AFTER_MS: i64 = 7 * DAY_MS;
/// Time by which a local marker may precede its file: longer than an upload, and shorter than a day.
pub(crate) const MARKER_LEAD_MAX_MS: i64 = DAY_MS / 4;
/// Shortest time between two summaries of replaced versions.
pub(crate) const SUMMARY_INTERVAL_MS: i64 = 15 * 60_000;
/// Replaced versions of one path in a day after which further ones are the first to leave the bin.
pub(crate) const VALUED_VERSIONS_COUNT: u32 = 5;
/// Paths of a node for which these versions are counted: some MiB.
pub(crate) const REWRITTEN_PATHS_MAX_COUNT: usize = 100_000;
/// Shortest time between two counts of the files that wait for room among the jobs.
pub(crate) const RECOUNT_MIN_MS: i64 = 5000;
/// Time after a loss in which an object in a mirror's bucket does not count as new.
///
/// A superseded machine may deliver it for 30 seconds more, and the bucket has another clock.
pub(crate) const ADOPTION_DOUBT_MS: i64 = 60_000;
/// Pauses between the attempts of a job, and between those of a listing.
pub(crate) const JOB_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(900));
/// Pauses of a flow whose jobs fail in a row, so that a dead partner gets one request at a time.
pub(crate) const FLOW_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(30));

/// Returns a pause in milliseconds.
pub(crate) fn pause_ms(backoff: &Backoff, failures: u32) -> i64 {
    i64::try_from(backoff.delay_after(failures).as_millis()).unwrap_or(DAY_MS)
}
