//! Expectations: report that files have not arrived, or were not fetched, by a deadline.
//!
//! # Layout
//!
//! One row for each expectation, under the key of its job: its [`Progress`] as JSON.

mod judge;
mod settings;

use std::sync::Arc;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::stop_signal::StopSignal;
use filegrid_common::registry::{Registry, Resource, ResourceKind};
use filegrid_jobs::{Job, JobKey, JobKind, Supervisor, rows};
use filegrid_jobs::{JobHealth, JobState};
use filegrid_store::Consumer;
use serde::{Deserialize, Serialize};

use self::judge::Judge;
use crate::context::LifecycleContext;

pub use self::judge::SETTLE_MS;
pub use self::settings::{Awaited, ExpectationSettings};

/// Smallest step of the clock that repeats deadlines. The judge never sleeps as long.
const CLOCK_STEP_MS: i64 = 10 * 60_000;

/// Result of a deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Outcome {
    Met,
    Missed,
    /// It was missed, and the rest has followed.
    Recovered,
}

/// Deadline with its result. Times are in Unix milliseconds.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Verdict {
    deadline: i64,
    result: Outcome,
    /// Number of files, counted up to the needed one.
    files: u64,
    judged_at: i64,
}

/// Stored state of an expectation.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Progress {
    /// Revision of the settings with which the next deadline is judged.
    revision: u64,
    /// Time up to which all deadlines are judged or do not count, in Unix milliseconds.
    judged_until: i64,
    /// Replaces `judged_until` while the clock is before that, because it was set back.
    #[serde(default)]
    repeated_until: Option<i64>,
    last: Option<Verdict>,
    /// True if `last` was judged with earlier settings.
    #[serde(default)]
    is_last_outdated: bool,
    /// Time after which files count for `last`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    counted_after: Option<i64>,
}

impl Progress {
    fn new(resource: &Resource) -> Self {
        Self {
            revision: 1,
            judged_until: resource.created_at,
            repeated_until: None,
            last: None,
            is_last_outdated: false,
            counted_after: None,
        }
    }

    /// Returns the state for the present settings. New ones leave out the deadlines that have passed.
    fn for_settings(self, resource: &Resource, now_ms: i64) -> Self {
        if self.revision == resource.revision {
            return self;
        }
        Self {
            revision: resource.revision,
            is_last_outdated: true,
            ..self.after(now_ms - SETTLE_MS)
        }
    }

    /// Returns the state once all deadlines up to a time are judged or do not count.
    fn after(self, time_ms: i64) -> Self {
        Self {
            judged_until: self.judged_until.max(time_ms),
            repeated_until: self.repeated_until.map(|until| until.max(time_ms)),
            ..self
        }
    }

    /// Returns the state for the present time of the clock.
    ///
    /// A clock that was ahead has judged deadlines too early, so they are repeated when it reaches them again. One that
    /// was behind jumps past `judged_until` when it is corrected, and repeats nothing.
    fn for_clock(self, now_ms: i64) -> Self {
        let is_repeating = |until: &i64| {
            let has_jumped = now_ms >= self.judged_until && *until < self.judged_until - CLOCK_STEP_MS;
            *until < self.judged_until && !has_jumped
        };
        let repeated_until = if self.position() > now_ms + CLOCK_STEP_MS {
            Some(now_ms)
        } else {
            self.repeated_until.filter(is_repeating)
        };
        Self {
            repeated_until,
            ..self
        }
    }

    /// Returns the time that the next deadline follows.
    fn position(&self) -> i64 {
        self.repeated_until.unwrap_or(self.judged_until)
    }

    /// Returns the last deadline if it was missed, and can still recover.
    fn missed(&self) -> Option<i64> {
        self.last
            .filter(|last| last.result == Outcome::Missed && !self.is_last_outdated)
            .map(|last| last.deadline)
    }
}

/// State of an expectation, as clients see it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ExpectationStatus {
    /// Reason why it judges nothing.
    stopped_reason: Option<String>,
    /// Time in Unix milliseconds; `None` while it is stopped.
    pub next_deadline: Option<i64>,
    last: Option<Verdict>,
}

fn progress_key(resource: &Resource) -> Vec<u8> {
    JobKey::of(resource).row(Consumer::Expectation, &[])
}

