//! Decides when the faults of a job, and their end, cause events. It has no clock and writes nothing.
//!
//! A fault is visible at once, but causes an event only when it lasts. Most faults end with the next retry, and a mail
//! for each one would hide the others.
//!
//! A failing job counts as recovered only after a success. A restart, an edit or enabling the job removes its fault
//! from memory, although the job has not tried again.
//!
//! A reminder has its own event type, because programs may open a ticket for each `job.stuck`.
//!
//! # Layout
//!
//! One row for each job that has succeeded or was reported, under its key: [`StoredHealth`] as JSON. Version 0.4
//! ignores the field `faults`, and drops it when it writes the row.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use filegrid_base::error::Error;
use filegrid_common::calendar::DAY_MS;
use filegrid_store::Consumer;
use filegrid_tree::View;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::health::{Fault, FaultKind, JobHealth, JobState, Subject};
use crate::rows::{self, JobKey};

/// Time by which the stored success of a job may lag. Each update is a write of the log.
const SUCCESS_LAG_MS: i64 = 10 * 60_000;
/// Time that a job gets to meet a fault again after a restart, a stop or a retry.
const SETTLE_MS: i64 = 5 * 60_000;

/// Part of a job's health that outlasts a restart or failover. Times are in Unix milliseconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StoredHealth {
    /// Time of a recent success.
    pub last_success_at: Option<i64>,
    /// State and beginning of the gravest fault that has an event; `None` once the job has recovered.
    pub reported: Option<(JobState, i64)>,
    /// Faults that must end before the job has recovered.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    faults: Vec<StoredFault>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredFault {
    kind: FaultKind,
    since: i64,
    /// Time of its last event; `None` if it has had none.
    reported_at: Option<i64>,
    needs_success: bool,
    /// True if version 0.4 has reported it, and so only the state in `kind` is known.
    is_unidentified: bool,
}

impl StoredFault {
    fn matches(&self, fault: &Fault) -> bool {
        // A stopped target is `failing` while it may try once more, which is no further fault.
        let is_stopped_target = self.kind.is_refusal() && self.kind.state == JobState::Stopped;
        self.kind == fault.kind() || (is_stopped_target && fault.is_refusal() && self.kind.id == fault.id)
    }
}

impl StoredHealth {
    /// Returns the key of the row of a job.
    #[must_use]
    pub fn row(key: JobKey) -> Vec<u8> {
        key.row(Consumer::JobHealth, &[])
    }

    /// Reads the row of a job, or returns the default.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn read(view: &dyn View, key: JobKey) -> Result<Self, Error> {
        Ok(rows::read(view, &Self::row(key))?.unwrap_or_default())
    }

    /// Returns the beginnings of the reported faults.
    pub(crate) fn beginnings(&self, open: &[Fault]) -> BTreeMap<FaultKind, i64> {
        let faults = self.identify(open).into_iter();
        let reported = faults.filter(|fault| fault.reported_at.is_some());
        reported.map(|fault| (fault.kind, fault.since)).collect()
    }

    /// Returns the stored faults. A report by version 0.4 stands for the gravest matching fault.
    fn identify(&self, open: &[Fault]) -> Vec<StoredFault> {
        let mut faults = self.faults.clone();
        if let Some((state, since)) = self.reported.filter(|_| faults.is_empty()) {
            faults.push(StoredFault {
                kind: FaultKind {
                    subject: Subject::Job,
                    id: None,
                    state,
                    stage: None,
                },
                since,
                reported_at: Some(since),
                needs_success: state == JobState::Failing,
                is_unidentified: true,
            });
        }
        for stored in faults.iter_mut().filter(|stored| stored.is_unidentified) {
            let is_stop = stored.kind.state == JobState::Stopped;
            if let Some(fault) = open
                .iter()
                .find(|fault| (fault.state == JobState::Stopped) == is_stop)
            {
                (stored.kind, stored.is_unidentified) = (fault.kind(), false);
            }
        }
        faults
    }
}

