//! A flow after a loss of data: a person decides about each source that it may have delivered.
//!
//! Any node can disable a flow, with the time of the loss in the reason. Enabling clears the reason, so the home node
//! copies that time into a row first. A job is *in doubt* until its [`FlowJob::cleared_loss`] is that time. So each
//! further loss puts all jobs in doubt again, without a write.
//!
//! Marking the files once would miss those that a mirror brings back later, and those beyond a full queue. Times at a
//! partner prove nothing, so the first listing stores a row for each remote source. A fetch in doubt cannot be
//! confirmed, because that could delete the partner's copy of a lost result.
//!
//! # Layout
//!
//! The keys begin with that of the flow:
//!
//! - `w`: time of the last loss in Unix milliseconds, as JSON.
//! - `n`: the same time, once a complete listing of the remote source has stored its rows `q`.
//! - `q`, ID of a remote source (16), without a value: that listing has shown the source, and its job has not ended.

use filegrid_auth::RegistryWriter;
use filegrid_base::error::Error;
use filegrid_base::trusted_clock;
use filegrid_common::calendar::{parse_rfc3339, rfc3339};
use filegrid_common::cluster_version::Level;
use filegrid_common::registry::{RegistryCommand, Resource, ResourceChange, ResourceKind};
use filegrid_jobs::{JobKey, rows};
use filegrid_store::Consumer;
use filegrid_tree::{AssociationId, FileRow, View};

use crate::context::FlowContext;
use crate::failure::Interruption;
use crate::flow::Flow;
use crate::forget::short;
use crate::job::{DOUBTED_ROW, FlowJob, FlowJobState, JobId, LOSS_LISTED_ROW, LOSS_ROW, rows_of, written_at};
use crate::limits::{ADOPTION_DOUBT_MS, FORGET_AFTER_MS};
use crate::memory::{FlowRecord, Memory, RowChange};

/// Reason of a stopped flow before and after the time of the loss.
///
/// The registry stores it, and the text identifies the cause.
const REASON: (&str, &str) = (
    "the node has lost its data before ",
    "; enable the flow, then decide its uncertain jobs",
);
/// Reason below the cluster version 0.5, where a node that ignores the rows may take over.
const UNDATED_REASON: &str = "the node has lost its data, so the flow would take every source again; remove those \
                              that it has taken, then enable the flow";
/// Reason of a job in doubt.
pub(crate) const FORGOTTEN: &str = "the flow may have processed the file before the node lost its data";

fn time_in_reason(flow: &Resource) -> Option<i64> {
    parse_rfc3339(
        flow.disabled_reason
            .strip_prefix(REASON.0)?
            .strip_suffix(REASON.1)?,
    )
}

/// Returns true if a flow is disabled because it has lost some of its memory.
#[must_use]
pub fn is_stopped_by_loss(flow: &Resource) -> bool {
    !flow.enabled && (flow.disabled_reason == UNDATED_REASON || time_in_reason(flow).is_some())
}

fn reason_for(lost_at_ms: Option<i64>) -> String {
    let dated = |at| format!("{}{}{}", REASON.0, rfc3339(at), REASON.1);
    lost_at_ms.map_or_else(|| UNDATED_REASON.to_owned(), dated)
}

pub(crate) async fn stop_by_loss(
    registrar: &RegistryWriter,
    JobKey { association, id }: JobKey,
    lost_at_ms: Option<i64>,
) -> Result<(), Error> {
    let change = ResourceChange {
        enabled: Some(false),
        disabled_reason: Some(reason_for(lost_at_ms)),
        ..ResourceChange::default()
    };
    let command = RegistryCommand::UpdateResource {
        association,
        id,
        change,
    };
    registrar.submit(command).await.map(drop)
}

/// Disables the flows that are older than a loss of data, since they would repeat their jobs.
///
/// # Errors
///
/// If the metadata cluster does not accept that.
pub async fn disable_after_loss(
    registrar: &RegistryWriter,
    association: AssociationId,
    lost_at_ms: i64,
) -> Result<(), Error> {
    let registry = registrar.current();
    let time = (registry.cluster_version() >= Level::V0_5).then_some(lost_at_ms);
    let (flows, reason) = (
        registry.resources_of(association, ResourceKind::Flow),
        reason_for(time),
    );
    let keys: Vec<_> = flows
        .filter(|flow| flow.disabled_reason != reason && flow.created_at < lost_at_ms)
        .map(|flow| JobKey::of(flow))
        .collect();
    for key in keys {
        stop_by_loss(registrar, key, time).await?;
    }
    Ok(())
}

fn read_time(view: &dyn View, flow: JobKey, kind: u8) -> Result<Option<i64>, Error> {
    rows::read(view, &flow.row(Consumer::Flow, &[kind]))
}

fn time_row(flow: JobKey, kind: u8, time_ms: i64) -> Result<RowChange, Error> {
    Ok((flow.row(Consumer::Flow, &[kind]), Some(rows::encode(&time_ms)?)))
}

