//! A fault of the partner that outlasts the job which has met it.
//!
//! Withdrawing the last waiting file repairs nothing. The flow keeps the fault, and probes the partner while it has no
//! file to try, so that a monthly delivery does not stay red until the next month.
//!
//! # Layout
//!
//! After the key of the flow: `f`: [`Outage`] as JSON. It is stored with the end of that job.

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_jobs::{Fault, JobKey, JobState, Subject, rows};
use filegrid_store::Consumer;
use filegrid_targets::PartnerError;
use filegrid_tree::View;
use serde::{Deserialize, Serialize};

use crate::failure::Interruption;
use crate::flow::Flow;
use crate::job::{FlowJob, FlowJobState, OUTAGE_ROW};
use crate::limits::{JOB_BACKOFF, RETRIES_MS, pause_ms};
use crate::memory::RowChange;

/// Failed deliveries after which the partner has not replied.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Outage {
    /// Time of the first failure in Unix milliseconds.
    since: i64,
    reason: String,
}

fn key_of(flow: JobKey) -> Vec<u8> {
    flow.row(Consumer::Flow, &[OUTAGE_ROW])
}

impl Outage {
    /// Returns the outage for which a job waits, or which has used up its retries.
    pub(crate) fn met_by(job: &FlowJob) -> Option<Self> {
        let ((step, reason), since) = (job.failure.as_ref()?, job.first_failed_at?);
        let is_exhausted = job.attempts > 1 && clock::now_ms() - since >= RETRIES_MS;
        (step == "deliver" && (job.state == FlowJobState::Waiting || is_exhausted)).then(|| Self {
            since,
            reason: reason.clone(),
        })
    }

    pub(crate) fn read(view: &dyn View, flow: JobKey) -> Result<Option<Self>, Error> {
        rows::read(view, &key_of(flow))
    }

    pub(crate) fn fault(&self) -> Fault {
        let cause = format!("the last delivery has failed: {}", self.reason);
        let remedy = "remove the cause; the flow checks the partner by itself";
        Fault {
            stage: Some("deliver".to_owned()),
            since: Some(self.since),
            ..Fault::new(Subject::Target, JobState::Failing, cause, remedy)
        }
    }
}

/// Times of a flow's probes, in Unix milliseconds.
#[derive(Debug, Default)]
pub(crate) struct ProbeTimes {
    /// `None` while the flow is known to have no outage, or a probe runs.
    pub(crate) due_at: Option<i64>,
    failures: u32,
}

impl ProbeTimes {
    /// Plans the next probe after one has ended.
    pub(crate) fn end(&mut self, has_failed: bool, now_ms: i64) {
        self.failures = if has_failed {
            self.failures.saturating_add(1)
        } else {
            0
        };
        if has_failed {
            self.due_at
                .get_or_insert(now_ms + pause_ms(&JOB_BACKOFF, self.failures));
        }
    }
}

impl Flow<'_> {
    pub(crate) fn has_outage(&self) -> Result<bool, Error> {
        Ok(self.context.client.view().get(&key_of(self.key), &mut |_| {})?)
    }

    /// Returns the change of the row at the end of a job, which has `met` an outage or not.
    pub(crate) fn outage_row(
        &self,
        is_success: bool,
        met: Option<&Outage>,
    ) -> Result<Option<RowChange>, Error> {
        if self.plan.settings.to.target.is_none() || (!is_success && met.is_none()) {
            return Ok(None);
        }
        Ok(match (is_success, self.has_outage()?, met) {
            (true, true, _) => Some((key_of(self.key), None)),
            (false, false, Some(outage)) => Some((key_of(self.key), Some(rows::encode(outage)?))),
            _ => None,
        })
    }

    /// Ends the outage if the partner replies, or if the flow has no partner any more.
    pub(crate) async fn probe(&self) -> Result<(), Interruption> {
        if let Some(target) = self.plan.settings.to.target {
            match self.partner(target)?.probe().await {
                Err(PartnerError::Login(reason)) => return Err(Interruption::Login(reason)),
                Err(error) if !error.is_refusal() => return Err(error.into()),
                // A drop box forbids all look-ups.
                Ok(()) | Err(_) => {}
            }
        }
        let removal = vec![(key_of(self.key), None)];
        Ok(self.context.events.write(self.key.association, removal).await?)
    }
}