fn settings_of(resource: &Resource) -> Result<ExpectationSettings, Error> {
    rows::decode(resource.settings.as_bytes())
}

fn stopped_reason(registry: &Registry, resource: &Resource) -> Option<String> {
    filegrid_auth::stopped_reason(registry, &resource.into(), ExpectationSettings::SCOPES)
}

/// Expectations as a kind of job.
struct ExpectationKind(LifecycleContext);

impl JobKind for ExpectationKind {
    const NAME: &'static str = "expectation";
    const ROWS: &'static [Consumer] = &[Consumer::Expectation];
    const READS_EVENTS: bool = true;

    type Settings = Arc<Resource>;
    type Request = ();
    type Status = ();

    fn keys(registry: &Registry) -> impl Iterator<Item = JobKey> {
        let all = registry
            .resources()
            .filter(|resource| resource.kind == ResourceKind::Expectation);
        all.map(|resource| JobKey::of(resource))
    }

    fn settings(registry: &Registry, key: JobKey) -> Option<Arc<Resource>> {
        let resource = registry.resource(key.association, key.id)?;
        let may_run =
            resource.kind == ResourceKind::Expectation && stopped_reason(registry, resource).is_none();
        may_run.then(|| Arc::clone(resource))
    }

    fn health(supervisor: &Supervisor<Self>, key: JobKey) -> Result<JobHealth, Error> {
        let context = &supervisor.kind.0;
        let registry = context.registrar.current();
        let resource = registry
            .resource(key.association, key.id)
            .ok_or_else(|| key.missing())?;
        if let Some(reason) = stopped_reason(&registry, resource) {
            return Ok(JobHealth::stopped(reason));
        }
        let progress: Option<Progress> = rows::read(context.events.view().as_ref(), &progress_key(resource))?;
        let progress = progress.map(|progress| progress.for_settings(resource, clock::now_ms()));
        Ok(
            match progress.and_then(|progress| progress.last.filter(|_| !progress.is_last_outdated)) {
                Some(last) if last.result == Outcome::Missed => {
                    let cause = settings_of(resource)?.describe_miss(last.deadline, last.files);
                    // A missed deadline has an event of its own, and nothing here is stuck.
                    let health = JobHealth::fault(JobState::Blocked, cause, "ask the partner for the files");
                    JobHealth {
                        stuck_after_ms: Some(0),
                        ..health.since(Some(last.deadline))
                    }
                }
                last => JobHealth {
                    last_success_at: last.map(|last| last.judged_at),
                    ..JobHealth::default()
                },
            },
        )
    }

    async fn run(
        supervisor: &Supervisor<Self>,
        job: &Arc<Job<Self>>,
        resource: Arc<Resource>,
    ) -> Result<(), Error> {
        let slice = supervisor.time_slice(resource.association);
        Judge::open(&supervisor.kind.0, &resource, slice)
            .await?
            .run(job)
            .await
    }
}

/// Expectations of the associations whose home node this is. Cheap to clone.
#[derive(Clone)]
pub struct Expectations(Arc<Supervisor<ExpectationKind>>);

impl Expectations {
    pub(crate) fn new(context: &LifecycleContext) -> Self {
        Self(context.supervise(ExpectationKind(context.clone())))
    }

    pub(crate) async fn run(&self, stop: StopSignal) {
        self.0.run(stop).await;
    }

    pub(crate) fn health(&self, key: JobKey) -> Result<JobHealth, Error> {
        self.0.health(key)
    }

    /// Returns the state of an expectation.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn status(&self, resource: &Resource) -> Result<ExpectationStatus, Error> {
        let context = &self.0.kind.0;
        let stored = rows::read(context.events.view().as_ref(), &progress_key(resource))?;
        let progress = stored
            .unwrap_or_else(|| Progress::new(resource))
            .for_settings(resource, clock::now_ms())
            .for_clock(clock::now_ms());
        let stopped_reason = stopped_reason(&context.registrar.current(), resource);
        let next_deadline = settings_of(resource)?
            .deadlines()?
            .next_after(progress.position());
        Ok(ExpectationStatus {
            next_deadline: next_deadline.filter(|_| stopped_reason.is_none()),
            stopped_reason,
            last: progress.last,
        })
    }
}