/// Stores the loss that has stopped a flow, if there is one, with its time.
///
/// The flow may be deleted before it has run again, and an equal flow must still learn of the loss.
pub(crate) async fn store_loss(context: &FlowContext, flow: &Resource) -> Result<(), Error> {
    if !is_stopped_by_loss(flow) {
        return Ok(());
    }
    let (view, key, mut changes) = (context.client.view(), JobKey::of(flow), Vec::new());
    if let Some(at) = time_in_reason(flow)
        && read_time(view.as_ref(), key, LOSS_ROW)? != Some(at)
    {
        changes.push(time_row(key, LOSS_ROW, at)?);
    }
    if let Some(mut record) = FlowRecord::read(view.as_ref(), key)?.filter(|record| !record.is_lost) {
        record.is_lost = true;
        changes.push((FlowRecord::key(key), Some(rows::encode(&record)?)));
    }
    drop(view);
    if !changes.is_empty() {
        context.events.write(key.association, changes).await?;
    }
    Ok(())
}

/// Last loss of a flow.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Loss {
    /// Its time in Unix milliseconds; `None` without a loss.
    pub(crate) at: Option<i64>,
    /// True if it is the loss of a relative, which has left no remote source in doubt.
    is_decided: bool,
}

impl Loss {
    /// Reads the loss of a flow. A new flow inherits the gaps in its relatives' memory.
    pub(crate) fn read(view: &dyn View, flow: JobKey, memory: &Memory) -> Result<Self, Error> {
        let mut loss = Self {
            at: read_time(view, flow, LOSS_ROW)?,
            is_decided: false,
        };
        if !memory.is_first || loss.at.is_some() {
            return Ok(loss);
        }
        for relative in memory.relatives(view)? {
            let theirs = FlowRecord::read(view, relative.key)?.unwrap_or_default();
            if theirs.is_lost || theirs.from == memory.record.from {
                let (at, (first, end)) = (
                    read_time(view, relative.key, LOSS_ROW)?,
                    rows_of(relative.key, DOUBTED_ROW),
                );
                let is_decided = read_time(view, relative.key, LOSS_LISTED_ROW)? == at
                    && rows::keys_between(view, &first, &end, 1)?.is_empty();
                loss = loss.max(Self { at, is_decided });
            }
        }
        Ok(loss)
    }

    /// Returns the rows that a new flow stores with its record.
    pub(crate) fn first_rows(self, flow: JobKey) -> Result<Vec<RowChange>, Error> {
        let times = [
            (LOSS_ROW, self.at),
            (LOSS_LISTED_ROW, self.at.filter(|_| self.is_decided)),
        ];
        times
            .into_iter()
            .filter_map(|(kind, at)| Some(time_row(flow, kind, at?)))
            .collect()
    }

    /// Returns true if the flow may have finished a job, and forgotten that.
    pub(crate) fn doubts(self, job: &FlowJob) -> bool {
        self.at.is_some() && job.cleared_loss != self.at
    }

    /// Returns true for a job in doubt that is not uncertain yet.
    pub(crate) fn must_report(self, job: &FlowJob) -> bool {
        self.doubts(job) && job.state != FlowJobState::Uncertain
    }

    /// Returns the time of the loss if a local file has arrived after it.
    pub(crate) fn cleared_by(self, file: &FileRow) -> Option<i64> {
        // A recovered file keeps its time of writing, even with a new version. An adopted one has only its `mtime`.
        self.at.filter(|at| {
            written_at(file) >= *at && (!file.is_adopted() || file.mtime >= at + ADOPTION_DOUBT_MS)
        })
    }
}

impl Flow<'_> {
    /// Returns the row that ends the first listing after a loss; `None` unless that listing is due.
    ///
    /// Partners choose the times of their files, so only the absence from that listing proves that a file is new.
    pub(crate) fn first_listing_row(&self, view: &dyn View) -> Result<Option<RowChange>, Error> {
        let Some(at) = self.loss.at.filter(|_| self.plan.is_fetching()) else {
            return Ok(None);
        };
        let is_due = read_time(view, self.key, LOSS_LISTED_ROW)? != Some(at);
        is_due
            .then(|| time_row(self.key, LOSS_LISTED_ROW, at))
            .transpose()
    }

    /// Forgets the doubts about absent remote sources long after the loss. `present` is sorted.
    pub(crate) async fn forget_doubts(
        &self,
        present: &[u64],
        pace: &impl AsyncFn(),
    ) -> Result<(), Interruption> {
        if self
            .loss
            .at
            .is_none_or(|at| trusted_clock::now().earliest_ms() - at < FORGET_AFTER_MS)
        {
            return Ok(());
        }
        let revise = |_: &dyn View, key: &[u8], _: &[u8]| {
            let is_absent = JobId::in_key(key).is_some_and(|id| present.binary_search(&short(id)).is_err());
            Ok(is_absent.then(|| (key.to_vec(), None)))
        };
        self.revise_rows(DOUBTED_ROW, revise, pace).await
    }
}