/// A job at one moment.
#[derive(Clone, Copy)]
pub struct Observation<'a> {
    /// Its health.
    pub health: &'a JobHealth,
    /// Time just before the health was read, in Unix milliseconds.
    pub now_ms: i64,
    /// False for a job without attempts that could succeed, such as a key.
    pub makes_attempts: bool,
    /// False if the node or a user has disabled the job.
    pub is_enabled: bool,
    /// False while the cluster version has no reminders.
    pub may_remind: bool,
    /// Targets and keys whose own reminders stand for those of this job.
    pub reminded: &'a [Uuid],
}

impl Observation<'_> {
    fn needs_success(&self, fault: &Fault) -> bool {
        let has_given_up = fault.state == JobState::Stopped && !self.is_enabled;
        self.makes_attempts && (fault.state == JobState::Failing || fault.is_refusal() || has_given_up)
    }

    fn reminds_of(&self, fault: &Fault) -> bool {
        let is_shared = fault.is_refusal() || fault.subject == Subject::Key;
        let has_reminder = is_shared && fault.id.is_some_and(|id| self.reminded.contains(&id));
        self.may_remind && !has_reminder
    }

    /// Returns true if the job does not get far enough to meet its other faults.
    fn hides_faults(&self) -> bool {
        self.health.faults.iter().any(|fault| {
            matches!(
                (fault.subject, fault.state),
                (_, JobState::Stopped) | (Subject::Job, JobState::Failing)
            )
        })
    }
}

