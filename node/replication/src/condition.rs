//! What a replica knows of itself, and reports to its primary and to the members.

use std::sync::Arc;
use std::time::{Duration, Instant};

use filegrid_base::metrics::{RaisedFault, ReplicaFault};
use filegrid_meta::node_api::{ReplicaReport, StoredCopy};
use parking_lot::Mutex;

use crate::limits::{SICK_DISK_TIME, SICK_DISK_TIME_MAX};
use crate::system;

/// State of one replica. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Condition(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    report: ReplicaReport,
    /// True while it serves, or executes the operations of its primary.
    is_current: bool,
    /// True if `report.copy` needs no new reading.
    is_read: bool,
    /// True while the disk of this primary does not work.
    has_fault: bool,
    /// End and length of the time for which the disk counts as sick, because the replica has given way.
    sick: Option<(Instant, Duration)>,
    /// Number of blobs that its primary has restored in its epoch.
    restored_count: u64,
    disk_alarm: Option<RaisedFault>,
    files_alarm: Option<RaisedFault>,
}

fn set_alarm(alarm: &mut Option<RaisedFault>, fault: ReplicaFault, is_raised: bool) {
    if is_raised != alarm.is_some() {
        *alarm = is_raised.then(|| fault.raise());
    }
}

impl Condition {
    /// Returns the report, and updates the alarms.
    pub(crate) fn report(&self) -> ReplicaReport {
        let state = &mut *self.0.lock();
        let is_sick = state.has_fault || state.sick.is_some_and(|(end, _)| system::now() < end);
        state.report.has_sick_disk = is_sick;
        set_alarm(&mut state.disk_alarm, ReplicaFault::SickDisk, is_sick);
        let lacks_files = state.report.is_serving && state.report.missing_files > Some(0);
        set_alarm(&mut state.files_alarm, ReplicaFault::MissingFiles, lacks_files);
        state.report.clone()
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut ReplicaReport)) {
        change(&mut self.0.lock().report);
    }

    /// Notes that the replica begins or ceases to get each change of its group.
    pub(crate) fn set_current(&self, is_current: bool) {
        let mut state = self.0.lock();
        if is_current {
            (state.report.copy, state.report.failure, state.report.has_lost) = (None, None, false);
            state.is_read = false;
        }
        state.is_current = is_current;
    }

    /// Forgets what was known of the files.
    pub(crate) fn forget_files(&self) {
        let mut state = self.0.lock();
        (state.report.missing_files, state.report.is_whole, state.is_read) = (None, false, false);
    }

    /// Returns true if the caller must read the directory for [`Self::set_copy`].
    pub(crate) fn begin_reading(&self) -> bool {
        let mut state = self.0.lock();
        !state.is_current && !std::mem::replace(&mut state.is_read, true)
    }

    pub(crate) fn set_copy(&self, copy: Option<StoredCopy>) {
        let mut state = self.0.lock();
        if state.is_read {
            state.report.copy = copy;
        }
    }

    /// Notes the result of a search for missing blobs.
    ///
    /// It `is_final` if no other replica in sync has one of them.
    pub(crate) fn set_missing(&self, count: usize, is_final: bool) {
        self.update(|report| {
            (report.missing_files, report.is_whole) = (Some(count as u64), count == 0 || is_final)
        });
    }

    pub(crate) fn lacks_nothing(&self) -> bool {
        self.0.lock().report.missing_files == Some(0)
    }

    pub(crate) fn set_fault(&self, has_fault: bool) {
        self.0.lock().has_fault = has_fault;
    }

    /// Notes that the replica has given up its role because of its disk.
    ///
    /// A disk that does so again waits longer.
    pub(crate) fn note_given_way(&self) {
        let (mut state, now) = (self.0.lock(), system::now());
        let recent = state.sick.filter(|(end, _)| now < *end + SICK_DISK_TIME_MAX);
        let time = recent.map_or(SICK_DISK_TIME, |(_, time)| SICK_DISK_TIME_MAX.min(4 * time));
        state.sick = Some((now + time, time));
    }

    pub(crate) fn restored_count(&self) -> u64 {
        self.0.lock().restored_count
    }

    pub(crate) fn set_restored_count(&self, count: u64) {
        self.0.lock().restored_count = count;
    }
}
