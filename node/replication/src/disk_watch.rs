//! Judges the disk of a primary by the operations of its store.
//!
//! The shards only count. [`DiskJudge`] reads the counters at each tick, so a healthy operation reads no clock.
//!
//! The judge runs on another thread, and needs no disk.
//!
//! A disk is stalled if writes of logs have been pending for 8 s, and none has completed. A slow disk that makes
//! progress is not stalled. A long wait for other operations only causes a probe, which counts like a write of a log.
//!
//! A disk is failing if one kind of operation has failed three times in a row, or keeps failing more often than one
//! time in five. Blobs and other files count separately. A full disk does not count, and neither do repeated errors in
//! one file, which are damage.

use std::fmt;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;

use crate::limits::{
    DISK_DOUBT_TIME, DISK_FAILURE_WEIGHT, DISK_FAILURES_MAX_COUNT, DISK_FAILURES_MEMORY, DISK_PROBE_DELAY,
    DISK_STALL_MAX, HEARTBEAT_INTERVAL,
};

/// Kind of an operation. A disk may fail one kind and complete all others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    /// A durable write of a log.
    WriteLog,
    Probe,
    Open,
    Read,
    List,
    CreateFile,
    CreateDirectory,
    Rename,
    Remove,
    Write,
    Resize,
    SyncDirectory,
    Sync,
}

const KINDS_COUNT: usize = Operation::Sync as usize + 1;
const SCORE_MAX: u32 = DISK_FAILURES_MAX_COUNT * DISK_FAILURE_WEIGHT;

/// Operations whose waits are measured together.
#[derive(Clone, Copy)]
enum Class {
    /// A task always awaits these, so a long wait is that of the disk.
    Durable,
    /// An upload may leave these unpolled while it waits for its client, so a long wait causes a probe.
    Change,
    Read,
}

impl Operation {
    fn class(self) -> Class {
        match self {
            Self::WriteLog | Self::Probe => Class::Durable,
            Self::Open | Self::Read | Self::List => Class::Read,
            Self::CreateFile
            | Self::CreateDirectory
            | Self::Rename
            | Self::Remove
            | Self::Write
            | Self::Resize
            | Self::SyncDirectory
            | Self::Sync => Class::Change,
        }
    }
}

/// File or directory of an operation.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Subject {
    /// True for a large blob. Their directories may fail while the log works.
    pub is_blob: bool,
    /// Checksum of the path, for reads; otherwise 0.
    ///
    /// Failures in one file are damage, and no fault of the disk.
    pub file: u32,
}

#[derive(Default)]
struct Activity {
    pending: AtomicU64,
    completed: AtomicU64,
}

/// Counters of one epoch, which all threads of the store share.
#[derive(Default)]
pub(crate) struct DiskWatch {
    activities: [Activity; 3],
    /// Rises with each failure and sinks with each success, for each kind on blobs and on other files.
    scores: [[AtomicU32; 2]; KINDS_COUNT],
    failures: AtomicU64,
    failed_changes: AtomicU64,
    has_failed_log: AtomicBool,
    /// Text of the last failure, and its [`Subject::file`].
    last_failure: Mutex<(String, u32)>,
}

/// An operation that runs.
pub(crate) struct Watched<'a> {
    watch: &'a DiskWatch,
    operation: Operation,
    subject: Subject,
}

/// Returns true unless an error only says that something is used up, missing, or not supported.
pub(crate) fn is_disk_failure(error: &io::Error) -> bool {
    use io::ErrorKind::{
        AlreadyExists, FileTooLarge, InvalidInput, NotFound, OutOfMemory, QuotaExceeded, StorageFull,
        Unsupported,
    };
    !matches!(
        error.kind(),
        AlreadyExists
            | FileTooLarge
            | InvalidInput
            | NotFound
            | OutOfMemory
            | QuotaExceeded
            | StorageFull
            | Unsupported
    ) && !matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

impl DiskWatch {
    pub(crate) fn begin(&self, operation: Operation, subject: Subject) -> Watched<'_> {
        self.activity(operation.class()).pending.fetch_add(1, Relaxed);
        Watched {
            watch: self,
            operation,
            subject,
        }
    }

    /// Runs an operation, and notes its result.
    pub(crate) async fn run<T>(
        &self,
        (operation, subject): (Operation, Subject),
        work: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        let watched = self.begin(operation, subject);
        let result = work.await;
        watched.end(result.as_ref().err());
        result
    }

    /// Returns true once a write of a log has failed.
    ///
    /// The node then stops, even if the disk stores a later probe.
    pub(crate) fn has_failed_log(&self) -> bool {
        self.has_failed_log.load(Relaxed)
    }

    fn activity(&self, class: Class) -> &Activity {
        let [durable, change, read] = &self.activities;
        match class {
            Class::Durable => durable,
            Class::Change => change,
            Class::Read => read,
        }
    }
}

