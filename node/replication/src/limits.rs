//! Limits, each with its unit in the name or type and its reason in the comment.

use std::time::Duration;

/// Interval between two heartbeats of a primary.
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

/// Silence of a backup after which the primary requests its removal. Clients wait so long.
pub(crate) const BACKUP_SILENCE_MAX: Duration = Duration::from_secs(2);

/// Time from sending a heartbeat for which its reply lets the primary serve reads and run jobs.
pub(crate) const LEASE: Duration = Duration::from_secs(3);

/// Silence of the primary after which a backup takes its place.
pub(crate) const PRIMARY_SILENCE_MAX: Duration = Duration::from_secs(4);

// A primary removes a silent backup before its lease ends, and a backup waits until it has ended.
const _: () = assert!(
    BACKUP_SILENCE_MAX.as_millis() + HEARTBEAT_INTERVAL.as_millis() < LEASE.as_millis()
        && LEASE.as_millis() < PRIMARY_SILENCE_MAX.as_millis()
);

/// Silence of a learner after which its catch-up ends. No client waits for it.
pub(crate) const LEARNER_SILENCE_MAX: Duration = Duration::from_secs(15);

/// Time for which a responsive replica may complete no write. A healthy disk can stall for seconds.
pub(crate) const DISK_STALL_MAX: Duration = Duration::from_secs(8);

/// Wait of a primary for its own disk from which it excuses the disks of its backups.
///
/// All may share the cause.
pub(crate) const DISK_SLOW_WAIT: Duration = Duration::from_secs(1);

/// Time without progress of other operations than log writes, after which a primary probes its disk.
pub(crate) const DISK_PROBE_DELAY: Duration = Duration::from_secs(3);

/// Time in which the disk of a backup must store a probe, to count as better than one that has stalled.
pub(crate) const DISK_PROBE_MAX: Duration = Duration::from_secs(1);

/// Such probes in a row that it needs. When a stall of all disks ends, one of them is the first.
pub(crate) const DISK_PROBES_COUNT: u32 = 3;

/// Failures in a row of one kind of operation, at which a disk does not work. One may be chance.
pub(crate) const DISK_FAILURES_MAX_COUNT: u32 = 3;

/// Successes that outweigh one failure.
///
/// A disk may fail only in some directories, or on some of its blocks.
pub(crate) const DISK_FAILURE_WEIGHT: u32 = 4;

/// Time without a failure after which earlier ones are forgotten, since their kind may not run again.
pub(crate) const DISK_FAILURES_MEMORY: Duration = Duration::from_secs(60);

/// Time after a failed change in which a primary doubts its disk.
pub(crate) const DISK_DOUBT_TIME: Duration = Duration::from_secs(10);

/// Time for which such a primary keeps a lost backup whose node runs. That is enough for a failover.
pub(crate) const DOUBTFUL_REMOVAL_DELAY: Duration = Duration::from_secs(6);

/// Time for which a replica that has given way gets the role only if its primary stops or stalls.
///
/// It grows fourfold with each relapse.
pub(crate) const SICK_DISK_TIME: Duration = Duration::from_secs(60);

/// Longest such time, and the time without a relapse after which it is the shortest again.
pub(crate) const SICK_DISK_TIME_MAX: Duration = Duration::from_secs(3600);

/// Time for which the promotion of a learner waits for its search for missing blobs.
///
/// A small group needs less.
pub(crate) const INVENTORY_WAIT: Duration = Duration::from_millis(500);

/// Pause before a replica looks again for blobs that no replica has had.
///
/// Their files may be deleted by then.
pub(crate) const MISSING_RETRY_PAUSE: Duration = Duration::from_secs(30);

/// Missing blobs whose names a backup keeps for its catch-up, or a primary for their repair.
pub(crate) const DISTRUSTED_MAX_COUNT: usize = 10_000;

/// Time for one request to a backup, such as syncing its tree.
pub(crate) const REQUEST_MAX: Duration = Duration::from_secs(60);

/// Time for one request to a learner, which may have to read all segments of a log.
pub(crate) const LEARNER_REQUEST_MAX: Duration = Duration::from_secs(1800);

/// Timeout for connecting to another replica, with handshake and greeting.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Pause before a primary connects to a replica again.
pub(crate) const RECONNECT_PAUSE: Duration = Duration::from_millis(250);

/// Pauses before a catch-up that has failed is tried again. Each attempt opens the tree of the learner.
pub(crate) const CATCH_UP_BACKOFF: filegrid_common::backoff::Backoff =
    filegrid_common::backoff::Backoff::new(Duration::from_millis(500), Duration::from_secs(30));