/// Event about a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Report<'a> {
    /// The fault has stopped the job, or has made it stuck.
    Begun(&'a Fault),
    /// The fault has lasted for another day.
    Reminder(&'a Fault),
    /// All faults have ended.
    Recovered,
}

#[derive(Debug, Clone, Copy)]
struct Sighting {
    /// Last time at which the fault is known to have been open. Only a later success counts.
    seen_at: i64,
    /// Time since which the job could have shown the fault, but has not.
    absent_since: i64,
    /// True if the job has been restarted or stopped since, and may have forgotten the fault.
    is_interrupted: bool,
}

impl Sighting {
    /// Returns true if a fault that the job does not show has really ended.
    fn has_ended(self, stored: &StoredFault, job: &Observation<'_>) -> bool {
        let is_new = |time_ms: Option<i64>| time_ms > Some(self.seen_at);
        let is_settled = job.now_ms - self.absent_since >= SETTLE_MS;
        let is_gone = is_settled || !self.is_interrupted;
        is_new(job.health.last_success_at)
            || match (stored.kind.subject, stored.kind.state) {
                (Subject::File, _) if job.health.owed.is_some_and(|owed| owed.count == 0) => is_gone,
                // A retry removes the fault before its attempt has a result.
                (Subject::File, _) => is_settled && !stored.needs_success,
                _ if is_new(job.health.listed_at) => true,
                _ if stored.needs_success => false,
                // No restart hides such a stop.
                (Subject::Job, JobState::Stopped) => true,
                _ => is_gone,
            }
    }
}

/// What this node has seen of a job's stored faults. A restart or failover begins with the default.
#[derive(Debug, Default)]
pub struct FaultWatch(BTreeMap<FaultKind, Sighting>);

impl FaultWatch {
    /// Returns the next row of a job, and the events that must be stored in one step with that row.
    pub fn decide<'a>(
        &mut self,
        old: &StoredHealth,
        job: &Observation<'a>,
    ) -> (StoredHealth, Vec<Report<'a>>) {
        let (mut new, mut reports) = (StoredHealth::default(), Vec::new());
        self.0
            .retain(|kind, _| old.faults.iter().any(|stored| stored.kind == *kind));
        if job.health.state != JobState::Disabled {
            let mut faults = old.identify(&job.health.faults);
            faults.retain_mut(|stored| self.remains(stored, old, job));
            for fault in &job.health.faults {
                reports.extend(self.note(&mut faults, fault, job));
            }
            if faults.is_empty() {
                reports.extend(old.reported.map(|_| Report::Recovered));
            } else {
                let reported = faults.iter().filter(|stored| stored.reported_at.is_some());
                new.reported = reported
                    .map(|stored| (stored.kind.state, stored.since))
                    .max()
                    .or(old.reported);
            }
            if new.reported.is_some() {
                new.faults = faults;
            }
        }
        new.last_success_at = old.last_success_at;
        let success = job.health.last_success_at;
        if new != *old || success > old.last_success_at.map(|time_ms| time_ms + SUCCESS_LAG_MS) {
            new.last_success_at = success;
        }
        (new, reports)
    }

    /// Returns false if a stored fault has ended.
    fn remains(&mut self, stored: &mut StoredFault, old: &StoredHealth, job: &Observation<'_>) -> bool {
        if job.health.faults.iter().any(|fault| stored.matches(fault)) {
            return true;
        }
        let sighting = self.0.entry(stored.kind.clone()).or_insert(Sighting {
            seen_at: old
                .last_success_at
                .max(stored.reported_at)
                .unwrap_or(0)
                .max(stored.since),
            absent_since: job.now_ms,
            is_interrupted: true,
        });
        let is_stop = stored.kind.state == JobState::Stopped;
        if !is_stop && job.hides_faults() {
            (sighting.absent_since, sighting.is_interrupted) = (job.now_ms, true);
            return true;
        }
        if sighting.has_ended(stored, job) {
            return false;
        }
        if is_stop && stored.kind.subject == Subject::Job {
            // The job was enabled. It still owes a success, but its next stop needs another event.
            stored.reported_at = None;
        }
        true
    }

    /// Notes an open fault, and returns the event that is due for it.
    fn note<'a>(
        &mut self,
        faults: &mut Vec<StoredFault>,
        fault: &'a Fault,
        job: &Observation<'_>,
    ) -> Option<Report<'a>> {
        let now_ms = job.now_ms;
        if !faults.iter().any(|stored| stored.matches(fault)) {
            // A stop replaces the `failing` form of the same refusal.
            faults.retain(|stored| {
                !(fault.is_refusal() && stored.kind.is_refusal() && stored.kind.id == fault.id)
            });
            faults.push(StoredFault {
                kind: fault.kind(),
                since: fault.since.unwrap_or(now_ms),
                reported_at: None,
                needs_success: false,
                is_unidentified: false,
            });
        }
        let stored = faults.iter_mut().find(|stored| stored.matches(fault))?;
        stored.needs_success = job.needs_success(fault);
        let sighting = Sighting {
            seen_at: now_ms,
            absent_since: now_ms,
            is_interrupted: false,
        };
        self.0.insert(stored.kind.clone(), sighting);
        let is_stuck = job.health.is_stuck_by(fault, now_ms) && !self.follows_refusal(fault, now_ms);
        let report = match stored.reported_at {
            None if is_stuck || fault.state == JobState::Stopped => {
                stored.since = fault.since?;
                Report::Begun(fault)
            }
            // The clock may have been set back.
            Some(last_ms) if (now_ms - last_ms).abs() >= DAY_MS && job.reminds_of(fault) => {
                Report::Reminder(fault)
            }
            _ => return None,
        };
        stored.reported_at = Some(now_ms);
        Some(report)
    }

    /// Returns true for failed attempts that a refusal explains. They remain until their next retry.
    fn follows_refusal(&self, fault: &Fault, now_ms: i64) -> bool {
        matches!(fault.subject, Subject::Job | Subject::Target)
            && fault.state == JobState::Failing
            && !fault.is_refusal()
            && self
                .0
                .iter()
                .any(|(kind, last)| kind.is_refusal() && now_ms - last.seen_at < SETTLE_MS)
    }
}