impl Watched<'_> {
    /// Notes the result. An operation that is dropped instead shows no progress of the disk.
    pub(crate) fn end(self, error: Option<&io::Error>) {
        let (watch, Subject { is_blob, file }) = (self.watch, self.subject);
        watch
            .activity(self.operation.class())
            .completed
            .fetch_add(1, Relaxed);
        let Some([of_others, of_blobs]) = watch.scores.get(self.operation as usize) else {
            return;
        };
        let score = if is_blob { of_blobs } else { of_others };
        match error {
            None => {
                let _ = score.try_update(Relaxed, Relaxed, |score| score.checked_sub(1));
            }
            Some(error) if is_disk_failure(error) => {
                let (_, last_file) =
                    std::mem::replace(&mut *watch.last_failure.lock(), (error.to_string(), file));
                if file == 0 || file != last_file {
                    let raised = |score: u32| Some(SCORE_MAX.min(score + DISK_FAILURE_WEIGHT));
                    let _ = score.try_update(Relaxed, Relaxed, raised);
                }
                watch.failures.fetch_add(1, Relaxed);
                let is_change = !matches!(self.operation.class(), Class::Read);
                watch.failed_changes.fetch_add(is_change.into(), Relaxed);
                watch
                    .has_failed_log
                    .fetch_or(self.operation == Operation::WriteLog, Relaxed);
            }
            Some(_) => {}
        }
    }
}

impl Drop for Watched<'_> {
    fn drop(&mut self) {
        self.watch
            .activity(self.operation.class())
            .pending
            .fetch_sub(1, Relaxed);
    }
}

/// Reason why a disk does not work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DiskFault {
    Stalled,
    /// One kind of operation keeps failing, last with this error.
    Failing(String),
}

impl fmt::Display for DiskFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stalled => f.write_str("it completes no write"),
            Self::Failing(error) => write!(f, "its operations keep failing: {error}"),
        }
    }
}

/// Wait for the operations of a class.
#[derive(Default)]
struct Wait {
    completed: u64,
    /// Time without a completed operation; `None` if none has been pending since the last one.
    time: Option<Duration>,
}

/// Turns the counters into a verdict. Reads no clock.
#[derive(Default)]
pub(crate) struct DiskJudge {
    waits: [Wait; 3],
    failures: Calm,
    failed_changes: Calm,
    error: Option<String>,
}

/// Time since a counter has last risen.
#[derive(Default)]
struct Calm {
    count: u64,
    time: Option<Duration>,
}

impl Calm {
    fn observe(&mut self, counter: &AtomicU64, elapsed: Duration) {
        let count = counter.load(Relaxed);
        self.time = match std::mem::replace(&mut self.count, count) == count {
            true => self.time.map(|time| time + elapsed),
            false => Some(Duration::ZERO),
        };
    }
}

impl DiskJudge {
    /// Reads the counters, some time after the last call.
    pub(crate) fn observe(&mut self, watch: &DiskWatch, elapsed: Duration) {
        // A longer time only shows that this process has stood still.
        let elapsed = elapsed.min(HEARTBEAT_INTERVAL);
        for (wait, activity) in self.waits.iter_mut().zip(&watch.activities) {
            let completed = activity.completed.load(Relaxed);
            let has_progressed = std::mem::replace(&mut wait.completed, completed) != completed;
            let before = wait.time.filter(|_| !has_progressed).map(|time| time + elapsed);
            wait.time = before.or((activity.pending.load(Relaxed) > 0).then_some(Duration::ZERO));
        }
        // A write may have counted as completed and as pending at once. In an idle group, no later one ends that wait.
        let [durable, ..] = &mut self.waits;
        if watch.activity(Class::Durable).pending.load(Relaxed) == 0 {
            durable.time = None;
        }
        self.failures.observe(&watch.failures, elapsed);
        self.failed_changes.observe(&watch.failed_changes, elapsed);
        let mut scores = watch.scores.iter().flatten();
        if self
            .failures
            .time
            .take_if(|time| *time >= DISK_FAILURES_MEMORY)
            .is_some()
        {
            scores.clone().for_each(|score| score.store(0, Relaxed));
        }
        let is_failing = scores.any(|score| score.load(Relaxed) > SCORE_MAX - DISK_FAILURE_WEIGHT);
        self.error = is_failing.then(|| watch.last_failure.lock().0.clone());
    }

