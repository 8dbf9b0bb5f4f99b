//! A running expectation: judges each deadline, and watches for the files that a missed one lacks.
//!
//! # Crash
//!
//! A result is stored in one step with its event, and depends only on the times in the history. So each deadline is
//! judged once, whenever and on whichever node that happens.

use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::history::{Activity, ActivityKind, EventClient};
use filegrid_base::{clock, metrics};
use filegrid_common::calendar::{self, DAY_MS};
use filegrid_common::registry::Resource;
use filegrid_files::events::Tally;
use filegrid_jobs::cron::CronSchedule;
use filegrid_jobs::{Job, Signal, TimeSlice, rows};
use filegrid_tree::TreePath;
use serde_json::json;
use tokio::time::timeout;

use super::settings::ExpectationSettings;
use super::{ExpectationKind, Outcome, Progress, Verdict, progress_key, settings_of};
use crate::context::LifecycleContext;

/// Time after a deadline in which the downloads before it reach the history.
pub const SETTLE_MS: i64 = 2000;
/// Shortest pause between two counts after a missed deadline. Each reads the whole period.
const RECOUNT_PAUSE_MS: i64 = 2000;
/// Pause after a long count, as a multiple of its duration.
const RECOUNT_PAUSE_FACTOR: i64 = 20;
const HOUR_MS: i64 = 3_600_000;
/// Longest sleep. The wall clock may be set meanwhile.
const SLEEP_MAX_MS: i64 = 60_000;

/// State of a running expectation.
pub(super) struct Judge<'a> {
    context: &'a LifecycleContext,
    resource: &'a Resource,
    settings: ExpectationSettings,
    deadlines: CronSchedule,
    slice: TimeSlice,
    progress: Progress,
}

impl<'a> Judge<'a> {
    /// Reads the state, and stores it for new settings: they do not apply to earlier deadlines.
    pub(super) async fn open(
        context: &'a LifecycleContext,
        resource: &'a Resource,
        slice: TimeSlice,
    ) -> Result<Self, Error> {
        // An earlier run may have left a write behind.
        context.client.wait_for_log(resource.association).await?;
        context.events.wait_for_writes(resource.association).await?;
        let stored = rows::read(context.events.view().as_ref(), &progress_key(resource))?;
        let mut judge = Self {
            context,
            resource,
            settings: settings_of(resource)?,
            deadlines: settings_of(resource)?.deadlines()?,
            slice,
            progress: stored.unwrap_or_else(|| Progress::new(resource)),
        };
        if judge.progress.revision != resource.revision {
            judge.progress = judge.progress.for_settings(resource, clock::now_ms());
            context
                .events
                .write(resource.association, vec![judge.row()?])
                .await?;
        }
        Ok(judge)
    }

    /// Runs until the job must stop, or has new settings.
    pub(super) async fn run(mut self, job: &Job<ExpectationKind>) -> Result<(), Error> {
        let (mut recount_at, mut counted_at, mut recount_pause_ms) = (Some(0), 0, RECOUNT_PAUSE_MS);
        loop {
            while let Some(signal) = job.take_signal() {
                match signal {
                    Signal::Stop | Signal::NewSettings(_) => return Ok(()),
                    Signal::Events => recount_at = Some(counted_at + recount_pause_ms),
                    Signal::Request(()) | Signal::Notice(_) => {}
                }
            }
            let now_ms = clock::now_ms();
            self.progress = self.progress.for_clock(now_ms);
            // The history knows nothing of earlier deadlines.
            let known_ms = now_ms - i64::from(self.history_days().max(1)) * DAY_MS;
            let deadline = self
                .deadlines
                .next_after(self.progress.position().max(known_ms))
                .unwrap_or(i64::MAX);
            let due_at = deadline.saturating_add(SETTLE_MS);
            recount_at = recount_at.filter(|_| self.progress.missed().is_some());
            if now_ms >= due_at {
                self.context
                    .events
                    .wait_for_writes(self.resource.association)
                    .await?;
                self.recover(deadline).await?;
                self.judge(deadline).await?;
                recount_at = Some(0);
            } else if recount_at
                .take_if(|at| *at <= now_ms || now_ms < counted_at)
                .is_some()
            {
                self.recover(deadline).await?;
                counted_at = clock::now_ms();
                recount_pause_ms = RECOUNT_PAUSE_MS.max((counted_at - now_ms) * RECOUNT_PAUSE_FACTOR);
            } else {
                // So `for_clock` can tell the passing of time from a jump.
                self.progress.repeated_until = self
                    .progress
                    .repeated_until
                    .map(|until| until.max(now_ms.min(deadline - 1)));
                let pause_ms = (recount_at.unwrap_or(due_at).min(due_at) - now_ms).min(SLEEP_MAX_MS);
                let _ = timeout(Duration::from_millis(pause_ms.unsigned_abs()), job.signaled()).await;
            }
        }
    }

    fn history_days(&self) -> u32 {
        let registry = self.context.registrar.current();
        registry.history_limits(self.resource.association).days
    }

    /// Returns the time after which files count for a deadline, unless the one before it was missed.
    fn period_start(&self, deadline: i64) -> i64 {
        let previous = self
            .settings
            .since_previous
            .then(|| self.deadlines.last_before(deadline));
        previous.flatten().unwrap_or(deadline - self.settings.within_ms())
    }