/// Time for which a replica must fail to catch up while its node runs, before that is a warning.
pub(crate) const OBSTACLE_WARNING_DELAY: Duration = Duration::from_secs(15);

/// Time for which a new catch-up is reported with the error of the last one, unless it gets further.
pub(crate) const FAILURE_SHOWN_MAX: Duration = Duration::from_secs(30);

/// Length of an error in a report, which all nodes get twice a second.
pub(crate) const CAUSE_MAX_BYTES: usize = 200;

/// Duration of a catch-up after which the primary measures all its files, to report the progress.
pub(crate) const MEASURE_DELAY: Duration = Duration::from_millis(500);

/// Time over which the rate of a catch-up is measured. Equal files pass much faster than copied ones.
pub(crate) const RATE_WINDOW: Duration = Duration::from_secs(60);

/// Time between two samples of that rate.
pub(crate) const RATE_SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Interval at which a node measures its room and the sizes of its groups.
///
/// That reads rows of each association.
pub(crate) const SPACE_INTERVAL: Duration = Duration::from_secs(5);

/// Number of a group's largest associations whose sizes a node reports.
///
/// A rebalance moves small ones first.
pub(crate) const REPORTED_ASSOCIATIONS_COUNT: usize = 32;

/// Interval at which a node requests the configurations.
pub(crate) const OVERVIEW_INTERVAL: Duration = Duration::from_millis(500);

/// Time for the reply of a member, after which the next request goes to another one.
pub(crate) const MEMBER_TIMEOUT: Duration = Duration::from_millis(1500);

/// Interval at which a replica checks its timers.
pub(crate) const TICK: Duration = Duration::from_millis(100);

/// Time for which a starting node waits for its configuration, before it serves only others' files.
pub(crate) const FIRST_OVERVIEW_WAIT: Duration = Duration::from_secs(2);

/// Time for which a stopping node waits until the other primaries continue without it.
///
/// A start takes a second or two.
pub(crate) const SUCCESSORS_WAIT: Duration = Duration::from_secs(5);

/// Time for which a primary tries to pass on its role.
pub(crate) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

/// Time for which the successor waits for the replicas that can stay in sync. Clients wait too.
pub(crate) const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);
/// [`HAND_OVER_TIMEOUT`] for a replica that has accepted the connection, and is opening its tree.
pub(crate) const CONNECTED_HEIR_TIMEOUT: Duration = Duration::from_secs(6);
/// Time for which a primary that starts again waits for the position of a backup.
///
/// A failover would take as long.
pub(crate) const POSITION_TIMEOUT: Duration = PRIMARY_SILENCE_MAX;
/// Part of that time after which its process opens the listeners.
///
/// A backup that runs has replied by then.
pub(crate) const POSITION_STANDBY_DELAY: Duration = Duration::from_millis(700);
/// [`POSITION_TIMEOUT`] for a backup whose node is known to run.
pub(crate) const RUNNING_POSITION_TIMEOUT: Duration = Duration::from_secs(10);

/// Age of the overview beyond which a node proposes nothing, and a primary keeps its role.
pub(crate) const OVERVIEW_AGE_MAX: Duration = Duration::from_millis(750);

/// Time beyond its drain after which a primary that stops no longer waits for its backups.
pub(crate) const STOP_GRACE: Duration = Duration::from_secs(10);

/// Time for which the node that has created a group must be in sync before it becomes primary again.
///
/// It grows fourfold with each such move, so that a node that keeps failing rarely interrupts clients.
pub(crate) const RETURN_DELAY: Duration = Duration::from_secs(2);

/// Longest such time, and the time without a move after which it is the shortest again.
pub(crate) const RETURN_DELAY_MAX: Duration = Duration::from_secs(600);

/// Pause after a failed start as primary. Another replica may take the role meanwhile.
pub(crate) const FAILED_START_PAUSE: Duration = Duration::from_secs(5);

/// Time for which a replica waits for the lock of its tree, which a former primary releases last.
#[cfg(not(test))]
pub(crate) const TREE_LOCK_WAIT: Duration = Duration::from_secs(15);

/// Time in which the threads of a former primary must close its tree.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Pause before a dropped replica requests the lineage again, from a primary that is away or starts.
pub(crate) const COMPARISON_PAUSE: Duration = Duration::from_secs(2);

/// Time for which the files of a removed replica stay, in case that was a mistake.
pub(crate) const REMOVED_KEEP: Duration = Duration::from_secs(3 * 24 * 3600);

/// Maximum length of the JSON of a request, which has at most two paths.
pub(crate) const REQUEST_MAX_BYTES: usize = 4096;

/// Maximum length of a payload. The rows of one step of a committer stay far below it.
pub(crate) const PAYLOAD_MAX_BYTES: usize = 1 << 30;

