//! A flow and its jobs as clients see them. Times are in Unix milliseconds.

use filegrid_base::page::Page;
use filegrid_jobs::Fault;
use filegrid_tree::TreePath;
use serde::Serialize;
use uuid::Uuid;

use crate::destination::ShownDestination;
use crate::job::FlowJobState;
use crate::limits::PAGE_COUNT;
use crate::plan::FlowPlan;
use crate::queue::JobQueue;
use crate::search::{Candidate, Findings};
use crate::stored_job::message;

/// State of a flow that other threads read.
#[derive(Debug, Default)]
pub(crate) struct FlowBoard {
    pub(crate) queue: JobQueue,
    pub(crate) stopped_reason: Option<String>,
    /// Failing mirror for which the flow waits after the start of the node.
    pub(crate) awaited_mirror: Option<Uuid>,
    pub(crate) last_run_at: Option<i64>,
    pub(crate) next_run_at: Option<i64>,
    /// Failure of the last search.
    pub(crate) last_error: Option<String>,
    /// Time of the first of the searches that have failed in a row.
    pub(crate) failing_since: Option<i64>,
    pub(crate) oldest_waiting_at: Option<i64>,
    pub(crate) stuck_reason: Option<String>,
    pub(crate) skipped: SkippedFiles,
    pub(crate) is_source_moved: bool,
    /// Number of owed files for which the queue has no room.
    pub(crate) backlog: u64,
    /// Faults of the files that wait although nothing has failed.
    pub(crate) overdue: Vec<Fault>,
    /// End of the last listing of a remote source, or of the probe that has ended an outage.
    pub(crate) listed_at: Option<i64>,
}

/// Numbers of the files that a search has left alone, by reason.
#[derive(Debug, Clone, Copy, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SkippedFiles {
    /// They do not match the patterns.
    pub(crate) excluded: u64,
    /// This flow or a relative has finished with them, or they are older than a flow for new files.
    pub(crate) taken: u64,
    /// Their markers are missing.
    pub(crate) unannounced: u64,
    /// They have not stayed unchanged for long enough yet.
    pub(crate) settling: u64,
    /// They have changed between two listings.
    pub(crate) changing: u64,
}

/// State of a flow.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct FlowStatus {
    stopped_reason: Option<String>,
    last_run_at: Option<i64>,
    next_run_at: Option<i64>,
    pub(crate) last_error: Option<String>,
    pub(crate) stuck_reason: Option<String>,
    pub(crate) oldest_waiting_at: Option<i64>,
    skipped: SkippedFiles,
    waiting: u64,
    running: u64,
    pub(crate) failed: u64,
    pub(crate) uncertain: u64,
}

/// An unfinished job.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct FlowJobItem {
    id: String,
    state: FlowJobState,
    path: String,
    size: u64,
    created_at: i64,
    attempts: u32,
    next_attempt_at: Option<i64>,
    step: Option<String>,
    reason: Option<String>,
    message: Option<String>,
    /// Path of the source in `failedPath`.
    moved_to: Option<String>,
    /// True if the source was replaced, and the flow holds it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    held: bool,
}

impl FlowBoard {
    pub(crate) fn new(queue: JobQueue, stopped_reason: Option<String>) -> Self {
        Self {
            queue,
            stopped_reason,
            ..Self::default()
        }
    }

    pub(crate) fn status(&self) -> FlowStatus {
        let mut status = FlowStatus {
            stopped_reason: self.stopped_reason.clone(),
            last_run_at: self.last_run_at,
            next_run_at: self.next_run_at,
            last_error: self.last_error.clone(),
            stuck_reason: self.stuck_reason.clone(),
            oldest_waiting_at: self.oldest_waiting_at,
            skipped: self.skipped,
            ..FlowStatus::default()
        };
        for (_, _, state) in self.queue.after(0) {
            *match state {
                FlowJobState::Waiting => &mut status.waiting,
                FlowJobState::Running => &mut status.running,
                FlowJobState::Failed => &mut status.failed,
                FlowJobState::Uncertain => &mut status.uncertain,
            } += 1;
        }
        status
    }

    /// Returns the jobs after a position, in the order of their arrival.
    pub(crate) fn jobs(
        &self,
        plan: &FlowPlan,
        wanted: Option<FlowJobState>,
        after: u64,
    ) -> Page<FlowJobItem> {
        let mut jobs = self
            .queue
            .after(after)
            .filter(|(_, _, state)| wanted.is_none_or(|wanted| wanted == *state));
        let mut last = after;
        let items = jobs.by_ref().take(PAGE_COUNT).map(|(id, job, state)| {
            last = job.order;
            let (path, (step, reason)) = (plan.shown_source(&job.path), job.failure.clone().unzip());
            FlowJobItem {
                id: id.to_string(),
                state,
                message: message(&path, job),
                path,
                size: job.size,
                created_at: job.created_at,
                attempts: job.attempts,
                next_attempt_at: job.retry_at,
                held: job.held_as().is_some(),
                step,
                reason,
                moved_to: job
                    .moved_to
                    .as_ref()
                    .map(|path| plan.shown(&TreePath::from_walk(path), true)),
            }
        });
        let items = items.collect();
        Page {
            items,
            cursor: jobs.next().map(|_| last.to_string()),
        }
    }
}

/// Files that a flow would take.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct FlowPreview {
    items: Vec<PreviewItem>,
    has_more: bool,
    /// Number of all these files, and the sum of their sizes.
    count: u64,
    bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    destination: Option<ShownDestination>,
    warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
struct PreviewItem {
    path: String,
    size: u64,
    /// Path of the result; `None` if that depends on the content.
    result: Option<String>,
    /// Reason why the result cannot be named.
    error: Option<String>,
}

impl FlowPreview {
    pub(crate) fn new(plan: &FlowPlan, found: &Findings, destination: Option<ShownDestination>) -> Self {
        let describe = |Candidate { id, job, .. }: &Candidate| {
            let mut steps = plan.settings.steps.iter();
            let name = steps.try_fold(job.name().to_owned(), |name, step| step.result_name(&name));
            let path = name.map(|name| plan.result_path(&job.path, &name, &id.to_string(), job.created_at));
            PreviewItem {
                path: plan.shown_source(&job.path),
                size: job.size,
                result: path
                    .iter()
                    .flatten()
                    .map(|path| plan.shown(path, plan.settings.to.target.is_none()))
                    .next(),
                error: path.and_then(Result::err),
            }
        };
        let missing = destination.iter().filter(|shown| shown.exists == Some(false));
        let warnings = missing.map(|ShownDestination { path, .. }| {
            format!("the partner has no directory {path}, so the flow will create it; paths begin at the directory of \
                 the target")
        });
        let new = found.candidates.iter().filter(|candidate| !candidate.is_repeated);
        Self {
            items: new.take(PAGE_COUNT).map(describe).collect(),
            has_more: found.count > PAGE_COUNT as u64,
            count: found.count,
            bytes: found.bytes,
            warnings: warnings.collect(),
            destination,
        }
    }
}
