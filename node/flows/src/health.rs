//! The open faults of a flow. Its health, its mails and `flow.stuck` all follow from this one list.

use std::collections::BTreeMap;

use filegrid_jobs::{Fault, JobHealth, JobState, Subject};

use crate::job::{FlowJob, FlowJobState};
use crate::outage::Outage;
use crate::plan::FlowPlan;
use crate::refusal::REFUSED_ENDING;
use crate::status::FlowBoard;

const RETRIES: &str = "remove the cause; the flow tries again by itself";

/// Reason for which a file waits, although nothing has failed.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Wait {
    /// Its sender keeps changing it, or no job before it ends.
    Turn,
    /// It differs in each listing of the partner.
    Changing,
    /// Its marker is missing or used.
    Marker,
}

impl Wait {
    /// Returns the fault of overdue files, with the time and the path below `from` of the first.
    pub(crate) fn fault(self, plan: &FlowPlan, (since, below): (i64, &str), files: usize) -> Fault {
        let (state, stage, text, remedy) = match self {
            Self::Turn => (
                JobState::Failing,
                "wait",
                "waits for its sender, or for other jobs",
                RETRIES,
            ),
            Self::Changing => (
                JobState::Failing,
                "fetch",
                "has another size or time in each listing, so it is not fetched",
                RETRIES,
            ),
            Self::Marker => (
                JobState::Blocked,
                "marker",
                "has no marker of its own, so it is not taken",
                "ask the sender for the marker, or remove the file",
            ),
        };
        Fault {
            stage: Some(stage.to_owned()),
            since: Some(since),
            files: files as u64,
            ..Fault::new(
                Subject::File,
                state,
                format!("{} {text}", plan.shown_source(below)),
                remedy,
            )
        }
    }
}

/// Returns the fault of a job with a failure.
fn of_job(plan: &FlowPlan, job: &FlowJob, files: u64) -> Fault {
    let ((stage, reason), file) = (
        job.failure.clone().unwrap_or_default(),
        plan.shown_source(&job.path),
    );
    let (subject, cause) = match stage.as_str() {
        _ if job.is_forgotten => (Subject::File, format!("cannot continue with {file}: {reason}")),
        "fetch" | "deliver" => (Subject::Target, format!("cannot {stage} {file}: {reason}")),
        _ => (
            Subject::File,
            format!("the step {stage} fails for {file}: {reason}"),
        ),
    };
    let (subject, state, remedy) = match job.state {
        FlowJobState::Waiting | FlowJobState::Running => (subject, JobState::Failing, RETRIES),
        FlowJobState::Failed => (
            Subject::File,
            JobState::Blocked,
            "remove the cause and retry the job, or give it up",
        ),
        FlowJobState::Uncertain if plan.settings.target().is_none() && job.is_forgotten => (
            Subject::File,
            JobState::Blocked,
            "look for the results, then retry the job or give it up",
        ),
        FlowJobState::Uncertain if !plan.is_fetching() => (
            Subject::File,
            JobState::Blocked,
            "ask the partner, then confirm the job or retry it",
        ),
        FlowJobState::Uncertain => (
            Subject::File,
            JobState::Blocked,
            "ask the partner, then retry the job or give it up",
        ),
    };
    Fault {
        stage: Some(stage),
        since: job.first_failed_at,
        files,
        ..Fault::new(subject, state, cause, remedy)
    }
}

impl FlowBoard {
    /// Returns the faults of the jobs and the searches. Jobs with equal state and stage share one.
    pub(crate) fn faults(&self, plan: &FlowPlan) -> Vec<Fault> {
        let mut groups = BTreeMap::new();
        for (_, job, _) in self.queue.after(0) {
            if let Some((stage, _)) = &job.failure {
                let (oldest, count) = groups.entry((job.state as u8, stage)).or_insert((job, 0));
                *oldest = std::cmp::min_by_key(*oldest, job, |job| job.first_failed_at);
                *count += 1;
            }
        }
        let mut faults: Vec<_> = groups
            .into_values()
            .map(|(job, count)| of_job(plan, job, count))
            .collect();
        faults.sort_by_key(|fault| (fault.state == JobState::Failing, fault.since));
        let subject = if plan.is_fetching() {
            Subject::Target
        } else {
            Subject::Job
        };
        if let Some(cause) = &self.last_error
            && !faults.iter().any(|fault| fault.subject == subject)
        {
            faults.push(Fault {
                stage: Some("fetch".to_owned()),
                since: self.failing_since,
                ..Fault::new(subject, JobState::Failing, cause, RETRIES)
            });
        }
        faults.extend(self.overdue.iter().cloned());
        faults.extend(self.awaited_mirror.map(|id| {
            let cause =
                format!("the mirror {id} fails, and has not compared its objects since the node started");
            let remedy =
                "repair or disable that mirror; otherwise the flow continues an hour after the start";
            Fault::new(Subject::Job, JobState::Failing, cause, remedy)
        }));
        faults
    }

    /// Returns the health of a flow that the registry may stop, and whose destination may have vanished.
    pub(crate) fn health(
        &self,
        plan: &FlowPlan,
        stopped_reason: Option<&str>,
        vanished_at: Option<i64>,
        outage: Option<&Outage>,
    ) -> JobHealth {
        let stopped = stopped_reason.or(self.stopped_reason.as_deref()).map(|reason| {
            match reason.strip_suffix(REFUSED_ENDING) {
                Some(cause) => Fault::new(
                    Subject::Target,
                    JobState::Stopped,
                    cause,
                    "correct the target; the flow then continues by itself",
                ),
                None => Fault::new(
                    Subject::Job,
                    JobState::Stopped,
                    reason,
                    "remove the cause and enable it, or take it over",
                ),
            }
        });
        let of_directory = |stage: &str, cause, remedy, since| Fault {
            stage: Some(stage.to_owned()),
            since,
            ..Fault::new(Subject::Directory, JobState::Blocked, cause, remedy)
        };
        let moved = self.is_source_moved.then(|| {
            let cause = format!(
                "the source directory {} was moved or renamed",
                plan.shown_source("")
            );
            of_directory(
                "read",
                cause,
                "give the flow the new path, or create the directory again",
                None,
            )
        });
        let vanished = vanished_at.map(|at| {
            let cause = format!(
                "the directory {} had vanished at the partner, so the flow creates it again",
                plan.to
            );
            of_directory(
                "deliver",
                cause,
                "ask the partner, then correct the destination, or run the flow to accept it",
                Some(at),
            )
        });
        let mut others = self.faults(plan);
        if let Some(outage) = outage.map(Outage::fault) {
            match others.iter_mut().find(|fault| fault.subject == Subject::Target) {
                Some(fault) => fault.since = fault.since.min(outage.since),
                None => others.push(outage),
            }
        }
        // A stopped flow tries nothing again.
        others.retain(|fault| stopped.is_none() || fault.state != JobState::Failing);
        let faults = [stopped, moved, vanished]
            .into_iter()
            .flatten()
            .chain(others)
            .map(|fault| Fault {
                id: plan
                    .settings
                    .target()
                    .filter(|_| fault.subject == Subject::Target),
                ..fault
            });
        let mut owed = self.queue.owed();
        owed.count += self.backlog;
        JobHealth {
            owed: Some(owed),
            listed_at: self.listed_at,
            oldest_waiting_at: self.oldest_waiting_at,
            stuck_after_ms: Some(plan.alert_ms()),
            ..JobHealth::of(faults.collect())
        }
    }
}
