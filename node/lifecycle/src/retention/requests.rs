//! Requests of users: the state of a rule, and records of runs.

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::page::Page;
use filegrid_common::registry::Resource;
use filegrid_jobs::JobKey;
use filegrid_jobs::rows::read;
use serde::Serialize;

use super::engine::{RetentionEngine, RunRequest};
use super::records::{
    EntryList, RetentionRun, RuleState, StoredRun, list_row, read_runs, run_row, state_row,
};
use super::run::stopped_rule;
use super::settings::RetentionSettings;
use super::walk::{FOUND_MAX_BYTES, RetentionEntry, memory_bytes};

/// Entries on a page of a preview or a run.
pub(super) const PAGE_COUNT: usize = 1000;
/// Runs on a page.
const RUNS_PAGE_COUNT: usize = 100;

/// State of a rule. Times are Unix milliseconds.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RetentionStatus {
    /// Reason why it does nothing; `None` if it works.
    pub stopped_reason: Option<String>,
    /// Time of the next run; `None` if there is none.
    pub next_run_at: Option<i64>,
    /// The last run, which may be in progress.
    pub last_run: Option<RetentionRun>,
}

/// A run with some of the entries on which it has acted.
#[derive(Debug, Serialize)]
pub struct RetentionRunEntries {
    /// The run.
    #[serde(flatten)]
    pub run: RetentionRun,
    /// Entries of the page.
    pub items: Vec<RetentionEntry>,
    /// Position of the next page; `None` on the last one.
    pub cursor: Option<String>,
}

impl RetentionEngine {
    /// Runs a rule as soon as no other rule of its association runs. Returns the run, which has just begun.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] if the rule is running already, keeps files, or is stopped.
    pub async fn start_run(&self, resource: &Resource, requested_by: &str) -> Result<RetentionRun, Error> {
        let request = |reply| RunRequest {
            key: JobKey::of(resource),
            requested_by: requested_by.to_owned(),
            reply,
        };
        self.supervisor
            .request(JobKey::whole(resource.association), request)
            .await
    }

    /// Returns the state of a rule.
    ///
    /// # Errors
    ///
    /// If its settings or its record cannot be read.
    pub fn status(&self, resource: &Resource) -> Result<RetentionStatus, Error> {
        status_of(&self.context, resource)
    }

    /// Returns a page of the runs of a rule. `cursor` is that of the page before.
    ///
    /// # Errors
    ///
    /// If the cursor is invalid or a record cannot be read.
    pub fn runs(&self, resource: &Resource, cursor: Option<&str>) -> Result<Page<RetentionRun>, Error> {
        let before = parse_cursor(cursor)?.unwrap_or(u64::MAX);
        let runs = read_runs(self.context.client.view().as_ref(), JobKey::of(resource))?;
        let mut older = runs
            .into_iter()
            .rev()
            .filter(|stored| stored.number < before)
            .peekable();
        let items: Vec<_> = older
            .by_ref()
            .take(RUNS_PAGE_COUNT)
            .map(|stored| stored.run)
            .collect();
        let cursor = older.peek().map(|next| (next.number + 1).to_string());
        Ok(Page { items, cursor })
    }

    /// Returns a run with a page of the entries on which it has acted. `cursor` is that of the page before.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`], or if the cursor is invalid.
    pub fn run_entries(
        &self,
        resource: &Resource,
        id: &str,
        cursor: Option<&str>,
    ) -> Result<RetentionRunEntries, Error> {
        let (key, view) = (JobKey::of(resource), self.context.client.view());
        let stored = match id.parse::<u64>() {
            Ok(number) => read::<StoredRun>(view.as_ref(), &run_row(key, number))?,
            Err(_) => None,
        };
        let stored = stored.ok_or_else(|| Error::NotFound(format!("the run {id} does not exist")))?;
        let first = parse_cursor(cursor)?.and_then(|first| u32::try_from(first).ok());
        let (mut items, mut next) = (Vec::new(), first.unwrap_or(0));
        while next < stored.lists && items.len() < PAGE_COUNT && memory_bytes(&items) < FOUND_MAX_BYTES {
            let list = read::<EntryList>(view.as_ref(), &list_row(key, stored.number, next))?;
            match list {
                // The rule is acting on these entries now.
                Some(list) if !list.is_done => break,
                list => items.extend(list.into_iter().flat_map(EntryList::into_entries)),
            }
            next += 1;
        }
        Ok(RetentionRunEntries {
            cursor: (next < stored.lists).then(|| next.to_string()),
            run: stored.run,
            items,
        })
    }
}

pub(super) fn status_of(
    context: &crate::LifecycleContext,
    resource: &Resource,
) -> Result<RetentionStatus, Error> {
    let (key, view) = (JobKey::of(resource), context.client.view());
    let stopped_reason = stopped_rule(context, resource);
    let state = read::<RuleState>(view.as_ref(), &state_row(key))?.unwrap_or_default();
    let last_run = read::<StoredRun>(view.as_ref(), &run_row(key, state.last_run))?;
    Ok(RetentionStatus {
        next_run_at: next_run(resource)?.filter(|_| stopped_reason.is_none()),
        stopped_reason,
        last_run: last_run.map(|stored| stored.run),
    })
}

/// Returns the last run of a rule that is not in progress.
pub(super) fn last_ended_run(
    context: &crate::LifecycleContext,
    key: JobKey,
) -> Result<Option<RetentionRun>, Error> {
    let view = context.client.view();
    let state = read::<RuleState>(view.as_ref(), &state_row(key))?.unwrap_or_default();
    let number = state.last_run.saturating_sub(state.is_running.into());
    Ok(read::<StoredRun>(view.as_ref(), &run_row(key, number))?.map(|stored| stored.run))
}

/// Returns the next time of a rule by its schedule; `None` for one that keeps files.
pub(super) fn next_run(resource: &Resource) -> Result<Option<i64>, Error> {
    let settings = serde_json::from_str::<RetentionSettings>(&resource.settings);
    let settings = settings.map_err(|error| Error::Internal(error.to_string()))?;
    let schedule = settings.schedule();
    Ok(schedule.and_then(|schedule| schedule.next_after(clock::now_ms())))
}

fn parse_cursor(cursor: Option<&str>) -> Result<Option<u64>, Error> {
    let parse = |cursor: &str| cursor.parse().map_err(|_| invalid_cursor(cursor));
    cursor.map(parse).transpose()
}

/// Returns the error for a cursor that cannot be parsed.
pub(super) fn invalid_cursor(cursor: &str) -> Error {
    Error::BadRequest(format!(
        "cursor: {cursor:?} is none; pass that of the page before"
    ))
}