    pub(crate) fn fault(&self) -> Option<DiskFault> {
        let stalled = (self.waited() >= DISK_STALL_MAX).then_some(DiskFault::Stalled);
        stalled.or_else(|| self.error.clone().map(DiskFault::Failing))
    }

    /// Returns the time for which durable writes have waited without any progress.
    pub(crate) fn waited(&self) -> Duration {
        let [durable, ..] = &self.waits;
        durable.time.unwrap_or_default()
    }

    /// Returns true if the disk is failing, or a change has failed a moment ago.
    ///
    /// A single failed read is damage.
    pub(crate) fn has_doubt(&self) -> bool {
        self.error.is_some()
            || self
                .failed_changes
                .time
                .is_some_and(|time| time < DISK_DOUBT_TIME)
    }

    /// Returns true once for each long wait that only a probe can explain.
    pub(crate) fn take_probe_request(&mut self) -> bool {
        let [_, others @ ..] = &mut self.waits;
        let is_due = others.iter().any(|wait| wait.time >= Some(DISK_PROBE_DELAY));
        if is_due {
            others.iter_mut().for_each(|wait| wait.time = None);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::TICK;

    fn pass(judge: &mut DiskJudge, watch: &DiskWatch, time: Duration) {
        for _ in 0..=time.as_millis() / TICK.as_millis() {
            judge.observe(watch, TICK);
        }
    }

    fn end(watch: &DiskWatch, operation: Operation, (is_blob, file): (bool, u32), errno: Option<i32>) {
        let error = errno.map(io::Error::from_raw_os_error);
        watch
            .begin(operation, Subject { is_blob, file })
            .end(error.as_ref());
    }

    #[test]
    fn only_a_wait_without_progress_is_a_stall() {
        let (watch, mut judge) = (DiskWatch::default(), DiskJudge::default());
        let _slow = watch.begin(Operation::WriteLog, Subject::default());
        for _ in 0..3 {
            pass(&mut judge, &watch, DISK_STALL_MAX / 2);
            end(&watch, Operation::WriteLog, (false, 0), None);
        }
        judge.observe(&watch, TICK);
        judge.observe(&watch, 10 * DISK_STALL_MAX);
        assert_eq!(judge.fault(), None, "a paused process is no stall");
        pass(&mut judge, &watch, DISK_STALL_MAX);
        assert_eq!(judge.fault(), Some(DiskFault::Stalled));
    }

    #[test]
    fn a_write_that_is_seen_while_it_ends_is_no_stall() {
        let watch = DiskWatch::default();
        let mut judge = DiskJudge::default();
        let ending = watch.begin(Operation::WriteLog, Subject::default());
        watch.activity(Class::Durable).completed.fetch_add(1, Relaxed);
        judge.observe(&watch, TICK);
        drop(ending);
        pass(&mut judge, &watch, 2 * DISK_STALL_MAX);
        assert_eq!(judge.fault(), None);
    }

    #[test]
    fn a_cancelled_write_causes_one_probe_and_no_fault() {
        let (watch, mut judge) = (DiskWatch::default(), DiskJudge::default());
        let cancelled = watch.begin(Operation::Write, Subject::default());
        judge.observe(&watch, TICK);
        drop(cancelled);
        pass(&mut judge, &watch, 2 * DISK_STALL_MAX);
        assert_eq!(judge.fault(), None);
        assert!(judge.take_probe_request() && !judge.take_probe_request());
    }

    #[test]
    fn failures_of_one_kind_count_until_it_mostly_succeeds_or_rests() {
        let (watch, mut judge) = (DiskWatch::default(), DiskJudge::default());
        let mut is_failing_after = |errno, file, successes_count| {
            for _ in 0..2 * DISK_FAILURES_MAX_COUNT {
                (0..successes_count).for_each(|_| end(&watch, Operation::Read, (true, file), None));
                end(&watch, Operation::Read, (true, file), Some(errno));
                end(&watch, Operation::Read, (false, 0), None);
            }
            judge.observe(&watch, TICK);
            judge.fault().is_some()
        };
        assert!(!is_failing_after(libc::ENOSPC, 0, 0) && !is_failing_after(libc::EIO, 7, 0));
        assert!(is_failing_after(libc::EIO, 0, 0) && !is_failing_after(libc::EIO, 0, 10));
        assert!(is_failing_after(libc::EPERM, 0, 1));
        pass(&mut judge, &watch, DISK_FAILURES_MEMORY);
        assert_eq!(judge.fault(), None);
    }
}
