//! Reports the versions that were replaced or deleted before their delivery, in summary.
//!
//! # Layout
//!
//! After the key of the flow: `v`, version (8, big endian): [`Superseded`] as JSON.
//!
//! # Crash
//!
//! The row is stored with the change that removes the version, and is removed with the event that reports it.

use std::collections::HashSet;
use std::ops::ControlFlow;

use filegrid_base::error::Error;
use filegrid_base::history::ActivityKind;
use filegrid_jobs::{JobKey, rows};
use filegrid_store::Consumer;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::flow::Flow;
use crate::job::{FileFacts, JobId, SUPERSEDED_ROW, rows_of};
use crate::limits::{NAMED_RESULTS_MAX, SUMMARY_INTERVAL_MS};
use crate::memory::RowChange;
use crate::stored_job::SUPERSEDED;

/// Versions in one summary, whose rows are removed in one write.
const SUMMARY_MAX_COUNT: usize = 1000;
/// Time in which the replacements of one batch of uploads gather, or in which a running job may end.
const SUMMARY_DELAY_MS: i64 = 2000;

/// A version that was replaced or deleted before its job had ended.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Superseded {
    /// Path below `from`.
    pub(crate) path: String,
    pub(crate) size: u64,
    pub(crate) is_in_bin: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_deleted: bool,
}

impl Superseded {
    pub(crate) fn row(&self, flow: JobKey, version: u64) -> RowChange {
        let key = [[SUPERSEDED_ROW].as_slice(), &version.to_be_bytes()].concat();
        (flow.row(Consumer::Flow, &key), rows::encode(self).ok())
    }
}

/// Result of [`report`].
#[derive(Debug, Default)]
pub(crate) struct Summary {
    /// True if an event was stored that has room left.
    is_complete: bool,
    /// True if versions wait for the next summary.
    has_more: bool,
}

/// Times of a flow's summaries, in Unix milliseconds.
#[derive(Debug, Default)]
pub(crate) struct SummaryTimes {
    due_at: Option<i64>,
    earliest_at: i64,
    is_running: bool,
}

impl SummaryTimes {
    /// Notes that a version may have been replaced.
    pub(crate) fn request(&mut self, now_ms: i64) {
        self.due_at.get_or_insert(now_ms + SUMMARY_DELAY_MS);
    }

    pub(crate) fn next_time(&self) -> Option<i64> {
        Some(self.due_at.filter(|_| !self.is_running)?.max(self.earliest_at))
    }

    /// Returns true if a summary is due. [`Self::end`] must follow.
    pub(crate) fn begin(&mut self, now_ms: i64) -> bool {
        // A clock that was ahead has planned too far.
        let is_due = self
            .next_time()
            .is_some_and(|at| at <= now_ms || at > now_ms + SUMMARY_INTERVAL_MS);
        if is_due {
            *self = Self {
                is_running: true,
                ..Self::default()
            };
        }
        is_due
    }

    /// Ends a summary; `None` if it has failed.
    pub(crate) fn end(&mut self, summary: Option<&Summary>, now_ms: i64) {
        self.is_running = false;
        if summary.is_some_and(|summary| summary.is_complete) {
            self.earliest_at = now_ms + SUMMARY_INTERVAL_MS;
        }
        if summary.is_none_or(|summary| summary.has_more) {
            self.request(now_ms);
        }
    }
}

/// Stores a summary. `undecided` returns the jobs whose versions the partner may still get, or have.
pub(crate) async fn report(
    flow: &Flow<'_>,
    undecided: impl FnOnce() -> HashSet<JobId>,
) -> Result<Summary, Error> {
    let (undecided, view) = (undecided(), flow.context.client.view());
    let ((first, end), mut found, mut has_more) = (rows_of(flow.key, SUPERSEDED_ROW), Vec::new(), false);
    view.scan(&first, &end, &mut |key, value| {
        let id = JobId::of_version(flow.key, key.last_chunk().copied().map_or(0, u64::from_be_bytes));
        has_more |= undecided.contains(&id) || found.len() == SUMMARY_MAX_COUNT;
        if found.len() == SUMMARY_MAX_COUNT {
            return ControlFlow::Break(());
        }
        found.extend(
            (!undecided.contains(&id)).then(|| (key.to_vec(), id, rows::decode::<Superseded>(value))),
        );
        ControlFlow::Continue(())
    })?;
    let (mut removed, mut versions) = (Vec::new(), Vec::new());
    for (key, id, version) in found {
        removed.push((key, None));
        // A job that was running may have delivered the version after all.
        if let Ok(version) = version
            && flow
                .memory
                .own(view.as_ref(), id, &flow.plan.source_path(&version.path))?
                .is_none()
        {
            versions.push((id, version));
        }
    }
    drop(view);
    let is_complete = !versions.is_empty() && removed.len() < SUMMARY_MAX_COUNT;
    if !removed.is_empty() {
        flow.context
            .events
            .write_activities(flow.key.association, event(flow, &versions), removed)
            .await?;
    }
    Ok(Summary {
        is_complete,
        has_more,
    })
}

/// Returns the record of a summary; nothing for no versions.
fn event(flow: &Flow<'_>, versions: &[(JobId, Superseded)]) -> Vec<u8> {
    let Some((id, first)) = versions.first() else {
        return Vec::new();
    };
    let (plan, count) = (&flow.plan, versions.len());
    let (path, lost) = (
        plan.shown_source(&first.path),
        versions.iter().filter(|(_, version)| !version.is_in_bin).count(),
    );
    let fate = match versions.iter().filter(|(_, version)| version.is_deleted).count() {
        0 => "replaced",
        deleted_count if deleted_count == count => "deleted",
        _ => "replaced or deleted",
    };
    let what = match count {
        1 => format!("A version of {path} was {fate} before its delivery"),
        _ => format!("{count} versions of files such as {path} were {fate} before their delivery"),
    };
    let summary = match lost {
        0 => format!("{what}, and can be restored from the bin"),
        _ => format!("{what}; the bin is off or had no room for {lost}"),
    };
    let ((max_count, max_bytes), mut bytes) = (NAMED_RESULTS_MAX, 0);
    let named = versions.iter().take(max_count).map_while(|(_, version)| {
        let path = plan.shown_source(&version.path);
        bytes += path.len();
        (bytes <= max_bytes).then_some(Superseded { path, ..*version })
    });
    let (kind, facts) = if flow.has_new_events() {
        let files: Vec<_> = named.collect();
        (
            ActivityKind::FlowSuperseded,
            json!({"count": count, "lostCount": lost, "versions": files, "summary": summary}),
        )
    } else {
        let facts = json!({
            "job": id.to_string(), "target": plan.settings.target(), "results": [], "resultCount": 0,
            "source": FileFacts::new(path, first.size, None, None),
            "step": "read", "reason": SUPERSEDED, "message": summary,
        });
        (ActivityKind::FlowFailed, facts)
    };
    flow.event_of_file(kind, facts, plan.source_path(&first.path).as_str(), None)
}