    /// Returns the time up to which a file counts for a missed deadline, and not for the next one.
    ///
    /// `None` if the periods overlap by design, so that each file counts for several deadlines.
    fn late_until(&self, missed: i64, next: i64) -> Option<i64> {
        let start = self.period_start(next);
        // A day is an hour shorter when the clocks change.
        let slack_ms = if next - missed >= DAY_MS - HOUR_MS {
            HOUR_MS
        } else {
            0
        };
        // A partner who always sends early and has skipped one deadline would otherwise miss all later ones.
        let follows_miss = self.progress.counted_after > Some(self.period_start(missed));
        let late_ms = (next - missed) / if follows_miss { 8 } else { 2 };
        (start >= missed - slack_ms).then(|| (missed + late_ms).max(start))
    }

    /// Counts the files after one time and up to another, until there are enough.
    async fn count(&self, after_ms: i64, until_ms: i64) -> Result<u64, Error> {
        let (resource, events) = (self.resource, &self.context.events);
        let root = TreePath::from_walk(&resource.root);
        // Who takes the expectation over must not learn more than its own change feed shows.
        let registry = self.context.registrar.current();
        let creator = filegrid_auth::creator_since_ms(&registry, resource.association, &resource.created_by);
        let is_of_association = resource.created_by == filegrid_common::registry::ASSOCIATION_OWNER;
        let owner = (
            resource.association,
            creator.or(is_of_association.then_some(resource.created_at)),
        );
        let period = after_ms + 1..=until_ms;
        let mut tally = Tally::new(events, owner, &self.settings.wanted(&root), period)?;
        while tally.count() < self.settings.min_files && tally.step(events)? {
            self.slice.renew().await;
            let registry = self.context.registrar.current();
            if registry
                .resource(resource.association, resource.id)
                .map(|own| own.revision)
                != Some(resource.revision)
            {
                return Err(Error::Unavailable {
                    detail: "the expectation has new settings".to_owned(),
                    retry_after: Duration::ZERO,
                });
            }
        }
        Ok(tally.count().min(self.settings.min_files))
    }

    async fn judge(&mut self, deadline: i64) -> Result<(), Error> {
        let last = self.progress.last.filter(|_| !self.progress.is_last_outdated);
        let missed = last.filter(|last| last.result != Outcome::Met && last.deadline < deadline);
        let start = missed.and_then(|missed| self.late_until(missed.deadline, deadline));
        let start = start.unwrap_or_else(|| self.period_start(deadline));
        let files = self.count(start, deadline).await?;
        self.progress.counted_after = Some(start);
        let is_met = files >= self.settings.min_files;
        self.progress = self.progress.after(deadline);
        self.progress.is_last_outdated = false;
        self.store(
            deadline,
            if is_met { Outcome::Met } else { Outcome::Missed },
            files,
        )
        .await
    }

    /// Reports a missed deadline as recovered if the rest has followed before the next one.
    async fn recover(&mut self, next: i64) -> Result<(), Error> {
        let Some(deadline) = self.progress.missed() else {
            return Ok(());
        };
        let start = self
            .progress
            .counted_after
            .unwrap_or_else(|| self.period_start(deadline));
        let files = self
            .count(start, self.late_until(deadline, next).unwrap_or(next))
            .await?;
        if files < self.settings.min_files {
            return Ok(());
        }
        self.store(deadline, Outcome::Recovered, files).await
    }

    fn row(&self) -> Result<(Vec<u8>, Option<Vec<u8>>), Error> {
        Ok((progress_key(self.resource), Some(rows::encode(&self.progress)?)))
    }

    /// Stores a result together with its event, if it has one.
    async fn store(&mut self, deadline: i64, result: Outcome, files: u64) -> Result<(), Error> {
        let (resource, settings, now_ms) = (self.resource, &self.settings, clock::now_ms());
        self.progress.last = Some(Verdict {
            deadline,
            result,
            files,
            judged_at: now_ms,
        });
        let mut facts = json!({
            "expectation": resource.id,
            "description": settings.description,
            "deadline": calendar::rfc3339(deadline),
            "paths": settings.paths,
            "on": settings.on,
            "files": files,
            "minFiles": settings.min_files,
        });
        if let Some(facts) = facts.as_object_mut().filter(|_| result == Outcome::Missed) {
            let name = Some(settings.description.clone()).filter(|name| !name.is_empty());
            let name = name.unwrap_or_else(|| settings.paths.join(", "));
            let summary = format!("{name}: {}", settings.describe_miss(deadline, files));
            facts.insert("summary".to_owned(), summary.trim_start_matches(": ").into());
        }
        let days = self.history_days();
        if result == Outcome::Missed
            && deadline - self.period_start(deadline) > i64::from(days) * DAY_MS
            && let Some(facts) = facts.as_object_mut()
        {
            let text =
                format!("earlier files may be uncounted: the history keeps {days} days; lower withinMinutes");
            facts.insert("message".to_owned(), text.into());
        }
        let kind = match result {
            Outcome::Met => None,
            Outcome::Missed => Some(ActivityKind::ExpectationMissed),
            Outcome::Recovered => Some(ActivityKind::ExpectationRecovered),
        };
        let (facts, mut records) = (facts.to_string(), Vec::new());
        if let Some(kind) = kind {
            let activity = Activity::new(kind, now_ms, EventClient::SYSTEM, &facts);
            Activity {
                path: &resource.root,
                ..activity
            }
            .encode(&mut records);
        }
        self.context
            .events
            .write_activities(resource.association, records, vec![self.row()?])
            .await?;
        metrics::mine()
            .expectations_missed
            .add(u64::from(result == Outcome::Missed));
        Ok(())
    }
}