/// Bytes of a file or of rows that one request of a catch-up carries.
pub(crate) const CHUNK_BYTES: usize = 1 << 20;

/// Number of files, directories or chunks that a catch-up works on at a time.
pub(crate) const CATCH_UP_PARALLEL_COUNT: usize = 4;

/// Duration of a round of a catch-up below which the next is the last. Changes wait during that one.
pub(crate) const LAST_ROUND_MAX: Duration = Duration::from_millis(250);

/// Files that may change during one round of a catch-up. Each takes about 150 bytes of memory.
pub(crate) const CHANGED_FILES_MAX_COUNT: usize = 1_000_000;

/// Number of rounds after which changes wait anyway, because they arrive as fast as they are copied.
pub(crate) const ROUNDS_MAX_COUNT: usize = 20;

/// Bytes of rows that a replica has received and not applied, at which it stops reading.
pub(crate) const UNAPPLIED_MAX_BYTES: usize = 64 << 20;

/// Time from the end of a catch-up to the first search for damage on the backup.
pub(crate) const SCRUB_DELAY: Duration = Duration::from_secs(5);

/// Pause between two comparisons of the rows of a backup.
pub(crate) const SCRUB_PAUSE: Duration = Duration::from_secs(600);

/// Bytes of rows that one request lets a backup compare. Changes wait while the primary reads them.
pub(crate) const CHECKED_ROWS_BYTES: usize = 32 << 10;

/// Time to read these rows beyond which they are not compared. Heartbeats would wait too.
pub(crate) const CHECKED_ROWS_TIMEOUT: Duration = Duration::from_millis(200);

/// Number of rows of blobs that a backup reads at a time when it searches for damage.
pub(crate) const SCRUB_STEP_COUNT: usize = 1000;

/// Interval between two marks of the journal while the store changes.
pub(crate) const MARK_INTERVAL: Duration = Duration::from_secs(1);

/// Marks that the journal keeps while no replica is missing.
///
/// A power cut can take the rows of the last half minute.
pub(crate) const KEPT_MARKS_COUNT: usize = 120;

/// Number of its last marks that a learner offers.
pub(crate) const OFFERED_MARKS_COUNT: usize = 1000;

/// Length to which any journal may grow: the names of some 250,000 files.
///
/// Simulations must reach it too.
pub(crate) const JOURNAL_MIN_BYTES: u64 = if cfg!(test) { 12 << 10 } else { 32 << 20 };

/// Divisor for the part of a large tree to which its journal may grow. Beyond that, little is saved.
pub(crate) const JOURNAL_TREE_PART: u64 = 10;

/// Private rows that are removed at a time: more than the batches between two marks.
pub(crate) const PRUNED_ROWS_MAX_COUNT: usize = 1 << 16;

/// Staged rows that are merged between two batches of the primary. Simulations must need several steps.
pub(crate) const MERGED_ROWS_COUNT: usize = if cfg!(test) { 2 } else { 2000 };

/// Changed files beyond which a catch-up compares all files, not to remember their names: some 100 MiB.
pub(crate) const NAMED_FILES_MAX_COUNT: usize = 250_000;

/// Bytes of a file that one fingerprint covers. A replica gets at least so many for a changed byte.
pub(crate) const SUMMED_CHUNK_BYTES: usize = if cfg!(test) { 4 << 10 } else { 64 << 10 };

/// Bytes of a file whose chunks one request compares.
pub(crate) const SUMMED_WINDOW_BYTES: u64 = if cfg!(test) { 32 << 10 } else { 64 << 20 };

/// Time for which the rows of a busy primary gather. No client waits for them.
pub(crate) const ROWS_INTERVAL: Duration = Duration::from_millis(10);

/// Bytes on a lane without a reply, beyond which an upload waits for its writes.
///
/// Both sides may hold them.
pub(crate) const LANE_WINDOW_BYTES: usize = 16 << 20;

/// Pause before a shard tries again to open a lane. The link carries its operations meanwhile.
pub(crate) const LANE_RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Time for which a learner searches its old segments for records to keep, before it replies.
pub(crate) const RESCUE_STEP_MAX: Duration = if cfg!(test) {
    Duration::ZERO
} else {
    Duration::from_secs(10)
};

/// Length of an unfinished upload that a learner may copy on its disk while clients wait.
pub(crate) const STAGED_LATE_MAX_BYTES: u64 = 64 << 20;

/// Returns the free bytes of a disk below which the files of a removed replica give way.
///
/// They must go well before the bins do, which hold the only copy of their files.
pub(crate) fn removed_yield_bytes(low_water_bytes: u64) -> u64 {
    filegrid_store::limits::short_space_bytes(low_water_bytes).saturating_add(low_water_bytes)
}
